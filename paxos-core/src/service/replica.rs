//! Applies chosen values to the client sessions and the state machine.

mod migrated;
mod snapshot;
mod verification;

pub use snapshot::{service_of_snapshot, snapshot_for_new_cluster};

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::snapshot::Snapshot;
use crate::extension::ExtendedEntry;
use crate::ids::{Ballot, IdempotencyKey, Origin, SessionId, Slot, Time};
use crate::local::{LocalMessage, Restored};
use crate::membership::{Configurations, Reconfigure};
use crate::payload;
use crate::service::batch::{Commands, Decoded, Undecodable, decode, encode};
use crate::service::events::Event;
use crate::service::keyed_replies::KeyedReplies;
use crate::service::rejection::Rejection;
use crate::service::sessions::{Admission, Sessions};
use crate::service::state_machine::{Context, RestoreError, StateMachine};
use crate::value::{Batch, Value};
use crate::version::FrameworkVersion;

/// The replicated state: a state machine, client sessions, memberships and replicated time.
///
/// Invariant: two replicas that applied the same slots have equal snapshots.
#[derive(Debug)]
pub struct Replica<S> {
    machine: S,
    sessions: Sessions,
    keyed_replies: KeyedReplies,
    configurations: Configurations,
    framework: FrameworkVersion,
    /// The first slot that is not applied.
    next: Slot,
    time: Time,
    /// The leader that stamped the last batch.
    leader: Ballot,
    /// The deadline that was reported last; the outer `None`: none was reported yet.
    reported_deadline: Option<Option<Time>>,
}

/// The maximum number of [`StateMachine::on_timer`] calls for one batch. The next batch continues.
const TIMER_CALLS_MAX: usize = 1024;

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The session is open.
    Opened(SessionId),
    /// The command ran, now or when it was first sent. This is its encoded reply.
    Replied(#[serde(with = "payload")] Bytes),
    /// The session is closed.
    Closed,
    /// The membership changes; the new one takes effect in this slot.
    Reconfigured(Slot),
    /// The operation had no effect.
    Rejected(Rejection),
}

/// The result of applying one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Identifies the batch, so that its gateway recognises it; `None` for a value without a batch.
    pub origin: Option<Origin>,
    /// The outcome of each operation, in order.
    pub outcomes: Vec<Outcome>,
    /// The events that the state machine published, in order.
    pub events: Vec<Event>,
}

impl<S: StateMachine> Replica<S> {
    /// A replica that has applied nothing, for a cluster that starts with this membership.
    pub fn new(genesis: Configurations) -> Self {
        Replica {
            machine: S::default(),
            sessions: Sessions::default(),
            keyed_replies: KeyedReplies::default(),
            configurations: genesis,
            framework: FrameworkVersion::V1,
            next: Slot::FIRST,
            time: Time(0),
            leader: Ballot::ZERO,
            reported_deadline: None,
        }
    }

    /// The first slot that is not applied.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// The version of the framework that the cluster runs in the next slot.
    pub fn framework_version(&self) -> FrameworkVersion {
        self.framework
    }

    /// Replicated time: the latest timestamp of an applied batch.
    pub fn time(&self) -> Time {
        self.time
    }

    /// The message that reports the next deadline to the proposer of this node. `None` if the
    /// deadline has not changed since the last report and has not passed. A driver calls this each
    /// time that it has applied slots.
    pub fn report_deadline(&mut self) -> Option<LocalMessage> {
        let (next, at) = (self.next, self.next_deadline());
        let passed = at.is_some_and(|at| at <= self.time);
        let is_new = passed || self.reported_deadline != Some(at);
        self.reported_deadline = Some(at);
        is_new.then_some(LocalMessage::ServiceDeadline { next, at })
    }

    /// The earliest replicated time at which an unused session expires or the state machine has a
    /// deadline. If no batch is proposed by then, the leader must propose one without commands.
    pub fn next_deadline(&self) -> Option<Time> {
        let idle = self.configurations.at(self.next).sessions.idle;
        self.sessions.next_deadline(idle).into_iter().chain(self.machine.next_deadline()).min()
    }

    /// The number of open sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// The state machine.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// The memberships as of the last applied slot.
    pub fn configurations(&self) -> &Configurations {
        &self.configurations
    }

    /// The position from which a learner continues after this state.
    pub fn restored(&self) -> Restored {
        let configurations = self.configurations.clone();
        Restored { next: self.next, clock: self.time, configurations }
    }

    /// Checks that the bytes are a command that every replica can apply while the cluster runs this
    /// version of the service. A leader must not propose any others, because a replica stops at a
    /// command that it cannot decode.
    ///
    /// # Errors
    /// [`Rejection::NotACommand`] or [`Rejection::TooNew`].
    pub fn check_command(bytes: &[u8], version: u32) -> Result<(), Rejection> {
        let command = decode::<S::Command>(bytes).ok_or(Rejection::NotACommand)?;
        let needs = S::introduced_in(&command);
        if needs > version { Err(Rejection::TooNew { needs, runs: version }) } else { Ok(()) }
    }

    fn version_in(&self, slot: Slot) -> u32 {
        self.configurations.at(slot).service_version
    }

    /// Applies the next slot.
    ///
    /// Invariant: a slot is applied as a whole or not at all.
    ///
    /// # Errors
    /// [`Undecodable`]. The replica is unchanged, and the driver must not apply later slots.
    ///
    /// # Panics
    /// If the slot is not the next one: the driver has broken its contract.
    pub fn apply(&mut self, slot: Slot, value: &Value) -> Result<Applied, Undecodable> {
        assert_eq!(slot, self.next, "slots are applied in order and without gaps");
        if !self.can_apply(slot, value) {
            return Err(Undecodable { slot });
        }
        let applied = match value {
            Value::Noop => Applied::default(),
            Value::Reconfigure(change) => self.reconfigure(slot, change),
            Value::Commands(batch) => match ExtendedEntry::decode(&batch.bytes) {
                Some(entry) => self.run_entry(slot, batch, entry)?,
                None => self.run_batch(slot, batch)?,
            },
        };
        self.next = slot.next();
        Ok(applied)
    }

    /// Whether this program supports the version of the service that the cluster runs after a slot.
    ///
    /// Invariant: an old program stops before the last slot of the last version that it supports.
    /// The state after that slot must be encoded in the form of the next version.
    fn can_apply(&self, slot: Slot, value: &Value) -> bool {
        let changed = match value {
            Value::Reconfigure(change) => self.configurations.changed(slot, change).ok(),
            _ => None,
        };
        let configurations = changed.as_ref().unwrap_or(&self.configurations);
        configurations.at(slot.next()).service_version <= S::VERSION
    }

    fn run_entry(
        &mut self,
        slot: Slot,
        batch: &Batch,
        entry: ExtendedEntry,
    ) -> Result<Applied, Undecodable> {
        match entry {
            ExtendedEntry::Migrated(migrated) => self.run_migrated(slot, batch, &migrated),
            ExtendedEntry::Upgrade(version) => {
                let mut events = Vec::new();
                self.advance_time(self.context(slot, "", &mut events), batch);
                self.framework = self.framework.max(version);
                Ok(Applied { events, ..Applied::default() })
            }
        }
    }

    fn run_batch(&mut self, slot: Slot, batch: &Batch) -> Result<Applied, Undecodable> {
        let mut events = Vec::new();
        if batch.bytes.is_empty() {
            // The leader proposed this batch only to advance replicated time.
            self.advance_time(self.context(slot, "", &mut events), batch);
            return Ok(Applied { events, ..Applied::default() });
        }
        let undecodable = Undecodable { slot };
        let Commands { origin, identities, entries } =
            Commands::decode(&batch.bytes).ok_or(undecodable)?;
        let decoded = entries.into_iter().map(|entry| {
            let operation = Decoded::<'_, S::Command>::of(entry.operation)?;
            Some((entry.identity, operation))
        });
        let operations = decoded.collect::<Option<Vec<_>>>().ok_or(undecodable)?;
        self.advance_time(self.context(slot, "", &mut events), batch);
        let mut outcomes = Vec::with_capacity(operations.len());
        for (index, (identity, operation)) in operations.into_iter().enumerate() {
            let identity = &identities[identity as usize];
            let mut context = self.context(slot, identity, &mut events);
            context.index = index as u32;
            outcomes.push(self.run_operation(&mut context, operation));
        }
        Ok(Applied { origin: Some(origin), outcomes, events })
    }

    fn context<'a>(
        &self,
        slot: Slot,
        identity: &'a str,
        events: &'a mut Vec<Event>,
    ) -> Context<'a> {
        let mut context = Context::new(slot, self.time, SessionId(0), identity, events);
        context.version = self.version_in(slot);
        context
    }

    /// Advances replicated time to the timestamp of a batch, ends expired sessions and calls the
    /// timer of the state machine.
    ///
    /// Invariant: the result depends on the log alone, so sessions end and timers run at the same
    /// point on every node. Between two calls of [`StateMachine::on_leader_change`], the clock of
    /// one leader advances the time. A late batch of an earlier leader therefore counts as two
    /// changes: the clock of that leader may be ahead by the time that the cluster had no leader.
    fn advance_time(&mut self, mut context: Context<'_>, batch: &Batch) {
        self.time = self.time.max(batch.stamp);
        context.time = self.time;
        if batch.by != self.leader {
            self.leader = batch.by;
            self.machine.on_leader_change(&mut context);
        }
        self.keyed_replies.expire(self.time);
        let idle = self.configurations.at(context.slot).sessions.idle;
        for session in self.sessions.expire(self.time, idle) {
            self.machine.on_session_end(&mut context, session);
        }
        for _ in 0..TIMER_CALLS_MAX {
            let due = self.machine.next_deadline();
            if due.is_none_or(|due| due > self.time) {
                break;
            }
            self.machine.on_timer(&mut context);
            if self.machine.next_deadline() <= due {
                break;
            }
        }
    }

    fn reconfigure(&mut self, slot: Slot, change: &Reconfigure) -> Applied {
        let outcome = match self.configurations.changed(slot, change) {
            Ok(changed) => {
                self.configurations = changed;
                Outcome::Reconfigured(self.configurations.newest().0)
            }
            Err(why) => Outcome::Rejected(Rejection::MembershipChange(why)),
        };
        let (origin, outcomes) = (Some(change.origin), vec![outcome]);
        Applied { origin, outcomes, events: Vec::new() }
    }

    fn run_operation(
        &mut self,
        context: &mut Context<'_>,
        operation: Decoded<'_, S::Command>,
    ) -> Outcome {
        let done = match operation {
            Decoded::Open => {
                let max = self.configurations.at(context.slot).sessions.max;
                for session in self.sessions.make_room(max) {
                    self.machine.on_session_end(context, session);
                }
                Ok(Outcome::Opened(self.sessions.open(context.time, context.identity)))
            }
            Decoded::Close { session } => {
                self.sessions.close(session, context.identity).map(|()| {
                    self.machine.on_session_end(context, session);
                    Outcome::Closed
                })
            }
            Decoded::Run { session, sequence, bytes, command } => {
                context.session = session;
                self.run(context, sequence, bytes, command).map(Outcome::Replied)
            }
            Decoded::RunOnce { key, command } => {
                self.run_once(context, &key, command).map(Outcome::Replied)
            }
        };
        done.unwrap_or_else(Outcome::Rejected)
    }

    fn run(
        &mut self,
        context: &mut Context<'_>,
        sequence: u64,
        bytes: &[u8],
        command: S::Command,
    ) -> Result<Bytes, Rejection> {
        let session = context.session;
        match self.sessions.admit(context.time, session, context.identity, sequence, bytes)? {
            Admission::Repeat(reply) => Ok(reply),
            Admission::Run { key } => {
                let reply = encode(&self.machine.apply(context, command));
                self.sessions.keep(key, sequence, bytes, &reply);
                Ok(reply.into())
            }
        }
    }

    fn run_once(
        &mut self,
        context: &mut Context<'_>,
        key: &IdempotencyKey,
        command: S::Command,
    ) -> Result<Bytes, Rejection> {
        if let Some(reply) = self.keyed_replies.find(context.identity, key)? {
            return Ok(reply);
        }
        let session = self.sessions.next_id();
        context.session = session;
        let reply = Bytes::from(encode(&self.machine.apply(context, command)));
        context.session = SessionId(0);
        self.machine.on_session_end(context, session);
        self.keyed_replies.keep(context.time, context.identity, key, reply.clone());
        Ok(reply)
    }

    /// Answers an encoded query.
    ///
    /// # Errors
    /// [`Rejection::NotACommand`] if the bytes are not a valid query.
    pub fn query(&self, bytes: &[u8]) -> Result<Bytes, Rejection> {
        let query = decode(bytes).ok_or(Rejection::NotACommand)?;
        Ok(encode(&self.machine.query(query)).into())
    }

    /// Encodes the whole replicated state. Equal states give equal bytes.
    pub fn snapshot(&self) -> Bytes {
        self.encode_with(&self.encoded_machine())
    }

    /// Like [`Replica::snapshot`], but frees the state before it copies the encoded one.
    pub fn into_snapshot(mut self) -> Bytes {
        let machine = self.encoded_machine();
        self.machine = S::default();
        self.encode_with(&machine)
    }

    fn encoded_machine(&self) -> Vec<u8> {
        self.machine.snapshot(self.version_in(self.next))
    }

    fn encode_with(&self, machine: &[u8]) -> Bytes {
        let snapshot = Snapshot {
            next: self.next,
            time: self.time,
            leader: self.leader,
            sessions: Cow::Borrowed(&self.sessions),
            keyed_replies: Cow::Borrowed(&self.keyed_replies),
            configurations: self.configurations.clone(),
            machine,
        };
        snapshot.encode(self.framework)
    }

    /// Makes the next snapshot: applies `values` to the previous one, or to an empty state without
    /// one. Skips values that it contains already. Also returns the first slot after the snapshot.
    ///
    /// # Errors
    /// [`RestoreError`] if the previous snapshot is invalid, if slots between it and the values are
    /// missing, or if a value cannot be decoded.
    pub fn next_snapshot(
        previous: Option<Vec<u8>>,
        genesis: Configurations,
        values: &[(Slot, Value)],
        apply: impl FnMut(&mut Self, Slot, &Value) -> Result<Applied, Undecodable>,
    ) -> Result<(Slot, Bytes), RestoreError> {
        let mut replica = Self::from_snapshot(previous.as_deref(), genesis)?;
        drop(previous);
        replica.apply_missing_with(values, apply)?;
        Ok((replica.next, replica.into_snapshot()))
    }

    /// Applies those of the values that are not applied yet.
    ///
    /// # Errors
    /// [`RestoreError`] if slots before the values are missing, or if a value cannot be decoded.
    pub fn apply_missing(&mut self, values: &[(Slot, Value)]) -> Result<(), RestoreError> {
        self.apply_missing_with(values, Self::apply)
    }

    fn apply_missing_with(
        &mut self,
        values: &[(Slot, Value)],
        mut apply: impl FnMut(&mut Self, Slot, &Value) -> Result<Applied, Undecodable>,
    ) -> Result<(), RestoreError> {
        for (slot, value) in values {
            if *slot > self.next {
                let next = self.next;
                return Err(RestoreError(format!("it ends before slot {next}, not before {slot}")));
            }
            if *slot == self.next {
                apply(self, *slot, value).map_err(|error| RestoreError(error.to_string()))?;
            }
        }
        Ok(())
    }

    /// A replica with the state of a snapshot; without one, a replica that has applied nothing.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a valid snapshot.
    pub fn from_snapshot(
        snapshot: Option<&[u8]>,
        genesis: Configurations,
    ) -> Result<Self, RestoreError> {
        snapshot.map_or_else(|| Ok(Self::new(genesis)), Self::restore)
    }

    /// A replica with the state of a snapshot.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a valid snapshot.
    pub fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let (framework, snapshot) = Snapshot::decode(bytes)?;
        let membership = snapshot.configurations.at(snapshot.next);
        if !membership.runs(S::NAME) || membership.service_version > S::VERSION {
            let (service, version) = (&membership.service, membership.service_version);
            return Err(RestoreError(format!(
                "it belongs to version {version} of the service {service}, and this program is \
                 version {} of {}",
                S::VERSION,
                S::NAME
            )));
        }
        Ok(Replica {
            machine: S::restore(snapshot.machine, membership.service_version)?,
            sessions: snapshot.sessions.into_owned(),
            keyed_replies: snapshot.keyed_replies.into_owned(),
            configurations: snapshot.configurations,
            framework,
            next: snapshot.next,
            time: snapshot.time,
            leader: snapshot.leader,
            reported_deadline: None,
        })
    }
}

#[cfg(test)]
mod tests;
