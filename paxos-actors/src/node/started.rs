//! A node with the type of its service, and the ways to start one.

use std::marker::PhantomData;
use std::ops::Deref;
use std::path::Path;

use paxos_core::{NodeId, StateMachine};

use super::builder::NodeBuilder;
use super::config::NodeConfig;
use super::formation::PeerConfig;
use super::handle::NodeHandle;
use crate::config::start_error::StartError;

/// A node of a service. [`Node::from_peers`] and [`Node::builder`] prepare its start. A started
/// one has the methods of [`NodeHandle`].
pub struct Node<S: StateMachine> {
    handle: NodeHandle,
    service: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Node<S> {
    /// Starts a node with this configuration, as [`NodeBuilder::spawn`] does.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(config: NodeConfig) -> Result<Self, StartError> {
        let handle = NodeBuilder::<S>::from(config).spawn().await?;
        Ok(Node { handle, service: PhantomData })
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

    /// Prepares to start a node that needs no files: it continues with its data, or joins the
    /// cluster of its peers. It rejoins after the loss of its disk, and restarts after panics.
    ///
    /// [`spawn`](NodeBuilder::spawn) waits until the node has a data directory, and
    /// [`on_rejoin_wait`](NodeBuilder::on_rejoin_wait) gets the reason meanwhile. It never creates
    /// a cluster: the operator does that once, with `init` or [`PeerConfig::init`].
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
}

impl<S: StateMachine> Deref for Node<S> {
    type Target = NodeHandle;

    fn deref(&self) -> &NodeHandle {
        &self.handle
    }
}
