//! The apply actor passes chosen values to the service's state machine. It has its own thread, so
//! that a slow service does not delay the roles.

pub(crate) mod commits;
pub(crate) mod query_pool;
pub(crate) mod short_calls;
mod topic_index;
pub(crate) mod watches;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use bytes::Bytes;
use paxos_core::encoding::marks;
use paxos_core::upkeep::{AppliedSlots, UpkeepInput};
use paxos_core::{
    Applied, Effect, Envelope, FrameworkVersion, LocalMessage, Outcome, Slot, SnapshotSchedule,
    Time, Value,
};

use crate::actors::apply::commits::Committer;
use crate::actors::apply::query_pool::{QueryPool, ReadState};
use crate::actors::apply::watches::{WatchReply, WatchRule, Watches, send_replies};
use crate::actors::snapshot_store::{self, FetchedStates};
use crate::database::progress::ProgressScope;
use crate::runtime::database_folder::database_of;
use crate::runtime::environment::NodeStep;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{
    AppliedBatch, ApplyInput, GatewayInput, QueryGroup, SnapshotInput, effect_size,
};
use crate::runtime::router::{LogCapacity, SharedRouter};
use crate::runtime::service::{ApplyError, BoxedReplica};

/// How often expired queries and watchers are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Answers are sent in batches. An answer waits at most this long while later queries are answered.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(10);

/// Gateway and upkeep learn of applied slots within this time, the gateway at once if one contains
/// a batch of this node. Waking their thread for every slot would slow down followers.
const PROGRESS_DELAY: Duration = Duration::from_millis(10);

/// A warning about idempotency keys is repeated after this time.
const KEY_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A snapshot that failed for lack of disk space is created or fetched again after this time.
const SPACE_RETRY: Duration = Duration::from_secs(10);

/// The actor around an [`Applier`], which it shares only with [`short_calls`].
pub struct ApplyActor(Arc<Mutex<Applier>>);

impl ApplyActor {
    pub(crate) fn new(applier: Applier) -> Self {
        ApplyActor(Arc::new(Mutex::new(applier)))
    }

    /// Does nothing after a panic in a step. The node then stops.
    fn locked(&self, step: impl FnOnce(&mut Applier)) {
        if let Ok(mut applier) = self.0.lock() {
            step(&mut applier);
        }
    }
}

/// Applies chosen values in order, and answers queries about the state.
pub struct Applier {
    /// `None` if queries run between commands. It is dropped before the database that it reads.
    pool: Option<QueryPool>,
    replica: BoxedReplica,
    snapshot_schedule: SnapshotSchedule,
    /// `None` if the state is in memory.
    committer: Option<Committer>,
    fetched: FetchedStates,
    /// Effects that wait for disk space. They count towards the limit of the queue.
    held: VecDeque<Effect>,
    waiting: BTreeMap<Slot, Vec<QueryGroup>>,
    /// Whether a timer will answer the queries that wait for a commit.
    will_answer: bool,
    watches: Watches,
    /// When [`Applier::send_delayed_reports`] is due.
    report_at: Option<Time>,
    has_failed: bool,
    /// The number of messages that the actor has handled.
    handled: u64,
    /// Replicated time, and the local time at which the replica reached it.
    advanced: (Time, Time),
    /// The slots that the upkeep does not know yet.
    unreported: AppliedSlots,
    /// The earliest time for the next warning about idempotency keys.
    key_warning_at: Time,
    router: SharedRouter,
}

impl Applier {
    /// Takes a replica that has applied the log. `snapshot_schedule` has the applied values
    /// that no snapshot contains yet.
    pub fn new(
        replica: BoxedReplica,
        snapshot_schedule: SnapshotSchedule,
        committer: Option<Committer>,
        watches: Watches,
        fetched: FetchedStates,
        router: SharedRouter,
    ) -> Self {
        router.upkeep.send(UpkeepInput::Keys(Box::new(replica.key_usage())));
        router.forks.on_restored(replica.lineage(), replica.date());
        Applier {
            key_warning_at: Time(0),
            advanced: (replica.time(), router.clock.now()),
            replica,
            snapshot_schedule,
            committer,
            fetched,
            pool: None,
            held: VecDeque::new(),
            waiting: BTreeMap::new(),
            will_answer: false,
            watches,
            report_at: None,
            has_failed: false,
            handled: 0,
            unreported: AppliedSlots::default(),
            router,
        }
    }

    /// Adds what only a node with a database has.
    pub(crate) fn with_database(mut self, pool: Option<QueryPool>, held: Vec<Effect>) -> Self {
        self.pool = pool;
        self.hold(held);
        if let Some(committer) = &self.committer {
            committer.measure_space(&mut *self.replica, &self.router);
        }
        self
    }

    /// Runs a step. After an error no later slot is applied, and no query reads a slot that is half
    /// applied.
    fn guard(
        &mut self,
        context: &mut Context<ApplyActor>,
        step: impl FnOnce(&mut Self, &mut Context<ApplyActor>) -> Result<(), ApplyError>,
    ) {
        if !self.has_failed
            && let Err(error) = step(self, context).and_then(|()| self.check_database())
        {
            self.fail(error);
            context.stop();
        }
    }

    fn fail(&mut self, error: ApplyError) {
        self.has_failed = true;
        self.router.fail(error.into());
    }

    fn check_database(&mut self) -> Result<(), ApplyError> {
        let Some(committer) = &self.committer else { return Ok(()) };
        Ok(committer.folder.check(&mut *self.replica)?)
    }

    /// The upkeep notices if this step takes too long.
    fn monitored<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let _progress = self.committer.is_some().then(|| {
            let router = self.router.clone();
            ProgressScope::enter(Rc::new(move || router.upkeep.advance_step(|| router.clock.now())))
        });
        self.router.upkeep.begin_step();
        let result = step(self);
        self.router.upkeep.become_idle();
        result
    }

    /// Runs the step for a message of this size.
    fn on_message(
        &mut self,
        size: usize,
        context: &mut Context<ApplyActor>,
        step: impl FnOnce(&mut Self, &mut Context<ApplyActor>) -> Result<(), ApplyError>,
    ) {
        self.handled += 1;
        self.router.load.applying.fetch_sub(size, Ordering::Relaxed);
        if !self.router.load.stopping.load(Ordering::Relaxed) {
            self.guard(context, |applier, context| {
                applier.monitored(|applier| step(applier, context))
            });
            // Timers run only when the mailbox is empty.
            if !self.has_failed && self.report_at.is_some_and(|at| at <= self.router.clock.now()) {
                self.send_delayed_reports();
            }
        }
    }

    fn on_input(
        &mut self,
        input: ApplyInput,
        context: &mut Context<ApplyActor>,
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
            ApplyInput::RequestSnapshot if self.router.load.snapshot_damage.needs_repair() => {
                self.snapshot_schedule.request_again();
            }
            ApplyInput::RequestSnapshot => self.snapshot_schedule.request(),
            ApplyInput::SnapshotSaved(bytes) => self.snapshot_schedule.on_stored(bytes),
            ApplyInput::SnapshotPostponed(values) => {
                self.snapshot_schedule.postpone(values);
                context.run_later(SPACE_RETRY, |actor, _| actor.locked(Self::retry_snapshot));
            }
            ApplyInput::FetchLater(end) => {
                context.run_later(SPACE_RETRY, move |actor, _| {
                    actor.locked(|applier| applier.fetch_again(end))
                });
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
            context.run_later(PROGRESS_DELAY, |actor, _| actor.locked(Self::send_delayed_reports));
        }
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
        // A failed database denies everything. Its watchers must move to another node instead.
        self.check_database().map(|()| send_replies(replies))
    }

    /// Applies a slot. Returns the results of its batch if this run of this node proposed it.
    fn apply(&mut self, slot: Slot, value: &Value) -> Result<Option<AppliedBatch>, ApplyError> {
        if !self.router.forks.admit_value(value) {
            return Ok(None);
        }
        self.router.upkeep.begin_step();
        let Applied { origin, mut outcomes, events } = self.replica.apply(slot, value)?;
        self.check_database()?;
        self.router.forks.on_applied(self.replica.lineage(), self.replica.date());
        self.unreported.add(slot, value, self.replica.log_digest());
        if self.unreported.is_full() {
            self.report_to_upkeep();
        }
        self.router.observe(&NodeStep::Applied { slot, value });
        self.watches.add(slot, &events);
        let commands =
            outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Replied(_))).count();
        self.router.load.throughput.lock().commands += commands as u64;
        self.snapshot_schedule.add(slot, value, self.replica.configurations());
        self.snapshot_schedule.align(self.replica.log_bytes());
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
        let Some(replica) = self.fetched.lock().remove(&next) else {
            unreachable!("the learner restores only snapshots that have been fetched")
        };
        self.router.observe(&NodeStep::Restored { next });
        self.router.forks.on_restored(replica.lineage(), replica.date());
        self.unreported.restored(replica.log_digest());
        if let Some(pool) = &mut self.pool {
            pool.close();
        }
        match &mut self.committer {
            Some(committer) => committer.replace(&mut self.replica, replica, &self.router)?,
            None => self.replica = replica,
        }
        self.remove_fetched();
        self.report_keys();
        self.snapshot_schedule.restored();
        self.watches.restored(next);
        // The skipped slots must not count towards the rate at which the node catches up.
        self.report_to_upkeep();
        *self.router.load.catch_up.lock() = Default::default();
        self.router.gateway.do_send(GatewayInput::Restored(next));
        Ok(())
    }

    /// Removes the fetched states that are not newer than the applied one.
    fn remove_fetched(&self) {
        let passed = snapshot_store::take_applied(&self.fetched, self.replica.next());
        if let Some(committer) = &self.committer {
            for end in passed.into_keys() {
                committer.folder.discard(end);
            }
        }
    }

    /// Tells the gateway which slots are applied, with the results of this node's batches.
    fn report_progress(&self, batches: Vec<AppliedBatch>) {
        self.router.load.sessions.store(self.replica.sessions(), Ordering::Relaxed);
        self.router.gateway.do_send(GatewayInput::Applied(batches, self.replica.next()));
    }

    fn send_delayed_reports(&mut self) {
        if self.report_at.take().is_some() {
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
            let turn = self.router.upkeep.status().turn;
            let encodes = is_current
                && (self.snapshot_schedule.encodes_live_state(turn)
                    || self.router.load.snapshot_damage.needs_repair());
            let state = encodes.then(|| self.encode_state()).flatten();
            self.router.send_to_snapshot_store(SnapshotInput::Create { values, state });
        }
        self.router.load.unsaved.store(self.snapshot_schedule.unsaved(), Ordering::Relaxed);
        Ok(())
    }

    /// `None` if the state has no complete encoding. The store raises the alarm for that.
    fn encode_state(&self) -> Option<(Slot, Bytes)> {
        // A large state can take longer than a call that counts as blocked.
        let is_excused =
            !self.snapshot_schedule.has_small_state() && self.router.upkeep.step().is_some();
        if is_excused {
            self.router.upkeep.become_idle();
        }
        let state = self.replica.verify_encoding().ok().map(|()| self.replica.snapshot());
        if is_excused {
            self.router.upkeep.begin_step();
        }
        Some((self.replica.next(), state?))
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
        if self.committer.is_none() {
            // Short calls stop at the slot of a snapshot.
            self.save_if_due()?;
        }
        let key_limits = self.replica.key_limits();
        let mut batches = Vec::new();
        while !self.lacks_space()
            && let Some(effect) = self.held.pop_front()
        {
            self.router.load.applying.fetch_sub(effect_size(&effect), Ordering::Relaxed);
            batches.extend(self.perform_one(effect)?);
        }
        for effect in effects {
            if self.held.is_empty() && !self.lacks_space() {
                batches.extend(self.perform_one(effect)?);
            } else {
                self.hold([effect]);
            }
        }
        if self.replica.key_limits() != key_limits {
            self.report_keys();
        }
        self.record_time();
        Ok(batches)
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

    fn lacks_space(&self) -> bool {
        self.committer.as_ref().is_some_and(|committer| {
            committer.lacks_room(&self.router) && committer.is_at_limit(&*self.replica)
        })
    }

    fn hold(&mut self, effects: impl IntoIterator<Item = Effect>) {
        for effect in effects {
            self.router.load.applying.fetch_add(effect_size(&effect), Ordering::Relaxed);
            self.held.push_back(effect);
        }
    }

    /// Continues what has waited for disk space, and lets the database commit while it is idle.
    fn watch_database(&mut self, context: &mut Context<ApplyActor>) -> Result<(), ApplyError> {
        let Some(committer) = &mut self.committer else { return Ok(()) };
        committer.watch_space(&mut *self.replica, &self.router)?;
        if self.held.is_empty() {
            self.save_if_due()
        } else {
            self.monitored(|applier| applier.on_input(ApplyInput::Effects(Vec::new()), context))
        }
    }

    fn query(
        &mut self,
        request: QueryGroup,
        context: &mut Context<ApplyActor>,
    ) -> Result<(), ApplyError> {
        if request.next <= self.replica.next() {
            return self.answer_all(vec![request], context);
        }
        self.waiting.entry(request.next).or_default().push(request);
        Ok(())
    }

    /// Answers queries about the present state, or passes them to the pool.
    fn answer_all(
        &mut self,
        requests: Vec<QueryGroup>,
        context: &mut Context<ApplyActor>,
    ) -> Result<(), ApplyError> {
        let (Some(pool), Some(committer)) = (&mut self.pool, &mut self.committer) else {
            return requests.into_iter().try_for_each(|request| self.answer(&request));
        };
        let replica = &mut *self.replica;
        let router = &self.router;
        if database_of(replica).usable().is_ok_and(|database| database.hides_changes()) {
            if committer.lacks_room(router) {
                return requests.into_iter().try_for_each(|request| self.answer(&request));
            }
            if let Some(later) = committer.commit_for_queries(replica, router)? {
                self.answer_later(requests, later, context);
                return Ok(());
            }
        }
        let Some(reader) = database_of(replica).reader() else {
            return requests.into_iter().try_for_each(|request| self.answer(&request));
        };
        let (time, reached) = self.advanced;
        let now = time.after(router.clock.now().since(reached));
        let next = replica.next();
        let encodings = replica.summary().encodings;
        let version = replica.configurations().at(next).service_version;
        let state = Arc::new(ReadState { reader, next, now, version, encodings });
        for request in requests {
            let mut denied = Vec::new();
            if !state.reader.has_rule {
                denied.extend(
                    request.queries.iter().map(|(by, query)| replica.denies_query(by, query)),
                );
                committer.folder.check(replica)?;
            }
            pool.submit(&state, request, &denied);
        }
        Ok(())
    }

    fn answer_later(
        &mut self,
        requests: Vec<QueryGroup>,
        at: Time,
        context: &mut Context<ApplyActor>,
    ) {
        self.waiting.entry(self.replica.next()).or_default().extend(requests);
        if !std::mem::replace(&mut self.will_answer, true) {
            context.run_later(at.since(self.router.clock.now()), |actor, context| {
                actor.locked(|applier| {
                    applier.will_answer = false;
                    applier.guard(context, Self::answer_ready);
                });
            });
        }
    }

    fn answer(&mut self, request: &QueryGroup) -> Result<(), ApplyError> {
        let ticket = request.ticket;
        let next = self.replica.next();
        let mut since = self.router.clock.now();
        if request.until <= since {
            // The gateway has already refused these requests.
            return Ok(());
        }
        self.router.load.answering.store(ticket, Ordering::Relaxed);
        let mut answers = Vec::new();
        let last = request.queries.len() - 1;
        for (index, (identity, query)) in request.queries.iter().enumerate() {
            self.router.upkeep.begin_step();
            let (time, reached) = self.advanced;
            answers.push(self.replica.query_for(identity, time.after(since.since(reached)), query));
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

    fn answer_ready(&mut self, context: &mut Context<ApplyActor>) -> Result<(), ApplyError> {
        let ready = self.take_ready();
        if ready.is_empty() { Ok(()) } else { self.answer_all(ready, context) }
    }

    /// Takes the waiting queries whose slots are applied.
    fn take_ready(&mut self) -> Vec<QueryGroup> {
        let later = self.waiting.split_off(&self.replica.next().next());
        std::mem::replace(&mut self.waiting, later).into_values().flatten().collect()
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

    fn start(&mut self, context: &mut Context<ApplyActor>) {
        self.guard(context, |applier, _| applier.save_if_due().map(|()| applier.report_deadline()));
        self.router.load.throughput.lock().sample(self.router.clock.now());
        context.run_interval(CLEANUP_INTERVAL, |actor, context| {
            actor.locked(|applier| applier.clean_up(context));
        });
    }

    fn clean_up(&mut self, context: &mut Context<ApplyActor>) {
        self.remove_expired();
        self.report_keys();
        self.router.load.throughput.lock().sample(self.router.clock.now());
        // Ticks continue when a full disk has space again.
        self.guard(context, |applier, context| {
            applier.report_deadline();
            applier.monitored(|applier| applier.serve_watchers(Watches::revoked))?;
            applier.watch_database(context)
        });
    }
}

impl Actor for ApplyActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.locked(|applier| applier.start(context));
    }
}

impl Drop for Applier {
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
        self.locked(|applier| {
            applier.on_message(input.size(), context, |applier, context| {
                applier.on_input(input, context)
            });
        });
    }
}

impl Handler<QueryGroup> for ApplyActor {
    type Result = ();

    fn handle(&mut self, queries: QueryGroup, context: &mut Context<Self>) {
        self.locked(|applier| {
            applier.on_message(queries.size(), context, |applier, context| {
                applier.query(queries, context)
            });
        });
    }
}
