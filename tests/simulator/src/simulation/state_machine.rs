//! The state machine of a simulated node. It has its own thread: while it is busy, chosen values
//! wait, and the roles continue.

use std::time::Duration;

use paxos_core::{Applied, NodeId, Outcome, Slot, Value};

use super::client::Client;
use super::events::Event;
use super::world::World;

/// The states of the replicas are compared once per this number of slots.
const COMPARE_STATES_EVERY: u64 = 16;

/// A task of the state machine.
#[derive(Debug)]
pub(super) enum StateMachineTask {
    /// Apply the value of a slot.
    Apply(Slot, Value),
    /// Continue from the snapshot that covers every slot below this one.
    Restore(Slot),
}

impl World<'_> {
    /// Simulates a slow command or query in the state machine of a node. Returns false if the node
    /// does not run, has no state machine, or is already busy.
    pub(super) fn block_state_machine(&mut self, node: NodeId, duration: Duration) -> bool {
        let duration = self.random_duration(duration * 2);
        let running = self.running.get_mut(&node);
        let Some(running) = running.filter(|it| it.next().is_some() && !it.busy) else {
            return false;
        };
        running.busy = true;
        let incarnation = running.incarnation();
        self.schedule(duration, Event::StateMachineIdle(node, incarnation));
        true
    }

    pub(super) fn on_state_machine_idle(
        &mut self,
        node: NodeId,
        incarnation: u64,
    ) -> Result<(), String> {
        let running = self.running.get_mut(&node);
        let Some(running) = running.filter(|it| it.incarnation() == incarnation) else {
            return Ok(());
        };
        running.busy = false;
        for task in std::mem::take(&mut running.queued_tasks) {
            self.run_task(node, task)?;
        }
        self.answer_reads(node)
    }

    /// Passes a task to the state machine, or queues it while the state machine is busy.
    pub(super) fn submit_task(
        &mut self,
        node: NodeId,
        task: StateMachineTask,
    ) -> Result<(), String> {
        match self.running.get_mut(&node) {
            Some(running) if running.busy => {
                running.queued_tasks.push(task);
                Ok(())
            }
            _ => self.run_task(node, task),
        }
    }

    fn run_task(&mut self, node: NodeId, task: StateMachineTask) -> Result<(), String> {
        match task {
            StateMachineTask::Apply(slot, value) => self.apply(node, slot, &value),
            StateMachineTask::Restore(next) => self.restore(node, next),
        }
    }

    fn apply(&mut self, node: NodeId, slot: Slot, value: &Value) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let Applied { origin, outcomes, events } = self
            .bug
            .apply(node, &mut running.replica, slot, value)
            .map_err(|error| error.to_string())?;
        running.snapshot_schedule.add(slot, value, running.replica.configurations());
        self.watches.applied(slot, &events)?;
        running.recent_events.add(slot, &events);
        let framework = running.replica.framework_version();
        let is_due = running.is_snapshot_due();
        if is_due || slot.0.is_multiple_of(COMPARE_STATES_EVERY) {
            self.replication.state(node, slot, &running.replica.snapshot())?;
        }
        self.check_framework(slot, framework)?;
        if is_due {
            self.schedule_snapshot(node);
        }
        let delay = self.bug.blocks_roles_for(slot);
        self.block_roles(node, delay);
        self.report_deadline(node);
        self.answer_reads(node)?;
        self.check_lock_events(node, slot, value, (&outcomes, &events))?;
        let (Some(origin), [outcome]) = (origin, outcomes.as_slice()) else { return Ok(()) };
        let (id, _) = Client::parse_ticket(origin.number);
        let client = self.clients.get(id);
        if origin.node != node || client.is_none_or(|it| it.ticket() != origin.number) {
            return Ok(());
        }
        let value = match outcome {
            Outcome::Opened(session) => session.0,
            Outcome::Replied(reply) => postcard::from_bytes(reply)
                .map_err(|error| format!("answers: invalid reply: {error}"))?,
            other => return Err(format!("answers: client {id} was answered {other:?}")),
        };
        self.answer(id, value)
    }
}
