//! `members`: shows and changes the membership of the cluster. Changes are chosen through the log.

mod list;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use paxos_actors::log::DataIdentity;
use paxos_actors::{ClusterFile, ClusterFileError};
use paxos_core::{MemberRole, Membership, NodeId, Quorums, Slot};
use paxos_net::client::{Client, ClientConfig, ClientError};
use paxos_net::internal::shortfall_of_running;
use paxos_net::protocol::MembersReport;
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::{Common, one_of, with_client};
use crate::cli::output::Output;
use crate::subcommands::certs::load_authority;
use crate::subcommands::quorums::{node_list, tolerance};
use crate::subcommands::time_limit::poll_patiently;

#[doc(hidden)]
pub use crate::compat::in_members::*;

const LIST_EXAMPLES: &str = "\
Examples:
  {app} members list
  {app} members list --cluster my-cluster/cluster.toml
  {app} members list -o json";

const ADD_EXAMPLES: &str = "\
Examples:
  {app} members add h4:7400 --identity admin
  {app} members add 127.0.0.1:7404 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members add h4:7400 --role voter --identity admin";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  {app} members promote 4 --identity admin
  {app} members promote 4 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members promote 4 --identity admin --force";

const DEMOTE_EXAMPLES: &str = "\
Examples:
  {app} members demote 2 --identity admin
  {app} members demote 2 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members demote 2 --identity admin -o json";

const REMOVE_EXAMPLES: &str = "\
Examples:
  {app} members remove 3 --identity admin
  {app} members remove 3 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members remove 3 --identity admin --timeout 1m";

const MOVE_EXAMPLES: &str = "\
Examples:
  {app} members move 3 h9:7400 --identity admin
  {app} members move 3 h9:7400 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members move 3 h9:7400 --identity admin --force";

const REPLACE_EXAMPLES: &str = "\
Examples:
  {app} members replace 3 h4:7400 --identity admin
  {app} members replace 3 h4:7400 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members replace 3 h4:7400 --identity admin --timeout 1m";

/// The arguments of `members`.
#[derive(Args, Debug)]
pub struct MembersCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the members, and the slot from which they are in effect
    #[command(after_help = LIST_EXAMPLES)]
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Add a new node, and create its folder
    ///
    /// The node gets a new number. Its folder, with a certificate and an empty data directory, is
    /// created beside the cluster file, which must have ca/ beside it. The node is also added to
    /// the cluster file. By default it is a learner, which does not vote. Start it, and promote it
    /// once it has caught up.
    #[command(after_help = ADD_EXAMPLES)]
    Add(Add),
    /// Make a learner a voter, once it has caught up
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote(Promote),
    /// Make a voter a learner
    #[command(after_help = DEMOTE_EXAMPLES)]
    Demote(MemberOptions),
    /// Remove a node, which may be the leader or a failed node
    ///
    /// The removal is complete once snapshots on the remaining members cover everything that the
    /// node helped to choose. Only then can its disk be wiped. The removed node stops by itself.
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove(MemberOptions),
    /// Record the new address of a node after its machine has moved
    ///
    /// First change the address in the cluster file of the node, and restart it. The other nodes
    /// find it when it connects to them. This command then makes the change permanent: it
    /// informs all nodes and clients, and updates the cluster file here.
    #[command(after_help = MOVE_EXAMPLES)]
    Move(Move),
    /// Replace a node by a new one in a single membership change
    #[command(after_help = REPLACE_EXAMPLES)]
    Replace(Replace),
}

#[derive(Args, Debug)]
struct Add {
    /// The address of the new node
    #[arg(value_name = "HOST:PORT")]
    address: String,

    /// The role of the new node
    #[arg(long, value_parser = member_role(), default_value = "learner")]
    role: MemberRole,

    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Args, Debug)]
struct ChangeOptions {
    /// Make the change even if nodes do not answer or lag, so that it may stop the cluster
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct MemberOptions {
    /// The number of the node
    #[arg(value_name = "N")]
    node: u64,

    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Args, Debug)]
struct Promote {
    #[command(flatten)]
    member: MemberOptions,
}

#[derive(Args, Debug)]
struct Move {
    #[command(flatten)]
    member: MemberOptions,

    /// The new address of the node
    #[arg(value_name = "HOST:PORT")]
    address: String,
}

#[derive(Args, Debug)]
struct Replace {
    #[command(flatten)]
    member: MemberOptions,

    /// The address of the new node
    #[arg(value_name = "HOST:PORT")]
    address: String,
}

fn member_role() -> impl TypedValueParser<Value = MemberRole> {
    let help = |role| match role {
        MemberRole::Voter => "Votes, stores the state and can lead",
        MemberRole::Witness => "Votes and stores no state",
        MemberRole::Learner => {
            "Stores the state and can lead, but does not vote; can be promoted to voter"
        }
        MemberRole::ReadReplica => "Stores the state, but neither votes nor leads",
    };
    one_of(MemberRole::ALL.map(|role| (role, role.name(), help(role))).into())
}

/// The result of a membership change.
#[derive(Debug, Serialize)]
struct Changed {
    /// The first slot in which the new membership is in effect.
    from: u64,
    /// Whether removed nodes are no longer needed.
    settled: bool,
    /// The node that was added.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    /// The folder of the added node.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<PathBuf>,
    #[serde(skip)]
    quorums: Quorums,
    /// What the cluster lacks after a forced change.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl MembersCommand {
    /// Shows the membership, or changes it and waits until the change has settled.
    ///
    /// # Errors
    /// See [`ClientError`]. Also if the certificate is not an administrator's, or if a file of the
    /// cluster is missing or invalid.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        match &self.action {
            Action::List { common } => list::run(common, output),
            Action::Add(add) => add.run(output),
            Action::Promote(promote) => promote.run(output),
            Action::Demote(MemberOptions { node, options }) => {
                let changed = change(options, |known| {
                    Ok(known.membership.with_role(NodeId(*node), MemberRole::Learner)?)
                })?;
                show_change(output, &changed, &format!("node {node} is a learner"))
            }
            Action::Remove(MemberOptions { node, options }) => {
                let changed =
                    change(options, |known| Ok(known.membership.without(NodeId(*node))?))?;
                remove_from_cluster_file(&options.common, *node, output);
                show_removal(output, &changed, *node, "")
            }
            Action::Move(command) => command.run(output),
            Action::Replace(replace) => replace.run(output),
        }
    }
}

impl Add {
    fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let role = self.role;
        let address = self.address.clone();
        let plan = |known: &MembersReport| Ok(known.membership.added(role, address)?);
        let changed = change_with_new_node(&self.options, &self.address, plan)?;
        let node = changed.node.unwrap_or_default();
        let mut text = format!("node {node} is a {role}");
        text.push_str(&next_steps(&self.options.common, &changed));
        if role == MemberRole::Learner {
            text.push_str(&format!("\nonce it has caught up, run: members promote {node}"));
        }
        show_change(output, &changed, &text)
    }
}

impl Promote {
    fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let MemberOptions { node, options } = &self.member;
        if !options.force {
            check_caught_up(&options.common, NodeId(*node))?;
        }
        let plan = |known: &MembersReport| {
            Ok(known.membership.with_role(NodeId(*node), MemberRole::Voter)?)
        };
        show_change(output, &change(options, plan)?, &format!("node {node} is a voter"))
    }
}

/// Fails if a learner lags: until it had caught up, the cluster would have one vote less.
fn check_caught_up(common: &Common, node: NodeId) -> anyhow::Result<()> {
    let (next, membership, report) = common.with_client(async |client| {
        let next = client.read_index().await?;
        let membership = client.members_at(next).await?.membership;
        Ok((next, membership, client.status(node).await))
    })?;
    // Only a learner can be promoted. The change itself reports that error.
    let role = membership.members.get(&node).map(|member| member.role);
    let text = match report {
        _ if role != Some(MemberRole::Learner) => return Ok(()),
        Ok(report) if report.next.plus(membership.alpha) >= next => return Ok(()),
        Ok(report) => format!("node {} has not caught up: {}", node.0, lag_text(report.next, next)),
        Err(error) => format!("cannot tell whether node {} has caught up: {error}", node.0),
    };
    Err(Fault::new(Exit::TryAgain, format!("{text}: try again later, or use --force")).into())
}

/// A restored cluster begins at a high slot, so the distance from the first slot says nothing.
fn lag_text(node_next: Slot, cluster_next: Slot) -> String {
    if node_next <= Slot::FIRST {
        return "it has no state yet".to_owned();
    }
    format!("it lags by {} slots", cluster_next.0 - node_next.0)
}

impl Move {
    fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let MemberOptions { node, options } = &self.member;
        let address = &self.address;
        let id = NodeId(*node);
        let path = options.common.cluster_path();
        if !options.force {
            self.check_answer()?;
        }
        ClusterFile::load(&path)?;
        let before = std::fs::read_to_string(&path)?;
        ClusterFile::set_address(&path, id, address).map_err(invalid_address)?;
        let plan =
            |known: &MembersReport| Ok(known.membership.with_address(id, address.clone())?);
        match change(options, plan) {
            Ok(changed) => show_change(output, &changed, &format!("node {node} is at {address}")),
            Err(error)
                if matches!(error.downcast_ref(), Some(ClientError::ChangeOutcomeUnknown(_))) =>
            {
                Err(error.context(format!("node {node} may have moved: check `members list`")))
            }
            Err(error) => {
                ClusterFile::restore(&path, &before)?;
                Err(error)
            }
        }
    }

    /// Fails if the node does not answer at the new address, which may be mistyped.
    fn check_answer(&self) -> anyhow::Result<()> {
        let MemberOptions { node, options } = &self.member;
        let address = &self.address;
        let nodes = [(NodeId(*node), address.clone())].into();
        let config = ClientConfig { nodes, via: None, ..options.common.client_config()? };
        with_client(config, async |client| {
            let answer = client.status(NodeId(*node)).await;
            answer.context("start the node at its new address first, or use --force")?;
            Ok(())
        })
    }
}

impl Replace {
    fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let MemberOptions { node, options } = &self.member;
        let id = NodeId(*node);
        let plan = |known: &MembersReport| {
            let remaining = known.membership.without(id)?;
            let role = known.membership.members.get(&id).map(|member| member.role);
            let next =
                remaining.added(role.unwrap_or(MemberRole::Learner), self.address.clone())?;
            // A removal and an addition would lose the weight, and could change the thresholds.
            let old = &known.membership.quorums;
            let successor = |node| if node == id { remaining.next_id } else { node };
            let weights = old.acceptors().map(|node| (successor(node), old.weight([&node])));
            let quorums = Quorums::weighted(weights.collect(), old.phase1(), old.phase2())?;
            Ok(Membership { quorums, ..next })
        };
        let changed = change_with_new_node(options, &self.address, plan)?;
        remove_from_cluster_file(&options.common, *node, output);
        show_removal(output, &changed, *node, &next_steps(&options.common, &changed))
    }
}

fn show_change(output: &Output, changed: &Changed, text: &str) -> anyhow::Result<Exit> {
    output.result(text, changed)?;
    for line in tolerance(&changed.quorums) {
        output.message(line);
    }
    if let Some(text) = &changed.warning {
        output.message(format_args!("warning: {text}"));
    }
    Ok(Exit::Done)
}

/// Prints that a node was removed. Fails if the node is still needed.
fn show_removal(output: &Output, changed: &Changed, node: u64, next: &str) -> anyhow::Result<Exit> {
    if changed.settled {
        let successor = changed.node.map(|new| format!("; node {new} replaces it"));
        let successor = successor.unwrap_or_default();
        let text = format!("node {node} is removed: its folder can be deleted{successor}{next}");
        return show_change(output, changed, &text);
    }
    let text = format!("node {node} is a member until slot {}{next}", changed.from);
    show_change(output, changed, &text)?;
    let text = format!(
        "the membership is changed, but node {node} is still needed: keep its disk until \
         `members list` no longer reports that removed nodes are needed"
    );
    Err(Fault::new(Exit::TryAgain, text).into())
}

fn next_steps(common: &Common, changed: &Changed) -> String {
    let (Some(node), Some(folder)) = (changed.node, &changed.folder) else {
        return String::new();
    };
    let file = common.cluster_path();
    format!(
        "\ncopy {} and {} to its host, and start it there: serve --cluster {} --node {node}",
        folder.display(),
        file.display(),
        file.display()
    )
}

/// Removes a former member from the cluster file. Members do not need this, so it may fail.
fn remove_from_cluster_file(common: &Common, node: u64, output: &Output) {
    if let Err(error) = ClusterFile::remove_node(&common.cluster_path(), NodeId(node)) {
        output.message(format_args!("warning: the cluster file still names node {node}: {error}"));
    }
}

/// Changes the newest membership to the result of `plan`, and waits until the change has settled.
fn change(
    ChangeOptions { force, common }: &ChangeOptions,
    plan: impl FnOnce(&MembersReport) -> anyhow::Result<Membership>,
) -> anyhow::Result<Changed> {
    common.with_client(async |client| {
        let known = client.members().await?;
        let next = plan(&known)?;
        check_replica_count(&known.membership, &next)?;
        let from = reconfigure(client, &known, &next, *force).await?;
        Ok(wait_until_settled(client, from, next, common, *force).await)
    })
}

/// Rejects a change after which too few members store the state: witnesses could no longer trim
/// their logs, and no removal would complete. A cluster that already has too few can be changed.
fn check_replica_count(known: &Membership, next: &Membership) -> anyhow::Result<()> {
    if let Some(needed) = next.replicas_needed()
        && !next.can_have_enough_snapshots()
        && known.can_have_enough_snapshots()
    {
        let count = next.replicas().count();
        let text = format!(
            "the number of members that store the state would be {count}, but must be at least \
             {needed}: otherwise witnesses cannot trim their logs. Add a replica first"
        );
        return Err(Fault::usage(text).into());
    }
    Ok(())
}

/// Like [`change`], for a plan that adds a node. Creates the node's folder first, so that a failure
/// there leaves the membership unchanged.
fn change_with_new_node(
    ChangeOptions { force, common }: &ChangeOptions,
    address: &str,
    plan: impl FnOnce(&MembersReport) -> anyhow::Result<Membership>,
) -> anyhow::Result<Changed> {
    let path = common.cluster_path();
    let beside = path.parent().unwrap_or(Path::new("")).to_owned();
    let ClusterFile { cluster, nodes, .. } = ClusterFile::load(&path)?;
    let authority = load_authority(&beside)?;
    common.with_client(async |client| {
        let known = client.members().await?;
        let next = plan(&known)?;
        let node = known.membership.next_id;
        check_replica_count(&known.membership, &next)?;
        let folder = paxos_actors::node_folder(&beside, node);
        // The node that is replaced, or the rest of an attempt with an unknown outcome.
        let outdated: Vec<_> = nodes
            .into_iter()
            .filter(|(id, at)| *id == node || (at == address && !next.members.contains_key(id)))
            .map(|(id, _)| id)
            .collect();
        let text = std::fs::read_to_string(&path)?;
        ClusterFile::add_node(&path, node, address, &outdated).map_err(invalid_address)?;
        let role = next.members[&node].role;
        let identity = DataIdentity { cluster, node, genesis: known.genesis.clone(), role };
        if let Err(error) =
            paxos_actors::create_node_folder_at(&folder, &authority, &identity, address)
        {
            ClusterFile::restore(&path, &text)?;
            return Err(error.into());
        }
        match reconfigure(client, &known, &next, *force).await {
            Ok(from) => {
                let changed = wait_until_settled(client, from, next, common, *force).await;
                Ok(Changed { node: Some(node.0), folder: Some(folder), ..changed })
            }
            Err(error @ ClientError::ChangeOutcomeUnknown(_)) => {
                let folder = folder.display();
                let advice = format!("if it was not, delete {folder} and try again");
                let text = format!("node {} may have been added: check `members list`", node.0);
                Err(anyhow::Error::new(error).context(format!("{text}; {advice}")))
            }
            Err(error) => {
                ClusterFile::restore(&path, &text)?;
                std::fs::remove_dir_all(&folder)?;
                Err(error.into())
            }
        }
    })
}

/// The file was read successfully just before, so only the new address can be invalid.
fn invalid_address(error: ClusterFileError) -> anyhow::Error {
    match error {
        ClusterFileError::Invalid { what, .. } => Fault::usage(what).into(),
        error => error.into(),
    }
}

/// Changes the membership. If the answer is lost, the newest membership shows the outcome.
async fn reconfigure(
    client: &Client,
    known: &MembersReport,
    next: &Membership,
    force: bool,
) -> Result<Slot, ClientError> {
    let result = if force {
        client.force_reconfigure(known.from, next.clone()).await
    } else {
        client.reconfigure(known.from, next.clone()).await
    };
    let Err(ClientError::ChangeOutcomeUnknown(_)) = &result else { return result };
    match client.members().await {
        Ok(now) if now.from > known.from && now.membership == *next => Ok(now.from),
        _ => result,
    }
}

/// Waits until the membership in effect from slot `from` has settled, or the timeout has passed.
async fn wait_until_settled(
    client: &Client,
    from: Slot,
    next: Membership,
    common: &Common,
    is_forced: bool,
) -> Changed {
    let settled = async || {
        let now = client.members().await.ok()?;
        (now.from >= from && now.settled).then_some(())
    };
    let settled = poll_patiently(client, common.timeout, settled).await.is_some();
    let warning = if is_forced { shortfall(client, &next).await } else { None };
    Changed { from: from.0, settled, node: None, folder: None, quorums: next.quorums, warning }
}

/// Describes what the members that work now lack to run the cluster.
async fn shortfall(client: &Client, members: &Membership) -> Option<String> {
    let (shortfall, missing) = shortfall_of_running(&client.health().await, members)?;
    let missing = node_list(&missing);
    Some(format!("the nodes that work now have {shortfall}: start or repair {missing}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_with_a_state_has_a_lag() {
        assert_eq!(lag_text(Slot::FIRST, Slot(1 << 50)), "it has no state yet");
        assert_eq!(lag_text(Slot(100), Slot(900)), "it lags by 800 slots");
    }
}
