//! Gives a node with a list of peers its data directory. See `docs/internals/formation.md`.
//!
//! A node with data starts with the ids in that data. Any other node waits, until the members of a
//! cluster dial it, or until an admin orders it to found one. While it runs, its `duties` complete
//! the formation.
//!
//! Invariant: only the founder formats a first life. Every other directory comes from a rejoin.

pub(crate) mod command;
pub(crate) mod config;
mod duties;
mod folder;
mod founder;
mod founding;
mod host;
mod joining;
mod survey;
mod waiting;

use std::net::SocketAddr;
use std::sync::Arc;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use paxos_net::Credentials;

pub use self::command::FoundingError;
pub use self::config::PeerConfig;
pub(super) use self::duties::start_duties;
use self::folder::FolderContent;
pub(super) use self::founding::{Founder, prepare_directory};
pub(super) use self::host::{HostPlan, PeerHost};
use self::waiting::WaitingNode;
use super::config::NodeConfig;
use super::rejoin::{Setback, first_sentence};
use crate::config::merged_settings::MergedSettings;
use crate::config::start_error::StartError;
use crate::log::{DataIdentity, DirectoryLock};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::formation";

/// Gets each reason for waiting, and a certificate with which to tell it over HTTPS.
pub(super) type HostReport =
    Arc<dyn Fn(&Credentials, &str) -> Result<(), StartError> + Send + Sync>;

/// The way of one host to a data directory, before each run of its node.
pub(super) struct Formation {
    host: Arc<PeerHost>,
    /// The ids of the node, once it has run. Its handle has them too, so they never change.
    pub(super) ids: Option<(ClusterId, NodeId)>,
}

/// A node that has a data directory.
pub(super) struct FormedNode {
    pub(super) config: NodeConfig,
    pub(super) settings: MergedSettings,
    /// Whether a rejoin or a founding has just created that directory.
    pub(super) has_new_data: bool,
}

impl Formation {
    pub(super) fn new(host: PeerHost) -> Self {
        Formation { host: Arc::new(host), ids: None }
    }

    pub(super) fn host(&self) -> Arc<PeerHost> {
        self.host.clone()
    }

    /// Waits until the node has a data directory, and writes its other files. With `damage`, the
    /// present directory does not count, for that reason. It needs a runtime with one thread.
    ///
    /// # Errors
    /// If the folder or the cluster needs an operator.
    pub(super) async fn run(
        &self,
        bind: SocketAddr,
        mut damage: Option<StartError>,
        on_wait: HostReport,
    ) -> Result<FormedNode, StartError> {
        let folder = &self.host.folder;
        let damaged_identity = folder.identity_bytes();
        let mut waiting = None;
        let mut has_new_data = false;
        let identity = loop {
            // A new life has begun, or another volume was mounted.
            if folder.identity_bytes() != damaged_identity {
                damage = None;
            }
            let mut own_ids = self.ids;
            let loss = match folder.content()? {
                FolderContent::Data(identity) if damage.is_none() => break identity,
                FolderContent::Data(identity) => {
                    own_ids = Some((identity.cluster, identity.node));
                    None
                }
                // The operator wants to examine damaged files, so the node ends with the reason.
                FolderContent::Lost(loss) if !folder.is_empty() && !self.host.rejoins()? => {
                    return Err(loss);
                }
                FolderContent::Lost(loss) => Some(loss),
                FolderContent::Missing => {
                    damage = None;
                    None
                }
            };
            let loss = loss.as_ref().or(damage.as_ref());
            let node = match &mut waiting {
                Some(node) => node,
                none => {
                    // The reasons for the wait do not say what is damaged.
                    if let Some(loss) = loss.filter(|_| !folder.is_empty()) {
                        let loss = first_sentence(loss);
                        tracing::warn!(target: LOG_TARGET, %loss, "this node cannot use its data");
                    }
                    none.insert(WaitingNode::new(
                        self.host(),
                        bind,
                        self.ids.is_some(),
                        on_wait.clone(),
                    )?)
                }
            };
            match node.step(loss, own_ids).await {
                Ok(()) => has_new_data = true,
                Err(Setback::Fatal(error)) => return Err(error),
                Err(Setback::Wait(why)) => node.wait(why).await?,
            }
        };
        if let Some(mut node) = waiting {
            node.close_endpoint().await;
        } else if self.ids.is_none() && self.host.config.restore_command().is_some() {
            tracing::warn!(target: LOG_TARGET, "PAXOS_RESTORE restores nothing: remove it");
        }
        // A volume that has come late has its own `settings.toml`.
        let settings = self.host.settings()?;
        let config = self.continue_as(&identity, &settings)?;
        Ok(FormedNode { config, settings, has_new_data })
    }

    /// Invariant: a node with data takes its ids from that data.
    fn continue_as(
        &self,
        identity: &DataIdentity,
        settings: &MergedSettings,
    ) -> Result<NodeConfig, StartError> {
        let DataIdentity { cluster, node, genesis, .. } = identity;
        let host = &self.host;
        let data = host.folder.data.display();
        if let Some(pinned) = host.config.cluster.filter(|pinned| pinned != cluster) {
            return Err(StartError::Peers(format!(
                "PAXOS_CLUSTER_ID is {pinned}, but {data} has the data of cluster {cluster}: \
                 correct the variable or the path"
            )));
        }
        if self.ids.is_some_and(|ids| ids != (*cluster, *node)) {
            return Err(StartError::Peers(format!(
                "{data} now has the data of another node: check its volume, and start again"
            )));
        }
        host.service.check_runs(&genesis.service, genesis.service_version)?;
        let stored = host.folder.cluster_file().ok().flatten();
        let stored = stored.filter(|file| file.cluster == *cluster);
        let nodes = stored.map_or_else(|| host::addresses_of(genesis), |file| file.nodes);
        let config = host.config_of_member(*cluster, *node, nodes, settings);
        // A running node would read the new files, although this process cannot start.
        let _lock = DirectoryLock::acquire(&host.folder.data)?;
        host.write_files(&config)?;
        Ok(config)
    }
}
