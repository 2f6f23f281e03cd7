//! The network endpoint of a node: one UDP port for connections to and from peers and clients.

mod accept;
pub(crate) mod dial;
pub(crate) mod state;

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{ClusterId, NodeId, Slot, Synced};
use quinn::crypto::rustls::HandshakeData;
use quinn::{AsyncUdpSocket, ClientConfig, Connection, Incoming, ServerConfig, TokioRuntime};
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use thiserror::Error;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::endpoint::accept::client::{self, ClientConnection};
use crate::endpoint::accept::half_open::{HalfOpen, HalfOpenCounts};
use crate::endpoint::accept::peer;
use crate::endpoint::dial::link::{AddressSource, Link, Links};
use crate::endpoint::state::counts::{Counts, EndpointReport};
use crate::endpoint::state::node_addresses::NodeAddresses;
use crate::endpoint::state::service::Service;
use crate::pki::credentials::{CertificateReport, Credentials};
use crate::pki::identity::IdentityRole;
use crate::transport::limits::Limits;
use crate::transport::network::Network;
use crate::transport::tls::{self, TlsError, Verifier};
use crate::wire::close::{self, Close};
use crate::wire::codec::{Codec, Protocol};
use crate::wire::frame::{IncompleteTotal, OutboxTotal};
use crate::wire::protocol::{Hello, VERSION};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::endpoint";

/// Time limit for each of the two steps of [`Endpoint::close`].
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval at which [`Endpoint::close`] checks whether the port is free.
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(1);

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
        "{address} is not an address of this host: if the host has moved, change the address of \
         the node in the cluster file; otherwise choose one with --bind"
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

/// The network endpoint of a node. It works until it is closed or dropped.
pub struct Endpoint {
    pub(crate) shared: Arc<Shared>,
    socket: Weak<dyn AsyncUdpSocket>,
}

/// The state shared by all tasks of an endpoint.
pub(crate) struct Shared {
    pub(crate) hello: Hello,
    pub(crate) service_name: String,
    pub(crate) codec: Codec,
    pub(crate) limits: Limits,
    addresses: Mutex<NodeAddresses>,
    clients: Mutex<Vec<Weak<ClientConnection>>>,
    /// The responses that wait for all clients.
    pub(crate) client_queues: Arc<OutboxTotal>,
    pub(crate) incomplete_requests: Arc<IncompleteTotal>,
    pub(crate) service: Arc<dyn Service>,
    pub(crate) quic: quinn::Endpoint,
    dialing: Mutex<ClientConfig>,
    /// Verifies the certificates of others. Every connection verifies again after a change.
    verifier: watch::Sender<Verifier>,
    /// The certificate of this node.
    certificate: Mutex<CertificateReport>,
    pub(crate) counts: Arc<Counts>,
    pub(crate) network: Network,
    /// The incarnation in which each peer connected last.
    incarnations: Mutex<BTreeMap<NodeId, u64>>,
    peers: Mutex<BTreeMap<NodeId, Connection>>,
    client_connections: Mutex<BTreeMap<String, usize>>,
    peer_seen: Mutex<BTreeMap<NodeId, Arc<Notify>>>,
    half_open: Arc<HalfOpenCounts>,
    /// The number of the last client connection.
    last_connection: AtomicU64,
    closing: AtomicBool,
}

impl Endpoint {
    /// Listens on a port of the operating system. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(config: EndpointConfig) -> Result<Self, BindError> {
        Self::bind_on(config, &Network::default())
    }

    /// Listens on a port of the given network.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind_on(config: EndpointConfig, network: &Network) -> Result<Self, BindError> {
        let address = config.bind;
        let socket = network.sockets.open(address).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => BindError::InUse { address },
            io::ErrorKind::AddrNotAvailable => BindError::OtherHost { address },
            _ => BindError::Io { address, error },
        })?;
        let found = config.credentials.identity();
        let wanted = crate::pki::identity::Identity::peer(config.cluster, config.node);
        if *found != wanted {
            let (found, wanted) = (found.to_string(), wanted.to_string());
            return Err(BindError::WrongIdentity { found, wanted });
        }
        let (server, dialing) = tls_configs(&config.credentials, &config.limits, config.codec)?;
        let weak_socket = Arc::downgrade(&socket);
        let mut endpoint_config = endpoint_config(config.credentials.key().secret_der());
        endpoint_config.rng_seed(network.entropy.quic_seed());
        let quic = quinn::Endpoint::new_with_abstract_socket(
            endpoint_config,
            Some(server),
            socket,
            Arc::new(TokioRuntime),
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
        let shared = Arc::new(Shared {
            hello,
            service_name: config.service_name,
            codec: config.codec,
            client_queues: OutboxTotal::new(config.limits.client_queues_bytes),
            incomplete_requests: IncompleteTotal::new(config.limits.incomplete_requests_bytes),
            limits: config.limits,
            addresses: Mutex::new(NodeAddresses::new(config.node, config.addresses)),
            clients: Mutex::default(),
            service: config.service,
            quic,
            dialing: Mutex::new(dialing),
            verifier: watch::Sender::new(tls::verifier(&config.credentials)?),
            certificate: Mutex::new(config.credentials.report()),
            counts: Arc::default(),
            network: network.clone(),
            peers: Mutex::default(),
            incarnations: Mutex::default(),
            client_connections: Mutex::default(),
            peer_seen: Mutex::default(),
            half_open: Arc::default(),
            last_connection: AtomicU64::new(0),
            closing: AtomicBool::new(false),
        });
        tokio::spawn(accept(shared.clone()));
        Ok(Endpoint { shared, socket: weak_socket })
    }

    /// The address of the socket, with the port that the system chose if the configured port was 0.
    ///
    /// # Errors
    /// The errors of the socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.shared.quic.local_addr()
    }

    /// Dials a peer, and dials again whenever the connection fails, until every clone of the link
    /// is dropped or the endpoint is closed. There must be only one link to each peer.
    pub fn link(&self, peer: NodeId, address: String) -> Link {
        Link::open(&self.shared, peer, AddressSource::Membership, address)
    }

    /// The links to all other nodes; empty at first.
    pub fn links(&self) -> Links {
        Links::new(&self.shared)
    }

    /// A handle with which the certificate can be replaced while the endpoint works.
    pub fn certificate(&self) -> EndpointCertificate {
        EndpointCertificate(Arc::downgrade(&self.shared))
    }

    /// Counts of everything refused or dropped so far.
    pub fn report(&self) -> EndpointReport {
        self.shared.counts.report()
    }

    /// Closes every connection and notifies the other ends. Then waits until the port is free, so
    /// that the node can be restarted immediately.
    pub async fn close(self) {
        self.shared.stop();
        // If the packets are lost, the other ends close their connections after the idle timeout.
        if timeout(CLOSE_TIMEOUT, self.shared.quic.wait_idle()).await.is_err() {
            self.leave_socket();
        }
        let socket = self.socket.clone();
        drop(self);
        let released = async {
            while socket.strong_count() > 0 {
                sleep(PORT_CHECK_INTERVAL).await;
            }
        };
        // Another task may still hold the socket. The port is free once it is dropped.
        timeout(CLOSE_TIMEOUT, released).await.ok();
    }

    /// Moves the remaining connections to another socket, so that the port becomes free. In
    /// quinn-proto 0.11, a connection that its first packet closes remains until its idle timeout.
    fn leave_socket(&self) {
        // QUIC keeps the previous socket too, so the first one is free after two changes.
        for _ in 0..2 {
            if let Ok(unused) = self.shared.network.sockets.open((Ipv4Addr::LOCALHOST, 0).into()) {
                self.shared.quic.rebind_abstract(unused).ok();
            }
        }
    }
}

/// The certificate of an endpoint.
#[derive(Clone)]
pub struct EndpointCertificate(Weak<Shared>);

impl EndpointCertificate {
    /// Whether the endpoint was closed.
    pub fn is_closed(&self) -> bool {
        self.0.upgrade().is_none_or(|shared| shared.is_closing())
    }

    /// Uses another certificate for all new connections. Open connections continue, unless the
    /// certificate of the other end is not trusted any more.
    ///
    /// # Errors
    /// [`TlsError`] if the certificate cannot be used. The old one then stays in use.
    pub fn replace(&self, credentials: &Credentials) -> Result<(), TlsError> {
        let Some(shared) = self.0.upgrade() else { return Ok(()) };
        let (server, dialing) = tls_configs(credentials, &shared.limits, shared.codec)?;
        shared.quic.set_server_config(Some(server));
        *shared.dialing.lock() = dialing;
        *shared.certificate.lock() = credentials.report();
        shared.verifier.send_replace(tls::verifier(credentials)?);
        Ok(())
    }
}

/// The configurations for incoming connections and for links.
fn tls_configs(
    credentials: &Credentials,
    limits: &Limits,
    codec: Codec,
) -> Result<(ServerConfig, ClientConfig), TlsError> {
    let mut server = ServerConfig::with_crypto(Arc::new(tls::listening(credentials)?));
    limits.apply(&mut server);
    let alpn = Protocol::Peer.alpn(codec);
    let mut dialing = ClientConfig::new(Arc::new(tls::dialing(credentials, alpn)?));
    dialing.transport_config(Arc::new(limits.link()));
    Ok((server, dialing))
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl Shared {
    fn stop(&self) {
        self.closing.store(true, Ordering::Relaxed);
        self.quic.close(Close::STOPPING.code(), Close::STOPPING.reason());
        // Wakes links that wait to dial again, so that they end.
        for notify in self.peer_seen.lock().values() {
            notify.notify_waiters();
        }
    }

    /// The certificate of this node.
    pub(crate) fn certificate(&self) -> CertificateReport {
        self.certificate.lock().clone()
    }

    /// The verifier of certificates, with a notification when it changes.
    pub(crate) fn verifiers(&self) -> watch::Receiver<Verifier> {
        self.verifier.subscribe()
    }

    pub(crate) fn dialing_config(&self) -> ClientConfig {
        self.dialing.lock().clone()
    }

    /// Whether the endpoint is closing and must not dial any more.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Registers the connection of a peer, and closes an older one.
    pub(crate) fn register_peer(&self, peer: NodeId, incarnation: u64, connection: &Connection) {
        self.incarnations.lock().insert(peer, incarnation);
        if let Some(older) = self.peers.lock().insert(peer, connection.clone()) {
            Close::REPLACED.apply(&older);
        }
        // The peer is reachable, so a link that waits to dial it can do so now.
        if let Some(notify) = self.peer_seen.lock().get(&peer) {
            notify.notify_waiters();
        }
    }

    /// The addresses that are sent to clients, and the slot from which they apply.
    pub(crate) fn addresses(&self) -> (Slot, BTreeMap<NodeId, String>) {
        self.addresses.lock().current()
    }

    /// Changes the addresses, and sends them to all connected clients.
    pub(crate) fn change_addresses(&self, change: impl FnOnce(&mut NodeAddresses)) {
        change(&mut self.addresses.lock());
        let mut clients = self.clients.lock();
        clients.retain(|client| client.strong_count() > 0);
        let connected: Vec<_> = clients.iter().filter_map(Weak::upgrade).collect();
        drop(clients);
        connected.iter().for_each(|client| client.send_addresses(self));
    }

    /// Registers a client that receives new addresses while it is connected.
    pub(crate) fn register_client(&self, client: &Arc<ClientConnection>) {
        let mut clients = self.clients.lock();
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.strong_count() > 0);
        }
        clients.push(Arc::downgrade(client));
    }

    /// Closes the client connection with the longest queue of responses, if all together are too
    /// long.
    fn shorten_queues(&self) {
        if !self.client_queues.is_exceeded() {
            // Another connection has been closed since the notification.
            return;
        }
        let clients = self.clients.lock();
        let longest = clients.iter().filter_map(Weak::upgrade).max_by_key(|it| it.queue_size());
        if let Some(client) = longest {
            client.close_as_slow();
        }
    }

    /// Registers a notification for the next connection from a peer.
    pub(crate) fn notify_when_seen(&self, peer: NodeId, notify: Arc<Notify>) {
        self.peer_seen.lock().insert(peer, notify);
    }

    /// Closes the connection from a peer.
    pub(crate) fn disconnect_peer(&self, peer: NodeId, reason: Close) {
        if let Some(connection) = self.peers.lock().remove(&peer) {
            reason.apply(&connection);
        }
    }

    /// Whether a peer has connected with a higher incarnation than this one.
    pub(crate) fn has_restarted(&self, peer: NodeId, incarnation: u64) -> bool {
        self.incarnations.lock().get(&peer).is_some_and(|seen| *seen > incarnation)
    }

    /// Removes a connection that has ended.
    pub(crate) fn unregister_peer(&self, peer: NodeId, connection: &Connection) {
        let mut peers = self.peers.lock();
        if peers.get(&peer).is_some_and(|own| own.stable_id() == connection.stable_id()) {
            peers.remove(&peer);
        }
    }

    /// A number for a new client connection.
    pub(crate) fn next_connection(&self) -> u64 {
        self.last_connection.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Counts a client connection. Returns `None` if this identity has too many.
    pub(crate) fn count_client(self: &Arc<Self>, identity: &str) -> Option<ClientPermit> {
        let mut connections = self.client_connections.lock();
        let count = connections.entry(identity.to_owned()).or_default();
        if *count >= self.limits.connections_per_identity {
            return None;
        }
        *count += 1;
        Some(ClientPermit { shared: self.clone(), identity: identity.to_owned() })
    }
}

/// A client connection of an identity, counted until it is dropped.
pub(crate) struct ClientPermit {
    shared: Arc<Shared>,
    identity: String,
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let mut connections = self.shared.client_connections.lock();
        if let Some(count) = connections.get_mut(&self.identity) {
            *count -= 1;
            if *count == 0 {
                connections.remove(&self.identity);
            }
        }
    }
}

/// The QUIC configuration, with keys derived from the node's private key. After a restart, the node
/// recognises connections of its previous run and resets them immediately, so that the other ends
/// need not wait for their idle timeout.
fn endpoint_config(secret: &[u8]) -> quinn::EndpointConfig {
    let root = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let derive = |label: &[u8]| hmac::sign(&root, label);
    let reset = hmac::Key::new(hmac::HMAC_SHA256, derive(b"paxos stateless reset").as_ref());
    let id_key = derive(b"paxos connection ids");
    let id_key = id_key.as_ref().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    let mut config = quinn::EndpointConfig::new(Arc::new(reset));
    config.min_reset_interval(RESET_INTERVAL);
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    config
}

async fn accept(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            biased;
            () = shared.client_queues.exceeded.notified() => shared.shorten_queues(),
            incoming = shared.quic.accept() => match incoming {
                Some(incoming) => admit(&shared, incoming),
                None => return,
            },
        }
    }
}

/// Starts a handshake unless too many are in progress.
fn admit(shared: &Arc<Shared>, incoming: Incoming) {
    let limits = &shared.limits;
    let open = shared.half_open.total();
    if (limits.half_open_retry..limits.half_open_max).contains(&open)
        && !incoming.remote_address_validated()
        && incoming.may_retry()
    {
        // A source with a forged address never receives the retry packet, so it does not come back.
        incoming.retry().ok();
        return;
    }
    let source = incoming.remote_address().ip();
    match shared.half_open.add(source, (limits.half_open_max, limits.half_open_per_source)) {
        Some(guard) => drop(tokio::spawn(serve(shared.clone(), incoming, guard))),
        None => {
            shared.counts.handshakes_refused.warn(&incoming.remote_address(), &"too many at once");
            incoming.refuse();
        }
    }
}

/// Serves an incoming connection from its first packet to its end.
async fn serve(shared: Arc<Shared>, incoming: Incoming, guard: HalfOpen) {
    let from = incoming.remote_address();
    let verifiers = shared.verifiers();
    let deadline = Instant::now() + shared.limits.hello_deadline;
    let handshake = async { incoming.accept()?.await };
    let connection = match timeout_at(deadline, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) if close::is_abandoned(&error) => {
            return tracing::debug!(target: LOG_TARGET, %from, "a handshake was abandoned");
        }
        Ok(Err(error)) => {
            let what = format!("handshake failed: {}", close::describe(&error));
            return shared.counts.handshakes_refused.warn(&from, &what);
        }
        Err(_) => {
            return shared.counts.handshakes_refused.warn(&from, &"handshake not done in time");
        }
    };
    let (protocol, codec, role) = match check_role(&shared, &connection) {
        Ok(allowed) => allowed,
        Err(reason) => {
            shared.counts.roles_refused.warn(&from, &reason);
            return reason.apply(&connection);
        }
    };
    let close_if_distrusted = async {
        tls::distrusted(&connection, verifiers).await;
        Close::DISTRUSTED.apply(&connection);
        // The other future ends because the connection is closed.
        pending().await
    };
    let (own, connection) = (shared.clone(), connection.clone());
    let serving = async {
        match (protocol, role) {
            (Protocol::Peer, IdentityRole::Peer(peer)) => {
                peer::serve(own, connection, codec, peer, deadline, guard).await;
            }
            (_, role) => client::serve(own, connection, codec, role, deadline, guard).await,
        }
    };
    tokio::select! {
        biased;
        () = serving => {}
        () = close_if_distrusted => {}
    }
}

/// Determines the protocol and the role of a connection, and checks that its certificate allows
/// them.
fn check_role(
    shared: &Shared,
    connection: &Connection,
) -> Result<(Protocol, Codec, IdentityRole), Close> {
    let (protocol, codec) = connection
        .handshake_data()
        .and_then(|data| data.downcast::<HandshakeData>().ok())
        .and_then(|data| Protocol::of_alpn(&data.protocol?))
        .ok_or(Close::ROLE)?;
    let identity = tls::identity_of(connection).ok_or(Close::NO_IDENTITY)?;
    if identity.cluster != shared.hello.cluster {
        return Err(Close::FOREIGN);
    }
    if !tls::allows(protocol, &identity.role) {
        return Err(Close::ROLE);
    }
    Ok((protocol, codec, identity.role))
}
