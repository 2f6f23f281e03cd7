//! `drops`: lists and prints the commands at which the replicas have failed.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use clap::{Args, Subcommand};
use paxos_core::internal::CommandPlace;
use paxos_core::{NodeId, RoleKind, Slot};
use paxos_net::internal::{DroppedCommands, FailedCommand, is_admin, read_failure};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError, ClusterHealth, NodeStatus};
use serde::Serialize;

use crate::cli::escape::escape_json;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::timestamp::rfc3339;
use crate::subcommands::quorums::node_list;

const LIST_EXAMPLES: &str = "\
Examples:
  {app} drops list
  {app} drops list --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} drops list -o json";

const SHOW_EXAMPLES: &str = "\
Examples:
  {app} drops show 1742
  {app} drops show 1742 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} drops show 1742 -o json";

const NO_CAUSE: &str = "the process has ended without a message, as after an abort, a stack \
    overflow, a failed allocation or a kill";

/// The arguments of `drops`.
#[derive(Args, Debug)]
pub struct DropsCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the last 64 dropped commands, and those that wait for a verdict
    #[command(after_help = LIST_EXAMPLES)]
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Print such a command as JSON, with the message of its panic
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// The slot of the command
        slot: u64,

        #[command(flatten)]
        common: Common,
    },
}

#[derive(Serialize)]
struct DropList<'a> {
    #[serde(flatten)]
    dropped: &'a DroppedCommands,
    waiting: Vec<HeldCommand>,
}

#[derive(Serialize)]
struct HeldCommand {
    #[serde(flatten)]
    place: CommandPlace,
    /// The nodes that have failed in it.
    nodes: Vec<NodeId>,
}

#[derive(Serialize)]
struct ShownFailure<'a> {
    slot: Slot,
    index: u32,
    identity: &'a str,
    dropped: bool,
    cause: Option<&'a str>,
    /// `null` can be a command, so the field is absent if there is no JSON form.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<serde_json::Value>,
}

impl DropsCommand {
    /// Runs the subcommand. It needs no quorum.
    ///
    /// # Errors
    /// If the caller is no admin, if no node answers, or if none has the command.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let (Action::List { common } | Action::Show { common, .. }) = &self.action;
        let identity = common.client_config()?.credentials.identity().name();
        common.with_client(async |client| {
            // The nodes would hide the names and refuse the commands.
            if !is_admin(&identity) {
                return Err(ClientError::from(Refused::NotAllowed { identity }).into());
            }
            let health = client.health().await;
            require_replica(&health)?;
            match self.action {
                Action::List { .. } => list(&health, output),
                Action::Show { slot, .. } => show(client, &health, Slot(slot), output).await,
            }
        })?;
        Ok(Exit::Done)
    }
}

/// A witness knows no drops.
fn require_replica(health: &ClusterHealth) -> anyhow::Result<()> {
    let mut answered = health.reports.values().flatten();
    if !answered.any(|report| report.hosts.contains(&RoleKind::Learner))
        && let Some(error) = health.reports.values().find_map(|report| report.as_ref().err())
    {
        return Err(error.clone()).context("no replica has answered");
    }
    Ok(())
}

fn list(health: &ClusterHealth, output: &Output) -> anyhow::Result<()> {
    let list = DropList { dropped: &health.drops, waiting: held_commands(health) };
    let mut lines = vec![format!("dropped commands: {}", list.dropped.count)];
    for command in &list.dropped.recent {
        let date = command.at_ms.map_or("no date".to_owned(), rfc3339);
        lines.push(format!("{date}  {command}"));
    }
    for HeldCommand { place, nodes } in &list.waiting {
        lines.push(format!(
            "command {} in slot {} has failed on {}, and waits for a verdict: see `status`",
            place.index,
            place.slot.0,
            node_list(nodes)
        ));
    }
    Ok(output.result(lines.join("\n"), &list)?)
}

async fn show(
    client: &Client,
    health: &ClusterHealth,
    slot: Slot,
    output: &Output,
) -> anyhow::Result<()> {
    let dropped = dropped_places(health);
    let mut places = dropped.clone();
    places.extend(held_commands(health).iter().map(|held| held.place));
    places.retain(|place| place.slot == slot);
    if places.is_empty() {
        let text = format!("`drops list` has no command in slot {}", slot.0);
        return Err(Fault::new(Exit::CheckFailed, text).into());
    }
    let mut result = Ok(());
    for place in places {
        match best_report(client, health, place).await {
            Ok(report) => print(&report, dropped.contains(&place), output)?,
            Err(error) => result = Err(error),
        }
    }
    result
}

fn dropped_places(health: &ClusterHealth) -> BTreeSet<CommandPlace> {
    let commands = health.drops.recent.iter();
    commands.map(|command| CommandPlace { slot: command.slot, index: command.index }).collect()
}

/// The commands that replicas [hold](paxos_core::internal::SlotHold), and that no replica has
/// dropped yet.
fn held_commands(health: &ClusterHealth) -> Vec<HeldCommand> {
    let dropped = dropped_places(health);
    let mut holders = BTreeMap::<_, Vec<_>>::new();
    for NodeStatus { node, held_command, .. } in health.answered() {
        if let Some(place) = *held_command
            && !dropped.contains(&place)
        {
            holders.entry(place).or_default().push(*node);
        }
    }
    holders.into_iter().map(|(place, nodes)| HeldCommand { place, nodes }).collect()
}

/// Asks one node after the other, until a report has a cause.
async fn best_report(
    client: &Client,
    health: &ClusterHealth,
    place: CommandPlace,
) -> anyhow::Result<FailedCommand> {
    let missing = format!(
        "no running node has a report about command {} in slot {}: start a node that has failed \
         in it, or try `log dump`",
        place.index, place.slot.0
    );
    let mut best = Err(Fault::new(Exit::CheckFailed, missing).into());
    for NodeStatus { node, .. } in health.answered() {
        match read_failure(client, *node, place).await {
            Ok(Some(report)) if report.cause.is_some() => return Ok(report),
            Ok(Some(report)) => best = Ok(report),
            Err(error) if best.is_err() => best = Err(error.into()),
            Ok(None) | Err(_) => {}
        }
    }
    best
}

fn print(report: &FailedCommand, dropped: bool, output: &Output) -> anyhow::Result<()> {
    let FailedCommand { slot, index, ref identity, .. } = *report;
    let cause = report.cause.as_deref();
    let text = format!(
        "command {index} of {identity} in slot {} {}\ncause: {}\n{}",
        slot.0,
        if dropped { "was dropped" } else { "waits for a verdict" },
        cause.unwrap_or(NO_CAUSE),
        // The escapes of text would not be valid JSON.
        escape_json(report.command.as_deref().unwrap_or("the command has no JSON form"))
    );
    let command = match &report.command {
        Some(json) if !output.is_text() => {
            Some(serde_json::from_str(json).context("cannot embed the command: use -o text")?)
        }
        _ => None,
    };
    Ok(output.result(text, &ShownFailure { slot, index, identity, dropped, cause, command })?)
}
