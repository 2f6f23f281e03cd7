//! Which nodes a cluster can lose.

use paxos_core::internal::{ClusterEvidence, NodeCondition, Shortfall};
use paxos_core::{MemberRole, Membership, NodeId, RoleKind};
use thiserror::Error;

use super::{ClusterHealth, has_small_mtu};
use crate::wire::finding::{HealthFinding, Severity, Symptom};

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
        let shortfall = self.evidence_without(stopped).shortfall(membership);
        shortfall.map_or(Ok(()), |shortfall| Err(StopRisk::Shortfall(shortfall)))
    }

    /// How many further nodes may fail, whichever they are.
    pub fn survivable_failures(&self) -> usize {
        let Ok(membership) = self.working_membership() else { return 0 };
        self.evidence_without(&[]).survivable_failures(membership)
    }

    /// What the answers show. A node does not count if one of its findings `excludes` it.
    pub(super) fn evidence(&self, excludes: impl Fn(&HealthFinding) -> bool) -> ClusterEvidence {
        let mut evidence = ClusterEvidence::default();
        for report in self.reports.values().flatten() {
            let node = report.node;
            let mut own = self.findings.iter().filter(|finding| finding.node == Some(node));
            // A promoted node votes only after its restart.
            let votes = self.hosts(node, RoleKind::Acceptor);
            let condition = match own.find(|finding| excludes(finding)) {
                Some(finding) => condition_of(finding.symptom),
                None => NodeCondition::of(votes, self.hosts(node, RoleKind::Proposer)),
            };
            evidence.set_condition(node, condition);
            let mut heard = report.status.reached.clone();
            heard.retain(|peer| !report.links.get(peer).is_some_and(has_small_mtu));
            evidence.set_heard(node, heard);
        }
        evidence
    }

    /// The nodes on which the cluster can count after these have stopped.
    fn evidence_without(&self, stopped: &[NodeId]) -> ClusterEvidence {
        let mut evidence = self.evidence(|finding| finding.severity >= Severity::Unreliable);
        if let Some(leader) =
            self.status.leader.map(NodeId).filter(|leader| !stopped.contains(leader))
        {
            evidence.keep_leader(leader);
        }
        for node in stopped {
            evidence.set_condition(*node, NodeCondition::Unreachable);
        }
        evidence
    }

    fn working_membership(&self) -> Result<&Membership, StopRisk> {
        let members = self.status.leader.and(self.members.as_ref()).ok_or(StopRisk::NoLeader)?;
        members.settled.then_some(&members.membership).ok_or(StopRisk::Changing)
    }
}

/// What the nodes that run and can write lack to run a membership, with the members that do not
/// count. A node that lags does count, because it recovers by itself.
pub fn shortfall_of_running(
    health: &ClusterHealth,
    membership: &Membership,
) -> Option<(Shortfall, Vec<NodeId>)> {
    let disk_faults = [Symptom::DiskHung, Symptom::DiskStalled, Symptom::DiskFull];
    let evidence =
        health.evidence(|finding| has_stopped(finding) || disk_faults.contains(&finding.symptom));
    let shortfall = evidence.shortfall(membership)?;
    let apart: Vec<_> = evidence.missing_links(membership).into_iter().collect();
    let is_missing = |node: &NodeId| {
        let counts = evidence.can_vote(*node) || evidence.can_lead(*node);
        let is_needed = membership.members[node].role != MemberRole::ReadReplica;
        (is_needed && !counts) || apart.iter().any(|(one, other)| node == one || node == other)
    };
    Some((shortfall, membership.members.keys().copied().filter(is_missing).collect()))
}

/// Whether the node of a finding answers, but takes no part in the cluster any more.
pub(super) fn has_stopped(finding: &HealthFinding) -> bool {
    matches!(finding.symptom, Symptom::Forked | Symptom::FormerLife)
}

/// The condition of a node that does not count because of this symptom.
fn condition_of(symptom: Symptom) -> NodeCondition {
    match symptom {
        Symptom::FormerLife => NodeCondition::FormerLife,
        Symptom::DiskFull => NodeCondition::Full,
        Symptom::DiskStalled | Symptom::DiskHung => NodeCondition::Unsynced,
        Symptom::Behind | Symptom::FarBehind | Symptom::Rejoining | Symptom::AwaitsVerdict => {
            NodeCondition::Lagging
        }
        _ => NodeCondition::Unreachable,
    }
}
