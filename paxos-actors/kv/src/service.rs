//! The trait of a service on ordered keys.

use paxos_actors::database::QueryContext;
use paxos_actors::macro_support::ActorTable;
use paxos_actors::service::SessionId;
use paxos_actors::{Access, AccessContext, Context, Encoding, ServiceRefusal, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::reader::KvReader;
use crate::transaction::KvTransaction;

/// A replicated service with its state in ordered keys. It runs as `OnDisk<KvStore<Self>>`.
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
#[diagnostic::on_unimplemented(
    message = "`KvStore` needs a `KvService`, and `{Self}` is none",
    note = "if it implements `SqlService`, write `OnDisk<SqlStore<{Self}>>`",
    note = "if it implements `StateMachine`, write `{Self}` alone",
    note = "otherwise write `#[actor(store = KvStore)]` on its `impl`, or implement `KvService`"
)]
pub trait KvService: 'static {
    /// The name of the service.
    const NAME: &'static str;
    /// The version of the service, from 1.
    const VERSION: u32 = 1;
    /// How commands, replies, queries, answers and events are encoded.
    const ENCODING: Encoding = Encoding::SelfDescribing;

    /// Changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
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
        transaction: &mut KvTransaction,
        context: &mut Context<'_>,
        command: Self::Command,
    ) -> Result<Self::Reply, ServiceRefusal>;

    /// Answers a query, on another thread than the commands. It reads one unchanging state.
    ///
    /// # Errors
    /// A refusal, which the client gets.
    fn query(
        reader: &KvReader,
        context: &QueryContext,
        query: Self::Query,
    ) -> Result<Self::Answer, ServiceRefusal>;

    /// The [rule for access](paxos_actors::StateMachine::allows). Default: allows all.
    ///
    /// # Errors
    /// A refusal, which counts as a denial. Only the log of the node has its text.
    fn allows(
        reader: &KvReader,
        caller: AccessContext<'_>,
        access: Access<'_, Self::Command, Self::Query>,
    ) -> Result<bool, ServiceRefusal> {
        let _ = (reader, caller, access);
        Ok(true)
    }

    /// Converts the data when the cluster rises to version `to`. A new cluster does not call it.
    /// Its changes must fit in memory. Default: does nothing.
    ///
    /// # Errors
    /// A refusal, which stops every node until the program is corrected.
    fn on_upgrade(
        transaction: &mut KvTransaction,
        context: &mut Context<'_>,
        to: u32,
    ) -> Result<(), ServiceRefusal> {
        let _ = (transaction, context, to);
        Ok(())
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
    fn next_deadline(reader: &KvReader) -> Result<Option<Time>, ServiceRefusal> {
        let _ = reader;
        Ok(None)
    }

    /// Called when replicated time has reached the deadline. Default: does nothing.
    ///
    /// # Errors
    /// A refusal.
    fn on_timer(
        transaction: &mut KvTransaction,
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
        transaction: &mut KvTransaction,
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
        transaction: &mut KvTransaction,
        context: &mut Context<'_>,
    ) -> Result<(), ServiceRefusal> {
        let _ = (transaction, context);
        Ok(())
    }

    /// Called on each node of a restored cluster, after it has imported the backup. Default: does
    /// nothing.
    ///
    /// # Errors
    /// A refusal, which keeps the node from starting.
    fn on_restore(
        transaction: &mut KvTransaction,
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
    fn read_gauges(reader: &KvReader) -> Result<Vec<f64>, ServiceRefusal> {
        let _ = reader;
        Ok(Vec::new())
    }
}
