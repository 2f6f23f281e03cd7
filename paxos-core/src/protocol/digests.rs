//! The hashes by which nodes compare their replicas.
//!
//! Replies and states are hashed through serde, not as bytes: only there can the order of a map be
//! ignored.
//!
//! The hash of values is part of the snapshot: different values show lost votes, so that alarm must
//! outlast a restart. The hash of replies is not: different replies show a bug, and a corrected
//! program must end that alarm.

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
    /// The first slot that is not applied.
    pub fn next(&self) -> Slot {
        self.next
    }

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
    /// The digest of a database before slot `next`, from the checksum and the hash of its export.
    pub fn of_export(next: Slot, checksum: u32, content: ContentHash) -> Self {
        StateDigest { next, bytes: checksum.into(), content: Some(content) }
    }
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
