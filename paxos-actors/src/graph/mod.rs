//! The actor graph of a node. `wiring.rs` has its diagram, and connects and starts the actors. The
//! other files prepare what the actors start with.

mod diagram;
mod listener;
mod parts;
mod recovery;
mod replay;
mod state_thread;
mod stores;
mod wiring;

use std::net::SocketAddr;
use std::path::PathBuf;

use paxos_core::NodeId;

pub(crate) use self::wiring::Graph;
use crate::actors::state::database::folder::DatabaseFolder;
use crate::applier::results::OnChangedResults;
use crate::config::cluster_file::ClusterFile;
use crate::config::settings::NodeSettings;
use crate::runtime::service::AnyService;
use crate::runtime::supervision::NodeSupervision;

/// Everything that configures the actors of a node.
pub(crate) struct GraphConfig {
    pub(crate) service: AnyService,
    /// `None` if the state is in memory.
    pub(crate) database: Option<DatabaseFolder>,
    pub(crate) cluster: ClusterFile,
    pub(crate) settings: NodeSettings,
    pub(crate) on_changed_results: OnChangedResults,
    /// Whether an actor must have the names of the programs before it.
    pub(crate) checks_names: bool,
    pub(crate) me: NodeId,
    pub(crate) folder: PathBuf,
    /// The address at which other nodes and clients reach this node.
    pub(crate) address: String,
    /// The address to listen on, if it differs.
    pub(crate) bind: Option<SocketAddr>,
    pub(crate) supervision: NodeSupervision,
}
