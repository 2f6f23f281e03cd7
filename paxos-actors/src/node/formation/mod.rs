//! Forms a cluster from a list of peers and a secret. See `docs/internals/formation.md`.
//!
//! A node with data starts with the ids in that data. Any other node asks its peers, and then joins
//! their cluster, founds one, or waits. While it runs, its `duties` complete the formation.
//!
//! Invariant: only the founder formats a first life. Every other directory comes from a rejoin.

mod config;
mod duties;
mod folder;
mod founding;
mod joining;
mod plan;
mod settings;
mod survey;
mod waiting;

use std::path::PathBuf;
use std::sync::Arc;

use paxos_net::Identity;

pub use self::config::PeerConfig;
pub(super) use self::duties::start_duties;
use self::folder::{FolderContent, NodeFolder};
pub use self::founding::BackupReader;
pub use self::plan::FormationPlan;
pub use self::settings::PeerSettings;
use self::waiting::WaitingNode;
use super::config::NodeConfig;
use super::rejoin::{Setback, WaitReport};
use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::log::{DataIdentity, DirectoryLock};
use crate::runtime::clock::Clock;

/// The name of this module in the log and in `RUST_LOG`.
pub(super) const LOG_TARGET: &str = "paxos_actors::formation";

/// The way of one node to a data directory.
pub struct Formation {
    plan: FormationPlan,
    folder: NodeFolder,
    /// Gives the first number of a new cluster.
    pub clock: Clock,
    /// `None`: the default configuration, if the service has a database.
    pub(super) opener: Option<Opener>,
}

impl Formation {
    /// The formation of a node with this folder and this data directory.
    ///
    /// # Errors
    /// If the folder is missing, or is not that of a node.
    pub fn open(plan: FormationPlan, folder: PathBuf, data: PathBuf) -> Result<Self, StartError> {
        let folder = NodeFolder::open(folder, data)?;
        Ok(Formation { plan, folder, clock: Clock::Machine, opener: None })
    }

    /// Waits until the node has a data directory, and writes its other files. Returns `config` with
    /// the cluster and the id from that directory. Until then, `config` only gives the node its
    /// address, and `on_wait` gets each reason for waiting. It needs a runtime with one thread.
    ///
    /// # Errors
    /// If the folder, the backup or the cluster needs an operator.
    pub async fn run(
        &self,
        config: NodeConfig,
        on_wait: WaitReport,
    ) -> Result<NodeConfig, StartError> {
        let on_wait = Arc::new(on_wait);
        let mut waiting = None;
        let identity = loop {
            let loss = match self.folder.content()? {
                FolderContent::Data(identity) => break identity,
                FolderContent::Lost(loss) => loss,
            };
            let node = match &mut waiting {
                Some(node) => node,
                none => none.insert(WaitingNode::new(self, &config, on_wait.clone())?),
            };
            match node.step(&loss).await {
                Ok(()) => {}
                Err(Setback::Fatal(error)) => return Err(error),
                Err(Setback::Wait(why)) => node.wait(why).await?,
            }
        };
        if let Some(mut node) = waiting {
            node.close_endpoint().await;
        } else if self.plan.config.restore.is_some() {
            tracing::warn!(target: LOG_TARGET, "PAXOS_RESTORE has no effect: this node has data");
        }
        self.continue_as(&identity, config)
    }

    /// Invariant: a node with data takes its ids from that data.
    fn continue_as(
        &self,
        identity: &DataIdentity,
        config: NodeConfig,
    ) -> Result<NodeConfig, StartError> {
        let DataIdentity { cluster, node, genesis, .. } = identity;
        if let Some(pinned) = self.plan.config.cluster.filter(|pinned| pinned != cluster) {
            return Err(StartError::Peers(format!(
                "PAXOS_CLUSTER_ID is {pinned}, but {} has the data of cluster {cluster}: correct \
                 the variable or the path",
                self.folder.data.display()
            )));
        }
        self.plan.service.check_runs(&genesis.service, genesis.service_version)?;
        let stored = self.folder.cluster_file().filter(|file| file.cluster == *cluster);
        let nodes = stored.map_or_else(|| joining::addresses_of(genesis), |file| file.nodes);
        let config = self.plan.config_of_member(config, *cluster, *node, nodes)?;
        // A running node would read the new files, although this process cannot start.
        let _lock = DirectoryLock::acquire(&self.folder.data)?;
        self.write_files(&config)?;
        Ok(config)
    }

    fn write_files(&self, config: &NodeConfig) -> Result<(), StartError> {
        let identity = Identity::peer(config.cluster.cluster, config.node);
        self.folder.write_certificate(&self.plan, &identity, config.address()?)?;
        self.folder.write_cluster_file(&config.cluster)
    }
}
