//! `leader`: shows the leader and past leader changes, and transfers leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use paxos_core::{Membership, NodeId};
use paxos_net::internal::{ChangeRecord, ObservedChange};
use paxos_net::{Client, ClientError};
use serde::Serialize;
use tokio::time::timeout;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::timestamp::rfc3339;

/// How long a finished transfer waits for the priorities of the nodes, which only a warning needs.
const DETAILS_GRACE: Duration = Duration::from_millis(500);

const SHOW_EXAMPLES: &str = "\
Examples:
  {app} leader show
  {app} leader show --cluster my-cluster/cluster.toml
  {app} leader show -o json";

const HISTORY_EXAMPLES: &str = "\
Examples:
  {app} leader history
  {app} leader history --cluster my-cluster/cluster.toml
  {app} leader history -o json";

const TRANSFER_EXAMPLES: &str = "\
Examples:
  {app} leader transfer
  {app} leader transfer 2 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} leader transfer 2 -o json";

/// The arguments of `leader`.
#[derive(Args, Debug)]
pub struct LeaderCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the current leader
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        #[command(flatten)]
        common: Common,
    },
    /// Show past leader changes: when, why, and how long each step took
    ///
    /// Each node records its latest 256 changes since it started. Times are from the nodes' own
    /// clocks. T_detect is the silence after which a leader was suspected. T_elect is the time from
    /// then until another node was elected. T_ready is the time from the election until the first
    /// slot proposed by the new leader was chosen.
    #[command(after_help = HISTORY_EXAMPLES)]
    History {
        #[command(flatten)]
        common: Common,
    },
    /// Transfer leadership to another node; requires an administrator's certificate
    ///
    /// The leader pauses new commands, and waits up to about a second until its proposals are
    /// chosen and the successor knows all of them. Commands are delayed, but none fails. If the
    /// successor does not catch up in time, or too few nodes could vote for it, the leader keeps
    /// leading, and the exit code is 75. On a slow network it waits for several round trips. If
    /// another node has a higher priority than the successor, the leadership returns to that node.
    #[command(after_help = TRANSFER_EXAMPLES)]
    Transfer {
        /// The number of the successor [default: the first voter that has caught up]
        #[arg(value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        to: Option<u64>,

        #[command(flatten)]
        common: Common,
    },
}

/// The leader changes that all nodes recorded, in order of time.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct History {
    changes: Vec<ObservedChange>,
    /// Nodes that did not answer. Their records are missing.
    missing: Vec<u64>,
}

impl LeaderCommand {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// The errors of the client. Also if there is no leader.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        match &self.action {
            Action::Show { common } => {
                let NodeId(leader) =
                    common.with_client(async |client| Ok(client.leader().await?))?;
                output
                    .result(format_args!("node {leader}"), &BTreeMap::from([("leader", leader)]))?;
                Ok(Exit::Done)
            }
            Action::History { common } => show_history(common, output),
            Action::Transfer { to, common } => transfer(common, to.map(NodeId), output),
        }
    }
}

fn transfer(common: &Common, to: Option<NodeId>, output: &Output) -> anyhow::Result<Exit> {
    let nodes = common.client_config()?.nodes;
    if let Some(to) = to.filter(|to| !nodes.contains_key(to)) {
        return Err(Fault::usage(format!("the cluster file names no node {}", to.0)).into());
    }
    let ((membership, from, leader), details) = common.with_client(async |client| {
        let asking = client.clone();
        let details = tokio::spawn(async move { asking.statuses().await });
        let transferred = request_transfer(client, to).await?;
        let details = timeout(DETAILS_GRACE, details).await.ok().and_then(Result::ok);
        Ok((transferred, details.unwrap_or_default()))
    })?;
    let mut transferred = BTreeMap::from([("from", from.0), ("leader", leader.0)]);
    let priority = |node| Some(details.get(&node)?.as_ref().ok()?.network.priority);
    let best = membership.candidates().max_by_key(|node| priority(*node));
    let own = priority(leader);
    let preferred = best.filter(|best| own.is_some() && priority(*best) > own);
    transferred.extend(preferred.map(|node| ("returns_to", node.0)));
    output.result(format_args!("node {} leads", leader.0), &transferred)?;
    if let Some(NodeId(preferred)) = preferred {
        output.message(format_args!(
            "warning: the leadership will return to node {preferred}, which has a higher \
             `priority` in its settings.toml"
        ));
    }
    if to.map_or(leader != from, |to| to == leader) {
        Ok(Exit::Done)
    } else {
        // A third node leads, because of a failure or another transfer at the same time.
        Ok(Exit::TryAgain)
    }
}

/// Returns the membership, the old leader and the new one.
async fn request_transfer(
    client: &Client,
    to: Option<NodeId>,
) -> anyhow::Result<(Membership, NodeId, NodeId)> {
    let membership = client.members().await?.membership;
    let member = to.and_then(|to| membership.members.get(&to));
    if let Some(member) = member.filter(|member| !member.role.leads()) {
        return Err(Fault::usage(format!("a {} cannot lead", member.role)).into());
    }
    let from = client.leader().await?;
    Ok((membership, from, client.transfer(from, to).await?))
}

/// Asks every node for its records and prints them.
fn show_history(common: &Common, output: &Output) -> anyhow::Result<Exit> {
    let answers = common.with_client(async |client| Ok(client.changes().await))?;
    let history = History::new(answers);
    if history.changes.is_empty() && !history.missing.is_empty() {
        let text = "no node that answered has recorded a leader change: see status";
        return Err(Fault::new(Exit::NoQuorum, text).into());
    }
    output.result(history.text(), &history)?;
    if !history.missing.is_empty() {
        let nodes: Vec<_> = history.missing.iter().map(u64::to_string).collect();
        output.message(format_args!(
            "warning: no answer from node {}: its records are missing",
            nodes.join(", ")
        ));
    }
    Ok(Exit::Done)
}

impl History {
    fn new(answers: BTreeMap<NodeId, Result<Vec<ChangeRecord>, ClientError>>) -> Self {
        let mut history = History::default();
        for (node, answer) in answers {
            match answer {
                Ok(changes) => {
                    let lines = changes.into_iter().map(|change| ObservedChange::new(node, change));
                    history.changes.extend(lines);
                }
                Err(_) => history.missing.push(node.0),
            }
        }
        history.changes.sort_by_key(|line| line.at_ms);
        history
    }

    /// One line per change. Times are from the nodes' own clocks.
    fn text(&self) -> String {
        let lines: Vec<_> = self.changes.iter().map(describe).collect();
        if lines.is_empty() { "no leader change recorded".to_owned() } else { lines.join("\n") }
    }
}

/// A leader change in one line.
pub fn describe(change: &ObservedChange) -> String {
    let leader = match (change.leader, &change.ballot) {
        (Some(leader), Some(ballot)) => format!("node {leader} leads with {ballot}"),
        _ => "no leader".to_owned(),
    };
    let parts = [
        ("T_detect", change.detect_ms),
        ("T_elect", change.elect_ms),
        ("T_ready", change.ready_ms),
    ];
    let took = parts.iter().find_map(|(name, took)| Some(format!(", {name} {} ms", (*took)?)));
    let at = rfc3339(change.at_ms);
    let node = change.node;
    let why = &change.why;
    format!("{at}  node {node}: {leader}: {why}{}", took.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::internal::ElectionPhase;
    use paxos_core::{Ballot, LeaderChange};
    use std::time::Duration;

    fn record(
        at_ms: u64,
        leader: Option<u64>,
        why: &str,
        took: Option<ElectionPhase>,
    ) -> ChangeRecord {
        let ballot = |node| Ballot { round: 4, node: NodeId(node), incarnation: 1 };
        let change = LeaderChange { leader: leader.map(ballot), why: why.to_owned(), took };
        ChangeRecord { at_ms, change }
    }

    #[test]
    fn records_of_all_nodes_form_one_timeline() {
        let took = |millis| Duration::from_millis(millis);
        let one = vec![
            record(
                1_700_000_000_000,
                None,
                "n2 was silent",
                Some(ElectionPhase::Detect(took(251))),
            ),
            record(1_700_000_000_057, Some(1), "won", Some(ElectionPhase::Elect(took(57)))),
        ];
        let three = vec![record(1_700_000_000_058, Some(1), "n1 leads", None)];
        let unreachable = ClientError::Closed;
        let answers = [(NodeId(1), Ok(one)), (NodeId(2), Err(unreachable)), (NodeId(3), Ok(three))];
        let history = History::new(answers.into());
        assert_eq!(history.missing, [2]);
        let text = history.text();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(
            lines,
            [
                "2023-11-14T22:13:20.000Z  node 1: no leader: n2 was silent, T_detect 251 ms",
                "2023-11-14T22:13:20.057Z  node 1: node 1 leads with 4.n1.1: won, T_elect 57 ms",
                "2023-11-14T22:13:20.058Z  node 3: node 1 leads with 4.n1.1: n1 leads",
            ]
        );
        let json = crate::cli::output::json(&history).unwrap();
        assert!(json.contains(r#""why":"n2 was silent","detect_ms":251}"#), "{json}");
    }
}
