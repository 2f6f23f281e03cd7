//! Membership changes: a simulated operator requests them, and nodes join and leave.

use std::time::Duration;

use paxos_core::internal::{MembershipError, MembershipStatus, Origin, Reconfigure};
use paxos_core::{
    Configurations, Envelope, LocalMessage, MemberRole, Membership, Message, NodeId, Proposal, Slot,
};

use super::clock::Clock;
use super::events::Event;
use super::faults::StopKind;
use super::host::Host;
use super::plan::FaultKind;
use super::situations::Situation;
use super::world::World;

/// Maximum number of members.
const MEMBERS_MAX: usize = 7;

/// Marks the tickets of the operator, so that they match no client.
const OPERATOR: u64 = 1 << 62;

impl World<'_> {
    /// The initial membership. Every disk is formatted with it.
    pub(super) fn genesis(&self) -> Configurations {
        Configurations::genesis(self.plan.membership.clone())
    }

    /// All memberships that are still in use or may take effect later.
    pub(super) fn active_memberships(&self) -> impl Iterator<Item = &Membership> {
        let memberships = self.agreement.memberships();
        let (newest, _) = memberships.newest();
        let proposed = self.proposed.iter().filter(move |(base, _)| base == newest);
        memberships.since(self.settled).chain(proposed.map(|(_, membership)| membership))
    }

    /// Whether a membership can make progress with only the nodes in `remaining`. They must contain
    /// a quorum of each phase, a possible leader and enough replicas of the earlier state. Also, no
    /// more replicas may be lost than the snapshots allow.
    pub(super) fn can_make_progress(&self, membership: &Membership, remaining: &[NodeId]) -> bool {
        let quorums = &membership.quorums;
        let replicas: Vec<_> =
            membership.replicas().filter(|node| remaining.contains(node)).collect();
        let lost = membership.replicas().count() - replicas.len();
        let bounded = membership.replicas_needed().is_none() || lost <= quorums.survivable_losses();
        quorums.is_phase1(remaining)
            && quorums.is_phase2(remaining)
            && membership.candidates().any(|node| remaining.contains(&node))
            && bounded
            && (membership.has_enough_snapshots(&replicas) || !self.plan.roles_change)
    }

    /// The operator requests a random membership change, if the cluster can still make progress
    /// afterwards. Returns false otherwise.
    pub(super) fn change_membership(&mut self) -> bool {
        let index = self.random.below(self.replica_nodes.len() as u64) as usize;
        let node = self.replica_nodes[index];
        let Some(membership_status) =
            self.running.get(&node).and_then(|running| running.membership_status.clone())
        else {
            return false;
        };
        let (base, newest) = membership_status.configurations.newest();
        let Ok(next) = self.draw_change(newest) else { return false };
        let mut remaining: Vec<_> =
            self.hosts.values().filter(|host| self.is_intact(host)).map(|host| host.me).collect();
        remaining.extend(next.members.keys().filter(|node| !self.hosts.contains_key(node)));
        // Excluded: a membership that cannot make progress, which no checker could tell from a
        // hang. Also more members: they add messages, but no other kind of quorum.
        if next.members.len() > MEMBERS_MAX || !self.can_make_progress(&next, &remaining) {
            return false;
        }
        self.request_membership(node, *base, next);
        true
    }

    /// The operator requests a new membership, derived from the one that applies from slot `base`.
    pub(super) fn request_membership(&mut self, node: NodeId, base: Slot, next: Membership) {
        self.request_change(node, base, next, "admin/ada".to_owned());
    }

    pub(super) fn request_change(
        &mut self,
        node: NodeId,
        base: Slot,
        next: Membership,
        by: String,
    ) {
        self.trace(node, || format!("receives a request for the membership {}", members(&next)));
        let number = OPERATOR | self.random.below(1 << 20);
        let incarnation = self.running.get(&node).map_or(0, |running| running.incarnation());
        let origin = Origin { node, incarnation, number };
        let membership = next.clone();
        let change = Reconfigure { base, membership, origin, by };
        self.proposed.push((base, next));
        let proposal = Proposal::Reconfigure(Box::new(change));
        self.replication.submitted(&proposal);
        let message = Message::Local(LocalMessage::Propose { ticket: number, proposal });
        self.post(Duration::ZERO, Envelope { from: node, to: node, message });
    }

    fn draw_change(&mut self, newest: &Membership) -> Result<Membership, MembershipError> {
        let members: Vec<_> = newest.members.keys().copied().collect();
        let node = members[self.random.below(members.len() as u64) as usize];
        let address = format!("{}:1", newest.next_id);
        let roles =
            [MemberRole::Voter, MemberRole::Voter, MemberRole::Learner, MemberRole::Witness];
        let role = roles[self.random.below(roles.len() as u64) as usize];
        match self.random.below(4) {
            0 => newest.added(role, address),
            1 => newest.without(node),
            2 => newest.added(role, address)?.without(node),
            // A witness stores no state, so it can only be removed.
            _ if newest.members[&node].role == MemberRole::Voter => {
                newest.with_role(node, MemberRole::Learner)
            }
            _ if newest.members[&node].role == MemberRole::Learner => {
                newest.with_role(node, MemberRole::Voter)
            }
            _ => newest.without(node),
        }
    }

    /// If a new membership was chosen, updates the checkers and starts the new nodes.
    pub(super) fn apply_chosen_membership(&mut self) {
        let counted = self.faults.counts.entry(FaultKind::MembershipChange).or_default();
        let memberships = self.agreement.memberships();
        if memberships.changes() as u64 == *counted {
            return;
        }
        *counted = memberships.changes() as u64;
        let (from, newest) = memberships.newest();
        let from = *from;
        let newest = newest.clone();
        self.leadership.add_quorums(newest.quorums.clone());
        self.snapshots.add_membership(from, newest.clone());
        let replica_nodes: Vec<_> = newest.replicas().collect();
        self.trace(NodeId(0), || format!("the membership becomes {}", members(&newest)));
        for (node, member) in &newest.members {
            if !self.hosts.contains_key(node) {
                let clock = Clock::draw(&mut self.random, self.plan.drift);
                let mut host = Host::new(*node, member.role, &self.plan, clock);
                // New machines get the new program.
                host.service_version = 1;
                self.hosts.insert(*node, host);
                let delay = self.random_duration(Duration::from_secs(1));
                self.schedule(delay, Event::Restart(*node));
            }
        }
        self.replica_nodes = replica_nodes;
    }

    /// A node reports a new membership, or that the newest one has settled. Removed nodes are then
    /// no longer needed, and in half of the cases the operator deletes their disks immediately.
    pub(super) fn on_membership_status(
        &mut self,
        node: NodeId,
        membership_status: MembershipStatus,
    ) -> Result<(), String> {
        // Excluded: checks of memberships, role changes and removals after old disks. The sides of
        // a fork can have different memberships, so the operator waits.
        if !self.has_all_votes() {
            return Ok(());
        }
        self.agreement.memberships().check_known(&membership_status.configurations)?;
        let (from, newest) = membership_status.configurations.newest().clone();
        let settled = membership_status.settled;
        self.check_service_version(node, &newest)?;
        if let Some(running) = self.running.get_mut(&node) {
            let roles_match = running.hosted.suits(node, &membership_status.configurations);
            let incarnation = running.incarnation();
            running.membership_status = Some(membership_status);
            if !roles_match {
                if !newest.quorums.contains(node) {
                    self.situations.record(Situation::FormerVoterNeedsAcceptor);
                }
                let delay = self.random_duration(Duration::from_millis(200));
                self.schedule(delay, Event::ChangeRoles(node, incarnation));
            }
        }
        if !settled {
            return Ok(());
        }
        self.trace(node, || {
            format!("reports that the membership {} has settled", members(&newest))
        });
        self.complete_rejoins(from);
        self.snapshots.settled(node, from, &newest)?;
        self.settled = self.settled.max(from);
        let erases_disks = self.random.below(2) == 0 || self.healed.is_some();
        if erases_disks && !self.conditions.keeps_removed_nodes {
            self.stop_removed_nodes();
        } else if newest.has_removed(node) {
            self.stop_removed_node(node);
        }
        Ok(())
    }

    /// The version of the service rises only when the programs of all members support it.
    fn check_service_version(&self, node: NodeId, newest: &Membership) -> Result<(), String> {
        let supported = self.hosts.get(&node).map_or(0, |host| host.service_version);
        if newest.members.contains_key(&node) && newest.service_version > supported {
            let runs = newest.service_version;
            return Err(format!("upgrades: {node} cannot run version {runs} of the service"));
        }
        Ok(())
    }

    /// Whether the newest membership has settled.
    pub(super) fn has_settled(&self) -> bool {
        let memberships = self.agreement.memberships();
        let is_lost = |node| self.hosts.get(node).is_some_and(|host| host.lost);
        let (from, newest) = memberships.newest();
        // Excluded: a change that leaves too few replicas, or follows the loss of a member. It
        // rightly waits for snapshots that no node can take.
        *from <= self.settled
            || !newest.can_have_enough_snapshots()
            || memberships
                .since(self.settled)
                .any(|membership| membership.members.keys().any(is_lost))
    }

    /// Whether the cluster runs the highest version of the service that all members support.
    pub(super) fn is_upgraded(&self) -> bool {
        let (from, newest) = self.agreement.memberships().newest();
        // Excluded: the upgrade while a member is lost or the membership cannot settle. The
        // leader waits for every node that is still needed.
        if *from > self.settled {
            return true;
        }
        let members = newest.members.keys().filter_map(|node| self.hosts.get(node));
        let supported = members.map(|host| if host.lost { 0 } else { host.service_version }).min();
        supported.is_none_or(|supported| newest.service_version >= supported)
    }

    /// The operator restarts every node that still runs the old program.
    pub(super) fn finish_upgrades(&mut self) {
        let newest = self.plan.last_service_version();
        let old = self.hosts.values().filter(|host| host.service_version < newest);
        let old: Vec<_> = old.map(|host| host.me).collect();
        old.into_iter().for_each(|node| self.stop(node, StopKind::Shutdown));
    }

    /// The operator stops every removed node that is no longer needed.
    pub(super) fn stop_removed_nodes(&mut self) {
        let (from, newest) = self.agreement.memberships().newest();
        if *from > self.settled {
            return;
        }
        // Excluded: a removed node that keeps running after the faults. If it knows only former
        // members, it never learns of its removal.
        let removed = self.hosts.keys().filter(|node| newest.has_removed(**node));
        let removed: Vec<_> = removed.copied().collect();
        removed.into_iter().for_each(|node| self.stop_removed_node(node));
    }

    /// Whether the receiver knows that the sender was removed. If so, it rejects the message, and
    /// the sender stops.
    pub(super) fn is_from_removed_node(&mut self, envelope: &Envelope) -> bool {
        let receiver =
            self.running.get(&envelope.to).and_then(|running| running.membership_status.as_ref());
        let Some(membership_status) =
            receiver.filter(|membership_status| membership_status.settled)
        else {
            return false;
        };
        let is_removed = membership_status.configurations.newest().1.has_removed(envelope.from);
        if is_removed && envelope.from != envelope.to {
            self.stop_removed_node(envelope.from);
        }
        is_removed
    }

    /// Stops a node permanently and discards its disk.
    fn stop_removed_node(&mut self, node: NodeId) {
        let Some(host) = self.hosts.get_mut(&node).filter(|host| !host.lost) else { return };
        host.lost = true;
        host.damaged = true;
        self.trace(node, || "was removed and is no longer needed".to_owned());
        self.stop(node, StopKind::Shutdown);
        self.snapshots.disk_lost(node);
    }
}

fn members(membership: &Membership) -> String {
    let members = membership.members.iter();
    let members: Vec<_> = members.map(|(node, member)| format!("{node} {}", member.role)).collect();
    members.join(", ")
}
