//! Slows the connections that open sessions and do not use them, while other clients are active.
//!
//! The fair queue cannot do that. Such requests hardly fill the log, but their packets take the
//! processor time of the node.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use paxos_core::Time;
use paxos_core::internal::Operation;
use paxos_net::internal::Call;

use crate::actors::gateway::pending::{AdmissionKind, Connection, Pending};

/// A connection is paced after it has received this many sessions in a row without using one.
const UNUSED_MAX: u32 = 16;

/// The time between the turns of two paced connections.
const TURN_INTERVAL: Duration = Duration::from_millis(2);

/// Missed turns are taken up to this much later, because the gateway has no timer for each one.
const TURN_DELAY_MAX: Duration = Duration::from_millis(20);

/// Clients count as active for this long after a command or a query.
const ACTIVE_TIME: Duration = Duration::from_millis(100);

/// Sessions are counted for this many connections. The oldest one is dropped first.
const CONNECTIONS_MAX: usize = 16_384;

/// Delays the requests for sessions of paced connections.
///
/// A turn releases all requests of one connection. They share their packets, and a client that
/// starts with thousands of sessions needs only a few turns.
#[derive(Debug, Default)]
pub(super) struct SessionPacer {
    unused: BTreeMap<Connection, u32>,
    held: BTreeMap<Connection, Vec<Pending>>,
    /// The keys of `held`, in the order of their turns.
    turns: VecDeque<Connection>,
    next_turn: Time,
    active_until: Time,
}

impl SessionPacer {
    /// Observes a new request. Returns whether it has to wait for a turn.
    pub(super) fn on_request(&mut self, now: Time, pending: &Pending) -> bool {
        match pending.call {
            Call::Operate(Operation::Open) => {
                let unused = self.unused.get(&pending.connection).copied().unwrap_or_default();
                return unused >= UNUSED_MAX && now < self.active_until;
            }
            Call::Operate(Operation::Run { sequence: 1, .. }) => {
                self.unused.remove(&pending.connection);
            }
            Call::Operate(Operation::Run { .. } | Operation::RunOnce { .. })
            | Call::Query { .. } => {}
            _ => return false,
        }
        self.active_until = now.after(ACTIVE_TIME);
        false
    }

    /// A connection has received a session.
    pub(super) fn on_opened(&mut self, connection: Connection) {
        let unused = self.unused.entry(connection).or_default();
        *unused = unused.saturating_add(1);
        if self.unused.len() > CONNECTIONS_MAX {
            self.unused.pop_first();
        }
    }

    pub(super) fn hold(&mut self, pending: Pending) {
        let held = self.held.entry(pending.connection).or_default();
        if held.is_empty() {
            self.turns.push_back(pending.connection);
        }
        held.push(Pending { admission: AdmissionKind::Paced, ..pending });
    }

    /// Takes the requests of the next connection, if its turn has come.
    pub(super) fn take_due(&mut self, now: Time) -> Option<Vec<Pending>> {
        let is_active = now < self.active_until;
        let connection = self.turns.pop_front_if(|_| !is_active || self.next_turn <= now)?;
        let is_on_schedule = is_active && now.since(self.next_turn) <= TURN_DELAY_MAX;
        self.next_turn = if is_on_schedule { self.next_turn } else { now }.after(TURN_INTERVAL);
        self.held.remove(&connection)
    }

    /// Removes all requests that match.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let mut removed = Vec::new();
        self.held.retain(|_, held| {
            removed.extend(held.extract_if(.., |pending| selected(pending)));
            !held.is_empty()
        });
        self.turns.retain(|connection| self.held.contains_key(connection));
        removed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.held.values().flatten()
    }
}
