//! The requests that are admitted, but not yet proposed, confirmed or relayed.

use std::collections::VecDeque;

use crate::actors::gateway::command_queue::CommandQueue;
use crate::actors::gateway::pending::Pending;

/// The waiting requests, by what they need next.
#[derive(Debug, Default)]
pub(super) struct RequestQueues {
    commands: CommandQueue,
    /// Membership changes. The guard moves them to the commands.
    changes: VecDeque<Pending>,
    /// Reads, and requests for a leadership transfer.
    queries: VecDeque<Pending>,
}

impl RequestQueues {
    /// Adds a request at the end of its queue.
    pub(super) fn push(&mut self, pending: Pending) {
        match pending.call.is_logged() {
            true if pending.needs_guard() => self.changes.push_back(pending),
            true => self.commands.push_back(pending),
            false => self.queries.push_back(pending),
        }
    }

    /// Returns requests to the front of their queues. They keep their order.
    pub(super) fn requeue(&mut self, requests: Vec<Pending>) {
        for pending in requests.into_iter().rev() {
            match pending.call.is_logged() {
                true if pending.needs_guard() => self.changes.push_front(pending),
                true => self.commands.push_front(pending),
                false => self.queries.push_front(pending),
            }
        }
    }

    /// The requests that need a slot.
    pub(super) fn commands(&mut self) -> &mut CommandQueue {
        &mut self.commands
    }

    pub(super) fn first_change(&self) -> Option<&Pending> {
        self.changes.front()
    }

    pub(super) fn take_first_change(&mut self) -> Option<Pending> {
        self.changes.pop_front()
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
        removed.extend(self.remove_queries(selected));
        removed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.changes.is_empty() && self.queries.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.commands.iter().chain(&self.changes).chain(&self.queries)
    }
}

fn remove_from(queue: &mut VecDeque<Pending>, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
    if !queue.iter().any(&selected) {
        return Vec::new();
    }
    let (removed, remaining): (Vec<_>, Vec<_>) = queue.drain(..).partition(selected);
    *queue = remaining.into();
    removed
}
