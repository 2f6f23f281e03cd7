//! `members`: shows and changes the membership of the cluster. Changes are chosen through the log.

mod list;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use paxos_actors::internal::admin_of_client;
use paxos_actors::node::{AdminError, ClusterAdmin, MemberChange};
use paxos_core::internal::Quorums;
use paxos_core::{MemberRole, Membership, NodeId};
use paxos_net::Client;
use paxos_net::internal::shortfall_of_running;
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::read_option::one_of;
use crate::subcommands::quorums::{node_list, tolerance};

const LIST_EXAMPLES: &str = "\
Examples:
  {app} members list
  {app} members list --cluster my-cluster/cluster.toml
  {app} members list -o json";

const ADD_EXAMPLES: &str = "\
Examples:
  {app} members add h4:7400
  {app} members add 127.0.0.1:7404 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members add h4:7400 --role voter";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  {app} members promote 4
  {app} members promote 4 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members promote 4 --force";

const DEMOTE_EXAMPLES: &str = "\
Examples:
  {app} members demote 2
  {app} members demote 2 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members demote 2 -o json";

const REMOVE_EXAMPLES: &str = "\
Examples:
  {app} members remove 3
  {app} members remove 3 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members remove 3 --timeout 1m";

const MOVE_EXAMPLES: &str = "\
Examples:
  {app} members move 3 h9:7400
  {app} members move 3 h9:7400 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members move 3 h9:7400 --force";

const REPLACE_EXAMPLES: &str = "\
Examples:
  {app} members replace 3 h4:7400
  {app} members replace 3 h4:7400 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} members replace 3 h4:7400 --timeout 1m";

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
    /// Add a new node
    ///
    /// The node gets a new number. By default it is a learner, which does not vote. Start it, and
    /// promote it once it has caught up. A new voter or witness has 1 vote. Majorities stay
    /// majorities; with other quorums, phase 2 keeps its threshold, and phase 1 follows from it.
    ///
    /// With PAXOS_PEERS, its host starts with an empty folder and the same line as the others, and
    /// joins by itself. With a cluster file, this command adds the node to that file, and creates
    /// its folder beside it. That needs the folder ca/.
    #[command(after_help = ADD_EXAMPLES)]
    Add(Add),
    /// Make a learner a voter, once it has caught up
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote(MemberOptions),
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
    /// First change the address in PAXOS_PEERS or in the cluster file of the node, and restart it.
    /// The other nodes find it when it connects to them. This command then makes the change
    /// permanent: it informs all nodes and clients, and updates any cluster file here. If the
    /// address belongs to another member that has moved too, the same change records that move.
    #[command(after_help = MOVE_EXAMPLES)]
    Move(Move),
    /// Replace a node by a new one in a single membership change
    ///
    /// The new node gets a new number, and the role and the votes of the old one. It may have the
    /// address of the old node. Start it as after `members add`.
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
    ///
    /// Without this option, the leader refuses a change if the nodes that work now could not run
    /// the cluster afterwards. It does not check that they would survive a further failure. If a
    /// forced change costs the quorum, the cluster works again only when the missing nodes return.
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
    #[serde(skip)]
    moved: BTreeMap<NodeId, String>,
    /// What the cluster lacks after a forced change.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl MembersCommand {
    /// Shows the membership, or changes it and waits until the change has settled.
    ///
    /// # Errors
    /// See [`AdminError`]. Also if the certificate is not an administrator's, or if a file of the
    /// cluster is missing or invalid.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        match &self.action {
            Action::List { common } => list::run(common, output),
            Action::Add(Add { address, role, options }) => {
                let changed =
                    options.change(output, async |admin| admin.add(address, *role).await)?;
                let node = changed.node.unwrap_or_default();
                let mut text = format!("node {node} is a {role}");
                text.push_str(&next_steps(&options.common, &changed, address));
                if *role == MemberRole::Learner {
                    text.push_str(&format!("\nonce it has caught up, run: members promote {node}"));
                }
                show_change(output, &changed, &text)
            }
            Action::Promote(MemberOptions { node, options }) => {
                let changed =
                    options.change(output, async |admin| admin.promote(NodeId(*node)).await)?;
                show_change(output, &changed, &format!("node {node} is a voter"))
            }
            Action::Demote(MemberOptions { node, options }) => {
                let changed =
                    options.change(output, async |admin| admin.demote(NodeId(*node)).await)?;
                show_change(output, &changed, &format!("node {node} is a learner"))
            }
            Action::Remove(MemberOptions { node, options }) => {
                let changed =
                    options.change(output, async |admin| admin.remove(NodeId(*node)).await)?;
                show_removal(output, &changed, *node, "")
            }
            Action::Move(Move { member: MemberOptions { node, options }, address }) => {
                let change =
                    async |admin: &ClusterAdmin| admin.move_to(NodeId(*node), address).await;
                let changed = options.change(output, change)?;
                let mut text = format!("node {node} is at {address}");
                for (other, address) in changed.moved.iter().filter(|(other, _)| other.0 != *node) {
                    text.push_str(&format!(
                        "\nnode {} has moved too, and is at {address}",
                        other.0
                    ));
                }
                show_change(output, &changed, &text)
            }
            Action::Replace(Replace { member: MemberOptions { node, options }, address }) => {
                let change =
                    async |admin: &ClusterAdmin| admin.replace(NodeId(*node), address).await;
                let changed = options.change(output, change)?;
                show_removal(
                    output,
                    &changed,
                    *node,
                    &next_steps(&options.common, &changed, address),
                )
            }
        }
    }
}

impl ChangeOptions {
    fn change(
        &self,
        output: &Output,
        change: impl AsyncFnOnce(&ClusterAdmin) -> Result<MemberChange, AdminError>,
    ) -> anyhow::Result<Changed> {
        let ChangeOptions { force, common } = self;
        let config = common.client_config()?;
        common.with_client(async |client| {
            let file = (!common.uses_peers()).then(|| common.cluster_path());
            let admin = admin_of_client(client.clone(), config, file);
            let changed = change(&if *force { admin.forced() } else { admin }).await?;
            if let Some(error) = &changed.stale_file {
                output.message(format_args!(
                    "warning: the cluster file still names the removed node: {error}"
                ));
            }
            let warning = if *force { shortfall(client, &changed.membership).await } else { None };
            Ok(Changed {
                from: changed.from.0,
                settled: changed.is_settled,
                node: changed.added.map(|node| node.0),
                folder: changed.folder,
                quorums: changed.membership.quorums,
                moved: changed.moved,
                warning,
            })
        })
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

fn next_steps(common: &Common, changed: &Changed, address: &str) -> String {
    let Some(node) = changed.node else { return String::new() };
    let Some(folder) = &changed.folder else {
        return format!(
            "\non its host, run `serve` with an empty folder and the same variables as the others. \
             Set PAXOS_ADDRESS={address} there, or add that entry to its PAXOS_PEERS. It then \
             joins by itself"
        );
    };
    let file = common.cluster_path();
    format!(
        "\ncopy {} and {} to its host, and start it there: serve --cluster {} --node {node}",
        folder.display(),
        file.display(),
        file.display()
    )
}

/// Describes what the members that work now lack to run the cluster.
async fn shortfall(client: &Client, members: &Membership) -> Option<String> {
    let (shortfall, missing) = shortfall_of_running(&client.health().await, members)?;
    let missing = node_list(&missing);
    Some(format!("the nodes that work now have {shortfall}: start or repair {missing}"))
}
