//! The requests that are admitted, but not yet proposed, confirmed or relayed.

use std::collections::VecDeque;

use paxos_core::Time;

use super::session_pacer::SessionPacer;
use super::tickets::Tickets;
use crate::actors::gateway::command_queue::CommandQueue;
use crate::actors::gateway::pending::{Connection, Pending};
use crate::actors::guard::GuardedChange;

/// The waiting requests, by what they need next.
#[derive(Debug, Default)]
pub(super) struct RequestQueues {
    commands: CommandQueue,
    /// Membership changes. Those that pass the guard move to the commands.
    changes: VecDeque<Pending>,
    /// The key of the change that the guard has seen last, and the ticket for its probe.
    guarded: Option<((Connection, u64), u64)>,
    /// Reads, and requests for a leadership transfer.
    queries: VecDeque<Pending>,
    pacer: SessionPacer,
}

impl RequestQueues {
    /// Adds a request that has just arrived.
    pub(super) fn admit(&mut self, now: Time, pending: Pending) {
        if self.pacer.on_request(now, &pending) {
            self.pacer.hold(pending);
        } else {
            self.push(pending);
        }
    }

    /// A connection has received a session.
    pub(super) fn on_opened(&mut self, connection: Connection) {
        self.pacer.on_opened(connection);
    }

    /// Moves the requests for sessions whose turn has come to the commands.
    pub(super) fn release_paced(&mut self, now: Time) {
        while let Some(due) = self.pacer.take_due(now) {
            for pending in due {
                self.commands.push_back(pending);
            }
        }
    }

    /// Adds a request at the end of its queue.
    pub(super) fn push(&mut self, pending: Pending) {
        if !pending.call.is_logged() {
            self.queries.push_back(pending);
        } else if pending.needs_guard() {
            self.changes.push_back(pending);
        } else {
            self.commands.push_back(pending);
        }
    }

    /// Returns requests to the front of their queues. They keep their order.
    pub(super) fn requeue(&mut self, requests: Vec<Pending>) {
        for pending in requests.into_iter().rev() {
            if !pending.call.is_logged() {
                self.queries.push_front(pending);
            } else if pending.needs_guard() {
                self.changes.push_front(pending);
            } else {
                self.commands.push_front(pending);
            }
        }
    }

    /// The requests that need a slot.
    pub(super) fn commands(&mut self) -> &mut CommandQueue {
        &mut self.commands
    }

    /// The first change. It keeps its ticket for as long as it stays the first.
    pub(super) fn first_change(&mut self, tickets: &mut Tickets) -> Option<GuardedChange> {
        let first = self.changes.front()?;
        let ticket = match self.guarded {
            Some((key, ticket)) if key == first.key() => ticket,
            _ => tickets.take(),
        };
        self.guarded = Some((first.key(), ticket));
        let change = first.change(tickets.origin(ticket))?;
        Some(GuardedChange { ticket, change, deadline: first.deadline })
    }

    pub(super) fn take_first_change(&mut self) -> Option<Pending> {
        self.guarded = None;
        self.changes.pop_front()
    }

    /// All changes have to pass the guard again, with a new probe.
    pub(super) fn void_verdicts(&mut self) {
        self.guarded = None;
        let passed = self.commands.remove(Pending::needs_guard);
        self.requeue(passed);
    }

    pub(super) fn take_changes(&mut self) -> VecDeque<Pending> {
        std::mem::take(&mut self.changes)
    }

    /// Removes the matching requests among those that need no slot.
    pub(super) fn remove_queries(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        remove_from(&mut self.queries, selected)
    }

    /// Removes all requests that match.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let mut removed = self.commands.remove(&selected);
        removed.extend(remove_from(&mut self.changes, &selected));
        removed.extend(self.pacer.remove(&selected));
        removed.extend(self.remove_queries(selected));
        removed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.commands.iter().chain(&self.changes).chain(&self.queries).chain(self.pacer.iter())
    }
}

fn remove_from(queue: &mut VecDeque<Pending>, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
    if !queue.iter().any(&selected) {
        return Vec::new();
    }
    // Usually all reads leave together. They then take the memory of the queue with them.
    if queue.iter().all(&selected) {
        return std::mem::replace(queue, VecDeque::with_capacity(queue.len())).into();
    }
    let (removed, remaining): (Vec<_>, Vec<_>) = queue.drain(..).partition(selected);
    *queue = remaining.into();
    removed
}
