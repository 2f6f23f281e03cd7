//! A local cluster of child processes. Demos, benchmarks and load tests start, kill and restart
//! them.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use paxos_actors::config::{ClusterFile, NodeSettings};
use paxos_actors::internal::{node_folder, private_folder};
use paxos_actors::node::bootstrap::{CLUSTER_FILE, InitOptions, Preset};
use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::{ClusterStatus, VARIABLE_NAMES};
use paxos_net::{Client, ClientConfig, Credentials};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cli::app::poll;
use crate::cli::options::CLIENT_FOLDER;
use crate::local_cluster::ports::free_addresses;

/// The nodes inherit only these variables. The others describe the node of this host.
const INHERITED: [&str; 2] = ["PAXOS_LOG_FORMAT", "PAXOS_PADDED_COMMANDS"];

/// Time limit for a node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long `drop` waits for killed processes to exit.
const REAP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a node to shut down.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of lines of the nodes that wait for a reader.
const PRINTED_MAX: usize = 16;
/// The number of log lines that are shown when a node fails.
const LOG_LINES: usize = 8;

/// The number of nodes of each role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Voters, which have the lowest node numbers.
    pub voters: usize,
    /// Read replicas.
    pub read_replicas: usize,
    /// Whether the nodes serve HTTP, with the controls of a demo on their pages.
    pub has_controls: bool,
}

impl Layout {
    /// The default cluster of demos.
    pub const THREE_VOTERS: Layout = Layout { voters: 3, read_replicas: 0, has_controls: false };
}

/// A cluster of child processes, with its files in a temporary folder.
///
/// Dropping it kills the nodes and removes the folder. If this process dies first, the stdin of the
/// nodes closes, and they stop by themselves.
pub struct Children {
    program: PathBuf,
    cluster: ClusterFile,
    client: Client,
    running: BTreeMap<NodeId, Running>,
    has_controls: bool,
    printed: mpsc::Sender<String>,
    /// Receives what the nodes print, until it is taken.
    output: Option<mpsc::Receiver<String>>,
    // Last field, so that it is dropped last: the nodes write to this folder.
    folder: TempDir,
}

/// A running node. Its stdin stays open for as long as it runs.
struct Running {
    process: Child,
    stdin: Option<ChildStdin>,
}

impl Children {
    /// Creates a cluster of the service `S`, starts its nodes with `program serve`, and waits until
    /// all are ready. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the files cannot be created or a node does not become ready. The error then contains the
    /// end of the node's log.
    pub async fn start<S: StateMachine>(
        program: PathBuf,
        layout: Layout,
        preset: Preset,
    ) -> anyhow::Result<Self> {
        Self::start_with_settings::<S>(program, layout, preset, None).await
    }

    /// Like [`Children::start`]. `settings` is the text of the `settings.toml` of each node.
    ///
    /// # Errors
    /// As for [`Children::start`].
    pub(crate) async fn start_with_settings<S: StateMachine>(
        program: PathBuf,
        layout: Layout,
        preset: Preset,
        settings: Option<&str>,
    ) -> anyhow::Result<Self> {
        let folder =
            private_folder(&std::env::temp_dir(), "paxos-").context("cannot create a folder")?;
        let mut addresses = free_addresses(layout.voters + layout.read_replicas)?;
        let read_replicas = addresses.split_off(layout.voters);
        let voters = InitOptions::new(folder.path(), addresses);
        let options = InitOptions { preset, read_replicas, ..voters };
        let cluster = paxos_actors::node::bootstrap::init::<S>(&options)?;
        let mut config = client_config(&cluster, folder.path())?;
        config.timeout = STATUS_TIMEOUT;
        let client = Client::new(config)?;
        let (printed, output) = mpsc::channel(PRINTED_MAX);
        let mut children = Children {
            program,
            cluster,
            client,
            running: BTreeMap::new(),
            has_controls: layout.has_controls,
            printed,
            output: Some(output),
            folder,
        };
        if layout.has_controls {
            let mut cluster = children.cluster.clone();
            let http = cluster.nodes.iter().map(|(node, address)| Ok((*node, address.parse()?)));
            cluster.http = http.collect::<anyhow::Result<_>>()?;
            children.set_cluster(cluster)?;
        }
        for node in children.nodes() {
            if let Some(settings) = settings {
                let path = node_folder(children.folder.path(), node).join(NodeSettings::FILE);
                fs::write(path, settings).context("cannot write the settings of a node")?;
            }
            children.start_node(node).await?;
        }
        Ok(children)
    }

    /// All nodes, running or not.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.cluster.nodes.keys().copied().collect()
    }

    /// The running nodes.
    pub fn running(&self) -> Vec<NodeId> {
        self.running.keys().copied().collect()
    }

    /// The process id of a running node.
    pub fn process_id(&self, node: NodeId) -> Option<u32> {
        self.running.get(&node)?.process.id()
    }

    /// The contents of the cluster file.
    pub fn cluster(&self) -> &ClusterFile {
        &self.cluster
    }

    /// Changes the cluster file. Nodes read it when they start.
    ///
    /// # Errors
    /// If it cannot be written.
    pub(crate) fn set_cluster(&mut self, cluster: ClusterFile) -> anyhow::Result<()> {
        fs::write(self.cluster_path(), cluster.to_toml())
            .context("cannot write the cluster file")?;
        self.cluster = cluster;
        Ok(())
    }

    /// The path of the cluster file.
    pub fn cluster_path(&self) -> PathBuf {
        self.folder.path().join(CLUSTER_FILE)
    }

    /// The configuration of a client for this cluster.
    ///
    /// # Errors
    /// If the client's certificate cannot be read.
    pub fn client_config(&self) -> anyhow::Result<ClientConfig> {
        client_config(&self.cluster, self.folder.path())
    }

    /// Starts a node and waits until it is ready. Does nothing if the node is running.
    ///
    /// # Errors
    /// If the node does not become ready. The error contains the end of its log.
    pub async fn start_node(&mut self, node: NodeId) -> anyhow::Result<()> {
        if self.running.contains_key(&node) {
            return Ok(());
        }
        let mut process = self.spawn(node)?;
        let stdin = process.stdin.take();
        let stdout = process.stdout.take().ok_or_else(|| anyhow!("the child has no stdout"))?;
        // Store the process before the first await, so that `drop` kills it if this future is
        // dropped.
        self.running.insert(node, Running { process, stdin });
        let mut stdout = BufReader::new(stdout).lines();
        if matches!(timeout(READY_TIMEOUT, until_ready(&mut stdout, node)).await, Ok(Ok(true))) {
            let printed = self.printed.clone();
            tokio::spawn(async move {
                while let Ok(Some(line)) = stdout.next_line().await {
                    printed.try_send(line).ok();
                }
            });
            return Ok(());
        }
        self.kill(node).await.ok();
        let log = self.end_of_log(node);
        bail!("node {} did not become ready; the end of its log:\n{log}", node.0)
    }

    /// Kills a node with SIGKILL and waits until its process has exited.
    ///
    /// # Errors
    /// If the node is not running.
    pub async fn kill(&mut self, node: NodeId) -> anyhow::Result<()> {
        let mut running = self
            .running
            .remove(&node)
            .ok_or_else(|| anyhow!("cannot kill node {}: it is not running", node.0))?;
        running.process.kill().await.context("cannot kill a node")
    }

    /// Shuts a node down. Does nothing if it is not running.
    ///
    /// # Errors
    /// If it must be killed, because it does not stop in time, and that fails.
    pub async fn stop(&mut self, node: NodeId) -> anyhow::Result<()> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        running.stdin = None;
        timeout(STOP_TIMEOUT, running.process.wait()).await.ok();
        self.kill(node).await
    }

    /// Sends a signal to a node, if it is running.
    pub fn signal(&self, node: NodeId, signal: Signal) {
        let process = self.process_id(node).and_then(|id| Pid::from_raw(id as i32));
        if let Some(process) = process {
            kill_process(process, signal).ok();
        }
    }

    /// The lines that nodes print after they have become ready. If more than 16 lines wait, further
    /// ones are dropped. `None` after the first call.
    pub fn take_output(&mut self) -> Option<mpsc::Receiver<String>> {
        self.output.take()
    }

    /// A node that stopped by itself, with its exit status.
    pub fn ended(&mut self) -> Option<(NodeId, ExitStatus)> {
        self.running
            .iter_mut()
            .find_map(|(node, running)| Some((*node, running.process.try_wait().ok()??)))
    }

    /// The last lines of a node's log.
    pub fn end_of_log(&self, node: NodeId) -> String {
        let text = fs::read(self.log_path(node)).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }

    /// The state of the cluster, as the running nodes report it.
    pub async fn status(&self) -> ClusterStatus {
        let mut requests = JoinSet::new();
        for node in self.running() {
            let client = self.client.clone();
            requests.spawn(async move { (node, client.status(node).await) });
        }
        let reports = requests.join_all().await.into_iter().collect();
        ClusterStatus::new(&reports, &self.cluster.nodes)
    }

    /// The current leader, if there is one.
    pub async fn leader(&self) -> Option<NodeId> {
        self.status().await.leader.map(NodeId)
    }

    /// Waits until there is a leader, and returns it.
    ///
    /// # Errors
    /// If there is no leader within `limit`.
    pub async fn leader_within(&self, limit: Duration) -> anyhow::Result<NodeId> {
        let leader = poll(limit, async || self.leader().await).await;
        leader.ok_or_else(|| anyhow!("there was no leader within {limit:?}"))
    }

    /// Waits until every node is running and all have applied the same slots. Under load this may
    /// never happen.
    ///
    /// # Errors
    /// If the nodes are not level within `limit`.
    pub async fn level_within(&self, limit: Duration) -> anyhow::Result<ClusterStatus> {
        let level = async || Some(self.status().await).filter(ClusterStatus::is_level);
        let level = poll(limit, level).await;
        level.ok_or_else(|| anyhow!("not all nodes caught up within {limit:?}"))
    }

    fn spawn(&self, node: NodeId) -> anyhow::Result<Child> {
        let log = OpenOptions::new().create(true).append(true).open(self.log_path(node))?;
        let mut command = Command::new(&self.program);
        for name in VARIABLE_NAMES.iter().filter(|name| !INHERITED.contains(name)) {
            command.env_remove(name);
        }
        command
            .arg("serve")
            .arg("--cluster")
            .arg(self.cluster_path())
            .args(["--node", &node.0.to_string(), "--until-stdin-closes"])
            .args(self.has_controls.then_some("--demo"))
            .env("PAXOS_SETTINGS", "allow_volatile_data = true")
            .current_dir(self.folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            // Ctrl-C must reach only this process, which then stops the nodes.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", self.program.display()))
    }

    fn log_path(&self, node: NodeId) -> PathBuf {
        self.folder.path().join(format!("node-{}.log", node.0))
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        for running in self.running.values_mut() {
            running.process.start_kill().ok();
        }
        let start = Instant::now();
        for running in self.running.values_mut() {
            while matches!(running.process.try_wait(), Ok(None)) && start.elapsed() < REAP_TIMEOUT {
                thread::sleep(Duration::from_millis(1));
            }
        }
    }
}

fn client_config(cluster: &ClusterFile, folder: &Path) -> anyhow::Result<ClientConfig> {
    let credentials = Credentials::load(&folder.join(CLIENT_FOLDER))?;
    Ok(cluster.client(credentials))
}

/// Reads stdout up to the line `node N ready`. Returns `false` if it ends without this line.
async fn until_ready(
    lines: &mut Lines<BufReader<ChildStdout>>,
    node: NodeId,
) -> std::io::Result<bool> {
    let ready = format!("node {} ready ", node.0);
    while let Some(line) = lines.next_line().await? {
        if line.starts_with(&ready) {
            return Ok(true);
        }
    }
    Ok(false)
}
