//! The apply actor drives the [`Applier`] of a running node. It has its own thread, so that a slow
//! service does not delay the roles.

mod hook_findings;
mod host;

use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use paxos_core::internal::{Applied, Outcome, SnapshotSchedule, marks};
use paxos_core::{Effect, Envelope, LocalMessage, Slot, Time};

use self::host::ActorHost;
use crate::actors::snapshot_store::FetchedState;
use crate::actors::state::NodeStore;
use crate::applier::host::ApplyTimer;
use crate::applier::watches::{Watches, send_replies};
use crate::applier::{Applier, ApplyStep};
use crate::runtime::admission::LogCapacity;
use crate::runtime::environment::NodeStep;
use crate::runtime::failure::Failure;
use crate::runtime::failure_reports::LOG_TARGET;
use crate::runtime::messages::{
    AppliedBatch, ApplyInput, DropInput, GatewayInput, QueryGroup, SnapshotInput,
};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::ApplyError;

/// How often expired queries and watchers are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Gateway and upkeep learn of applied slots within this time, the gateway at once if one contains
/// a batch of this node. Waking their thread for every slot would slow down followers.
const PROGRESS_DELAY: Duration = Duration::from_millis(10);

/// A snapshot that failed for lack of disk space is created or fetched again after this time.
const SPACE_RETRY: Duration = Duration::from_secs(10);

/// Slow gauges rest this many times as long as they have run, so that commands keep their time.
const GAUGE_REST: u32 = 20;

/// Owns the mailbox and the timers of an [`Applier`], and groups its reports.
pub(crate) struct ApplyActor {
    /// It is dropped before the replica, which the threads of its store may read.
    node: ActorHost,
    applier: Applier,
    /// The bytes of waiting values that this actor has added to the size of its queue.
    counted: usize,
    /// When [`ApplyActor::send_delayed_reports`] is due.
    report_at: Option<Time>,
    /// The gauges of the service do not run before this time.
    gauges_at: Time,
    has_ended: bool,
    router: SharedRouter,
}

impl ApplyActor {
    /// Takes an applier that has replayed the log, as far as it could.
    pub(crate) fn new(
        mut applier: Applier,
        store: Box<dyn NodeStore>,
        router: SharedRouter,
    ) -> Self {
        let mut node = ActorHost { store, router: router.clone(), new_timers: Vec::new() };
        applier.connect(&mut node);
        if let Some(actor) = router.setup.actor {
            router.gauges.calls().declare(actor);
        }
        let mut actor = ApplyActor {
            node,
            applier,
            counted: 0,
            report_at: None,
            gauges_at: Time(0),
            has_ended: false,
            router,
        };
        actor.publish_backlog();
        actor
    }

    /// Runs some work. After an error no later slot is applied, and no query reads a slot that is
    /// half applied.
    fn guard(
        &mut self,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(), ApplyError>,
    ) {
        if self.has_ended || self.router.stop.is_aborted() {
            return;
        }
        let worked = self.router.gauges.calls().clone().during(|| work(self, context));
        if let Err(error) = worked.and_then(|()| self.applier.check_store(&mut self.node)) {
            self.has_ended = true;
            self.router.fail(error.into());
            return context.stop();
        }
        self.publish_backlog();
        for (timer, delay) in self.node.new_timers.drain(..) {
            context.run_later(delay, move |actor, context| actor.on_timer(timer, context));
        }
    }

    /// The upkeep notices if this work takes too long.
    fn monitored<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let _progress = self.node.store.watch_progress();
        self.router.upkeep.begin_step();
        let result = work(self);
        self.router.upkeep.become_idle();
        result
    }

    /// Runs the work for a message of this size.
    fn on_message(
        &mut self,
        size: usize,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(), ApplyError>,
    ) {
        self.router.backpressure.apply_queue().remove(size);
        if !self.router.stop.has_begun() {
            self.guard(context, |actor, context| actor.monitored(|actor| work(actor, context)));
            // Timers run only when the mailbox is empty.
            if self.report_at.is_some_and(|at| at <= self.router.clock.now()) {
                self.send_delayed_reports();
            }
            self.spend_encoding_time(context);
        }
    }

    /// Runs the work for a message that calls the service. In virtual time such a call returns at
    /// once, so the actor first pauses for its duration. The pause counts as a call in progress.
    fn call_service(
        &mut self,
        size: usize,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(), ApplyError> + 'static,
    ) {
        let Some(call_time) = self.router.clock.call_time() else {
            return self.on_message(size, context, work);
        };
        self.router.upkeep.begin_step();
        let pause = tokio::time::sleep(call_time).into_actor(self);
        context.wait(pause.map(move |(), actor, context| actor.on_message(size, context, work)));
    }

    /// In virtual time, an encoding returns at once. The actor then pauses for its duration.
    fn spend_encoding_time(&self, context: &mut Context<Self>) {
        let clock = &self.router.clock;
        let until = self.router.backpressure.encoding_until();
        if !clock.encoding_time().is_zero() && clock.now() < until {
            context.wait(tokio::time::sleep(clock.until(until)).into_actor(self));
        }
    }

    fn on_timer(&mut self, timer: ApplyTimer, context: &mut Context<Self>) {
        let work = move |actor: &mut Self, context: &mut Context<Self>| {
            if actor.applier.on_timer(timer, &mut actor.node)? {
                actor.resume(context)?;
            }
            Ok(())
        };
        match timer {
            // The slots of a page can take as long as those of a message.
            ApplyTimer::ReadPage => self.on_message(0, context, work),
            ApplyTimer::PollGate | ApplyTimer::AnswerQueries => self.guard(context, work),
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
                return self.applier.query_anonymously(request, &mut self.node);
            }
            ApplyInput::Watch(request) => {
                let node = &mut self.node;
                return self
                    .applier
                    .serve_watchers(node, |watches, rule| watches.watch(request, rule));
            }
            ApplyInput::RejectWatchers(why) => {
                send_replies(self.applier.watches_mut().reject_watchers(why));
                return Ok(());
            }
            ApplyInput::Hashed { next, hash } => {
                return self.applier.on_hashed(next, hash, &mut self.node);
            }
            ApplyInput::Difference(difference) => return self.applier.store_difference(difference),
            ApplyInput::Pause(is_paused) => {
                self.applier.set_paused(is_paused, &mut self.node);
                batches = self.perform(Vec::new())?;
            }
            ApplyInput::Effects(effects) => batches = self.perform(effects)?,
            ApplyInput::RequestSnapshot if self.router.snapshots.needs_repair() => {
                self.snapshot_schedule().request_again();
            }
            ApplyInput::RequestSnapshot => self.snapshot_schedule().request(),
            ApplyInput::SaveLiveState => self.applier.save_live_state(&mut self.node),
            ApplyInput::SnapshotSaved(bytes) => self.snapshot_schedule().on_stored(bytes),
            ApplyInput::SnapshotPostponed(values) => {
                self.snapshot_schedule().postpone(values);
                context.run_later(SPACE_RETRY, |actor, _| actor.retry_snapshot());
            }
            ApplyInput::FetchLater(end) => {
                context.run_later(SPACE_RETRY, move |actor, _| actor.fetch_again(end));
            }
            ApplyInput::Shutdown => {}
        }
        self.applier.save_if_due(&mut self.node)?;
        self.report_deadline();
        if !batches.is_empty() {
            self.report_progress(batches);
        }
        if self.report_at.is_none() {
            self.report_at = Some(self.router.clock.now().after(PROGRESS_DELAY));
            context.run_later(PROGRESS_DELAY, |actor, _| actor.send_delayed_reports());
        }
        self.applier.continue_waiting(&mut self.node)
    }

    /// Handles effects of the learner. Returns the results of this node's batches.
    fn perform(&mut self, effects: Vec<Effect>) -> Result<Vec<AppliedBatch>, ApplyError> {
        let mut batches = Vec::new();
        self.run_steps(&mut batches)?;
        for effect in effects {
            self.applier.push(effect, &mut self.node)?;
            self.run_steps(&mut batches)?;
        }
        self.applier.settle(&mut self.node);
        // The queries that follow can be slow, and the router admits further values meanwhile.
        self.publish_backlog();
        Ok(batches)
    }

    fn run_steps(&mut self, batches: &mut Vec<AppliedBatch>) -> Result<(), ApplyError> {
        loop {
            match self.applier.step(&mut self.node)? {
                ApplyStep::Waits => return Ok(()),
                ApplyStep::Completed { slot, value, applied } => {
                    self.router.observe(&NodeStep::Applied { slot, value: &value });
                    let is_reply = |outcome: &&Outcome| matches!(outcome, Outcome::Replied(_));
                    let commands = applied.outcomes.iter().filter(is_reply).count();
                    self.router.gauges.count_commands(commands as u64);
                    batches.extend(self.own_batch(applied));
                }
                ApplyStep::Restored(next) => {
                    self.router.observe(&NodeStep::Restored { next });
                    self.router.gauges.count_restore();
                    self.router.actors.gateway.do_send(GatewayInput::Restored(next));
                }
                ApplyStep::Discarded => {}
            }
        }
    }

    /// The results of the slot that was applied last, if this run of this node proposed it.
    fn own_batch(&self, Applied { origin, mut outcomes, .. }: Applied) -> Option<AppliedBatch> {
        let origin = origin?;
        if origin.node != self.router.me || origin.incarnation != self.router.incarnation {
            return None;
        }
        let replica = self.applier.replica();
        for index in replica.replayed() {
            if let Outcome::Replied(reply) = &mut outcomes[*index]
                && marks::failure_in(reply).is_none()
            {
                *reply = marks::replayed(reply);
            }
        }
        Some(AppliedBatch { origin, outcomes })
    }

    /// Tries the effects that have waited.
    fn resume(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        if self.applier.held().is_empty() {
            return Ok(());
        }
        self.on_input(ApplyInput::Effects(Vec::new()), context)
    }

    /// The router decides by these sizes whether the node learns further values.
    fn publish_backlog(&mut self) {
        let backpressure = &self.router.backpressure;
        backpressure.set_unsaved(self.applier.unsaved_bytes());
        let counted = self.applier.queued_bytes();
        if counted != self.counted {
            backpressure.apply_queue().add(counted);
            backpressure.apply_queue().remove(std::mem::replace(&mut self.counted, counted));
        }
    }

    /// Tells the gateway which slots are applied, with the results of this node's batches.
    fn report_progress(&self, batches: Vec<AppliedBatch>) {
        let replica = self.applier.replica();
        self.router.gauges.set_sessions(replica.sessions());
        self.router.actors.gateway.do_send(GatewayInput::Applied(batches, replica.next()));
    }

    /// After a failure, the replica may count a slot that it has not completed.
    fn send_delayed_reports(&mut self) {
        if !self.has_ended && self.report_at.take().is_some() {
            self.report_progress(Vec::new());
            self.applier.report_applied(&mut self.node);
        }
    }

    fn report_deadline(&mut self) {
        // Further batches would only wait, and `next_deadline` may be the hook that fails.
        if self.applier.failed_hook().is_some() && !self.applier.held().is_empty() {
            return;
        }
        let replica = self.applier.parts().replica;
        // On a full disk, ticks would use up the space that is reserved for promises.
        let due = match self.router.backpressure.log_capacity() {
            LogCapacity::Open | LogCapacity::Stalled => replica.report_deadline_or_tick(),
            LogCapacity::Short | LogCapacity::Full => replica.report_deadline(),
        };
        self.router.dispatch(due.map(|due| Envelope::local(self.router.me, due)));
    }

    fn snapshot_schedule(&mut self) -> &mut SnapshotSchedule {
        self.applier.parts().snapshot_schedule
    }

    /// Retries a snapshot that failed for lack of disk space.
    fn retry_snapshot(&mut self) {
        if let Some(values) = self.snapshot_schedule().retry() {
            self.router.send_to_snapshot_store(SnapshotInput::Create { values, state: None });
        }
    }

    /// Tells the snapshot sync role that a fetched snapshot was removed for lack of disk space. The
    /// role fetches one again if it still needs it.
    fn fetch_again(&self, end: Slot) {
        self.router.send_local(LocalMessage::ChunkWritten { end, offset: 0 });
    }

    /// Continues what has waited for disk space, and lets the store save while the node is idle.
    fn maintain_store(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        self.applier.maintain(&mut self.node)?;
        if self.applier.held().is_empty() {
            self.applier.save_if_due(&mut self.node)
        } else {
            self.monitored(|actor| actor.resume(context))
        }
    }

    fn clean_up(&mut self, context: &mut Context<Self>) {
        let now = self.router.clock.now();
        // One interval before the deadline, so that the answer arrives in time.
        send_replies(self.applier.watches_mut().expired(now.after(CLEANUP_INTERVAL)));
        self.applier.remove_fetched(&mut self.node);
        self.applier.remove_expired_queries(now);
        self.applier.report_keys(&mut self.node);
        self.router.gauges.sample_rate(now);
        self.guard(context, |actor, context| {
            // Ticks continue when a full disk has space again.
            actor.report_deadline();
            let findings = hook_findings::of(actor.applier.parts().replica, actor.router.me);
            actor.router.gauges.set_hook_findings(findings);
            actor.monitored(|actor| {
                actor.read_gauges();
                actor.applier.serve_watchers(&mut actor.node, Watches::revoked)
            })?;
            actor.maintain_store(context)
        });
    }

    fn read_gauges(&mut self) {
        let began = self.router.clock.now();
        if began >= self.gauges_at {
            self.router.gauges.set_of_service(self.applier.replica().read_gauges());
            let ended = self.router.clock.now();
            self.gauges_at = ended.after(ended.since(began) * GAUGE_REST);
        }
    }

    fn shut_down(&mut self, context: &mut Context<Self>) {
        if !std::mem::replace(&mut self.has_ended, true)
            && !self.router.stop.is_aborted()
            && let Err(error) = self.applier.close(&mut self.node)
        {
            tracing::warn!(target: LOG_TARGET, %error, "cannot sync the progress of the replica");
        }
        context.stop();
    }
}

impl Actor for ApplyActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.guard(context, |actor, _| {
            actor.applier.save_if_due(&mut actor.node)?;
            actor.report_deadline();
            actor.applier.poll_gate(&mut actor.node)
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
        let size = input.size();
        match input {
            ApplyInput::Shutdown => self.shut_down(context),
            ApplyInput::Effects(_) | ApplyInput::Query(_) => {
                self.call_service(size, context, |actor, context| actor.on_input(input, context));
            }
            _ => self.on_message(size, context, |actor, context| actor.on_input(input, context)),
        }
    }
}

impl Handler<QueryGroup> for ApplyActor {
    type Result = ();

    fn handle(&mut self, queries: QueryGroup, context: &mut Context<Self>) {
        self.call_service(queries.size(), context, |actor, _| {
            actor.applier.query(queries, &mut actor.node)
        });
    }
}

impl Handler<DropInput> for ApplyActor {
    type Result = ();

    fn handle(&mut self, input: DropInput, context: &mut Context<Self>) {
        match input {
            DropInput::Read(place, answer) => answer(self.applier.failed_command(place)),
            DropInput::Message(from, message) => self.on_message(0, context, |actor, context| {
                actor.applier.on_drop_message(from, message, &mut actor.node)?;
                actor.resume(context)
            }),
        }
    }
}

impl Handler<FetchedState> for ApplyActor {
    type Result = ();

    fn handle(&mut self, FetchedState(replica): FetchedState, _: &mut Context<Self>) {
        self.applier.add_fetched(replica);
    }
}
