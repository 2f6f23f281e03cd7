//! The membership of release 24bdc03, which names no service.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::Quorums;
use paxos_core::{Member, Membership, NodeId, SessionLimits};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct OldMembership {
    members: BTreeMap<NodeId, Member>,
    next_id: NodeId,
    quorums: Quorums,
    alpha: u64,
    lease: Duration,
    drift_ppm: u64,
    sessions: SessionLimits,
    snapshot_replicas: u64,
}

impl OldMembership {
    /// Invariant: every node gets the same result. So a read replica remains a learner here: only
    /// cluster files name read replicas, and those may differ between hosts.
    pub(super) fn convert(self, service: &str) -> Membership {
        Membership {
            service: service.to_owned(),
            service_version: 1,
            members: self.members,
            next_id: self.next_id,
            quorums: self.quorums,
            alpha: self.alpha,
            lease: self.lease,
            drift_ppm: self.drift_ppm,
            sessions: self.sessions,
            snapshot_replicas: self.snapshot_replicas,
        }
    }
}
