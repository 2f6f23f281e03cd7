//! Links to peers. A link carries everything that this node sends to a peer, and receives nothing.
//!
//! Each node dials every other node, so two nodes have two connections, one for each direction.
//! That avoids choosing between duplicate connections, and each end decides alone when to dial.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::routing::Lane;
use paxos_core::{ExtendedMessage, FrameworkVersion, Message, NodeId, Slot, VersionEnvelope};
use quinn::{Connection, WriteError};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, info};

use crate::endpoint::state::Shared;
use crate::pki::credentials::CertificateReport;
use crate::transport::dial::{self, DialError};
use crate::transport::limits::Limits;
use crate::transport::network::Entropy;
use crate::transport::tls;
use crate::wire::close::{self, Close};
use crate::wire::codec::Codec;
use crate::wire::frame::{self, Ended, FrameReader, NotQueued, Outbox, PEER_FRAME_MAX};
use crate::wire::protocol::{Hello, HelloAnswer, LinkReport, PeerRefusal, Relay};

/// The first byte of a stream names its lane.
pub(crate) const CONTROL: u8 = 0;
pub(crate) const VALUES: u8 = 1;
pub(crate) const RELAY: u8 = 2;
pub(crate) const SNAPSHOTS: u8 = 3;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::link";

/// If the peer connects to this node while a dial has been in progress for longer than this, the
/// dial is restarted.
const DIAL_RESTART_AFTER: Duration = Duration::from_millis(100);

/// How often a closed port is reported while the link is silent. Together, the intervals are longer
/// than the usual time between two packets.
const CLOSED_PORT_REPORTS: u32 = 5;
/// Interval between two of these reports.
const CLOSED_PORT_INTERVAL: Duration = Duration::from_millis(20);

/// A handle of the link to a peer. Clones share the link. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct Link {
    state: Arc<State>,
    _alive: Arc<watch::Sender<()>>,
}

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

struct State {
    peer: NodeId,
    /// They differ if the peer has moved. The certificate shows at which one it answers.
    addresses: Mutex<BTreeMap<AddressSource, String>>,
    codec: Codec,
    /// The connection, and the version that it has negotiated.
    up: Mutex<Option<(Connection, FrameworkVersion)>>,
    /// Why the peer refused the last dial, if it did.
    refusal: Mutex<Option<String>>,
    control: Outbox,
    values: Outbox,
    relay: Outbox,
    snapshots: Outbox,
    sent: AtomicU64,
    dropped: AtomicU64,
    last_error: Mutex<Option<String>>,
}

impl Link {
    /// Opens a link that keeps dialing the peer.
    pub(crate) fn open(
        shared: &Arc<Shared>,
        peer: NodeId,
        source: AddressSource,
        address: String,
    ) -> Link {
        let peer_seen = Arc::new(Notify::new());
        shared.peers.notify_when_seen(peer, peer_seen.clone());
        let state = Arc::new(State {
            peer,
            addresses: Mutex::new([(source, address)].into()),
            codec: shared.codec,
            up: Mutex::new(None),
            refusal: Mutex::new(None),
            control: Outbox::new(shared.limits.lane_bytes),
            values: Outbox::new(shared.limits.values_lane_bytes),
            relay: Outbox::new(shared.limits.lane_bytes),
            snapshots: Outbox::new(shared.limits.lane_bytes),
            sent: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            last_error: Mutex::new(None),
        });
        let (alive, watching) = watch::channel(());
        tokio::spawn(keep_dialing(shared.clone(), state.clone(), peer_seen, watching));
        Link { state, _alive: Arc::new(alive) }
    }

    /// Sends a message, or drops it if the link is down or the message's lane is full. Never waits.
    ///
    /// # Panics
    /// If the message is local to one node: such messages have no encoding.
    pub fn send(&self, message: &Message) {
        self.state.send(message);
    }

    /// Sends an extended message like [`Link::send`], unless the peer does not support it.
    pub fn send_extended(&self, message: &ExtendedMessage) {
        let state = &self.state;
        // The lock keeps the message from reaching a later connection with a lower version.
        let up = state.up.lock();
        if up.as_ref().is_some_and(|(_, version)| *version >= message.since()) {
            let envelope = VersionEnvelope::new(message.since(), message);
            state.count(state.control.push(state.codec, &[envelope], PEER_FRAME_MAX).is_ok());
        }
    }

    /// Sends a message to the gateway of the peer. Returns false if it was dropped, so that the
    /// clients can be notified.
    #[must_use = "the requests in a relay that was dropped are never answered"]
    pub fn relay(&self, relay: &Relay) -> bool {
        let state = &self.state;
        let was_queued = state.connection().is_some()
            && state.relay.push(state.codec, std::slice::from_ref(relay), PEER_FRAME_MAX).is_ok();
        state.count(was_queued);
        was_queued
    }

    /// The status of the link.
    pub fn report(&self) -> LinkReport {
        let state = &self.state;
        let connection = state.connection();
        LinkReport {
            up: connection.is_some(),
            address: connection.as_ref().map(|it| it.remote_address().to_string()),
            sent: state.sent.load(Ordering::Relaxed),
            dropped: state.dropped.load(Ordering::Relaxed),
            last_error: state.last_error.lock().clone(),
            rtt_us: connection.map(|connection| connection.rtt().as_micros() as u64),
        }
    }
}

impl State {
    /// The addresses to try, without repetitions.
    fn addresses(&self) -> Vec<String> {
        let mut distinct = Vec::new();
        for address in self.addresses.lock().values() {
            if !distinct.contains(address) {
                distinct.push(address.clone());
            }
        }
        distinct
    }

    fn connection(&self) -> Option<Connection> {
        self.up.lock().as_ref().map(|(connection, _)| connection.clone())
    }

    fn count(&self, sent: bool) {
        let counter = if sent { &self.sent } else { &self.dropped };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    fn send(&self, message: &Message) {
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

    fn set_connection(&self, connection: &Connection, version: FrameworkVersion) {
        *self.up.lock() = Some((connection.clone(), version));
    }

    /// Closes the connection and clears the queues. Returns whether the link was up.
    fn disconnect(&self) -> bool {
        let was = self.up.lock().take();
        for outbox in [&self.control, &self.values, &self.relay, &self.snapshots] {
            outbox.clear();
        }
        was.inspect(|(connection, _)| Close::DONE.apply(connection)).is_some()
    }
}

/// Dials the peer, writes to the connection until it ends, and dials again.
async fn keep_dialing(
    shared: Arc<Shared>,
    state: Arc<State>,
    peer_seen: Arc<Notify>,
    mut alive: watch::Receiver<()>,
) {
    let peer = state.peer;
    let mut backoff = Backoff::new(&shared.limits);
    while !shared.is_closing() {
        let verifiers = shared.certificate.verifiers();
        let dialed = tokio::select! {
            biased;
            _ = alive.changed() => break,
            dialed = dial(&shared, &state) => dialed,
            () = connected_during_old_dial(&state, &peer_seen) => continue,
        };
        let began = Instant::now();
        *state.refusal.lock() = dialed.as_ref().err().and_then(DialError::refusal);
        let (was_up, reason) = match dialed {
            Ok(Dialed { connection, incarnation, version }) => {
                state.set_connection(&connection, version);
                let address = connection.remote_address();
                shared.clients.change_addresses(|addresses| addresses.set_reached(peer, address));
                let protocol = version.protocol();
                info!(target: LOG_TARGET, to = %peer, %address, protocol, "link up");
                shared.service.link_changed(peer, true);
                // Each lane has a task, so that a message wakes no other lane.
                let mut lanes: JoinSet<_> = [CONTROL, VALUES, RELAY, SNAPSHOTS]
                    .map(|lane| write(connection.clone(), state.clone(), lane))
                    .into_iter()
                    .collect();
                let reason = tokio::select! {
                    biased;
                    _ = alive.changed() => None,
                    reason = wait_for_end(&connection, &mut lanes) => Some(reason),
                    reason = wait_for_restart(&shared, peer, incarnation, &peer_seen) => {
                        Some(reason)
                    }
                    () = tls::distrusted(&connection, verifiers) => {
                        Some(Close::DISTRUSTED.to_string())
                    }
                    reason = wait_for_closed_port(&shared, peer, &connection) => Some(reason),
                };
                lanes.shutdown().await;
                let Some(reason) = reason else { break };
                state.disconnect();
                info!(target: LOG_TARGET, to = %peer, "link down: {reason}");
                shared.service.link_changed(peer, false);
                (true, reason)
            }
            Err(error) => {
                debug!(target: LOG_TARGET, to = %peer, "cannot reach the peer: {error}");
                match &error {
                    DialError::Refused(refusal) => shared.service.refused(peer, refusal.clone()),
                    DialError::Closed { .. } => shared.service.port_closed(peer),
                    _ => {}
                }
                (false, format!("cannot reach node {}: {error}", peer.0))
            }
        };
        *state.last_error.lock() = Some(reason);
        // A lost connection is dialed again immediately, unless connections are lost repeatedly.
        if was_up && began.elapsed() > shared.limits.redial_max {
            backoff = Backoff::new(&shared.limits);
            continue;
        }
        tokio::select! {
            biased;
            _ = alive.changed() => break,
            () = peer_seen.notified() => {}
            () = sleep(backoff.next(&shared.network.entropy)) => {}
        }
    }
    if state.disconnect() {
        shared.service.link_changed(peer, false);
    }
}

/// Returns when the peer connects to this node from a new address, or while a dial has been in
/// progress for some time. The first packets of that dial were probably lost because the peer was
/// not running yet, and QUIC may not repeat them for seconds.
async fn connected_during_old_dial(state: &State, peer_seen: &Notify) {
    let (began, addresses) = (Instant::now(), state.addresses());
    loop {
        peer_seen.notified().await;
        if began.elapsed() > DIAL_RESTART_AFTER || state.addresses() != addresses {
            return;
        }
    }
}

/// Returns the reason when the connection or one of its lanes ends.
async fn wait_for_end(
    connection: &Connection,
    lanes: &mut JoinSet<Result<(), WriteError>>,
) -> String {
    tokio::select! {
        biased;
        error = connection.closed() => close::describe(&error),
        Some(Ok(Err(error))) = lanes.join_next() => error.to_string(),
    }
}

/// Returns when the peer connects with a higher incarnation. The connection to its previous process
/// is dead, but the idle timeout would detect that late.
async fn wait_for_restart(
    shared: &Shared,
    peer: NodeId,
    incarnation: u64,
    peer_seen: &Notify,
) -> String {
    loop {
        let mut seen = pin!(peer_seen.notified());
        seen.as_mut().enable();
        if shared.peers.has_restarted(peer, incarnation) {
            return "the peer has restarted".to_owned();
        }
        seen.await;
    }
}

/// Returns when the host of the peer reports a closed port, and no more packets arrive.
async fn wait_for_closed_port(shared: &Shared, peer: NodeId, connection: &Connection) -> String {
    shared.network.sockets.closed_port(connection.remote_address()).await;
    let before = connection.stats().udp_rx.datagrams;
    for _ in 0..CLOSED_PORT_REPORTS {
        shared.service.port_closed(peer);
        sleep(CLOSED_PORT_INTERVAL).await;
        if connection.stats().udp_rx.datagrams != before {
            // A firewall rejects the probes, because they come from another port than the link.
            return pending().await;
        }
    }
    "its port is closed".to_owned()
}

/// A connection that a peer has accepted.
struct Dialed {
    connection: Connection,
    /// The incarnation of the peer.
    incarnation: u64,
    version: FrameworkVersion,
}

/// Dials a peer, and negotiates a version.
async fn dial(shared: &Shared, state: &State) -> Result<Dialed, DialError> {
    let deadline = Instant::now() + shared.limits.hello_deadline;
    let target = (shared.hello.cluster, state.peer);
    let (config, sockets) = (shared.certificate.dialing_config(), &shared.network.sockets);
    let addresses = state.addresses();
    let connection =
        dial::connect(&shared.quic, sockets, config, target, &addresses, deadline).await?;
    let address = connection.remote_address().to_string();
    let hello = timeout_at(deadline, exchange_hello(shared, state, &connection, &address)).await;
    let silent = || DialError::Silent { address };
    let hello = hello.map_err(|_| silent())??;
    let too_old = PeerRefusal::Version { ours: shared.hello.version, theirs: hello.version };
    let version = FrameworkVersion::negotiate(hello.version).ok_or(DialError::Refused(too_old))?;
    Ok(Dialed { connection, incarnation: hello.incarnation, version })
}

/// Exchanges hellos, and returns that of the peer. Only after this round trip is it certain
/// that the peer has accepted the connection.
async fn exchange_hello(
    shared: &Shared,
    state: &State,
    connection: &Connection,
    address: &str,
) -> Result<Hello, DialError> {
    let lost = |error| DialError::from_connection(&error, address);
    let (mut send, receive) = connection.open_bi().await.map_err(lost)?;
    let mut bytes = Vec::new();
    frame::append(&mut bytes, state.codec, &shared.hello, PEER_FRAME_MAX)
        .map_err(|error| DialError::Failed(error.to_string()))?;
    if send.write_all(&bytes).await.is_err() || send.finish().is_err() {
        return Err(DialError::from_stream(connection, Ended::Finished, address).await);
    }
    let answer = match FrameReader::new(receive, PEER_FRAME_MAX).next().await {
        Ok(frame) => state.codec.decode::<HelloAnswer>(&frame),
        Err(ended) => return Err(DialError::from_stream(connection, ended, address).await),
    };
    match answer.map_err(|error| DialError::Failed(error.to_string()))? {
        HelloAnswer::Welcome { hello } if hello.genesis != shared.hello.genesis => {
            let (ours, theirs) = (shared.hello.genesis, hello.genesis);
            Err(DialError::Refused(PeerRefusal::OtherGenesis { ours, theirs }))
        }
        HelloAnswer::Welcome { hello } => Ok(hello),
        HelloAnswer::Refused(refusal) => {
            Close::DONE.apply(connection);
            Err(DialError::Refused(refusal))
        }
    }
}

/// Writes one lane. If several lanes have data, small messages are sent first and snapshots last.
async fn write(connection: Connection, state: Arc<State>, lane: u8) -> Result<(), WriteError> {
    let mut stream = connection.open_uni().await?;
    let (outbox, priority) = match lane {
        SNAPSHOTS => (&state.snapshots, -1),
        VALUES => (&state.values, 0),
        RELAY => (&state.relay, 1),
        _ => (&state.control, 1),
    };
    stream.set_priority(priority).map_err(|_| WriteError::ClosedStream)?;
    stream.write_all(&[lane]).await?;
    // The idle timeout closes the connection if the peer does not answer.
    outbox.drain_into(&mut stream, Duration::MAX).await
}

/// The delay between two dials. It doubles up to a limit, and a random part is subtracted, so that
/// nodes that were disconnected together do not dial at the same moment.
struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    fn new(limits: &Limits) -> Self {
        Backoff { next: limits.redial_first, max: limits.redial_max }
    }

    fn next(&mut self, entropy: &Entropy) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.max);
        // Without randomness, the full delay is used.
        let thousandths = entropy.draw().map_or(1000, |random| 500 + random % 501);
        pause * thousandths as u32 / 1000
    }
}

/// One link for each peer. It does not keep the endpoint open.
pub struct Links {
    shared: Weak<Shared>,
    open: Mutex<BTreeMap<NodeId, Link>>,
}

impl Links {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Links { shared: Arc::downgrade(shared), open: Mutex::default() }
    }

    /// Sets the members and their addresses from a slot on, and sends the addresses to clients.
    /// Links to other nodes stay open, because they may belong to a newer membership.
    pub fn set_members(&self, from: Slot, members: &BTreeMap<NodeId, String>) {
        for (peer, address) in members {
            self.add_address(*peer, AddressSource::Membership, address.clone());
        }
        if let Some(shared) = self.shared.upgrade() {
            shared
                .clients
                .change_addresses(|addresses| addresses.set_members(from, members.clone()));
        }
    }

    /// Adds an address at which a peer may answer, and opens a link if there is none. The address
    /// replaces an earlier one from the same source. An open connection continues.
    pub fn add_address(&self, peer: NodeId, source: AddressSource, address: String) {
        let Some(shared) = self.shared.upgrade() else { return };
        if peer == shared.hello.node {
            return;
        }
        match self.open.lock().entry(peer) {
            Entry::Occupied(link) => {
                link.get().state.addresses.lock().insert(source, address);
            }
            Entry::Vacant(vacant) => {
                vacant.insert(Link::open(&shared, peer, source, address));
            }
        }
    }

    /// Closes the connections to and from a peer that was removed from the cluster.
    pub fn remove(&self, peer: NodeId) {
        self.open.lock().remove(&peer);
        if let Some(shared) = self.shared.upgrade() {
            shared.peers.disconnect(peer, Close::REMOVED);
        }
    }

    /// The peers that have a link.
    pub fn peers(&self) -> Vec<NodeId> {
        self.open.lock().keys().copied().collect()
    }

    /// Sends a message. It is dropped if there is no link, the link is down, or the message's lane
    /// is full.
    ///
    /// # Panics
    /// If the message is local to one node: such messages have no encoding.
    pub fn send(&self, to: NodeId, message: &Message) {
        if let Some(link) = self.open.lock().get(&to) {
            link.send(message);
        }
    }

    /// Sends an extended message like [`Links::send`], unless the peer does not support it.
    pub fn send_extended(&self, to: NodeId, message: &ExtendedMessage) {
        if let Some(link) = self.open.lock().get(&to) {
            link.send_extended(message);
        }
    }

    /// The peers that refused the last dial, with their reasons.
    pub fn refusals(&self) -> BTreeMap<NodeId, String> {
        let refusal = |link: &Link| link.state.refusal.lock().clone();
        self.open.lock().iter().filter_map(|(peer, link)| Some((*peer, refusal(link)?))).collect()
    }

    /// Sends a message to the gateway of a peer. Returns false if it was dropped, so that the
    /// clients can be notified.
    #[must_use = "the requests in a relay that was dropped are never answered"]
    pub fn relay(&self, to: NodeId, relay: &Relay) -> bool {
        self.open.lock().get(&to).is_some_and(|link| link.relay(relay))
    }

    /// The certificate of this node, unless its endpoint is closed.
    pub fn certificate(&self) -> Option<CertificateReport> {
        self.shared.upgrade().map(|shared| shared.certificate.report())
    }

    /// The status of each link.
    pub fn report(&self) -> BTreeMap<NodeId, LinkReport> {
        self.open.lock().iter().map(|(peer, link)| (*peer, link.report())).collect()
    }
}
