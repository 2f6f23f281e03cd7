//! `dev`: runs a cluster of three nodes in this process.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use paxos_actors::{
    CLUSTER_FILE, ClusterFile, Failure, InitOptions, NodeConfig, NodeHandle, Preset, StartError,
    node_folder,
};
use paxos_core::StateMachine;
use paxos_net::protocol::PeerRefusal;
use serde::Serialize;
use tokio::task::JoinSet;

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
    /// Runs the cluster until a signal stops it or a node fails.
    pub(crate) fn run<S: StateMachine>(
        &self,
        preset: Preset,
        setup: &NodeSetup<S>,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        prepare_process::<S>();
        if self.is_new()? {
            let options = InitOptions { preset, ..InitOptions::new(&self.dir, self.addresses()?) };
            self.add_http(paxos_actors::init::<S>(&options)?)?;
        }
        let configs = self.configs()?;
        let runtime = actix_rt::System::new();
        let (nodes, signals) = runtime.block_on(async {
            let mut nodes = Vec::new();
            let signals = Signals::catch()?;
            for config in configs {
                let node = setup.node(config).spawn().await;
                nodes.push(node.map_err(|error| self.with_advice(error))?);
            }
            anyhow::Ok((nodes, signals))
        })?;
        runtime.block_on(self.serve(&nodes, &setup.tasks, signals, output))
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

    fn with_advice(&self, error: StartError) -> anyhow::Error {
        let advice = match error {
            StartError::Lock(_) => "it seems to run already",
            StartError::Bind(_) | StartError::Http { .. } => {
                "free its ports, or use --port with a --dir that does not exist yet"
            }
            _ => "to begin with an empty one, remove that folder",
        };
        let dir = self.dir.display();
        anyhow::Error::new(error).context(format!("the cluster in {dir} does not start ({advice})"))
    }

    async fn serve(
        &self,
        nodes: &[NodeHandle],
        tasks: &NodeTasks,
        mut signals: Signals,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        let cluster = DevCluster::of(&self.dir, nodes);
        let announced = async {
            if let Some(first) = nodes.first() {
                // Without a leader in time, the first request reports the reason.
                first.client().leader().await.ok();
            }
            output.result(cluster.text(), &cluster)?;
            Err(tasks.failure(nodes).await)
        };
        let result = tokio::select! {
            biased;
            error = first_failure(nodes) => return Err(error),
            _ = signals.next() => Ok(Exit::Done),
            result = announced => result,
        };
        // Every node stops, so none has a successor.
        for node in nodes {
            node.abort();
        }
        for node in nodes {
            stop_in_time(node).await;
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
async fn first_failure(nodes: &[NodeHandle]) -> anyhow::Error {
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
            return anyhow::Error::new(failure).context(format!("node {}", node.0));
        }
    }
    Fault::new(Exit::Configuration, "no member of the cluster has its folder here").into()
}
