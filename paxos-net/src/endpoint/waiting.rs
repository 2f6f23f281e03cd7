//! The port of a node that has no cluster yet. It answers discoveries, takes the order to found a
//! cluster, and refuses all else.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, MEMBERS_MAX};
use quinn::crypto::rustls::{HandshakeData, QuicServerConfig};
use quinn::{AsyncUdpSocket, Connection, Incoming, ServerConfig};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout};

use crate::endpoint::bind::{BindError, endpoint_config, open_socket};
use crate::endpoint::driver::EndpointRuntime;
use crate::endpoint::incoming_order::IncomingOrder;
use crate::endpoint::port_released;
use crate::endpoint::state::certificate::server_config;
use crate::pki::credentials::Credentials;
use crate::pki::identity::node_of_server_name;
use crate::transport::addresses::canonical;
use crate::transport::congestion::CongestionControl;
use crate::transport::limits::Limits;
use crate::transport::network::{Network, SOCKET_BUFFER_BYTES};
use crate::transport::tls::choice::ProtocolChoice;
use crate::transport::tls::{self, TlsError};
use crate::wire::close::Close;
use crate::wire::codec::Protocol;
use crate::wire::discovery::{DISCOVERY_ALPN, WaitingPeer};
use crate::wire::founding::FOUNDING_ALPN;

/// The maximum number of connections. Each peer may have several.
const CONNECTIONS_MAX: usize = 1024;

/// Time limit for one connection, until it has delivered an order.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// A member dials at least once per second. After this time without a dial, it counts as gone.
const DIAL_MEMORY: Duration = Duration::from_secs(5);

/// Returns the present answer of the node.
pub type WaitingAnswer = Arc<dyn Fn() -> WaitingPeer + Send + Sync>;

/// The port of a node that waits. A member or a client that dials it recognises its certificate.
pub struct WaitingEndpoint {
    quic: quinn::Endpoint,
    socket: Arc<dyn AsyncUdpSocket>,
    runtime: Arc<EndpointRuntime>,
    accepting: JoinHandle<()>,
    orders: mpsc::UnboundedReceiver<IncomingOrder>,
}

/// The attempt of a member to reach another one at this port. It proves nothing, because the
/// handshake ends before the caller has shown its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberDial {
    /// The cluster in the server name.
    pub cluster: ClusterId,
    /// The node in the server name: the caller expects that node here.
    pub node: NodeId,
    /// The address of the caller.
    pub from: SocketAddr,
}

/// The dials of the last seconds. Only an endpoint adds to them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MemberDials {
    last_seen: Arc<Mutex<BTreeMap<MemberDial, Instant>>>,
    added: Arc<Notify>,
}

/// What the connections of an endpoint share.
#[derive(Clone)]
struct Reception {
    server: ServerConfig,
    tls: Arc<rustls::ServerConfig>,
    dials: MemberDials,
    answer: WaitingAnswer,
    /// It has one permit, which bounds the channel too.
    turns: Arc<Semaphore>,
    orders: mpsc::UnboundedSender<IncomingOrder>,
}

impl WaitingEndpoint {
    /// Listens on `address`, and notes the `dials` of members.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(
        address: SocketAddr,
        network: &Network,
        credentials: &Credentials,
        dials: MemberDials,
        answer: WaitingAnswer,
    ) -> Result<Self, BindError> {
        let socket = open_socket(address, network, SOCKET_BUFFER_BYTES)?;
        let entropy = &network.entropy;
        let tls = tls::waiting(credentials)?;
        let server = server_config(
            tls.clone().try_into().map_err(TlsError::from)?,
            &Limits::default(),
            CongestionControl::default(),
            entropy,
        );
        let config = endpoint_config(credentials.key().secret_der(), NodeId(0), entropy);
        let runtime = Arc::new(EndpointRuntime::default());
        let quic = quinn::Endpoint::new_with_abstract_socket(
            config,
            Some(server.clone()),
            socket.clone(),
            runtime.clone(),
        )
        .map_err(|error| BindError::Io { address, error })?;
        let (sender, orders) = mpsc::unbounded_channel();
        let turns = Arc::new(Semaphore::new(1));
        let reception = Reception { server, tls, dials, answer, turns, orders: sender };
        let accepting = tokio::spawn(accept(quic.clone(), reception));
        Ok(WaitingEndpoint { quic, socket, runtime, accepting, orders })
    }

    /// Waits for the order of an admin. Others are refused until this one is answered or dropped.
    pub async fn next_order(&mut self) -> IncomingOrder {
        match self.orders.recv().await {
            Some(order) => order,
            None => std::future::pending().await,
        }
    }

    /// Gives no further answer, and waits until the port is free.
    pub async fn close(self) {
        let socket = Arc::downgrade(&self.socket);
        drop(self);
        port_released(socket).await;
    }
}

impl Drop for WaitingEndpoint {
    fn drop(&mut self) {
        self.accepting.abort();
        self.quic.close(0u32.into(), b"");
        self.runtime.end_driver();
    }
}

impl MemberDials {
    /// The dials, sorted.
    pub fn recent(&self) -> Vec<MemberDial> {
        let mut dials = self.last_seen.lock();
        dials.retain(|_, last| last.elapsed() < DIAL_MEMORY);
        dials.keys().copied().collect()
    }

    /// Completes once a dial has arrived that is no repetition of a recent one.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    fn add(&self, dial: MemberDial) {
        let mut dials = self.last_seen.lock();
        let has_room = dials.len() < MEMBERS_MAX || dials.contains_key(&dial);
        if has_room && dials.insert(dial, Instant::now()).is_none() {
            self.added.notify_one();
        }
    }
}

async fn accept(quic: quinn::Endpoint, reception: Reception) {
    let mut connections = JoinSet::new();
    while let Some(incoming) = quic.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn(timeout(CONNECTION_TIMEOUT, reception.clone().serve(incoming)));
        } else {
            incoming.refuse();
        }
    }
}

impl Reception {
    async fn serve(self, incoming: Incoming) -> Option<()> {
        let from = canonical(incoming.remote_address());
        let (choice, tls) = ProtocolChoice::new(self.tls.clone());
        let mut server = self.server.clone();
        server.crypto = Arc::new(QuicServerConfig::try_from(tls).ok()?);
        let mut connecting = incoming.accept_with(Arc::new(server)).ok()?;
        let hello = connecting.handshake_data().await.ok()?.downcast::<HandshakeData>().ok()?;
        let Some(alpn) = choice.protocol() else {
            // rustls refuses the second ClientHello, with an alert that names the cause.
            return connecting.await.ok().map(drop);
        };
        if alpn == DISCOVERY_ALPN.as_bytes() {
            return self.answer_discovery(connecting.await.ok()?).await;
        }
        if alpn == FOUNDING_ALPN.as_bytes() {
            let order = IncomingOrder::accept(connecting.await.ok()?, self.turns).await?;
            return self.orders.send(order).ok();
        }
        if let Some((Protocol::Peer, _)) = Protocol::of_alpn(alpn) {
            let (cluster, node) = node_of_server_name(&hello.server_name?)?;
            self.dials.add(MemberDial { cluster, node, from });
        }
        None
    }

    async fn answer_discovery(&self, connection: Connection) -> Option<()> {
        if !tls::allows(Protocol::Client, &tls::identity_of(&connection)?.role) {
            Close::MONITOR.apply(&connection);
            return None;
        }
        // The answer must be newer than the question.
        let (mut send, _question) = connection.accept_bi().await.ok()?;
        let text = serde_json::to_vec(&(self.answer)()).ok()?;
        send.write_all(&text).await.ok()?;
        send.finish().ok()?;
        connection.closed().await;
        Some(())
    }
}
