//! Which nodes a cluster can lose.

use std::cmp::Reverse;

use paxos_core::membership::Shortfall;
use paxos_core::{Membership, NodeId, RoleKind};
use thiserror::Error;

use super::{ClusterHealth, has_small_mtu};
use crate::wire::finding::Severity;

/// Why nodes cannot be stopped now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StopRisk {
    /// The cluster does not work even with them.
    #[error("the cluster has no leader")]
    NoLeader,
    /// The quorums of the previous membership may still be needed.
    #[error("a change of the membership is not complete")]
    Changing,
    /// The other nodes could not continue alone.
    #[error("the other nodes that work and are up to date have {0}")]
    Shortfall(Shortfall),
}

impl ClusterHealth {
    /// Checks that the other nodes could elect a leader and choose commands at once.
    ///
    /// # Errors
    /// Why they could not.
    pub fn check_without(&self, stopped: &[NodeId]) -> Result<(), StopRisk> {
        let membership = self.working_membership()?;
        let nodes = self.reliable_without(membership, stopped);
        let no_candidate = !nodes.iter().any(|node| self.can_lead(*node));
        let shortfall =
            membership.shortfall(&nodes).or(no_candidate.then_some(Shortfall::Candidate));
        shortfall.map_or(Ok(()), |shortfall| Err(StopRisk::Shortfall(shortfall)))
    }

    /// How many further nodes may fail, whichever they are.
    pub fn survivable_failures(&self) -> usize {
        let Ok(membership) = self.working_membership() else { return 0 };
        let mut nodes = self.reliable_without(membership, &[]);
        // The worst failures are those of all candidates, or those of the heaviest nodes.
        let candidates = nodes.iter().filter(|node| self.can_lead(**node)).count();
        nodes.sort_by_key(|node| Reverse(membership.quorums.weight([node])));
        (1..candidates).take_while(|lost| membership.shortfall(&nodes[*lost..]).is_none()).count()
    }

    fn working_membership(&self) -> Result<&Membership, StopRisk> {
        let members = self.status.leader.and(self.members.as_ref()).ok_or(StopRisk::NoLeader)?;
        members.settled.then_some(&members.membership).ok_or(StopRisk::Changing)
    }

    /// Members that vote or lead, and that work together whichever of them leads.
    fn reliable_without(&self, membership: &Membership, stopped: &[NodeId]) -> Vec<NodeId> {
        let takes_part = |node: &NodeId| match membership.quorums.contains(*node) {
            // A promoted node votes only after its restart.
            true => self.hosts(*node, RoleKind::Acceptor),
            false => self.can_lead(*node),
        };
        let mut nodes: Vec<_> = membership.members.keys().copied().filter(takes_part).collect();
        let severe = || self.findings.iter().filter(|it| it.severity >= Severity::Unreliable);
        nodes.retain(|node| !stopped.contains(node) && severe().all(|it| it.node != Some(*node)));
        // Of two nodes that do not hear each other, only one counts.
        loop {
            let gaps = |node| nodes.iter().filter(|peer| self.are_apart(node, **peer)).count();
            let rank = |node: &NodeId| (gaps(*node), Reverse(membership.quorums.weight([node])));
            match nodes.iter().copied().max_by_key(rank).filter(|node| gaps(*node) > 0) {
                Some(worst) => nodes.retain(|node| *node != worst),
                None => return nodes,
            }
        }
    }

    /// Nodes that cannot lead need no link to each other.
    fn are_apart(&self, one: NodeId, other: NodeId) -> bool {
        let hears = |node, peer| {
            self.report(node).is_some_and(|it| {
                it.status.reached.contains(&peer) && !it.links.get(&peer).is_some_and(has_small_mtu)
            })
        };
        (self.can_lead(one) || self.can_lead(other)) && !(hears(one, other) && hears(other, one))
    }
}
