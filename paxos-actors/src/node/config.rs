//! The configuration of a node.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use paxos_core::NodeId;
use paxos_net::Network;

use crate::config::cluster_file::ClusterFile;
use crate::config::folders::{DATA, node_folder};
use crate::config::start_error::StartError;
#[cfg(feature = "http")]
use crate::http::Routes;
use crate::log::{Inspection, SnapshotReport};
use crate::runtime::environment;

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
    #[cfg(feature = "http")]
    pub routes: Vec<Routes>,
    /// Sockets and random numbers.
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
        NodeConfig {
            cluster,
            node,
            folder,
            bind: None,
            http: None,
            #[cfg(feature = "http")]
            routes: Vec::new(),
            network: Network::default(),
        }
    }

    /// Opens the log of the node for reading, without writing anything. The node must not be
    /// running.
    ///
    /// # Errors
    /// See [`StartError`]. In particular, it fails if the node is running.
    pub fn inspect(&self) -> Result<Inspection, StartError> {
        self.inspect_in(&self.folder.join(DATA))
    }

    /// [`NodeConfig::inspect`] for a node with another data directory.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub fn inspect_in(&self, data: &Path) -> Result<Inspection, StartError> {
        self.address()?;
        environment::inspect(data, self.cluster.cluster, self.node)
    }

    /// Describes the snapshots in the node's folder, oldest first. With `whole`, it reads them
    /// completely and verifies their checksums. The node may be running.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn snapshots(&self, whole: bool) -> Result<Vec<SnapshotReport>, StartError> {
        self.snapshots_in(&self.folder.join(DATA), whole)
    }

    /// [`NodeConfig::snapshots`] for a node with another data directory.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub fn snapshots_in(
        &self,
        data: &Path,
        whole: bool,
    ) -> Result<Vec<SnapshotReport>, StartError> {
        self.address()?;
        environment::snapshot_reports(data, self.cluster.cluster, self.node, whole)
    }

    /// The address at which other nodes and clients reach this node.
    pub(crate) fn address(&self) -> Result<&str, StartError> {
        self.cluster
            .address(self.node)
            .ok_or_else(|| StartError::no_such_node(&self.cluster, self.node))
    }
}
