//! Connects to the node at `host:port` and authenticates it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::{ClusterId, LinkMeasurement, NodeId};
use quinn::{ConnectError, Connection, ConnectionError, Endpoint};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::pki::identity::server_name;
use crate::transport::network::Sockets;
use crate::transport::packets::DialConfig;
use crate::wire::close;
use crate::wire::frame::Ended;
use crate::wire::protocol::PeerRefusal;

/// Delay between the attempts to reach one node at several addresses.
const DIAL_STAGGER: Duration = Duration::from_millis(50);

/// After this time without an answer, a dial checks whether the port is closed. It does not check
/// earlier, because a firewall may reject only the probes.
const CLOSED_PORT_DELAY: Duration = Duration::from_millis(300);

/// Maximum number of addresses that are tried for one host.
const ADDRESSES_MAX: usize = 4;

/// Why a node could not be reached.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum DialError {
    /// The node is unknown.
    #[error("the cluster file names no node {0}")]
    Unknown(u64),
    /// The host name cannot be resolved.
    #[error("cannot resolve {address}: {reason}; is the host name right?")]
    Resolve {
        /// The address, as it was configured.
        address: String,
        /// The error of the operating system.
        reason: String,
    },
    /// Nothing answered.
    #[error(
        "no answer from {address} in time: is the node running, and does the firewall allow UDP?"
    )]
    Silent {
        /// The address, as it was configured.
        address: String,
    },
    /// The host reports that the port is closed.
    #[error("no program listens on UDP port {address}: start the node")]
    Closed {
        /// The address that was tried.
        address: SocketAddr,
    },
    /// One side rejected the certificate or the role of the other.
    #[error("{0}")]
    Certificate(String),
    /// The cluster runs another service than the client expects.
    #[error("the node runs the service {runs}, not {wanted}")]
    OtherService {
        /// The service that the cluster runs.
        runs: String,
        /// The service that the client expects.
        wanted: String,
    },
    /// The connection failed for another reason.
    #[error("{0}")]
    Failed(String),
    /// The node refused the hello.
    #[error(transparent)]
    Refused(PeerRefusal),
    /// The node has a protocol that this program does not support.
    #[error(
        "the node is too old (protocol {0}): stop all nodes of release 24bdc03 and run `migrate`"
    )]
    OldNode(u32),
}

impl DialError {
    /// The reason, if the peer runs and refuses the connection until an operator acts.
    pub(crate) fn refusal(&self) -> Option<String> {
        match self {
            DialError::Refused(PeerRefusal::NotReady) => None,
            DialError::Refused(_) | DialError::Certificate(_) => Some(self.to_string()),
            _ => None,
        }
    }

    /// The error for a failed connection.
    pub(crate) fn from_connection(error: &ConnectionError, address: &str) -> Self {
        match error {
            ConnectionError::TimedOut => DialError::Silent { address: address.to_owned() },
            _ if close::is_certificate(error) => DialError::Certificate(close::describe(error)),
            _ => DialError::Failed(close::describe(error)),
        }
    }

    /// The error for a stream that ended too early. In TLS 1.3 a rejected certificate appears here,
    /// because the dialing side finishes its handshake before the other side has verified the
    /// certificate.
    pub(crate) async fn from_stream(connection: &Connection, ended: Ended, address: &str) -> Self {
        if let Ended::TooLarge(error) = ended {
            return DialError::Failed(error.to_string());
        }
        DialError::from_connection(&connection.closed().await, address)
    }
}

/// Connects to a node and verifies its identity. A node that has moved may have several addresses,
/// and a host name too. The attempts start one shortly after the other, and the first one that
/// succeeds is used (Schinazi & Pauly, *Happy Eyeballs*, RFC 8305).
pub(crate) async fn connect(
    quic: &Endpoint,
    sockets: &Arc<dyn Sockets>,
    config: DialConfig,
    cluster: ClusterId,
    node: NodeId,
    addresses: &[String],
    deadline: Instant,
) -> Result<Connection, DialError> {
    let name = server_name(cluster, node);
    let attempts = addresses.iter().map(|address| {
        let quic = quic.clone();
        let sockets = sockets.clone();
        let config = config.clone();
        connect_to_host(quic, sockets, config, name.clone(), address.clone())
    });
    let mut error = DialError::Silent { address: addresses.join(" or ") };
    match timeout_at(deadline, first_success(attempts, &mut error)).await {
        Ok(Some(connection)) => Ok(connection),
        Ok(None) | Err(_) => Err(error),
    }
}

/// The deadline for the hello on a new connection: that of the dial, or later on a slow link.
pub(crate) fn hello_deadline(connection: &Connection, deadline: Instant) -> Instant {
    deadline.max(Instant::now() + 6 * connection.rtt().min(LinkMeasurement::TIMEOUT_MAX))
}

async fn connect_to_host(
    quic: Endpoint,
    sockets: Arc<dyn Sockets>,
    config: DialConfig,
    name: String,
    address: String,
) -> Result<Connection, DialError> {
    let attempts = resolve(&quic, &address).await?.into_iter().map(|target| {
        let quic = quic.clone();
        let config = config.clone();
        let name = name.clone();
        let address = address.clone();
        let sockets = sockets.clone();
        async move {
            let connecting = quic
                .connect_with(config.towards(target, &*sockets), target, &name)
                .map_err(|error: ConnectError| DialError::Failed(error.to_string()))?;
            let closed = async {
                sleep(CLOSED_PORT_DELAY).await;
                sockets.closed_port(target).await;
            };
            tokio::select! {
                biased;
                connected = connecting => {
                    connected.map_err(|error| DialError::from_connection(&error, &address))
                }
                () = closed => Err(DialError::Closed { address: target }),
            }
        }
    });
    let mut error = DialError::Silent { address: address.clone() };
    first_success(attempts, &mut error).await.ok_or(error)
}

/// Starts the attempts one after the other, and returns the first success. `error` gets the last
/// error, unless a silent address would hide a better explanation.
async fn first_success<F>(
    attempts: impl Iterator<Item = F>,
    error: &mut DialError,
) -> Option<Connection>
where
    F: Future<Output = Result<Connection, DialError>> + Send + 'static,
{
    let mut running = JoinSet::new();
    for (index, attempt) in (0..).zip(attempts) {
        running.spawn(async move {
            sleep(DIAL_STAGGER * index).await;
            attempt.await
        });
    }
    while let Some(joined) = running.join_next().await {
        match joined {
            Ok(Ok(connection)) => return Some(connection),
            Ok(Err(DialError::Silent { .. })) | Err(_) => {}
            Ok(Err(new)) => *error = new,
        }
    }
    None
}

/// Resolves the address at every dial, because the result may change.
async fn resolve(quic: &Endpoint, address: &str) -> Result<Vec<SocketAddr>, DialError> {
    let failed = |reason: String| DialError::Resolve { address: address.to_owned(), reason };
    let found =
        tokio::net::lookup_host(address).await.map_err(|error| failed(error.to_string()))?;
    let ipv4_only = quic.local_addr().is_ok_and(|local| local.is_ipv4());
    let mut usable: Vec<_> = found.filter(|target| target.is_ipv4() || !ipv4_only).collect();
    usable.truncate(ADDRESSES_MAX);
    if usable.is_empty() {
        return Err(failed("it has no address of a family that the local socket supports".into()));
    }
    Ok(usable)
}
