//! What a program calls: [`bootstrap`] creates the files of a cluster, and [`Node`] runs a node.

pub mod bootstrap;
mod config;
mod external_detector;
mod renewal;
mod running;

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use paxos_core::{ElectionPolicy, NodeId, StateMachine};
use paxos_net::Client;

pub use self::config::NodeConfig;
pub use self::external_detector::{ExternalDetector, NotExternal};
use self::running::RunningNode;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::http::{self, Routes, ServiceCalls};
use crate::runtime::environment::Environment;
use crate::runtime::failure::Failure;
use crate::runtime::service::AnyService;

/// A running node of a service. It runs on the actix `System` on which it was started. Dropping it
/// stops it at once; prefer [`Node::stop`], which transfers leadership first.
pub struct Node<S: StateMachine> {
    running: RunningNode,
    service: PhantomData<fn() -> S>,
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
        let started =
            RunningNode::start(AnyService::of::<S>(), ServiceCalls::of::<S>(), config, settings);
        Ok(Node { running: started.await?, service: PhantomData })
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
        let running = RunningNode::start_on(AnyService::of::<S>(), environment, config, settings)?;
        Ok(Node { running, service: PhantomData })
    }

    /// A readable description of the node's actors and configuration.
    pub fn graph(&self) -> &str {
        &self.running.graph.description
    }

    /// The address on which the node listens.
    pub fn address(&self) -> SocketAddr {
        self.running.graph.listener.address
    }

    /// The address on which the node serves HTTP, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.http.as_ref().map(http::Server::address)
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
        ExternalDetector {
            router: self.running.graph.actors.router.clone(),
            enabled: self.running.policy == ElectionPolicy::External,
        }
    }

    /// Waits until the node fails, and returns the reason. The node then has to be dropped or
    /// stopped, since it does no more work.
    pub async fn failed(&mut self) -> Failure {
        match self.running.graph.failures.recv().await {
            Some(failure) => failure,
            None => Failure::Actor("node"),
        }
    }

    /// Stops the node. It transfers leadership if it leads, closes its connections, stops its
    /// actors and writes all queued records. Afterwards its data directory is free. A running
    /// command or query is completed first.
    pub async fn stop(self) {
        self.running.stop().await;
    }
}
