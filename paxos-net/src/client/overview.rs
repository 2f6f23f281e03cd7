//! What the live displays show of a cluster.

use std::collections::BTreeMap;

use paxos_core::{DetectorChoice, ElectionPolicy, NodeId};
use serde::Serialize;

use super::cluster_status::{ClusterStatus, NodeState, NodeView, Observation};
use super::failover::Failover;
use crate::wire::drops::DroppedCommands;
use crate::wire::finding::HealthFinding;
use crate::wire::protocol::status::{CommandRate, NetworkDetails, NodeStatus};

/// An `Observation`, and what a person wants to know first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// The leader, the nodes and their records.
    #[serde(flatten)]
    pub observation: Observation,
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
    pub suspects: BTreeMap<u64, Vec<u64>>,
    /// The latest changes of the leader, oldest first.
    pub failovers: Vec<Failover>,
    /// The commands that the cluster has dropped.
    pub drops: DroppedCommands,
}

impl Overview {
    pub(super) fn new(
        observation: Observation,
        details: &BTreeMap<u64, &NodeStatus>,
        failovers: Vec<Failover>,
    ) -> Self {
        let status = &observation.status;
        let rate = status.leader.and_then(|leader| details.get(&leader)?.commands);
        let network = |node: &NodeView| details.get(&node.node).map(|status| &status.network);
        let suspects = status.nodes.iter().map(|node| {
            let level = network(node).map_or(1000, suspected_from);
            let suspected = node.suspicion.iter().filter(|(_, suspicion)| **suspicion >= level);
            (node.node, suspected.map(|(NodeId(peer), _)| *peer).collect())
        });
        Overview {
            headline: headline(status, rate),
            commands_per_second: rate.map(|rate| rate.per_second),
            latency_us: rate
                .and_then(|rate| rate.latency)
                .map(|latency| latency.as_micros() as u64),
            suspects: suspects.collect(),
            failovers,
            observation,
            ..Overview::default()
        }
    }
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

fn headline(status: &ClusterStatus, rate: Option<CommandRate>) -> String {
    let up = status.nodes.iter().filter(|node| node.is_running()).count();
    let health = format!("{up} of {} up", status.nodes.len());
    // A leader without a quorum is about to resign, and completes no command.
    let leader = status.nodes.iter().find(|node| node.parsed_state() == Some(NodeState::Leads));
    let Some(leader) = leader else {
        return format!("{health}, no leader");
    };
    let mut text = format!("{health}, node {} leads", leader.node);
    text.extend(rate.map(|rate| format!(", {} commands/s", rate.per_second)));
    let latency = rate.filter(|rate| rate.per_second > 0).and_then(|rate| rate.latency);
    text.extend(latency.map(|latency| format!(", latency {:.1} ms", latency.as_secs_f64() * 1e3)));
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn overview(states: [&'static str; 3], policy: ElectionPolicy) -> Overview {
        let nodes = (1..).zip(states).map(|(node, state)| NodeView {
            node,
            state,
            up: state != "down",
            suspicion: [(NodeId(7), 200), (NodeId(8), 1500), (NodeId(9), 8000)].into(),
            ..NodeView::default()
        });
        let status = ClusterStatus { leader: Some(2), nodes: nodes.collect() };
        let mut network = NetworkDetails::default();
        network.election.policy = policy;
        let details = NodeStatus {
            commands: Some(CommandRate {
                per_second: 1200,
                latency: Some(Duration::from_micros(1340)),
            }),
            network,
            ..NodeStatus::default()
        };
        let observation = Observation { status, ..Observation::default() };
        Overview::new(observation, &[(1, &details), (2, &details)].into(), Vec::new())
    }

    #[test]
    fn the_headline_gives_health_first() {
        let headline = |states| overview(states, ElectionPolicy::Fixed).headline;
        let working = "2 of 3 up, node 2 leads, 1200 commands/s, latency 1.3 ms";
        assert_eq!(headline(["down", "leads", "voter"]), working);
        assert_eq!(headline(["down", "cut off", "down"]), "1 of 3 up, no leader");
    }

    #[test]
    fn a_peer_is_suspected_from_the_threshold_of_the_detector_on() {
        let suspects = |policy| overview(["voter", "leads", "voter"], policy).suspects[&1].clone();
        assert_eq!(suspects(ElectionPolicy::Fixed), [8, 9]);
        assert_eq!(suspects(ElectionPolicy::Phi), [9]);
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
