//! Links to peers. A link carries everything that this node sends to a peer. Only receipts return.
//!
//! Each node dials every other node, so two nodes have two connections, one for each direction.
//! That avoids choosing between duplicate connections, and each end decides alone when to dial.
//!
//! A near link probes the port of its peer only while a heartbeat or an acknowledgement is missing:
//! each probe wakes both nodes. Far links always probe, because a late start would cost a round
//! trip.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use paxos_core::internal::Measurements;
use paxos_core::{Configurations, Message, NodeId, Slot};
use tokio::sync::{Notify, watch};

use crate::endpoint::dial::link_state::LinkState;
use crate::endpoint::dial::task::keep_dialing;
use crate::endpoint::state::Shared;
use crate::pki::credentials::CertificateReport;
use crate::pki::validity::Validity;
use crate::transport::addresses::canonical;
use crate::wire::close::Close;
use crate::wire::protocol::{LinkReport, Relay};

pub use crate::endpoint::dial::link_state::AddressSource;

/// A handle of the link to a peer. Clones share the link. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct Link {
    state: Arc<LinkState>,
    _alive: Arc<watch::Sender<()>>,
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
        let state = Arc::new(LinkState::new(peer, shared.codec, &shared.limits));
        state.addresses.lock().insert(source, address);
        let (alive, watching) = watch::channel(());
        let dialing = keep_dialing(shared.clone(), state.clone(), peer_seen, watching);
        shared.spawn_essential("link to a peer", dialing);
        Link { state, _alive: Arc::new(alive) }
    }

    /// Sends a message, or drops it if the link is down or the message's lane is full. Never waits.
    /// A message with values is also dropped while a copy is under way, and for 1 s after that.
    /// `Chosen` without a value waits up to 2 ms for the next message.
    ///
    /// # Panics
    /// If the message is local to one node: such messages have no encoding.
    pub fn send(&self, message: &Message) {
        self.state.send(message);
    }

    /// Sends a message to the gateway of the peer. Returns false if it was dropped, so that the
    /// clients can be notified.
    #[must_use = "the requests in a relay that was dropped are never answered"]
    pub fn relay(&self, relay: &Relay) -> bool {
        self.state.relay(relay)
    }

    /// The status of the link.
    pub fn report(&self) -> LinkReport {
        let state = &self.state;
        let connection = state.connection();
        LinkReport {
            up: connection.is_some(),
            address: connection
                .as_ref()
                .map(|connection| canonical(connection.remote_address()).to_string()),
            sent: state.sent.load(Ordering::Relaxed),
            dropped: state.dropped.load(Ordering::Relaxed),
            last_error: state.last_error.lock().clone(),
            rtt_us: connection.map(|connection| connection.rtt().as_micros() as u64),
        }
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
    /// replaces an earlier one from the same source, and a move in the membership replaces all. An
    /// open connection continues.
    pub fn add_address(&self, peer: NodeId, source: AddressSource, address: String) {
        let Some(shared) = self.shared.upgrade() else { return };
        if peer == shared.hello.node {
            return;
        }
        match self.open.lock().entry(peer) {
            Entry::Occupied(link) => {
                source.record(address, &mut link.get().state.addresses.lock());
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

    /// See [`NodeStatus::validities`](crate::wire::NodeStatus::validities). The list is empty if
    /// the endpoint is closed.
    pub fn validities(&self) -> Vec<Validity> {
        self.shared.upgrade().map(|shared| shared.certificate.validities()).unwrap_or_default()
    }

    /// Measures each link. Some values refer to the previous call, which should be
    /// [`Measurements::INTERVAL`] ago.
    pub fn measure(&self) -> Measurements {
        let Some(shared) = self.shared.upgrade() else { return Measurements::default() };
        let measure = |link: &Link| link.state.measure(shared.peers.read_from(link.state.peer));
        self.open.lock().iter().map(|(peer, link)| (*peer, measure(link))).collect()
    }

    /// Names the peers with punctual heartbeats. Until the next call, their links send no
    /// probes, if they are near and their packets are acknowledged.
    pub fn set_punctual(&self, peers: &[NodeId]) {
        for (peer, link) in self.open.lock().iter() {
            link.state.set_punctual(peers.contains(peer));
        }
    }

    /// The status of each link.
    pub fn report(&self) -> BTreeMap<NodeId, LinkReport> {
        self.open.lock().iter().map(|(peer, link)| (*peer, link.report())).collect()
    }

    /// Closes the connections to and from the lives that the newest membership has replaced.
    pub fn end_former_lives(&self, configurations: &Configurations) {
        let Some(shared) = self.shared.upgrade() else { return };
        for member in configurations.newest().1.members.keys() {
            shared.peers.set_life(*member, configurations.newest_life(*member));
        }
    }
}
