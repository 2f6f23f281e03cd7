//! What a program calls: [`bootstrap`] creates the files of a cluster, [`Node`] runs a node, and
//! [`NodeHandle`] controls one that runs in the background. `legacy` migrates old data.

mod address_wait;
mod address_watch;
pub(crate) mod admin;
pub mod bootstrap;
pub(crate) mod builder;
mod config;
mod disk_watch;
mod external_detector;
mod first_start;
pub(crate) mod formation;
mod handle;
mod launch;
pub(crate) mod legacy;
mod lost_directory;
mod node_of;
mod ordered_watch;
pub(crate) mod rejoin;
mod renewal;
mod replay;
mod running;
mod start_watch;
mod stopped;
mod subscriptions;
mod supervisor;
mod thread_reserve;
pub(crate) mod transfer;

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::Path;

use paxos_core::{NodeId, StateMachine};
use paxos_net::Client;
pub use paxos_net::{HealthFinding, Severity, Symptom};

pub use self::admin::{AdminError, ClusterAdmin, MemberChange};
pub use self::builder::NodeBuilder;
pub use self::config::NodeConfig;
pub use self::external_detector::{ExternalDetector, NotExternal};
use self::formation::FormationPlan;
pub use self::formation::PeerConfig;
pub use self::handle::NodeHandle;
pub use self::legacy::{Migration, MigrationError, MigrationReport};
pub use self::node_of::NodeOf;
pub use self::replay::{LogReplay, LogReplayError};
use self::running::RunningNode;
pub use self::stopped::{SalvagedState, StoppedNode};
pub use self::subscriptions::Published;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::runtime::environment::Environment;
pub use crate::runtime::failure::Failure;
use crate::runtime::service::AnyService;
pub use crate::runtime::service::LoggedCommand;
use crate::runtime::supervision::NodeSupervision;

/// A running node of a service. It runs on the actix `System` on which it was started. Dropping it
/// stops it at once; prefer [`Node::stop`], which transfers leadership first.
pub struct Node<S: StateMachine> {
    running: RunningNode,
    service: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Node<S> {
    /// Starts a node: reads its log, applies the chosen values, listens, and connects to its peers.
    /// If the certificate in its folder is replaced later, the node uses the new one.
    ///
    /// Call it on an actix `System`, for example inside `actix_rt::System::new().block_on(..)`.
    /// [`NodeBuilder::spawn`] needs none. The start blocks the thread while it reads the log, and
    /// for up to about 500 ms while a port is in use.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(config: NodeConfig) -> Result<Self, StartError> {
        NodeBuilder::from(config).start().await
    }

    /// Starts a node in the given environment, without HTTP. From the folder in `config` it reads
    /// only the [`NodeSettings`], and only if the environment has locked a real data directory.
    /// Otherwise a service with a database keeps it in that folder.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_on(environment: Environment, config: NodeConfig) -> Result<Self, StartError> {
        let settings = match environment.lock {
            Some(_) => NodeSettings::load(&config.folder)?,
            None => NodeSettings::default(),
        };
        Self::start_on_with(environment, config, settings)
    }

    /// Like [`Node::start_on`], with these settings.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_on_with(
        environment: Environment,
        config: NodeConfig,
        settings: NodeSettings,
    ) -> Result<Self, StartError> {
        if settings.restart_after_panics {
            return Err(StartError::CannotRestart);
        }
        let service = AnyService::newest_of::<S>();
        let alone = NodeSupervision::default();
        Ok(Node::of(RunningNode::start_on(service, None, environment, config, settings, alone)?))
    }

    /// A readable description of the node's actors and configuration.
    pub fn graph(&self) -> &str {
        &self.running.graph.description
    }

    /// The address on which the node began to listen. A node with a host name follows that name to
    /// a new address.
    pub fn address(&self) -> SocketAddr {
        self.running.graph.listener.address
    }

    /// The address on which the node serves HTTP, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.http_address()
    }

    /// A client of this node for the application that runs it. It needs no network, and works until
    /// the node stops. Its clones can be sent to other threads.
    ///
    /// At every node, the state machine sees it with the identity `app`. So if an application
    /// repeats a command of [`Client::execute_once_as`] at another node, it does not run again.
    pub fn client(&self) -> Client {
        self.running.graph.listener.client.clone()
    }

    /// Prepares to start a node of the service `S`. The folder of the node is `node-N` beside the
    /// cluster file, unless [`NodeBuilder::folder`] names another one.
    ///
    /// ```no_run
    /// # use paxos_actors::{Node, NodeId, StateMachine};
    /// # async fn start<S: StateMachine>() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::<S>::builder("my-cluster/cluster.toml", NodeId(1)).spawn_typed().await?;
    /// let client = node.client();
    /// # Ok(()) }
    /// ```
    pub fn builder(cluster_file: impl AsRef<Path>, node: NodeId) -> NodeBuilder<S> {
        NodeBuilder::of_file(cluster_file.as_ref(), node)
    }

    /// Prepares to start a node that needs no files: it founds the cluster of its peers, joins it,
    /// or continues with its data. It rejoins after the loss of its disk, and restarts after
    /// panics.
    ///
    /// [`spawn`](NodeBuilder::spawn) waits until the node has a data directory, which for a new
    /// cluster takes all listed peers. [`on_rejoin_wait`](NodeBuilder::on_rejoin_wait) gets the
    /// reason meanwhile. [`start`](NodeBuilder::start) refuses such a node.
    ///
    /// ```no_run
    /// # use paxos_actors::{Node, PeerConfig, StateMachine};
    /// # async fn start<S: StateMachine>() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::<S>::from_peers(PeerConfig::from_env()?).spawn_typed().await?;
    /// # Ok(()) }
    /// ```
    pub fn from_peers(config: PeerConfig) -> NodeBuilder<S> {
        NodeBuilder::of_peers(config)
    }

    /// Lets an external failure detector report suspicions to this node's election role.
    pub fn external_detector(&self) -> ExternalDetector {
        self.running.external_detector()
    }

    /// Keeps the node on the current actix `System`, and returns a handle to it. Unlike a node of
    /// [`NodeBuilder::spawn`], it does not restart after a promotion: it stops, and reports
    /// [`Failure::Promoted`].
    pub fn into_handle(self) -> NodeHandle {
        supervisor::adopt(self.running)
    }

    /// Waits until the node fails, and returns the reason. The node then has to be dropped or
    /// stopped, since it does no more work.
    pub async fn failed(&mut self) -> Failure {
        self.running.failed().await
    }

    /// Stops the node. It transfers leadership if it leads, closes its connections, stops its
    /// actors and writes all queued records. Afterwards its data directory is free. A running
    /// command or query is completed first.
    pub async fn stop(self) {
        self.running.stop().await;
    }

    fn of(running: RunningNode) -> Self {
        Node { running, service: PhantomData }
    }
}

/// Gives a node of [`Node::start_on`] the duties of one with a list of peers, for simulations.
#[doc(hidden)]
pub fn start_formation_duties<S: StateMachine>(node: &Node<S>, plan: FormationPlan) {
    let config = node.running.config.clone();
    let data = config.folder.join(bootstrap::DATA);
    formation::start_duties(plan, config, data, &node.running.graph);
}
