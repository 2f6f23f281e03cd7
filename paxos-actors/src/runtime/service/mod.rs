//! A service without its types, so that the actors are compiled once and not for each service.

pub(crate) mod current_call;
pub(crate) mod logged_command;
pub(crate) mod panics;
pub(crate) mod pipe;
mod timed;
pub(crate) mod watch;

use std::any::Any;
use std::io::{Read, Write};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal;
use paxos_core::internal::{
    ActorTable, Applied, ChangedResults, CommandPlace, CommandVariants, DropHistory, Lineage,
    LogDigest, OverdueTimer, Replica, ReplicaSummary, Restored, ResultTypes, ServiceTypes,
    SlotResult, SnapshotEncoder, SnapshotSource, StateCopy, StateDigest, StateHash, Undecodable,
    decode_request, marks, service_of_snapshot,
};
use paxos_core::{
    Access, Configurations, FrameworkVersion, KeyLimits, KeyUsage, LocalMessage, Rejection,
    RestoreError, Slot, StateMachine, Time, TopicFilter, Value,
};

pub use self::logged_command::LoggedCommand;
use self::logged_command::SlotCalls;
use self::timed::Timed;
pub use self::watch::SlotWatch;
use crate::config::start_error::StartError;
use crate::database::{Database, DatabaseError, Opener};
use crate::log::{DiskError, OpenError};
use crate::runtime::failure::Failure;

/// The replica of any service.
pub type BoxedReplica = Box<dyn AnyReplica>;

type Restoration = Result<BoxedReplica, RestoreError>;

/// The name of a service, and the functions of its [`Replica`] that need no instance.
#[derive(Clone, Copy)]
pub(crate) struct AnyService {
    pub(crate) name: &'static str,
    pub(crate) version: u32,
    pub(crate) actor: Option<&'static ActorTable>,
    /// The version of the program, as its author numbers it.
    pub(crate) program_version: Option<&'static str>,
    pub(crate) types: fn() -> ServiceTypes,
    pub(crate) family: fn() -> u64,
    pub(crate) program_hash: fn() -> u64,
    pub(crate) command_variants: fn() -> Option<CommandVariants>,
    pub(crate) check_command: fn(&[u8], u32) -> Result<(), Rejection>,
    /// Whether a command of a service in memory may add data. A database decides that itself.
    pub(crate) adds_data: fn(&[u8]) -> bool,
    pub(crate) from_snapshot: fn(Option<&[u8]>, Configurations) -> Restoration,
    pub(crate) restore_verified: fn(&[u8]) -> Restoration,
    /// `None` if the snapshot needs one of the two functions above.
    pub(crate) read_snapshot: fn(&mut dyn SnapshotSource) -> Option<BoxedReplica>,
    /// Opens its database with the default configuration; `None` if its state is in memory.
    pub(crate) opener: fn() -> Option<Opener>,
}

impl AnyService {
    pub(crate) fn of<S: StateMachine>() -> Self {
        AnyService {
            name: S::NAME,
            version: S::VERSION,
            actor: S::ACTOR,
            program_version: S::ACTOR.and_then(|actor| actor.program_version),
            types: Replica::<Timed<S>>::types,
            family: Replica::<Timed<S>>::family,
            program_hash: Replica::<Timed<S>>::program_hash,
            command_variants: internal::command_variants::<Timed<S>>,
            check_command: |command, version| {
                panics::catch(|| Replica::<Timed<S>>::check_command(command, version))
                    .map_err(|panic| Rejection::Unreadable(panic.for_caller(None)))?
            },
            adds_data: |command| {
                let command = decode_request::<Timed<S>, S::Command>(command).ok();
                let method = || S::ACTOR?.method_of_command(&command?);
                method().is_none_or(|method| method.adds_data)
            },
            from_snapshot: |snapshot, genesis| {
                Ok(Box::new(Replica::<Timed<S>>::from_snapshot(snapshot, genesis)?))
            },
            restore_verified: |bytes| Ok(Box::new(Replica::<Timed<S>>::restore_verified(bytes)?)),
            read_snapshot: |from| Some(Box::new(internal::read_snapshot::<Timed<S>>(from)?)),
            opener: || Some(S::default().external_state()?.downcast_ref::<Database>()?.opener()),
        }
    }

    /// The replica with which a node starts. If another program has written the snapshot, the error
    /// says so.
    pub(crate) fn recover(
        &self,
        snapshot: Option<&[u8]>,
        genesis: Configurations,
    ) -> Result<BoxedReplica, StartError> {
        (self.from_snapshot)(snapshot, genesis).map_err(|error| {
            let written = snapshot.and_then(|bytes| service_of_snapshot(bytes).ok());
            let checked = written.map(|(name, version)| self.check_runs(&name, version));
            checked.and_then(Result::err).unwrap_or_else(|| error.into())
        })
    }

    /// Checks that this program can run the service of a cluster.
    pub(crate) fn check_runs(&self, name: &str, version: u32) -> Result<(), StartError> {
        if name != self.name {
            return Err(StartError::OtherService { runs: name.to_owned(), program: self.name });
        }
        if version > self.version {
            return Err(StartError::OldProgram { runs: version, supports: self.version });
        }
        Ok(())
    }
}

/// Why a replica has stopped before the end of a slot. It must not be used again.
#[derive(Debug)]
pub enum ApplyError {
    /// The program cannot read a command.
    Undecodable(Undecodable),
    /// The types of the program differ from those of the cluster, in this way.
    Types(String),
    /// A slot has run before, with other results.
    ChangedResults(ChangedResults),
    /// The service has panicked.
    Panicked(panics::SlotPanic),
    /// The database has failed.
    Database(DatabaseError),
    /// The [note](paxos_core::internal::SlotNote) or the [ledger](paxos_core::internal::DropLedger)
    /// cannot be written, or evicted values cannot be read.
    Disk(DiskError),
    /// The node has ended during the slot, without waiting for it.
    Aborted,
}

impl From<DiskError> for ApplyError {
    fn from(error: DiskError) -> Self {
        ApplyError::Disk(error)
    }
}

impl From<DatabaseError> for ApplyError {
    fn from(error: DatabaseError) -> Self {
        ApplyError::Database(error)
    }
}

impl From<ApplyError> for StartError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Undecodable(slot) => Self::Undecodable(slot),
            ApplyError::Types(reason) => Self::Types(reason),
            ApplyError::ChangedResults(changed) => Self::ChangedResults(changed.to_string()),
            ApplyError::Panicked(report) => Self::Panicked(report.to_string()),
            ApplyError::Database(error) => Self::Database(error),
            ApplyError::Disk(error) => Self::Open(OpenError::Log(error.into())),
            ApplyError::Aborted => unreachable!("only a running node can be aborted"),
        }
    }
}

impl From<ApplyError> for Failure {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Undecodable(slot) => Self::Undecodable(slot),
            ApplyError::Types(reason) => Self::Types(reason),
            ApplyError::ChangedResults(changed) => Self::ChangedResults(changed.to_string()),
            ApplyError::Panicked(report) => Self::Panicked(report.to_string()),
            ApplyError::Database(error) => Self::Database(error),
            ApplyError::Disk(error) => Self::Log(error.into()),
            ApplyError::Aborted => Self::Stopped,
        }
    }
}

/// The methods of [`Replica`] that a node calls. Those that run a request also catch panics.
#[allow(missing_docs, reason = "`Replica` documents these methods")]
pub trait AnyReplica: Any + Send {
    fn next(&self) -> Slot;
    fn sessions(&self) -> usize;
    fn configurations(&self) -> &Configurations;
    fn framework_version(&self) -> FrameworkVersion;
    fn restored(&self) -> Restored;
    fn time(&self) -> Time;
    fn date(&self) -> Option<Duration>;
    fn lineage(&self) -> &Lineage;
    fn log_bytes(&self) -> Option<u64>;
    fn log_digest(&self) -> LogDigest;
    fn state_digest(&self) -> StateDigest;
    fn result_types(&self) -> ResultTypes;
    fn slot_result(&self) -> SlotResult;
    fn copy_state(&mut self, bytes_max: usize) -> Option<StateCopy>;
    /// Returns whether the stream is complete.
    fn write_state(&self, to: &mut dyn Write) -> bool;
    fn stream_hasher(&self) -> fn(&mut dyn Read) -> Option<StateHash>;
    fn summary(&self) -> ReplicaSummary;
    fn key_limits(&self) -> KeyLimits;
    fn key_usage(&self) -> KeyUsage;
    fn type_conflict(&self) -> Option<String>;
    fn replayed(&self) -> &[usize];
    fn report_deadline_or_tick(&mut self) -> Option<LocalMessage>;
    fn report_deadline(&mut self) -> Option<LocalMessage>;
    fn overdue_timer(&self) -> Option<OverdueTimer>;
    fn drop_history(&self) -> &DropHistory;
    fn plan_drops(&mut self, places: &[CommandPlace]);
    fn command_in(&self, value: &Value, index: u32) -> Option<LoggedCommand>;
    fn apply(
        &mut self,
        slot: Slot,
        value: &Value,
        watch: Option<SlotWatch<'_>>,
    ) -> Result<Applied, ApplyError>;
    fn apply_missing(&mut self, values: &[(Slot, Value)]) -> Result<(), RestoreError>;
    fn query_for(&self, identity: &str, now: Time, query: &[u8]) -> Result<Bytes, Rejection>;
    /// False for bytes that are no query: their caller gets another error.
    fn denies_query(&self, identity: &str, query: &[u8]) -> bool;
    fn allows_watch(&self, identity: &str, topics: &TopicFilter) -> bool;
    /// It is empty after a panic.
    fn read_gauges(&self) -> Vec<f64>;
    fn verify_encoding(&self) -> Result<(), RestoreError>;
    fn snapshot(&self) -> Bytes;
    fn snapshot_beside_journal(&self) -> Bytes;
    fn begin_journal(&mut self) -> Vec<u8>;
    fn continue_journal(&mut self) -> Option<Vec<u8>>;
    fn into_snapshot(self: Box<Self>) -> Bytes;
    /// `None` if the state cannot be streamed.
    fn snapshot_encoder(&self) -> Option<SnapshotEncoder<'_>>;
    /// Replaces the state by a copy that this thread allocates, while a new thread encodes it.
    /// The state must have a `snapshot_encoder`. It is kept if it cannot be decoded from a stream.
    fn reallocate(&mut self, encoder: thread::Builder);
    fn database(&mut self) -> Option<&mut Database>;
}

impl<S: StateMachine> AnyReplica for Replica<S> {
    fn next(&self) -> Slot {
        Replica::next(self)
    }

    fn sessions(&self) -> usize {
        Replica::sessions(self)
    }

    fn configurations(&self) -> &Configurations {
        Replica::configurations(self)
    }

    fn framework_version(&self) -> FrameworkVersion {
        Replica::framework_version(self)
    }

    fn time(&self) -> Time {
        Replica::time(self)
    }

    fn date(&self) -> Option<Duration> {
        Replica::date(self)
    }

    fn lineage(&self) -> &Lineage {
        Replica::lineage(self)
    }

    fn log_bytes(&self) -> Option<u64> {
        Replica::log_bytes(self)
    }

    fn log_digest(&self) -> LogDigest {
        Replica::log_digest(self)
    }

    fn state_digest(&self) -> StateDigest {
        Replica::state_digest(self)
    }

    fn result_types(&self) -> ResultTypes {
        Self::result_types()
    }

    fn slot_result(&self) -> SlotResult {
        Replica::slot_result(self)
    }

    fn copy_state(&mut self, bytes_max: usize) -> Option<StateCopy> {
        panics::catch(|| Replica::copy_state(self, bytes_max)).ok().flatten()
    }

    fn write_state(&self, to: &mut dyn Write) -> bool {
        panics::catch(|| Replica::write_state(self, to)).unwrap_or(false)
    }

    fn stream_hasher(&self) -> fn(&mut dyn Read) -> Option<StateHash> {
        |from| panics::catch(|| Self::hash_stream(from)).ok().flatten()
    }

    fn summary(&self) -> ReplicaSummary {
        ReplicaSummary::of(self)
    }

    fn key_limits(&self) -> KeyLimits {
        Replica::key_limits(self)
    }

    fn key_usage(&self) -> KeyUsage {
        Replica::key_usage(self)
    }

    fn type_conflict(&self) -> Option<String> {
        Replica::type_conflict(self)
    }

    fn replayed(&self) -> &[usize] {
        Replica::replayed(self)
    }

    fn report_deadline_or_tick(&mut self) -> Option<LocalMessage> {
        report_or_ask_for_batch(self, Replica::report_deadline_or_tick)
    }

    fn restored(&self) -> Restored {
        Replica::restored(self)
    }

    fn report_deadline(&mut self) -> Option<LocalMessage> {
        report_or_ask_for_batch(self, Replica::report_deadline)
    }

    fn overdue_timer(&self) -> Option<OverdueTimer> {
        OverdueTimer::of(self)
    }

    fn drop_history(&self) -> &DropHistory {
        self.drop_history()
    }

    fn plan_drops(&mut self, places: &[CommandPlace]) {
        self.plan_drops(places.iter().copied());
    }

    fn command_in(&self, value: &Value, index: u32) -> Option<LoggedCommand> {
        SlotCalls::before(self, value).at::<S>(index)
    }

    fn apply(
        &mut self,
        slot: Slot,
        value: &Value,
        watch: Option<SlotWatch<'_>>,
    ) -> Result<Applied, ApplyError> {
        let apply = || match watch {
            Some(watch) => watch.apply(self, slot, value),
            None => Replica::apply(self, slot, value),
        };
        let applied = panics::catch_in_slot(slot, value, panics::describe::<S>, apply);
        if let Some(database) = Database::of(self).filter(|database| database.has_error()) {
            let place = panics::place_of_failure(slot, value, panics::describe::<S>);
            database.locate_error(&place);
        }
        applied.map_err(ApplyError::Panicked)?.map_err(|undecodable| {
            let mut entries = logged_command::operations(value)
                .into_iter()
                .flat_map(|operations| operations.entries);
            let reason = entries.find_map(|entry| self.explain(entry.operation.command()?));
            reason.map_or(ApplyError::Undecodable(undecodable), ApplyError::Types)
        })
    }

    fn apply_missing(&mut self, values: &[(Slot, Value)]) -> Result<(), RestoreError> {
        Replica::apply_missing(self, values)
    }

    fn query_for(&self, identity: &str, now: Time, query: &[u8]) -> Result<Bytes, Rejection> {
        panics::catch(|| Replica::query_for(self, identity, now, query)).unwrap_or_else(|panic| {
            // The rule itself may have panicked.
            let is_denied = self.denies_query(identity, query);
            Ok(if is_denied { marks::denial().into() } else { panic.as_answer(identity) })
        })
    }

    fn denies_query(&self, identity: &str, query: &[u8]) -> bool {
        let denies = |query| !self.machine().allows(self.caller(identity), Access::Query(&query));
        panics::catch(|| decode_request::<S, S::Query>(query).is_ok_and(denies)).unwrap_or(true)
    }

    fn allows_watch(&self, identity: &str, topics: &TopicFilter) -> bool {
        panics::catch(|| Replica::allows_watch(self, identity, topics)).unwrap_or(false)
    }

    fn read_gauges(&self) -> Vec<f64> {
        panics::catch(|| self.machine().read_gauges()).unwrap_or_default()
    }

    fn verify_encoding(&self) -> Result<(), RestoreError> {
        Replica::verify_encoding(self)
    }

    fn snapshot(&self) -> Bytes {
        Replica::snapshot(self)
    }

    fn snapshot_beside_journal(&self) -> Bytes {
        Replica::snapshot_beside_journal(self)
    }

    fn begin_journal(&mut self) -> Vec<u8> {
        Replica::begin_journal(self)
    }

    fn continue_journal(&mut self) -> Option<Vec<u8>> {
        Replica::continue_journal(self)
    }

    fn into_snapshot(self: Box<Self>) -> Bytes {
        Replica::into_snapshot(*self)
    }

    fn snapshot_encoder(&self) -> Option<SnapshotEncoder<'_>> {
        SnapshotEncoder::new(self)
    }

    fn reallocate(&mut self, encoder: thread::Builder) {
        // A state need not be `Sync`, so the other thread gets the only reference.
        let original = &mut *self;
        let mut copy = None;
        let is_complete = pipe::connect(
            encoder,
            &mut move |mut to| original.write_state(&mut to),
            &mut |mut from| copy = internal::read_state::<S>(&mut from, u64::MAX),
        );
        if is_complete && let Some(copy) = copy {
            self.replace_state(copy);
        }
    }

    fn database(&mut self) -> Option<&mut Database> {
        Database::of(self)
    }
}

/// A panic in `next_deadline` changes no state. The next batch calls that hook again, and then
/// fails in a slot, where the node can name the hook and wait before it.
fn report_or_ask_for_batch<S: StateMachine>(
    replica: &mut Replica<S>,
    report: fn(&mut Replica<S>) -> Option<LocalMessage>,
) -> Option<LocalMessage> {
    let at_once = LocalMessage::ServiceDeadline { next: replica.next(), at: Some(Time(0)) };
    panics::catch(|| report(replica)).unwrap_or(Some(at_once))
}
