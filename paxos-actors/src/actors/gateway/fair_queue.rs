//! The queue of commands, which shares the log fairly between clients.
//!
//! It shares by bytes, between identities and between their connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::pending::{Connection, Pending};

/// The cost of a command in addition to its size.
const COMMAND_COST: u64 = 256;

/// Commands that wait to be proposed.
///
/// The next command comes from the identity that has used the fewest bytes so far, and there from
/// the connection that has used the fewest. So small commands pass the large ones of other clients,
/// and more connections give no larger share.
///
/// This is fair queueing (Demers, Keshav and Shenker, SIGCOMM 1989), once for identities and once
/// for connections.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    /// Commands that come first, because they were taken from the queue before.
    returned: VecDeque<Pending>,
    turns: Turns<Arc<str>>,
    identities: BTreeMap<Arc<str>, Connections>,
    /// Commands without a turn, in the order of their arrival. They need none if one batch takes
    /// them all.
    arrived: Vec<Pending>,
}

/// The connections of one identity.
#[derive(Debug, Default)]
struct Connections {
    turns: Turns<Connection>,
    commands: BTreeMap<Connection, VecDeque<Pending>>,
}

/// The order in which identities, or the connections of an identity, are served.
#[derive(Debug)]
struct Turns<K> {
    /// Members with waiting commands, by the bytes that they have used and then by arrival.
    waiting: BTreeSet<(u64, u64, K)>,
    /// The bytes used by members without waiting commands, if they are more than `now`.
    idle: BTreeMap<K, u64>,
    /// The bytes that the last served member had used before. A member that begins to wait counts
    /// from here, so that a pause gives no advantage.
    now: u64,
    arrivals: u64,
    /// `idle` is cleaned when it reaches this size.
    idle_max: usize,
}

impl<K> Default for Turns<K> {
    fn default() -> Self {
        Turns {
            waiting: BTreeSet::new(),
            idle: BTreeMap::new(),
            now: 0,
            arrivals: 0,
            idle_max: IDLE_MIN,
        }
    }
}

impl<K: Ord + Clone> Turns<K> {
    /// Adds a member that begins to wait.
    fn join(&mut self, key: K) {
        let used = self.idle.remove(&key).unwrap_or_default().max(self.now);
        self.arrivals += 1;
        self.waiting.insert((used, self.arrivals, key));
    }

    /// The member to serve next.
    fn next(&self) -> Option<&K> {
        self.waiting.first().map(|(.., key)| key)
    }

    /// Charges the next member for a command. `waits` says whether it has more commands.
    fn charge(&mut self, cost: u64, waits: bool) {
        let Some((used, _, key)) = self.waiting.pop_first() else { return };
        self.now = used;
        if waits {
            self.arrivals += 1;
            self.waiting.insert((used + cost, self.arrivals, key));
        } else if !self.waiting.is_empty() {
            self.idle.insert(key, used + cost);
        }
        self.clean();
    }

    /// Removes idle members that have not used more than `now`. This takes constant time on
    /// average.
    fn clean(&mut self) {
        if self.waiting.is_empty() {
            self.idle.clear();
        } else if self.idle.len() >= self.idle_max {
            let now = self.now;
            self.idle.retain(|_, used| *used > now);
            self.idle_max = 2 * self.idle.len() + IDLE_MIN;
        }
    }

    /// Makes all members idle that do not wait any more.
    fn retain(&mut self, waits: impl Fn(&K) -> bool) {
        for (used, _, key) in self.waiting.extract_if(.., |(.., key)| !waits(key)) {
            self.idle.insert(key, used);
        }
        self.clean();
    }
}

/// The table of idle members is cleaned only above this size.
const IDLE_MIN: usize = 64;

impl FairQueue {
    /// Adds a command.
    pub(super) fn push_back(&mut self, pending: Pending) {
        self.arrived.push(pending);
    }

    /// Takes all commands in the order of their arrival, if none has a turn yet and each one
    /// `fits`. The commands of a connection then stay together, and so do their responses.
    pub(super) fn take_all(&mut self, fits: impl FnMut(&Pending) -> bool) -> Option<Vec<Pending>> {
        let is_all = self.returned.is_empty() && self.identities.is_empty();
        (is_all && self.arrived.iter().all(fits)).then(|| {
            let next = Vec::with_capacity(self.arrived.len());
            std::mem::replace(&mut self.arrived, next)
        })
    }

    /// Returns a command to the front of the queue.
    pub(super) fn push_front(&mut self, pending: Pending) {
        self.returned.push_front(pending);
    }

    /// The next command.
    pub(super) fn front(&mut self) -> Option<&Pending> {
        self.assign_turns();
        self.returned.front().or_else(|| {
            let connections = self.identities.get(self.turns.next()?)?;
            connections.commands.get(connections.turns.next()?)?.front()
        })
    }

    /// Removes the next command.
    pub(super) fn pop_front(&mut self) -> Option<Pending> {
        self.assign_turns();
        if let Some(pending) = self.returned.pop_front() {
            return Some(pending);
        }
        let identity = self.turns.next()?.clone();
        let connections = self.identities.get_mut(&identity)?;
        let connection = *connections.turns.next()?;
        let commands = connections.commands.get_mut(&connection)?;
        let pending = commands.pop_front()?;
        let cost = pending.call.size() as u64 + COMMAND_COST;
        let waits = !commands.is_empty();
        if !waits {
            connections.commands.remove(&connection);
        }
        connections.turns.charge(cost, waits);
        let waits = !connections.commands.is_empty();
        if !waits {
            self.identities.remove(&identity);
        }
        self.turns.charge(cost, waits);
        Some(pending)
    }

    /// Removes all commands that match. Those of one connection stay in order.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let mut removed = Vec::new();
        let mut keep_others = |commands: &mut VecDeque<Pending>| {
            let (selected, others): (Vec<_>, Vec<_>) = commands.drain(..).partition(&selected);
            removed.extend(selected);
            *commands = others.into();
            !commands.is_empty()
        };
        keep_others(&mut self.returned);
        self.identities.retain(|_, Connections { turns, commands }| {
            commands.retain(|_, commands| keep_others(commands));
            turns.retain(|connection| commands.contains_key(connection));
            !commands.is_empty()
        });
        self.turns.retain(|identity| self.identities.contains_key(identity));
        removed.extend(self.arrived.extract_if(.., |pending| selected(pending)));
        removed
    }

    /// Whether there are no commands.
    pub(super) fn is_empty(&self) -> bool {
        self.returned.is_empty() && self.identities.is_empty() && self.arrived.is_empty()
    }

    /// All commands, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        let identities = self.identities.values();
        let commands = identities.flat_map(|connections| connections.commands.values().flatten());
        self.returned.iter().chain(commands).chain(&self.arrived)
    }

    fn assign_turns(&mut self) {
        for pending in std::mem::take(&mut self.arrived) {
            self.assign_turn(pending);
        }
    }

    fn assign_turn(&mut self, pending: Pending) {
        let connections = self.identities.entry(pending.identity.clone()).or_default();
        if connections.commands.is_empty() {
            self.turns.join(pending.identity.clone());
        }
        let commands = connections.commands.entry(pending.connection).or_default();
        if commands.is_empty() {
            connections.turns.join(pending.connection);
        }
        commands.push_back(pending);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use paxos_core::internal::Operation;
    use paxos_core::{NodeId, SessionId, Time};
    use paxos_net::internal::Call;

    use crate::actors::gateway::pending::{AdmissionKind, Source};

    /// A command of an identity over one of its connections.
    fn command(id: u64, identity: &str, connection: u64, size: usize) -> Pending {
        let session = SessionId(1);
        let command = Bytes::from(vec![0; size]);
        Pending {
            source: Source::Peer(NodeId(1)),
            connection: Connection::Direct(connection),
            id,
            identity: identity.into(),
            call: Call::Operate(Operation::Run { session, sequence: 1, command }),
            deadline: Time(0),
            admission: AdmissionKind::Ordinary,
            may_be_logged: false,
            stays_local: false,
            is_checked: false,
        }
    }

    fn order(queue: &mut FairQueue) -> Vec<u64> {
        let order = std::iter::from_fn(|| queue.pop_front()).map(|pending| pending.id).collect();
        assert!(queue.is_empty() && queue.turns.waiting.is_empty() && queue.turns.idle.is_empty());
        order
    }

    #[test]
    fn small_commands_pass_large_ones_of_other_clients() {
        for identity in ["client/ada", "client/eve"] {
            let mut queue = FairQueue::default();
            (0..5).for_each(|id| queue.push_back(command(id, "client/eve", 1, 1 << 20)));
            (10..15).for_each(|id| queue.push_back(command(id, identity, 2, 100)));
            assert_eq!(order(&mut queue), [0, 10, 11, 12, 13, 14, 1, 2, 3, 4]);
        }
    }

    #[test]
    fn more_connections_give_no_larger_share() {
        let mut queue = FairQueue::default();
        for connection in 1..=4 {
            (0..5).for_each(|_| queue.push_back(command(connection, "client/eve", connection, 9)));
        }
        (0..3).for_each(|_| queue.push_back(command(100, "client/ada", 9, 9)));
        assert_eq!(order(&mut queue)[..7], [1, 100, 2, 100, 3, 100, 4]);
    }

    #[test]
    fn a_pause_gives_no_advantage_and_does_not_forget_a_large_command() {
        let mut queue = FairQueue::default();
        queue.push_back(command(1, "client/eve", 1, 1 << 20));
        (2..5).for_each(|id| queue.push_back(command(id, "client/ada", 2, 9)));
        assert_eq!(queue.pop_front().unwrap().id, 1);
        queue.push_back(command(9, "client/eve", 1, 9));
        assert_eq!(order(&mut queue), [2, 3, 4, 9]);
    }

    #[test]
    fn returned_commands_keep_their_order_at_the_front() {
        let mut queue = FairQueue::default();
        (0..4).for_each(|id| queue.push_back(command(id, "client/ada", id % 2, 9)));
        let first = [queue.pop_front().unwrap(), queue.pop_front().unwrap()];
        first.into_iter().rev().for_each(|pending| queue.push_front(pending));
        assert_eq!(queue.front().map(|pending| pending.id), Some(0));
        let removed: Vec<_> =
            queue.remove(|pending| pending.id == 1).iter().map(|pending| pending.id).collect();
        assert_eq!((removed, order(&mut queue)), (vec![1], vec![0, 2, 3]));
    }

    #[test]
    fn a_removed_command_does_not_cancel_the_charge_for_earlier_ones() {
        let mut queue = FairQueue::default();
        (1..=2).for_each(|id| queue.push_back(command(id, "client/eve", 1, 1 << 20)));
        (3..=5).for_each(|id| queue.push_back(command(id, "client/ada", 2, 9)));
        assert_eq!(queue.pop_front().unwrap().id, 1);
        queue.remove(|pending| pending.id == 2);
        queue.push_back(command(6, "client/eve", 1, 9));
        assert_eq!(order(&mut queue), [3, 4, 5, 6]);
    }

    #[test]
    fn nothing_remains_of_removed_commands() {
        let mut queue = FairQueue::default();
        (0..9).for_each(|id| queue.push_back(command(id, "client/ada", id % 2, 9)));
        assert_eq!(queue.remove(|_| true).len(), 9);
        assert!(queue.is_empty() && queue.turns.waiting.is_empty() && queue.front().is_none());
    }
}
