//! The addresses, the connection and the queues of a link.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::routing::Lane;
use paxos_core::{FrameworkVersion, Message, NodeId};
use quinn::Connection;

use crate::wire::close::Close;
use crate::wire::codec::Codec;
use crate::wire::frame::{NotQueued, Outbox, PEER_FRAME_MAX};

/// Where an address of a peer comes from. Links try the addresses in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressSource {
    /// The newest membership.
    Membership,
    /// The cluster file of this node.
    ClusterFile,
    /// The last connection from the peer.
    Connection,
}

/// The state that the handles of a link share with its task.
pub(super) struct LinkState {
    pub(super) peer: NodeId,
    /// They differ if the peer has moved. The certificate shows at which one it answers.
    pub(super) addresses: Mutex<BTreeMap<AddressSource, String>>,
    pub(super) codec: Codec,
    /// The connection, and the version that it has negotiated.
    pub(super) up: Mutex<Option<(Connection, FrameworkVersion)>>,
    /// Why the peer refused the last dial, if it did.
    pub(super) refusal: Mutex<Option<String>>,
    pub(super) control: Outbox,
    pub(super) values: Outbox,
    pub(super) relay: Outbox,
    pub(super) snapshots: Outbox,
    pub(super) sent: AtomicU64,
    pub(super) dropped: AtomicU64,
    pub(super) last_error: Mutex<Option<String>>,
}

impl LinkState {
    /// The addresses to try, without repetitions.
    pub(super) fn addresses(&self) -> Vec<String> {
        let mut distinct = Vec::new();
        for address in self.addresses.lock().values() {
            if !distinct.contains(address) {
                distinct.push(address.clone());
            }
        }
        distinct
    }

    pub(super) fn connection(&self) -> Option<Connection> {
        self.up.lock().as_ref().map(|(connection, _)| connection.clone())
    }

    pub(super) fn count(&self, sent: bool) {
        let counter = if sent { &self.sent } else { &self.dropped };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn send(&self, message: &Message) {
        let one = std::slice::from_ref(message);
        let sent = self.connection().is_some_and(|connection| match message.lane() {
            Lane::Datagram => {
                let bytes = Bytes::from(self.codec.encode(message));
                connection.send_datagram(bytes).is_ok()
            }
            Lane::Control => self.is_queued(self.control.push(self.codec, one, PEER_FRAME_MAX)),
            Lane::Values => self.is_queued(self.values.push(self.codec, one, PEER_FRAME_MAX)),
            Lane::Snapshots => self.is_queued(self.snapshots.push(self.codec, one, PEER_FRAME_MAX)),
        });
        self.count(sent);
    }

    /// Records an error if no frame can carry the message. A full queue is normal and is only
    /// counted.
    fn is_queued(&self, queued: Result<(), NotQueued>) -> bool {
        if queued == Err(NotQueued::TooLarge) {
            let reason = format!("a message of more than {PEER_FRAME_MAX} bytes was dropped");
            *self.last_error.lock() = Some(reason);
        }
        queued.is_ok()
    }

    pub(super) fn set_connection(&self, connection: &Connection, version: FrameworkVersion) {
        *self.up.lock() = Some((connection.clone(), version));
    }

    /// Closes the connection and clears the queues. Returns whether the link was up.
    pub(super) fn disconnect(&self) -> bool {
        let was = self.up.lock().take();
        for outbox in [&self.control, &self.values, &self.relay, &self.snapshots] {
            outbox.clear();
        }
        was.inspect(|(connection, _)| Close::DONE.apply(connection)).is_some()
    }
}
