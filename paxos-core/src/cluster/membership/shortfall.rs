//! What some of the members lack to run their cluster alone.

use thiserror::Error;

/// See [`Membership::shortfall`](super::Membership::shortfall).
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
