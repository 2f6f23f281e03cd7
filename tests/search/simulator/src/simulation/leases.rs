//! Observes leader leases for the checker, and triggers leadership transfers.

use std::time::Duration;

use paxos_core::internal::Life;
use paxos_core::{
    AcceptorMessage, Ballot, Envelope, LocalMessage, Message, NodeId, ProposerMessage, Slot, Time,
};

use super::node::Running;
use super::situations::Situation;
use super::world::World;
use crate::checkers::memberships::member_id;

impl World<'_> {
    /// Records a request for a lease when its message is sent.
    pub(super) fn record_lease_request(&mut self, envelope: &Envelope) {
        match &envelope.message {
            Message::Acceptor(AcceptorMessage::Confirm { ballot, round }) => {
                if let Some(host) = self.hosts.get(&ballot.node) {
                    let clock = host.clock.time_at(self.now);
                    let chosen = self.agreement.next_slot();
                    self.leases.requested(*ballot, *round, clock, chosen);
                }
            }
            Message::Local(LocalMessage::Resigned { ballot, .. }) => self.leases.ended(*ballot),
            _ => {}
        }
    }

    /// Checks a granted lease when its message arrives.
    pub(super) fn check_granted_lease(
        &mut self,
        envelope: &Envelope,
        life: Life,
    ) -> Result<(), String> {
        let from = member_id(envelope.from, life);
        if let Message::Proposer(ProposerMessage::Promise(page)) = &envelope.message
            && page.next.is_none()
            && page.ballot.node == envelope.to
        {
            self.leases.promised(from, page.ballot);
        }
        let Message::Proposer(ProposerMessage::Confirmed { ballot, round, granted: true }) =
            envelope.message
        else {
            return Ok(());
        };
        // Excluded: overlapping leases with clocks beyond the drift bound, or with old disks.
        // Leases depend on that bound and on stored promises.
        let is_checked = self.plan.leases_hold() && !self.conditions.ignores_leases;
        if !is_checked || ballot.node != envelope.to {
            return Ok(());
        }
        let hosts = &self.hosts;
        let running = &self.running;
        let now = self.now;
        let clock_of = |ballot: Ballot| {
            let is_current = running.get(&ballot.node)?.incarnation() == ballot.incarnation;
            hosts.get(&ballot.node).filter(|_| is_current).map(|host| host.clock.time_at(now))
        };
        let memberships = self.agreement.memberships();
        let quorums_of = |node: NodeId, least: Slot| {
            let next = running.get(&node).and_then(Running::next).unwrap_or_default();
            (next >= least).then(|| memberships.quorums_at(next).clone())
        };
        self.leases.granted(from, ballot, round, clock_of, quorums_of)?;
        if self.leases.has_ignored_an_overlap() {
            self.situations.record(Situation::SecondLeaseLacksPromises);
        }
        Ok(())
    }

    /// Starts a leadership transfer to a random node, or to one that the leader chooses. Returns
    /// false if there is no leader.
    pub(super) fn transfer(&mut self) -> bool {
        let leads = |node: &NodeId| {
            let leader = self.running.get(node).and_then(|running| running.status().leader);
            leader.is_some_and(|ballot| ballot.node == *node)
        };
        let Some(leader) = self.replica_nodes.iter().copied().find(leads) else {
            if self.now >= Time(0).after(self.plan.fault_period) {
                self.situations.record(Situation::OverdueTransferFindsNoLeader);
            }
            return false;
        };
        let index = self.random.below(self.replica_nodes.len() as u64 + 1) as usize;
        let to = self.replica_nodes.get(index).copied();
        self.transfer_to(leader, to);
        true
    }

    pub(super) fn transfer_to(&mut self, leader: NodeId, to: Option<NodeId>) {
        let message = Message::Local(LocalMessage::Transfer { to });
        self.post(Duration::ZERO, Envelope { from: leader, to: leader, message });
    }

    /// Whether the node holds a lease by its own clock.
    pub(super) fn has_lease(&self, node: NodeId) -> bool {
        let clock = self.hosts.get(&node).map_or(Time(0), |host| host.clock.time_at(self.now));
        self.running.get(&node).is_some_and(|running| running.has_lease(clock))
    }
}
