//! Applies chosen values to a replica. The apply actor, the start of a node and the simulator all
//! drive this code, so it knows no actor and no router.
//!
//! For each input of the learner, a driver calls [`Applier::push`], then [`Applier::step`] until
//! the replica waits, and [`Applier::settle`]. It ends every input with [`Applier::save_if_due`]
//! and [`Applier::continue_waiting`].

mod comparison;
mod drops;
pub(crate) mod failed_hook;
pub(crate) mod held;
pub(crate) mod host;
mod queries;
pub(crate) mod results;
mod slot_runner;
pub(crate) mod start;
pub(crate) mod store;
mod topic_index;
pub(crate) mod watches;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::{
    Applied, AppliedSlots, DropStatus, HookWait, SnapshotSchedule, StateHash, UpkeepInput,
};
use paxos_core::{Effect, KeyLimits, Slot, Time, Value};

use self::held::HeldEffects;
use self::host::{ApplyHost, ApplyOutput, ApplyTimer};
use self::results::ResultKeeper;
use self::slot_runner::SlotRunner;
use self::watches::{WatchReply, WatchRule, Watches, send_replies};
use crate::log::difference::DifferenceFile;
use crate::log::evicted::EvictedLog;
use crate::log::stored_gate::StoredGate;
use crate::log::{DiskError, is_temporary};
use crate::runtime::messages::QueryGroup;
use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica};

/// The name of the apply actor in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::actors::apply";

/// A warning about idempotency keys is repeated after this time.
const KEY_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A replica, with the values, states, queries and watchers that wait for it.
///
/// Invariants:
///
/// 1. The [gate](paxos_core::internal::DropGate) sees each chosen value once, in order. At a start,
///    it sees all of them before the first slot runs.
/// 2. The check of the store, the [note](paxos_core::internal::SlotNote) of the gate and the
///    comparison with first results precede every reply, answer, event, commit and snapshot that
///    contains a slot.
/// 3. After an error, the driver does not read the replica again, and does not close the note.
/// 4. The snapshot store knows a drop before it gets the value of that slot.
/// 5. A fetched state replaces all values that wait before it.
pub struct Applier {
    replica: BoxedReplica,
    runner: SlotRunner,
    /// `None` without a disk for the files of the replica.
    results: Option<ResultKeeper>,
    difference: Option<DifferenceFile>,
    /// Whether the node has started. The replay at a start compares no state with the peers.
    is_connected: bool,
    /// Whether the replica applies no slot until it has fetched the state that an operator keeps.
    is_paused: bool,
    held: HeldEffects,
    /// The bytes of `held` that count towards the limit of the queue.
    queued_bytes: usize,
    /// The fetched states that the learner has not restored yet, by their first missing slot.
    fetched: BTreeMap<Slot, BoxedReplica>,
    snapshot_schedule: SnapshotSchedule,
    /// `None` if the schedule must keep all its values.
    log: Option<EvictedLog>,
    watches: Watches,
    /// The queries that wait, by the first slot that they do not need.
    waiting: BTreeMap<Slot, Vec<QueryGroup>>,
    /// Replicated time, and the local time at which the replica reached it.
    advanced: (Time, Time),
    /// The slots that the upkeep does not know yet.
    unreported: AppliedSlots,
    /// The drops that the upkeep and the snapshot store know.
    drops: Arc<DropStatus>,
    /// The limits of idempotency keys after the last input of the learner.
    key_limits: KeyLimits,
    /// The earliest time for the next warning about idempotency keys.
    key_warning_at: Time,
    /// The timers that the driver has not returned yet.
    timers: Vec<ApplyTimer>,
}

/// The result of [`Applier::step`].
#[derive(Debug)]
pub enum ApplyStep {
    /// No value waits, or the next one may not run yet.
    Waits,
    /// The replica has completed a slot, and the driver may reveal its results.
    Completed {
        /// The slot.
        slot: Slot,
        /// Its value.
        value: Value,
        /// Its outcomes and events.
        applied: Applied,
    },
    /// A fetched state has replaced the replica. It covers every slot below this one.
    Restored(Slot),
    /// The node has stopped at a fork, so a value was discarded.
    Discarded,
}

impl Applier {
    /// Takes the next effect of the learner.
    ///
    /// # Errors
    /// If the [gate](paxos_core::internal::DropGate) cannot store what it learns from the value.
    pub fn push(&mut self, effect: Effect, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        if let Effect::Apply { slot, value } = &effect
            && !host.has_stopped()
        {
            self.runner.on_chosen(*slot, value)?;
        }
        self.held.push(effect);
        Ok(())
    }

    /// Keeps a fetched state until the learner continues from it.
    pub fn add_fetched(&mut self, replica: BoxedReplica) {
        self.fetched.insert(replica.next(), replica);
    }

    /// Runs at most one slot, or restores one fetched state.
    ///
    /// # Errors
    /// If the service, its store or the disk fails. The node must then stop.
    pub fn step(&mut self, host: &mut dyn ApplyHost) -> Result<ApplyStep, ApplyError> {
        if !self.may_continue(host)? {
            return Ok(ApplyStep::Waits);
        }
        match self.held.pop() {
            Some(Effect::Apply { slot, value }) => {
                let step = self.apply(slot, value, host)?;
                self.save_if_due(host)?;
                Ok(step)
            }
            Some(Effect::Restore { next }) => self.restore(next, host),
            other => unreachable!("only values and fetched states wait, not {other:?}"),
        }
    }

    /// Ends a series of steps: limits the values that still wait, and reports new limits of keys.
    pub fn settle(&mut self, host: &mut dyn ApplyHost) {
        self.limit_held(host);
        if std::mem::replace(&mut self.key_limits, self.replica.key_limits()) != self.key_limits {
            self.report_keys(host);
        }
        if self.replica.time() != self.advanced.0 {
            self.advanced = (self.replica.time(), host.now());
        }
    }

    /// Lets the store commit or begin a snapshot.
    ///
    /// # Errors
    /// If the store fails.
    pub fn save_if_due(&mut self, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        self.report_new_drops(host);
        // The snapshot store needs the memory of fetched states that the log has overtaken.
        if !self.fetched.is_empty() {
            self.remove_fetched(host);
        }
        host.store().save_if_due(&mut *self.replica, &mut self.snapshot_schedule)
    }

    /// Polls the [gate](paxos_core::internal::DropGate), asks for the next page of evicted values,
    /// and answers the queries and watchers for which the replica is new enough.
    ///
    /// # Errors
    /// If the store or the disk fails.
    pub fn continue_waiting(&mut self, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        self.poll_gate(host)?;
        // A timer reads each page, so that the driver handles other inputs between two pages.
        if self.held.needs_page() {
            self.start_timer(ApplyTimer::ReadPage, Duration::ZERO, host);
        }
        self.answer_ready(host)?;
        self.serve_watchers(host, Watches::ready)
    }

    /// Handles a timer that [`ApplyOutput::Timer`] has asked for. Returns whether the driver should
    /// try further steps.
    ///
    /// # Errors
    /// If the store or the disk fails.
    pub fn on_timer(
        &mut self,
        timer: ApplyTimer,
        host: &mut dyn ApplyHost,
    ) -> Result<bool, ApplyError> {
        self.timers.retain(|running| *running != timer);
        match timer {
            ApplyTimer::PollGate => self.poll_gate(host)?,
            ApplyTimer::AnswerQueries => self.answer_ready(host)?,
            ApplyTimer::ReadPage => return self.read_page(host),
        }
        Ok(false)
    }

    /// Records the newest results, and lets the store and the
    /// [gate](paxos_core::internal::DropGate) use disk space that has become free. Call it once a
    /// second, and then try the values that wait.
    ///
    /// # Errors
    /// If the store or the disk fails.
    pub fn maintain(&mut self, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        host.store().maintain(&mut *self.replica)?;
        if let Some(results) = &mut self.results {
            results.make_point(&mut *self.replica, host)?;
        }
        if let Some(difference) = &mut self.difference {
            difference.store()?;
        }
        Ok(self.runner.stored().maintain()?)
    }

    /// Takes the answer to [`ApplyOutput::HashState`], for the state before slot `next`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn on_hashed(
        &mut self,
        next: Slot,
        hash: Option<StateHash>,
        host: &mut dyn ApplyHost,
    ) -> Result<(), ApplyError> {
        let Some(results) = &mut self.results else { return Ok(()) };
        Ok(results.on_hashed(next, hash, host)?)
    }

    /// Makes the note of the gate and the results durable, at a clean stop. It takes no snapshot,
    /// which would hide an edit of the service from the next start.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(&mut self, host: &mut dyn ApplyHost) -> Result<(), DiskError> {
        self.runner.stored().close()?;
        let Some(results) = &mut self.results else { return Ok(()) };
        results.close(&mut *self.replica, host)
    }

    /// Tells the upkeep about the slots since the last report.
    pub fn report_applied(&mut self, host: &mut dyn ApplyHost) {
        let report = self.unreported.report(self.replica.summary());
        host.send(ApplyOutput::Upkeep(UpkeepInput::Applied(report)));
    }

    /// The replica.
    pub fn replica(&self) -> &dyn AnyReplica {
        &*self.replica
    }

    /// The replica, its [gate](paxos_core::internal::DropGate) and its snapshot schedule, for calls
    /// that run no slot.
    pub fn parts(&mut self) -> ApplierParts<'_> {
        ApplierParts {
            replica: &mut *self.replica,
            gate: self.runner.stored(),
            snapshot_schedule: &mut self.snapshot_schedule,
        }
    }

    /// The values and the fetched state that wait for the replica.
    pub fn held(&self) -> &HeldEffects {
        &self.held
    }

    /// The hook that keeps failing in the next slot.
    pub fn failed_hook(&self) -> Option<&HookWait> {
        self.runner.failed_hook(self.replica.next())
    }

    /// The watchers, and the newest events.
    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    /// The bytes of waiting values that count towards the limit of the queue.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The bytes of values that stay in memory until a snapshot or a commit contains them.
    pub fn unsaved_bytes(&self) -> u64 {
        self.snapshot_schedule.unsaved() + self.held.memory_bytes() as u64
    }

    /// Whether no value waits, and no timer runs.
    pub fn is_idle(&self) -> bool {
        self.held.is_empty() && self.timers.is_empty()
    }

    /// Fails if the store has failed in a call of the replica.
    pub(crate) fn check_store(&mut self, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        host.store().check(&mut *self.replica)
    }

    /// Sends the replies of `serve`, which gets the access rule in the present state.
    pub(crate) fn serve_watchers<R: IntoIterator<Item = WatchReply>>(
        &mut self,
        host: &mut dyn ApplyHost,
        serve: impl FnOnce(&mut Watches, WatchRule<'_>) -> R,
    ) -> Result<(), ApplyError> {
        let replica = &self.replica;
        let replies =
            serve(&mut self.watches, &|identity, topics| replica.allows_watch(identity, topics));
        // A failed store denies everything. Its watchers must move to another node instead.
        self.check_store(host)?;
        send_replies(replies);
        Ok(())
    }

    /// The watchers, for answers that do not depend on the state.
    pub(crate) fn watches_mut(&mut self) -> &mut Watches {
        &mut self.watches
    }

    /// Removes the fetched states that the learner has passed. It will not restore them. If the
    /// replica still waits before the newest one, it continues with that state.
    pub(crate) fn remove_fetched(&mut self, host: &mut dyn ApplyHost) {
        let newer = self.fetched.split_off(&self.learned_end().next());
        let mut passed = std::mem::replace(&mut self.fetched, newer);
        if let Some(newest) = passed.last_entry()
            && self.skip_to(*newest.key())
        {
            let (next, replica) = newest.remove_entry();
            self.fetched.insert(next, replica);
        }
        for end in passed.into_keys() {
            host.store().discard(end);
        }
    }

    /// Tells the upkeep how full the table of idempotency keys is.
    pub(crate) fn report_keys(&mut self, host: &mut dyn ApplyHost) {
        let usage = self.replica.key_usage();
        let now = host.now();
        if now >= self.key_warning_at
            && let Some(warning) = usage.warning()
        {
            self.key_warning_at = now.after(KEY_WARNING_INTERVAL);
            tracing::warn!(target: LOG_TARGET, "{warning}: `keys set` changes the limits");
        }
        host.send(ApplyOutput::Upkeep(UpkeepInput::Keys(Box::new(usage))));
    }

    /// The first slot that the learner has not delivered.
    fn learned_end(&self) -> Slot {
        self.held.slots().map_or_else(|| self.replica.next(), |slots| slots.end)
    }

    fn skip_to(&mut self, next: Slot) -> bool {
        if self.is_paused { self.held.replace_below(next) } else { self.held.skip_to(next) }
    }

    /// After a fork, values are discarded, so the [gate](paxos_core::internal::DropGate) is not
    /// asked.
    fn may_continue(&mut self, host: &mut dyn ApplyHost) -> Result<bool, ApplyError> {
        match self.held.first() {
            None => Ok(false),
            Some(_) if !host.store().has_room(&*self.replica) => Ok(false),
            Some(Effect::Apply { .. }) if self.is_paused => Ok(false),
            Some(Effect::Apply { value, .. }) if !host.has_stopped() => {
                self.runner.admit(&mut *self.replica, value, host)
            }
            Some(_) => Ok(true),
        }
    }

    fn apply(
        &mut self,
        slot: Slot,
        value: Value,
        host: &mut dyn ApplyHost,
    ) -> Result<ApplyStep, ApplyError> {
        if !host.admit_value(&value) {
            return Ok(ApplyStep::Discarded);
        }
        host.begin_call();
        let applied = self.runner.run(&mut *self.replica, slot, &value, host)?;
        self.check_store(host)?;
        // The [note](paxos_core::internal::SlotNote) is a write, and a stalled disk is no fault of
        // the service.
        host.end_call();
        self.runner.complete(slot)?;
        if let Some(results) = &mut self.results {
            results.on_slot(slot, &mut *self.replica, host)?;
        }
        host.begin_call();
        host.on_applied(&*self.replica);
        self.unreported.add(slot, &value, self.replica.log_digest());
        if self.unreported.is_full() {
            self.report_applied(host);
        }
        self.watches.add(slot, &applied.events);
        self.snapshot_schedule.add(slot, &value, self.replica.configurations());
        self.snapshot_schedule.align(self.replica.log_bytes());
        if let Some(log) = &self.log {
            log.evict_from(&mut self.snapshot_schedule);
        }
        // Only a batch of a gateway has an origin, so no such batch is decoded again.
        if applied.origin.is_none() {
            self.compare_if_ordered(slot, &value, host);
        }
        Ok(ApplyStep::Completed { slot, value, applied })
    }

    fn restore(&mut self, next: Slot, host: &mut dyn ApplyHost) -> Result<ApplyStep, ApplyError> {
        let Some(replica) = self.fetched.remove(&next) else {
            unreachable!("the learner restores only snapshots that have been fetched")
        };
        host.on_restored(&*replica);
        self.unreported.restored(replica.log_digest());
        self.runner.on_state(&*replica)?;
        if let Some(results) = &mut self.results {
            results.on_restored();
        }
        host.store().replace(&mut self.replica, replica)?;
        self.remove_fetched(host);
        self.report_keys(host);
        self.snapshot_schedule.restored();
        self.watches.restored(next);
        // The skipped slots must not count towards the rate at which the node catches up.
        self.report_applied(host);
        Ok(ApplyStep::Restored(next))
    }

    /// A replica that waits for a later log entry about a failed command, or for a kept state, must
    /// let its learner continue, so it evicts its values. In any other wait they count towards the
    /// queue and stop the learner, because the log would otherwise fill the disk.
    fn limit_held(&mut self, host: &mut dyn ApplyHost) {
        let waits = self.is_paused || self.runner.gate().wait(host.now()).is_some();
        let awaits_entry = waits && host.store().has_room(&*self.replica);
        if awaits_entry {
            self.held.evict();
        }
        self.queued_bytes = if awaits_entry { 0 } else { self.held.bytes() };
    }

    /// Returns whether the next value is in memory now. If not, the next input asks for it again.
    fn read_page(&mut self, host: &mut dyn ApplyHost) -> Result<bool, ApplyError> {
        // A stalled disk is no fault of the service.
        host.end_call();
        match self.held.read_page() {
            Err(error) if !is_temporary(&error) => Err(error.into()),
            _ if self.held.needs_page() => Ok(false),
            _ => {
                host.begin_call();
                Ok(true)
            }
        }
    }

    /// Does nothing if that timer already runs.
    fn start_timer(&mut self, timer: ApplyTimer, delay: Duration, host: &mut dyn ApplyHost) {
        if !self.timers.contains(&timer) {
            self.timers.push(timer);
            host.send(ApplyOutput::Timer(timer, delay));
        }
    }
}

impl fmt::Debug for Applier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Applier").field("next", &self.replica.next()).finish_non_exhaustive()
    }
}

/// The result of [`Applier::parts`].
pub struct ApplierParts<'a> {
    /// The replica.
    pub replica: &'a mut dyn AnyReplica,
    /// Its [gate](paxos_core::internal::DropGate).
    pub gate: &'a mut StoredGate,
    /// The applied values that no snapshot contains yet.
    pub snapshot_schedule: &'a mut SnapshotSchedule,
}
