//! Requests that are relayed to the gateway of the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{NodeId, Time};
use paxos_net::internal::{Call, Forwarded, Relay, Response};
use paxos_net::protocol::Refused;

use crate::actors::gateway::pending::Pending;

/// A relay that the leader's gateway did not accept is retried after this time.
const RELAY_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A relay without a response is repeated after this time, with the same id.
const RELAY_TIMEOUT: Duration = Duration::from_secs(1);

/// A large command often waits longer at the leader.
const LARGE_RELAY_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of a relay in bytes. A larger request gets its own relay.
const RELAY_BYTES: usize = 256 << 10;

/// The relayed requests without a response.
#[derive(Debug, Default)]
pub(super) struct Relays {
    /// The requests, by the id that this gateway gave them.
    in_flight: BTreeMap<u64, Relayed>,
    paused_until: Time,
    /// The time that the round trips allow for a response.
    answer_time: Duration,
    /// Relays of this age have not reached the leader yet.
    lag: Duration,
    /// The lowest id with a response since the last search for overdue relays.
    answered: Option<u64>,
}

#[derive(Debug)]
struct Relayed {
    to: NodeId,
    sent: Time,
    /// The start of its timeout.
    since: Time,
    pending: Pending,
}

impl Relays {
    pub(super) fn set_delays(&mut self, answer_time: Duration, lag: Duration) {
        self.answer_time = answer_time;
        self.lag = lag;
    }

    /// After this time without a response, a small request or its response is probably lost.
    pub(super) fn timeout(&self) -> Duration {
        RELAY_TIMEOUT.max(self.answer_time) + self.lag
    }

    /// Adds a request. Returns it in the form in which it is sent.
    pub(super) fn add(&mut self, now: Time, id: u64, to: NodeId, pending: Pending) -> Forwarded {
        let forwarded = pending.forward(id, now);
        self.in_flight.insert(id, Relayed { to, sent: now, since: now, pending });
        forwarded
    }

    /// Delays the next relay, because the link or the leader did not accept the last one.
    pub(super) fn pause(&mut self, now: Time) {
        self.paused_until = now.after(RELAY_RETRY_DELAY);
    }

    pub(super) fn is_paused(&self, now: Time) -> bool {
        now < self.paused_until
    }

    /// The size of the large commands in bytes.
    pub(super) fn large_bytes(&self) -> usize {
        self.iter()
            .filter(|pending| pending.is_large_command())
            .map(|pending| pending.call.size())
            .sum()
    }

    /// When a request was first relayed, if it is a large command.
    pub(super) fn large_sent_at(&self, id: u64) -> Option<Time> {
        self.in_flight
            .get(&id)
            .filter(|relay| relay.pending.is_large_command())
            .map(|relay| relay.sent)
    }

    /// Returns the relays to repeat, with their receivers: a relay or its response may be lost.
    pub(super) fn repeat_overdue(&mut self, now: Time) -> Vec<(NodeId, Relay)> {
        let mut repeated = Vec::new();
        let small = self.timeout();
        let large = small.max(LARGE_RELAY_TIMEOUT + self.lag);
        let answered = self.answered.take();
        for (id, Relayed { to, since, pending, .. }) in &mut self.in_flight {
            // While the leader answers earlier requests, this one probably waits behind them.
            if answered.is_some_and(|earlier| earlier < *id) {
                *since = now;
            }
            let timeout = if pending.is_large_command() { large } else { small };
            if since.after(timeout) <= now {
                *since = now;
                pending.may_be_logged = true;
                repeated.push((*to, Relay::Requests(vec![pending.forward(*id, now)])));
            }
        }
        repeated
    }

    /// Takes a request that has a response.
    pub(super) fn take_answered(&mut self, id: u64) -> Option<Pending> {
        let pending = self.take(id)?;
        self.answered = Some(self.answered.map_or(id, |lowest| lowest.min(id)));
        Some(pending)
    }

    /// Takes a request, such as one that could not be sent.
    pub(super) fn take(&mut self, id: u64) -> Option<Pending> {
        self.in_flight.remove(&id).map(|relayed| relayed.pending)
    }

    /// Takes the requests that were sent to a matching node. They may have been logged.
    pub(super) fn take_sent_to(&mut self, is_lost: impl Fn(NodeId) -> bool) -> Vec<Pending> {
        self.abandon(|relayed| is_lost(relayed.to))
    }

    /// Takes the queries that were sent to this node.
    pub(super) fn take_queries_at(&mut self, node: NodeId) -> Vec<Pending> {
        self.abandon(|relayed| {
            relayed.to == node && matches!(relayed.pending.call, Call::Query { .. })
        })
    }

    /// Removes all requests that match. They may have been logged.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        self.abandon(|relayed| selected(&relayed.pending))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.in_flight.values().map(|relayed| &relayed.pending)
    }

    fn abandon(&mut self, selected: impl Fn(&Relayed) -> bool) -> Vec<Pending> {
        let removed = self.in_flight.extract_if(.., |_, relayed| selected(relayed));
        removed.map(|(_, relayed)| relayed.pending.possibly_logged()).collect()
    }
}

/// Collects requests into relays of limited size.
#[derive(Debug, Default)]
pub(super) struct RelayBuilder {
    requests: Vec<Forwarded>,
    bytes: usize,
}

impl RelayBuilder {
    /// Adds a request. If it starts a new relay, returns the previous one.
    pub(super) fn push(&mut self, forwarded: Forwarded) -> Option<Relay> {
        let size = forwarded.request.call.size();
        let full = if self.bytes + size > RELAY_BYTES { self.take() } else { None };
        self.requests.push(forwarded);
        self.bytes += size;
        full
    }

    /// Takes the current relay, unless it is empty.
    pub(super) fn take(&mut self) -> Option<Relay> {
        let requests = std::mem::take(self).requests;
        (!requests.is_empty()).then_some(Relay::Requests(requests))
    }
}

/// Whether a request is relayed again after this response of the leader's gateway.
pub(super) fn should_retry(now: Time, pending: &Pending, response: &Response) -> bool {
    // A large command is too expensive to relay it again and again.
    matches!(response, Response::Refused(Refused::Busy | Refused::Unavailable(_)))
        && !pending.is_large_command()
        && pending.deadline > now.after(RELAY_RETRY_DELAY)
}
