//! Reports the timers of the service to the proposer, and observes the leader for their checker.

use paxos_core::{
    AcceptorMessage, Envelope, LocalMessage, Message, NodeId, StateMachine, Time, Value,
};

use super::world::World;
use crate::checkers::timers::{IdleLeader, Timers, WAIT_MAX};

/// What the proposer of a process was told about timers.
#[derive(Debug, Default)]
pub(super) struct ServiceTimers {
    /// Whether the last report had to ask for a batch in every second.
    ticks: bool,
    /// The reports of chosen slots and deadlines that have not reached the proposer.
    in_transit: u64,
    /// The end of the last pause for a leadership transfer, by the clock of the node.
    paused_until: Time,
    checker: Timers,
}

impl ServiceTimers {
    pub(super) fn on_post(&mut self, message: &Message) {
        self.in_transit += u64::from(is_report(message));
        if let Message::Local(LocalMessage::PauseProposals { until, .. }) = message {
            self.paused_until = self.paused_until.max(*until);
        }
    }

    pub(super) fn on_delivery(&mut self, message: &Message) {
        self.in_transit -= u64::from(is_report(message));
    }
}

fn is_report(message: &Message) -> bool {
    use LocalMessage::{Advanced, ServiceDeadline};
    matches!(message, Message::Local(Advanced { .. } | ServiceDeadline { .. }))
}

impl World<'_> {
    /// Reports the next deadline of the replica to the proposer, if it changed.
    pub(super) fn report_deadline(&mut self, node: NodeId) {
        if let Some(due) = self.new_deadline(node) {
            self.send_local(node, due);
        }
    }

    /// Ticks continue when a full disk has space again.
    pub(super) fn resume_ticks(&mut self, node: NodeId) {
        if self
            .running
            .get(&node)
            .is_some_and(|running| !running.service_timers.ticks && !running.busy)
        {
            self.report_deadline(node);
        }
    }

    /// The proposer of a node has handled a timeout.
    pub(super) fn check_idle_leader(&mut self, node: NodeId) -> Result<(), String> {
        let now = self.hosts[&node].clock.time_at(self.now);
        match self.idle_leader(node, now).zip(self.running.get_mut(&node)) {
            Some((leader, running)) => running.service_timers.checker.idle(now, leader),
            None => Ok(()),
        }
    }

    /// A role sends a message to its own node. A leader does that with each proposal.
    pub(super) fn check_stamp(&mut self, envelope: &Envelope) -> Result<(), String> {
        if let Message::Acceptor(AcceptorMessage::Accept { slot, value, .. }) = &envelope.message
            && let Value::Commands(batch) = value
            && let Some(running) = self.running.get_mut(&envelope.from)
        {
            let now = self.hosts[&envelope.from].clock.time_at(self.now);
            running.service_timers.checker.proposed(now, *slot, batch)?;
            self.replication.stamped(envelope.from, now, batch);
        }
        Ok(())
    }

    fn new_deadline(&mut self, node: NodeId) -> Option<LocalMessage> {
        let running = self.running.get_mut(&node).filter(|_| self.plan.service_timers)?;
        running.service_timers.ticks = running.has_extensions && !running.full;
        if running.service_timers.ticks {
            self.bug.report_deadline_or_tick(running.replica_mut())
        } else {
            running.replica_mut().report_deadline()
        }
    }

    /// `None` if the service has no timer, or if anything may keep the node from proposing.
    fn idle_leader(&self, node: NodeId, now: Time) -> Option<IdleLeader> {
        let running = self.running.get(&node).filter(|running| running.service_timers.ticks)?;
        let ServiceTimers { in_transit, paused_until, .. } = running.service_timers;
        let deadline = running.replica().machine().next_deadline()?;
        let next = running.replica().next();
        let moment = self.timeline.last();
        let (last_slot, ballot) = moment.last_batch;
        // Its own batch under the newest membership proves that it has all promises that it needs.
        let has_promises = running.leads_under() == Some(ballot)
            && *self.agreement.memberships().newest().0 <= last_slot;
        let is_current = next == self.agreement.next_slot() && in_transit == 0;
        // Excluded: the delay of timers at a leader that is busy, paused or behind. It may be
        // unable to propose.
        let is_idle = has_promises && is_current && now >= paused_until && running.in_flight() == 0;
        let interval = self.plan.settings.proposer.empty_batch_interval;
        let wait_max = deadline.since(moment.time).min(WAIT_MAX).max(interval);
        is_idle.then_some(IdleLeader { ballot, next, stamp: moment.stamp, wait_max })
    }
}
