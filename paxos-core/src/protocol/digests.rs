//! The hashes by which nodes compare their replicas.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::base::ids::Slot;
use crate::encoding::survey::ContentHash;

/// The running hashes of a replica: see `Replica::log_digest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogDigest {
    /// The first slot that is not applied.
    pub(crate) next: Slot,
    /// A hash of all values. It is part of each snapshot, so a difference stays visible.
    pub(crate) values: u64,
    /// A sum over the replies since the replica was restored. Only its increases are comparable.
    pub(crate) replies: ContentHash,
}

impl LogDigest {
    /// The hash of all values since the cluster has switched to version 2 of the framework.
    pub fn values(&self) -> u64 {
        self.values
    }
}

/// The hashes of a state: see `Replica::state_digest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StateDigest {
    /// The first slot that is not applied.
    pub(crate) next: Slot,
    pub(crate) bytes: u64,
    /// `None` if the service has its own encoding for snapshots.
    pub(crate) content: Option<ContentHash>,
}

impl StateDigest {
    /// The digest of a state before slot `next`, from a hash that all equal states have.
    pub fn of_hash(next: Slot, hash: u64) -> Self {
        StateDigest { next, bytes: hash, content: Some(ContentHash::of(hash)) }
    }
}

/// Whether two states are equal, except perhaps for the order of a map or a `HashSet`.
pub fn states_agree(one: StateDigest, other: StateDigest) -> bool {
    one.bytes == other.bytes || (one.content.is_some() && one.content == other.content)
}

/// The report of a [`DivergenceCheck`](crate::upkeep::divergence::DivergenceCheck) for its peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Digests {
    pub(crate) incarnation: u64,
    /// The replies and states of two programs are compared only if this number is equal.
    pub(crate) family: u64,
    /// Oldest first.
    pub(crate) log: VecDeque<LogDigest>,
    pub(crate) states: VecDeque<StateDigest>,
}
