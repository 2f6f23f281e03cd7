//! Runs the [`Upkeep`] of a node as an actor: readings, `handle`, effects and one timer. It
//! contains no rules.

use std::sync::Arc;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, Recipient};
use paxos_core::upkeep::{Readings, UpkeepEffect, UpkeepInput, UpkeepStatus};
use paxos_core::{Effect, ExtendedInput, Measurements, Upkeep, format_duration};

use super::deadline::DeadlineTimer;
use super::role::MAILBOX;
use crate::runtime::failure::Failure;
use crate::runtime::messages::GatewayInput;
use crate::runtime::router::SharedRouter;
use crate::runtime::upkeep::{ExtendedRoleInput, ForUpkeep, RaiseFormat, SetPaths};

// The names of the duties in the log and in `RUST_LOG`.
const BLOCKED_TARGET: &str = "paxos_actors::actors::gateway::oversight";
const HASHES_TARGET: &str = "paxos_actors::ingress";
const LEASE_TARGET: &str = "paxos_actors::actors::gateway::link_monitor";
const UPGRADES_TARGET: &str = "paxos_actors::upgrades";

/// The actor around an [`Upkeep`].
pub(crate) struct UpkeepActor {
    upkeep: Upkeep,
    router: SharedRouter,
    gateway: Recipient<SetPaths>,
    log: Recipient<RaiseFormat>,
    timer: DeadlineTimer,
    effects: Vec<UpkeepEffect>,
}

impl UpkeepActor {
    pub(crate) fn new(
        upkeep: Upkeep,
        router: SharedRouter,
        gateway: Recipient<SetPaths>,
        log: Recipient<RaiseFormat>,
    ) -> Self {
        let (timer, effects) = Default::default();
        UpkeepActor { upkeep, router, gateway, log, timer, effects }
    }

    fn measure(&mut self, context: &mut Context<Self>) {
        if let Some(peers) = self.router.peers.get().filter(|_| !self.router.clock.is_paused()) {
            self.input(UpkeepInput::Measured(peers.links.measure()), context);
        }
    }

    fn input(&mut self, input: UpkeepInput, context: &mut Context<Self>) {
        let router = &self.router;
        let mut readings = Readings::at(router.clock.now(), router.clock.date());
        readings.is_log_full = !router.accepts_proposals();
        readings.service_call = router.upkeep.step();
        readings.has_stopped = router.forks.has_stopped();
        let mut effects = std::mem::take(&mut self.effects);
        self.upkeep.handle(readings, input, &mut effects);
        self.publish();
        effects.drain(..).for_each(|effect| self.perform(effect));
        self.effects = effects;
        self.timer.arm(self.upkeep.next_deadline(), &self.router.clock, context, Self::on_timer);
    }

    fn on_timer(&mut self, context: &mut Context<Self>) {
        self.timer.clear();
        self.input(UpkeepInput::Timeout, context);
    }

    fn publish(&self) {
        let new = self.upkeep.status();
        self.router.upkeep.status.send_if_modified(|status| {
            let wakes = (status.leader, status.first_batch) != (new.leader, new.first_batch);
            status.clone_from(new);
            wakes
        });
    }

    fn perform(&self, effect: UpkeepEffect) {
        let router = &self.router;
        let Some(peers) = router.peers.get() else { return };
        match effect {
            UpkeepEffect::Send(peer, message) => peers.links.send_extended(peer, &message),
            UpkeepEffect::Local(message) => router.send_local(message),
            UpkeepEffect::Roles(input) => {
                if let ExtendedInput::Lease(length) = input {
                    tracing::info!(target: LEASE_TARGET, "leases last {}", format_duration(length));
                }
                router.send_to_roles(input);
            }
            UpkeepEffect::RolesIfIdle(input) => {
                let input = Arc::new(input);
                for role in &router.extended_roles {
                    role.try_send(ExtendedRoleInput(input.clone())).ok();
                }
            }
            UpkeepEffect::Leader(change) => {
                router.gateway.do_send(GatewayInput::Effects(vec![Effect::LeaderChanged(change)]));
            }
            UpkeepEffect::Paths(paths) => self.gateway.do_send(SetPaths(paths)),
            UpkeepEffect::RaiseFormat(version) => {
                tracing::info!(
                    target: UPGRADES_TARGET,
                    protocol = version.protocol(),
                    "the cluster has switched, and refuses earlier releases"
                );
                self.log.do_send(RaiseFormat(version));
            }
            UpkeepEffect::ReportHistory(peer) => {
                router.forks.forget_removed(peers);
                router.forks.send_report(peer, peers);
            }
            UpkeepEffect::Diverged(why) => tracing::error!(target: HASHES_TARGET, %why, "alarm"),
            UpkeepEffect::Blocked(true) => {
                tracing::error!(target: BLOCKED_TARGET, why = UpkeepStatus::BLOCKED, "alarm");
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
        self.measure(context);
        context.run_interval(Measurements::INTERVAL, Self::measure);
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
        let ForUpkeep::Input(input) = message else { return context.stop() };
        let is_link_up = matches!(input, UpkeepInput::LinkUp(_));
        self.input(input, context);
        if is_link_up {
            self.measure(context);
        }
    }
}
