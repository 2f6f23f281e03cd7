//! The names of the files and folders of a cluster.

use std::path::{Path, PathBuf};

use paxos_core::NodeId;

/// The name of the cluster file in its folder.
pub const CLUSTER_FILE: &str = "cluster.toml";

/// The name of a node's data directory in its folder.
pub const DATA: &str = "data";

/// The folder of a node, next to the cluster file.
pub fn node_folder(cluster_folder: &Path, node: NodeId) -> PathBuf {
    cluster_folder.join(format!("node-{}", node.0))
}
