//! Runs a role as an actor: mailbox, `handle`, effects and one timer. It contains no protocol
//! rules.

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, SpawnHandle};
use paxos_core::{Effect, Envelope, ExtendedEffect, Input, Role, RoleKind, Time};

use crate::runtime::environment::NodeStep;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, GatewayInput, LogInput, RoleInput, SnapshotInput};
use crate::runtime::network::{ExtendedRoleInput, StoreLease};
use crate::runtime::router::SharedRouter;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::role";

/// The actor of one role.
pub struct RoleActor {
    kind: RoleKind,
    role: Box<dyn Role>,
    router: SharedRouter,
    timer: Option<(Time, SpawnHandle)>,
    effects: Vec<Effect>,
}

impl RoleActor {
    /// The actor of a role.
    pub fn new(kind: RoleKind, role: Box<dyn Role>, router: SharedRouter) -> Self {
        RoleActor { kind, role, router, timer: None, effects: Vec::new() }
    }

    /// Passes the effects that the role returned to the actors that perform them. Effects for the
    /// same actor are sent together.
    fn perform(&mut self) {
        let (mut sends, mut writes) = (Vec::<Envelope>::new(), Vec::new());
        let (mut for_state_machine, mut for_gateway) = (Vec::new(), Vec::new());
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send(envelope) => sends.push(envelope),
                Effect::Persist(persist) => writes.push(persist),
                Effect::Apply { .. } | Effect::Restore { .. } => for_state_machine.push(effect),
                Effect::ReadChunk { .. } | Effect::WriteChunk { .. } => {
                    self.router.send_to_snapshot_store(SnapshotInput::Effect(effect));
                }
                Effect::LeaderChanged(ref change) => {
                    self.router.observe(&NodeStep::LeaderChanged(change));
                    for_gateway.push(effect);
                }
                Effect::Proposed { .. } | Effect::Refuse { .. } | Effect::ReadReady { .. } => {
                    for_gateway.push(effect);
                }
                Effect::MembershipChanged(status) => self.router.update_membership(status),
                Effect::Alarm(why) => tracing::error!(target: LOG_TARGET, why, "alarm"),
            }
        }
        while let Some(effect) = self.role.poll_extended() {
            if let ExtendedEffect::StoreLease(length) = effect {
                self.router.network.log.do_send(StoreLease(length));
            }
        }
        self.router.dispatch(sends);
        if !writes.is_empty() {
            self.router.log.do_send(LogInput::Persist(writes));
        }
        if !for_state_machine.is_empty() {
            self.router.send_to_state_machine(ApplyInput::Effects(for_state_machine));
        }
        if !for_gateway.is_empty() {
            self.router.gateway.do_send(GatewayInput::Effects(for_gateway));
        }
    }

    /// Keeps one timer, which fires no later than the role's deadline. If it fires too early, it is
    /// set again, which is cheaper than moving it with every message.
    fn arm(&mut self, context: &mut Context<Self>) {
        let Some(deadline) = self.role.next_deadline() else { return };
        if let Some((armed, handle)) = self.timer {
            if armed <= deadline {
                return;
            }
            context.cancel_future(handle);
        }
        let delay = self.router.clock.until(deadline);
        let handle = context.run_later(delay, |actor, context| {
            actor.timer = None;
            let now = actor.router.clock.now();
            let due = actor.role.next_deadline().is_some_and(|deadline| deadline <= now);
            if due && !actor.router.clock.is_paused() {
                actor.role.handle(now, Input::Timeout, &mut actor.effects);
                actor.perform();
            }
            actor.arm(context);
        });
        self.timer = Some((deadline, handle));
    }
}

impl Actor for RoleActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(MAILBOX);
        self.arm(context);
    }
}

/// Message batches that may wait for a role. Beyond this limit, messages from peers are dropped.
pub const MAILBOX: usize = 1024;

impl Drop for RoleActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor(self.kind.name()));
    }
}

impl Handler<RoleInput> for RoleActor {
    type Result = ();

    fn handle(&mut self, input: RoleInput, context: &mut Context<Self>) {
        match input {
            RoleInput::Deliver(batch) => {
                for (from, message) in batch {
                    let now = self.router.clock.now();
                    self.role.handle(now, Input::Message(from, message), &mut self.effects);
                }
                self.perform();
                self.arm(context);
            }
            RoleInput::Describe(mut status, answer) => {
                self.role.describe(&mut status);
                // The request may have been dropped.
                answer.send(status).ok();
            }
            RoleInput::Shutdown => context.stop(),
        }
    }
}

impl Handler<ExtendedRoleInput> for RoleActor {
    type Result = ();

    fn handle(&mut self, ExtendedRoleInput(input): ExtendedRoleInput, context: &mut Context<Self>) {
        self.role.handle_extended(self.router.clock.now(), &input, &mut self.effects);
        self.perform();
        self.arm(context);
    }
}
