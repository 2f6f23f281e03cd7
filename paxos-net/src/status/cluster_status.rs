//! The status of a cluster: the document that `status`, HTTP, the page and `dash` show.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use paxos_core::internal::{ElectionPhase, printable};
use paxos_core::{Ballot, DetectorChoice, ElectionPolicy, MemberRole, NodeId, RoleKind, Slot};
use serde::Serialize;

use super::failover::Failover;
use crate::client::error::ClientError;
use crate::wire::drops::DroppedCommands;
use crate::wire::finding::HealthFinding;
use crate::wire::protocol::status::{NetworkDetails, NodeFacts, NodeStatus, Versions};
use crate::wire::protocol::{ChangeRecord, LinkReport, Unavailable};

/// The number of records about leader changes that a status uses of each node, and shows of all.
pub(super) const CHANGES_SHOWN: usize = 40;

/// The status report of a node, or the reason why there is none.
type Report = Result<NodeStatus, ClientError>;

/// The leader, the state of every node, and what is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterStatus {
    /// The node that answers over HTTP. A proxy can pass the requests of one page to several nodes.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: Option<u64>,
    /// The leader: the node with the highest ballot in any report, if this node answered itself.
    pub leader: Option<u64>,
    /// All nodes, in order of their numbers.
    pub nodes: Vec<NodeView>,
    /// Why this node leads: how it lost the leader before it, or how it was elected.
    pub reason: Option<String>,
    /// The latest 40 leader changes that the nodes have recorded, in order of time.
    pub changes: Vec<ObservedChange>,
    /// The version of the service that the cluster runs.
    pub service_version: Option<u32>,
    /// The health, then the load: "2 of 3 up, node 2 leads, 1200 commands/s, latency 1.3 ms".
    pub headline: String,
    /// What is wrong, the most severe first.
    pub findings: Vec<HealthFinding>,
    /// How many further nodes may fail, whichever they are.
    pub survives: usize,
    /// The commands that the leader has applied in the last second, if it reports them.
    pub commands_per_second: Option<u64>,
    /// Their mean time from the proposal until they were applied, in microseconds.
    pub latency_us: Option<u64>,
    /// For each node, the peers that its failure detector suspects.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Vec<u64>>))]
    pub suspects: BTreeMap<u64, Vec<u64>>,
    /// The latest changes of the leader, oldest first.
    pub failovers: Vec<Failover>,
    /// The commands that the cluster has dropped.
    pub drops: DroppedCommands,
}

/// One node as tables and JSON show it, also if it has not answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = NodeStatus))]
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
    /// Whether it answered. A node whose `state` is `stopped` answers too.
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
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, u64>))]
    pub suspicion: BTreeMap<NodeId, u64>,
    /// Its links to the other nodes.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, LinkReport>))]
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
    /// Its versions.
    pub versions: Option<Versions>,
    /// The running peers that refuse it, with their reasons.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub refused_by: BTreeMap<NodeId, String>,
    /// The alarms about its replica.
    pub alarm_texts: Vec<String>,
    /// Nodes with a higher number are preferred as leaders.
    pub priority: Option<u8>,
    /// For how long it still gives no vote in an election after its start, in milliseconds.
    pub elects_after_ms: Option<u64>,
    #[allow(missing_docs, reason = "with a comment, utoipa wraps these fields in `oneOf`")]
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub facts: NodeFacts,
}

/// A leader change, as one node observed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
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
    /// What the single reports show, without findings and leader changes. Nodes without a report
    /// are shown as down.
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
        let report = |node: &NodeId| reports.get(node)?.as_ref().ok();
        let suspects =
            addresses.keys().map(|node| (node.0, report(node).map(suspects).unwrap_or_default()));
        let rate = leader.and_then(|leader| report(&NodeId(leader))?.commands);
        ClusterStatus {
            leader,
            nodes: nodes.collect(),
            commands_per_second: rate.map(|rate| rate.per_second),
            latency_us: rate.and_then(|rate| Some(rate.latency?.as_micros() as u64)),
            suspects: suspects.collect(),
            ..ClusterStatus::default()
        }
    }

    /// Whether every node answered, and all nodes that store the state have applied the same slots.
    pub fn is_level(&self) -> bool {
        let applied = self.nodes.iter().find_map(|node| node.applied);
        let level = |node: &NodeView| node.applied == applied && node.chosen == applied;
        applied.is_some()
            && self.nodes.iter().all(|node| node.up && (node.applied.is_none() || level(node)))
    }

    /// Adds what each node has recorded about leader changes.
    pub(super) fn add_changes(&mut self, records: &BTreeMap<NodeId, Vec<ChangeRecord>>) {
        let recent = records.iter().map(|(node, records)| (*node, latest(records)));
        self.failovers = Failover::all(recent.clone());
        let mut changes = Vec::new();
        for (node, records) in recent {
            changes.extend(records.iter().map(|record| ObservedChange::new(node, record.clone())));
        }
        changes.sort_by_key(|change| change.at_ms);
        self.changes = latest(&changes).to_vec();

        let own = || self.changes.iter().filter(|change| Some(change.node) == self.leader);
        let lost = own().rfind(|change| change.leader.is_none());
        let reason = lost.or_else(|| own().rfind(|change| change.elect_ms.is_some()));
        self.reason = reason.map(|change| change.why.clone());
    }

    /// The text for the field `headline`.
    pub(super) fn summarize(&self) -> String {
        let up = self.nodes.iter().filter(|node| node.is_running()).count();
        let health = format!("{up} of {} up", self.nodes.len());
        // A leader without a quorum is about to resign, and completes no command.
        let Some(leader) = self.nodes.iter().find(|node| node.leads()) else {
            return format!("{health}, no leader");
        };
        let mut text = format!("{health}, node {} leads", leader.node);
        if let Some(rate) = self.commands_per_second {
            text += &format!(", {rate} commands/s");
            if rate > 0
                && let Some(micros) = self.latency_us
            {
                text += &format!(", latency {:.1} ms", micros as f64 / 1e3);
            }
        }
        text
    }
}

impl NodeView {
    /// Whether it has answered, has not stopped at a fork, and is no former life.
    pub fn is_running(&self) -> bool {
        self.up && self.state != NodeState::Stopped.name()
    }

    /// Whether it is the leader, and reaches a quorum.
    pub fn leads(&self) -> bool {
        self.state == NodeState::Leads.name()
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
            versions: Some(report.versions.clone()),
            // This needs the reports of the peers too.
            refused_by: BTreeMap::new(),
            alarm_texts: report.alarms.iter().map(printable).collect(),
            priority: Some(report.network.priority),
            elects_after_ms: report.elects_after.map(|rest| rest.as_millis() as u64),
            facts: report.facts.clone(),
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

fn latest<T>(changes: &[T]) -> &[T] {
    &changes[changes.len().saturating_sub(CHANGES_SHOWN)..]
}

/// The peers that the detector of a node suspects.
fn suspects(report: &NodeStatus) -> Vec<u64> {
    let level = suspected_from(&report.network);
    let suspected = report.status.suspicion.iter().filter(|(_, suspicion)| **suspicion >= level);
    suspected.map(|(peer, _)| peer.0).collect()
}

/// The level from which the detector of a node suspects a peer, in thousandths.
fn suspected_from(network: &NetworkDetails) -> u64 {
    let is_phi = match network.settings.get("detector").filter(|name| !name.is_empty()) {
        Some(name) => parse_detector(name) == Some(DetectorChoice::Phi),
        None => network.election.policy == ElectionPolicy::Phi,
    };
    if is_phi { network.election.phi.threshold_milli.into() } else { 1000 }
}

/// Parses a name in quotes, which is the same in TOML and JSON. `None` if this release lacks it.
fn parse_detector(quoted: &str) -> Option<DetectorChoice> {
    serde_json::from_str(quoted).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    use paxos_core::Status;

    use crate::pki::credentials::CertificateReport;
    use crate::wire::protocol::status::CommandRate;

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

    /// The status of a cluster in which only node 2 answers. It leads.
    fn status_of_leader(change: impl FnOnce(&mut NodeStatus)) -> ClusterStatus {
        let (node, mut report) = report(2, Some((1, 2)));
        change(report.as_mut().unwrap());
        ClusterStatus::new(&[(node, report)].into(), &addresses())
    }

    #[test]
    fn the_headline_gives_health_first() {
        let rate = CommandRate { per_second: 1200, latency: Some(Duration::from_micros(1340)) };
        let working = status_of_leader(|report| report.commands = Some(rate));
        assert_eq!(working.summarize(), "1 of 3 up, node 2 leads, 1200 commands/s, latency 1.3 ms");
        let cut_off = status_of_leader(|report| report.status.needed_weight = 2);
        assert_eq!(cut_off.summarize(), "1 of 3 up, no leader");
    }

    #[test]
    fn a_peer_is_suspected_from_the_threshold_of_the_detector_on() {
        let levels = [(NodeId(7), 200), (NodeId(8), 1500), (NodeId(9), 8000)];
        let with_policy = |policy| {
            status_of_leader(|report| {
                report.status.suspicion = levels.into();
                report.network.election.policy = policy;
            })
        };
        assert_eq!(with_policy(ElectionPolicy::Fixed).suspects[&2], [8, 9]);
        assert_eq!(with_policy(ElectionPolicy::Phi).suspects[&2], [9]);
    }

    #[test]
    fn the_detector_in_the_settings_overrides_the_policy() {
        let level = |policy, detector: &str| {
            let mut network = NetworkDetails::default();
            network.election.policy = policy;
            network.election.phi.threshold_milli = 5000;
            network.settings.insert("detector".to_owned(), detector.to_owned());
            suspected_from(&network)
        };
        assert_eq!(level(ElectionPolicy::Fixed, "\"phi\""), 5000);
        assert_eq!(level(ElectionPolicy::Phi, ""), 5000);
        assert_eq!(level(ElectionPolicy::Phi, "\"chen\""), 1000);
        assert_eq!(level(ElectionPolicy::Phi, "\"unknown\""), 1000);
    }
}
