//! `status`: shows the leader and the state of every node.

use std::collections::BTreeMap;

use clap::Args;
use paxos_core::NodeId;
use paxos_net::Versions;
use paxos_net::client::{ClusterStatus, NodeStatus};
use paxos_net::credentials::expiry_warning;
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::versions::ClusterVersions;

#[doc(hidden)]
pub use crate::compat::in_status::*;

/// The arguments of `status`.
#[derive(Args, Debug)]
pub struct StatusCommand {
    /// For probes: exit with 0 only if there is a leader and every node is up, with 1 if a node is
    /// down, cut off, refused by a peer, unable to elect yet or reports an alarm, and with 69 if
    /// there is no leader
    #[arg(long)]
    check: bool,

    #[command(flatten)]
    common: Common,
}

impl StatusCommand {
    /// Asks every node for its status and prints the answers.
    ///
    /// # Errors
    /// If the configuration is invalid, or if no node answers.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let addresses = self.common.client_config()?.nodes;
        let (reports, versions) = self.common.with_client(async |client| {
            Ok(tokio::join!(client.statuses(), ClusterVersions::ask(client)))
        })?;
        let status = ClusterStatus::new(&reports, &addresses);
        let result = StatusResult::new(&status, &versions);
        let lines =
            [vec![table(&status)], versions.lines(), result.priorities(), result.problems()];
        output.result(lines.concat().join("\n"), &result)?;
        for line in status.nodes.iter().filter(|line| !line.up) {
            let why = line.why.as_deref().unwrap_or("no answer");
            output.message(format_args!("node {}: {why}", line.node));
        }
        if status.nodes.iter().any(|line| line.up) {
            return Ok(if self.check { result.health() } else { Exit::Done });
        }
        // If every node rejects the certificate, the cluster is running.
        if let Some(Err(error)) = reports.into_values().next()
            && Exit::of(&error.into()) == Exit::Certificate
        {
            let text = "every node rejected the certificate";
            return Err(Fault::new(Exit::Certificate, text).into());
        }
        let count = addresses.len();
        let text = format!("no node answered: reached 0 of {count}; are they running?");
        Err(Fault::new(Exit::NoQuorum, text).into())
    }
}

/// A [`ClusterStatus`] with the versions of its nodes.
#[derive(Serialize)]
struct StatusResult<'a> {
    leader: Option<u64>,
    nodes: Vec<NodeResult<'a>>,
}

#[derive(Serialize)]
struct NodeResult<'a> {
    #[serde(flatten)]
    status: &'a NodeStatus,
    versions: Option<&'a Versions>,
    holds_upgrade: bool,
    refused_by: BTreeMap<NodeId, String>,
    alarm_texts: Vec<String>,
    priority: Option<u8>,
    elects_after_ms: Option<u128>,
}

impl<'a> StatusResult<'a> {
    fn new(status: &'a ClusterStatus, versions: &'a ClusterVersions) -> Self {
        let nodes = status.nodes.iter().map(|status| {
            let node = NodeId(status.node);
            NodeResult {
                status,
                versions: versions.of(node),
                holds_upgrade: versions.holds_upgrade(node),
                refused_by: versions.refusals(node),
                alarm_texts: versions.alarms(node),
                priority: versions.priority(node),
                elects_after_ms: versions.elects_after(node).map(|rest| rest.as_millis()),
            }
        });
        StatusResult { leader: status.leader, nodes: nodes.collect() }
    }

    /// A line for each node with a priority above 0.
    fn priorities(&self) -> Vec<String> {
        let line = |node: &NodeResult<'_>| {
            let priority = node.priority.filter(|priority| *priority > 0)?;
            Some(format!("node {} has priority {priority}", node.status.node))
        };
        self.nodes.iter().filter_map(line).collect()
    }

    /// A line for each node that runs and cannot take part, and for each alarm.
    fn problems(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for NodeResult { status, refused_by, alarm_texts, elects_after_ms, .. } in &self.nodes {
            let NodeStatus { node, reach, ballot, .. } = status;
            // A witness counts only the first members, so it may follow a leader without a quorum.
            if reach.reached < reach.needed && ballot.is_none() {
                lines.push(format!("node {node} is cut off: {reach}"));
            }
            if let Some(seconds) = elects_after_ms.map(|millis| millis.div_ceil(1000)) {
                lines.push(format!(
                    "node {node} has just started, and votes in no election for {seconds} s more: \
                     wait before you stop another node"
                ));
            }
            lines.extend(alarm_texts.iter().map(|alarm| format!("node {node}: {alarm}")));
            for (NodeId(peer), reason) in refused_by {
                lines.push(format!("node {peer} refuses node {node}: {reason}"));
            }
        }
        lines
    }

    /// The exit code of a probe.
    fn health(&self) -> Exit {
        let works = |node: &NodeResult<'_>| node.status.up && node.status.alarms == 0;
        match self.leader {
            None => Exit::NoQuorum,
            Some(_) if self.nodes.iter().all(works) && self.problems().is_empty() => Exit::Done,
            Some(_) => Exit::CheckFailed,
        }
    }
}

/// The state as a table.
pub fn table(status: &ClusterStatus) -> String {
    let width = status.nodes.iter().map(|node| node.addr.len()).max().unwrap_or(0).max(7);
    // The slots of a restored cluster have 16 digits.
    let slots = status.nodes.iter().flat_map(|node| [node.chosen, node.applied, node.saved]);
    let digits = slots.flatten().max().unwrap_or(0).to_string().len().max(10);
    let mut text = match status.leader {
        Some(leader) => format!("leader: node {leader}\n"),
        None => "leader: none\n".to_owned(),
    };
    text.push_str(&format!(
        "node  {:width$}  role          up   {:>digits$} {:>digits$} {:>digits$}",
        "address", "chosen", "applied", "snapshot"
    ));
    for node in &status.nodes {
        let number = |slot: Option<u64>| slot.map_or("-".to_owned(), |slot| slot.to_string());
        text.push_str(&format!(
            "\n{:>4}  {:width$}  {:12}  {:3}  {:>digits$} {:>digits$} {:>digits$}",
            node.node,
            node.addr,
            node.role.unwrap_or("-"),
            if node.up { "yes" } else { "no" },
            number(node.chosen),
            number(node.applied),
            number(node.saved),
        ));
    }
    for node in status.nodes.iter().filter(|node| node.alarms > 0) {
        let alarms = alarm_count(node.alarms);
        let node = node.node;
        text.push_str(&format!("\nnode {node} has raised {alarms}: see its log"));
    }
    for node in &status.nodes {
        if let Some(warning) = node.certificate_days.and_then(expiry_warning) {
            let node = node.node;
            text.push_str(&format!("\nthe certificate of node {node} {warning}"));
        }
    }
    text
}

/// `1 alarm`, or `2 alarms`.
pub(super) fn alarm_count(count: u64) -> String {
    format!("{count} {}", if count == 1 { "alarm" } else { "alarms" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_net::protocol::Unavailable;

    #[test]
    fn table_is_aligned() {
        let node = |node, up| {
            let addr = format!("127.0.0.1:740{node}");
            NodeStatus { node, addr, up, applied: up.then_some(1 << 51), ..NodeStatus::default() }
        };
        let nodes = vec![node(1, true), node(2, false)];
        let table = table(&ClusterStatus { leader: Some(1), nodes });
        let lines: Vec<_> = table.lines().collect();
        assert_eq!(lines[0], "leader: node 1");
        assert!(lines[1..].iter().all(|line| line.len() == lines[1].len()), "{table}");
    }

    #[test]
    fn a_node_without_a_quorum_fails_the_check_unless_it_follows_a_leader() {
        for (ballot, exit) in [(None, Exit::CheckFailed), (Some("1.n4.1".to_owned()), Exit::Done)] {
            let reach = Unavailable { reached: 1, total: 3, needed: 2 };
            let witness = NodeStatus { node: 3, up: true, reach, ballot, ..NodeStatus::default() };
            let status = ClusterStatus { leader: Some(4), nodes: vec![witness] };
            assert_eq!(StatusResult::new(&status, &ClusterVersions::default()).health(), exit);
        }
    }
}
