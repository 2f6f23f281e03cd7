//! What replicas report about their live states, so that one that differs can stop serving.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, Slot};
use crate::encoding::survey::ContentHash;
use crate::protocol::digests::LogDigest;
use crate::protocol::results::StateHash;

/// The hash of a state that has served clients. A snapshot that a replay has built does not count,
/// because it can blame the only correct replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LiveDigest {
    /// The first slot that the state has not applied.
    pub(crate) next: Slot,
    values: u64,
    hash: StateHash,
}

/// The proof that a replica differs from others. It lasts until a later comparison agrees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OpenDifference {
    /// The first slot that the compared states had not applied.
    pub next: Slot,
    /// Whether another state has prevailed. If not, nothing shows which one is right.
    pub is_outvoted: bool,
}

/// An operator's order that all replicas take the state of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct KeepOrder {
    /// Only states that have applied this slot count. A later order has a later slot.
    pub(crate) from: Slot,
    /// A snapshot of the node that covers all slots below this one has its live state.
    pub(crate) snapshot_end: Option<Slot>,
}

/// What a replica sends to the other replicas every second.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StateReport {
    /// Two states can be compared only if this hash of the version and the types is equal.
    pub(crate) program: u64,
    /// The run of the node, and the slot with which it has recovered or fetched its state.
    pub(crate) origin: (u64, Slot),
    /// Oldest first.
    pub(crate) digests: VecDeque<LiveDigest>,
    pub(crate) difference: Option<OpenDifference>,
    /// The replica asks the leader for a comparison in this slot or a later one.
    pub(crate) wanted_from: Option<Slot>,
    /// Set while an operator keeps the state of this replica.
    pub(crate) order: Option<KeepOrder>,
    /// The replica waits before this slot until it has fetched the kept state.
    pub(crate) paused_at: Option<Slot>,
    /// The last order that it has completed, with the node of that order.
    pub(crate) obeyed: Option<(Slot, NodeId)>,
    /// Its next start has the live state of all slots below this one.
    pub(crate) saved: Slot,
}

/// How far a replica is with an order to take the state of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeepProgress {
    /// It has not compared its present state yet.
    Comparing,
    /// It fetches the kept state.
    Copying,
    /// It has the kept state and serves, but a restart may still lose that state.
    Saving,
    /// It has saved the kept state, and serves.
    Agrees,
    /// It has had the kept state, and later slots have made the replicas differ again.
    DiffersAgain,
    /// Its program has another version or other types, or it has applied other values.
    Incomparable,
    /// It sends no reports.
    Silent,
}

impl KeepProgress {
    /// Whether the replica still works on the order.
    pub fn is_busy(self) -> bool {
        matches!(self, Self::Comparing | Self::Copying | Self::Saving)
    }
}

impl LiveDigest {
    /// The digest of a state in memory. `log` has the running hashes of its replica.
    pub fn new(log: LogDigest, hash: StateHash) -> Self {
        LiveDigest { next: log.next, values: log.values, hash }
    }

    /// The digest of a database, from the hash of its export.
    pub fn of_export(log: LogDigest, content: ContentHash) -> Self {
        LiveDigest::new(log, StateHash { bytes: content.exact, content, has_own_form: false })
    }

    /// Whether the states are equal, apart from the order within sequences. `None` if the replicas
    /// have applied other values, which the fork check handles.
    pub(crate) fn agrees_with(&self, other: &LiveDigest) -> Option<bool> {
        let is_equal =
            self.equals(other) || self.hash.content.has_same_elements(other.hash.content);
        (self.values == other.values).then_some(is_equal)
    }

    /// Whether the states are equal, with the order within their sequences.
    pub(crate) fn equals(&self, other: &LiveDigest) -> bool {
        self.hash.bytes == other.hash.bytes || self.hash.content == other.hash.content
    }
}

impl StateReport {
    /// The digest of the state before slot `next`.
    pub(crate) fn at(&self, next: Slot) -> Option<&LiveDigest> {
        self.digests.iter().rfind(|digest| digest.next == next)
    }
}
