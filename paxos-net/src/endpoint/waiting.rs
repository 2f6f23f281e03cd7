//! The port of a node that has no cluster yet. It answers discoveries, and refuses all else.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::membership::MEMBERS_MAX;
use quinn::{AsyncUdpSocket, Incoming};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout};

use crate::endpoint::bind::{BindError, endpoint_config, open_socket};
use crate::endpoint::driver::EndpointRuntime;
use crate::endpoint::port_released;
use crate::endpoint::state::certificate::server_config;
use crate::pki::credentials::Credentials;
use crate::transport::addresses::canonical;
use crate::transport::congestion::CongestionControl;
use crate::transport::limits::Limits;
use crate::transport::network::{Network, SOCKET_BUFFER_BYTES};
use crate::transport::tls;
use crate::wire::codec::Protocol;
use crate::wire::discovery::{DISCOVERY_ALPN, WaitingPeer};

/// The maximum number of connections. Each peer may have several.
const CONNECTIONS_MAX: usize = 1024;

/// Time limit for one connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// A member dials at least once per second. After this time without a dial, it counts as gone.
const DIAL_MEMORY: Duration = Duration::from_secs(5);

/// Returns the present answer of the node.
pub type WaitingAnswer = Arc<dyn Fn() -> WaitingPeer + Send + Sync>;

/// The port of a node that waits. It needs a runtime with one thread: it ends other handshakes
/// before its certificate is sent, which the dialling side would report as that of a wrong node.
pub struct WaitingEndpoint {
    quic: quinn::Endpoint,
    socket: Arc<dyn AsyncUdpSocket>,
    runtime: Arc<EndpointRuntime>,
    accepting: JoinHandle<()>,
}

/// The addresses that have recently dialled this node as their peer. They have proved nothing, so
/// they can only delay a founding. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DiallingMembers(Arc<Mutex<BTreeMap<SocketAddr, Instant>>>);

impl WaitingEndpoint {
    /// Listens on `address`, and notes in `dialling` the members that dial it.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(
        address: SocketAddr,
        network: &Network,
        credentials: &Credentials,
        dialling: DiallingMembers,
        answer: WaitingAnswer,
    ) -> Result<Self, BindError> {
        let socket = open_socket(address, network, SOCKET_BUFFER_BYTES)?;
        let entropy = &network.entropy;
        let server = server_config(
            tls::waiting(credentials)?,
            &Limits::default(),
            CongestionControl::default(),
            entropy,
        );
        let config = endpoint_config(credentials.key().secret_der(), NodeId(0), entropy);
        let runtime = Arc::new(EndpointRuntime::default());
        let quic = quinn::Endpoint::new_with_abstract_socket(
            config,
            Some(server),
            socket.clone(),
            runtime.clone(),
        )
        .map_err(|error| BindError::Io { address, error })?;
        let accepting = tokio::spawn(accept(quic.clone(), dialling, answer));
        Ok(WaitingEndpoint { quic, socket, runtime, accepting })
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

impl DiallingMembers {
    /// The addresses, sorted.
    pub fn addresses(&self) -> Vec<String> {
        let mut dials = self.0.lock();
        dials.retain(|_, last| last.elapsed() < DIAL_MEMORY);
        dials.keys().map(ToString::to_string).collect()
    }

    fn add(&self, address: SocketAddr) {
        let mut dials = self.0.lock();
        if dials.len() < MEMBERS_MAX || dials.contains_key(&address) {
            dials.insert(address, Instant::now());
        }
    }
}

async fn accept(quic: quinn::Endpoint, dialling: DiallingMembers, answer: WaitingAnswer) {
    let mut connections = JoinSet::new();
    while let Some(incoming) = quic.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn(timeout(
                CONNECTION_TIMEOUT,
                serve(incoming, dialling.clone(), answer.clone()),
            ));
        } else {
            incoming.refuse();
        }
    }
}

async fn serve(incoming: Incoming, dialling: DiallingMembers, answer: WaitingAnswer) -> Option<()> {
    let from = canonical(incoming.remote_address());
    let mut connecting = incoming.accept().ok()?;
    let alpn = tls::alpn_of(connecting.handshake_data().await.ok()?)?;
    if alpn != DISCOVERY_ALPN.as_bytes() {
        if let Some((Protocol::Peer, _)) = Protocol::of_alpn(&alpn) {
            dialling.add(from);
        }
        return None;
    }
    let connection = connecting.await.ok()?;
    // The answer must be newer than the question.
    let (mut send, _question) = connection.accept_bi().await.ok()?;
    let text = serde_json::to_vec(&answer()).ok()?;
    send.write_all(&text).await.ok()?;
    send.finish().ok()?;
    connection.closed().await;
    Some(())
}
