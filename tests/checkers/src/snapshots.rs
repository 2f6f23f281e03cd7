//! The log is trimmed only after a snapshot is saved. A replica trims its log below a slot only if
//! a synced snapshot of its own covers all slots below it. A witness does so only if enough
//! replicas have such a snapshot: one replica in every phase 1 quorum. If some phase 1 quorum
//! contains no replica, the number of replicas must be greater than the number of acceptors that
//! can be lost.
//!
//! Only replicas in the membership that governs the last trimmed slot, or in a later one, count.
//! The disks of former members may be lost.
//!
//! A membership has settled only if enough of its replicas have snapshots of all earlier slots.
//! Once a later one has settled, the replicas of that one must have them instead.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::Record;
use paxos_core::{Membership, NodeId, Slot};

/// Checks stored snapshots and trimmed logs.
#[derive(Debug)]
pub struct Snapshots {
    /// Every membership so far, by the first slot that it governs.
    memberships: BTreeMap<Slot, Membership>,
    /// The newest membership that has settled, with its first slot.
    settled: Option<(Slot, Membership)>,
    /// Nodes with a lost disk.
    lost: BTreeSet<NodeId>,
    /// The first slot that the newest stored snapshot of each node does not cover.
    stored: BTreeMap<NodeId, Slot>,
    /// The same for former lives. A leader may have counted them before their loss.
    former: BTreeMap<NodeId, Slot>,
}

impl Snapshots {
    /// A checker for a cluster that starts with this membership.
    pub fn new(membership: Membership) -> Self {
        let memberships = BTreeMap::from([(Slot::FIRST, membership)]);
        Snapshots {
            memberships,
            settled: None,
            lost: BTreeSet::new(),
            stored: BTreeMap::new(),
            former: BTreeMap::new(),
        }
    }

    /// A new membership governs from this slot on.
    pub fn add_membership(&mut self, from: Slot, membership: Membership) {
        self.memberships.insert(from, membership);
    }

    /// The disk of a node is lost, including its snapshots.
    pub fn disk_lost(&mut self, node: NodeId) {
        self.lost.insert(node);
    }

    /// A node with a lost disk gets an empty one.
    pub fn rejoined(&mut self, node: NodeId) {
        let former = self.former.entry(node).or_default();
        *former = self.stored.remove(&node).unwrap_or_default().max(*former);
    }

    /// The rejoin of a node is complete, so its loss no longer counts.
    pub fn healed(&mut self, node: NodeId) {
        self.lost.remove(&node);
    }

    /// A node reports that the members of this membership have snapshots of all slots before it.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn settled(
        &mut self,
        node: NodeId,
        from: Slot,
        membership: &Membership,
    ) -> Result<(), String> {
        // A lagging node cannot know that a later membership has settled. Since then, the quorums
        // of the earlier one choose nothing, and its voters may have lost their snapshots for good.
        let later = self.settled.as_ref().filter(|(settled, _)| *settled > from);
        if self.is_covered(later.map_or(membership, |(_, later)| later), from) {
            if later.is_none() {
                self.settled = Some((from, membership.clone()));
            }
            return Ok(());
        }
        Err(format!(
            "snapshots: {node} reports that the slots before {from} are safe, but too few \
             snapshots cover them"
        ))
    }

    /// Whether a snapshot of all slots below survives as long as a phase 1 quorum survives.
    fn is_covered(&self, membership: &Membership, below: Slot) -> bool {
        let has_disk = |node: &NodeId| !self.lost.contains(node);
        let covers = |node: &NodeId| self.stored.get(node).is_some_and(|end| *end >= below);
        let replicas: Vec<_> = membership.replicas().collect();
        let covered: Vec<_> = replicas.iter().copied().filter(covers).filter(has_disk).collect();
        let quorums = subsets(&membership.quorums.acceptors().collect::<Vec<_>>())
            .filter(|acceptors| membership.quorums.is_phase1(acceptors))
            .collect::<Vec<_>>();
        // Excluded: quorums with a lost disk. They can no longer choose a value.
        let possible: Vec<_> =
            quorums.iter().filter(|quorum| quorum.iter().all(has_disk)).collect();
        let intersects =
            |quorum: &Vec<NodeId>, nodes: &[NodeId]| quorum.iter().any(|node| nodes.contains(node));
        let smallest = quorums.iter().map(Vec::len).min().unwrap_or_default();
        let losses = membership.quorums.acceptors().count() - smallest;
        let lost = replicas.iter().filter(|node| !has_disk(node)).count();
        let did_cover = |node: &NodeId| self.former.get(node).is_some_and(|end| *end >= below);
        let saved = replicas.iter().filter(|node| covers(node) || did_cover(node)).count() as u64;
        saved >= membership.snapshot_replicas
            && if quorums.iter().all(|quorum| intersects(quorum, &replicas)) {
                possible.iter().all(|quorum| intersects(quorum, &covered))
            } else {
                // Excluded: lost replicas need no snapshot. Each uses up a tolerated loss.
                covered.len() + lost > losses
            }
    }

    /// A node has synced a snapshot of every slot below `end`.
    pub fn stored(&mut self, node: NodeId, end: Slot) {
        let known = self.stored.entry(node).or_default();
        *known = end.max(*known);
    }

    /// Whether a node has a newer snapshot than every other node.
    pub fn is_ahead_of_all(&self, node: NodeId) -> bool {
        let Some(own) = self.stored.get(&node) else { return false };
        self.stored.iter().all(|(other, end)| *other == node || end < own)
    }

    /// A node has synced a record.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn synced(&self, node: NodeId, record: &Record) -> Result<(), String> {
        match record {
            Record::Trimmed(below) | Record::Head { trimmed: below, .. } => {
                self.trimmed(node, *below)
            }
            _ => Ok(()),
        }
    }

    /// A node has trimmed its log.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn trimmed(&self, node: NodeId, below: Slot) -> Result<(), String> {
        if below <= Slot::FIRST {
            return Ok(());
        }
        let is_replica = |membership: &Membership| {
            membership.members.get(&node).is_some_and(|member| member.role.learns())
        };
        let last = Slot(below.0 - 1);
        let governing = self.memberships.range(..=last).next_back().map_or(last, |(from, _)| *from);
        let enough = if self.memberships.values().any(is_replica) {
            self.stored.get(&node).is_some_and(|end| *end >= below)
        } else {
            self.memberships
                .range(governing..)
                .any(|(_, membership)| self.is_covered(membership, below))
        };
        enough.then_some(()).ok_or_else(|| {
            format!(
                "snapshots: {node} trims its log below {below}, and too few members from \
                 {governing} on have a snapshot of that: {:?}, lost: {:?}",
                self.stored, self.lost
            )
        })
    }
}

/// All subsets of these nodes.
fn subsets(nodes: &[NodeId]) -> impl Iterator<Item = Vec<NodeId>> + '_ {
    (0..1u64 << nodes.len()).map(move |set| {
        let chosen = nodes.iter().enumerate().filter(|(place, _)| set >> place & 1 == 1);
        chosen.map(|(_, node)| *node).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::{Member, MemberRole};

    #[test]
    fn a_log_trimmed_too_early_is_detected() {
        let voters = (1..=3).map(|id| (NodeId(id), String::new()));
        let mut membership = Membership::of_voters(voters).unwrap();
        if let Some(member) = membership.members.get_mut(&NodeId(3)) {
            member.role = MemberRole::Witness;
        }
        membership.snapshot_replicas = 2;
        let mut checker = Snapshots::new(membership);
        checker.stored(NodeId(1), Slot(9));
        assert!(checker.trimmed(NodeId(1), Slot(9)).is_ok());
        assert!(checker.trimmed(NodeId(1), Slot(10)).is_err());
        assert!(checker.trimmed(NodeId(2), Slot(2)).is_err());
        assert!(checker.synced(NodeId(3), &Record::Trimmed(Slot(9))).is_err());
        let require = |checker: &mut Snapshots, replicas| {
            let genesis = checker.memberships.get_mut(&Slot::FIRST).unwrap();
            genesis.snapshot_replicas = replicas;
            genesis.clone()
        };
        require(&mut checker, 1);
        assert!(checker.trimmed(NodeId(3), Slot(9)).is_err(), "nodes 2 and 3 are a quorum");
        let genesis = require(&mut checker, 2);
        checker.stored(NodeId(2), Slot(12));
        assert!(checker.synced(NodeId(3), &Record::Trimmed(Slot(9))).is_ok());
        assert!(checker.trimmed(NodeId(3), Slot(10)).is_err());
        let newest = genesis.without(NodeId(1)).unwrap();
        assert!(checker.settled(NodeId(2), Slot(12), &newest).is_err(), "one replica is not two");
        let newest = Membership { snapshot_replicas: 1, ..newest };
        assert!(checker.settled(NodeId(2), Slot(12), &newest).is_ok());
        assert!(checker.settled(NodeId(2), Slot(13), &newest).is_err());
    }

    #[test]
    fn clus12_former_members_and_lost_disks_do_not_count() {
        let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
        let first = Membership::of_voters(voters).unwrap();
        let first = first.added(MemberRole::Witness, "n4:1".to_owned()).unwrap();
        let next = first.without(NodeId(1)).unwrap().without(NodeId(2)).unwrap();
        let next = next.added(MemberRole::Voter, "n5:1".to_owned()).unwrap();
        let mut checker = Snapshots::new(first);
        checker.add_membership(Slot(20), next);
        for node in [1, 2, 3] {
            checker.stored(NodeId(node), Slot(40));
        }
        assert!(checker.trimmed(NodeId(4), Slot(20)).is_ok());
        assert!(checker.trimmed(NodeId(4), Slot(21)).is_err(), "nodes 4 and 5 are a quorum");
        checker.disk_lost(NodeId(3));
        assert!(checker.trimmed(NodeId(4), Slot(20)).is_ok(), "nodes 1 and 2 have it");
        checker.disk_lost(NodeId(2));
        assert!(checker.trimmed(NodeId(4), Slot(20)).is_ok(), "no quorum is left without node 1");
        checker.stored(NodeId(5), Slot(40));
        assert!(checker.trimmed(NodeId(4), Slot(21)).is_ok());
    }

    #[test]
    fn a_late_report_is_checked_against_the_newest_settled_membership() {
        let voters = (1..=2).map(|id| (NodeId(id), format!("n{id}:1")));
        let first = Membership::of_voters(voters).unwrap();
        let first = first.added(MemberRole::Witness, "n3:1".to_owned()).unwrap();
        let next = first.without(NodeId(1)).unwrap();
        let mut checker = Snapshots::new(first.clone());
        checker.add_membership(Slot(20), next.clone());
        checker.stored(NodeId(2), Slot(20));
        let late_report = |checker: &mut Snapshots| checker.settled(NodeId(2), Slot(10), &first);
        assert!(late_report(&mut checker).is_err(), "nodes 1 and 3 are still a quorum");
        assert!(checker.settled(NodeId(2), Slot(20), &next).is_ok());
        assert!(late_report(&mut checker).is_ok());
        checker.rejoined(NodeId(2));
        checker.stored(NodeId(1), Slot(20));
        assert!(late_report(&mut checker).is_err(), "no present member has the slots");
    }

    #[test]
    fn without_voting_replicas_more_snapshots_than_possible_losses_are_needed() {
        let nodes = (1..=5).map(|id| (NodeId(id), String::new()));
        let mut membership = Membership::of_voters(nodes.clone()).unwrap();
        for (node, address) in nodes {
            let role = MemberRole::Witness;
            membership.members.insert(node, Member { role, address });
            let node = NodeId(node.0 + 5);
            membership
                .members
                .insert(node, Member { role: MemberRole::Learner, address: String::new() });
        }
        let mut checker = Snapshots::new(membership);
        for (node, is_enough) in [(6, false), (8, false), (9, true)] {
            checker.stored(NodeId(node), Slot(9));
            assert_eq!(checker.trimmed(NodeId(1), Slot(9)).is_ok(), is_enough, "node {node}");
        }
        assert!(checker.trimmed(NodeId(7), Slot(2)).is_err(), "a replica needs its own snapshot");
    }
}
