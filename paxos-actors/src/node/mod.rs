//! A node: starts and stops all its actors together.

pub mod bootstrap;
mod renewal;

use std::fmt::Write;
use std::future::Future;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::Arbiter;
use paxos_core::{LocalMessage, NodeId, StateMachine};
use paxos_net::{Client, Endpoint, Network};
use thiserror::Error;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::config::cluster_file::ClusterFile;
use crate::config::folders::node_folder;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::graph;
use crate::http::{self, Routes, ServiceCalls};
use crate::log::{Inspection, SnapshotReport};
use crate::runtime::environment::{self, Environment};
use crate::runtime::failure::Failure;
use crate::runtime::peers::Peers;
use crate::runtime::router::SharedRouter;

/// Maximum time for the transfer of leadership when a node stops. If it fails, the other nodes
/// elect a leader after this node has stopped.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time for the new leader to answer the requests that wait at a node that stops. Clients
/// of the remaining requests have to ask another node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The cluster file.
    pub cluster: ClusterFile,
    /// The id of this node in the cluster file.
    pub node: NodeId,
    /// The node's folder, with its certificate, key and data directory.
    pub folder: PathBuf,
    /// The address to listen on, if it differs from the one in the cluster file.
    pub bind: Option<SocketAddr>,
    /// The address on which to serve HTTP; `None`: not at all. See [`crate::http`].
    pub http: Option<SocketAddr>,
    /// Added to what [`crate::http`] serves for every service.
    pub routes: Vec<Routes>,
    /// Sockets and random numbers, for [`Node::start`].
    pub network: Network,
}

impl NodeConfig {
    /// Reads the cluster file. `folder` defaults to `node-N` in the folder of the cluster file.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn load(
        cluster_file: &Path,
        node: NodeId,
        folder: Option<PathBuf>,
    ) -> Result<Self, StartError> {
        let cluster = ClusterFile::load(cluster_file)?;
        let parent = cluster_file.parent().unwrap_or(Path::new("."));
        let folder = folder.unwrap_or_else(|| node_folder(parent, node));
        let http = cluster.http.get(&node).copied();
        Ok(NodeConfig { http, ..Self::new(cluster, node, folder) })
    }

    /// The configuration of a node with this folder, which does not serve HTTP.
    pub fn new(cluster: ClusterFile, node: NodeId, folder: PathBuf) -> Self {
        let (routes, network) = (Vec::new(), Network::default());
        NodeConfig { cluster, node, folder, bind: None, http: None, routes, network }
    }

    /// Opens the log of the node for reading, without writing anything. The node must not be
    /// running.
    ///
    /// # Errors
    /// See [`StartError`]. In particular, it fails if the node is running.
    pub fn inspect(&self) -> Result<Inspection, StartError> {
        self.address()?;
        environment::inspect(&self.folder, self.cluster.cluster, self.node)
    }

    /// Describes the snapshots in the node's folder, oldest first. With `whole`, it reads them
    /// completely and verifies their checksums. The node may be running.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn snapshots(&self, whole: bool) -> Result<Vec<SnapshotReport>, StartError> {
        self.address()?;
        environment::snapshot_reports(&self.folder, self.cluster.cluster, whole)
    }

    /// The address at which other nodes and clients reach this node.
    pub(crate) fn address(&self) -> Result<&str, StartError> {
        self.cluster
            .address(self.node)
            .ok_or_else(|| StartError::no_such_node(&self.cluster, self.node))
    }
}

/// A running node of a service. It runs on the actix `System` on which it was started. Dropping it
/// stops it at once; prefer [`Node::stop`], which transfers leadership first.
pub struct Node<S: StateMachine> {
    pub(crate) actors: Actors,
    pub(crate) endpoint: Endpoint,
    pub(crate) address: SocketAddr,
    pub(crate) graph: String,
    /// Whether the election policy is `external`.
    pub(crate) external: bool,
    /// The id of the leader, or 0 if none is known.
    pub(crate) leader: Arc<AtomicU64>,
    pub(crate) client: Client,
    pub(crate) http: Option<http::Server>,
    pub(crate) failures: UnboundedReceiver<Failure>,
    pub(crate) service: PhantomData<fn() -> S>,
}

/// The settings of a node that is about to start. Created by [`Node::builder`].
#[must_use]
pub struct NodeBuilder<S> {
    config: Result<NodeConfig, StartError>,
    settings: Option<NodeSettings>,
    service: PhantomData<fn() -> S>,
}

impl<S: StateMachine> NodeBuilder<S> {
    /// Uses another folder with the certificate, key and data directory of the node.
    pub fn folder(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|config| config.folder = folder.into())
    }

    /// Listens on this address instead of the one in the cluster file.
    pub fn bind(self, address: SocketAddr) -> Self {
        self.with(|config| config.bind = Some(address))
    }

    /// Serves HTTP on this address. See [`crate::http`].
    pub fn http(self, address: SocketAddr) -> Self {
        self.with(|config| config.http = Some(address))
    }

    /// Adds paths to the HTTP server, and to its page.
    pub fn routes(self, routes: Routes) -> Self {
        self.with(|config| config.routes.push(routes))
    }

    /// Uses these settings instead of the file `settings.toml` in the folder of the node.
    pub fn settings(self, settings: NodeSettings) -> Self {
        NodeBuilder { settings: Some(settings), ..self }
    }

    /// Starts the node, as [`Node::start`] does.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<Node<S>, StartError> {
        Node::start_with(self.config?, self.settings).await
    }

    fn with(mut self, change: impl FnOnce(&mut NodeConfig)) -> Self {
        if let Ok(config) = &mut self.config {
            change(config);
        }
        self
    }
}

/// The actors of a node, and the thread of its state machine. The actors hold references to each
/// other, so they have to be stopped explicitly.
pub(crate) struct Actors {
    pub(crate) router: SharedRouter,
    pub(crate) thread: Option<Arbiter>,
}

impl Drop for Actors {
    fn drop(&mut self) {
        self.router.abort_actors();
        if let Some(thread) = &self.thread {
            thread.stop();
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts a node: reads its log, applies the chosen values, listens, and connects to its peers.
    /// If the certificate in its folder is replaced later, the node uses the new one.
    ///
    /// Call it on an actix `System`, for example inside `actix_rt::System::new().block_on(..)`.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(config: NodeConfig) -> Result<Self, StartError> {
        Self::start_with(config, None).await
    }

    async fn start_with(
        config: NodeConfig,
        settings: Option<NodeSettings>,
    ) -> Result<Self, StartError> {
        let host = config.address()?.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
        let mut environment = Environment::of_folder(&config.folder)?;
        environment.network = config.network.clone();
        let credentials = environment.credentials.clone();
        let (http, routes, folder) = (config.http, config.routes.clone(), config.folder.clone());
        let settings = settings.map_or_else(|| NodeSettings::load(&folder), Ok)?;
        let mut node = graph::start::<S>(environment, config, &settings)?;
        if let Some(address) = http {
            let (service, folder, credentials) = (ServiceCalls::of::<S>(), &folder, &credentials);
            let config = http::ServerConfig { address, service, routes, folder, credentials };
            let (router, endpoint) = (node.actors.router.clone(), node.endpoint.local_node(""));
            match http::Server::start(config, router, &node.client, endpoint) {
                Ok(server) => {
                    let url = server.url(&host);
                    writeln!(node.graph, "  {:<12}{url}", "http").ok();
                    // Pages move to this URL, perhaps from another host.
                    if !server.is_local() || http::names_this_host(&host) {
                        node.actors.router.http.set(url).ok();
                    }
                    node.http = Some(server);
                }
                Err(error) => {
                    node.stop().await;
                    return Err(error);
                }
            }
        }
        let https = node.http.as_ref().and_then(http::Server::certificate);
        renewal::start(credentials, node.endpoint.certificate(), https);
        Ok(node)
    }

    /// Starts a node in the given environment, without HTTP. From the folder in `config` it reads
    /// only the [`NodeSettings`], and only if the environment has locked a real data directory.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_on(environment: Environment, config: NodeConfig) -> Result<Self, StartError> {
        let settings = match environment.lock {
            Some(_) => NodeSettings::load(&config.folder)?,
            None => NodeSettings::default(),
        };
        graph::start(environment, config, &settings)
    }

    /// A readable description of the node's actors and configuration.
    pub fn graph(&self) -> &str {
        &self.graph
    }

    /// The address on which the node listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address on which the node serves HTTP, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(http::Server::address)
    }

    /// A client of this node for the application that runs it. It needs no network, and works until
    /// the node stops. Its clones can be sent to other threads.
    ///
    /// At every node, the state machine sees it with the identity `app`. So if an application
    /// repeats a command of [`Client::execute_once_as`] at another node, it does not run again.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Prepares to start a node of the service `S`. The folder of the node is `node-N` beside the
    /// cluster file, unless [`NodeBuilder::folder`] names another one.
    ///
    /// ```no_run
    /// # use paxos_actors::{Node, NodeId, StateMachine};
    /// # async fn start<S: StateMachine>() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::<S>::builder("my-cluster/cluster.toml", NodeId(1)).start().await?;
    /// let client = node.client();
    /// # Ok(()) }
    /// ```
    pub fn builder(cluster_file: impl AsRef<Path>, node: NodeId) -> NodeBuilder<S> {
        let config = NodeConfig::load(cluster_file.as_ref(), node, None);
        NodeBuilder { config, settings: None, service: PhantomData }
    }

    /// Lets an external failure detector report suspicions to this node's election role.
    pub fn external_detector(&self) -> ExternalDetector {
        ExternalDetector { router: self.actors.router.clone(), enabled: self.external }
    }

    /// Waits until the node fails, and returns the reason. The node then has to be dropped or
    /// stopped, since it does no more work.
    pub async fn failed(&mut self) -> Failure {
        match self.failures.recv().await {
            Some(failure) => failure,
            None => Failure::Actor("node"),
        }
    }

    /// Stops the node. It transfers leadership if it leads, closes its connections, stops its
    /// actors and writes all queued records. Afterwards its data directory is free. A running
    /// command or query is completed first.
    pub async fn stop(self) {
        let Node { actors, endpoint, leader, client, http, .. } = self;
        stop(actors, endpoint, leader, client, http).await;
    }
}

/// Stops a node. The future is boxed, so that it is compiled once and not for each service.
fn stop(
    mut actors: Actors,
    endpoint: Endpoint,
    leader: Arc<AtomicU64>,
    client: Client,
    http: Option<http::Server>,
) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(async move {
        let router = actors.router.clone();
        transfer_leadership(&router, &leader).await;
        if let Some(http) = http {
            http.stop().await;
        }
        router.load.stopping.store(true, Ordering::Relaxed);
        client.close().await;
        endpoint.close().await;
        router.stop_actors().await;
        if let Some(thread) = actors.thread.take() {
            thread.stop();
            // Joining would block this thread, on which other nodes may run. A panic of the state
            // machine's thread has already been reported.
            spawn_blocking(move || thread.join()).await.ok();
        }
    })
}

/// Transfers leadership if this node leads, so that its followers do not have to detect a failure.
async fn transfer_leadership(router: &SharedRouter, leader: &AtomicU64) {
    let leader = || leader.load(Ordering::Relaxed);
    if leader() != router.me.0 || !router.peers.get().is_some_and(Peers::has_successor) {
        return;
    }
    router.send_local(LocalMessage::Transfer { to: None });
    wait_until(TRANSFER_TIMEOUT, || leader() != router.me.0 && leader() != 0).await;
    wait_until(DRAIN_TIMEOUT, || router.load.waiting.load(Ordering::Relaxed) == 0).await;
}

async fn wait_until(timeout: Duration, condition: impl Fn() -> bool) {
    let until = Instant::now() + timeout;
    while !condition() && Instant::now() < until {
        sleep(POLL_INTERVAL).await;
    }
}

/// Reports suspicions to the election role of one node. Holding it does not prevent the node from
/// stopping.
///
/// A report affects only the node that receives it. This node campaigns only if a quorum has no
/// leader either, and a live leader keeps its lease. So the detector has to report to all nodes,
/// including the suspected one: a leader that is told that it is suspected transfers leadership,
/// and does not campaign until it is trusted again.
#[derive(Clone)]
pub struct ExternalDetector {
    router: SharedRouter,
    enabled: bool,
}

/// The node uses its own failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("this node uses its own failure detector: set policy = \"external\" in its cluster file")]
pub struct NotExternal;

impl std::fmt::Debug for ExternalDetector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the external detector of {}", self.router.me)
    }
}

impl ExternalDetector {
    /// Suspects a node until it is reported as trusted. The first 200 characters of the reason are
    /// kept.
    ///
    /// # Errors
    /// [`NotExternal`].
    pub fn suspect(&self, node: NodeId, why: &str) -> Result<(), NotExternal> {
        self.send(LocalMessage::Suspected { node, why: why.to_owned() })
    }

    /// Reports that a node is trusted again.
    ///
    /// # Errors
    /// [`NotExternal`].
    pub fn trust(&self, node: NodeId) -> Result<(), NotExternal> {
        self.send(LocalMessage::Trusted { node })
    }

    fn send(&self, message: LocalMessage) -> Result<(), NotExternal> {
        if !self.enabled {
            return Err(NotExternal);
        }
        self.router.send_local(message);
        Ok(())
    }
}
