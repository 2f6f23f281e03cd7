//! Connects to the node at `host:port` and authenticates it.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, LinkMeasurement};
use quinn::{Connection, ConnectionError, Endpoint};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::legacy;
use crate::pki::identity::server_name;
use crate::transport::addresses;
use crate::transport::network::Sockets;
use crate::transport::packets::DialConfig;
use crate::transport::path_probe::required_mtu;
use crate::wire::close::{self, OTHER_NODE};
use crate::wire::discovery::WAITS_FOR_CLUSTER;
use crate::wire::frame::Ended;
use crate::wire::protocol::PeerRefusal;

/// Delay between the attempts to reach one node at several addresses.
const DIAL_STAGGER: Duration = Duration::from_millis(50);

/// After this time without an answer, a dial checks whether the port is closed or the MTU is too
/// small. It does not check earlier, because a firewall may reject only the probes.
const PROBE_DELAY: Duration = Duration::from_millis(300);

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
    #[error(
        "no program listens on UDP port {address}: start the node, or see its log if it waits to \
         rejoin"
    )]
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
    #[error("{}", legacy::node_is_too_old(*.0))]
    OldNode(u32),
    /// Small packets reach the node, but those of QUIC do not.
    #[error(
        "the MTU of the path to {0} is too small: QUIC needs {mtu} bytes; raise it on the \
         interfaces and tunnels of that path",
        mtu = required_mtu(*.0)
    )]
    SmallMtu(SocketAddr),
}

impl DialError {
    /// The reason, if the peer runs and refuses the connection until an operator acts.
    pub(crate) fn refusal(&self) -> Option<String> {
        match self {
            DialError::Refused(PeerRefusal::NotReady) => None,
            DialError::Refused(_) | DialError::Certificate(_) | DialError::OldNode(_) => {
                Some(self.to_string())
            }
            _ => None,
        }
    }

    /// The error for a failed connection.
    pub(crate) fn from_connection(error: &ConnectionError, address: &str) -> Self {
        match error {
            ConnectionError::TimedOut => DialError::Silent { address: address.to_owned() },
            ConnectionError::TransportError(error) if error.reason.contains(WAITS_FOR_CLUSTER) => {
                DialError::Failed(WAITS_FOR_CLUSTER.to_owned())
            }
            ConnectionError::TransportError(error)
                if let Some((_, node)) = error.reason.split_once(OTHER_NODE) =>
            {
                DialError::Certificate(format!("{OTHER_NODE} at {address}{node}"))
            }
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
    let attempts = Arc::new(Attempts {
        quic: quic.clone(),
        sockets: sockets.clone(),
        config,
        name: server_name(cluster, node),
        failure: Mutex::default(),
    });
    let hosts = addresses.iter().map(|address| attempts.clone().try_host(address.clone()));
    timeout_at(deadline, first_success(hosts)).await.ok().flatten().ok_or_else(|| {
        let silent = || DialError::Silent { address: addresses.join(" or ") };
        attempts.failure.lock().take().map_or_else(silent, |(_, error)| error)
    })
}

/// The deadline for the hello on a new connection: that of the dial, or later on a slow link.
pub(crate) fn hello_deadline(connection: &Connection, deadline: Instant) -> Instant {
    deadline.max(Instant::now() + 6 * connection.rtt().min(LinkMeasurement::TIMEOUT_MAX))
}

/// What the attempts to reach one node share.
struct Attempts {
    quic: Endpoint,
    sockets: Arc<dyn Sockets>,
    config: DialConfig,
    name: String,
    /// The best explanation so far, and the `host:port` to which it belongs.
    failure: Mutex<Option<(String, DialError)>>,
}

impl Attempts {
    async fn try_host(self: Arc<Self>, address: String) -> Option<Connection> {
        let targets = self.resolve(&address).await;
        let targets = targets.map_err(|error| self.record(&address, error)).ok()?;
        let attempts = targets.into_iter().map(|target| {
            let attempts = self.clone();
            let address = address.clone();
            async move {
                let result = attempts.try_target(&address, target).await;
                result.map_err(|error| attempts.record(&address, error)).ok()
            }
        });
        first_success(attempts).await
    }

    async fn try_target(&self, address: &str, target: SocketAddr) -> Result<Connection, DialError> {
        let config = self.config.towards(target, &*self.sockets);
        let connecting = self.quic.connect_with(config, target, &self.name);
        let connecting = connecting.map_err(|error| DialError::Failed(error.to_string()))?;
        let check_mtu = async {
            if !self.sockets.carries_quic(target).await {
                self.record(address, DialError::SmallMtu(target));
            }
            // Heavy loss can mislead the probes, so the handshake continues.
            pending().await
        };
        let closed = async {
            sleep(PROBE_DELAY).await;
            tokio::select! {
                biased;
                () = self.sockets.closed_port(target) => {}
                () = check_mtu => {}
            }
        };
        tokio::select! {
            biased;
            connected = connecting => {
                connected.map_err(|error| DialError::from_connection(&error, address))
            }
            () = closed => Err(DialError::Closed { address: target }),
        }
    }

    /// Resolves the address at every dial, because the result may change.
    async fn resolve(&self, address: &str) -> Result<Vec<SocketAddr>, DialError> {
        let failed = |reason: String| DialError::Resolve { address: address.to_owned(), reason };
        let found = addresses::lookup(address).await.map_err(failed)?;
        let local = self.quic.local_addr().map_err(|error| failed(error.to_string()))?;
        let usable = addresses::in_dial_order(found, local);
        if usable.is_empty() {
            let reason = "it has no address of a family that the local socket supports";
            return Err(failed(reason.to_owned()));
        }
        Ok(usable)
    }

    /// Keeps the last error, unless it explains less: silence, or a closed port at a further
    /// address of the same host.
    fn record(&self, address: &str, error: DialError) {
        let mut failure = self.failure.lock();
        match (&error, &*failure) {
            (DialError::Silent { .. }, _) => {}
            (DialError::Closed { .. }, Some((host, _))) if host == address => {}
            _ => *failure = Some((address.to_owned(), error)),
        }
    }
}

/// Starts the attempts one after the other, and returns the first success.
async fn first_success<F>(attempts: impl Iterator<Item = F>) -> Option<Connection>
where
    F: Future<Output = Option<Connection>> + Send + 'static,
{
    let mut running = JoinSet::new();
    for (index, attempt) in (0..).zip(attempts) {
        running.spawn(async move {
            sleep(DIAL_STAGGER * index).await;
            attempt.await
        });
    }
    while let Some(joined) = running.join_next().await {
        if let Ok(Some(connection)) = joined {
            return Some(connection);
        }
    }
    None
}
