//! The clients that are connected to an endpoint.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use paxos_core::{NodeId, Slot};

use crate::endpoint::state::client_connection::ClientConnection;
use crate::endpoint::state::node_addresses::NodeAddresses;
use crate::transport::limits::Limits;
use crate::wire::frame::{IncompleteTotal, SendQueueTotal};

/// The connections of clients, the limits that they share, and the addresses that they receive.
pub(crate) struct ClientRegistry {
    addresses: Mutex<NodeAddresses>,
    connections: Mutex<Vec<Weak<ClientConnection>>>,
    /// The responses that wait for all clients.
    pub(crate) queues: Arc<SendQueueTotal>,
    pub(crate) incomplete_requests: Arc<IncompleteTotal>,
    /// The number of connections of each identity.
    per_identity: Mutex<BTreeMap<String, usize>>,
    per_identity_max: usize,
    /// The number of the last connection.
    last_connection: AtomicU64,
}

impl ClientRegistry {
    pub(crate) fn new(addresses: NodeAddresses, limits: &Limits) -> Self {
        ClientRegistry {
            addresses: Mutex::new(addresses),
            connections: Mutex::default(),
            queues: SendQueueTotal::new(limits.client_queues_bytes),
            incomplete_requests: IncompleteTotal::new(limits.incomplete_requests_bytes),
            per_identity: Mutex::default(),
            per_identity_max: limits.connections_per_identity,
            last_connection: AtomicU64::new(0),
        }
    }

    /// Counts a client connection. Returns `None` if this identity has too many.
    pub(crate) fn permit(&self, identity: &str) -> Option<ClientPermit<'_>> {
        let mut connections = self.per_identity.lock();
        let count = connections.entry(identity.to_owned()).or_default();
        if *count >= self.per_identity_max {
            return None;
        }
        *count += 1;
        Some(ClientPermit { registry: self, identity: identity.to_owned() })
    }

    /// Registers a client that receives new addresses while it is connected.
    pub(crate) fn register(&self, client: &Arc<ClientConnection>) {
        let mut clients = self.connections.lock();
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.strong_count() > 0);
        }
        clients.push(Arc::downgrade(client));
    }

    /// A number for a new client connection.
    pub(crate) fn next_connection(&self) -> u64 {
        self.last_connection.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The addresses that are sent to clients, and the slot from which they apply.
    pub(crate) fn addresses(&self) -> (Slot, BTreeMap<NodeId, String>) {
        self.addresses.lock().current()
    }

    /// Changes the addresses, and sends them to all connected clients.
    pub(crate) fn change_addresses(&self, change: impl FnOnce(&mut NodeAddresses)) {
        change(&mut self.addresses.lock());
        let mut clients = self.connections.lock();
        clients.retain(|client| client.strong_count() > 0);
        let connected: Vec<_> = clients.iter().filter_map(Weak::upgrade).collect();
        drop(clients);
        for client in &connected {
            self.send_addresses(client);
        }
    }

    /// Sends the current addresses to a client, unless it has them.
    pub(crate) fn send_addresses(&self, client: &ClientConnection) {
        let (from, addresses) = self.addresses();
        client.send_addresses(from, addresses);
    }

    /// Closes the client connection with the longest queue of responses, if all together are too
    /// long.
    pub(crate) fn shorten_queues(&self) {
        if !self.queues.is_exceeded() {
            // Another connection has been closed since the notification.
            return;
        }
        let clients = self.connections.lock();
        let longest =
            clients.iter().filter_map(Weak::upgrade).max_by_key(|client| client.queue_size());
        if let Some(client) = longest {
            client.close_as_slow();
        }
    }
}

/// A client connection of an identity, counted until it is dropped.
pub(crate) struct ClientPermit<'a> {
    registry: &'a ClientRegistry,
    identity: String,
}

impl Drop for ClientPermit<'_> {
    fn drop(&mut self) {
        let mut connections = self.registry.per_identity.lock();
        if let Some(count) = connections.get_mut(&self.identity) {
            *count -= 1;
            if *count == 0 {
                connections.remove(&self.identity);
            }
        }
    }
}
