//! The apply actor passes chosen values to the service's state machine. It has its own thread, so
//! that a slow service does not delay the roles.

pub(crate) mod commits;
mod topic_index;
pub(crate) mod watches;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use paxos_core::encoding::marks;
use paxos_core::{
    Applied, Ballot, Effect, Envelope, FrameworkVersion, LocalMessage, Outcome, Slot,
    SnapshotSchedule, Time, Value,
};

use crate::actors::apply::commits::Committer;
use crate::actors::apply::watches::{Watches, send_replies};
use crate::actors::snapshot_store::{self, FetchedStates};
use crate::runtime::environment::NodeStep;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{
    AppliedBatch, ApplyInput, GatewayInput, QueryRequest, SnapshotInput,
};
use crate::runtime::router::{LogCapacity, SharedRouter};
use crate::runtime::service::{ApplyError, BoxedReplica};

/// How often expired queries and watchers are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Answers are sent in batches. An answer waits at most this long while later queries are answered.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(10);

/// The gateway is informed of applied slots within this time if none contains a batch of this node.
/// Waking its thread for every slot would slow down followers.
const PROGRESS_DELAY: Duration = Duration::from_millis(10);

/// A warning about idempotency keys is repeated after this time.
const KEY_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A snapshot that failed for lack of disk space is created or fetched again after this time.
const SPACE_RETRY: Duration = Duration::from_secs(10);

/// If the newest snapshot has at most this many bytes, the apply actor encodes the next one itself.
/// This usually takes less than 1 ms. The snapshot store would have to apply all values again.
/// The first snapshot of a cluster is also encoded here, because its size is not known in advance.
const SMALL_SNAPSHOT: u64 = 256 << 10;

/// Applies chosen values in order, and answers queries about the state.
pub struct ApplyActor {
    replica: BoxedReplica,
    snapshot_schedule: SnapshotSchedule,
    /// `None` if the state is in memory.
    committer: Option<Committer>,
    /// Whether the newest snapshot has at most [`SMALL_SNAPSHOT`] bytes. `false` after a restore.
    is_small: bool,
    fetched: FetchedStates,
    waiting: BTreeMap<Slot, Vec<QueryRequest>>,
    watches: Watches,
    /// Whether [`ApplyActor::report_progress`] will be called.
    will_report: bool,
    has_failed: bool,
    /// Replicated time, and the local time at which the replica reached it.
    advanced: (Time, Time),
    /// The highest ballot of this node of which a batch is applied.
    own_ballot: Ballot,
    /// The earliest time for the next warning about idempotency keys.
    key_warning_at: Time,
    router: SharedRouter,
}

impl ApplyActor {
    /// The actor of a replica that has applied the log. `snapshot_schedule` has the applied values
    /// that no snapshot contains yet.
    pub fn new(
        replica: BoxedReplica,
        snapshot_schedule: SnapshotSchedule,
        committer: Option<Committer>,
        watches: Watches,
        fetched: FetchedStates,
        router: SharedRouter,
    ) -> Self {
        *router.health.encodings.lock() = Some(replica.accepted_encodings());
        *router.network.lease.lock() = Some(replica.lease());
        *router.health.keys.lock() = Some(replica.key_usage());
        router.forks.on_restored(replica.lineage(), replica.date());
        ApplyActor {
            key_warning_at: Time(0),
            advanced: (replica.time(), router.clock.now()),
            replica,
            is_small: snapshot_schedule.newest_bytes() <= SMALL_SNAPSHOT,
            snapshot_schedule,
            committer,
            fetched,
            waiting: BTreeMap::new(),
            watches,
            will_report: false,
            has_failed: false,
            own_ballot: Ballot::ZERO,
            router,
        }
    }

    /// Runs a step. After an error no later slot is applied, and no query reads a slot that is half
    /// applied.
    fn guard(
        &mut self,
        context: &mut Context<Self>,
        step: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(), ApplyError>,
    ) {
        if !self.has_failed
            && let Err(error) = step(self, context).and_then(|()| self.check_database())
        {
            self.has_failed = true;
            self.router.fail(error.into());
            context.stop();
        }
    }

    fn check_database(&mut self) -> Result<(), ApplyError> {
        let Some(committer) = &self.committer else { return Ok(()) };
        Ok(committer.folder.check(&mut *self.replica)?)
    }

    fn on_input(
        &mut self,
        input: ApplyInput,
        context: &mut Context<Self>,
    ) -> Result<(), ApplyError> {
        let mut batches = Vec::new();
        match input {
            ApplyInput::Query(request) => return self.query(request),
            ApplyInput::Watch(request) => {
                send_replies(self.watches.watch(request));
                return Ok(());
            }
            ApplyInput::RejectWatchers(why) => {
                send_replies(self.watches.reject_watchers(why));
                return Ok(());
            }
            ApplyInput::Effects(effects) => batches = self.perform(effects)?,
            ApplyInput::RequestSnapshot => self.snapshot_schedule.request(),
            ApplyInput::SnapshotSaved(bytes) => {
                self.is_small = bytes <= SMALL_SNAPSHOT;
                self.snapshot_schedule.on_stored(bytes);
            }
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
        } else if !std::mem::replace(&mut self.will_report, true) {
            context.run_later(PROGRESS_DELAY, |actor, _| {
                actor.will_report = false;
                actor.report_progress(Vec::new());
            });
        }
        self.answer_ready()?;
        send_replies(self.watches.ready());
        Ok(())
    }

    /// Applies a slot. Returns the results of its batch if this run of this node proposed it.
    fn apply(&mut self, slot: Slot, value: &Value) -> Result<Option<AppliedBatch>, ApplyError> {
        if !self.router.forks.admit_value(value) {
            return Ok(None);
        }
        self.router.health.begin_step();
        let Applied { origin, mut outcomes, events } = self.replica.apply(slot, value)?;
        self.check_database()?;
        self.router.forks.on_applied(self.replica.lineage(), self.replica.date());
        self.router.health.divergence.lock().on_applied(self.replica.log_digest());
        self.router.observe(&NodeStep::Applied { slot, value });
        self.watches.add(slot, &events);
        let commands = outcomes.iter().filter(|it| matches!(it, Outcome::Replied(_))).count();
        self.router.load.throughput.lock().commands += commands as u64;
        self.snapshot_schedule.add(slot, value, self.replica.configurations());
        self.snapshot_schedule.align(self.replica.log_bytes());
        self.save_if_due()?;
        self.mark_replayed(&mut outcomes);
        let (me, run) = (self.router.me, self.router.incarnation);
        if let Value::Commands(batch) = value
            && (batch.by.node, batch.by.incarnation) == (me, run)
            && batch.by > self.own_ballot
        {
            self.own_ballot = batch.by;
            let first_batch = Some((batch.by, slot));
            self.router.leader_reports.send_modify(|reports| reports.first_batch = first_batch);
        }
        let origin = origin.filter(|origin| origin.node == me && origin.incarnation == run);
        Ok(origin.map(|origin| AppliedBatch { origin, outcomes }))
    }

    /// The gateway of an earlier release would pass the mark on to its client.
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
        let Some(replica) = self.fetched.lock().remove(&next) else {
            unreachable!("the learner restores only snapshots that have been fetched")
        };
        self.router.observe(&NodeStep::Restored { next });
        self.router.forks.on_restored(replica.lineage(), replica.date());
        self.router.health.divergence.lock().on_restored(replica.log_digest());
        *self.router.network.lease.lock() = Some(replica.lease());
        match &mut self.committer {
            Some(committer) => committer.replace(&mut self.replica, replica, &self.router)?,
            None => self.replica = replica,
        }
        self.remove_fetched();
        self.report_keys();
        self.snapshot_schedule.restored();
        self.is_small = false;
        self.watches.restored(next);
        self.router.gateway.do_send(GatewayInput::Restored(next));
        Ok(())
    }

    /// Removes the fetched states that are not newer than the applied one.
    fn remove_fetched(&self) {
        let passed = snapshot_store::take_applied(&self.fetched, self.replica.next());
        if let Some(committer) = &self.committer {
            passed.into_keys().for_each(|end| committer.folder.discard(end));
        }
    }

    /// Tells the gateway which slots are applied, with the results of this node's batches.
    fn report_progress(&self, batches: Vec<AppliedBatch>) {
        self.router.load.sessions.store(self.replica.sessions(), Ordering::Relaxed);
        self.router.gateway.do_send(GatewayInput::Applied(batches, self.replica.next()));
    }

    fn report_keys(&mut self) {
        let (usage, now) = (self.replica.key_usage(), self.router.clock.now());
        if let Some(warning) = usage.warning().filter(|_| now >= self.key_warning_at) {
            self.key_warning_at = now.after(KEY_WARNING_INTERVAL);
            tracing::warn!("{warning}: `keys set` changes the limits");
        }
        *self.router.health.keys.lock() = Some(usage);
    }

    fn report_deadline(&mut self) {
        // On a full disk, ticks would use up the space that is reserved for promises.
        let due = match self.router.log_capacity() {
            LogCapacity::Open | LogCapacity::Stalled => self.replica.report_deadline_or_tick(),
            LogCapacity::Short | LogCapacity::Full => self.replica.report_deadline(),
        };
        self.router.dispatch(due.map(|due| Envelope::local(self.router.me, due)));
    }

    fn save_if_due(&mut self) -> Result<(), ApplyError> {
        if let Some(committer) = &mut self.committer {
            committer.commit_if_due(
                &mut *self.replica,
                &mut self.snapshot_schedule,
                &self.router,
            )?;
        } else if let Some(values) = self.snapshot_schedule.due() {
            let is_current =
                values.last().is_none_or(|(last, _)| last.next() == self.replica.next());
            // The store raises the alarm for a state that has no complete encoding.
            let encodes = is_current && self.is_small && self.replica.verify_encoding().is_ok();
            let state = encodes.then(|| (self.replica.next(), self.replica.snapshot()));
            self.router.send_to_snapshot_store(SnapshotInput::Create { values, state });
        }
        self.router.load.unsaved.store(self.snapshot_schedule.unsaved(), Ordering::Relaxed);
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
        let (version, key_limits) = (self.replica.framework_version(), self.replica.key_limits());
        let mut batches = Vec::new();
        for effect in effects {
            match effect {
                Effect::Apply { slot, value } => batches.extend(self.apply(slot, &value)?),
                Effect::Restore { next } => self.restore(next)?,
                _ => {}
            }
        }
        if self.replica.framework_version() != version {
            self.router.upgrades.on_applied(self.replica.framework_version());
        }
        if self.replica.key_limits() != key_limits {
            self.report_keys();
        }
        if self.replica.time() != self.advanced.0 {
            self.advanced = (self.replica.time(), self.router.clock.now());
        }
        *self.router.health.encodings.lock() = Some(self.replica.accepted_encodings());
        *self.router.network.lease.lock() = Some(self.replica.lease());
        Ok(batches)
    }

    fn query(&mut self, request: QueryRequest) -> Result<(), ApplyError> {
        if request.next <= self.replica.next() {
            return self.answer(request);
        }
        self.waiting.entry(request.next).or_default().push(request);
        Ok(())
    }

    fn answer(&mut self, request: QueryRequest) -> Result<(), ApplyError> {
        let (ticket, next) = (request.ticket, self.replica.next());
        let mut since = self.router.clock.now();
        if request.until <= since {
            // The gateway has already refused these requests.
            return Ok(());
        }
        self.router.load.answering.store(ticket, Ordering::Relaxed);
        let (mut answers, last) = (Vec::new(), request.queries.len() - 1);
        for (index, query) in request.queries.iter().enumerate() {
            self.router.health.begin_step();
            let (time, reached) = self.advanced;
            answers.push(self.replica.query_at(time.after(since.since(reached)), query));
            self.check_database()?;
            let now = self.router.clock.now();
            if index == last || now.since(since) >= ANSWER_DELAY_MAX {
                let answers = std::mem::take(&mut answers);
                self.router.gateway.do_send(GatewayInput::Answered { ticket, next, answers });
                since = now;
            }
        }
        Ok(())
    }

    fn answer_ready(&mut self) -> Result<(), ApplyError> {
        let later = self.waiting.split_off(&self.replica.next().next());
        let ready = std::mem::replace(&mut self.waiting, later);
        ready.into_values().flatten().try_for_each(|request| self.answer(request))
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
}

impl Actor for ApplyActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.guard(context, |actor, _| actor.save_if_due().map(|()| actor.report_deadline()));
        self.router.load.throughput.lock().sample(self.router.clock.now());
        context.run_interval(CLEANUP_INTERVAL, |actor, context| {
            actor.remove_expired();
            actor.report_keys();
            actor.router.load.throughput.lock().sample(actor.router.clock.now());
            // Ticks continue when a full disk has space again.
            actor.guard(context, |actor, _| {
                actor.report_deadline();
                Ok(())
            });
        });
    }
}

impl Drop for ApplyActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("state machine"));
        // A view keeps its database open, and the router can outlive the node.
        if let Some(exports) = &self.router.exports {
            exports.lock().view = None;
        }
    }
}

impl Handler<ApplyInput> for ApplyActor {
    type Result = ();

    fn handle(&mut self, input: ApplyInput, context: &mut Context<Self>) {
        if matches!(input, ApplyInput::Shutdown) {
            return context.stop();
        }
        self.router.load.applying.fetch_sub(input.size(), Ordering::Relaxed);
        if !self.router.load.stopping.load(Ordering::Relaxed) {
            self.router.health.begin_step();
            self.guard(context, |actor, context| actor.on_input(input, context));
            self.router.health.become_idle();
        }
    }
}
