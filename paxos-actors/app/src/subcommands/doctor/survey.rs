//! What the measurements of all nodes show together.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use paxos_core::internal::{LinkMeasurement, Measurements};
use paxos_core::{Membership, NodeId, RoleKind};
use paxos_net::NodeStatus;
use paxos_net::internal::ChangeRecord;

/// The nodes that have answered, and the newest membership.
pub(super) struct ClusterSurvey {
    pub nodes: BTreeMap<NodeId, NodeStatus>,
    pub changes: BTreeMap<NodeId, Vec<ChangeRecord>>,
    pub membership: Membership,
}

impl ClusterSurvey {
    /// The node with the highest reported ballot, if it has answered.
    pub(super) fn leader(&self) -> Option<(NodeId, &NodeStatus)> {
        let ballot = self.nodes.values().filter_map(|node| node.status.leader).max()?;
        Some((ballot.node, self.nodes.get(&ballot.node)?))
    }

    /// The nodes that have answered and can lead.
    pub(super) fn candidates(&self) -> impl Iterator<Item = NodeId> {
        self.membership.candidates().filter(|node| {
            self.nodes.get(node).is_some_and(|report| report.hosts.contains(&RoleKind::Proposer))
        })
    }

    /// The leader changes that a node has recorded, oldest first.
    pub(super) fn changes_of(&self, node: NodeId) -> &[ChangeRecord] {
        self.changes.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Whether a node reaches a peer at a loopback address.
    pub(super) fn is_loopback(&self, from: NodeId, to: NodeId) -> bool {
        let link = self.nodes[&from].links.get(&to);
        let address = link.and_then(|link| link.address.as_ref()?.parse::<SocketAddr>().ok());
        address.is_some_and(|address| address.ip().to_canonical().is_loopback())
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
