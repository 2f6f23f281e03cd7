//! The state of a cluster, combined from the reports of its nodes.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use paxos_core::internal::ElectionPhase;
use paxos_core::{Ballot, MemberRole, NodeId, RoleKind, Slot};
use serde::Serialize;

use super::error::ClientError;
use crate::wire::protocol::status::NodeStatus;
use crate::wire::protocol::{ChangeRecord, LinkReport, Unavailable};

/// The status report of a node, or the reason why there is none.
type Report = Result<NodeStatus, ClientError>;

/// The state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClusterStatus {
    /// The leader: the node with the highest ballot in any report, if this node answered itself.
    pub leader: Option<u64>,
    /// All nodes, in order of their numbers.
    pub nodes: Vec<NodeView>,
}

/// The state of a cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Observation {
    /// The leader and the nodes.
    #[serde(flatten)]
    pub status: ClusterStatus,
    /// Why this node leads: how it lost the leader before it, or how it was elected.
    pub reason: Option<String>,
    /// The latest 40 leader changes that the nodes have recorded, in order of time.
    pub changes: Vec<ObservedChange>,
}

/// One node as tables and JSON show it, also if it has not answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeView {
    /// Its number.
    pub node: u64,
    /// Its address.
    pub addr: String,
    /// `voter`, `witness`, `learner`, `read-replica`, or `none` if it is not a member.
    pub role: Option<&'static str>,
    /// `leads`, `down`, `cut off` if it reaches no quorum, `stopped` at a fork or as a former
    /// life, or else its role.
    pub state: &'static str,
    /// Whether it answered.
    pub up: bool,
    /// Why it did not answer.
    pub why: Option<String>,
    /// The last slot up to which the node knows every chosen value. `None` for a witness, which
    /// stores no state; the same applies to `applied` and `saved`.
    pub chosen: Option<u64>,
    /// The last slot that it has applied.
    pub applied: Option<u64>,
    /// The last slot that its newest snapshot covers; 0 if there is no snapshot.
    pub saved: Option<u64>,
    /// The number of slots without a known value below the highest chosen slot.
    pub gaps: u64,
    /// As a leader: the number of slots with a proposal that is not chosen yet.
    pub in_flight: u64,
    /// The ballot of the leader, as far as the node knows.
    pub ballot: Option<String>,
    /// The acceptors that it reaches, and how many a quorum needs.
    pub reach: Unavailable,
    /// How much it suspects each other node, in thousandths of the scale of its failure detector.
    pub suspicion: BTreeMap<NodeId, u64>,
    /// Its links to the other nodes.
    pub links: BTreeMap<NodeId, LinkReport>,
    /// The average time of the recent writes to its log, in microseconds.
    pub write_us: u64,
    /// The number of present alarms. The node's log describes each of them.
    pub alarms: u64,
    /// The number of full days until its certificate expires; negative if it has expired.
    pub certificate_days: Option<i64>,
    /// The highest version of the service that its program supports.
    pub service_version: Option<u32>,
    /// The URL of its HTTP server, if it has one.
    pub http: Option<String>,
}

/// A leader change, as one node observed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ObservedChange {
    /// Milliseconds since 1970 by the clock of the node's host.
    pub at_ms: u64,
    /// The node that observed it.
    pub node: u64,
    /// The new leader; `None`: the node knows none.
    pub leader: Option<u64>,
    /// Its ballot.
    pub ballot: Option<String>,
    /// The reason.
    pub why: String,
    /// The silence after which the old leader was suspected, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detect_ms: Option<u64>,
    /// The time from then until the election, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elect_ms: Option<u64>,
    /// The time from the election until the leader's first slot was chosen, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_ms: Option<u64>,
}

/// A state that [`NodeView::state`] shows instead of the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    Leads,
    Down,
    CutOff,
    Stopped,
}

impl ClusterStatus {
    /// Combines reports. Nodes without a report are shown as down.
    pub fn new(
        reports: &BTreeMap<NodeId, Report>,
        addresses: &BTreeMap<NodeId, String>,
    ) -> ClusterStatus {
        let leader = leader(reports).map(|node| node.0);
        let nodes = addresses.iter().map(|(node, address)| {
            let status = match reports.get(node) {
                Some(Ok(report)) => NodeView::of(report, leader),
                other => {
                    let error = other.and_then(|report| report.as_ref().err());
                    let why = error.map(ClientError::reason);
                    NodeView { state: NodeState::Down.name(), why, ..NodeView::default() }
                }
            };
            NodeView { node: node.0, addr: address.clone(), ..status }
        });
        let nodes = nodes.collect();
        ClusterStatus { leader, nodes }
    }

    /// Whether every node answered, and all nodes that store the state have applied the same slots.
    pub fn is_level(&self) -> bool {
        let applied = self.nodes.iter().find_map(|node| node.applied);
        let level = |node: &NodeView| node.applied == applied && node.chosen == applied;
        applied.is_some()
            && self.nodes.iter().all(|node| node.up && (node.applied.is_none() || level(node)))
    }
}

impl NodeView {
    /// Whether it has answered, has not stopped at a fork, and is no former life.
    pub fn is_running(&self) -> bool {
        self.up && self.parsed_state() != Some(NodeState::Stopped)
    }

    /// `None` if the state is only the role.
    pub(super) fn parsed_state(&self) -> Option<NodeState> {
        NodeState::ALL.into_iter().find(|state| state.name() == self.state)
    }

    fn of(report: &NodeStatus, leader: Option<u64>) -> Self {
        let status = &report.status;
        let role = role(report);
        let reach = Unavailable::of(&report.status);
        let state = match leader {
            _ if reach.reached < reach.needed => NodeState::CutOff.name(),
            Some(leader) if leader == report.node.0 => NodeState::Leads.name(),
            _ => role,
        };
        let before = |next: Slot| stores_state(report).then_some(next.0.saturating_sub(1));
        NodeView {
            node: report.node.0,
            addr: report.address.clone(),
            role: Some(role),
            state,
            up: true,
            why: None,
            chosen: before(status.next),
            applied: before(report.next),
            saved: before(status.snapshot_end),
            gaps: status.gaps,
            in_flight: status.in_flight,
            ballot: status.leader.map(|ballot| ballot.to_string()),
            reach,
            suspicion: status.suspicion.clone(),
            links: report.links.clone(),
            write_us: report.write_us,
            alarms: status.alarms,
            certificate_days: Some(report.certificate.days_left(SystemTime::now())),
            service_version: Some(report.service_version),
            http: report.http.clone(),
        }
    }
}

impl ObservedChange {
    /// The record of one node.
    pub fn new(NodeId(node): NodeId, ChangeRecord { at_ms, change }: ChangeRecord) -> Self {
        let millis = |took: Duration| Some(took.as_millis() as u64);
        let leader = change.leader.map(|ballot| ballot.node.0);
        let ballot = change.leader.map(|ballot| ballot.to_string());
        let why = change.why;
        let line = ObservedChange { at_ms, node, leader, ballot, why, ..ObservedChange::default() };
        match change.took {
            Some(ElectionPhase::Detect(took)) => ObservedChange { detect_ms: millis(took), ..line },
            Some(ElectionPhase::Elect(took)) => ObservedChange { elect_ms: millis(took), ..line },
            Some(ElectionPhase::Ready(took)) => ObservedChange { ready_ms: millis(took), ..line },
            None => line,
        }
    }
}

impl NodeState {
    const ALL: [Self; 4] = [Self::Leads, Self::Down, Self::CutOff, Self::Stopped];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Leads => "leads",
            Self::Down => "down",
            Self::CutOff => "cut off",
            Self::Stopped => "stopped",
        }
    }
}

fn stores_state(report: &NodeStatus) -> bool {
    report.hosts.contains(&RoleKind::Learner)
}

fn role(report: &NodeStatus) -> &'static str {
    match report.role {
        _ if !stores_state(report) => "witness",
        Some(MemberRole::Voter) => "voter",
        // In a migrated membership, a read replica is a learner without a proposer.
        Some(MemberRole::Learner) if report.hosts.contains(&RoleKind::Proposer) => "learner",
        Some(_) => "read-replica",
        None => "none",
    }
}

/// The node with the highest reported ballot. If it does not answer, it has probably failed, and
/// there is no leader.
fn leader(reports: &BTreeMap<NodeId, Report>) -> Option<NodeId> {
    let answered = || reports.values().filter_map(|report| report.as_ref().ok());
    let highest: Ballot = answered().filter_map(|report| report.status.leader).max()?;
    answered().any(|report| report.node == highest.node).then_some(highest.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    use paxos_core::Status;

    use crate::pki::credentials::CertificateReport;

    fn addresses() -> BTreeMap<NodeId, String> {
        (1..=3).map(|node| (NodeId(node), format!("127.0.0.1:740{node}"))).collect()
    }

    fn report(node: u64, leader: Option<(u64, u64)>) -> (NodeId, Report) {
        let leader =
            leader.map(|(round, node)| Ballot { round, node: NodeId(node), incarnation: 1 });
        let status = Status { leader, next: Slot(10), ..Status::default() };
        let address = format!("127.0.0.1:740{node}");
        let next = Slot(10);
        let links = BTreeMap::new();
        let role = Some(MemberRole::Voter);
        let hosts = vec![RoleKind::Acceptor, RoleKind::Learner];
        let node = NodeId(node);
        let end = SystemTime::now() + Duration::from_secs(100 * 24 * 3600 + 3600);
        let expires_s = end.duration_since(UNIX_EPOCH).unwrap().as_secs();
        let certificate = CertificateReport { expires_s, ..CertificateReport::default() };
        let service_version = 1;
        let clock_ms = 0;
        let write_us = 0;
        let report = NodeStatus {
            node,
            address,
            role,
            hosts,
            status,
            next,
            links,
            certificate,
            service_version,
            clock_ms,
            write_us,
            creating_snapshot: false,
            ..NodeStatus::default()
        };
        (node, Ok(report))
    }

    #[test]
    fn a_report_becomes_the_line_of_its_node() {
        let status = ClusterStatus::new(&[report(1, Some((1, 1)))].into(), &addresses());
        let node = &status.nodes[0];
        assert_eq!((node.chosen, node.applied, node.saved), (Some(9), Some(9), Some(0)));
        assert_eq!((node.role, node.certificate_days), (Some("voter"), Some(100)));
        assert_eq!((node.state, status.nodes[2].state), ("leads", "down"));
        assert_eq!(node.ballot.as_deref(), Some("1.n1.1"));
        assert_eq!((status.nodes[2].node, status.nodes[2].up), (3, false));
    }

    #[test]
    fn node_with_the_highest_ballot_leads_if_it_answers() {
        let leader = |reports: &[(NodeId, Report)]| {
            ClusterStatus::new(&reports.iter().cloned().collect(), &addresses()).leader
        };
        assert_eq!(leader(&[report(1, Some((1, 1))), report(2, Some((2, 2)))]), Some(2));
        assert_eq!(leader(&[report(1, Some((2, 3))), report(2, Some((2, 3)))]), None);
        assert_eq!(leader(&[report(1, None)]), None);
        assert_eq!(leader(&[]), None);
    }

    #[test]
    fn down_node_shows_a_single_reason() {
        let reasons = [(NodeId(1), "no answer".to_owned())].into();
        let report = Err(ClientError::Unreachable { total: 1, reasons });
        let status = ClusterStatus::new(&[(NodeId(1), report)].into(), &addresses());
        assert_eq!(status.nodes[0].why.as_deref(), Some("no answer"));
    }

    #[test]
    fn level_requires_all_nodes_up_and_equal() {
        let all = [report(1, None), report(2, None), report(3, None)];
        assert!(ClusterStatus::new(&all.iter().cloned().collect(), &addresses()).is_level());
        assert!(!ClusterStatus::new(&all[..2].iter().cloned().collect(), &addresses()).is_level());
        let mut witness = report(3, None);
        if let Ok(report) = &mut witness.1 {
            report.hosts = vec![RoleKind::Acceptor];
            report.next = Slot(0);
        }
        let reports = [report(1, None), report(2, None), witness].into();
        let status = ClusterStatus::new(&reports, &addresses());
        assert!(status.is_level(), "a witness is always level");
        assert_eq!((status.nodes[2].role, status.nodes[2].applied), (Some("witness"), None));
    }
}
