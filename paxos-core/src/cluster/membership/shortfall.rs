//! What some of the members lack to run their cluster alone.

use thiserror::Error;

use super::Membership;
use crate::base::ids::NodeId;

/// See [`Membership::shortfall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Shortfall {
    /// The nodes are no phase 2 quorum.
    #[error("no quorum for commands ({votes} of the {needed} votes needed)")]
    Commands {
        /// Their weight.
        votes: u64,
        /// The weight of a quorum.
        needed: u64,
    },
    /// The nodes are no phase 1 quorum.
    #[error("no quorum for elections ({votes} of the {needed} votes needed)")]
    Elections {
        /// Their weight.
        votes: u64,
        /// The weight of a quorum.
        needed: u64,
    },
    /// None of the nodes can lead.
    #[error("no node that can lead")]
    Candidate,
}

impl Membership {
    /// The first thing that these nodes lack to elect a leader and to choose commands. Each node
    /// must occur once. Nodes that are not members count for nothing.
    pub fn shortfall(&self, nodes: &[NodeId]) -> Option<Shortfall> {
        let votes = self.quorums.weight(nodes);
        if !self.quorums.is_phase2(nodes) {
            Some(Shortfall::Commands { votes, needed: self.quorums.phase2() })
        } else if !self.quorums.is_phase1(nodes) {
            Some(Shortfall::Elections { votes, needed: self.quorums.phase1() })
        } else if !self.candidates().any(|node| nodes.contains(&node)) {
            Some(Shortfall::Candidate)
        } else {
            None
        }
    }
}
