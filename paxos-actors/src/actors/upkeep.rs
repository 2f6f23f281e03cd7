//! Runs the [`Upkeep`] of a node as an actor: readings, `handle`, effects and one timer. It
//! contains no rules.

use std::time::Duration;

use actix::{Actor, ActorContext, Context, Handler, Recipient};
use paxos_core::internal::{
    Measurements, Paths, Readings, Upkeep, UpkeepEffect, UpkeepInput, UpkeepStatus, format_duration,
};
use paxos_core::{Effect, FrameworkVersion, Input, NodeId, RoleKind, Time};

use super::deadline::DeadlineTimer;
use super::role::MAILBOX;
use crate::runtime::failure::Failure;
use crate::runtime::health;
use crate::runtime::messages::{ApplyInput, GatewayInput, RoleInput, SnapshotRequest};
use crate::runtime::router::SharedRouter;
use crate::runtime::stuck_call::StuckCall;
use crate::runtime::upkeep::{ForUpkeep, LinksMeasured, RaiseFormat};

// The names of the duties in the log and in `RUST_LOG`.
const BLOCKED_TARGET: &str = "paxos_actors::actors::gateway::oversight";
const HASHES_TARGET: &str = "paxos_actors::ingress";
const LEASE_TARGET: &str = "paxos_actors::actors::gateway::link_monitor";
const UPGRADES_TARGET: &str = "paxos_actors::upgrades";

/// A deadline that is further away waits for the next measurement, and so shares its wake-up.
const URGENT: Duration = Duration::from_millis(10);

/// The memberships are repeated at this interval, because a full link drops messages.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);

/// The actor around an [`Upkeep`].
pub(crate) struct UpkeepActor {
    upkeep: Upkeep,
    router: SharedRouter,
    gateway: Recipient<LinksMeasured>,
    log: Recipient<RaiseFormat>,
    timer: DeadlineTimer,
    effects: Vec<UpkeepEffect>,
    /// When the links are measured, unless a beat comes first.
    measure_at: Time,
    /// Earlier beats cause no measurement, because heartbeats can be much more frequent.
    beats_from: Time,
    /// The result of the current measurement for the gateway.
    paths: Option<Box<Paths>>,
    /// When the memberships are sent to all peers again.
    members_at: Time,
}

impl UpkeepActor {
    pub(crate) fn new(
        upkeep: Upkeep,
        router: SharedRouter,
        gateway: Recipient<LinksMeasured>,
        log: Recipient<RaiseFormat>,
    ) -> Self {
        UpkeepActor {
            upkeep,
            router,
            gateway,
            log,
            timer: DeadlineTimer::default(),
            effects: Vec::new(),
            measure_at: Time(0),
            beats_from: Time(0),
            paths: None,
            members_at: Time(0),
        }
    }

    fn on_beat(&mut self, punctual: &[NodeId]) {
        let router = &self.router;
        if self.upkeep.status().leader.is_some_and(|ballot| ballot.node == router.me)
            && let Some(proposer) = router.actors.roles.get(&RoleKind::Proposer)
        {
            proposer.try_send(RoleInput::Input(Input::Beat)).ok();
        }
        if let Some(peers) = router.peers.get() {
            peers.links.set_punctual(punctual);
        }
        let now = router.clock.now();
        if self.beats_from <= now {
            self.beats_from = now.after(Measurements::INTERVAL * 4 / 5);
            self.measure(Effect::beat_timeout(Measurements::INTERVAL));
        }
    }

    fn measure(&mut self, next_in: Duration) {
        self.measure_at = self.router.clock.now().after(next_in);
        if let Some(peers) = self.router.peers.get()
            && !self.router.clock.is_paused()
        {
            self.input(UpkeepInput::Measured(peers.links.measure()));
            self.gateway.do_send(LinksMeasured(self.paths.take()));
            self.repeat_members();
        }
    }

    fn repeat_members(&mut self) {
        let now = self.router.clock.now();
        if self.members_at <= now
            && let Some(peers) = self.router.peers.get()
        {
            self.members_at = now.after(MEMBERS_INTERVAL);
            peers.report_members(peers.links.peers());
        }
    }

    fn input(&mut self, input: UpkeepInput) {
        let router = &self.router;
        let now = router.clock.now();
        router.upkeep.note_hold(now);
        let mut readings = Readings::at(now, router.clock.date());
        readings.is_log_full = !router.backpressure.accepts_proposals();
        readings.service_call = router.upkeep.step();
        readings.has_stopped = router.forks.has_stopped();
        readings.has_outdated_backup = self.upkeep.status().required < FrameworkVersion::LATEST
            && router.backups.may_have_outdated(now);
        let mut effects = std::mem::take(&mut self.effects);
        self.upkeep.handle(readings, input, &mut effects);
        self.publish();
        for effect in effects.drain(..) {
            self.perform(effect);
        }
        self.effects = effects;
    }

    fn arm(&mut self, context: &mut Context<Self>) {
        let clock = &self.router.clock;
        let due = self.upkeep.next_deadline();
        let is_urgent = due <= clock.now().after(URGENT);
        let deadline = if is_urgent { due.min(self.measure_at) } else { self.measure_at };
        self.timer.arm(deadline, clock, context, Self::on_timer);
    }

    fn on_timer(&mut self, context: &mut Context<Self>) {
        self.timer.clear(context);
        if self.measure_at <= self.router.clock.now() {
            self.measure(Measurements::INTERVAL);
        } else {
            self.input(UpkeepInput::Timeout);
        }
        self.arm(context);
    }

    fn publish(&self) {
        let awaited = |status: &UpkeepStatus| {
            let outbox_end = status.replica.map(|replica| replica.pending.outbox_end);
            (status.leader, status.fencing_number, outbox_end)
        };
        let new = self.upkeep.status();
        self.router.upkeep.status.send_if_modified(|status| {
            let wakes = awaited(status) != awaited(new);
            status.clone_from(new);
            wakes
        });
    }

    fn perform(&mut self, effect: UpkeepEffect) {
        let router = &self.router;
        let Some(peers) = router.peers.get() else { return };
        match effect {
            UpkeepEffect::Send(peer, message) => peers.links.send(peer, &message.into()),
            UpkeepEffect::Local(message) => router.send_local(message),
            UpkeepEffect::Roles(input) => {
                if let Input::Lease(length) = input {
                    tracing::info!(target: LEASE_TARGET, "leases last {}", format_duration(length));
                }
                router.send_to_roles(input);
            }
            UpkeepEffect::RolesIfIdle(input) => {
                for role in router.actors.roles.values() {
                    role.try_send(RoleInput::Input(input.clone())).ok();
                }
            }
            UpkeepEffect::Leader(change) => {
                router
                    .actors
                    .gateway
                    .do_send(GatewayInput::Effects(vec![Effect::LeaderChanged(change)]));
            }
            UpkeepEffect::Paths(paths) => self.paths = Some(paths),
            UpkeepEffect::RaiseFormat(version) => {
                tracing::info!(
                    target: UPGRADES_TARGET,
                    protocol = version.protocol(),
                    "the cluster has switched, and refuses earlier releases"
                );
                self.log.do_send(RaiseFormat(version));
            }
            UpkeepEffect::ReportHistory(peer) => router.forks.send_report(peer, peers),
            UpkeepEffect::Diverged(why) => tracing::error!(target: HASHES_TARGET, %why, "alarm"),
            UpkeepEffect::Difference(difference) => {
                match health::difference(router) {
                    Some(why) => tracing::error!(target: HASHES_TARGET, %why, "alarm"),
                    None => tracing::info!(target: HASHES_TARGET, "the state agrees again"),
                }
                router.send_to_state_machine(ApplyInput::Difference(difference));
            }
            UpkeepEffect::Pause(pauses) => router.send_to_state_machine(ApplyInput::Pause(pauses)),
            UpkeepEffect::TakeSnapshot => router.ask_snapshot_store(SnapshotRequest::Take),
            UpkeepEffect::SaveLiveState => router.send_to_state_machine(ApplyInput::SaveLiveState),
            UpkeepEffect::Blocked(true) => {
                let why = StuckCall::blocked(router.upkeep.call().place()).to_string();
                tracing::error!(target: BLOCKED_TARGET, why, "alarm");
            }
            UpkeepEffect::Blocked(false) => {
                tracing::info!(target: BLOCKED_TARGET, "the call into the service has returned");
            }
            other => unreachable!("paxos-core has the same version, and sends no {other:?}"),
        }
    }
}

impl Actor for UpkeepActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(MAILBOX);
        self.measure(Measurements::INTERVAL);
        self.arm(context);
    }
}

impl Drop for UpkeepActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("upkeep"));
    }
}

impl Handler<ForUpkeep> for UpkeepActor {
    type Result = ();

    fn handle(&mut self, message: ForUpkeep, context: &mut Context<Self>) {
        match message {
            ForUpkeep::Input(input @ UpkeepInput::LinkUp(_)) => {
                self.input(input);
                self.measure(Measurements::INTERVAL);
            }
            ForUpkeep::Input(input) => self.input(input),
            ForUpkeep::Beat { punctual } => self.on_beat(&punctual),
            ForUpkeep::Shutdown => return context.stop(),
        }
        self.arm(context);
    }
}
