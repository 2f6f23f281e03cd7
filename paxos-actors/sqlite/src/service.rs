//! The trait of a service on SQLite.

use std::any::TypeId;

use paxos_actors::database::QueryContext;
use paxos_actors::macro_support::ActorTable;
use paxos_actors::service::SessionId;
use paxos_actors::{Access, AccessContext, Context, Encoding, ServiceRefusal, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sql::{SqlReader, SqlTransaction};

/// A replicated service with its state in SQLite. It runs as `OnDisk<SqlStore<Self>>`.
///
/// Items with the same name have the same meaning and rules as in
/// [`StateMachine`](paxos_actors::StateMachine). Each call with a transaction is atomic: after an
/// `Err`, its changes and events are gone. A hook has no client, so the node logs its refusal.
///
/// An error of the disk stops the node, whatever the call returns.
///
/// After 3 refusals of a hook in a row, the node reports `hook_fails`. A refused `on_timer` leaves
/// its deadline in the past, so later timers wait. `on_session_end` and `on_leader_change` are not
/// repeated, so 3 refusals in their last 32 calls remain a warning.
///
/// The store may repeat a call after SQLite has rolled it back. So a call must have no effect
/// outside of its transaction and its context.
#[diagnostic::on_unimplemented(
    message = "`SqlStore` needs a `SqlService`, and `{Self}` is none",
    note = "if it implements `KvService`, write `OnDisk<KvStore<{Self}>>`",
    note = "if it implements `StateMachine`, write `{Self}` alone",
    note = "otherwise write `#[actor(store = SqlStore)]` on its `impl`, or implement `SqlService`"
)]
pub trait SqlService: 'static {
    /// The name of the service.
    const NAME: &'static str;
    /// The version of the service, from 1.
    const VERSION: u32 = 1;
    /// How commands, replies, queries, answers and events are encoded.
    const ENCODING: Encoding = Encoding::SelfDescribing;
    /// The schema version that `restore` assumes for a SQLite file. Default: `None`, so that the
    /// user must name it.
    const FILE_VERSION: Option<u32> = None;

    /// Changes the state.
    type Command: Clone + Serialize + DeserializeOwned + Send + 'static;
    /// The reply to a command.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// Reads the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Runs a command.
    ///
    /// # Errors
    /// A refusal, which the client gets.
    fn apply(
        transaction: &SqlTransaction<'_>,
        context: &mut Context<'_>,
        command: Self::Command,
    ) -> Result<Self::Reply, ServiceRefusal>;

    /// Answers a query, on another thread than the commands. It reads one unchanging state.
    ///
    /// # Errors
    /// A refusal, which the client gets.
    fn query(
        reader: &SqlReader<'_>,
        context: &QueryContext,
        query: Self::Query,
    ) -> Result<Self::Answer, ServiceRefusal>;

    /// The [rule for access](paxos_actors::StateMachine::allows). No limit of steps applies, so
    /// look rights up by an index. For a query or a watch, it has a limit of time. Default:
    /// allows all.
    ///
    /// # Errors
    /// A refusal, which counts as a denial. Only the log of the node has its text.
    fn allows(
        reader: &SqlReader<'_>,
        caller: AccessContext<'_>,
        access: Access<'_, Self::Command, Self::Query>,
    ) -> Result<bool, ServiceRefusal> {
        let _ = (caller, access);
        reader.service_without_rule.set(Some(TypeId::of::<Self>()));
        Ok(true)
    }

    /// Changes the schema and the data from version `to - 1` to `to`. A new cluster calls it for
    /// every version from 1 on, and an upgrade for each new one. No limit of steps applies.
    /// Default: does nothing.
    ///
    /// # Errors
    /// A refusal, which stops every node until the program is corrected.
    fn migrate(transaction: &SqlTransaction<'_>, to: u32) -> Result<(), ServiceRefusal> {
        let _ = (transaction, to);
        Ok(())
    }

    /// How many instructions of SQLite one call may run in this version of the service. It may
    /// write 80 times as many bytes. The result for a version must never change.
    /// Default: 500,000.
    ///
    /// A written value counts its length and 16 bytes, and again for each index that has its
    /// column. An expression or a generated column in an index counts at least 4 KiB. Each change
    /// of the schema takes 100 further steps for each table, and `ALTER TABLE` also for each view.
    /// The definition of a virtual table counts as a value of four times its length.
    ///
    /// Nothing can interrupt a function. So a costly call first counts the work of its worst case.
    /// A command pays that with steps, and a query is refused if the work could outlast its time
    /// limit.
    ///
    /// | call | its work grows with |
    /// |---|---|
    /// | `instr`, `replace`, `trim`, `unhex`, `LIKE`, `GLOB` | the product of the lengths |
    /// | `json_patch` | the keys of the patch, times the keys and bytes of both documents |
    /// | any function with more than 8 arguments | the further arguments |
    /// | `MATCH` | the square of the length of the search |
    /// | `snippet`, `highlight`, `bm25` | the occurrences in a row, and the length of its text |
    ///
    /// In a command, `LIKE` and `GLOB` use no index. Steps do not bound the time exactly:
    /// `count(*)` or the deletion of a whole table is one step at any size, and operators on long
    /// values are not counted. So one slot can take seconds.
    fn steps_max(version: u32) -> u64 {
        let _ = version;
        500_000
    }

    /// How many further instructions a command of this caller may spend on `CREATE`, `ALTER` and
    /// `DROP`, except `CREATE TABLE AS`. All other commands wait meanwhile. The result for a caller
    /// in a version must never change. Default: 0.
    fn schema_steps_max(caller: AccessContext<'_>) -> u64 {
        let _ = caller;
        0
    }

    /// Whether a command can enlarge the data. Other commands still run on a disk that is nearly
    /// full. Default: true.
    fn adds_data(command: &Self::Command) -> bool {
        let _ = command;
        true
    }

    /// The first version that has this command. Default: 1.
    fn introduced_in(command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// The replicated time at which to call [`on_timer`](Self::on_timer). It is called several
    /// times for every batch. Default: never.
    ///
    /// # Errors
    /// A refusal, which counts as "never".
    fn next_deadline(reader: &SqlReader<'_>) -> Result<Option<Time>, ServiceRefusal> {
        let _ = reader;
        Ok(None)
    }

    /// Called when replicated time has reached the deadline. Default: does nothing.
    ///
    /// # Errors
    /// A refusal.
    fn on_timer(
        transaction: &SqlTransaction<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), ServiceRefusal> {
        let _ = (transaction, context);
        Ok(())
    }

    /// Called when the session of a client has ended. Default: does nothing.
    ///
    /// # Errors
    /// A refusal.
    fn on_session_end(
        transaction: &SqlTransaction<'_>,
        context: &mut Context<'_>,
        session: SessionId,
    ) -> Result<(), ServiceRefusal> {
        let _ = (transaction, context, session);
        Ok(())
    }

    /// Called when another leader has stamped the previous batch. Default: does nothing.
    ///
    /// # Errors
    /// A refusal.
    fn on_leader_change(
        transaction: &SqlTransaction<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), ServiceRefusal> {
        let _ = (transaction, context);
        Ok(())
    }

    /// Called on each node of a restored cluster, after it has imported the backup. Default: does
    /// nothing.
    ///
    /// A cluster that is founded on waiting hosts calls it too, after all migrations.
    ///
    /// # Errors
    /// A refusal, which keeps the node from starting.
    fn on_restore(
        transaction: &SqlTransaction<'_>,
        first_number: u64,
    ) -> Result<(), ServiceRefusal> {
        let _ = (transaction, first_number);
        Ok(())
    }

    /// The methods of an actor.
    #[doc(hidden)]
    const ACTOR: Option<&'static ActorTable> = None;

    /// The values of the gauges of an actor.
    #[doc(hidden)]
    fn read_gauges(reader: &SqlReader<'_>) -> Result<Vec<f64>, ServiceRefusal> {
        let _ = reader;
        Ok(Vec::new())
    }
}
