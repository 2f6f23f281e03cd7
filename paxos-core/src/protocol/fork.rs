//! The reason for which a node has stopped serving.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, Slot};

/// A node has stopped serving, because it would have to give up slots that it has applied. It
/// prints as the text of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fork {
    /// The node that has stopped.
    pub node: NodeId,
    /// The first slot that it has not applied. Its peers may know an earlier one.
    pub next: Slot,
    pub(crate) evidence: ForkEvidence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum ForkEvidence {
    /// The history of this peer differs.
    Peer(NodeId),
    /// The history of the snapshot before this slot differs.
    Snapshot(Slot),
    /// The lineage of the snapshot before this slot does not reach back far enough.
    TooFarBehind(Slot),
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NodeId(node) = self.node;
        let last = self.next.0.saturating_sub(1);
        let cause = "A node has voted with an older copy of its disk, and each side may have \
                     acknowledged commands that the other lacks";
        write!(f, "node {node} has stopped serving, and keeps its data up to slot {last}: ")?;
        match self.evidence {
            ForkEvidence::Peer(NodeId(peer)) => {
                write!(f, "its history and that of node {peer} have forked. {cause}")?;
            }
            ForkEvidence::Snapshot(Slot(end)) => {
                write!(
                    f,
                    "its history and a peer's snapshot below slot {end} have forked. {cause}"
                )?;
            }
            ForkEvidence::TooFarBehind(Slot(end)) => write!(
                f,
                "after thousands of changes of leader, a peer's snapshot below slot {end} no \
                 longer shows that it continues this history"
            )?,
        }
        write!(
            f,
            ". Save this copy with `backup DIR --node {node} --without-quorum`, and the other side \
             too. \"Old disks\" on the page \"Restore\" of the manual says how to keep one of them"
        )
    }
}
