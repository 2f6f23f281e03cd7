//! The versions of a program and of the nodes of a cluster, for `--version`, `status` and `doctor`.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::printable;
use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::{NetworkDetails, Versions};
use paxos_net::{Client, ClusterHealth, NodeStatus};

use crate::subcommands::quorums::node_list;

/// The text for clap's `long_version`: the version of the app, then those of the framework and the
/// service `S`. clap needs a static text, so each call leaks it.
pub fn long_version<S: StateMachine>(app: &str) -> &'static str {
    format!("{app} ({})", Versions::of_this_program(S::VERSION)).leak()
}

/// The details of the nodes that have answered.
#[derive(Default)]
pub(crate) struct ClusterVersions(pub(crate) BTreeMap<NodeId, NodeStatus>);

impl ClusterVersions {
    pub(crate) async fn ask(client: &Client) -> Self {
        let answers = client.statuses().await.into_values().flatten();
        Self(answers.map(|status| (status.node, status)).collect())
    }

    pub(crate) fn in_health(health: &ClusterHealth) -> Self {
        Self(health.answered().map(|status| (status.node, status.clone())).collect())
    }

    pub(crate) fn of(&self, node: NodeId) -> Option<&Versions> {
        self.0.get(&node).map(|details| &details.versions)
    }

    pub(crate) fn holds_upgrade(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|details| details.facts.holds_upgrade)
    }

    /// The alarms of a node about its replica.
    pub(crate) fn alarms(&self, node: NodeId) -> Vec<String> {
        self.0.get(&node).iter().flat_map(|details| &details.alarms).map(printable).collect()
    }

    /// For how long a node that has just started gives no vote in an election.
    pub(crate) fn elects_after(&self, node: NodeId) -> Option<Duration> {
        self.0.get(&node)?.elects_after
    }

    /// The measurements and settings of a node.
    pub(crate) fn network(&self, node: NodeId) -> Option<&NetworkDetails> {
        self.0.get(&node).map(|status| &status.network)
    }

    pub(crate) fn priority(&self, node: NodeId) -> Option<u8> {
        self.network(node).map(|network| network.priority)
    }

    /// One line for each group of nodes with equal versions.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut groups = BTreeMap::<String, Vec<NodeId>>::new();
        for (node, details) in &self.0 {
            let hold = if details.facts.holds_upgrade { ", holds the upgrade" } else { "" };
            let versions = format!("{}{hold}", details.versions);
            groups.entry(versions).or_default().push(*node);
        }
        groups.iter().map(|(versions, nodes)| format!("{}: {versions}", node_list(nodes))).collect()
    }

    /// The nodes with a lower protocol than another node, each with advice.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = (NodeId, String)> {
        let protocols = self.0.iter().map(|(node, details)| (*node, details.versions.protocol));
        let newest = protocols.clone().map(|(_, protocol)| protocol).max().unwrap_or(0);
        protocols.filter(move |(_, protocol)| *protocol < newest).map(move |(node, protocol)| {
            (node, format!("its program has protocol {protocol}, others have {newest}: upgrade it"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_lower_protocol_is_outdated() {
        let mut nodes = [1, 1].map(Versions::of_this_program);
        nodes[1].protocol += 1;
        let mixed = ClusterVersions(
            (1..)
                .map(NodeId)
                .zip(nodes.map(|versions| NodeStatus { versions, ..NodeStatus::default() }))
                .collect(),
        );
        assert!(mixed.outdated().map(|(node, _)| node).eq([NodeId(1)]));
        assert_eq!(mixed.lines().len(), 2);
    }
}
