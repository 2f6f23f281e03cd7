//! The addresses of the nodes, and the dials that fill the pool of connections.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{NodeId, SessionId, Slot};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::error::ClientError;
use crate::client::local::LocalNode;
use crate::client::pool::{Choice, Demand, Pool};
use crate::client::wire::{Dialer, Wire};
use crate::transport::dial::DialError;

/// Time limit for the handshake with one node, or six round trips if that is longer.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Minimum interval at which a client makes sure that it has a standby connection. The maximum is
/// twice as long, so that many clients do not connect at the same moment.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

/// The known nodes, and the connections to some of them.
pub(crate) struct Nodes {
    dialer: Dialer,
    /// The address of each node in the configuration of the client, or from a node.
    known: Mutex<BTreeMap<NodeId, String>>,
    /// The newest addresses that a node has sent, and the first slot of their membership. They
    /// differ from the known ones if a node has moved.
    received: Mutex<(Slot, BTreeMap<NodeId, String>)>,
    /// Wakes the dials in progress, in a fixed order, when `received` changes.
    on_received: Notify,
    pool: Mutex<Pool>,
    /// Distributes clients over the nodes. Without it, all would begin with the first node.
    rotation: usize,
    via: Option<NodeId>,
}

impl Nodes {
    pub(super) fn new(
        dialer: Dialer,
        addresses: BTreeMap<NodeId, String>,
        via: Option<NodeId>,
        pool: Pool,
    ) -> Arc<Self> {
        let nodes = Arc::new(Nodes {
            rotation: dialer.random() as usize,
            dialer,
            known: Mutex::new(addresses),
            received: Mutex::default(),
            on_received: Notify::new(),
            pool: Mutex::new(pool),
            via,
        });
        if via.is_none() {
            tokio::spawn(keep_standby(Arc::downgrade(&nodes)));
        }
        nodes
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The same nodes, for a client with another identity at the node in this process.
    pub(crate) fn as_local(&self, local: LocalNode) -> Arc<Self> {
        let via = Some(local.node());
        let dialer = Dialer { local: Some(local), ..self.dialer.clone() };
        Nodes::new(dialer, self.addresses(), via, Pool::new(1, None))
    }

    /// Every node and its address.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        // A node in this process sends no notification.
        if let Some((from, addresses)) = self.dialer.local.as_ref().and_then(LocalNode::addresses) {
            *self.dialer.latest_addresses.lock() = (from, Some(addresses));
            self.apply_addresses();
        }
        self.known.lock().clone()
    }

    /// The newest addresses that a node has sent, and the first slot of their membership.
    pub(super) fn received_addresses(&self) -> (Slot, BTreeMap<NodeId, String>) {
        self.apply_addresses();
        self.received.lock().clone()
    }

    /// The nodes that the client may call: all nodes, or the one that it is pinned to.
    pub(crate) fn callable(&self) -> Vec<NodeId> {
        self.apply_addresses();
        match self.via {
            Some(via) => vec![via],
            None => self.known.lock().keys().copied().collect(),
        }
    }

    /// Whether the client uses one node only.
    pub(crate) fn is_pinned(&self) -> bool {
        self.via.is_some()
    }

    /// Whether calls can move to another node.
    pub(crate) fn has_others(&self) -> bool {
        !self.is_pinned() && self.known.lock().len() > 1
    }

    /// The slowest round trip that a call may need.
    pub(crate) fn round_trip(&self) -> Duration {
        self.dialer.delays.round_trip()
    }

    /// The connection for a call, unless [`Self::find_wire`] must look for a better one.
    pub(crate) fn current_wire(&self) -> Option<Arc<Wire>> {
        self.apply_addresses();
        self.pool.lock().current_wire(self.is_pinned())
    }

    /// Waits for the best connection. The `deadline` can move when a handshake shows the round
    /// trip. The dials of a new client carry `early_open`, see [`Dialer::dial`].
    pub(crate) async fn find_wire(
        self: &Arc<Self>,
        deadline: impl Fn() -> Instant,
        early_open: Option<Duration>,
    ) -> Result<Arc<Wire>, ClientError> {
        let since = Instant::now();
        let urgent_at = since + deadline().saturating_duration_since(since) / 2;
        while Instant::now() < deadline() {
            let changed = self.dialer.changed.notified();
            let demand = Demand { since, urgent_at, round_trip: self.round_trip() };
            let until = match self.choose(&demand, early_open) {
                Choice::Use(wire) => return Ok(wire),
                Choice::Wait(until) => until.map_or(deadline(), |until| until.min(deadline())),
                Choice::GiveUp => break,
            };
            timeout_at(until, changed).await.ok();
        }
        Err(self.unreachable())
    }

    /// A connection to one node, outside the pool. See [`Dialer::dial`].
    pub(crate) async fn dial(
        &self,
        node: NodeId,
        deadline: Option<Instant>,
        early_open: Option<Duration>,
    ) -> Result<Wire, DialError> {
        let Some(address) = self.known.lock().get(&node).cloned() else {
            return Err(DialError::Unknown(node.0));
        };
        let latest = Instant::now() + DIAL_TIMEOUT.max(6 * self.round_trip());
        let deadline = deadline.map_or(latest, |deadline| deadline.min(latest));
        let mut addresses = vec![address];
        loop {
            addresses.extend(self.new_address(node, &addresses));
            // If the node has moved, another one may send its new address meanwhile.
            tokio::select! {
                biased;
                dialed = self.dialer.dial(node, &addresses, deadline, early_open) => {
                    let wire = dialed?;
                    self.add_addresses(wire.welcome().from, &wire.welcome().addresses);
                    return Ok(wire);
                }
                () = self.wait_for_new_address(node, &addresses) => {}
            }
        }
    }

    /// The address that a node has sent for another one, unless it is known. A client that is
    /// pinned to a node uses only the given address.
    fn new_address(&self, node: NodeId, known: &[String]) -> Option<String> {
        let (_, received) = &*self.received.lock();
        received.get(&node).filter(|new| !self.is_pinned() && !known.contains(new)).cloned()
    }

    async fn wait_for_new_address(&self, node: NodeId, known: &[String]) {
        loop {
            let changed = self.on_received.notified();
            if self.new_address(node, known).is_some() {
                return;
            }
            changed.await;
        }
    }

    /// Adds addresses that a node has sent.
    pub(crate) fn add_addresses(&self, from: Slot, received: &BTreeMap<NodeId, String>) {
        let mut known = self.known.lock();
        for (node, address) in received {
            known.entry(*node).or_insert_with(|| address.clone());
        }
        let (last_from, last) = &mut *self.received.lock();
        if from >= *last_from && last != received {
            *last_from = from;
            *last = received.clone();
            self.on_received.notify_waiters();
        }
    }

    /// Stores the current leader.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        if let Some(leader) = leader {
            self.pool.lock().set_leader(leader);
        }
    }

    /// The leader that a node reported last.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.pool.lock().leader()
    }

    /// Applies the latest addresses that a node has sent. Nodes that are not in the list were
    /// removed.
    pub(crate) fn apply_addresses(&self) {
        let (from, addresses) = {
            let mut latest = self.dialer.latest_addresses.lock();
            let Some(addresses) = latest.1.take() else { return };
            (latest.0, addresses)
        };
        self.known.lock().retain(|node, _| addresses.contains_key(node));
        self.dialer.delays.retain(|node| addresses.contains_key(node));
        self.add_addresses(from, &addresses);
    }

    /// Avoids a node that could not serve a call.
    pub(crate) fn avoid(&self, node: NodeId) {
        self.pool.lock().avoid(node, self.round_trip());
    }

    /// Gives up the requests for sessions that were sent with a hello, unless a call has them.
    pub(crate) fn drop_early_opens(&self) {
        for wire in self.pool.lock().wires() {
            wire.drop_early_open();
        }
    }

    /// Takes the open sessions that no call has received.
    pub(crate) fn take_unclaimed_sessions(&self) -> Vec<SessionId> {
        self.pool.lock().wires().flat_map(|wire| wire.take_unclaimed_sessions()).collect()
    }

    /// Drops the connections. Each closes when its last call has ended.
    pub(crate) fn close(&self) {
        self.pool.lock().clear();
    }

    fn choose(self: &Arc<Self>, demand: &Demand, early_open: Option<Duration>) -> Choice {
        let nodes = self.rotated();
        let mut pool = self.pool.lock();
        let early_open = if pool.is_new() { early_open } else { None };
        pool.choose(nodes, demand, |node| self.start_dial(node, early_open))
    }

    fn start_dial(self: &Arc<Self>, node: NodeId, early_open: Option<Duration>) -> AbortHandle {
        let nodes = self.clone();
        let task = tokio::spawn(async move {
            let result = nodes.dial(node, None, early_open).await;
            nodes.pool.lock().dialed(node, result, nodes.dialer.random());
            nodes.dialer.changed.notify_waiters();
        });
        task.abort_handle()
    }

    fn rotated(&self) -> Vec<NodeId> {
        let mut nodes = self.callable();
        let first = self.rotation % nodes.len().max(1);
        nodes.rotate_left(first);
        nodes
    }

    /// The error for a node that has not answered a dial.
    pub(crate) fn silence_of(&self, node: NodeId) -> DialError {
        let address = self.known.lock().get(&node).cloned();
        address.map_or(DialError::Unknown(node.0), |address| DialError::Silent { address })
    }

    fn unreachable(&self) -> ClientError {
        let reason = |node| {
            let failure = self.pool.lock().failure(node);
            (node, failure.unwrap_or_else(|| self.silence_of(node)))
        };
        let reasons: Vec<_> = self.callable().into_iter().map(reason).collect();
        let refused = reasons.iter().find_map(|(node, error)| match error {
            DialError::Certificate(reason) => {
                Some(ClientError::Certificate(format!("node {}: {reason}", node.0)))
            }
            DialError::OtherService { runs, wanted } => {
                Some(ClientError::OtherService { runs: runs.clone(), wanted: wanted.clone() })
            }
            _ => None,
        });
        match refused {
            Some(error) => error,
            None => ClientError::Unreachable {
                total: reasons.len(),
                reasons: reasons
                    .into_iter()
                    .map(|(node, error)| (node, error.to_string()))
                    .collect(),
            },
        }
    }
}

/// Keeps a standby connection open while the client is connected. Programs that end within a second
/// need none.
async fn keep_standby(nodes: Weak<Nodes>) {
    loop {
        let random = nodes.upgrade().map_or(0, |nodes| nodes.dialer.random() % 1000);
        sleep(STANDBY_INTERVAL + STANDBY_INTERVAL / 1000 * random).await;
        let Some(nodes) = nodes.upgrade() else { return };
        let all = nodes.rotated();
        let round_trip = nodes.round_trip();
        nodes.pool.lock().keep_standby(all, round_trip, |node| nodes.start_dial(node, None));
    }
}
