//! The measurements, settings and leader changes of all nodes, in one form for every release.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use paxos_core::internal::{LinkMeasurement, Measurements};
use paxos_core::{Ballot, Membership, NodeId, RoleKind};
use paxos_net::NodeStatus;
use paxos_net::internal::{ChangeRecord, LinkReport, NetworkDetails};

/// The nodes that have answered, and the newest membership.
pub(super) struct ClusterSurvey {
    pub nodes: BTreeMap<NodeId, SurveyedNode>,
    pub membership: Membership,
}

/// What one node has reported.
#[derive(Default)]
pub(super) struct SurveyedNode {
    pub network: NetworkDetails,
    pub has_proposer: bool,
    pub leader: Option<Ballot>,
    /// The peers that it reaches at a loopback address.
    pub local_peers: BTreeSet<NodeId>,
    pub clock_ms: u64,
    pub changes: Vec<ChangeRecord>,
}

impl SurveyedNode {
    pub(super) fn new(report: &NodeStatus, network: NetworkDetails) -> Self {
        let local = report.links.iter().filter(|(_, link)| is_loopback(link));
        SurveyedNode {
            network,
            has_proposer: report.hosts.contains(&RoleKind::Proposer),
            leader: report.status.leader,
            local_peers: local.map(|(peer, _)| *peer).collect(),
            clock_ms: report.clock_ms,
            ..SurveyedNode::default()
        }
    }
}

impl ClusterSurvey {
    /// The node with the highest reported ballot, if it has answered.
    pub(super) fn leader(&self) -> Option<(NodeId, &SurveyedNode)> {
        let ballot = self.nodes.values().filter_map(|node| node.leader).max()?;
        Some((ballot.node, self.nodes.get(&ballot.node)?))
    }

    /// The nodes that have answered and can lead.
    pub(super) fn candidates(&self) -> impl Iterator<Item = NodeId> {
        self.membership
            .candidates()
            .filter(|node| self.nodes.get(node).is_some_and(|report| report.has_proposer))
    }

    /// The measurement of one direction; zeros if there is none.
    pub(super) fn link(&self, from: NodeId, to: NodeId) -> LinkMeasurement {
        self.nodes.get(&from).map(|node| node.network.links.link(to)).unwrap_or_default()
    }

    /// The round trip with empty queues; zero unless both nodes have measured it. The lower value
    /// counts, because a busy processor can only raise it.
    pub(super) fn distance(&self, one: NodeId, other: NodeId) -> Duration {
        self.link(one, other).distance().min(self.link(other, one).distance())
    }

    /// The round trip from a node to its nearest phase 2 quorum.
    pub(super) fn quorum_distance(&self, node: NodeId) -> Option<Duration> {
        let link =
            |peer: &NodeId| (*peer, LinkMeasurement::of_round_trip(self.distance(node, *peer)));
        let links: Measurements = self.nodes.keys().map(link).collect();
        links.to_quorum(node, &self.membership.quorums).map(|link| link.base)
    }

    /// The round trip from a node to the farthest node that votes or can lead.
    pub(super) fn election_distance(&self, node: NodeId) -> Duration {
        let peers = self.membership.quorums.acceptors().chain(self.candidates());
        peers.map(|peer| self.distance(node, peer)).max().unwrap_or_default()
    }

    /// A `suspect_after` that suits all nodes even with fixed timers, in steps of 50 ms.
    pub(super) fn suitable_suspect_after(&self) -> Duration {
        let needed = self.nodes.iter().map(|(id, node)| {
            let election = &node.network.election;
            let gap = election.heartbeat_interval.saturating_add(4 * self.election_distance(*id));
            gap.max(election.suspect_after)
        });
        let millis = needed.max().unwrap_or_default().as_millis().next_multiple_of(50);
        Duration::from_millis(millis as u64)
    }
}

fn is_loopback(link: &LinkReport) -> bool {
    let address = link.address.as_ref().and_then(|address| address.parse::<SocketAddr>().ok());
    address.is_some_and(|address| address.ip().to_canonical().is_loopback())
}
