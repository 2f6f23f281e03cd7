//! What can still be done for nodes that have lost their data.

use std::collections::BTreeSet;

use paxos_core::internal::{ClusterEvidence, NodeCondition, Shortfall};
use paxos_core::{Membership, NodeId};

use crate::subcommands::quorums::node_list;

/// What `doctor` knows about the disks of a cluster. Those on other hosts count as intact.
pub(super) struct RemainingDisks<'a> {
    pub(super) membership: &'a Membership,
    pub(super) lost: BTreeSet<NodeId>,
    pub(super) running: BTreeSet<NodeId>,
    pub(super) has_leader: bool,
}

impl RemainingDisks<'_> {
    /// Takes the place of the general advice; `None` if a rejoin may work.
    pub(super) fn advice(&self) -> Option<String> {
        let mut evidence = ClusterEvidence::default();
        for node in self.membership.members.keys().filter(|node| !self.lost.contains(node)) {
            evidence.set_condition(*node, NodeCondition::Ready);
        }
        let shortfall = evidence.shortfall(self.membership)?;
        if self.has_leader && matches!(shortfall, Shortfall::Elections { .. }) {
            return Some("node needs `members replace` while the present leader runs".to_owned());
        }
        let replicas = self.membership.replicas().filter(|node| !self.lost.contains(node));
        let replicas: Vec<_> = replicas.collect();
        let source = if replicas.iter().any(|node| self.running.contains(node)) {
            "the copy that `backup --without-quorum` takes now".to_owned()
        } else if replicas.is_empty() {
            "what is left of a data directory with a state".to_owned()
        } else {
            format!("the data directory of {}", node_list(&replicas))
        };
        Some(format!(
            "remaining disks cannot run the cluster. Create a new one with `restore`, from a \
             backup or from {source}, whichever has the higher slot"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(lost: &[u64], running: &[u64]) -> Option<String> {
        let voters = (1..=3).map(|node| (NodeId(node), format!("h{node}:1")));
        let disks = RemainingDisks {
            membership: &Membership::of_voters(voters).unwrap(),
            lost: lost.iter().copied().map(NodeId).collect(),
            running: running.iter().copied().map(NodeId).collect(),
            has_leader: false,
        };
        disks.advice()
    }

    #[test]
    fn the_advice_names_only_a_source_that_is_left() {
        assert_eq!(advice(&[3], &[]), None);
        assert!(advice(&[2, 3], &[1]).unwrap().contains("--without-quorum"));
        assert!(advice(&[2, 3], &[]).unwrap().contains("directory of node 1"));
        assert!(advice(&[1, 2, 3], &[]).unwrap().contains("what is left"));
    }
}
