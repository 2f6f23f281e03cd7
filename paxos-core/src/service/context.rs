//! What a call into a service knows, and what it leaves besides its reply.

use std::any::TypeId;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use thiserror::Error;
use twox_hash::XxHash3_64;

use crate::base::ids::{SessionId, Slot, Time};
use crate::base::seed::{RandomStream, Seed};
use crate::base::version::FrameworkVersion;
use crate::encoding::survey::ContentHash;
use crate::encoding::{Encoding, marks};
use crate::service::access::AccessContext;
use crate::service::events::{Event, Position};
use crate::service::pending::changes::{PendingChange, PendingChanges};
use crate::service::pending::entry::{PendingDue, PendingEntry};

/// The year 2112 in microseconds since 1970. It leaves 2^52 numbers below 2^53, up to which JSON
/// parsers are exact.
const DATE_NUMBER_MAX: u64 = 1 << 52;

/// The context of a call. It has the same contents on every node, and it publishes events
/// and schedules messages.
#[derive(Debug)]
pub struct Context<'a> {
    /// The slot that is being applied.
    pub slot: Slot,
    /// The number of the command in its batch, from 0; 0 in calls before the commands.
    pub index: u32,
    /// Replicated time: the latest timestamp of a batch so far.
    ///
    /// A new leader continues from the last timestamp, so the time between that and its election is
    /// lost, and nothing expires early. While a message of `send_after` or a timer waits, the
    /// leader stamps the log once per second: a change of leader then delays it by at most the
    /// outage and 1 s. Otherwise an idle cluster stamps nothing, and loses its whole idle time at
    /// the next change of leader.
    pub time: Time,
    /// The version of the service that the cluster runs in this slot.
    pub version: u32,
    /// The session of the command; 0 in a scheduled message, and in calls without a command.
    pub session: SessionId,
    /// The [identity](AccessContext::identity) of the caller; empty in calls without a command.
    pub identity: &'a str,
    events: &'a mut Vec<Event>,
    pub(crate) migrated: bool,
    pub(crate) framework: FrameworkVersion,
    pub(crate) encoding: Encoding,
    pub(crate) date: Option<Duration>,
    pub(crate) first_number: u64,
    /// The sum of the hashes of [`Context::add_to_digest`].
    pub(crate) digest: u64,
    /// The same sum for a later replay, with the contents of encoded values instead of their bytes.
    pub(crate) writes: u64,
    /// The random bytes that the call has not drawn yet.
    pub(crate) random: Option<RandomStream>,
    pub(crate) pending: PendingChanges,
    /// Whether the command is a scheduled message.
    pub(crate) is_scheduled: bool,
}

/// The cluster has no seed for random bytes: see [`Context::fill_random`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the cluster has no random bytes until it has switched to release 0.6.0")]
#[non_exhaustive]
pub struct NoSeed;

/// What a call has left in its context so far, for [`Context::roll_back`].
#[derive(Clone, Copy, Debug)]
pub struct ContextSavepoint {
    events: usize,
    digest: u64,
    writes: u64,
    random: Option<RandomStream>,
    pending_changes: usize,
    next_pending_id: u64,
}

/// A copy of a [`Context`], for a database that has to repeat a call after a rollback.
#[derive(Clone, Debug)]
pub struct SavedContext {
    slot: Slot,
    index: u32,
    time: Time,
    version: u32,
    session: SessionId,
    identity: String,
    framework: FrameworkVersion,
    encoding: Encoding,
    date: Option<Duration>,
    first_number: u64,
    random: Option<RandomStream>,
    next_pending_id: u64,
}

impl<'a> Context<'a> {
    /// The context of the first command of a slot in version 1 of the service, for tests of a state
    /// machine. Published events are appended to `events`.
    pub fn new(
        slot: Slot,
        time: Time,
        session: SessionId,
        identity: &'a str,
        events: &'a mut Vec<Event>,
    ) -> Self {
        Context {
            slot,
            index: 0,
            time,
            version: 1,
            session,
            identity,
            events,
            migrated: false,
            framework: FrameworkVersion::OLDEST_DATA,
            encoding: Encoding::Compact,
            date: None,
            first_number: 1,
            digest: 0,
            writes: 0,
            random: None,
            pending: PendingChanges::default(),
            is_scheduled: false,
        }
    }

    /// The same context with this date, for tests of a state machine.
    #[must_use]
    pub fn with_date(self, date: Duration) -> Self {
        Context { date: Some(date), ..self }
    }

    /// Replaces the date, for a test that passes this context on to a part of its service.
    #[doc(hidden)]
    pub fn set_date(&mut self, date: Option<Duration>) {
        self.date = date;
    }

    /// The same context for a service with this encoding, for tests that decode its events.
    #[must_use]
    pub fn with_encoding(self, encoding: Encoding) -> Self {
        Context { encoding, ..self }
    }

    /// The same context in this version of the framework instead of the first, for tests.
    #[must_use]
    pub fn with_framework_version(self, framework: FrameworkVersion) -> Self {
        Context { framework, ..self }
    }

    /// The same context with the random bytes of this seed, for tests of a state machine.
    #[must_use]
    pub fn with_seed(self, seed: [u8; 32]) -> Self {
        Context { random: Some(RandomStream::of_call(Seed(seed), self.slot.0, 0)), ..self }
    }

    /// The caller, as the [rule for access](crate::StateMachine::allows) gets it.
    #[inline]
    pub fn caller(&self) -> AccessContext<'a> {
        AccessContext::new(self.identity, self.version)
    }

    /// The framework version that sets the replay rules of this slot. No program of a release
    /// before that version applies the slot.
    ///
    /// The example services need it for new rules. As a part of another service they get the
    /// [`version`](Self::version) of that service, which can be high in slots of an old release.
    pub fn framework_version(&self) -> FrameworkVersion {
        self.framework
    }

    /// The date, as the time since 1970 in UTC. `None` until the cluster has switched to release
    /// 0.2.0; a new cluster has a date from its first command on.
    ///
    /// It follows the median of the clocks of the nodes, and never decreases: if those clocks are
    /// set back, it stands still until they catch up. It can jump forward, so measure timeouts and
    /// leases with [`time`](Self::time).
    ///
    /// | clocks | date |
    /// |---|---|
    /// | all are right | within about 0.5 s of them, also after an outage |
    /// | a minority is wrong, even the leader's | not affected |
    /// | two of three nodes run, and one is behind | stands still until the third node returns |
    /// | a majority is ahead | jumps forward, and after their correction stands still |
    /// | a majority is behind | stands still until they reach it |
    ///
    /// A restore resets the date. If weights or flexible quorums make the leader a quorum by
    /// itself, its own clock can decide. After a change of leader, timers see the older date until
    /// the new leader has announced its own.
    ///
    /// The leader announces the date in the log, and replicated time advances it from there. It
    /// corrects a jump forward, or back by over a minute, at once. Of smaller corrections it may
    /// make four in a row, and regains one per day, because a snapshot keeps only a limited number
    /// of announcements. With a drift of 20 ppm, the date is therefore off by less than 2 s.
    pub fn date(&self) -> Option<Duration> {
        self.date
    }

    /// The number that tokens and first slots take from a date: its microseconds. `None` after
    /// 2112, because a wrong clock must not use up the numbers.
    pub fn number_of_date(date: Duration) -> Option<u64> {
        u64::try_from(date.as_micros()).ok().filter(|number| *number <= DATE_NUMBER_MAX)
    }

    /// The argument of the last [`on_restore`](crate::StateMachine::on_restore), or 1 if the
    /// cluster was neither restored nor formed from a list of peers. A counter that the service
    /// creates later must start here too.
    pub fn first_number(&self) -> u64 {
        self.first_number
    }

    /// Whether release 24bdc03 proposed this slot. The service must then behave as it did under
    /// that release, because other nodes have the result in their snapshots.
    pub fn is_migrated(&self) -> bool {
        self.migrated
    }

    /// Fills `bytes` with random bytes, for example for a token. Every replica gets the same ones,
    /// and no client can predict them.
    ///
    /// They follow from a secret seed in the replicated state, which each leader replaces. A reader
    /// of a backup or a data directory can compute all bytes of the seeds in it, so do not create
    /// keys for encryption here.
    ///
    /// # Errors
    /// [`NoSeed`] until a cluster of an earlier release has switched to 0.6.0. A new cluster has a
    /// seed from its first command on.
    pub fn fill_random(&mut self, bytes: &mut [u8]) -> Result<(), NoSeed> {
        self.random.as_mut().ok_or(NoSeed)?.fill(bytes);
        Ok(())
    }

    /// Publishes an event to the watchers of a topic. If it cannot be encoded or exceeds the
    /// limits, they get the error.
    pub fn publish<E: Serialize>(&mut self, topic: &str, event: &E) {
        self.publish_to(topic.to_owned(), event);
    }

    pub(crate) fn publish_to<E: Serialize>(&mut self, topic: String, event: &E) {
        let position = Position { slot: self.slot, index: self.events.len() as u32 + 1 };
        let bytes = Bytes::from(self.encoding.encode(event).unwrap_or_else(marks::failure));
        self.events.push(Event { position, topic, bytes });
    }

    /// Adds the parts of a change to the hashes that nodes compare every second, together with the
    /// replies. The order of the changes within a call does not matter. A program must not add
    /// more or less than other programs do in the same [version](Self::version).
    pub fn add_to_digest(&mut self, parts: &[&[u8]]) {
        let hash = hash_parts(parts);
        self.digest = self.digest.wrapping_add(hash);
        self.writes = self.writes.wrapping_add(hash);
    }

    /// Like [`add_to_digest`](Self::add_to_digest), for a key and an encoded value. A replay
    /// compares `content`, which a new empty field does not change.
    #[doc(hidden)]
    pub fn add_value_to_digest(&mut self, key: &[u8], value: &[u8], content: ContentHash) {
        self.digest = self.digest.wrapping_add(hash_parts(&[key, value]));
        self.writes = self.writes.wrapping_add(XxHash3_64::oneshot_with_seed(content.exact, key));
    }

    /// The id for the next scheduled message or effect.
    ///
    /// It is at least the date in microseconds. So a cluster that was created again, restored or
    /// rolled back uses no id that a receiver has already seen.
    #[track_caller]
    pub(crate) fn next_pending_id(&self) -> u64 {
        assert!(
            self.framework.has_pending_entries(),
            "this slot precedes the switch to release 0.6.0, so it can neither schedule a message \
             nor fill an outbox: raise the version of the service, and do that only if \
             `context.version` is the new one. In a unit test, use `paxos_testkit::Local`"
        );
        let of_date = self.date.and_then(Self::number_of_date).unwrap_or(0);
        self.pending.next_id.max(self.first_number).max(of_date)
    }

    /// `hash` is that of the content, whose bytes may have the order of a `HashMap`.
    pub(crate) fn add_pending(
        &mut self,
        id: u64,
        entry: PendingEntry,
        hash: ContentHash,
        command: Option<TypeId>,
    ) {
        let (PendingDue::Time(Time(due))
        | PendingDue::Date(due)
        | PendingDue::Delivery { since: due, .. }) = entry.due;
        let numbers = [id, due, hash.exact].map(u64::to_le_bytes);
        self.add_to_digest(&[entry.name.as_bytes(), numbers.as_flattened()]);
        self.pending.next_id = id + 1;
        self.pending.list.push(PendingChange::Add { id, entry, command });
    }

    /// What the call has left in this context so far.
    #[inline]
    pub fn savepoint(&self) -> ContextSavepoint {
        ContextSavepoint {
            events: self.events.len(),
            digest: self.digest,
            writes: self.writes,
            random: self.random,
            pending_changes: self.pending.list.len(),
            next_pending_id: self.pending.next_id,
        }
    }

    /// Undoes what was published, scheduled, cancelled, put into an outbox or added to the digest
    /// since a savepoint of this context. The random bytes since then are drawn again.
    pub fn roll_back(&mut self, to: ContextSavepoint) {
        self.events.truncate(to.events);
        self.digest = to.digest;
        self.writes = to.writes;
        self.random = to.random;
        self.pending.list.truncate(to.pending_changes);
        self.pending.next_id = to.next_pending_id;
    }

    /// A copy that outlives the call, as the context was at a savepoint.
    #[doc(hidden)]
    pub fn save(&self, at: ContextSavepoint) -> SavedContext {
        let Context { slot, index, time, version, session, encoding, date, first_number, .. } =
            *self;
        let identity = self.identity.to_owned();
        SavedContext {
            slot,
            index,
            time,
            version,
            session,
            identity,
            encoding,
            date,
            first_number,
            random: at.random,
            next_pending_id: at.next_pending_id,
            framework: self.framework,
        }
    }
}

impl SavedContext {
    /// Calls a function with the saved context, and drops its events and pending entries.
    pub fn repeat<T>(&self, call: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let SavedContext { slot, index, time, version, session, encoding, date, .. } = *self;
        let mut events = Vec::new();
        let context = Context::new(slot, time, session, &self.identity, &mut events);
        let SavedContext { random, first_number, framework, .. } = *self;
        call(&mut Context {
            index,
            version,
            random,
            encoding,
            date,
            first_number,
            framework,
            pending: PendingChanges { next_id: self.next_pending_id, list: Vec::new() },
            ..context
        })
    }
}

fn hash_parts(parts: &[&[u8]]) -> u64 {
    parts.iter().fold(0, |hash, part| XxHash3_64::oneshot_with_seed(hash, part))
}
