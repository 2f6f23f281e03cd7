//! The checked configuration of a node with a list of peers. It never changes in a process.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use paxos_core::internal::founding_membership;
use paxos_core::{ClusterId, Membership, NodeId, StateMachine};
use paxos_net::authority::KeyKind;
use paxos_net::identity::ANY_CLUSTER;
use paxos_net::internal::{FormationTerms, SecretAuthority, derive_authority};
use paxos_net::pki::VariableError;
use paxos_net::wire::{PeerDetails, PeerList};
use paxos_net::{Credentials, Identity};

use super::config::PeerConfig;
use super::founding::{self, BackupReader, Founder};
use super::settings::PeerSettings;
use crate::config::cluster_file::ClusterFile;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::node::bootstrap::{ExtendedInitOptions, InitOptions, Preset};
use crate::node::config::NodeConfig;
use crate::runtime::service::AnyService;

/// The identity with which a node changes the members for itself.
pub(super) const ADMIN_NAME: &str = "formation";

/// The checked configuration of a node with a list of peers. Clones are cheap.
#[derive(Clone)]
pub struct FormationPlan {
    pub(crate) config: Arc<PeerConfig>,
    pub(super) settings: Arc<PeerSettings>,
    pub(super) authority: Arc<SecretAuthority>,
    pub(super) service: AnyService,
    pub(super) found: Founder,
    pub(crate) read_backup: BackupReader,
    /// The settings of every cluster file, with the listed peers as the nodes of no cluster.
    template: Arc<ClusterFile>,
    /// The membership of a new cluster once it has formed, with majorities as its quorums.
    voters: Arc<Membership>,
}

impl FormationPlan {
    /// Only simulations need another kind of keys than the default.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn new<S: StateMachine>(config: PeerConfig, keys: KeyKind) -> Result<Self, StartError> {
        Self::of_service(
            config,
            keys,
            AnyService::newest_of::<S>(),
            S::VERSION,
            founding::found::<S>,
        )
    }

    fn of_service(
        mut config: PeerConfig,
        keys: KeyKind,
        service: AnyService,
        version: u32,
        found: Founder,
    ) -> Result<Self, StartError> {
        let address = config.address.as_deref().map(PeerList::normalise).transpose();
        config.address = address.map_err(|why| VariableError::new("PAXOS_ADDRESS", why))?;
        let invalid = |why: String| VariableError::new("PAXOS_SETTINGS", why);
        let settings = PeerSettings::parse(&config.settings).map_err(invalid)?;
        let addresses = config.peers.addresses().to_vec();
        let nodes = (1..).map(NodeId).zip(addresses.clone()).collect();
        let Preset { election, log, snapshots, gateway, .. } = config.preset.clone();
        let file = ClusterFile::new(ANY_CLUSTER, service.name, nodes);
        let template =
            settings.apply_to(&ClusterFile { election, log, snapshots, gateway, ..file });
        let preset =
            Preset { lease: settings.lease.or(config.preset.lease), ..config.preset.clone() };
        let voters = InitOptions { preset, ..InitOptions::new("", addresses) }.membership();
        let voters = voters.map_err(|error| invalid(error.to_string()))?;
        let authority =
            derive_authority(&config.secret, keys).map_err(StartError::lacks("authority"))?;
        let read_backup: BackupReader = match config.restore_until {
            Some(_) => Arc::new(|_, _| Err(founding::needs_program("PAXOS_RESTORE_UNTIL"))),
            None => Arc::new(founding::read_backup_folder),
        };
        Ok(FormationPlan {
            template: Arc::new(template.map_err(invalid)?),
            voters: Arc::new(voters.with_service(service.name, version)),
            config: Arc::new(config),
            settings: Arc::new(settings),
            authority: Arc::new(authority),
            service,
            found,
            read_backup,
        })
    }

    /// The cluster file of a node that has no cluster yet, and its number there.
    pub fn provisional_file(&self, address: Option<&str>) -> (ClusterFile, NodeId) {
        let mut file = (*self.template).clone();
        let Some(address) = address else { return (file, NodeId(0)) };
        let listed = file.nodes.iter().find(|(_, listed)| *listed == address);
        let node = listed.map_or(NodeId(file.nodes.len() as u64 + 1), |(node, _)| *node);
        file.nodes.insert(node, address.to_owned());
        (file, node)
    }

    /// The settings of a node with this folder.
    pub(crate) fn node_settings(&self, folder: &Path) -> Result<NodeSettings, StartError> {
        self.settings.of_node(folder)
    }

    /// The same node as a member of a cluster with these nodes. It keeps its own address.
    pub(super) fn config_of_member(
        &self,
        config: NodeConfig,
        cluster: ClusterId,
        node: NodeId,
        mut nodes: BTreeMap<NodeId, String>,
    ) -> Result<NodeConfig, StartError> {
        let address = config.address()?.to_owned();
        // A cluster file has each address once.
        nodes.retain(|_, other| *other != address);
        nodes.insert(node, address);
        let cluster = ClusterFile { cluster, nodes, ..(*self.template).clone() };
        Ok(NodeConfig { cluster, node, ..config })
    }

    /// The first membership of a new cluster. Only a founding checks the quorums of the settings,
    /// because they need not fit a later, longer list.
    pub(super) fn genesis(&self) -> Result<Membership, StartError> {
        let voters = quorum_options(&self.settings).apply((*self.voters).clone());
        let voters = voters.map_err(|error| VariableError::new("PAXOS_SETTINGS", error))?;
        Ok(founding_membership(&voters).expect("all listed peers are voters"))
    }

    pub(super) fn terms(&self) -> FormationTerms {
        FormationTerms {
            peers: self.config.peers.clone(),
            service: self.service.name.to_owned(),
            policy: self.template.election.policy.full_name().to_owned(),
            restores: self.config.restore.is_some(),
        }
    }

    pub(super) fn details(&self) -> PeerDetails {
        PeerDetails::new(self.config.peers.clone(), self.config.cluster.is_some())
    }

    pub(super) fn credentials(&self, identity: &Identity) -> Result<Credentials, StartError> {
        self.authority.credentials(identity).map_err(StartError::lacks("certificate"))
    }

    pub(super) fn admin(&self) -> Result<Credentials, StartError> {
        let identity = Identity::admin(ANY_CLUSTER, ADMIN_NAME).expect("the name is plain");
        self.credentials(&identity)
    }
}

/// The quorums of a new cluster.
pub(super) fn quorum_options(settings: &PeerSettings) -> ExtendedInitOptions {
    ExtendedInitOptions {
        phase1: settings.phase1,
        phase2: settings.phase2,
        ..ExtendedInitOptions::default()
    }
}
