//! The network endpoint of a node: one UDP port for connections to and from peers and clients.
//!
//! In the source, `bind.rs` creates the endpoint, `dial/` connects to peers, `accept/` serves
//! incoming connections, and `state/` holds what their tasks share. `waiting.rs` has the port of a
//! node without a cluster.

mod accept;
pub(crate) mod bind;
pub(crate) mod dial;
mod driver;
pub(crate) mod incoming_order;
pub(crate) mod state;
pub(crate) mod waiting;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use paxos_core::NodeId;
use quinn::AsyncUdpSocket;
use tokio::time::{sleep, timeout};

use self::dial::link::{AddressSource, Link, Links};
use self::driver::EndpointRuntime;
use self::state::Shared;
pub use self::state::certificate::EndpointCertificate;
use self::state::counts::EndpointReport;

/// Time limit for each of the two steps of [`Endpoint::close`].
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval at which [`Endpoint::close`] checks whether the port is free.
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// The network endpoint of a node. It works until it is closed or dropped.
pub struct Endpoint {
    pub(crate) shared: Arc<Shared>,
    runtime: Arc<EndpointRuntime>,
}

impl Endpoint {
    /// Enough time to send the last packet of each connection.
    const FAREWELL_TIME: Duration = Duration::from_millis(10);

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
        EndpointCertificate::new(&self.shared)
    }

    /// Counts of everything refused or dropped so far.
    pub fn report(&self) -> EndpointReport {
        self.shared.counts.report()
    }

    /// Waits a short time for the port to become free. A task that waits for the disk can hold its
    /// connection, and so the port, beyond [`Endpoint::close`].
    pub fn port_released(&self) -> impl Future<Output = ()> + use<> {
        port_released(self.shared.socket.lock().clone())
    }

    /// Closes every connection and notifies the other ends. Then waits until the port is free, so
    /// that the node can be restarted immediately.
    pub async fn close(self) {
        self.close_within(CLOSE_TIMEOUT).await;
    }

    /// Like [`Endpoint::close`], before a restart. The next run resets the connections that miss
    /// the notice.
    pub async fn close_at_once(self) {
        self.close_within(Self::FAREWELL_TIME).await;
    }

    async fn close_within(self, time_for_connections: Duration) {
        self.shared.stop();
        // If the packets are lost, the other ends close their connections after the idle timeout.
        if timeout(time_for_connections, self.shared.quic.wait_idle()).await.is_err() {
            self.runtime.end_driver();
        }
        let released = self.port_released();
        drop(self);
        released.await;
    }
}

/// Another task may still hold a socket. Its port is free once it is dropped.
async fn port_released(socket: Weak<dyn AsyncUdpSocket>) {
    let released = async {
        while socket.strong_count() > 0 {
            sleep(PORT_CHECK_INTERVAL).await;
        }
    };
    timeout(CLOSE_TIMEOUT, released).await.ok();
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.shared.stop();
    }
}
