//! `dev`: runs a cluster of three nodes in one process.

mod restarts;

use std::fs;
use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use paxos_actors::config::{ClusterFile, StartError};
use paxos_actors::database::DatabaseError;
use paxos_actors::internal::{accepting_replays, node_folder};
use paxos_actors::node::Failure;
use paxos_actors::node::bootstrap::{CLUSTER_FILE, InitOptions, Preset};
use paxos_actors::{NodeConfig, NodeHandle};
use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::PeerRefusal;
use paxos_net::{VariableError, Variables};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::cli::app::block_on;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::signals::Signals;
use crate::local_cluster::ports::free_addresses;
use crate::subcommands::node_setup::{NodeSetup, NodeTasks, prepare_process, stop_in_time};

const NODES: u16 = 3;

/// The port of the first node, unless `--port` is given.
const PORT: u16 = 8401;

/// Marks a folder that `dev` has created. It also keeps the keys out of git.
const MARK: (&str, &str) = (".gitignore", "# Created by `dev`. It contains keys.\n*\n");

/// This file exists once a child has printed the cluster, so that a restart prints nothing.
const ANNOUNCED: &str = ".announced";

/// The arguments of `dev`.
#[derive(Args, Debug)]
pub(crate) struct DevCommand {
    /// The folder of the cluster. The first run creates it, and later runs continue with its data
    #[arg(long, value_name = "DIR", default_value = "dev")]
    dir: PathBuf,

    /// The port of node 1 in a new cluster; the others follow it. 0 selects free ports [default:
    /// 8401]
    #[arg(long, value_parser = clap::value_parser!(u16).range(..=i64::from(u16::MAX - NODES + 1)))]
    port: Option<u16>,

    /// Exit when a command fails, instead of restarting the nodes until they drop it. The nodes
    /// then run in this process, as a debugger needs [env: PAXOS_NEVER_DROP]
    #[arg(long)]
    never_drop: bool,

    /// The id of the process that restarts this one.
    #[arg(long, hide = true)]
    child_of: Option<u32>,
}

/// The running cluster, as printed.
#[derive(Serialize)]
struct DevCluster {
    file: PathBuf,
    nodes: Vec<DevNode>,
}

#[derive(Serialize)]
struct DevNode {
    node: u64,
    addr: String,
    url: Option<String>,
}

impl DevCommand {
    /// Whether the arguments ask for [`run_with_restarts`](Self::run_with_restarts).
    pub(crate) fn wants_restarts(&self) -> Result<bool, VariableError> {
        Ok(!self.never_drops()? && self.child_of.is_none())
    }

    /// Runs the cluster in a child, which gets the command line of this process.
    pub(crate) fn run_with_restarts(&self, output: &Output) -> anyhow::Result<Exit> {
        if !self.is_new()? {
            fs::remove_file(self.dir.join(ANNOUNCED)).ok();
        }
        block_on(restarts::supervise(&self.dir, output))
    }

    /// Runs the cluster in this process, until a signal stops it or a node fails.
    pub(crate) fn run<S: StateMachine>(
        &self,
        preset: Preset,
        setup: &NodeSetup<S>,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        prepare_process::<S>();
        paxos_actors::internal::show_commands();
        if self.is_new()? {
            let options = InitOptions { preset, ..InitOptions::new(&self.dir, self.addresses()?) };
            self.add_http(paxos_actors::node::bootstrap::init::<S>(&options)?)?;
        }
        let configs = self.configs()?;
        let never_drops = self.never_drops()?;
        let runtime = actix_rt::System::new();
        let (nodes, signals) = runtime.block_on(async {
            let mut nodes = Vec::new();
            let signals = Signals::catch()?;
            for config in configs {
                let id = config.node;
                let node = accepting_replays(setup.complete(config.into()).allow_volatile_data());
                let node = if never_drops { node.never_drop() } else { node };
                nodes.push(node.spawn().await.map_err(|error| self.on_start_error(id, error))?);
            }
            anyhow::Ok((nodes, signals))
        })?;
        runtime.block_on(self.serve(&nodes, &setup.tasks, signals, output))
    }

    fn never_drops(&self) -> Result<bool, VariableError> {
        Ok(self.never_drop || Variables::ENVIRONMENT.flag("PAXOS_NEVER_DROP")? == Some(true))
    }

    /// Whether the folder is missing or empty. The nodes of any other cluster may run elsewhere,
    /// and a second copy of a node must never vote.
    fn is_new(&self) -> anyhow::Result<bool> {
        let dir = self.dir.display();
        let is_empty = match fs::read_dir(&self.dir) {
            Ok(mut entries) => entries.next().is_none(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            Err(error) => return Err(Fault::usage(format!("cannot use {dir}: {error}")).into()),
        };
        if is_empty || fs::read_to_string(self.dir.join(MARK.0)).is_ok_and(|text| text == MARK.1) {
            return Ok(is_empty);
        }
        Err(Fault::usage(format!("`dev` has not created {dir}: choose another with --dir")).into())
    }

    fn addresses(&self) -> io::Result<Vec<String>> {
        match self.port.unwrap_or(PORT) {
            0 => free_addresses(NODES.into()),
            first => Ok((0..NODES).map(|index| format!("127.0.0.1:{}", first + index)).collect()),
        }
    }

    /// Each node serves HTTP on the TCP port with the number of its UDP port.
    fn add_http(&self, mut file: ClusterFile) -> anyhow::Result<()> {
        for (node, address) in &file.nodes {
            file.http.insert(*node, address.parse()?);
        }
        for (name, text) in [(CLUSTER_FILE, file.to_toml().as_str()), MARK] {
            let path = self.dir.join(name);
            fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }

    /// The nodes that have a folder here.
    fn configs(&self) -> anyhow::Result<Vec<NodeConfig>> {
        let path = self.dir.join(CLUSTER_FILE);
        let file = ClusterFile::load(&path)?;
        if let Some(port @ 1..) = self.port
            && file.http.values().next().is_some_and(|address| address.port() != port)
        {
            let dir = self.dir.display();
            let why = format!(
                "the cluster in {dir} has other ports: omit --port, use another --dir, or remove \
                 that folder with its data"
            );
            return Err(Fault::usage(why).into());
        }
        let nodes = file.nodes.into_keys().filter(|node| node_folder(&self.dir, *node).exists());
        Ok(nodes.map(|node| NodeConfig::load(&path, node, None)).collect::<Result<_, _>>()?)
    }

    fn on_start_error(&self, node: NodeId, error: StartError) -> anyhow::Error {
        let advice = match error {
            StartError::Panicked(_) | StartError::Database(DatabaseError::Io { .. })
                if self.child_of.is_some() =>
            {
                restarts::exit_for_restart(node, error.into())
            }
            StartError::Lock(_) => "it seems to run already",
            StartError::Bind(_) | StartError::Http { .. } => {
                "free its ports, or use --port with a --dir that does not exist yet"
            }
            _ => "to begin with an empty one, remove that folder",
        };
        let dir = self.dir.display();
        anyhow::Error::new(error).context(format!("the cluster in {dir} does not start ({advice})"))
    }

    /// Returns unless a parent restarts the nodes after this failure.
    fn restart_after(&self, node: NodeId, failure: &Arc<Failure>) {
        if self.child_of.is_some()
            && matches!(
                **failure,
                Failure::Panicked(_) | Failure::Database(DatabaseError::Io { .. })
            )
        {
            restarts::exit_for_restart(node, failure.clone().into());
        }
    }

    fn announce(&self, nodes: &[NodeHandle], output: &Output) -> io::Result<()> {
        let mark = self.dir.join(ANNOUNCED);
        if self.child_of.is_none() || !mark.exists() {
            let cluster = DevCluster::of(&self.dir, nodes);
            output.result(cluster.text(), &cluster)?;
            fs::write(mark, "").ok();
        }
        Ok(())
    }

    async fn orphaned(&self) {
        match self.child_of {
            Some(parent) => restarts::orphaned(parent).await,
            None => pending().await,
        }
    }

    async fn serve(
        &self,
        nodes: &[NodeHandle],
        tasks: &NodeTasks,
        mut signals: Signals,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        let announced = async {
            if let Some(first) = nodes.first() {
                // Without a leader in time, the first request reports the reason.
                first.client().leader().await.ok();
            }
            self.announce(nodes, output)?;
            Err(tasks.failure(nodes).await)
        };
        let result = tokio::select! {
            biased;
            failed = first_failure(nodes) => {
                let (node, failure) = failed?;
                self.restart_after(node, &failure);
                return Err(anyhow::Error::new(failure).context(format!("node {}", node.0)));
            }
            _ = signals.next() => Ok(Exit::Done),
            () = self.orphaned() => Ok(Exit::Done),
            result = announced => result,
        };
        // Every node stops, so none has a successor.
        for node in nodes {
            node.abort();
        }
        for node in nodes {
            let has_stopped = tokio::select! {
                biased;
                has_stopped = stop_in_time(node) => has_stopped,
                // After one Ctrl-C, a child gets two signals: from the terminal and its parent.
                exit = signals.next(), if self.child_of.is_none() => return result.and(Ok(exit)),
            };
            // A task can notice the failure of its node first.
            if has_stopped && result.is_err() {
                self.restart_after(node.id(), &node.failed().await);
            }
        }
        result
    }
}

impl DevCluster {
    fn of(dir: &Path, nodes: &[NodeHandle]) -> Self {
        let node = |node: &NodeHandle| DevNode {
            node: node.id().0,
            addr: node.address().to_string(),
            url: node.http_address().map(|address| format!("http://{address}")),
        };
        DevCluster { file: dir.join(CLUSTER_FILE), nodes: nodes.iter().map(node).collect() }
    }

    fn text(&self) -> String {
        let line = |DevNode { node, addr, url }: &DevNode| {
            format!("node {node} ready {}\n", url.as_ref().unwrap_or(addr))
        };
        let nodes = self.nodes.iter().map(line).collect::<String>();
        let file = self.file.display();
        format!("{nodes}Other commands reach this cluster with --cluster {file}. Ctrl-C stops it.")
    }
}

/// A removed node is no failure while others run.
async fn first_failure(nodes: &[NodeHandle]) -> Result<(NodeId, Arc<Failure>), Fault> {
    let mut failures = JoinSet::new();
    for node in nodes {
        let node = node.clone();
        failures.spawn(async move { (node.id(), node.failed().await) });
    }
    while let Some(Ok((node, failure))) = failures.join_next().await {
        if !matches!(
            *failure,
            Failure::Removed { .. } | Failure::Refused { refusal: PeerRefusal::Removed { .. }, .. }
        ) {
            return Ok((node, failure));
        }
    }
    Err(Fault::new(Exit::Configuration, "no member of the cluster has its folder here"))
}
