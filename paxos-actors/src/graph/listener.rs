//! Opens the QUIC endpoint of a node, and its links to the peers.

use std::net::SocketAddr;
use std::sync::Arc;

use paxos_core::internal::Life;
use paxos_net::internal::{Endpoint, EndpointConfig};
use paxos_net::{Client, Credentials, Network};

use super::GraphConfig;
use super::recovery::Run;
use crate::actors::ingress::Ingress;
use crate::config::listen_address::HostAddresses;
use crate::config::start_error::StartError;
use crate::runtime::peers::Peers;
use crate::runtime::router::Router;

/// The identity of the application to which a node belongs. It is the same at every node, so that
/// the application can repeat a command at another one.
const LOCAL_CLIENT: &str = "app";

/// The ways into a node.
pub(crate) struct Listener {
    pub(crate) endpoint: Endpoint,
    pub(crate) address: SocketAddr,
    /// The client of the application that runs the node. It needs no network.
    pub(crate) client: Client,
}

impl Listener {
    /// Passes everything that arrives to `ingress`, and gives the router its links.
    pub(super) fn open(
        config: &GraphConfig,
        run: &Run,
        nonce: u64,
        credentials: Credentials,
        network: &Network,
        ingress: Ingress,
        router: &Router,
    ) -> Result<Self, StartError> {
        let GraphConfig { service, cluster, me, address, .. } = config;
        let listening = EndpointConfig {
            node: *me,
            cluster: cluster.cluster,
            genesis: run.genesis.fingerprint(),
            service_name: cluster.service.clone(),
            service_version: service.version,
            incarnation: run.incarnation,
            nonce,
            synced: run.recovered.synced(),
            credentials: credentials.clone(),
            bind: config
                .bind
                .map_or_else(|| HostAddresses::in_file(cluster, *me)?.choose(false), Ok)?,
            codec: cluster.codec,
            limits: cluster.limits.clone(),
            addresses: cluster.nodes.clone(),
            service: Arc::new(ingress),
        };
        let endpoint = Endpoint::bind_with(listening, network, config.settings.transport())?;
        let address = endpoint.local_addr().map_err(|error| StartError::Address {
            address: address.clone(),
            reason: error.to_string(),
        })?;
        let peers = Peers::new(
            (*me, Life::of(run.incarnation)),
            service.version,
            run.hosted,
            endpoint.links(),
            &cluster.nodes,
            &run.recovered.peers,
            run.membership.clone(),
        )
        .with_genesis(&run.genesis);
        assert!(router.peers.set(peers).is_ok(), "the peers of a node are set only here");
        let local = endpoint.local_node(LOCAL_CLIENT);
        let client = Client::new_local(cluster.client(credentials), network, local)
            .map_err(StartError::lacks("client"))?;
        Ok(Listener { endpoint, address, client })
    }
}
