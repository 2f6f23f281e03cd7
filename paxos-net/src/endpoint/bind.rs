//! Creates an endpoint on a UDP port.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, Synced};
use quinn::AsyncUdpSocket;
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use thiserror::Error;

use crate::endpoint::Endpoint;
use crate::endpoint::accept::admission;
use crate::endpoint::driver::EndpointRuntime;
use crate::endpoint::state::Shared;
use crate::endpoint::state::certificate::{CurrentCertificate, tls_configs};
use crate::endpoint::state::client_registry::ClientRegistry;
use crate::endpoint::state::node_addresses::NodeAddresses;
use crate::endpoint::state::peer_registry::PeerRegistry;
use crate::endpoint::state::service::Service;
use crate::pki::credentials::Credentials;
use crate::pki::identity::Identity;
use crate::transport::busy_port::retry_while_in_use;
use crate::transport::congestion::CongestionControl;
use crate::transport::connection_ids::seed_endpoint;
use crate::transport::limits::Limits;
use crate::transport::network::{Entropy, Network, SOCKET_BUFFER_BYTES};
use crate::transport::packets::LARGE_PACKET_BYTES;
use crate::transport::path_probe::WithProbeId;
use crate::transport::tls::TlsError;
use crate::wire::codec::Codec;
use crate::wire::protocol::{Hello, VERSION};

/// Minimum interval between two stateless resets, with which a restarted node closes the
/// connections of its previous run.
const RESET_INTERVAL: Duration = Duration::from_millis(2);

/// The configuration of an endpoint.
pub struct EndpointConfig {
    /// The node, which must match the certificate.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The hash of the membership that the cluster was bootstrapped with.
    pub genesis: u64,
    /// The name of the service that the cluster runs.
    pub service_name: String,
    /// The highest version of the service that the node's program supports.
    pub service_version: u32,
    /// How many times the node has started.
    pub incarnation: u64,
    /// A random number chosen at every start.
    pub nonce: u64,
    /// How far the node's log reached when it started.
    pub synced: Synced,
    /// The node's certificate.
    pub credentials: Credentials,
    /// The address to listen on. An unspecified address means all interfaces.
    pub bind: SocketAddr,
    /// The codec of this node's own links. The endpoint accepts every codec.
    pub codec: Codec,
    /// The limits.
    pub limits: Limits,
    /// The addresses of the nodes, which are sent to clients.
    pub addresses: BTreeMap<NodeId, String>,
    /// Receives everything that arrives.
    pub service: Arc<dyn Service>,
}

/// How an endpoint uses its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransportOptions {
    /// The congestion control of all its connections.
    pub congestion_control: CongestionControl,
    /// The size of each of the two buffers of its socket. Default: 2 MiB.
    pub socket_buffer_bytes: usize,
}

impl Default for TransportOptions {
    fn default() -> Self {
        TransportOptions {
            congestion_control: CongestionControl::default(),
            socket_buffer_bytes: SOCKET_BUFFER_BYTES,
        }
    }
}

/// Why an endpoint could not be created.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BindError {
    /// Another program uses the port.
    #[error(
        "UDP port {address} is in use: if this node is running already, stop it; otherwise choose \
         another port"
    )]
    InUse {
        /// The address to listen on.
        address: SocketAddr,
    },
    /// The address belongs to another host.
    #[error(
        "{address} is not an address of this host: if the host has moved, correct the address of \
         the node. Behind NAT, choose the address to listen on with --bind or PAXOS_BIND"
    )]
    OtherHost {
        /// The address to listen on.
        address: SocketAddr,
    },
    /// The system refused to listen on the address.
    #[error("cannot listen on UDP port {address}: {error}")]
    Io {
        /// The address to listen on.
        address: SocketAddr,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The certificate belongs to another node or client.
    #[error("the certificate belongs to {found}, not to {wanted}: use the folder of this node")]
    WrongIdentity {
        /// The identity in the certificate.
        found: String,
        /// The expected identity.
        wanted: String,
    },
    /// The certificate cannot be used for TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl Endpoint {
    /// Listens on a port of the operating system. Must be called within a tokio runtime. While the
    /// port is in use, this blocks the thread for up to about 500 ms.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(config: EndpointConfig) -> Result<Self, BindError> {
        Self::bind_on(config, &Network::default())
    }

    /// Like [`Endpoint::bind`], on a port of the given network.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind_on(config: EndpointConfig, network: &Network) -> Result<Self, BindError> {
        Self::bind_with(config, network, TransportOptions::default())
    }

    /// Like [`Endpoint::bind_on`], with other options.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind_with(
        config: EndpointConfig,
        network: &Network,
        options: TransportOptions,
    ) -> Result<Self, BindError> {
        let address = config.bind;
        let congestion = options.congestion_control;
        let socket = open_socket(address, network, options.socket_buffer_bytes)?;
        let found = config.credentials.identity();
        let wanted = Identity::peer(config.cluster, config.node);
        if *found != wanted {
            return Err(BindError::WrongIdentity {
                found: found.to_string(),
                wanted: wanted.to_string(),
            });
        }
        let entropy = &network.entropy;
        let (server, dialing) =
            tls_configs(&config.credentials, &config.limits, config.codec, congestion, entropy)?;
        let weak_socket = Arc::downgrade(&socket);
        let runtime = Arc::new(EndpointRuntime::default());
        let quic = quinn::Endpoint::new_with_abstract_socket(
            endpoint_config(config.credentials.key().secret_der(), config.node, entropy),
            Some(server),
            socket,
            runtime.clone(),
        )
        .map_err(|error| BindError::Io { address: config.bind, error })?;
        let hello = Hello {
            cluster: config.cluster,
            genesis: config.genesis,
            service_version: config.service_version,
            node: config.node,
            incarnation: config.incarnation,
            nonce: config.nonce,
            synced: config.synced,
            version: VERSION,
        };
        let addresses = NodeAddresses::new(config.node, config.addresses);
        let shared = Arc::new(Shared {
            hello,
            service_name: config.service_name,
            codec: config.codec,
            congestion,
            clients: ClientRegistry::new(addresses, &config.limits),
            limits: config.limits,
            service: config.service,
            quic,
            socket: weak_socket.into(),
            socket_buffer_bytes: options.socket_buffer_bytes,
            certificate: CurrentCertificate::new(&config.credentials, dialing)?,
            counts: Arc::default(),
            network: network.clone(),
            peers: PeerRegistry::default(),
            closing: AtomicBool::new(false),
            stop_callbacks: Default::default(),
        });
        shared.spawn_essential("endpoint", admission::accept(shared.clone()));
        Ok(Endpoint { shared, runtime })
    }
}

pub(super) fn open_socket(
    address: SocketAddr,
    network: &Network,
    buffer_bytes: usize,
) -> Result<Arc<dyn AsyncUdpSocket>, BindError> {
    let open = || network.sockets.open_with_buffers(address, buffer_bytes);
    retry_while_in_use(open).map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => BindError::InUse { address },
        io::ErrorKind::AddrNotAvailable => BindError::OtherHost { address },
        _ => BindError::Io { address, error },
    })
}

/// The QUIC configuration, with keys derived from the node's private key. After a restart, the node
/// recognises connections of its previous run and resets them immediately, so that the other ends
/// need not wait for their idle timeout.
pub(super) fn endpoint_config(
    secret: &[u8],
    node: NodeId,
    entropy: &Entropy,
) -> quinn::EndpointConfig {
    let root = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let derive = |label: &[u8]| hmac::sign(&root, label);
    let reset = hmac::Key::new(hmac::HMAC_SHA256, derive(b"paxos stateless reset").as_ref());
    let id_key = derive(b"paxos connection ids");
    let id_key = id_key.as_ref().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    let mut config = quinn::EndpointConfig::new(Arc::new(reset));
    config.max_udp_payload_size(LARGE_PACKET_BYTES).expect("QUIC allows this size");
    config.min_reset_interval(RESET_INTERVAL);
    let ids = move || WithProbeId(HashedConnectionIdGenerator::from_key(id_key));
    config.cid_generator(move || Box::new(ids()));
    seed_endpoint(&mut config, entropy, node.0 as u32);
    config
}
