//! Applies chosen values to the client sessions and the state machine.

mod clock;
pub(crate) mod conversion;
pub(crate) mod cursor;
mod deadlines;
pub(crate) mod dropping;
mod entries;
pub(crate) mod fencing;
pub(crate) mod history_mark;
pub(crate) mod keys;
pub(crate) mod overdue;
mod pending;
mod persistence;
pub(crate) mod queries;
mod recent_batches;
pub(crate) mod results;
pub(crate) mod snapshot;
pub(crate) mod streams;
pub(crate) mod types;
pub(crate) mod value_hash;
mod verification;

pub use cursor::LogCursor;
pub use types::AcceptedEncodings;

use std::any::Any;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use self::dropping::CommandWatch;
use self::fencing::FencingNumber;
use self::overdue::OverdueTimer;
use self::recent_batches::RecentBatches;
use self::snapshot::ReplicaExtension;
use self::types::CompactData;
use self::value_hash::hash_after;
use crate::base::ids::{Ballot, Origin, SessionId, Slot, Time};
use crate::base::payload;
use crate::base::seed::{RandomStream, Seed};
use crate::base::version::FrameworkVersion;
use crate::cluster::lease_setting::LeaseSetting;
use crate::cluster::membership::{Configurations, Reconfigure};
use crate::encoding::survey::ContentHash;
use crate::encoding::{Encoding, marks};
use crate::legacy::keyed_replies::KeyedReplies;
use crate::protocol::digests::LogDigest;
use crate::protocol::drops::CommandPlace;
use crate::protocol::entry::BatchContent;
use crate::protocol::lineage::Lineage;
use crate::protocol::local::Restored;
use crate::protocol::value::{Batch, Value};
use crate::service::batch::{Commands, Decoded, Undecodable};
use crate::service::drop_history::DropHistory;
use crate::service::events::Event;
use crate::service::key_table::KeyTable;
use crate::service::limits::{RESULT_MAX, oversized_reply};
use crate::service::pending::requests::PendingOrder;
use crate::service::pending::table::PendingTable;
use crate::service::rejection::Rejection;
use crate::service::sessions::{Admission, Sessions};
use crate::service::snapshot_schedule::bytes_of;
use crate::service::state_machine::{Context, StateMachine};
use crate::service::values::{check_not_internal, decode_new_request, encode_result};

/// The replicated state: a state machine, client sessions, memberships and replicated time.
///
/// Invariant: two replicas that applied the same slots have equal snapshots.
#[derive(Debug)]
pub struct Replica<S> {
    pub(crate) machine: S,
    pub(crate) sessions: Sessions,
    keyed_replies: KeyedReplies,
    keys: KeyTable,
    pub(crate) configurations: Configurations,
    framework: FrameworkVersion,
    /// The first slot that is not applied.
    next: Slot,
    /// The highest stamp of a batch.
    stamp: Time,
    /// The leader that stamped the last batch.
    leader: Ballot,
    extension: ReplicaExtension,
    lineage: Lineage,
    recent: RecentBatches,
    drops: DropHistory,
    /// The seed of the last announcement that had one.
    seed: Option<Seed>,
    pub(crate) fencing: FencingNumber,
    pending: PendingTable,
    /// Whether the last batch has run as many scheduled messages as a slot may.
    has_run_most_messages: bool,
    /// The dropped commands in the next slots. The driver learns them ahead of the log.
    planned_drops: BTreeSet<CommandPlace>,
    /// The deadline that was reported last; the outer `None`: none was reported yet.
    reported_deadline: Option<Option<Time>>,
    overdue: Option<OverdueTimer>,
    compact: CompactData,
    /// The sum of the hashes of all replies and digests that this instance has computed.
    replies: ContentHash,
    /// A sum over the calls of [`Context::add_to_digest`] alone.
    writes: u64,
    /// The sum that [`Replica::slot_result`] uses, before the last slot.
    sum_before_slot: u64,
    /// See [`Replica::replayed`].
    replayed: Vec<usize>,
}

/// The maximum number of [`StateMachine::on_timer`] calls for one batch. The next batch continues.
const TIMER_CALLS_MAX: usize = 1024;

const STATE_FAILED: &str = "the storage of the state has failed";

/// What the bytes of a command are.
enum Request<C> {
    Command(C),
    /// The replica applies it instead of the service.
    Order(Box<PendingOrder>),
}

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
            keys: KeyTable::default(),
            configurations: genesis,
            framework: FrameworkVersion::OLDEST_DATA,
            next: Slot::FIRST,
            stamp: Time(0),
            leader: Ballot::ZERO,
            extension: ReplicaExtension::default(),
            lineage: Lineage::before_switch(Slot::FIRST),
            recent: RecentBatches::default(),
            drops: DropHistory::default(),
            seed: None,
            fencing: FencingNumber::default(),
            pending: PendingTable::default(),
            has_run_most_messages: false,
            planned_drops: BTreeSet::new(),
            reported_deadline: None,
            overdue: None,
            compact: CompactData::default(),
            replies: ContentHash::default(),
            writes: 0,
            sum_before_slot: 0,
            replayed: Vec::new(),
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

    pub(crate) fn highest_stamp(&self) -> Time {
        self.stamp
    }

    /// Replicated time. It advances with the stamps of the applied batches.
    pub fn time(&self) -> Time {
        self.extension.offsets.time(self.stamp)
    }

    /// The date of the last batch: see [`Context::date`].
    pub fn date(&self) -> Option<Duration> {
        self.extension.offsets.date()
    }

    /// The running hashes of the values and the replies.
    pub fn log_digest(&self) -> LogDigest {
        LogDigest { next: self.next, values: self.extension.values, replies: self.replies }
    }

    /// The epochs of the applied slots.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// The length of leases that the applied slots have set.
    pub fn lease(&self) -> LeaseSetting {
        self.extension.lease
    }

    /// The size of all values since the cluster has switched to [`FrameworkVersion::V2`]; `None`
    /// before that.
    pub fn log_bytes(&self) -> Option<u64> {
        self.framework.has_dates_and_hashes().then_some(self.extension.log_bytes)
    }

    /// The indexes of the outcomes of the last slot that are stored replies to an idempotency key.
    pub fn replayed(&self) -> &[usize] {
        &self.replayed
    }

    /// The number of open sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// The state machine.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// See [`StateMachine::external_state`].
    #[doc(hidden)]
    pub fn external_state(&mut self) -> Option<&mut dyn Any> {
        self.machine.external_state()
    }

    /// The memberships as of the last applied slot.
    pub fn configurations(&self) -> &Configurations {
        &self.configurations
    }

    /// The position from which a learner continues after this state.
    pub fn restored(&self) -> Restored {
        let configurations = self.configurations.clone();
        Restored { next: self.next, clock: self.stamp, configurations }
    }

    /// Checks that the bytes are a command that every replica can apply while the cluster runs this
    /// version of the service. A leader must not propose any others, because a replica stops at a
    /// command that it cannot decode.
    ///
    /// # Errors
    /// [`Rejection::NotACommand`], [`Rejection::Unreadable`] or [`Rejection::TooNew`].
    pub fn check_command(bytes: &[u8], version: u32) -> Result<(), Rejection> {
        let command = decode_new_request::<S, S::Command>(bytes)?;
        check_not_internal::<S>(&command)?;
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
        self.apply_with(slot, value, None)
    }

    fn apply_with(
        &mut self,
        slot: Slot,
        value: &Value,
        watch: Option<CommandWatch<'_, S>>,
    ) -> Result<Applied, Undecodable> {
        assert_eq!(slot, self.next, "slots are applied in order and without gaps");
        if !self.can_apply(slot, value) {
            return Err(Undecodable { slot });
        }
        self.replayed.clear();
        self.sum_before_slot = self.result_sum();
        let framework = self.framework;
        let version = self.version_in(slot);
        let mut applied = match value {
            Value::Noop => Applied::default(),
            Value::Reconfigure(change) => self.reconfigure(slot, change),
            Value::Commands(batch) => match batch.content() {
                BatchContent::Tick => self.run_tick(slot, batch, watch),
                BatchContent::Commands(bytes) => self.run_batch(slot, batch, bytes, watch)?,
                BatchContent::Entry(entry) => self.run_entry(slot, batch, entry)?,
            },
        };
        self.upgrade_service(slot, version, &mut applied.events);
        self.next = slot.next();
        if self.framework.has_dates_and_hashes() {
            self.extension.values = hash_after(self.extension.values, value);
            self.extension.log_bytes = self.extension.log_bytes.saturating_add(bytes_of(value));
            self.extension.offsets.on_slot(slot, &self.configurations);
        }
        self.lineage.push(value);
        if !framework.has_lineage() && self.framework.has_lineage() {
            self.lineage = Lineage::begin(self.next, self.extension.values);
            let leader = self.leader.max(self.extension.offsets.newest_leader());
            self.recent = RecentBatches::at_switch(slot, leader, self.stamp);
        }
        Ok(applied)
    }

    /// Invariant: this ends the last slot of version `from`, whatever its value. A snapshot or a
    /// query after that slot has the form of the next version.
    fn upgrade_service(&mut self, slot: Slot, from: u32, events: &mut Vec<Event>) {
        for to in (from..self.version_in(slot.next())).map(|version| version + 1) {
            self.call_upgrade(slot, to, events);
        }
    }

    fn call_upgrade(&mut self, slot: Slot, to: u32, events: &mut Vec<Event>) {
        let first_id = self.pending.next_id();
        let mut context = self.context(slot, "", events);
        context.version = to;
        context.random = self.random_stream(slot, u32::MAX - to);
        context.encoding = self.encoding_in(to);
        self.machine.on_upgrade(&mut context, to);
        self.finish_call(&mut context);
        self.pending.postpone_delays(first_id, self.time());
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

    /// Advances replicated time, and runs the timers and the messages that are due.
    fn run_tick(
        &mut self,
        slot: Slot,
        batch: &Batch,
        watch: Option<CommandWatch<'_, S>>,
    ) -> Applied {
        let mut events = Vec::new();
        let due = self.begin_batch(slot, batch, &mut events);
        self.run_messages(slot, due, 0, &mut events, watch);
        Applied { events, ..Applied::default() }
    }

    /// Advances replicated time, and calls the hooks. Returns the messages that are due.
    fn begin_batch(&mut self, slot: Slot, batch: &Batch, events: &mut Vec<Event>) -> Vec<u64> {
        self.advance_clock(batch, None);
        let due = self.select_messages();
        self.run_timers(self.context(slot, "", events), batch);
        due
    }

    fn run_batch(
        &mut self,
        slot: Slot,
        batch: &Batch,
        bytes: &[u8],
        mut watch: Option<CommandWatch<'_, S>>,
    ) -> Result<Applied, Undecodable> {
        let mut events = Vec::new();
        let undecodable = Undecodable { slot };
        let Commands { origin, identities, entries } =
            Commands::decode(bytes).ok_or(undecodable)?;
        let mut operations = Vec::with_capacity(entries.len());
        for entry in entries {
            let operation = Decoded::of(entry.operation, |bytes| self.decode_request(bytes));
            operations.push((entry.identity, operation.ok_or(undecodable)?));
        }
        let due = self.begin_batch(slot, batch, &mut events);
        let mut outcomes = Vec::with_capacity(operations.len());
        for (index, (identity, operation)) in operations.into_iter().enumerate() {
            let identity = &identities[identity as usize];
            let mut context = self.context(slot, identity, &mut events);
            context.index = index as u32;
            context.random = self.random_stream(slot, context.index + 1);
            if let Some(watch) = &mut watch
                && matches!(operation, Decoded::Run { .. } | Decoded::RunOnce { .. })
            {
                watch(&mut self.machine, Some(context.index));
            }
            outcomes.push(self.run_operation(&mut context, operation, &identities));
            self.finish_call(&mut context);
            if let Some(watch) = &mut watch {
                watch(&mut self.machine, None);
            }
        }
        self.run_messages(slot, due, outcomes.len() as u32, &mut events, watch);
        Ok(Applied { origin: Some(origin), outcomes, events })
    }

    fn decode_request(&self, bytes: &[u8]) -> Option<Request<S::Command>> {
        if PendingOrder::is_in(bytes) && self.framework.has_pending_entries() {
            return Some(Request::Order(Box::new(PendingOrder::decode(bytes)?)));
        }
        self.decode_command(bytes).map(Request::Command)
    }

    pub(crate) fn context<'a>(
        &self,
        slot: Slot,
        identity: &'a str,
        events: &'a mut Vec<Event>,
    ) -> Context<'a> {
        let mut context = Context::new(slot, self.time(), SessionId(0), identity, events);
        context.framework = self.framework;
        context.version = self.version_in(slot);
        context.encoding = self.encoding_in(context.version);
        context.date = self.date();
        context.first_number = self.extension.first_number.max(1);
        context.random = self.random_stream(slot, 0);
        context.pending.next_id = self.pending.next_id();
        context
    }

    /// The hooks before the commands of a slot share call 0. The commands follow from 1, and the
    /// upgrades of the service count down from the highest number.
    fn random_stream(&self, slot: Slot, call: u32) -> Option<RandomStream> {
        self.seed.map(|seed| RandomStream::of_call(seed, slot.0, call))
    }

    /// Advances replicated time to the timestamp of a batch, ends expired sessions and calls the
    /// timer of the state machine.
    ///
    /// Invariant: the result depends on the log alone, so sessions end and timers run at the same
    /// point on every node. Between two calls of [`StateMachine::on_leader_change`], the clock of
    /// one leader advances the time. A late batch of an earlier leader therefore counts as two
    /// changes: the clock of that leader may be ahead by the time that the cluster had no leader.
    pub(crate) fn advance_time(&mut self, mut context: Context<'_>, batch: &Batch) {
        self.advance_clock(batch, None);
        context.time = self.time();
        context.date = self.date();
        self.run_timers(context, batch);
    }

    fn advance_clock(&mut self, batch: &Batch, date: Option<Duration>) {
        if self.framework.has_dates_and_hashes() {
            self.extension.offsets.on_batch(self.stamp, batch, date);
        }
        self.stamp = self.stamp.max(batch.stamp);
    }

    fn run_timers(&mut self, mut context: Context<'_>, batch: &Batch) {
        let now = self.time();
        if self.pending.has_postponed_delays() {
            self.pending.start_delays(now);
        }
        if batch.by != self.leader {
            self.leader = batch.by;
            self.machine.on_leader_change(&mut context);
        }
        self.expire_keys(context.slot, batch);
        let idle = self.configurations.at(context.slot).sessions.idle;
        for session in self.sessions.expire(now, idle) {
            self.machine.on_session_end(&mut context, session);
        }
        for _ in 0..TIMER_CALLS_MAX {
            let Some(due) = self.machine.next_deadline().filter(|due| *due <= now) else {
                self.overdue = None;
                break;
            };
            if self.call_timer(&mut context, due).is_none_or(|next| next <= due) {
                break;
            }
        }
        self.finish_call(&mut context);
    }

    /// Takes over what a call has left in its context.
    fn finish_call(&mut self, context: &mut Context<'_>) {
        if !context.pending.list.is_empty() {
            self.store_pending(context);
        }
        if context.digest != 0 {
            let place = place(context);
            self.replies = self.replies.plus(ContentHash::of(context.digest).then(place));
            let writes = ContentHash::of(context.writes).then(place);
            self.writes = self.writes.wrapping_add(writes.exact);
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
        Applied { origin: Some(change.origin), outcomes: vec![outcome], events: Vec::new() }
    }

    fn run_operation(
        &mut self,
        context: &mut Context<'_>,
        operation: Decoded<'_, Request<S::Command>>,
        identities: &[String],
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
            Decoded::RunOnce { key, bytes, command } => {
                self.run_once(context, &key, bytes, command, identities).map(Outcome::Replied)
            }
        };
        done.unwrap_or_else(Outcome::Rejected)
    }

    fn run(
        &mut self,
        context: &mut Context<'_>,
        sequence: u64,
        bytes: &[u8],
        request: Request<S::Command>,
    ) -> Result<Bytes, Rejection> {
        let session = context.session;
        match self.sessions.admit(context.time, session, context.identity, sequence, bytes)? {
            Admission::Repeat(reply) => Ok(reply),
            Admission::Run { key } => {
                let reply = self
                    .reply_if_dropped(context, bytes)
                    .unwrap_or_else(|| self.run_request(context, bytes, request));
                self.sessions.keep(key, sequence, bytes, &reply);
                Ok(reply.into())
            }
        }
    }

    /// Returns the encoded reply.
    #[inline]
    fn run_request(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
        request: Request<S::Command>,
    ) -> Vec<u8> {
        match request {
            Request::Command(command) => self.execute(context, Encoding::of(bytes), command),
            Request::Order(order) => self.run_order(context, *order),
        }
    }

    /// Runs a command that had this encoding, and returns the encoded reply.
    pub(crate) fn execute(
        &mut self,
        context: &mut Context<'_>,
        encoding: Encoding,
        command: S::Command,
    ) -> Vec<u8> {
        self.compact.exists |= encoding.is_compact();
        let place = place(context);
        let is_allowed = self.machine.allows_command(context, &command);
        let reply = if is_allowed { self.machine.try_apply(context, command) } else { None };
        let (reply, hash) = match reply {
            Some(reply) => encode_result::<S, _>(&reply, encoding),
            None => {
                let reply = if is_allowed { self.missing_result() } else { marks::denial() };
                let hash = ContentHash::of(XxHash3_64::oneshot(&reply));
                (reply, hash)
            }
        };
        self.replies = self.replies.plus(hash.then(place));
        // No caller can receive it.
        if reply.len() > RESULT_MAX && self.framework.replaces_large_replies() {
            return oversized_reply(reply.len(), RESULT_MAX);
        }
        reply
    }

    /// What a client gets instead of a reply or an answer.
    fn missing_result(&self) -> Vec<u8> {
        self.machine.take_refusal().map_or_else(|| marks::failure(STATE_FAILED), marks::refusal)
    }
}

/// The position of a call in the log.
fn place(context: &Context<'_>) -> ContentHash {
    ContentHash::of(context.slot.0 << 20 ^ u64::from(context.index))
}

#[cfg(test)]
mod tests;
