//! The peers that have connected to an endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::Life;
use quinn::Connection;
use tokio::sync::Notify;

use crate::wire::close::Close;
use crate::wire::receipts::{LaneBytes, ReadBytes};

/// The connections from peers, and the links that wait for one.
#[derive(Default)]
pub(crate) struct PeerRegistry {
    /// The incarnation in which each peer connected last.
    incarnations: Mutex<BTreeMap<NodeId, u64>>,
    /// The life of each member.
    lives: Mutex<BTreeMap<NodeId, Life>>,
    connections: Mutex<BTreeMap<NodeId, Connection>>,
    /// What was read from the last connection of each peer.
    read: Mutex<BTreeMap<NodeId, Arc<ReadBytes>>>,
    /// Wakes the link to a peer when that peer connects.
    seen: Mutex<BTreeMap<NodeId, Arc<Notify>>>,
}

impl PeerRegistry {
    /// Registers the connection of a peer, and closes an older one.
    pub(crate) fn register(
        &self,
        peer: NodeId,
        incarnation: u64,
        connection: &Connection,
        read: Arc<ReadBytes>,
    ) {
        self.read.lock().insert(peer, read);
        self.incarnations.lock().insert(peer, incarnation);
        if let Some(older) = self.connections.lock().insert(peer, connection.clone()) {
            Close::REPLACED.apply(&older);
        }
        // The life may have ended since the hello was checked.
        self.disconnect_former_life(peer);
        // The peer is reachable, so a link that waits to dial it can do so now.
        self.wake_link(peer);
    }

    /// Closes the connections to and from the lives of a peer before this one. Such a life dials
    /// again, is refused, and stops.
    pub(crate) fn set_life(&self, peer: NodeId, life: Life) {
        let before = self.lives.lock().insert(peer, life).unwrap_or(Life::FIRST);
        if before != life {
            self.disconnect_former_life(peer);
            self.wake_link(peer);
        }
    }

    /// Whether a later life has replaced this incarnation of a peer.
    pub(crate) fn is_former_life(&self, peer: NodeId, incarnation: u64) -> bool {
        self.lives.lock().get(&peer).is_some_and(|life| Life::of(incarnation) < *life)
    }

    fn disconnect_former_life(&self, peer: NodeId) {
        let connected = self.incarnations.lock().get(&peer).copied();
        if connected.is_some_and(|incarnation| self.is_former_life(peer, incarnation)) {
            self.disconnect(peer, Close::FORMER_LIFE);
        }
    }

    fn wake_link(&self, peer: NodeId) {
        if let Some(notify) = self.seen.lock().get(&peer) {
            notify.notify_waiters();
        }
    }

    /// The bytes that were read from the last connection of a peer.
    pub(crate) fn read_from(&self, peer: NodeId) -> LaneBytes {
        self.read.lock().get(&peer).map(|read| read.counts()).unwrap_or_default()
    }

    /// Removes a connection that has ended.
    pub(crate) fn unregister(&self, peer: NodeId, connection: &Connection) {
        let mut connections = self.connections.lock();
        if connections.get(&peer).is_some_and(|own| own.stable_id() == connection.stable_id()) {
            connections.remove(&peer);
        }
    }

    /// Closes the connection from a peer.
    pub(crate) fn disconnect(&self, peer: NodeId, reason: Close) {
        if let Some(connection) = self.connections.lock().remove(&peer) {
            reason.apply(&connection);
        }
    }

    /// Whether a peer has connected with a higher incarnation than this one.
    pub(crate) fn has_restarted(&self, peer: NodeId, incarnation: u64) -> bool {
        self.incarnations.lock().get(&peer).is_some_and(|seen| *seen > incarnation)
    }

    /// Registers a notification for the next connection from a peer.
    pub(crate) fn notify_when_seen(&self, peer: NodeId, notify: Arc<Notify>) {
        self.seen.lock().insert(peer, notify);
    }

    /// Wakes the links that wait to dial again, so that they notice a closing endpoint.
    pub(super) fn wake_links(&self) {
        for notify in self.seen.lock().values() {
            notify.notify_waiters();
        }
    }
}
