//! The state machine of a simulated node. It has its own thread: while it is busy, chosen values
//! wait, and the roles continue.

use std::time::Duration;

use paxos_core::{Applied, NodeId, Outcome, Rejection, Slot, Time, Value};

use super::client::Client;
use super::events::Event;
use super::planted_bug::Comparison;
use super::world::World;
use crate::checkers::ancestry::Point;
use crate::checkers::drops::is_dropped;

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

/// The result of a slot on one replica.
#[derive(Debug)]
pub(super) struct AppliedSlot {
    pub(super) slot: Slot,
    pub(super) result: Applied,
    /// The states before and after the slot.
    pub(super) states: (Point, Point),
    pub(super) time: Time,
    pub(super) date: Option<Duration>,
    /// The indexes of the outcomes that are stored replies to an idempotency key.
    pub(super) replayed: Vec<usize>,
}

impl World<'_> {
    /// Simulates a slow command or query in the state machine of a node. Returns false if the node
    /// does not run, has no state machine, or is already busy.
    pub(super) fn block_state_machine(&mut self, node: NodeId, duration: Duration) -> bool {
        let duration = self.random_duration(duration * 2);
        self.block_state_machine_for(node, duration)
    }

    /// The same for exactly this time.
    pub(super) fn block_state_machine_for(&mut self, node: NodeId, duration: Duration) -> bool {
        let running = self.running.get_mut(&node);
        let Some(running) = running.filter(|running| running.next().is_some() && !running.busy)
        else {
            return false;
        };
        running.busy = true;
        running.slow_calls += 1;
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
        let Some(running) = running.filter(|running| running.incarnation() == incarnation) else {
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
        // A process can fail at a command before or after its log has the slot as chosen.
        if self.plan.failing_commands.is_some() && self.defects.random.below(3) == 0 {
            let delay = self.defects.random.duration_below(self.plan.sync * 2);
            self.block_state_machine_for(node, delay);
        }
        match self.running.get_mut(&node) {
            Some(running) if running.busy => {
                running.queued_tasks.push(task);
                Ok(())
            }
            _ => self.run_task(node, task),
        }
    }

    /// Passes a slot that a node has applied to the checkers.
    pub(super) fn check_applied(
        &mut self,
        node: NodeId,
        value: &Value,
        applied: &AppliedSlot,
    ) -> Result<(), String> {
        let AppliedSlot { slot, result: Applied { outcomes, events, .. }, replayed, .. } = applied;
        if self.plan.late_faults.rolls_back_disks {
            self.ancestry.applied(node, value, applied.states.0, applied.states.1);
        }
        if !self.has_all_votes() {
            return Ok(());
        }
        if *slot == self.timeline.next() {
            self.count_lease_change(value);
            self.timeline.extend(value, self.agreement.memberships());
            self.timeline.announcements().check()?;
            // Excluded: the pace of time with drift, jumps or stopped clocks. The check has no
            // tolerance.
            if self.clocks_are_accurate() {
                self.timeline.check_pace(self.real_time())?;
            }
            if let Value::Commands(batch) = value {
                self.keys.applied(&batch.bytes, outcomes, replayed)?;
            }
        }
        if self.plan.late_faults.strands_batches
            && let Value::Commands(batch) = value
        {
            self.check_memos(node, *slot, &batch.bytes, outcomes)?;
        }
        if self.bug.comparison() != Comparison::ByNodes {
            self.watches.applied(*slot, events)?;
            self.compare_time(node, applied)?;
            self.check_applied_date(node, value, applied)?;
        }
        self.check_service_slot(*slot, value, (outcomes, events))?;
        self.check_lock_events(node, *slot, value, (outcomes, events))
    }

    pub(super) fn compare_live_state(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        let state = running.replica.snapshot();
        self.compare_state(node, running.replica.next(), &state)
    }

    /// Compares the state after every slot below `end` with those of other nodes.
    pub(super) fn compare_state(
        &mut self,
        node: NodeId,
        end: Slot,
        state: &[u8],
    ) -> Result<(), String> {
        if self.bug.comparison() != Comparison::ByNodes && self.has_all_votes() {
            self.replication.state(node, Slot(end.0 - 1), state)
        } else {
            Ok(())
        }
    }

    fn compare_time(&self, node: NodeId, applied: &AppliedSlot) -> Result<(), String> {
        let AppliedSlot { slot, time, date, .. } = *applied;
        let Some(expected) = self.timeline.after(slot) else {
            return Err(format!("replication: {node} applies {slot} after a gap"));
        };
        if time != expected.time {
            return Err(format!("time: {node} has {time} after {slot}, not {}", expected.time));
        }
        if date != expected.date {
            return Err(format!("date: {node} has {date:?} after {slot}, not {:?}", expected.date));
        }
        Ok(())
    }

    fn run_task(&mut self, node: NodeId, task: StateMachineTask) -> Result<(), String> {
        if self.plan.failing_commands.is_some() {
            self.hold_task(node, task)?;
            return self.run_held_tasks(node);
        }
        match task {
            StateMachineTask::Apply(slot, value) => self.apply(node, slot, &value),
            StateMachineTask::Restore(next) => self.restore(node, next),
        }
    }

    fn apply(&mut self, node: NodeId, slot: Slot, value: &Value) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if !running.forks.admit_value(value) {
            return self.store_forks(node);
        }
        let applied = running.apply(slot, value, self.bug).map_err(|error| error.to_string())?;
        self.reveal(node, value, applied)
    }

    /// Shows a completed slot to the checkers, the roles and the clients.
    pub(super) fn reveal(
        &mut self,
        node: NodeId,
        value: &Value,
        applied: AppliedSlot,
    ) -> Result<(), String> {
        let running = &self.running[&node];
        let slot = applied.slot;
        let framework = running.replica.framework_version();
        let lifetime = running.replica.key_limits().lifetime;
        self.report_applied_soon(node);
        self.check_applied(node, value, &applied)?;
        if slot.0.is_multiple_of(COMPARE_STATES_EVERY) {
            self.compare_live_state(node)?;
        }
        self.check_framework(slot, framework)?;
        // Nothing is known about expiries before the switch.
        let is_after_switch = slot <= self.frameworks.switch.plus(self.plan.membership.alpha);
        let may_have_expired = is_after_switch || applied.time >= Time(0).after(lifetime);
        self.snapshot_if_due(node)?;
        let delay = self.bug.blocks_roles_for(slot);
        self.block_roles(node, delay);
        self.report_deadline(node);
        self.answer_reads(node)?;
        let Applied { origin, outcomes, .. } = applied.result;
        let (Some(origin), [outcome, ..]) = (origin, outcomes.as_slice()) else { return Ok(()) };
        let (id, _) = Client::parse_ticket(origin.number);
        let client = self.clients.get(id);
        if origin.node != node || client.is_none_or(|client| client.ticket() != origin.number) {
            return Ok(());
        }
        if may_have_expired && outcomes.contains(&Outcome::Rejected(Rejection::Overtaken)) {
            self.on_refusal(node, origin.number);
            return Ok(());
        }
        if outcomes.len() > 1 || is_dropped(outcome) {
            return self.answer_batch(id, &outcomes);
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
