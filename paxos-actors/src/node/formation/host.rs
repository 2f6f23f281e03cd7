//! A host with a list of peers: its entry, its folder and its certificates.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::ClusterId;
use paxos_core::{Membership, NodeId};
use paxos_net::internal::{
    ANY_CLUSTER, FormationTerms, HostName, Identity, PeerDetails, SecretAuthority, derive_authority,
};
use paxos_net::{Credentials, Network, PeerList, VariableError};
use tokio::time::sleep;

use super::LOG_TARGET;
use super::config::PeerConfig;
use super::folder::NodeFolder;
use super::founding::Founder;
use crate::config::cluster_file::ClusterFile;
use crate::config::listen_address::{HostAddresses, own_entries};
use crate::config::merged_settings::{MergedSettings, SettingsSources};
use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::node::address_wait::{self, in_thread};
use crate::node::config::NodeConfig;
use crate::node::surroundings::Surroundings;
use crate::runtime::clock::Clock;
use crate::runtime::service::AnyService;

/// The identity with which a node asks its peers, and completes a formation.
pub(super) const ADMIN_NAME: &str = "formation";

/// The pause before a node looks for its own entry again.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// The parts of the plan of a node that its formation needs.
pub(crate) struct HostPlan {
    pub(crate) config: Arc<PeerConfig>,
    pub(crate) service: AnyService,
    pub(crate) prepare: Founder,
    /// `None`: the default configuration, if the service has a database.
    pub(crate) opener: Option<Opener>,
    pub(crate) settings: SettingsSources,
    pub(crate) folder: PathBuf,
    pub(crate) data: PathBuf,
}

/// A host that knows its own entry. It never changes in a process.
pub(crate) struct PeerHost {
    pub(super) config: Arc<PeerConfig>,
    pub(super) service: AnyService,
    pub(super) prepare: Founder,
    pub(super) opener: Option<Opener>,
    pub(super) folder: NodeFolder,
    /// The `host:port` at which its peers should reach it.
    pub(super) address: String,
    pub(super) clock: Clock,
    pub(super) network: Network,
    /// See [`Surroundings::is_real`].
    pub(super) is_real: bool,
    settings: SettingsSources,
    authority: SecretAuthority,
}

impl PeerHost {
    /// Waits until an entry of the list names this host, which can get its name and its addresses
    /// late at boot.
    pub(crate) async fn open(
        plan: HostPlan,
        surroundings: &Surroundings,
        on_wait: &dyn Fn(&str),
    ) -> Result<Self, StartError> {
        let HostPlan { config, service, prepare, opener, settings, folder, data } = plan;
        let authority = derive_authority(&config.secret, surroundings.keys);
        let address = match &config.address {
            Some(address) => PeerList::normalise(address)
                .map_err(|why| VariableError::new("PAXOS_ADDRESS", why))?,
            None => await_own_entry(&config.peers, on_wait).await?,
        };
        Ok(PeerHost {
            config,
            service,
            prepare,
            opener,
            folder: NodeFolder { path: folder, data },
            address,
            clock: surroundings.clock.clone(),
            network: surroundings.network.clone(),
            is_real: surroundings.is_real,
            settings,
            authority: authority.map_err(StartError::lacks("authority"))?,
        })
    }

    /// Waits until the host has the addresses to listen on, and returns that of the node.
    pub(crate) async fn await_address(
        &self,
        bind: Option<SocketAddr>,
        http: Option<SocketAddr>,
        limit: Option<Duration>,
        on_wait: &dyn Fn(&str),
    ) -> Result<SocketAddr, StartError> {
        let mut peers = self.config.peers.addresses().to_vec();
        peers.retain(|peer| !self.is_own(peer));
        let addresses = HostAddresses { own: self.address.clone(), peers };
        if !self.is_real {
            return bind.map_or_else(|| addresses.choose(false), Ok);
        }
        let on_wait = |error: &StartError| on_wait(&format!("waiting for the network: {error}"));
        address_wait::wait(&addresses, bind, http, limit, on_wait).await
    }

    pub(super) fn is_own(&self, entry: &str) -> bool {
        PeerList::is_same(entry, &self.address)
    }

    pub(super) fn settings(&self) -> Result<MergedSettings, StartError> {
        self.settings.merge(&self.folder.path)
    }

    pub(super) fn rejoins(&self) -> Result<bool, StartError> {
        Ok(self.settings()?.rejoins())
    }

    /// This host as a member of a cluster with these nodes. It keeps its own address.
    pub(super) fn config_of_member(
        &self,
        cluster: ClusterId,
        node: NodeId,
        mut nodes: BTreeMap<NodeId, String>,
        settings: &MergedSettings,
    ) -> NodeConfig {
        // A cluster file has each address once.
        nodes.retain(|_, other| !self.is_own(other));
        nodes.insert(node, self.address.clone());
        let file = settings.applied_to(ClusterFile::new(cluster, self.service.name, nodes));
        let network = self.network.clone();
        NodeConfig { network, ..NodeConfig::new(file, node, self.folder.path.clone()) }
    }

    /// Writes the cluster file and the certificate of a member. The first one shows after a crash
    /// that the others are the node's own.
    pub(super) fn write_files(&self, config: &NodeConfig) -> Result<(), StartError> {
        self.folder.keep_out_of_git();
        self.folder.write_cluster_file(&config.cluster)?;
        let identity = Identity::peer(config.cluster.cluster, config.node);
        let written = self.authority.keep_current(&self.folder.path, &identity, &self.names());
        written.map_err(|error| {
            StartError::PeerFiles(format!("cannot write the certificate: {error}"))
        })
    }

    pub(super) fn terms(&self, settings: &MergedSettings) -> FormationTerms {
        FormationTerms {
            peers: self.config.peers.clone(),
            service: self.service.name.to_owned(),
            policy: settings.shared.election.policy.full_name().to_owned(),
            restores: self.config.restore_command().is_some(),
        }
    }

    pub(super) fn details(&self) -> PeerDetails {
        PeerDetails::new(self.config.peers.clone(), self.config.cluster.is_some())
    }

    /// The certificate of the host while it waits. It is stored nowhere, so a waiting host leaves
    /// its folder as it is.
    pub(super) fn waiting_credentials(&self) -> Result<Credentials, StartError> {
        let identity = Identity::peer(ANY_CLUSTER, NodeId(0));
        let issued = self.authority.credentials_with_names(&identity, &self.names());
        issued.map_err(StartError::lacks("certificate"))
    }

    pub(super) fn admin(&self) -> Result<Credentials, StartError> {
        let identity = Identity::admin(ANY_CLUSTER, ADMIN_NAME).expect("the name is plain");
        self.authority.credentials(&identity).map_err(StartError::lacks("certificate"))
    }

    pub(super) fn draw(&self) -> Result<u64, StartError> {
        self.network.entropy.draw().map_err(StartError::lacks("random numbers"))
    }

    fn names(&self) -> Vec<HostName> {
        HostName::of_address(&self.address).into_iter().chain(self.config.names.clone()).collect()
    }
}

pub(super) fn addresses_of(membership: &Membership) -> BTreeMap<NodeId, String> {
    membership.members.iter().map(|(node, member)| (*node, member.address.clone())).collect()
}

async fn await_own_entry(peers: &PeerList, on_wait: &dyn Fn(&str)) -> Result<String, StartError> {
    let mut has_reported = false;
    loop {
        let entries = peers.addresses().to_vec();
        match &in_thread(move || own_entries(&entries)).await?[..] {
            [address] => return Ok(address.clone()),
            [] => {}
            several => {
                return Err(StartError::Peers(format!(
                    "{} are all on this host: choose one with PAXOS_ADDRESS",
                    several.join(" and ")
                )));
            }
        }
        let why = format!(
            "no entry of PAXOS_PEERS ({peers}) has the name or an address of this host: set \
             PAXOS_ADDRESS, unless its network is only late"
        );
        if !std::mem::replace(&mut has_reported, true) {
            tracing::warn!(target: LOG_TARGET, "waiting: {why}");
        }
        on_wait(&why);
        sleep(LOOKUP_INTERVAL).await;
    }
}
