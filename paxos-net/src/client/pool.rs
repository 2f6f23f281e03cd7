//! The connections of a client: which one a call uses, and which nodes are dialed.
//!
//! Calls go to the leader. While it is unknown or not connected, they go to any node that answers.
//! Dials run in the background, so a distant or unreachable leader does not stop the calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::NodeId;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::client::wire::Wire;
use crate::transport::dial::DialError;

/// After this time without an answer, the next node is dialed in parallel.
const DIAL_STAGGER: Duration = Duration::from_millis(100);
/// The same for a new client that knows no leader. Asking one distant node for it would cost two
/// round trips.
const FIRST_STAGGER: Duration = Duration::from_millis(3);
/// The number of dials that [`FIRST_STAGGER`] applies to.
const FIRST_DIALS_MAX: usize = 7;
/// Delay after the first failed dial of a node. It doubles with each further failure, and half of
/// it is random, so that many clients do not dial an overloaded node at the same moment.
const REDIAL_DELAY: Duration = Duration::from_millis(100);
/// Maximum delay between two dials of a node.
const REDIAL_DELAY_MAX: Duration = Duration::from_secs(1);
/// The first call waits this long for the leader after another node has answered, or one round trip
/// if that is longer.
const LEADER_WAIT: Duration = Duration::from_millis(100);
/// Calls wait this long for a dial before they return to an avoided node, or four round trips.
const SWITCH_WAIT: Duration = Duration::from_millis(500);
/// A node that could not serve a call is avoided for this time, or for four round trips.
const AVOID_TIME: Duration = Duration::from_secs(1);

/// The connections to the nodes, and the dials in progress.
pub(super) struct Pool {
    contacts: BTreeMap<NodeId, Contact>,
    /// The node that got the last call; `None` before the first one.
    current: Option<NodeId>,
    leader: Option<NodeId>,
    /// The node to dial first, until a dial has ended. Each further handshake would cost a
    /// short program milliseconds of processor time.
    likely_leader: Option<NodeId>,
    /// The number of connections to the current node.
    connections: usize,
    /// The number of calls so far. They use those connections in turn.
    calls: usize,
}

/// What a client has of one node.
#[derive(Default)]
struct Contact {
    wires: Vec<Arc<Wire>>,
    dial: Option<Dial>,
    /// The result of the last dial, if it failed.
    failure: Option<DialFailure>,
    avoided_until: Option<Instant>,
}

/// A dial in progress. It ends when it is dropped.
struct Dial {
    began: Instant,
    task: AbortHandle,
}

struct DialFailure {
    error: DialError,
    at: Instant,
    /// The upper limit of the delay before the next dial.
    delay: Duration,
    redial_at: Instant,
}

/// A call that needs a connection.
pub(super) struct Demand {
    pub(super) since: Instant,
    /// From this time on, it takes any connection.
    pub(super) urgent_at: Instant,
    pub(super) round_trip: Duration,
}

/// What such a call does next.
pub(super) enum Choice {
    Use(Arc<Wire>),
    /// Ask again when a dial ends, or at this time.
    Wait(Option<Instant>),
    /// Every node refuses the certificate or runs another service.
    GiveUp,
}

impl Pool {
    pub(super) fn new(connections: usize, likely_leader: Option<NodeId>) -> Self {
        Pool {
            contacts: BTreeMap::new(),
            current: None,
            leader: None,
            likely_leader,
            connections: connections.max(1),
            calls: 0,
        }
    }

    /// The leader that a node reported last.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether no call has used a connection yet.
    pub(super) fn is_new(&self) -> bool {
        self.current.is_none()
    }

    /// A connection to the current node, if there is no reason to look for another one.
    pub(super) fn current_wire(&mut self, is_pinned: bool) -> Option<Arc<Wire>> {
        let node = self.current?;
        let contact = self.contacts.get(&node)?;
        let is_best =
            contact.avoided_until.is_none() && self.leader.is_none_or(|leader| leader == node);
        let wire = contact.wires.get(self.calls % self.connections)?;
        ((is_best || is_pinned) && wire.is_responsive()).then(|| {
            // The turn of a missing connection ends only in `choose`, which dials it.
            self.calls = self.calls.wrapping_add(1);
            wire.clone()
        })
    }

    /// Chooses the best connection to one of `nodes`, and dials the nodes that would be better.
    pub(super) fn choose(
        &mut self,
        mut nodes: Vec<NodeId>,
        demand: &Demand,
        dial: impl Fn(NodeId) -> AbortHandle,
    ) -> Choice {
        let now = Instant::now();
        self.update(&nodes, demand.round_trip);
        // A removed node serves calls until it stops.
        let is_connected = |node: &NodeId| self.ready(*node).is_some();
        nodes.extend(self.current.filter(|node| !nodes.contains(node)).filter(is_connected));
        nodes.sort_by_cached_key(|node| self.rank(*node));
        let best = match nodes[..] {
            [only] => self.contacts[&only].wires.first().map(|wire| (0, wire.clone())),
            _ => nodes.iter().enumerate().find_map(|(at, node)| Some((at, self.ready(*node)?))),
        };
        let Some((place, wire)) = best else {
            // The certificate or the nodes may have changed since earlier calls.
            for contact in self.contacts.values_mut() {
                contact.failure.take_if(|failure| failure.at < demand.since);
            }
            if !nodes.is_empty() && nodes.iter().all(|node| self.contacts[node].refuses()) {
                return Choice::GiveUp;
            }
            return Choice::Wait(self.dial_in_turn(&nodes, &dial));
        };
        let better = &nodes[..place];
        let node = nodes[place];
        let next_dial = self.dial_in_turn(better, &dial);
        let end = self.end_of_wait(better, &wire, demand.round_trip);
        if let Some(end) = end.map(|end| end.min(demand.urgent_at)).filter(|end| now < *end) {
            return Choice::Wait(Some(next_dial.map_or(end, |next| next.min(end))));
        }
        self.current = Some(node);
        self.calls = self.calls.wrapping_add(1);
        let contact = self.contacts.entry(node).or_default();
        if contact.wires.len() < self.connections {
            contact.dial_from(now, || dial(node));
        }
        Choice::Use(wire)
    }

    /// Keeps one connection to a second node, or dials one. Closes those to further nodes.
    pub(super) fn keep_standby(
        &mut self,
        mut nodes: Vec<NodeId>,
        round_trip: Duration,
        dial: impl Fn(NodeId) -> AbortHandle,
    ) {
        self.update(&nodes, round_trip);
        let Some(current) = self.current.filter(|node| self.ready(*node).is_some()) else { return };
        nodes.retain(|node| *node != current);
        nodes.sort_by_cached_key(|node| self.rank(*node));
        match nodes.iter().find(|node| self.ready(**node).is_some()) {
            Some(standby) => {
                for (node, contact) in
                    self.contacts.iter_mut().filter(|(node, _)| **node != current)
                {
                    contact.wires.truncate(usize::from(node == standby));
                }
            }
            None => {
                nodes.sort_by_key(|node| {
                    self.contacts[node].failure.as_ref().map(|failure| failure.at)
                });
                self.dial_in_turn(&nodes, &dial);
            }
        }
    }

    /// A dial has ended. `random` spreads the next one.
    pub(super) fn dialed(&mut self, node: NodeId, result: Result<Wire, DialError>, random: u32) {
        self.likely_leader = None;
        let Some(contact) = self.contacts.get_mut(&node) else { return };
        contact.dial = None;
        let earlier = contact.failure.take();
        match result {
            Ok(wire) => {
                self.leader = self.leader.or(wire.welcome().leader);
                contact.wires.push(Arc::new(wire));
            }
            Err(error) => {
                let delay = earlier
                    .map_or(REDIAL_DELAY, |failure| (2 * failure.delay).min(REDIAL_DELAY_MAX));
                let at = Instant::now();
                let redial_at = at + delay / 2 + delay / 2000 * (random % 1000);
                contact.failure = Some(DialFailure { error, at, delay, redial_at });
            }
        }
    }

    /// A node has named the leader in a response.
    pub(super) fn set_leader(&mut self, leader: NodeId) {
        if self.leader.replace(leader) == Some(leader) || self.current == Some(leader) {
            return;
        }
        // The leader may have restarted since an idle connection was opened. While the current node
        // works, there is time for a new one.
        let current = self.current.and_then(|node| self.contacts.get(&node));
        if current.is_some_and(|current| current.avoided_until.is_none())
            && let Some(contact) = self.contacts.get_mut(&leader)
        {
            contact.wires.retain(|wire| wire.is_silent());
        }
    }

    /// Avoids a node that could not serve a call.
    pub(super) fn avoid(&mut self, node: NodeId, round_trip: Duration) {
        self.leader.take_if(|leader| *leader == node);
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.avoided_until = Some(Instant::now() + AVOID_TIME.max(4 * round_trip));
        }
    }

    /// Why the last dial of a node failed.
    pub(super) fn failure(&self, node: NodeId) -> Option<DialError> {
        Some(self.contacts.get(&node)?.failure.as_ref()?.error.clone())
    }

    /// All connections.
    pub(super) fn wires(&self) -> impl Iterator<Item = &Arc<Wire>> {
        self.contacts.values().flat_map(|contact| &contact.wires)
    }

    /// Ends the dials and drops the connections. Each closes when its last call has ended.
    pub(super) fn clear(&mut self) {
        self.contacts.clear();
    }

    /// Adds new nodes, and removes what has ended.
    fn update(&mut self, nodes: &[NodeId], round_trip: Duration) {
        let now = Instant::now();
        self.contacts.retain(|node, _| nodes.contains(node) || self.current == Some(*node));
        for node in nodes {
            let contact = self.contacts.entry(*node).or_default();
            contact.avoided_until.take_if(|until| *until <= now);
            // The runtime of a dial may have stopped.
            contact.dial.take_if(|dial| dial.task.is_finished());
            let lost = contact.wires.extract_if(.., |wire| !wire.is_open()).count();
            if lost > 0 && [self.current, self.leader].contains(&Some(*node)) {
                self.avoid(*node, round_trip);
            }
        }
    }

    /// The leader comes first, then connected nodes. Avoided nodes come last, and take turns.
    fn rank(&self, node: NodeId) -> impl Ord + use<> {
        let avoided_until = self.contacts[&node].avoided_until;
        let is_ready = self.ready(node).is_some();
        let is_leader = self.leader.or(self.likely_leader) == Some(node);
        (avoided_until, !is_leader, !is_ready, self.current != Some(node))
    }

    fn ready(&self, node: NodeId) -> Option<Arc<Wire>> {
        self.contacts.get(&node)?.wires.iter().find(|wire| wire.is_responsive()).cloned()
    }

    /// Dials the nodes without a connection, one shortly after the other. Returns when the next
    /// dial is due.
    fn dial_in_turn(
        &mut self,
        nodes: &[NodeId],
        dial: &impl Fn(NodeId) -> AbortHandle,
    ) -> Option<Instant> {
        let seeks_leader = self.is_new() && self.likely_leader.is_none();
        let mut turn = Instant::now();
        let mut due = Vec::new();
        for (count, node) in (1..).zip(nodes) {
            let contact = self.contacts.entry(*node).or_default();
            if contact.wires.is_empty() {
                due.extend(contact.dial_from(turn, || dial(*node)));
            }
            if let Some(dial) = &contact.dial {
                let is_first = seeks_leader && contact.failure.is_none() && count < FIRST_DIALS_MAX;
                turn = turn.max(dial.began + if is_first { FIRST_STAGGER } else { DIAL_STAGGER });
            }
        }
        due.into_iter().min()
    }

    /// Until when it pays to wait for one of the `better` nodes instead of using `wire`.
    fn end_of_wait(&self, better: &[NodeId], wire: &Wire, round_trip: Duration) -> Option<Instant> {
        let contacts = better.iter().map(|node| &self.contacts[node]);
        let promising =
            contacts.filter(|contact| contact.failure.is_none() && contact.avoided_until.is_none());
        let began = promising.filter_map(|contact| Some(contact.dial.as_ref()?.began)).max()?;
        if self.is_new() {
            return Some(wire.opened() + LEADER_WAIT.max(wire.round_trip()));
        }
        let is_avoided = self.contacts.get(&wire.welcome().node)?.avoided_until.is_some();
        is_avoided.then(|| began + SWITCH_WAIT.max(4 * round_trip))
    }
}

impl Contact {
    /// Dials the node unless a dial is in progress. If it is too early, returns the right time.
    fn dial_from(&mut self, turn: Instant, dial: impl FnOnce() -> AbortHandle) -> Option<Instant> {
        if self.dial.is_some() {
            return None;
        }
        let now = Instant::now();
        let due = self.failure.as_ref().map_or(turn, |failure| failure.redial_at.max(turn));
        if now < due {
            return Some(due);
        }
        self.dial = Some(Dial { began: now, task: dial() });
        None
    }

    /// Whether another dial cannot succeed.
    fn refuses(&self) -> bool {
        let error = self.failure.as_ref().map(|failure| &failure.error);
        matches!(error, Some(DialError::Certificate(_) | DialError::OtherService { .. }))
    }
}

impl Drop for Dial {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::pending;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_client_dials_further_nodes_only_if_the_likely_leader_is_silent() {
        let mut pool = Pool::new(1, Some(NodeId(3)));
        let since = Instant::now();
        let demand = Demand { since, urgent_at: since + SWITCH_WAIT, round_trip: Duration::ZERO };
        let dialed = RefCell::new(Vec::new());
        let dial = |node: NodeId| {
            dialed.borrow_mut().push(node.0);
            tokio::spawn(pending::<()>()).abort_handle()
        };
        let steps = [(Duration::ZERO, &[3][..]), (FIRST_STAGGER, &[3]), (DIAL_STAGGER, &[3, 1])];
        for (pause, expected) in steps {
            advance(pause).await;
            pool.choose([1, 2, 3].map(NodeId).into(), &demand, dial);
            assert_eq!(*dialed.borrow(), expected);
        }
    }
}
