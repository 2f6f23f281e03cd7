//! The versions of a program and of the nodes of a cluster, for `--version`, `status` and `doctor`.

use std::collections::BTreeMap;

use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::{ClusterStatus, Versions};

use crate::subcommands::quorums::node_list;

/// The text for clap's `long_version`: the version of the app, then those of the framework and the
/// service `S`. clap needs a static text, so each call leaks it.
pub fn long_version<S: StateMachine>(app: &str) -> &'static str {
    format!("{app} ({})", Versions::of_this_program(S::VERSION)).leak()
}

/// One line for each group of nodes with equal versions, and one for the cluster.
pub(crate) fn version_lines(status: &ClusterStatus) -> Vec<String> {
    let mut groups = BTreeMap::<String, Vec<NodeId>>::new();
    for node in &status.nodes {
        let Some(versions) = &node.versions else { continue };
        let hold = if node.facts.holds_upgrade { ", holds the upgrade" } else { "" };
        let text = match &node.facts.program_version {
            Some(own) => format!("{} ({versions}){hold}", own.escape_debug()),
            None => format!("{versions}{hold}"),
        };
        groups.entry(text).or_default().push(NodeId(node.node));
    }
    let of_nodes =
        groups.iter().map(|(versions, nodes)| format!("{}: {versions}", node_list(nodes)));
    let runs = status.service_version;
    of_nodes.chain(runs.map(|runs| format!("the cluster runs service version {runs}"))).collect()
}

/// The nodes with a lower protocol than another node, each with advice.
pub(crate) fn outdated(status: &ClusterStatus) -> impl Iterator<Item = (NodeId, String)> {
    let nodes = status.nodes.iter();
    let protocols =
        nodes.filter_map(|node| Some((NodeId(node.node), node.versions.as_ref()?.protocol)));
    let newest = protocols.clone().map(|(_, protocol)| protocol).max().unwrap_or(0);
    protocols.filter(move |(_, protocol)| *protocol < newest).map(move |(node, protocol)| {
        (node, format!("its program has protocol {protocol}, others have {newest}: upgrade it"))
    })
}

#[cfg(test)]
mod tests {
    use paxos_net::internal::NodeView;

    use super::*;

    #[test]
    fn a_node_with_a_lower_protocol_is_outdated() {
        let mut versions = [1, 1].map(Versions::of_this_program);
        versions[1].protocol += 1;
        let node =
            |(node, versions)| NodeView { node, versions: Some(versions), ..NodeView::default() };
        let nodes = (1..).zip(versions).map(node).collect();
        let mixed = ClusterStatus { nodes, ..ClusterStatus::default() };
        assert!(outdated(&mixed).map(|(node, _)| node).eq([NodeId(1)]));
        assert_eq!(version_lines(&mixed).len(), 2);
    }
}
