//! When the gateway does its periodic work. Only waiting requests need a timer: an idle gateway
//! works at the measurements of the links, when its thread is awake anyway.

use std::time::Duration;

use actix::{AsyncContext, Context, Handler};
use paxos_core::internal::Measurements;
use paxos_core::{NodeId, RoleKind, Time};

use super::GatewayActor;
use crate::actors::deadline::DeadlineTimer;
use crate::runtime::router::Router;
use crate::runtime::upkeep::LinksMeasured;

/// How often the gateway looks for expired requests, while some wait or no node leads.
const TICK: Duration = Duration::from_millis(10);

/// How often the gateway drops the requests of disconnected clients.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// How often the gateway asks the election role how many nodes it reaches.
const REACH_INTERVAL: Duration = Duration::from_millis(200);

/// How often the gateway asks the leader for its latest slot. Without it, a stale read on an idle
/// cluster could not report its age.
const IDLE_PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// When each kind of work is due next.
#[derive(Default)]
pub(super) struct Schedule {
    timer: DeadlineTimer,
    tick: Time,
    cleanup: Time,
    reach: Time,
    progress: Time,
}

impl GatewayActor {
    /// Also precedes the inputs of an idle gateway, so that a request finds current values.
    pub(super) fn tick_if_due(&mut self, now: Time) {
        if now < self.schedule.tick {
            return;
        }
        self.schedule.tick = now.after(TICK);
        self.review_condition();
        self.update_condition(now);
        self.guard_requests(now);
        self.request_table.tick(now);
    }

    /// Reads the parts of the condition that change rarely, or that only ticks need.
    fn review_condition(&mut self) {
        let router = &self.router;
        let condition = &mut self.condition;
        condition.answering = router.backpressure.answering();
        condition.is_replica_stuck = router.upkeep.is_replica_stuck();
        condition.substitute =
            self.request_table.leader().filter(|leader| may_answer_reads(router, *leader));
        let Some(peers) = router.peers.get() else { return };
        let known = peers.known().configurations;
        condition.is_forming = peers.refuses_clients(self.next);
        if let Some(replicas) = &mut condition.remote_replicas {
            *replicas = known.newest().1.replicas().collect();
        }
        condition.service_version = known.at(self.next).service_version;
        condition.encodings = router.upkeep.status().replica.map(|replica| replica.encodings);
    }

    pub(super) fn arm(&mut self, context: &mut Context<Self>) {
        if self.request_table.waiting() > 0 || self.request_table.leader().is_none() {
            let Schedule { timer, tick, .. } = &mut self.schedule;
            timer.arm(*tick, &self.router.clock, context, Self::on_timer);
        }
    }

    fn on_timer(&mut self, context: &mut Context<Self>) {
        self.schedule.timer.clear(context);
        self.tick_if_due(self.router.clock.now());
        self.run_actions(context);
    }
}

impl Handler<LinksMeasured> for GatewayActor {
    type Result = ();

    fn handle(&mut self, LinksMeasured(paths): LinksMeasured, context: &mut Context<Self>) {
        let now = self.router.clock.now();
        if let Some(paths) = paths {
            self.request_table.links_measured(now, *paths);
        }
        if is_due(&mut self.schedule.cleanup, now, CLEANUP_INTERVAL) {
            self.request_table.drop_disconnected();
        }
        self.update_write_time(now);
        let asks = self.router.actors.state.is_some()
            && is_due(&mut self.schedule.progress, now, IDLE_PROGRESS_INTERVAL);
        if asks {
            self.request_table.ask_progress(now);
        }
        let reviews = is_due(&mut self.schedule.reach, now, REACH_INTERVAL);
        if reviews {
            context.spawn(self.update_reach());
            self.update_condition(now);
        }
        if asks || reviews {
            self.run_actions(context);
        }
    }
}

/// Whether the leader may answer reads in the place of this node.
fn may_answer_reads(router: &Router, leader: NodeId) -> bool {
    // Users send long queries to a read replica so that they delay no command.
    let is_read_replica = !router.actors.roles.contains_key(&RoleKind::Proposer);
    // Another version of the service can have other answers and another rule.
    let has_same_service = router.peers.get().is_some_and(|peers| peers.has_same_service(leader));
    !is_read_replica && has_same_service
}

/// Whether this measurement is the nearest one to `due`. If so, `due` moves on.
fn is_due(due: &mut Time, now: Time, interval: Duration) -> bool {
    let is_due = *due <= now.after(Measurements::INTERVAL / 2);
    if is_due {
        *due = now.after(interval);
    }
    is_due
}
