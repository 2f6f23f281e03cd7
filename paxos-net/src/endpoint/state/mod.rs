//! The state that all tasks of an endpoint share: the registries of peers and clients, the current
//! certificate, counters, and the service that receives what arrives.

pub(crate) mod certificate;
pub(super) mod client_connection;
pub(super) mod client_registry;
pub mod counts;
pub(super) mod node_addresses;
pub(super) mod peer_registry;
pub mod service;
pub(crate) mod socket;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quinn::AsyncUdpSocket;

use crate::transport::congestion::CongestionControl;
use crate::transport::limits::Limits;
use crate::transport::network::Network;
use crate::wire::close::Close;
use crate::wire::codec::Codec;
use crate::wire::protocol::{ClientWelcome, Hello};

use self::certificate::CurrentCertificate;
use self::client_registry::ClientRegistry;
use self::counts::Counts;
use self::peer_registry::PeerRegistry;
use self::service::Service;

/// The state shared by all tasks of an endpoint.
pub(crate) struct Shared {
    pub(crate) hello: Hello,
    pub(super) service_name: String,
    pub(super) codec: Codec,
    pub(super) congestion: CongestionControl,
    pub(super) limits: Limits,
    pub(crate) clients: ClientRegistry,
    pub(crate) service: Arc<dyn Service>,
    pub(super) quic: quinn::Endpoint,
    /// The socket of `quic`. Its port is free once the socket is dropped.
    pub(super) socket: Mutex<Weak<dyn AsyncUdpSocket>>,
    pub(super) socket_buffer_bytes: usize,
    pub(super) certificate: CurrentCertificate,
    pub(crate) counts: Arc<Counts>,
    pub(super) network: Network,
    pub(super) peers: PeerRegistry,
    pub(super) closing: AtomicBool,
    /// One for each connection of a client in this process.
    pub(super) stop_callbacks: Mutex<Vec<Weak<StopCallback>>>,
}

/// Is called when the endpoint stops.
pub(crate) type StopCallback = dyn Fn() + Send + Sync;

/// Calls [`Service::task_failed`] if a panic drops it.
struct PanicReport {
    name: &'static str,
    service: Arc<dyn Service>,
}

impl Drop for PanicReport {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.service.task_failed(self.name);
        }
    }
}

impl Shared {
    /// The first message to a client, with the negotiated protocol version.
    pub(crate) fn welcome(&self, version: u32) -> ClientWelcome {
        let (from, addresses) = self.clients.addresses();
        ClientWelcome {
            version,
            cluster: self.hello.cluster,
            service: self.service_name.clone(),
            node: self.hello.node,
            leader: self.service.leader(),
            from,
            addresses,
            requests: self.limits.requests_per_connection as u64,
        }
    }

    /// Whether the endpoint is closing and must not dial any more.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Starts a task that the endpoint cannot work without. The service learns of its panic.
    pub(crate) fn spawn_essential(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let report = PanicReport { name, service: self.service.clone() };
        tokio::spawn(async move {
            let _during_task = report;
            task.await;
        });
    }

    /// Registers a callback for as long as it exists.
    pub(crate) fn on_stop(&self, callback: &Arc<StopCallback>) {
        let mut callbacks = self.stop_callbacks.lock();
        callbacks.retain(|callback| callback.strong_count() > 0);
        callbacks.push(Arc::downgrade(callback));
    }

    /// Closes all connections, and ends the links.
    pub(super) fn stop(&self) {
        self.closing.store(true, Ordering::Relaxed);
        self.quic.close(Close::STOPPING.code(), Close::STOPPING.reason());
        self.peers.wake_links();
        let callbacks = std::mem::take(&mut *self.stop_callbacks.lock());
        for callback in callbacks.iter().filter_map(Weak::upgrade) {
            callback();
        }
    }
}
