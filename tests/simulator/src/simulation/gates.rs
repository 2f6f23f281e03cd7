//! Drives the production [`StoredGate`] of each replica in runs with failing commands, in the order
//! of the apply actor.

use std::sync::Arc;
use std::time::Duration;

use paxos_actors::internal::{HeldEffects, StoredGate};
use paxos_actors::log::DiskError;
use paxos_core::internal::{
    DropGate, DropMessage, DropOutput, DropStatus, GateDecision, GateOptions, SlotWait,
    apply_watched, drop_history, plan_drops,
};
use paxos_core::upkeep::UpkeepInput;
use paxos_core::{Effect, FrameworkVersion, NodeId, Slot, StateMachine, Value};

use super::events::Event;
use super::node::Running;
use super::old_disks::point_of;
use super::services::Services;
use super::state_machine::StateMachineTask;
use super::world::World;
use crate::checkers::drops::CompletedSlot;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// The gate of one process, and the tasks that wait at it.
#[derive(Debug)]
pub(super) struct GatedTasks {
    pub(super) stored: StoredGate,
    held: HeldEffects,
    program: u64,
    will_poll: bool,
    /// The wait that the upkeep knows.
    reported: Option<SlotWait>,
}

/// A timer of a gate.
#[derive(Clone, Copy, Debug)]
pub(super) enum GateTimer {
    Poll,
    Maintain,
}

/// Why a process ends within a slot.
enum SlotFailure {
    Command(u64),
    Disk(DiskError),
}

impl GatedTasks {
    /// Whether no task waits, and the gate has nothing to ask for.
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty() && !self.will_poll
    }

    /// Whether the gate cannot tell if an earlier run has completed the slot.
    pub(super) fn doubts(&self, slot: Slot) -> bool {
        self.stored.gate().note().doubtful_below.is_none_or(|end| slot < end)
    }
}

impl World<'_> {
    /// Opens the gate of a starting replica, and replays its log. The process may end in that.
    pub(super) fn start_gate(&mut self, node: NodeId) -> Result<(), String> {
        let Some(plan) = self.plan.failing_commands else { return Ok(()) };
        let consents = self.consents(node);
        let (Some(host), Some(running)) = (self.hosts.get_mut(&node), self.running.get_mut(&node))
        else {
            return Ok(());
        };
        let Some(next) = running.next() else { return Ok(()) };
        let mut options = GateOptions::new(node, running.incarnation());
        options.consents = consents;
        options.retry_after = plan.retry_after;
        let is_old = host.release < FrameworkVersion::V4;
        host.may_lack_note |= is_old;
        let disk = if is_old { None } else { self.bug.disk(node, &host.disk).for_replica() };
        let stored = StoredGate::open(disk, options)
            .map_err(|error| format!("recovery: {node} cannot open its gate: {error}"))?;
        running.gated = Some(GatedTasks {
            stored,
            held: HeldEffects::new(running.evicted_log()),
            program: self.defects.program,
            will_poll: false,
            reported: None,
        });
        let unapplied = running.unapplied();
        self.replication.started(node, next);
        self.schedule_gate(MAINTENANCE_INTERVAL, node, GateTimer::Maintain);
        self.pass_state_to_gate(node)?;
        for (slot, value) in unapplied {
            self.hold_task(node, StateMachineTask::Apply(slot, value))?;
        }
        self.run_held_tasks(node)
    }

    /// Adds a task to those that wait at the gate.
    pub(super) fn hold_task(&mut self, node: NodeId, task: StateMachineTask) -> Result<(), String> {
        if let StateMachineTask::Apply(slot, value) = &task {
            self.check_verdict(*slot, value)?;
            self.update_gate(node, |gate| gate.on_chosen(*slot, value))?;
        }
        if let Some(gated) = self.gated(node) {
            gated.held.push(match task {
                StateMachineTask::Apply(slot, value) => Effect::Apply { slot, value },
                StateMachineTask::Restore(next) => Effect::Restore { next },
            });
        }
        Ok(())
    }

    /// Runs tasks until the gate makes the replica wait, or the process ends.
    pub(super) fn run_held_tasks(&mut self, node: NodeId) -> Result<(), String> {
        while let Some(effect) = self.first_held(node)?
            && let Some(Running { gated: Some(gated), replica, .. }) = self.running.get_mut(&node)
        {
            match effect {
                Effect::Apply { slot, value } => {
                    match self.bug.admit(node, &mut gated.stored, replica) {
                        Ok(GateDecision::Wait) => {
                            gated.held.evict();
                            break;
                        }
                        Ok(decision) => {
                            gated.held.pop();
                            self.run_slot(node, slot, &value, decision)?;
                        }
                        Err(error) => self.stop_on_error(node, &error)?,
                    }
                }
                Effect::Restore { next } => {
                    gated.held.pop();
                    self.restore(node, next)?;
                }
                other => unreachable!("{other:?} is no task of the state machine"),
            }
        }
        self.poll_gate(node)
    }

    /// The replica continues with a stored or fetched state.
    pub(super) fn pass_state_to_gate(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        let next = running.replica.next();
        let drops = drop_history(&running.replica).places().to_vec();
        self.update_gate(node, |gate| gate.on_state(next, drops)).map(drop)
    }

    /// A replica misses the message if it is busy, or its mailbox is full.
    pub(super) fn deliver_to_gate(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: DropMessage,
    ) -> Result<(), String> {
        let is_mailbox_full = self.healed.is_none()
            && self.plan.failing_commands.is_some_and(|plan| plan.has_full_mailboxes)
            && self.defects.random.below(20) > 0;
        if is_mailbox_full || self.running[&to].busy {
            return Ok(());
        }
        self.trace(to, || format!("{from} sends {message:?}"));
        let answer = self.update_gate(to, |gate| gate.on_message(from, message))?;
        if let Some(answer) = answer.flatten() {
            self.send_to_upkeep(to, UpkeepInput::Drops(answer));
        }
        self.run_held_tasks(to)
    }

    pub(super) fn on_gate_timer(&mut self, node: NodeId, timer: GateTimer) -> Result<(), String> {
        match timer {
            _ if self.running[&node].busy => {
                self.schedule_gate(DropGate::POLL_INTERVAL, node, timer);
                Ok(())
            }
            GateTimer::Poll => {
                if let Some(gated) = self.gated(node) {
                    gated.will_poll = false;
                }
                self.poll_gate(node)
            }
            GateTimer::Maintain => {
                self.schedule_gate(MAINTENANCE_INTERVAL, node, timer);
                self.maintain_gate(node)
            }
        }
    }

    /// Continues what has waited for disk space.
    pub(super) fn maintain_gate(&mut self, node: NodeId) -> Result<(), String> {
        match self.gated(node).map(|gated| gated.stored.maintain()) {
            Some(Err(error)) => self.stop_on_error(node, &error),
            _ => self.run_held_tasks(node),
        }
    }

    /// The next task. It may come from the log, or be a fetched state that the learner has passed.
    fn first_held(&mut self, node: NodeId) -> Result<Option<Effect>, String> {
        let Some(Running { gated: Some(GatedTasks { held, .. }), restored, .. }) =
            self.running.get_mut(&node)
        else {
            return Ok(None);
        };
        if let Some(slots) = held.slots()
            && let Some((next, _)) = restored.range(..=slots.end).next_back()
        {
            self.counts.drops.passed_states += u64::from(held.skip_to(*next));
        }
        self.counts.drops.pages_from_disk += u64::from(held.needs_page());
        held.read_page().map_err(|error| format!("replication: {node}: {error}"))?;
        Ok(held.first().cloned())
    }

    /// Nothing panics at a failing command. The slot runs on without further notes, and then the
    /// process ends before it reveals anything.
    fn run_slot(
        &mut self,
        node: NodeId,
        slot: Slot,
        value: &Value,
        decision: GateDecision,
    ) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let Some(GatedTasks { stored, program, .. }) = &mut running.gated else { return Ok(()) };
        if !running.forks.admit_value(value) {
            return self.store_forks(node);
        }
        plan_drops(&mut running.replica, stored.gate().ledger().drops_in(slot, slot.next()));
        let before = point_of(&running.replica);
        let mut begun = None;
        let mut executed = Vec::new();
        let mut has_defect = false;
        let mut failure = None;
        let mut watch = |machine: &mut Services, index: Option<u32>| {
            // The growth of the sum shows which command has run.
            let sum = machine.query(());
            if let Some((index, earlier)) = begun
                && sum > earlier
            {
                let command = sum - earlier;
                executed.push(index);
                has_defect |= self.defects.contains(command);
                if self.defects.fails(command, node, *program) {
                    failure.get_or_insert(SlotFailure::Command(command));
                }
            }
            begun = index.map(|index| (index, sum));
            if failure.is_none() && decision == GateDecision::RunWatched {
                failure = stored.update(|gate| gate.on_command(index)).err().map(SlotFailure::Disk);
            }
        };
        let result = apply_watched(&mut running.replica, slot, value, &mut watch)
            .map_err(|error| error.to_string())?;
        match failure.or_else(|| self.bug.complete(stored, slot).err().map(SlotFailure::Disk)) {
            Some(SlotFailure::Command(command)) => {
                self.fail_in_command(node, slot, command);
                return Ok(());
            }
            Some(SlotFailure::Disk(error)) => return self.stop_on_error(node, &error),
            None => {}
        }
        let applied = running.record_applied(before, slot, value, result, self.bug);
        self.trace(node, || format!("completes {slot}"));
        if has_defect && !self.defects.checker.is_completed(slot) {
            self.on_defect_passed();
        }
        let result = &applied.result;
        let run = CompletedSlot { slot, value, result, executed: &executed, time: applied.time };
        self.defects.checker.completed(node, run)?;
        self.reveal(node, value, applied)
    }

    /// Polls the gate if it needs that and no timer will, and reports its wait.
    fn poll_gate(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let Some(gated) = &mut running.gated else { return Ok(()) };
        let now = self.hosts[&node].clock.time_at(self.now);
        let framework = running.replica.framework_version();
        if !gated.will_poll && gated.stored.gate().needs_polls(framework) {
            gated.will_poll = true;
            let has_leader = running.upkeep.status().leader.is_some();
            let outputs = self.update_gate(node, |gate| gate.poll(now, framework, has_leader))?;
            for output in outputs.unwrap_or_default() {
                self.send_to_upkeep(node, UpkeepInput::Drops(output));
            }
            self.schedule_gate(DropGate::POLL_INTERVAL, node, GateTimer::Poll);
        }
        let Some(gated) = self.gated(node) else { return Ok(()) };
        let wait = gated.stored.gate().wait(now);
        if wait != gated.reported {
            gated.reported.clone_from(&wait);
            self.trace(node, || format!("reports the wait {wait:?}"));
            let status = Arc::new(DropStatus { wait, ..DropStatus::default() });
            self.send_to_upkeep(node, UpkeepInput::Drops(DropOutput::Status(status)));
        }
        Ok(())
    }

    /// `None` if the node has no gate, or stops at a disk error.
    fn update_gate<T>(
        &mut self,
        node: NodeId,
        call: impl FnOnce(&mut DropGate) -> T,
    ) -> Result<Option<T>, String> {
        let updated = self.gated(node).map(|gated| gated.stored.update(call)).transpose();
        updated.or_else(|error| self.stop_on_error(node, &error).map(|()| None))
    }

    fn gated(&mut self, node: NodeId) -> Option<&mut GatedTasks> {
        self.running.get_mut(&node)?.gated.as_mut()
    }

    fn schedule_gate(&mut self, delay: Duration, node: NodeId, timer: GateTimer) {
        if let Some(running) = self.running.get(&node) {
            self.schedule(delay, Event::Gate(node, running.incarnation(), timer));
        }
    }
}
