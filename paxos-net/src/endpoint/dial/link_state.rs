//! The addresses, the connection and the queues of a link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{Lane, LinkMeasurement, RESULT_MAX, UpkeepMessage, VersionEnvelope};
use paxos_core::{AcceptorMessage, FrameworkVersion, LearnerMessage, Message, NodeId, Value};
use quinn::Connection;
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::endpoint::dial::gauge::Gauge;
use crate::endpoint::dial::ledger::{CopyKey, Ledger};
use crate::transport::limits::Limits;
use crate::wire::close::Close;
use crate::wire::codec::Codec;
use crate::wire::frame::{
    CONTROL, LANES, NotQueued, PEER_FRAME_MAX, RELAY, RESULT_FRAME_MAX, SNAPSHOTS, SendQueue,
    VALUES,
};
use crate::wire::protocol::{ClientResponse, Relay};
use crate::wire::receipts::LaneBytes;

/// `Chosen` waits this long for another frame to share its packet. A packet of its own would delay
/// the leader's reply to the client, which does not depend on it.
const LINGER: Duration = Duration::from_millis(1);

/// The most messages that wait in this way.
const LINGERING_MAX: usize = 64;

/// The most datagrams that wait for the task of a link. Further ones are dropped.
const DATAGRAMS_MAX: usize = 1024;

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

impl AddressSource {
    /// Adds an address from this source to those of one peer.
    ///
    /// A recorded move voids all other addresses. An empty host at one of them would otherwise be
    /// dialled as this peer, and take its place during its next restart. If the peer is elsewhere
    /// after all, its next connection shows that.
    pub(super) fn record(self, address: String, known: &mut BTreeMap<AddressSource, String>) {
        if self == Self::Membership && known.get(&self).is_some_and(|last| *last != address) {
            known.clear();
        }
        known.insert(self, address);
    }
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
    /// The queue and the ledger of each lane, by its number.
    send_queues: [SendQueue; 4],
    ledgers: Mutex<[Ledger; 4]>,
    /// See [`LINGER`].
    lingering: Mutex<Vec<Message>>,
    began_to_linger: Notify,
    datagrams: Mutex<Vec<Bytes>>,
    has_datagrams: Notify,
    gauge: Mutex<Gauge>,
    /// Whether the connection may be dead, so that the task has to examine it.
    pub(super) is_in_doubt: watch::Sender<bool>,
    pub(super) sent: AtomicU64,
    pub(super) dropped: AtomicU64,
    pub(super) last_error: Mutex<Option<String>>,
}

impl LinkState {
    pub(super) fn new(peer: NodeId, codec: Codec, limits: &Limits) -> Self {
        let limit =
            |lane| if lane == VALUES { limits.values_lane_bytes } else { limits.lane_bytes };
        LinkState {
            peer,
            addresses: Mutex::default(),
            codec,
            up: Mutex::new(None),
            refusal: Mutex::new(None),
            send_queues: LANES.map(|lane| SendQueue::new(limit(lane))),
            ledgers: Mutex::default(),
            lingering: Mutex::default(),
            began_to_linger: Notify::new(),
            datagrams: Mutex::default(),
            has_datagrams: Notify::new(),
            gauge: Mutex::default(),
            is_in_doubt: watch::Sender::new(true),
            sent: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            last_error: Mutex::new(None),
        }
    }

    pub(super) fn send_queue(&self, lane: u8) -> &SendQueue {
        &self.send_queues[usize::from(lane)]
    }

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
        if let Message::Upkeep(message) = message {
            return self.send_upkeep(message);
        }
        let lane = match message.lane() {
            Lane::Datagram => {
                self.queue_lingering();
                let bytes = Bytes::from(self.codec.encode(message));
                return self.count(self.queue_datagram(bytes));
            }
            Lane::Control if self.try_linger(message) => return,
            Lane::Control => CONTROL,
            Lane::Values => VALUES,
            Lane::Snapshots => SNAPSHOTS,
        };
        self.queue_lingering();
        self.push(lane, message, batch_of(message), CopyKey::of_message(message));
    }

    fn queue_datagram(&self, bytes: Bytes) -> bool {
        let is_up = self.up.lock().is_some();
        let mut datagrams = self.datagrams.lock();
        let is_queued = is_up && datagrams.len() < DATAGRAMS_MAX;
        if is_queued {
            datagrams.push(bytes);
            self.has_datagrams.notify_one();
        }
        is_queued
    }

    /// Passes the datagrams to QUIC, and never returns. As a task, it runs in the same turn as the
    /// lanes, so a heartbeat shares its packet with the other messages of its beat.
    pub(super) async fn send_datagrams<T>(self: Arc<Self>, connection: Connection) -> T {
        loop {
            self.has_datagrams.notified().await;
            for bytes in self.datagrams.lock().drain(..) {
                // The task of the link notices a closed connection.
                connection.send_datagram(bytes).ok();
            }
        }
    }

    /// Queues a message for the gateway of the peer. Returns false if it is lost.
    pub(super) fn relay(&self, relay: &Relay) -> bool {
        if let Relay::Responses(responses) = relay
            && let [response] = responses.as_slice()
            && (response.is_large() || !self.send_queue(RELAY).is_half_empty())
        {
            return self.relay_large(response.clone());
        }
        self.queue(RELAY, relay, CopyKey::of_relay(relay))
    }

    /// Drops a message that the peer does not know.
    fn send_upkeep(&self, message: &UpkeepMessage) {
        self.queue_lingering();
        // The lock keeps the message from reaching a later connection with a lower version.
        let up = self.up.lock();
        if up.as_ref().is_some_and(|(_, version)| *version >= message.since()) {
            let envelope = VersionEnvelope::new(message.since(), message);
            let queued = self.send_queue(CONTROL).push(self.codec, &[envelope], PEER_FRAME_MAX);
            self.count(queued.is_ok());
        }
    }

    /// A large result takes the lane of snapshots, so that other responses do not wait for it. So
    /// do the results of a burst that their own lane would drop.
    fn relay_large(&self, mut response: ClientResponse) -> bool {
        let up = self.up.lock();
        if up.is_none() {
            self.count(false);
            return false;
        }
        response.restrict_to_size(RESULT_MAX);
        let size = response.result_size();
        let relay = Relay::Responses(vec![response]);
        let key = CopyKey::of_relay(&relay);
        let frame = VersionEnvelope::new(FrameworkVersion::V3, &relay);
        self.push_once(SNAPSHOTS, key, |send_queue| {
            send_queue.push_large(self.codec, &frame, size, RESULT_FRAME_MAX)
        })
    }

    /// Queues a frame, unless a copy is under way. Returns false if the frame is lost.
    fn queue(&self, lane: u8, frame: &impl Serialize, key: Option<CopyKey>) -> bool {
        self.queue_lingering();
        self.push(lane, frame, None, key)
    }

    /// Queues the lingering messages if no other frame does so. It never returns.
    pub(super) async fn limit_lingering<T>(&self) -> T {
        loop {
            self.began_to_linger.notified().await;
            sleep(LINGER).await;
            self.queue_lingering();
        }
    }

    pub(super) fn queue_lingering(&self) {
        for message in self.lingering.lock().drain(..) {
            self.push(CONTROL, &message, None, None);
        }
    }

    fn try_linger(&self, message: &Message) -> bool {
        let is_chosen = matches!(message, Message::Learner(LearnerMessage::Chosen { .. }));
        if !is_chosen || self.up.lock().is_none() {
            return false;
        }
        let mut lingering = self.lingering.lock();
        let has_room = lingering.len() < LINGERING_MAX;
        if has_room {
            lingering.push(message.clone());
            self.began_to_linger.notify_one();
        }
        has_room
    }

    fn push(
        &self,
        lane: u8,
        frame: &impl Serialize,
        batch: Option<&Bytes>,
        key: Option<CopyKey>,
    ) -> bool {
        // The lock keeps the frame and its entry on the same connection.
        let up = self.up.lock();
        if up.is_none() {
            self.count(false);
            return false;
        }
        self.push_once(lane, key, |send_queue| {
            send_queue.push_sharing(self.codec, frame, batch, PEER_FRAME_MAX)
        })
    }

    /// Calls `push` unless a copy is under way. The caller holds the lock of the connection.
    fn push_once(
        &self,
        lane: u8,
        key: Option<CopyKey>,
        push: impl FnOnce(&SendQueue) -> Result<usize, NotQueued>,
    ) -> bool {
        let ledger = &mut self.ledgers.lock()[usize::from(lane)];
        if key.is_some_and(|key| ledger.has_copy(Instant::now(), key)) {
            return true;
        }
        let queued = push(self.send_queue(lane));
        match queued {
            Ok(bytes) => ledger.on_queued(bytes, key),
            // A full queue is normal and is only counted.
            Err(NotQueued::Full) => {}
            Err(NotQueued::TooLarge) => {
                let reason = format!("a message of more than {PEER_FRAME_MAX} bytes was dropped");
                *self.last_error.lock() = Some(reason);
            }
        }
        self.count(queued.is_ok());
        queued.is_ok()
    }

    pub(super) fn on_receipt(&self, arrived: LaneBytes) {
        for (ledger, bytes) in self.ledgers.lock().iter_mut().zip(arrived) {
            ledger.on_arrived(Instant::now(), bytes);
        }
    }

    /// The peer has a new link to this node. Its earlier answers may be lost.
    pub(super) fn forget_copies(&self) {
        for ledger in self.ledgers.lock().iter_mut() {
            ledger.forget_copies();
        }
    }

    /// `read`: the bytes that have arrived from the peer.
    pub(super) fn measure(&self, read: LaneBytes) -> LinkMeasurement {
        let now = Instant::now();
        let connection = self.connection();
        let relays = &mut self.ledgers.lock()[usize::from(RELAY)];
        let mut link = self.gauge.lock().measure(now, connection.as_ref(), read, relays.arrived);
        link.relay_lag = relays.lag(now);
        link
    }

    pub(super) fn set_punctual(&self, is_punctual: bool) {
        let new = !(is_punctual && self.gauge.lock().is_responsive);
        self.is_in_doubt.send_if_modified(|old| std::mem::replace(old, new) != new);
    }

    pub(super) fn set_connection(&self, connection: &Connection, version: FrameworkVersion) {
        *self.gauge.lock() = Gauge::of(connection);
        *self.up.lock() = Some((connection.clone(), version));
    }

    /// Closes the connection and clears the queues. Returns whether the link was up.
    pub(super) fn disconnect(&self) -> bool {
        let was = self.up.lock().take();
        self.lingering.lock().clear();
        self.datagrams.lock().clear();
        for send_queue in &self.send_queues {
            send_queue.clear();
        }
        *self.ledgers.lock() = Default::default();
        was.inspect(|(connection, _)| Close::DONE.apply(connection)).is_some()
    }
}

/// The batch with which a message ends. All links share it.
fn batch_of(message: &Message) -> Option<&Bytes> {
    match message {
        Message::Acceptor(AcceptorMessage::Accept { value: Value::Commands(batch), .. })
        | Message::Learner(LearnerMessage::Chosen {
            value: Some(Value::Commands(batch)), ..
        }) => Some(&batch.bytes),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_move_ends_the_dials_of_all_former_addresses() {
        let mut known = BTreeMap::new();
        AddressSource::ClusterFile.record("old:1".to_owned(), &mut known);
        AddressSource::Connection.record("192.0.2.1:1".to_owned(), &mut known);
        for _ in 0..2 {
            AddressSource::Membership.record("old:1".to_owned(), &mut known);
        }
        assert_eq!(known.len(), 3);
        AddressSource::Membership.record("new:1".to_owned(), &mut known);
        assert!(known.values().eq(["new:1"]));
    }
}
