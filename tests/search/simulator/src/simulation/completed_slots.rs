//! Shows each slot that a replica has completed to the checkers and the clients.

use std::time::Duration;

use paxos_core::internal::{Applied, Outcome};
use paxos_core::{NodeId, Rejection, Slot, Time, Value};

use super::apply_host::CommandLog;
use super::client::Client;
use super::old_disks::point_of;
use super::planted_bug::Comparison;
use super::world::World;
use crate::checkers::ancestry::Point;
use crate::checkers::drops::{CompletedSlot, is_dropped};

/// The states of the replicas are compared once per this number of slots.
const COMPARE_STATES_EVERY: u64 = 16;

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
    /// A replica has just completed a slot. `before` is its state before that.
    pub(super) fn on_completed(
        &mut self,
        node: NodeId,
        before: Point,
        slot: Slot,
        value: &Value,
        result: Applied,
        commands: &CommandLog,
    ) -> Result<(), String> {
        let running = &self.running[&node];
        let is_starting = running.is_starting;
        if !is_starting && running.forks.has_stopped(node) {
            return Err(format!("ancestry: {node} applies {slot} after it has stopped at a fork"));
        }
        let replica = running.replica();
        let framework = replica.framework_version();
        let lifetime = replica.key_limits().lifetime;
        let applied = AppliedSlot {
            slot,
            result,
            states: (before, point_of(replica)),
            time: replica.time(),
            date: replica.date(),
            replayed: replica.replayed().to_vec(),
        };
        if self.plan.failing_commands.is_some() {
            self.check_drops(node, value, &applied, commands)?;
        }
        self.check_applied(node, value, &applied)?;
        if slot.0.is_multiple_of(COMPARE_STATES_EVERY) {
            self.compare_live_state(node)?;
        }
        self.check_framework(slot, framework)?;
        // The clients of an earlier process have lost their connections.
        if is_starting {
            return Ok(());
        }
        self.report_applied_soon(node);
        let delay = self.bug.blocks_roles_for(slot);
        self.block_roles(node, delay);
        // Nothing is known about expiries before the switch.
        let is_after_switch = slot <= self.frameworks.switch.plus(self.plan.membership.alpha);
        let may_have_expired = is_after_switch || applied.time >= Time(0).after(lifetime);
        self.answer_command(node, applied.result, may_have_expired)
    }

    fn check_drops(
        &mut self,
        node: NodeId,
        value: &Value,
        applied: &AppliedSlot,
        commands: &CommandLog,
    ) -> Result<(), String> {
        let AppliedSlot { slot, ref result, time, .. } = *applied;
        self.trace(node, || format!("completes {slot}"));
        if commands.has_defect && !self.defects.checker.is_completed(slot) {
            self.on_defect_passed();
        }
        let run = CompletedSlot { slot, value, result, executed: &commands.executed, time };
        self.defects.checker.completed(node, run)
    }

    /// Passes a slot that a node has applied to the checkers.
    fn check_applied(
        &mut self,
        node: NodeId,
        value: &Value,
        applied: &AppliedSlot,
    ) -> Result<(), String> {
        let AppliedSlot { slot, result: Applied { outcomes, events, .. }, replayed, .. } = applied;
        if self.plan.late_faults.rolls_back_disks {
            self.ancestry.applied(node, value, applied.states.0, applied.states.1)?;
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
            self.check_memos(node, &batch.bytes, outcomes)?;
        }
        if self.bug.comparison() != Comparison::ByNodes {
            self.watches.applied(*slot, events)?;
            self.compare_time(node, applied)?;
            self.check_applied_date(node, value, applied)?;
        }
        self.check_service_slot(*slot, value, (outcomes, events))?;
        self.check_lock_events(node, *slot, value, applied.date, (outcomes, events))
    }

    pub(super) fn compare_live_state(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        let state = running.replica().snapshot();
        self.compare_state(node, running.replica().next(), &state)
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

    /// Answers the client that waits at this node for the batch of a slot.
    fn answer_command(
        &mut self,
        node: NodeId,
        Applied { origin, outcomes, .. }: Applied,
        may_have_expired: bool,
    ) -> Result<(), String> {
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
