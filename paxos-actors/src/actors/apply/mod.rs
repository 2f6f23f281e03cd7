//! The apply actor passes chosen values to the service's state machine. It has its own thread, so
//! that a slow service does not delay the roles.

mod drops;
pub(crate) mod held;
mod hook_findings;
mod queries;
mod topic_index;
pub(crate) mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, WrapFuture};
use paxos_core::encoding::marks;
use paxos_core::internal::DropStatus;
use paxos_core::upkeep::{AppliedSlots, UpkeepInput};
use paxos_core::{
    Applied, Effect, Envelope, FrameworkVersion, LocalMessage, Outcome, Slot, SnapshotSchedule,
    Time, Value,
};

use crate::actors::apply::held::HeldEffects;
use crate::actors::apply::watches::{WatchReply, WatchRule, Watches, send_replies};
use crate::actors::snapshot_store::FetchedState;
use crate::actors::state::StateStore;
use crate::log::evicted::EvictedLog;
use crate::log::is_temporary;
use crate::runtime::backpressure::LogCapacity;
use crate::runtime::environment::NodeStep;
use crate::runtime::failure::Failure;
use crate::runtime::failure_reports::LOG_TARGET;
use crate::runtime::messages::{AppliedBatch, ApplyInput, GatewayInput, QueryGroup, SnapshotInput};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{ApplyError, BoxedReplica};
use crate::runtime::slot_runner::SlotRunner;

/// How often expired queries and watchers are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Gateway and upkeep learn of applied slots within this time, the gateway at once if one contains
/// a batch of this node. Waking their thread for every slot would slow down followers.
const PROGRESS_DELAY: Duration = Duration::from_millis(10);

/// A warning about idempotency keys is repeated after this time.
const KEY_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A snapshot that failed for lack of disk space is created or fetched again after this time.
const SPACE_RETRY: Duration = Duration::from_secs(10);

/// Applies chosen values in order, and answers queries about the state.
pub(crate) struct ApplyActor {
    /// It is dropped before the replica, which its threads may read.
    store: Box<dyn StateStore>,
    replica: BoxedReplica,
    snapshot_schedule: SnapshotSchedule,
    /// `None` if the schedule must keep all its values.
    log: Option<EvictedLog>,
    /// The fetched states that the learner has not restored yet, by their first missing slot.
    fetched: BTreeMap<Slot, BoxedReplica>,
    runner: SlotRunner,
    held: HeldEffects,
    /// The bytes of `held` that count towards the limit of the queue.
    counted: usize,
    /// Whether a timer will read the next page of `held`.
    will_read: bool,
    /// What the upkeep knows about drops.
    drops: Arc<DropStatus>,
    /// Whether a timer will poll the gate.
    will_poll: bool,
    waiting: BTreeMap<Slot, Vec<QueryGroup>>,
    /// Whether a timer will answer the queries that the store has postponed.
    will_answer: bool,
    watches: Watches,
    /// When [`ApplyActor::send_delayed_reports`] is due.
    report_at: Option<Time>,
    has_ended: bool,
    /// Replicated time, and the local time at which the replica reached it.
    advanced: (Time, Time),
    /// The slots that the upkeep does not know yet.
    unreported: AppliedSlots,
    /// The earliest time for the next warning about idempotency keys.
    key_warning_at: Time,
    router: SharedRouter,
}

impl ApplyActor {
    /// Takes a replica that has applied the log. `snapshot_schedule` has the applied values
    /// that no snapshot contains yet, and `held` the slots that had to wait.
    pub(crate) fn new(
        replica: BoxedReplica,
        snapshot_schedule: SnapshotSchedule,
        store: Box<dyn StateStore>,
        watches: Watches,
        runner: SlotRunner,
        held: HeldEffects,
        router: SharedRouter,
    ) -> Self {
        router.upkeep.send(UpkeepInput::Keys(Box::new(replica.key_usage())));
        router.forks.on_restored(replica.lineage(), replica.date());
        let mut actor = ApplyActor {
            key_warning_at: Time(0),
            advanced: (replica.time(), router.clock.now()),
            replica,
            snapshot_schedule,
            log: None,
            store,
            fetched: BTreeMap::new(),
            runner,
            held,
            counted: 0,
            will_read: false,
            drops: Arc::default(),
            will_poll: false,
            waiting: BTreeMap::new(),
            will_answer: false,
            watches,
            report_at: None,
            has_ended: false,
            unreported: AppliedSlots::default(),
            router,
        };
        actor.limit_held();
        actor
    }

    pub(crate) fn with_log(mut self, log: Option<EvictedLog>) -> Self {
        self.log = log;
        self
    }

    /// Runs a step. After an error no later slot is applied, and no query reads a slot that is half
    /// applied.
    fn guard(
        &mut self,
        context: &mut Context<Self>,
        step: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(), ApplyError>,
    ) {
        if !self.has_ended
            && !self.router.stop.is_aborted()
            && let Err(error) = step(self, context).and_then(|()| self.check_store())
        {
            self.has_ended = true;
            self.router.fail(error.into());
            context.stop();
        }
    }

    fn check_store(&mut self) -> Result<(), ApplyError> {
        self.store.check(&mut *self.replica)
    }

    /// The upkeep notices if this step takes too long.
    fn monitored<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let _progress = self.store.watch_progress();
        self.router.upkeep.begin_step();
        let result = step(self);
        self.router.upkeep.become_idle();
        result
    }

    /// Runs the step for a message of this size.
    fn on_message(
        &mut self,
        size: usize,
        context: &mut Context<Self>,
        step: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(), ApplyError>,
    ) {
        self.router.backpressure.apply_queue().remove(size);
        if !self.router.stop.has_begun() {
            self.guard(context, |actor, context| actor.monitored(|actor| step(actor, context)));
            // Timers run only when the mailbox is empty.
            if self.report_at.is_some_and(|at| at <= self.router.clock.now()) {
                self.send_delayed_reports();
            }
            self.spend_encoding_time(context);
        }
    }

    /// In virtual time, an encoding returns at once. The actor then pauses for its duration.
    fn spend_encoding_time(&self, context: &mut Context<Self>) {
        let clock = &self.router.clock;
        let until = self.router.backpressure.encoding_until();
        if !clock.encoding_time().is_zero() && clock.now() < until {
            context.wait(tokio::time::sleep(clock.until(until)).into_actor(self));
        }
    }

    fn on_input(
        &mut self,
        input: ApplyInput,
        context: &mut Context<Self>,
    ) -> Result<(), ApplyError> {
        let mut batches = Vec::new();
        match input {
            ApplyInput::Query(request) => {
                return self.query(QueryGroup::anonymous(request), context);
            }
            ApplyInput::Watch(request) => {
                return self.serve_watchers(|watches, rule| watches.watch(request, rule));
            }
            ApplyInput::RejectWatchers(why) => {
                send_replies(self.watches.reject_watchers(why));
                return Ok(());
            }
            ApplyInput::Effects(effects) => batches = self.perform(effects)?,
            ApplyInput::RequestSnapshot if self.router.snapshots.needs_repair() => {
                self.snapshot_schedule.request_again();
            }
            ApplyInput::RequestSnapshot => self.snapshot_schedule.request(),
            ApplyInput::SnapshotSaved(bytes) => self.snapshot_schedule.on_stored(bytes),
            ApplyInput::SnapshotPostponed(values) => {
                self.snapshot_schedule.postpone(values);
                context.run_later(SPACE_RETRY, |actor, _| actor.retry_snapshot());
            }
            ApplyInput::FetchLater(end) => {
                context.run_later(SPACE_RETRY, move |actor, _| actor.fetch_again(end));
            }
            ApplyInput::Shutdown => {}
        }
        self.save_if_due()?;
        self.report_deadline();
        if !batches.is_empty() {
            self.report_progress(batches);
        }
        if self.report_at.is_none() {
            self.report_at = Some(self.router.clock.now().after(PROGRESS_DELAY));
            context.run_later(PROGRESS_DELAY, |actor, _| actor.send_delayed_reports());
        }
        self.poll_gate(context)?;
        self.schedule_page(context);
        self.answer_ready(context)?;
        self.serve_watchers(Watches::ready)
    }

    /// Sends the replies of a step, which gets the rule in the present state.
    fn serve_watchers<R: IntoIterator<Item = WatchReply>>(
        &mut self,
        step: impl FnOnce(&mut Watches, WatchRule<'_>) -> R,
    ) -> Result<(), ApplyError> {
        let replica = &self.replica;
        let replies =
            step(&mut self.watches, &|identity, topics| replica.allows_watch(identity, topics));
        // A failed store denies everything. Its watchers must move to another node instead.
        self.check_store()?;
        send_replies(replies);
        Ok(())
    }

    /// Applies a slot. Returns the results of its batch if this run of this node proposed it.
    fn apply(&mut self, slot: Slot, value: &Value) -> Result<Option<AppliedBatch>, ApplyError> {
        if !self.router.forks.admit_value(value) {
            return Ok(None);
        }
        self.router.upkeep.begin_step();
        let Applied { origin, mut outcomes, events } =
            self.runner.run(&mut *self.replica, slot, value, || self.router.stop.is_aborted())?;
        self.check_store()?;
        // A stalled disk is no fault of the service.
        self.router.upkeep.become_idle();
        self.runner.complete(slot)?;
        self.router.upkeep.begin_step();
        self.router.forks.on_applied(self.replica.lineage(), self.replica.date());
        self.unreported.add(slot, value, self.replica.log_digest());
        if self.unreported.is_full() {
            self.report_to_upkeep();
        }
        self.router.observe(&NodeStep::Applied { slot, value });
        self.watches.add(slot, &events);
        let commands =
            outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Replied(_))).count();
        self.router.gauges.count_commands(commands as u64);
        self.snapshot_schedule.add(slot, value, self.replica.configurations());
        self.snapshot_schedule.align(self.replica.log_bytes());
        if let Some(log) = &self.log {
            log.evict_from(&mut self.snapshot_schedule);
        }
        self.mark_replayed(&mut outcomes);
        let me = self.router.me;
        let run = self.router.incarnation;
        let origin = origin.filter(|origin| origin.node == me && origin.incarnation == run);
        Ok(origin.map(|origin| AppliedBatch { origin, outcomes }))
    }

    /// The gateway of an earlier release would pass the prefix on to its client.
    fn mark_replayed(&self, outcomes: &mut [Outcome]) {
        for index in self.replica.replayed() {
            if let Outcome::Replied(reply) = &mut outcomes[*index]
                && self.replica.framework_version() >= FrameworkVersion::V2
                && marks::failure_in(reply).is_none()
            {
                *reply = marks::replayed(reply);
            }
        }
    }

    /// Replaces the state by a fetched snapshot.
    fn restore(&mut self, next: Slot) -> Result<(), ApplyError> {
        let Some(replica) = self.fetched.remove(&next) else {
            unreachable!("the learner restores only snapshots that have been fetched")
        };
        self.router.observe(&NodeStep::Restored { next });
        self.router.forks.on_restored(replica.lineage(), replica.date());
        self.unreported.restored(replica.log_digest());
        self.runner.on_state(&*replica)?;
        self.store.replace(&mut self.replica, replica)?;
        self.remove_fetched();
        self.report_keys();
        self.snapshot_schedule.restored();
        self.watches.restored(next);
        // The skipped slots must not count towards the rate at which the node catches up.
        self.report_to_upkeep();
        self.router.gauges.count_restore();
        self.router.actors.gateway.do_send(GatewayInput::Restored(next));
        Ok(())
    }

    /// Removes the fetched states that the learner has passed. It will not restore them. If the
    /// replica still waits before the newest one, it continues with that state.
    fn remove_fetched(&mut self) {
        let learned = self.held.slots().map_or_else(|| self.replica.next(), |slots| slots.end);
        let newer = self.fetched.split_off(&learned.next());
        let mut passed = std::mem::replace(&mut self.fetched, newer);
        if let Some(newest) = passed.last_entry()
            && self.held.skip_to(*newest.key())
        {
            let (next, replica) = newest.remove_entry();
            self.fetched.insert(next, replica);
        }
        for end in passed.into_keys() {
            self.store.discard(end);
        }
    }

    /// Tells the gateway which slots are applied, with the results of this node's batches.
    fn report_progress(&self, batches: Vec<AppliedBatch>) {
        self.router.gauges.set_sessions(self.replica.sessions());
        self.router.actors.gateway.do_send(GatewayInput::Applied(batches, self.replica.next()));
    }

    /// After a failure, the replica may count a slot that it has not completed.
    fn send_delayed_reports(&mut self) {
        if !self.has_ended && self.report_at.take().is_some() {
            self.report_progress(Vec::new());
            self.report_to_upkeep();
        }
    }

    fn report_to_upkeep(&mut self) {
        let report = self.unreported.report(self.replica.summary());
        self.router.upkeep.send(UpkeepInput::Applied(report));
    }

    fn report_keys(&mut self) {
        let usage = self.replica.key_usage();
        let now = self.router.clock.now();
        if now >= self.key_warning_at
            && let Some(warning) = usage.warning()
        {
            self.key_warning_at = now.after(KEY_WARNING_INTERVAL);
            tracing::warn!("{warning}: `keys set` changes the limits");
        }
        self.router.upkeep.send(UpkeepInput::Keys(Box::new(usage)));
    }

    fn report_deadline(&mut self) {
        // On a full disk, ticks would use up the space that is reserved for promises.
        let due = match self.router.backpressure.log_capacity() {
            LogCapacity::Open | LogCapacity::Stalled => self.replica.report_deadline_or_tick(),
            LogCapacity::Short | LogCapacity::Full => self.replica.report_deadline(),
        };
        self.router.dispatch(due.map(|due| Envelope::local(self.router.me, due)));
    }

    fn save_if_due(&mut self) -> Result<(), ApplyError> {
        self.report_new_drops();
        // The snapshot store needs their memory for its replay.
        if !self.fetched.is_empty() {
            self.remove_fetched();
        }
        self.store.save_if_due(&mut *self.replica, &mut self.snapshot_schedule)?;
        let unsaved = self.snapshot_schedule.unsaved() + self.held.memory_bytes() as u64;
        self.router.backpressure.set_unsaved(unsaved);
        Ok(())
    }

    /// Retries a snapshot that failed for lack of disk space.
    fn retry_snapshot(&mut self) {
        if let Some(values) = self.snapshot_schedule.retry() {
            self.router.send_to_snapshot_store(SnapshotInput::Create { values, state: None });
        }
    }

    /// Tells the snapshot sync role that a fetched snapshot was removed for lack of disk space. The
    /// role fetches one again if it still needs it.
    fn fetch_again(&self, end: Slot) {
        self.router.send_local(LocalMessage::ChunkWritten { end, offset: 0 });
    }

    /// Handles effects of the learner. Returns the results of this node's batches.
    fn perform(&mut self, effects: Vec<Effect>) -> Result<Vec<AppliedBatch>, ApplyError> {
        let key_limits = self.replica.key_limits();
        let mut batches = Vec::new();
        self.perform_held(&mut batches)?;
        for effect in effects {
            if let Effect::Apply { slot, value } = &effect
                && !self.router.forks.has_stopped()
            {
                self.runner.stored().update(|gate| gate.on_chosen(*slot, value))?;
            }
            self.held.push(effect);
            self.perform_held(&mut batches)?;
        }
        self.limit_held();
        if self.replica.key_limits() != key_limits {
            self.report_keys();
        }
        self.record_time();
        Ok(batches)
    }

    fn perform_held(&mut self, batches: &mut Vec<AppliedBatch>) -> Result<(), ApplyError> {
        while self.may_continue()?
            && let Some(effect) = self.held.pop()
        {
            batches.extend(self.perform_one(effect)?);
        }
        Ok(())
    }

    /// After a fork, values are discarded and need no admission.
    fn may_continue(&mut self) -> Result<bool, ApplyError> {
        match self.held.first() {
            None => Ok(false),
            Some(_) if !self.store.has_room(&*self.replica) => Ok(false),
            Some(Effect::Apply { value, .. }) if !self.router.forks.has_stopped() => {
                self.runner.admit(&mut *self.replica, value)
            }
            Some(_) => Ok(true),
        }
    }

    /// A replica that awaits a verdict or a seal must let its learner continue, so it evicts its
    /// values. In any other wait they fill the queue, or the log would fill the disk.
    fn limit_held(&mut self) {
        let awaits_entry = self.runner.gate().wait(self.router.clock.now()).is_some()
            && self.store.has_room(&*self.replica);
        if awaits_entry {
            self.held.evict();
        }
        let counted = if awaits_entry { 0 } else { self.held.bytes() };
        if counted != self.counted {
            let queue = self.router.backpressure.apply_queue();
            queue.add(counted);
            queue.remove(std::mem::replace(&mut self.counted, counted));
        }
    }

    /// A timer reads each page, so that the actor handles its mailbox between two pages.
    fn schedule_page(&mut self, context: &mut Context<Self>) {
        if self.held.needs_page() && !std::mem::replace(&mut self.will_read, true) {
            context.run_later(Duration::ZERO, |actor, context| {
                actor.will_read = false;
                actor.on_message(0, context, Self::apply_page);
            });
        }
    }

    /// If the page is not available, the next input or cleanup schedules it again.
    fn apply_page(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        // A stalled disk is no fault of the service.
        self.router.upkeep.become_idle();
        match self.held.read_page() {
            Err(error) if !is_temporary(&error) => Err(error.into()),
            _ if self.held.needs_page() => Ok(()),
            _ => {
                self.router.upkeep.begin_step();
                self.resume(context)
            }
        }
    }

    /// Tries the effects that have waited.
    fn resume(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        if self.held.is_empty() {
            return Ok(());
        }
        self.on_input(ApplyInput::Effects(Vec::new()), context)
    }

    fn record_time(&mut self) {
        if self.replica.time() != self.advanced.0 {
            self.advanced = (self.replica.time(), self.router.clock.now());
        }
    }

    fn perform_one(&mut self, effect: Effect) -> Result<Option<AppliedBatch>, ApplyError> {
        match effect {
            Effect::Apply { slot, value } => {
                let batch = self.apply(slot, &value)?;
                self.save_if_due().map(|()| batch)
            }
            Effect::Restore { next } => self.restore(next).map(|()| None),
            _ => Ok(None),
        }
    }

    /// Continues what has waited for disk space, and lets the store save while the node is idle.
    fn maintain_store(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        self.store.maintain(&mut *self.replica)?;
        self.runner.stored().maintain()?;
        if self.held.is_empty() {
            self.save_if_due()
        } else {
            self.monitored(|actor| actor.resume(context))
        }
    }

    fn remove_expired(&mut self) {
        // One interval before the deadline, so that the answer arrives in time.
        send_replies(self.watches.expired(self.router.clock.now().after(CLEANUP_INTERVAL)));
        self.remove_fetched();
        let now = self.router.clock.now();
        self.waiting.retain(|_, requests| {
            requests.retain(|request| request.until > now);
            !requests.is_empty()
        });
    }

    fn shut_down(&mut self, context: &mut Context<Self>) {
        if !std::mem::replace(&mut self.has_ended, true)
            && !self.router.stop.is_aborted()
            && let Err(error) = self.runner.stored().close()
        {
            tracing::warn!(target: LOG_TARGET, %error, "cannot sync the progress of the replica");
        }
        context.stop();
    }

    fn clean_up(&mut self, context: &mut Context<Self>) {
        self.remove_expired();
        self.report_keys();
        self.router.gauges.sample_rate(self.router.clock.now());
        // Ticks continue when a full disk has space again.
        self.guard(context, |actor, context| {
            actor.report_deadline();
            let findings = hook_findings::of(&mut *actor.replica, actor.router.me);
            actor.router.gauges.set_hook_findings(findings);
            actor.monitored(|actor| actor.serve_watchers(Watches::revoked))?;
            actor.maintain_store(context)
        });
    }
}

impl Actor for ApplyActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.guard(context, |actor, context| {
            actor.save_if_due()?;
            actor.report_deadline();
            actor.poll_gate(context)
        });
        self.router.gauges.sample_rate(self.router.clock.now());
        context.run_interval(CLEANUP_INTERVAL, Self::clean_up);
    }
}

impl Drop for ApplyActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("state machine"));
    }
}

impl Handler<ApplyInput> for ApplyActor {
    type Result = ();

    fn handle(&mut self, input: ApplyInput, context: &mut Context<Self>) {
        if matches!(input, ApplyInput::Shutdown) {
            return self.shut_down(context);
        }
        self.on_message(input.size(), context, |actor, context| actor.on_input(input, context));
    }
}

impl Handler<QueryGroup> for ApplyActor {
    type Result = ();

    fn handle(&mut self, queries: QueryGroup, context: &mut Context<Self>) {
        self.on_message(queries.size(), context, |actor, context| actor.query(queries, context));
    }
}

impl Handler<FetchedState> for ApplyActor {
    type Result = ();

    fn handle(&mut self, FetchedState(replica): FetchedState, _: &mut Context<Self>) {
        self.fetched.insert(replica.next(), replica);
    }
}
