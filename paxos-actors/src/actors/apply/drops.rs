//! Connects the gate of the replica to the peers, the upkeep and the snapshot store.

use std::sync::Arc;

use actix::{AsyncContext, Context, Handler};
use paxos_core::internal::{DropGate, DropOutput, DropStatus};
use paxos_core::upkeep::UpkeepInput;

use super::ApplyActor;
use crate::runtime::messages::{AppliedDrops, DropInput};
use crate::runtime::service::ApplyError;

impl ApplyActor {
    /// Polls the gate if it needs that, and no timer will.
    pub(super) fn poll_gate(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        let framework = self.replica.framework_version();
        if !self.will_poll && self.runner.gate().needs_polls(framework) {
            let now = self.router.clock.now();
            let has_leader = self.router.upkeep.status().leader.is_some();
            for output in
                self.runner.stored().update(|gate| gate.poll(now, framework, has_leader))?
            {
                self.router.upkeep.send(UpkeepInput::Drops(output));
            }
            self.will_poll = true;
            context.run_later(DropGate::POLL_INTERVAL, |actor, context| {
                actor.will_poll = false;
                actor.guard(context, Self::poll_gate);
            });
        }
        if self.will_poll || self.drops.wait.is_some() {
            let wait = self.runner.gate().wait(self.router.clock.now());
            if wait != self.drops.wait {
                self.publish_drops(DropStatus { wait, ..DropStatus::clone(&self.drops) });
            }
        }
        let lacks_space = !self.held.is_empty() && self.runner.stored().lacks_space();
        if lacks_space != self.drops.lacks_space {
            self.publish_drops(DropStatus { lacks_space, ..DropStatus::clone(&self.drops) });
        }
        Ok(())
    }

    /// Invariant: the snapshot store knows a drop before it gets the value of its slot.
    pub(super) fn report_new_drops(&mut self) {
        let history = self.replica.drop_history();
        let count = history.places().len() as u64;
        if count == self.drops.count {
            return;
        }
        if let Some(state) = &self.router.actors.state {
            state.snapshot_drops.do_send(AppliedDrops(history.places().to_vec()));
        }
        let recent = history.recent().to_vec();
        self.publish_drops(DropStatus { count, recent, ..DropStatus::default() });
    }

    fn publish_drops(&mut self, status: DropStatus) {
        self.drops = Arc::new(status);
        self.router.upkeep.send(UpkeepInput::Drops(DropOutput::Status(self.drops.clone())));
    }
}

impl Handler<DropInput> for ApplyActor {
    type Result = ();

    fn handle(&mut self, input: DropInput, context: &mut Context<Self>) {
        match input {
            DropInput::Read(place, answer) => answer(self.runner.failed_command(place)),
            DropInput::Message(from, message) => self.on_message(0, context, |actor, context| {
                if let Some(answer) =
                    actor.runner.stored().update(|gate| gate.on_message(from, message))?
                {
                    actor.router.upkeep.send(UpkeepInput::Drops(answer));
                }
                actor.resume(context)
            }),
        }
    }
}
