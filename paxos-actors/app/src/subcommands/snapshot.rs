//! `snapshot`: creates, lists, verifies and shows snapshots.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::path::Path;

use clap::{Args, Subcommand};
use paxos_actors::internal::{
    SnapshotContent, SnapshotReport, Snapshots, failure_of, save_snapshot,
};
use paxos_actors::node::bootstrap::InitError;
use paxos_core::internal::{Replica, service_of_snapshot};
use paxos_core::{NodeId, StateMachine};
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::node_options::NodeOptions;
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::backup::{require_fitting_types, show_state};

const NOW_EXAMPLES: &str = "\
Examples:
  {app} snapshot now
  {app} snapshot now --node 2 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} snapshot now --timeout 1m";

const LIST_EXAMPLES: &str = "\
Examples:
  {app} snapshot list --node 1
  {app} snapshot list --node 2 --cluster my-cluster/cluster.toml
  {app} snapshot list --node 3 -o json";

const VERIFY_EXAMPLES: &str = "\
Examples:
  {app} snapshot verify --node 1
  {app} snapshot verify --node 2 --cluster my-cluster/cluster.toml
  {app} snapshot verify --node 3 --identity /etc/node-3 -o json";

const SHOW_EXAMPLES: &str = "\
Examples:
  {app} snapshot show
  {app} snapshot show --cluster dev/cluster.toml --identity dev/admin
  {app} snapshot show -o json";

/// The arguments of `snapshot`.
#[derive(Args, Debug)]
pub struct SnapshotCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Save a snapshot on every node that stores the state, or on one node
    ///
    /// Waits until the snapshots are on disk. They contain every command acknowledged before. A
    /// quorum must confirm which commands these are. Nodes that do not answer are named, and the
    /// exit code is then 75.
    #[command(after_help = NOW_EXAMPLES)]
    Now {
        /// Save a snapshot only on this node
        #[arg(long, value_name = "N")]
        node: Option<u64>,

        #[command(flatten)]
        common: Common,
    },
    /// List the snapshots in a node's folder; the node may be running or stopped
    #[command(after_help = LIST_EXAMPLES)]
    List(NodeOptions),
    /// Verify the snapshots in a node's folder: their checksums, and that the service decodes them
    ///
    /// If a snapshot is damaged, the message names its file, and the exit code is 74. The export of
    /// a database is not imported, so only its checksum is verified. The exit code is 78 if this
    /// program has another service, an older version, or types that do not fit.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(NodeOptions),
    /// Print the state as JSON, with every acknowledged command; requires an administrator's
    /// certificate
    ///
    /// The state must be in memory. This command needs as much memory as a node does.
    #[command(after_help = SHOW_EXAMPLES)]
    Show(Common),
}

#[derive(Debug, Serialize)]
struct SavedLine {
    node: u64,
    /// The last slot that the snapshot covers.
    saved: u64,
}

#[derive(Debug, Serialize)]
struct ListedLine<'a> {
    file: &'a Path,
    /// The last slot that the snapshot covers.
    saved: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    trouble: Option<&'static str>,
}

impl SnapshotCommand {
    /// Runs the subcommand. `verify` also has the service `S` decode the snapshots.
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        match &self.action {
            Action::Now { node, common } => save_now(*node, common, output),
            Action::Show(common) => show_state::<S>(common, output),
            Action::List(node) => list(node, output, false),
            Action::Verify(node) => {
                let exit = list(node, output, true)?;
                decode_all::<S>(node)?;
                Ok(exit)
            }
        }
    }
}

fn save_now(only: Option<u64>, common: &Common, output: &Output) -> anyhow::Result<Exit> {
    let (nodes, missed) = common.with_client(async |client| {
        let needed = client.read_index().await?;
        let nodes: Vec<_> = match only {
            Some(node) => vec![NodeId(node)],
            None => client.members_at(needed).await?.membership.replicas().collect(),
        };
        let mut lines = Vec::new();
        let mut missed = Vec::new();
        for node in nodes {
            match save_snapshot(client, node, needed, common.timeout, output).await {
                Ok(end) => lines.push(SavedLine { node: node.0, saved: end.0 - 1 }),
                // The other nodes need not wait until this one is up again.
                Err(error)
                    if only.is_none()
                        && matches!(
                            Exit::of_code(error.exit_code()),
                            Exit::NoQuorum | Exit::TryAgain
                        ) =>
                {
                    missed.push(failure_of(node, &error));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok((lines, missed))
    })?;
    let line = |line: &SavedLine| format!("node {}: saved up to slot {}", line.node, line.saved);
    let text = nodes.iter().map(line).collect::<Vec<_>>().join("\n");
    if !nodes.is_empty() {
        output.result(text, &BTreeMap::from([("nodes", nodes)]))?;
    }
    if missed.is_empty() {
        Ok(Exit::Done)
    } else {
        Err(Fault::new(Exit::TryAgain, missed.join("\n")).into())
    }
}

/// Lists the snapshots in the folder of a node. Fails if one of them is damaged.
fn list(node: &NodeOptions, output: &Output, verify: bool) -> anyhow::Result<Exit> {
    let config = node.config()?;
    let reports = config.snapshots_in(&node.data_dir(&config), verify)?;
    let lines: Vec<_> = reports.iter().map(ListedLine::of).collect();
    let text = if lines.is_empty() {
        "no snapshots".to_owned()
    } else {
        lines.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    output.result(text, &BTreeMap::from([("snapshots", &lines)]))?;
    match lines.iter().find_map(|line| Some((line.file.display(), line.trouble?))) {
        Some((file, trouble)) => {
            let verdict =
                if Snapshots::is_damage(trouble) { "is damaged" } else { "cannot be used" };
            Err(Fault::new(Exit::Disk, format!("{file} {verdict}: {trouble}")).into())
        }
        None => Ok(Exit::Done),
    }
}

/// Decodes the snapshots of a node, and checks that this program can start from the newest one.
fn decode_all<S: StateMachine>(node: &NodeOptions) -> anyhow::Result<()> {
    let config = node.config()?;
    let reports = config.snapshots_in(&node.data_dir(&config), false)?;
    let newest = reports.iter().map(|report| report.end).max();
    for SnapshotReport { path, end, .. } in reports {
        let unusable = |why: &str| {
            Fault::new(Exit::Disk, format!("{} cannot be decoded: {why}", path.display()))
        };
        let mut file = match File::open(&path) {
            // A running node deletes its older snapshots.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let content = SnapshotContent::read(config.cluster.cluster, &mut file)?;
        let state = content.map_err(unusable)?.state;
        let (runs, version) = service_of_snapshot(&state).map_err(|error| unusable(&error.0))?;
        if runs != S::NAME {
            return Err(InitError::OtherService { runs, program: S::NAME }.into());
        }
        if version > S::VERSION {
            return Err(InitError::OldProgram { version, supports: S::VERSION }.into());
        }
        let replica = Replica::<S>::restore_verified(&state).map_err(|error| unusable(&error.0))?;
        // The cluster may have changed its types since an older snapshot.
        if Some(end) == newest {
            require_fitting_types(&replica)?;
        }
    }
    Ok(())
}

impl<'a> ListedLine<'a> {
    fn of(report: &'a SnapshotReport) -> Self {
        let SnapshotReport { path, end, bytes, trouble } = report;
        let saved = end.0.saturating_sub(1);
        ListedLine { file: path, saved, bytes: *bytes, trouble: *trouble }
    }
}

impl fmt::Display for ListedLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ListedLine { file, saved, bytes, trouble } = self;
        write!(f, "{}  up to slot {saved}, {bytes} bytes", file.display())?;
        match trouble {
            Some(trouble) if Snapshots::is_damage(trouble) => write!(f, "  DAMAGED: {trouble}"),
            Some(trouble) => write!(f, "  {trouble}"),
            None => Ok(()),
        }
    }
}
