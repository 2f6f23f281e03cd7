//! Drives the production [`Applier`] of each replica, as the apply actor does. The state machine
//! has its own thread: while it is busy, its inputs wait, and the roles continue.

use std::time::Duration;

use paxos_actors::internal::{Applier, ApplyInput, ApplyOutput, ApplyStep, ApplyTimer, hash_copy};
use paxos_core::internal::{DropGate, DropMessage, DropOutput, UpkeepInput};
use paxos_core::{Effect, NodeId};

use super::apply_host::ReplicaOutput;
use super::events::Event;
use super::old_disks::point_of;
use super::world::World;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// A timer of the state machine of one process.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReplicaTimer {
    Applier(ApplyTimer),
    Maintain,
}

impl World<'_> {
    /// Replays the log of a starting replica. The process may end in that.
    pub(super) fn replay_log(&mut self, node: NodeId) -> Result<(), String> {
        self.run_steps(node)?;
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        running.is_starting = false;
        if !running.hosted.learns {
            return Ok(());
        }
        // The upkeep of a simulated node is older than the replay, so it needs these hashes.
        self.call_applier(node, |applier, host| {
            applier.report_applied(host);
            applier.connect(host);
            Ok(())
        })?;
        self.schedule_replica_timer(MAINTENANCE_INTERVAL, node, ReplicaTimer::Maintain);
        self.end_input(node)
    }

    /// Simulates a slow command or query in the state machine of a node. Returns false if the node
    /// does not run, has no state machine, or is already busy.
    pub(super) fn block_state_machine(&mut self, node: NodeId, duration: Duration) -> bool {
        let duration = self.random_duration(duration * 2);
        self.block_state_machine_for(node, duration)
    }

    /// Blocks the state machine of a node for exactly this time. Returns false if it cannot.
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
        running.mailbox_bytes = 0;
        let mut inputs = std::mem::take(&mut running.mailbox).into_iter();
        inputs.try_for_each(|input| self.handle_input(node, input))
    }

    /// Passes an effect of the learner to the state machine.
    pub(super) fn submit_effect(&mut self, node: NodeId, effect: Effect) -> Result<(), String> {
        // A process can fail at a command before or after its log has the slot as chosen.
        if self.plan.failing_commands.is_some() && self.defects.random.below(3) == 0 {
            let delay = self.defects.random.duration_below(self.plan.sync * 2);
            self.block_state_machine_for(node, delay);
        }
        self.send_to_state_machine(node, ApplyInput::Effects(vec![effect]))
    }

    /// Handles an input now, or queues it while the state machine is busy.
    pub(super) fn send_to_state_machine(
        &mut self,
        node: NodeId,
        input: ApplyInput,
    ) -> Result<(), String> {
        match self.running.get_mut(&node) {
            Some(running) if running.busy => {
                running.mailbox_bytes += input.size();
                running.mailbox.push(input);
                Ok(())
            }
            _ => self.handle_input(node, input),
        }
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
        let running = &self.running[&to];
        if is_mailbox_full || running.busy || !running.hosted.learns {
            return Ok(());
        }
        self.trace(to, || format!("{from} sends {message:?}"));
        self.call_applier(to, |applier, host| applier.on_drop_message(from, message, host))?;
        self.resume(to)
    }

    pub(super) fn on_replica_timer(
        &mut self,
        node: NodeId,
        timer: ReplicaTimer,
    ) -> Result<(), String> {
        match timer {
            _ if self.running[&node].busy => {
                self.schedule_replica_timer(DropGate::POLL_INTERVAL, node, timer);
                Ok(())
            }
            ReplicaTimer::Applier(timer) => {
                self.counts.drops.pages_from_disk += u64::from(timer == ApplyTimer::ReadPage);
                match self.call_applier(node, |applier, host| applier.on_timer(timer, host))? {
                    Some(true) => self.resume(node),
                    _ => self.perform_outputs(node),
                }
            }
            ReplicaTimer::Maintain => {
                self.schedule_replica_timer(MAINTENANCE_INTERVAL, node, timer);
                self.maintain_replica(node)
            }
        }
    }

    /// Continues what has waited for disk space.
    pub(super) fn maintain_replica(&mut self, node: NodeId) -> Result<(), String> {
        self.call_applier(node, |applier, host| applier.maintain(host))?;
        self.resume(node)
    }

    /// Handles what the applier of a node has sent.
    pub(super) fn perform_outputs(&mut self, node: NodeId) -> Result<(), String> {
        while let Some(running) = self.running.get_mut(&node)
            && let Some(output) = running.outputs.pop_front()
        {
            let output = match output {
                ReplicaOutput::Applier(output) => output,
                ReplicaOutput::SkippedBelow(slot) => {
                    running.skipped_below = slot;
                    continue;
                }
                ReplicaOutput::Snapshot(values, state) => {
                    self.schedule_snapshot(node, values, state)?;
                    continue;
                }
            };
            match output {
                ApplyOutput::Upkeep(input) => {
                    if let UpkeepInput::Drops(DropOutput::Status(status)) = &input {
                        self.trace(node, || format!("reports the wait {:?}", status.wait));
                    }
                    self.send_to_upkeep(node, input);
                }
                ApplyOutput::Drops(places) => running.drops_for_snapshots = places,
                ApplyOutput::HashState(copy) => {
                    let hash = hash_copy(&copy);
                    self.call_applier(node, |applier, host| {
                        applier.on_hashed(copy.next, hash, host)
                    })?;
                }
                ApplyOutput::Answering(_) | ApplyOutput::Results(_) => {}
                ApplyOutput::Answers { ticket, answers, .. } => {
                    self.answer_read(ticket, &answers)?
                }
                ApplyOutput::Timer(timer, delay) => {
                    self.schedule_replica_timer(delay, node, ReplicaTimer::Applier(timer));
                }
            }
        }
        Ok(())
    }

    fn handle_input(&mut self, node: NodeId, input: ApplyInput) -> Result<(), String> {
        match input {
            ApplyInput::Effects(effects) => {
                self.run_steps(node)?;
                for effect in effects {
                    if let (Effect::Restore { next }, Some(running)) =
                        (&effect, self.running.get_mut(&node))
                    {
                        running.learner_restored = Some(*next);
                    }
                    self.call_applier(node, |applier, host| applier.push(effect, host))?;
                    self.run_steps(node)?;
                }
                self.end_input(node)
            }
            ApplyInput::Query(request) => {
                self.call_applier(node, |applier, host| applier.query_anonymously(request, host))?;
                self.perform_outputs(node)
            }
            other => unreachable!("no simulated node sends {other:?}"),
        }
    }

    /// Tries the values that have waited.
    fn resume(&mut self, node: NodeId) -> Result<(), String> {
        match self.running.get(&node) {
            Some(running) if !running.applier.held().is_empty() => {
                self.handle_input(node, ApplyInput::Effects(Vec::new()))
            }
            _ => self.perform_outputs(node),
        }
    }

    /// Runs steps until the replica waits, or its process ends. The checkers see each one.
    fn run_steps(&mut self, node: NodeId) -> Result<(), String> {
        while let Some(running) = self.running.get(&node)
            && !running.applier.held().is_empty()
        {
            let before = point_of(running.replica());
            let is_starting = running.is_starting;
            let reads_page = is_starting && running.applier.held().needs_page();
            self.counts.drops.pages_from_disk += u64::from(reads_page);
            let take_step = if is_starting { Applier::replay } else { Applier::step };
            let stepped = self.call_applier(node, |applier, host| {
                host.bug.before_step(node, applier)?;
                let step = take_step(applier, host)?;
                host.bug.after_step(applier)?;
                Ok((step, std::mem::take(&mut host.commands)))
            })?;
            match stepped {
                None | Some((ApplyStep::Waits, _)) => break,
                Some((ApplyStep::Completed { slot, value, applied }, commands)) => {
                    self.on_completed(node, before, slot, &value, applied, &commands)?;
                }
                Some((ApplyStep::Restored(next), _)) => self.on_restored(node, before, next)?,
                Some((ApplyStep::Discarded, _)) => self.store_forks(node)?,
            }
            self.perform_outputs(node)?;
        }
        Ok(())
    }

    fn end_input(&mut self, node: NodeId) -> Result<(), String> {
        self.call_applier(node, |applier, host| {
            applier.settle(host);
            applier.save_if_due(host)?;
            applier.continue_waiting(host)
        })?;
        self.report_deadline(node);
        self.perform_outputs(node)
    }

    fn schedule_replica_timer(&mut self, delay: Duration, node: NodeId, timer: ReplicaTimer) {
        if let Some(running) = self.running.get(&node) {
            self.schedule(delay, Event::Replica(node, running.incarnation(), timer));
        }
    }
}
