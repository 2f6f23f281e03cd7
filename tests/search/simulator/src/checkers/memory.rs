//! Memory is bounded. The limits depend on the options of the roles, the window and the number of
//! chosen slots. When the cluster is idle, they depend on the slots that no snapshot covers.

use paxos_core::{NodeId, RoleKind};

/// The encoded size of one entry in the state of a role, in bytes: a slot with its ballot and a
/// batch of one command, a waiting batch, a waiting read, or a vote.
const ENTRY: u64 = 64;

/// The encoded size of a role without entries, in bytes: its options and the membership.
const BASE: u64 = 1024;

/// The maximum number of pending events in one simulation: messages, timers, writes and faults.
const EVENTS_MAX: usize = 10_000;

/// The maximum number of pending writes of one disk. Roles repeat messages only by timers.
const WRITES_MAX: usize = 20_000;

/// The minimum size of a slot that counts towards the next snapshot, in bytes.
const SLOT_BYTES_MIN: u64 = 16;

/// The number of slots that can be chosen while a snapshot is written and reported.
const WHILE_SAVING: u64 = 400;

/// The number of `Confirm` rounds that a leader keeps open at most.
pub const OPEN_ROUNDS_MAX: u64 = 256;

/// The limits for the roles of one simulation.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of chosen slots.
    pub chosen: u64,
    /// The size of the window.
    pub alpha: u64,
    /// The number of batches and reads that may wait in a proposer.
    pub queued: u64,
    /// The number of nodes in the cluster.
    pub nodes: u64,
    /// Further `Confirm` rounds that are open because of long timeouts or short leases.
    pub open_rounds: u64,
}

impl Limits {
    /// Checks the encoded size of a role's state, in bytes.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn role(&self, node: NodeId, kind: RoleKind, bytes: usize) -> Result<(), String> {
        let Limits { chosen, alpha, queued, nodes, open_rounds } = self;
        let entries = match kind {
            // Every value that an acceptor accepts is within the window of some proposer.
            RoleKind::Acceptor => chosen + alpha,
            RoleKind::Learner => chosen + 2 * alpha + nodes,
            // Each acceptor can report values that the learner on this node does not know yet.
            // The encoding of each open round contains the memberships.
            RoleKind::Proposer => chosen + 2 * alpha + queued + nodes * (alpha + open_rounds),
            RoleKind::Election | RoleKind::SnapshotSync => *nodes,
        };
        let limit = BASE + entries * ENTRY;
        if bytes as u64 <= limit {
            return Ok(());
        }
        Err(format!("memory: the {kind:?} of {node} holds {bytes} bytes, {limit} is its limit"))
    }
}

/// Checks how many values a node keeps in its log when the cluster is idle: those that no snapshot
/// covers. While a snapshot is written, the log continues to grow.
///
/// # Errors
/// A description of the violation.
pub fn log(node: NodeId, values: usize, every_bytes: u64, keep: usize) -> Result<(), String> {
    let limit = (keep + 2) as u64 * (every_bytes / SLOT_BYTES_MIN + 1) + WHILE_SAVING;
    if values as u64 <= limit {
        return Ok(());
    }
    Err(format!("memory: {node} holds {values} values of the log, {limit} is its limit"))
}

/// Checks the number of pending writes of a disk.
///
/// # Errors
/// A description of the violation.
pub fn writes(node: NodeId, queued: usize) -> Result<(), String> {
    if queued <= WRITES_MAX {
        return Ok(());
    }
    Err(format!("memory: {node} has {queued} writes waiting"))
}

/// Checks the number of pending events.
///
/// # Errors
/// A description of the violation.
pub fn events(queued: usize) -> Result<(), String> {
    if queued <= EVENTS_MAX {
        return Ok(());
    }
    Err(format!("memory: {queued} messages, timers and writes are pending"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_beyond_a_limit_is_detected() {
        let limits = Limits { chosen: 10, alpha: 4, queued: 8, nodes: 3, open_rounds: 0 };
        for kind in [RoleKind::Acceptor, RoleKind::Proposer, RoleKind::Learner] {
            assert_eq!(limits.role(NodeId(1), kind, 1500), Ok(()));
            assert!(limits.role(NodeId(1), kind, 20_000).is_err());
        }
        assert_eq!(writes(NodeId(1), 100), Ok(()));
        assert!(writes(NodeId(1), 1 << 20).is_err());
        assert!(events(1 << 20).is_err());
        assert_eq!(log(NodeId(1), 400, 64, 1), Ok(()));
        assert!(log(NodeId(1), 500, 64, 1).is_err());
    }
}
