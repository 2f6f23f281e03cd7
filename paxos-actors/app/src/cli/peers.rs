//! Finds a cluster by the variables `PAXOS_PEERS` and `PAXOS_SECRET`, instead of a cluster file.
//!
//! They have no options, because a new option of [`Common`](super::options::Common) could collide
//! with one of a user's program.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use paxos_net::internal::{ClusterSearch, Discovery, IdentityRole};
use paxos_net::{
    ClientConfig, ClientError, Credentials, CredentialsError, Network, PeerAccess, Variables,
};
use tokio::time::Instant;

use crate::cli::app::block_on;
use crate::cli::variables;

/// A process keeps the first cluster that it has found.
static DISCOVERED: OnceLock<ClientConfig> = OnceLock::new();

/// Whether the environment has a list of peers.
pub(crate) fn has_peers() -> bool {
    Variables::ENVIRONMENT.text("PAXOS_PEERS").is_some()
}

/// The folder of the node of this host, if that has a list of peers.
pub(crate) fn own_folder() -> Option<PathBuf> {
    variables::path("PAXOS_DIR").filter(|_| has_peers())
}

/// The number of that node, once it has a cluster.
pub(crate) fn own_node() -> Result<Option<u64>, CredentialsError> {
    let Some(folder) = own_folder() else { return Ok(None) };
    match Credentials::load(&folder)?.identity().role {
        IdentityRole::Peer(node) if node.0 > 0 => Ok(Some(node.0)),
        _ => Ok(None),
    }
}

/// The list and the credentials in the variables. The certificate in the folder `identity` takes
/// precedence. It asks no host.
pub(crate) fn access(identity: Option<&Path>) -> anyhow::Result<PeerAccess> {
    let access = match identity {
        Some(folder) => {
            PeerAccess::with_credentials(Variables::ENVIRONMENT, Credentials::load(folder)?)
        }
        None => PeerAccess::from_variables(Variables::ENVIRONMENT),
    };
    Ok(access.map_err(ClientError::from)?)
}

/// The configuration of a client of the peers, with the credentials of [`access`].
pub(crate) fn client_config(
    identity: Option<&Path>,
    timeout: Duration,
) -> anyhow::Result<ClientConfig> {
    let access = access(identity)?;
    if let Some(found) = DISCOVERED.get() {
        return Ok(ClientConfig { credentials: access.credentials, ..found.clone() });
    }
    // The caller may be within a runtime, which cannot run a second one.
    let found = thread::scope(|scope| {
        let discover =
            || block_on(async { Ok(access.discover(timeout, &Network::default()).await?) });
        let thread =
            thread::Builder::new().name("discovery".to_owned()).spawn_scoped(scope, discover)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    Ok(DISCOVERED.get_or_init(|| found).clone())
}

/// Asks all peers, and waits for each of them. [`client_config`] then uses the cluster that this
/// search has chosen.
pub(crate) fn search_all(
    identity: Option<&Path>,
    timeout: Duration,
) -> anyhow::Result<ClusterSearch> {
    let PeerAccess { peers, credentials, cluster, .. } = access(identity)?;
    let search = block_on(async {
        let discovery = Discovery::new(&credentials, &Network::default())?;
        Ok(discovery.find_all_clusters(&peers, cluster, Instant::now() + timeout).await)
    })?;
    if let Ok(Some(member)) = &search.found {
        DISCOVERED.get_or_init(|| member.clone().into_client_config(credentials));
    }
    Ok(search)
}
