//! `status`: shows the leader and the state of every node.

use std::time::SystemTime;

use clap::Args;
use paxos_core::NodeId;
use paxos_net::internal::{ClusterStatus, NodeView, expiry_warning};
use paxos_net::{ClusterHealth, HealthFinding, Symptom};
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::quorums::node_list;
use crate::subcommands::versions::version_lines;

/// The arguments of `status`.
#[derive(Args, Debug)]
pub struct StatusCommand {
    /// Exit with 0 only if there is a leader and every node works and is up to date, with 69 if
    /// there is no leader, and with 1 after any other finding that is more than a warning
    #[arg(long)]
    check: bool,

    /// With --check: exit with 0 if these nodes can be stopped now, whatever else is wrong
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "check")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    without: Vec<u64>,

    #[command(flatten)]
    common: Common,
}

impl StatusCommand {
    /// Asks every node for its status and prints the answers.
    ///
    /// # Errors
    /// If the configuration is invalid, or if no node answers.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let health = self.common.with_client(async |client| Ok(client.health().await))?;
        let status = &health.status;
        let result = StatusResult { status, without: self.stop_verdict(&health)? };
        let table = table_with(status, |node| certificate_warning(&health, NodeId(node.node)));
        let lines = [vec![table], version_lines(status), priorities(status), result.health()];
        output.result(lines.concat().join("\n"), &result)?;
        for line in status.nodes.iter().filter(|line| !line.up) {
            let why = line.why.as_deref().unwrap_or("no answer");
            output.message(format_args!("node {}: {why}", line.node));
        }
        if status.nodes.iter().any(|line| line.up) {
            let passes = result.without.map_or(health.is_healthy(), |verdict| verdict.can_stop);
            return Ok(match status.leader {
                None if self.check => Exit::NoQuorum,
                Some(_) if self.check && !passes => Exit::CheckFailed,
                _ => Exit::Done,
            });
        }
        // If every node rejects the certificate, the cluster is running.
        if let Some(Err(error)) = health.reports.into_values().next()
            && Exit::of(&error.into()) == Exit::Certificate
        {
            let text = "every node rejected the certificate";
            return Err(Fault::new(Exit::Certificate, text).into());
        }
        let count = status.nodes.len();
        let text = format!("no node answered: reached 0 of {count}; are they running?");
        Err(Fault::new(Exit::NoQuorum, text).into())
    }

    fn stop_verdict(&self, health: &ClusterHealth) -> Result<Option<StopVerdict>, Fault> {
        let nodes: Vec<_> = self.without.iter().copied().map(NodeId).collect();
        if nodes.is_empty() {
            return Ok(None);
        }
        if let Some(members) = health.status.leader.and(health.members.as_ref())
            && let Some(NodeId(node)) =
                nodes.iter().find(|node| **node >= members.membership.next_id)
        {
            return Err(Fault::usage(format!("there is no node {node}: see `members list`")));
        }
        let why = health.check_without(&nodes).err().map(|risk| risk.to_string());
        Ok(Some(StopVerdict { nodes, can_stop: why.is_none(), why }))
    }
}

/// The status, and the answer to `--without` if that was given.
#[derive(Serialize)]
struct StatusResult<'a> {
    #[serde(flatten)]
    status: &'a ClusterStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    without: Option<StopVerdict>,
}

/// The answer to `--without`.
#[derive(Serialize)]
struct StopVerdict {
    nodes: Vec<NodeId>,
    can_stop: bool,
    why: Option<String>,
}

impl StatusResult<'_> {
    /// A line for each finding that the table lacks, and what the cluster survives.
    fn health(&self) -> Vec<String> {
        let ClusterStatus { leader, findings, survives, drops, .. } = self.status;
        let is_new = |finding: &&HealthFinding| {
            !matches!(finding.symptom, Symptom::Down | Symptom::Certificate)
        };
        let mut lines: Vec<_> = findings.iter().filter(is_new).map(ToString::to_string).collect();
        // Drops are findings for only a day.
        let shown = findings.iter().filter(|finding| finding.symptom == Symptom::CommandDropped);
        if drops.count > shown.count() as u64
            && let Some(last) = drops.recent.last()
        {
            let count = drops.count;
            lines
                .push(format!("dropped commands: {count}, most recently {last}; see `drops list`"));
        }
        let replicas =
            self.status.nodes.iter().filter_map(|node| Some((node.applied, node.facts.pending?)));
        if let Some((_, pending)) = replicas.max_by_key(|(applied, _)| *applied)
            && pending.messages + pending.effects > 0
        {
            lines.push(format!(
                "scheduled messages: {}, undelivered effects: {}; see `pending list`",
                pending.messages, pending.effects
            ));
        }
        if leader.is_some() {
            let noun = if *survives == 1 { "failure" } else { "failures" };
            lines.push(format!("the cluster survives {survives} further {noun}"));
        }
        lines.extend(self.without.iter().map(|StopVerdict { nodes, why, .. }| match why {
            None => format!("{} can be stopped now", node_list(nodes)),
            Some(why) => format!("{} cannot be stopped now: {why}", node_list(nodes)),
        }));
        lines
    }
}

/// A line for each node with a priority above 0.
fn priorities(status: &ClusterStatus) -> Vec<String> {
    let line = |node: &NodeView| {
        let priority = node.priority.filter(|priority| *priority > 0)?;
        Some(format!("node {} has priority {priority}", node.node))
    };
    status.nodes.iter().filter_map(line).collect()
}

fn certificate_warning(health: &ClusterHealth, node: NodeId) -> Option<String> {
    health.report(node)?.certificate_warning(SystemTime::now())
}

/// The state as a table. It lacks the lifetimes of the certificates, so its warnings about them
/// begin 60 days before their end.
pub fn table(status: &ClusterStatus) -> String {
    table_with(status, |node| node.certificate_days.and_then(expiry_warning))
}

fn table_with(
    status: &ClusterStatus,
    certificate_warning: impl Fn(&NodeView) -> Option<String>,
) -> String {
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
            if node.is_running() { "yes" } else { "no" },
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
        if let Some(warning) = certificate_warning(node) {
            let node = node.node;
            text.push_str(&format!("\nthe certificate of node {node} {warning}"));
        }
    }
    text
}

/// `1 alarm`, or `2 alarms`.
fn alarm_count(count: u64) -> String {
    format!("{count} {}", if count == 1 { "alarm" } else { "alarms" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_aligned() {
        let node = |node, up| {
            let addr = format!("127.0.0.1:740{node}");
            NodeView { node, addr, up, applied: up.then_some(1 << 51), ..NodeView::default() }
        };
        let nodes = vec![node(1, true), node(2, false)];
        let table = table(&ClusterStatus { leader: Some(1), nodes, ..ClusterStatus::default() });
        let lines: Vec<_> = table.lines().collect();
        assert_eq!(lines[0], "leader: node 1");
        assert!(lines[1..].iter().all(|line| line.len() == lines[1].len()), "{table}");
    }
}
