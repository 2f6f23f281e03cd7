//! Chooses the node to connect to: the leader if it is known, otherwise any node that answers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{NodeId, Slot};
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::error::ClientError;
use crate::client::local::LocalNode;
use crate::client::wire::{Dialer, Wire};
use crate::transport::dial::DialError;

/// After this time without an answer, the next node is dialed in parallel.
const DIAL_STAGGER: Duration = Duration::from_millis(100);
/// Time limit for dialing one node.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay after the first round of dialing all nodes. It doubles with each further round, and half
/// of it is random, so that many clients do not dial an overloaded node at the same moment.
const ROUND_DELAY: Duration = Duration::from_millis(100);
/// Maximum delay between two rounds.
const ROUND_DELAY_MAX: Duration = Duration::from_secs(1);
/// Time limit for switching to the leader. The old connection still works, so it is short.
const SWITCH_TIMEOUT: Duration = Duration::from_millis(500);
/// A node that could not serve a call is avoided for this time if there are others.
const AVOID_TIME: Duration = Duration::from_secs(1);

/// Minimum interval at which a client makes sure that it has a standby connection. The maximum is
/// twice as long, so that many clients do not connect at the same moment.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

/// The known nodes, and the connections to some of them.
pub(crate) struct Nodes {
    dialer: Dialer,
    known: Mutex<Known>,
    /// The newest addresses that a node has sent, and the first slot of their membership. They
    /// differ from the known ones if a node has moved.
    received: watch::Sender<(Slot, BTreeMap<NodeId, String>)>,
    connections: Vec<AsyncMutex<Option<Arc<Wire>>>>,
    next_connection: AtomicUsize,
    /// A connection to another node, which is used while the first one sends no packets.
    standby: AsyncMutex<Option<Arc<Wire>>>,
    via: Option<NodeId>,
}

struct Known {
    /// The address of each node in the configuration of the client, or from a node.
    addresses: BTreeMap<NodeId, String>,
    leader: Option<NodeId>,
    avoided: BTreeMap<NodeId, Instant>,
}

impl Known {
    fn avoids(&self, node: NodeId) -> bool {
        self.avoided.get(&node).is_some_and(|since| since.elapsed() < AVOID_TIME)
    }
}

impl Nodes {
    pub(crate) fn new(
        dialer: Dialer,
        addresses: BTreeMap<NodeId, String>,
        via: Option<NodeId>,
        connections: usize,
    ) -> Arc<Self> {
        let nodes = Arc::new(Nodes {
            dialer,
            known: Mutex::new(Known { addresses, leader: None, avoided: BTreeMap::new() }),
            received: watch::Sender::default(),
            connections: (0..connections.max(1)).map(|_| AsyncMutex::default()).collect(),
            next_connection: AtomicUsize::new(0),
            standby: AsyncMutex::default(),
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
        Nodes::new(dialer, self.addresses(), via, 1)
    }

    /// Every node and its address.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        // A node in this process sends no notification.
        if let Some((from, addresses)) = self.dialer.local.as_ref().and_then(LocalNode::addresses) {
            *self.dialer.latest_addresses.lock() = (from, Some(addresses));
            self.apply_addresses();
        }
        self.known.lock().addresses.clone()
    }

    /// The nodes that the client may call: all nodes, or the one that it is pinned to.
    pub(crate) fn callable(&self) -> Vec<NodeId> {
        self.apply_addresses();
        match self.via {
            Some(via) => vec![via],
            None => self.known.lock().addresses.keys().copied().collect(),
        }
    }

    /// Whether the client uses one node only.
    pub(crate) fn is_pinned(&self) -> bool {
        self.via.is_some()
    }

    /// Whether calls can move to another node.
    pub(crate) fn has_others(&self) -> bool {
        !self.is_pinned() && self.known.lock().addresses.len() > 1
    }

    /// A connection for a call. Calls use the open connections in turn.
    pub(crate) async fn wire(
        self: &Arc<Self>,
        deadline: Instant,
    ) -> Result<Arc<Wire>, ClientError> {
        // Futures that dial are large and rarely needed. Boxing them saves memory in every call.
        self.apply_addresses();
        let next = self.next_connection.fetch_add(1, Ordering::Relaxed) % self.connections.len();
        let Ok(mut connection) = timeout_at(deadline, self.connections[next].lock()).await else {
            return Err(self.unreachable(BTreeMap::new()));
        };
        if let Some(wire) = connection.as_ref().filter(|wire| wire.is_open()) {
            if wire.is_silent() {
                let silent = wire.clone();
                drop(connection);
                return Ok(Box::pin(self.standby_for(silent, deadline)).await);
            }
            match self.preferred_to(wire.welcome().node) {
                None => return Ok(wire.clone()),
                Some(leader) => {
                    let soon = deadline.min(Instant::now() + SWITCH_TIMEOUT);
                    match Box::pin(self.dial(leader, soon)).await {
                        Ok(new) => return Ok(connection.insert(Arc::new(new)).clone()),
                        Err(_) => {
                            self.avoid(leader);
                            return Ok(wire.clone());
                        }
                    }
                }
            }
        }
        let standby = connection.take().and_then(|lost| {
            self.avoid(lost.welcome().node);
            // If it is locked, it is being opened.
            self.standby.try_lock().ok()?.take().filter(|wire| wire.is_open())
        });
        let wire = match standby {
            Some(standby) => standby,
            None => Arc::new(Box::pin(self.dial_any(deadline)).await?),
        };
        Ok(connection.insert(wire).clone())
    }

    /// The standby connection for a silent node; its own connection if there is no other, or if
    /// the node answers again.
    async fn standby_for(self: &Arc<Self>, silent: Arc<Wire>, deadline: Instant) -> Arc<Wire> {
        let standby = async {
            tokio::select! {
                biased;
                Some(standby) = self.standby(silent.welcome().node) => Some(standby),
                () = silent.end_of_silence() => None,
            }
        };
        timeout_at(deadline, standby).await.ok().flatten().unwrap_or(silent)
    }

    /// The standby connection. It is opened if there is none to a node other than `node`. `None` if
    /// that fails, or if another call is opening it.
    async fn standby(self: &Arc<Self>, node: NodeId) -> Option<Arc<Wire>> {
        let mut standby = self.standby.try_lock().ok()?;
        let suits =
            |wire: &&Arc<Wire>| wire.is_open() && !wire.is_silent() && wire.welcome().node != node;
        if let Some(wire) = standby.as_ref().filter(suits) {
            return Some(wire.clone());
        }
        *standby = None;
        let mut others = self.order();
        others.retain(|other| *other != node);
        let deadline = Instant::now() + SWITCH_TIMEOUT;
        let wire = self.dial_round(others, deadline, &Mutex::default()).await?;
        Some(standby.insert(Arc::new(wire)).clone())
    }

    /// A connection to one node, for one call.
    pub(crate) async fn dial(&self, node: NodeId, deadline: Instant) -> Result<Wire, DialError> {
        let Some(address) = self.known.lock().addresses.get(&node).cloned() else {
            return Err(DialError::Unknown(node.0));
        };
        let deadline = deadline.min(Instant::now() + DIAL_TIMEOUT);
        let mut received = self.received.subscribe();
        let mut addresses = vec![address];
        loop {
            let new = self.new_address(node, &received.borrow().1, &addresses);
            addresses.extend(new);
            let is_new = |(_, received): &(Slot, BTreeMap<NodeId, String>)| {
                self.new_address(node, received, &addresses).is_some()
            };
            // If the node has moved, another one may send its new address meanwhile.
            tokio::select! {
                biased;
                dialed = self.dialer.dial(node, &addresses, deadline) => {
                    let wire = dialed?;
                    self.add_addresses(wire.welcome().from, &wire.welcome().addresses);
                    return Ok(wire);
                }
                Ok(_) = received.wait_for(is_new) => {}
            }
        }
    }

    /// The address that a node has sent for another one, unless it is known. A client that is
    /// pinned to a node uses only the given address.
    fn new_address(
        &self,
        node: NodeId,
        received: &BTreeMap<NodeId, String>,
        known: &[String],
    ) -> Option<String> {
        received.get(&node).filter(|new| !self.is_pinned() && !known.contains(new)).cloned()
    }

    /// Adds addresses that a node has sent.
    fn add_addresses(&self, from: Slot, received: &BTreeMap<NodeId, String>) {
        let mut known = self.known.lock();
        for (node, address) in received {
            known.addresses.entry(*node).or_insert_with(|| address.clone());
        }
        self.received.send_if_modified(|(last_from, last)| {
            let is_new = from >= *last_from && last != received;
            if is_new {
                (*last_from, *last) = (from, received.clone());
            }
            is_new
        });
    }

    /// Stores the current leader.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        let mut known = self.known.lock();
        if leader.is_some() && known.leader != leader {
            known.leader = leader;
        }
    }

    /// The leader that a node reported last.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.known.lock().leader
    }

    /// Applies the latest addresses that a node has sent. Nodes that are not in the list were
    /// removed.
    fn apply_addresses(&self) {
        let (from, addresses) = {
            let mut latest = self.dialer.latest_addresses.lock();
            let Some(addresses) = latest.1.take() else { return };
            (latest.0, addresses)
        };
        self.known.lock().addresses.retain(|node, _| addresses.contains_key(node));
        self.add_addresses(from, &addresses);
    }

    /// Avoids a node that could not serve a call.
    pub(crate) fn avoid(&self, node: NodeId) {
        let mut known = self.known.lock();
        if known.leader == Some(node) {
            known.leader = None;
        }
        known.avoided.insert(node, Instant::now());
    }

    /// Stops using the connections to a node for new calls.
    pub(crate) fn leave(&self, node: NodeId) {
        for connection in &self.connections {
            // If it is locked, another call is replacing it.
            if let Ok(mut connection) = connection.try_lock() {
                connection.take_if(|wire| wire.welcome().node == node);
            }
        }
    }

    /// Drops the connections. Each closes when its last call has ended.
    pub(crate) async fn close(&self) {
        for connection in &self.connections {
            *connection.lock().await = None;
        }
        *self.standby.lock().await = None;
    }

    /// The node of an open connection.
    fn connected(&self) -> Option<NodeId> {
        self.connections.iter().find_map(|connection| {
            let connection = connection.try_lock().ok()?;
            connection.as_ref().filter(|wire| wire.is_open()).map(|wire| wire.welcome().node)
        })
    }

    /// The node to switch to from this one, if another one is preferable.
    fn preferred_to(&self, node: NodeId) -> Option<NodeId> {
        if self.via.is_some() {
            return None;
        }
        let known = self.known.lock();
        let usable = |other: &NodeId| *other != node && !known.avoids(*other);
        let leader = known.leader.filter(|leader| known.addresses.contains_key(leader));
        match leader.filter(usable) {
            None if known.avoids(node) => {
                let others: Vec<_> = known.addresses.keys().copied().filter(usable).collect();
                others.get(self.random() % others.len().max(1)).copied()
            }
            leader => leader,
        }
    }

    /// Dials all nodes, starting one after the other, until one answers.
    async fn dial_any(self: &Arc<Self>, deadline: Instant) -> Result<Wire, ClientError> {
        let reasons = Mutex::new(BTreeMap::new());
        let rounds = async {
            let mut delay = ROUND_DELAY;
            loop {
                match self.dial_round(self.order(), deadline, &reasons).await {
                    Some(wire) => return Ok(wire),
                    None if is_permanent(&reasons) => return Err(()),
                    None => {
                        let random = self.random() as u32 % 1000;
                        sleep(delay / 2 + delay / 2000 * random).await;
                        delay = (delay * 2).min(ROUND_DELAY_MAX);
                    }
                }
            }
        };
        if let Ok(Ok(wire)) = timeout_at(deadline, rounds).await {
            self.set_leader(wire.welcome().leader);
            return Ok(wire);
        }
        let reasons = reasons.into_inner();
        Err(self.unreachable(reasons))
    }

    /// Dials these nodes once, in their order.
    async fn dial_round(
        self: &Arc<Self>,
        order: Vec<NodeId>,
        deadline: Instant,
        reasons: &Mutex<BTreeMap<NodeId, DialError>>,
    ) -> Option<Wire> {
        let mut order = order.into_iter();
        let mut dials = JoinSet::new();
        loop {
            if let Some(node) = order.next() {
                let nodes = self.clone();
                dials.spawn(async move { (node, nodes.dial(node, deadline).await) });
            }
            tokio::select! {
                biased;
                joined = dials.join_next() => match joined {
                    None => return None,
                    Some(Ok((_, Ok(wire)))) => return Some(wire),
                    Some(Ok((node, Err(error)))) => {
                        reasons.lock().insert(node, error);
                    }
                    Some(Err(_)) => {}
                },
                () = sleep(DIAL_STAGGER), if order.len() > 0 => {}
            }
        }
    }

    /// The order of dialing: the leader first, then the others from a random one on, and avoided
    /// nodes last.
    fn order(&self) -> Vec<NodeId> {
        if let Some(via) = self.via {
            return vec![via];
        }
        let known = self.known.lock();
        let mut order: Vec<_> = known.addresses.keys().copied().collect();
        let count = order.len().max(1);
        order.rotate_left(self.random() % count);
        order.sort_by_key(|node| (known.avoids(*node), known.leader != Some(*node)));
        order
    }

    /// Distributes clients over the nodes. Without randomness, all clients begin with the first
    /// node.
    fn random(&self) -> usize {
        self.dialer.network.entropy.draw().map_or(0, |random| random as usize)
    }

    fn unreachable(&self, reasons: BTreeMap<NodeId, DialError>) -> ClientError {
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
                total: if self.via.is_some() { 1 } else { self.known.lock().addresses.len() },
                reasons: reasons
                    .into_iter()
                    .map(|(node, error)| (node, error.to_string()))
                    .collect(),
            },
        }
    }
}

/// Whether every node refused a certificate or runs another service, so that a retry cannot
/// succeed.
fn is_permanent(reasons: &Mutex<BTreeMap<NodeId, DialError>>) -> bool {
    let reasons = reasons.lock();
    let is_permanent =
        |error| matches!(error, &DialError::Certificate(_) | &DialError::OtherService { .. });
    !reasons.is_empty() && reasons.values().all(is_permanent)
}

/// Keeps a standby connection open while the client is connected. Programs that end within a second
/// need none.
async fn keep_standby(nodes: Weak<Nodes>) {
    loop {
        let random = nodes.upgrade().map_or(0, |nodes| nodes.random() as u32 % 1000);
        sleep(STANDBY_INTERVAL + STANDBY_INTERVAL / 1000 * random).await;
        let Some(nodes) = nodes.upgrade() else { return };
        if let Some(node) = nodes.connected() {
            nodes.standby(node).await;
        }
    }
}
