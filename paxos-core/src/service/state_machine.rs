//! The trait that a replicated service implements.

use std::any::Any;

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::base::ids::{SessionId, Time};
use crate::encoding::{Encoding, compact, marks, self_describing};
use crate::legacy::migrated::StoredPart;
use crate::service::access::{Access, AccessContext};
use crate::service::actor_table::ActorTable;
pub use crate::service::context::Context;
use crate::service::default_methods;

/// A replicated service: a deterministic state machine. [`actor`](crate::actor) implements this
/// trait from the methods of a type, which is the usual way.
///
/// Every node calls it with the same commands in the same order. Its results must depend on the
/// state, the context and the command only: no clock, no randomness, no iteration over a `HashMap`.
/// `apply` should not panic: every replica then stops, and must restart twice before the cluster
/// drops the command. A panic of `query` is an error for its caller.
///
/// A node calls its state machine from one dedicated thread. A slow call delays neither consensus
/// nor the network, but the node answers no other command or query until it returns, and a slow
/// leader delays every client. `apply` and `query` should return within 1 ms and must not wait for
/// anything outside: no I/O, no contended lock. The node logs a warning for each call that takes
/// 100 ms or longer, with the name of the command or query. Split up long queries, or send them to
/// a read replica.
///
/// # Items by purpose
///
/// A service needs only the first two groups. Every other item has a default.
///
/// - **Required:** [`apply`](Self::apply) runs a [`Command`](Self::Command) and returns a
///   [`Reply`](Self::Reply). [`query`](Self::query) returns the [`Answer`](Self::Answer) to a
///   [`Query`](Self::Query).
/// - **Name and encoding:** [`NAME`](Self::NAME) keeps other services out of the cluster.
///   [`ENCODING`](Self::ENCODING) selects how its values become bytes.
/// - **Callers and access:** [`allows`](Self::allows) decides what a caller may do.
///   [`query_for`](Self::query_for) answers by the caller, and [`query_at`](Self::query_at) by the
///   time.
/// - **Timers and other hooks:** [`next_deadline`](Self::next_deadline),
///   [`on_timer`](Self::on_timer), [`on_session_end`](Self::on_session_end) and
///   [`on_leader_change`](Self::on_leader_change) let the state change without a command.
/// - **Snapshots and backups:** [`snapshot`](Self::snapshot), [`restore`](Self::restore) and
///   [`STREAMS_SNAPSHOTS`](Self::STREAMS_SNAPSHOTS) control how the state is stored.
///   [`on_restore`](Self::on_restore) prepares a backup for a new cluster.
/// - **Versions of the service:** [`VERSION`](Self::VERSION),
///   [`introduced_in`](Self::introduced_in) and [`on_upgrade`](Self::on_upgrade) let a running
///   cluster [change](#changing-a-service). [`migrate`](Self::migrate) converts data of format 2.
///
/// The trait also has hidden items for the framework. A service that wraps another one forwards
/// those and the others with [`forward_state_machine!`](crate::forward_state_machine).
///
/// # The order of calls
///
/// A node applies a batch in this order:
///
/// 1. The timestamp of the batch advances replicated time.
/// 2. If another leader stamped the previous batch, the node calls
///    [`on_leader_change`](Self::on_leader_change).
/// 3. Expired sessions end, with a call of [`on_session_end`](Self::on_session_end) for each.
/// 4. If [`next_deadline`](Self::next_deadline) has passed, the node calls
///    [`on_timer`](Self::on_timer).
/// 5. The commands run.
/// 6. Up to 1,024 [scheduled messages](Context::send_after) run, which were due after step 1.
///
/// # Calls without the macro
///
/// `ClientOf`, the `Local` of the test kit and the caller of a route take the types of this trait
/// in `execute` and `query`. `ClientOf` also has `read` with a level, `execute_once` with a key,
/// and `execute_in` with a session and a sequence number. A message of an actor converts with
/// `into()`.
///
/// `POST /v1/command` and `POST /v1/query`, and the subcommands `command` and `query`, take the
/// JSON that serde gives these types. A reply that is an `Err` undoes nothing, so HTTP answers 200
/// for it too. The subcommands print it and exit with 1. Only the names of an actor are guarded
/// against renames.
///
/// # Panics of a service
///
/// After a panic in a query, its caller gets `ServiceFault`, and only an admin gets the message. A
/// panic in a command, a hook or [`snapshot`](Self::snapshot) stops the node. With a list of peers,
/// or with `restart_after_panics` on its builder, the node starts again after a panic in a call of
/// its service. A failed allocation or a stack overflow aborts the process, also in a query.
///
/// # Changing a service
///
/// A cluster can be upgraded node by node, without an interruption. Every node computes and stores
/// the same while some still run the old program, and the new commands start on all of them in the
/// same slot:
///
/// 1. Increase [`VERSION`](Self::VERSION). Add new commands, queries, replies and answers at the
///    end of their enums. Never change or remove the old ones.
/// 2. Name the new commands in [`introduced_in`](Self::introduced_in). The cluster refuses them as
///    long as a member runs the old program.
/// 3. If old commands get another effect, decide by [`Context::version`], which is the same on
///    every node.
/// 4. New parts of the state stay as [`restore`](Self::restore) creates them until the cluster runs
///    the new version. Snapshots of the old version do not contain them.
///    [`on_upgrade`](Self::on_upgrade) can fill them from the old parts.
/// 5. If the type of the state changes, write and read the old form in
///    [`snapshot`](Self::snapshot) and [`restore`](Self::restore) for the old version.
/// 6. Restart one node after the other with the new program. Going back is possible until the last
///    node has changed. Then the leader raises the version of the cluster, and old programs are
///    refused.
///
/// Each program stores its commands in the data directory. A leader compares its own with those of
/// its previous program, and refuses new ones until the cluster has switched, even without
/// `introduced_in`. A leader that has joined with the new program has nothing to compare.
///
/// # The check of a replay
///
/// A node notes hashes of the results of its slots, and a continuous backup stores them beside its
/// slots. A start or a restore that reaches other results fails. It compares the first of these
/// kinds of evidence that it has:
///
/// | evidence | is noted | is compared |
/// |---|---|---|
/// | the state | each second up to 256 KiB, and at a clean stop up to 16 MiB | at the newest note |
/// | the writes of a ready store | for each slot | in each slot |
/// | the replies | for each slot | in each slot after the newest note of the state |
///
/// The order within a sequence does not count, nor does an empty field in the state or in a value
/// of `put_as`. If a type has gained or lost fields, its other hash proves nothing, and the next
/// kind decides. A state with its own `restore` agrees only by its bytes, and differs only within
/// one version. The check cannot see the fields within `tag` or `untagged`, so with a large state,
/// a new field in such a reply needs `--allow-differences`.
///
/// These are not checked:
///
/// - slots that a release before 0.6.0 has run, and the writes of another version of SQLite;
/// - the last second before a kill, unsynced notes after a power cut, and the last two seconds of a
///   continuous backup;
/// - the last second before `--until`, and slots that a continuous backup has read over a minute
///   late;
/// - a change to a large state that no reply shows, and a program that changes the fields of both
///   the state and the replies.
///
/// # Example
///
/// ```
/// use paxos_core::{Context, Encoding, StateMachine, Time};
/// use serde::{Deserialize, Serialize};
///
/// /// Counts votes. Publishes the result and starts again a minute after the first vote.
/// #[derive(Default, Serialize, Deserialize)]
/// struct Tally {
///     votes: u64,
///     closes: Option<Time>,
/// }
///
/// impl StateMachine for Tally {
///     const NAME: &'static str = "tally";
///     const ENCODING: Encoding = Encoding::SelfDescribing;
///     type Command = u64;
///     type Reply = u64;
///     type Query = ();
///     type Answer = u64;
///
///     fn apply(&mut self, context: &mut Context<'_>, by: u64) -> u64 {
///         self.votes = self.votes.saturating_add(by);
///         let minute = std::time::Duration::from_secs(60);
///         self.closes.get_or_insert(context.time.after(minute));
///         self.votes
///     }
///
///     fn query(&self, _: ()) -> u64 {
///         self.votes
///     }
///
///     fn next_deadline(&self) -> Option<Time> {
///         self.closes
///     }
///
///     fn on_timer(&mut self, context: &mut Context<'_>) {
///         context.publish("tally", &self.votes);
///         *self = Tally::default();
///     }
/// }
///
/// use paxos_core::{SessionId, Slot};
/// let mut tally = Tally::default();
/// let mut events = Vec::new();
/// let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/ada", &mut events);
/// assert_eq!(tally.apply(&mut context, 3), 3);
/// assert_eq!(tally.next_deadline(), Some(Time(60_000_000)));
/// tally.on_timer(&mut context);
/// assert_eq!((tally.next_deadline(), events[0].topic.as_str()), (None, "tally"));
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service that a node can run",
    note = "with `store = SqlStore` or `SqlService`, write `OnDisk<SqlStore<{Self}>>`",
    note = "with `store = KvStore` or `KvService`, write `OnDisk<KvStore<{Self}>>`",
    note = "if it is a store or implements `DiskStateMachine`, write `OnDisk<{Self}>`",
    note = "for a state in memory, write `#[actor]` on its `impl`, or implement `StateMachine`"
)]
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + 'static {
    // Required items

    /// Changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The reply to a command. The session stores it until its next command.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// Reads the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Runs a command.
    fn apply(&mut self, context: &mut Context<'_>, command: Self::Command) -> Self::Reply;

    /// Answers a query.
    fn query(&self, query: Self::Query) -> Self::Answer;

    // Name and encoding

    /// The name of the service, for example `counter`. A cluster runs one service, and refuses the
    /// nodes and clients of any other. The name is part of its data, so it never changes. A
    /// service that had no name before release 0.6.0 is called `service`.
    const NAME: &'static str;

    /// How the state, commands, replies, queries, answers and events are encoded. Prefer
    /// [`Encoding::SelfDescribing`], which supports every form of serde. A service that named none
    /// before release 0.6.0 has [`Encoding::Compact`], and switches with a higher
    /// [`VERSION`](Self::VERSION).
    ///
    /// | | `SelfDescribing` | `Compact` |
    /// |---|---|---|
    /// | a new field with `#[serde(default)]` | works | needs a new version and a conversion |
    /// | another order of fields or variants | works | the node does not start |
    /// | a renamed field or variant | needs `#[serde(rename = "old")]` | works, except in actors |
    ///
    /// Both accept a new variant at the end, and refuse a snapshot with data that the program
    /// cannot hold. An older program ignores an unknown field of a command only while it is empty.
    /// Clients ignore unknown fields of replies, answers and events.
    ///
    /// # Unsupported types
    ///
    /// Even the self-describing encoding gives an error for 128-bit numbers within `flatten`, `tag`
    /// or `untagged`, and for unit structs within `untagged`. It takes up to two bytes for each
    /// element of a `Vec<u8>`, so use `bytes::Bytes` for binary data.
    ///
    /// A command or query that the encoding does not support is refused before it runs. Such a
    /// reply gives `ReplyLost`, and such an answer or event `ServiceFault`. Such a state raises an
    /// alarm: the node then keeps its growing log, `backup` fails, and no removal of a member
    /// completes. Switch the encoding, and nothing is lost.
    ///
    /// # The check of compact types
    ///
    /// Each leader writes the layout of its calls to the log, and each snapshot has that of the
    /// state. A node refuses to start if a field or variant has another position than there, if a
    /// number has changed between signed, unsigned, a byte and a float, or if the state has gained
    /// or lost a field. A Rust client compares its types in the same way, and returns `OtherTypes`.
    /// The check does not notice:
    ///
    /// - a change to another kind of type, such as from a number to an `Option`;
    /// - two unnamed fields of one type that change places, or a new meaning under the same name;
    /// - changes in the types of events, or a last field that a nested struct has gained in a
    ///   client;
    /// - changes of a state with its own `snapshot` and `restore`, or in a database.
    ///
    /// # Switching a running cluster to the self-describing encoding
    ///
    /// 1. Change this constant, or replace `encoding = Compact` of an actor by `was_compact`. Raise
    ///    the version, and change no type in this step.
    /// 2. Upgrade the programs that watch events. New clients work with both encodings.
    /// 3. Restart one node after the other. The cluster stays compact until the last node has the
    ///    new program, and cannot switch back.
    ///
    /// Old clients can still send commands and queries. Before you reorder or extend the types,
    /// upgrade all clients and run `snapshot now`, because compact commands in the log need the old
    /// types. So do the scheduled messages from before the switch, until they have run.
    const ENCODING: Encoding;

    // Callers and access

    /// The rule for access. It applies to every caller, also to admins. Default: allows all.
    ///
    /// It decides a command directly before [`apply`](Self::apply), a query in the state that
    /// answers it, and a watch whenever events are delivered. A denied caller gets no reason.
    ///
    /// Every replica runs it, so it must be deterministic and quick, and must not panic. A new or
    /// changed rule needs a higher [`VERSION`](Self::VERSION), and must decide as before while
    /// [`AccessContext::version`] is lower. A wrapper that does not
    /// [forward](crate::forward_state_machine) this method admits every caller.
    ///
    /// A denied command takes a place in the log, and uses up its request id or idempotency key.
    /// The repeat of a command gets the stored reply or denial, even if the rights have changed.
    ///
    /// One denied filter ends a watch. After a revocation, the node delivers no event, not even an
    /// earlier one, and a watch without events ends within 20 s. A node checks a watch only once it
    /// has applied the log up to the position of that watch. So after a grant, read first, and
    /// watch from the position of that read: no lagging node then denies it.
    fn allows(
        &self,
        caller: AccessContext<'_>,
        access: Access<'_, Self::Command, Self::Query>,
    ) -> bool {
        let _ = (caller, access);
        true
    }

    /// Answers a query that depends on the caller, such as a list of its own items.
    /// Default: calls [`query_at`](Self::query_at).
    fn query_for(&self, caller: AccessContext<'_>, now: Time, query: Self::Query) -> Self::Answer {
        let _ = caller;
        self.query_at(now, query)
    }

    /// Answers a query that shows a time, such as the rest of a lease. `now` is the replicated time
    /// of the last batch, plus the time that has passed since on this node. It is an estimate for
    /// display: only `apply` may decide by time. Default: calls [`query`](Self::query).
    fn query_at(&self, now: Time, query: Self::Query) -> Self::Answer {
        let _ = now;
        self.query(query)
    }

    // Timers and other hooks

    /// The replicated time at which to call [`on_timer`](Self::on_timer). It runs several times for
    /// each batch, so it should read only one entry. Default: never.
    fn next_deadline(&self) -> Option<Time> {
        None
    }

    /// Called when replicated time has reached [`next_deadline`](Self::next_deadline), before the
    /// commands of the batch that advanced the time. If the call moves the deadline forward and the
    /// new one has passed too, `on_timer` is called again. A deadline that stays in the past causes
    /// one call per batch. If such a call changes nothing after 10 s, the node reports
    /// `hook_fails`. Default: does nothing.
    ///
    /// A batch has up to 1,024 calls. Nodes detect a call without a change in a ready store, and in
    /// up to 8 MiB of state in memory with the default `snapshot` and `restore`. Any other overdue
    /// timer causes a warning after an hour.
    ///
    /// Correct a faulty hook in a new version. While [`Context::version`] is the old one, it must
    /// behave as before, because other replicas have already run those slots.
    fn on_timer(&mut self, context: &mut Context<'_>) {
        let _ = context;
    }

    /// Called when a client's session has ended: the client closed it, it expired, or it made room
    /// for another one. The place to release what the session holds, such as locks. Default: does
    /// nothing.
    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) {
        let _ = (context, session);
    }

    /// Called for the first batch, and when another leader stamped the previous batch. The clocks
    /// of the two leaders may differ by the time that the cluster had no leader, so the service may
    /// extend its deadlines (Burrows, *The Chubby lock service*, OSDI 2006, section 2.9). Between
    /// two calls, the clock of one leader advances replicated time. A late batch of an earlier
    /// leader causes two calls: one for it and one for the batch after it. Default: does nothing.
    ///
    /// If it extends deadlines, limit the extension. Otherwise nothing expires while the leader
    /// keeps changing.
    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        let _ = context;
    }

    // Snapshots and backups

    /// Encodes the whole state in the form of this version of the service. If a service
    /// implements this, equal states must give equal bytes, also in programs of different versions.
    ///
    /// A node streams the state to and from its files, unless the service implements this or
    /// [`restore`](Self::restore), or [`STREAMS_SNAPSHOTS`](Self::STREAMS_SNAPSHOTS) is false. Then
    /// it also needs memory for the encoding.
    fn snapshot(&self, version: u32) -> Vec<u8> {
        let _ = version;
        default_methods::note_snapshot::<Self>();
        let encoded = if const { Self::ENCODING.is_compact() } {
            compact::encode(self, compact::STATE_DEPTH_MAX)
        } else {
            Self::ENCODING.encode(self)
        };
        encoded.unwrap_or_else(marks::failure)
    }

    /// Decodes a state from a snapshot in the form of this version of the service.
    ///
    /// During an upgrade, a later program writes its new fields into snapshots of
    /// [`VERSION`](Self::VERSION). The default ignores them while they are empty, if the encoding
    /// is self-describing.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a snapshot of this state machine.
    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        default_methods::note_restore::<Self>(snapshot);
        let decoded = if const { Self::ENCODING.is_compact() } {
            compact::decode_all(snapshot, usize::MAX)
        } else if version == Self::VERSION && !Encoding::of(snapshot).is_compact() {
            self_describing::decode_with_empty_fields(snapshot)
        } else {
            Encoding::decode(snapshot)
        };
        decoded.map_err(|error| RestoreError(error.to_string()))
    }

    /// Whether nodes try to stream the default snapshot, which saves memory. For that they call
    /// `snapshot` and `restore` with the default state, and decode from a stream, where
    /// `<&str>::deserialize` fails. After an error or a panic they use whole snapshots.
    /// The check for a stuck timer also needs this setting.
    ///
    /// Default: true, except with `panic = "abort"`, where a panic would end every node.
    ///
    /// Such a program may set it to true, unless the service has its own `snapshot` or `restore`,
    /// or a `Deserialize` in its state panics after an error. Every node could then abort at a
    /// snapshot, although `snapshot verify` passes.
    const STREAMS_SNAPSHOTS: bool = cfg!(panic = "unwind");

    /// Called once when a new cluster is created from a backup, before any node runs. A cluster
    /// that forms from a list of peers may replace a lost one, so its empty state gets it too.
    ///
    /// The old cluster may have handed out further ids or tokens after the backup. Raise each such
    /// counter to `first_number`, so that no number is used twice. It is the time of the restore in
    /// microseconds since 1970, so it also rises with each restore of the same backup, and stays
    /// below 2^53. If the slot or the date of the backup is later, it is one day above that.
    /// Default: does nothing.
    fn on_restore(&mut self, first_number: u64) {
        let _ = first_number;
    }

    // Versions of the service

    /// The version of the service, from 1. A program with a higher version also does what all lower
    /// versions do; see [*Changing a service*](#changing-a-service).
    const VERSION: u32 = 1;

    /// The first version that has this command. Default: 1.
    ///
    /// A node that has run the earlier program also refuses new variants of `Command` by itself.
    /// It does not know nested variants or new fields.
    ///
    /// So name each command that fills a new field here, even with `Some(0)`.
    fn introduced_in(command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Converts the state when the cluster rises to version `to` of the service. Every replica
    /// calls it at the end of the last slot of the old version, so no command, query or snapshot
    /// sees the new version without it. [`Context::version`] is `to` already.
    ///
    /// A cluster that skips versions calls it for each, in order. A new cluster begins in the
    /// newest version without it, and [`Default`] must suit every version. The time and the date
    /// are those of the last batch, which can be old. Default: does nothing.
    ///
    /// So the delay of a message that it schedules begins with the next batch. A cluster from an
    /// old backup calls it once all its members have started. A long call makes every node count as
    /// blocked.
    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        let _ = (context, to);
    }

    /// Converts bytes of data format 2 into the form of version 1 of the service; `None` if they
    /// cannot be decoded. A service needs this only if it has such data, and its types have changed
    /// since: see [`convert`](crate::migrated::convert). Default: keeps the bytes.
    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        let _ = part;
        Some(bytes.to_vec())
    }

    // Hidden items, which only the framework implements and calls

    /// The methods of an actor; `None` for a service that implements this trait itself.
    #[doc(hidden)]
    const ACTOR: Option<&'static ActorTable> = None;

    /// The values of the gauges of an actor. It is empty if its store has failed to read them.
    #[doc(hidden)]
    fn read_gauges(&self) -> Vec<f64> {
        Vec::new()
    }

    /// Runs a command. A replica calls this instead of `apply`, because a service with a database
    /// may have no reply: `None` if it has refused the command, or if the database has failed.
    /// After a failure, the driver must discard the replica, and all results of the slot.
    #[doc(hidden)]
    fn try_apply(
        &mut self,
        context: &mut Context<'_>,
        command: Self::Command,
    ) -> Option<Self::Reply> {
        Some(self.apply(context, command))
    }

    /// Answers a query. A replica calls this instead of `query_for`, because a service with a
    /// database may have no answer: `None` if it has refused the query, or if the database has
    /// failed.
    #[doc(hidden)]
    fn try_query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: Self::Query,
    ) -> Option<Self::Answer> {
        Some(self.query_for(caller, now, query))
    }

    /// Answers a query without a caller; `None` if the service has refused it, or if its database
    /// has failed. A replica calls `try_query_for` instead, which has the caller.
    #[doc(hidden)]
    fn try_query_at(&self, now: Time, query: Self::Query) -> Option<Self::Answer> {
        Some(self.query_at(now, query))
    }

    /// Why the service has refused the last command or query, which returned `None`. Without a
    /// reason, the replica reports a failure of the database to the client.
    #[doc(hidden)]
    fn take_refusal(&self) -> Option<String> {
        None
    }

    /// Asks `allows` about a command. A node overrides this to record the index of the command, so
    /// that it can name the command if the rule panics or its database fails.
    #[doc(hidden)]
    fn allows_command(&mut self, context: &Context<'_>, command: &Self::Command) -> bool {
        self.allows(context.caller(), Access::Command(command))
    }

    /// The database of a service that keeps its state on disk. Only `paxos_actors::OnDisk` has one.
    /// A node needs it to open, commit and export the database.
    #[doc(hidden)]
    fn external_state(&mut self) -> Option<&mut dyn Any> {
        None
    }

    /// Whether `snapshot` and `restore` are known to do what their defaults do. Only then may a
    /// node skip them, and stream the state through serde. The default calls both with an empty
    /// state to find out.
    #[doc(hidden)]
    fn has_default_snapshots() -> bool {
        if !Self::STREAMS_SNAPSHOTS {
            return false;
        }
        default_methods::probe_once::<Self>(|| {
            let sample = Self::default();
            let snapshot = move || sample.snapshot(Self::VERSION);
            default_methods::if_default::<Self, _>(snapshot).is_some_and(|bytes| {
                let restore = || Self::restore(&bytes, Self::VERSION);
                default_methods::if_default::<Self, _>(restore).is_some()
            })
        })
    }

    /// Whether the database can be read from and written to a file in its own format, as SQLite
    /// can. Only then does a program offer `export`, and does `restore` take such a file.
    #[doc(hidden)]
    const HAS_PLAIN_FILES: bool = false;

    /// Whether the service passes each write to [`Context::add_to_digest`], as the ready stores do.
    /// An unchanged digest then shows that a call of `on_timer` has changed nothing.
    #[doc(hidden)]
    const DIGESTS_ALL_WRITES: bool = false;

    /// Two programs have equal digests for equal writes only if this number is equal.
    #[doc(hidden)]
    const DIGEST_VERSION: u32 = 0;
}

/// The bytes are not a valid snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("not a snapshot of this state machine: {0}")]
pub struct RestoreError(pub String);
