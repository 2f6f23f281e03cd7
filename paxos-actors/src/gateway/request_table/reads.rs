//! Reads: how linearizable and lease reads are confirmed, and how old stale reads are.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::{LocalMessage, NodeId, ReadLevel, Rejection, Slot, Time};
use paxos_net::protocol::{
    Call, ClientRequest, ClientResponse, Forwarded, Refused, Relay, Response,
};

use super::relays::{RELAY_RETRY_DELAY, RELAY_TIMEOUT};
use super::{GatewayAction, RequestTable};
use crate::gateway::pending::{Pending, Source};
use crate::runtime::messages::QueryRequest;

/// Minimum time between two questions to the leader about its latest slot. They are asked while
/// stale reads arrive.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout of a request for a read index at the leader's gateway.
const INDEX_TIMEOUT_MS: u64 = 5_000;

/// Reads that share one confirmation.
#[derive(Debug)]
pub(super) struct Reads {
    /// The level that they need.
    level: ReadLevel,
    /// The node that was asked for a read index. `None`: this node leads, or the index is known.
    pub(super) asked_node: Option<NodeId>,
    asked: Time,
    /// The level that is confirmed so far.
    confirmed: ReadLevel,
    pub(super) pending: Vec<Option<Pending>>,
}

/// Determines when this node was up to date, from the slots that leaders named and the times when
/// they were asked.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    known: Vec<(Slot, Time)>,
    /// The ticket of the latest question about the leader's progress, and when it was asked.
    question: Option<(u64, Time)>,
}

impl Freshness {
    fn record(&mut self, slot: Slot, asked: Time) {
        let full = self.known.len() >= KNOWN_MAX;
        match self.known.last_mut() {
            Some((last, newest)) if *last == slot => *newest = asked.max(*newest),
            // The older entries stay: a lagging node reaches their slots first.
            Some(last) if full => *last = (slot, asked),
            _ => self.known.push((slot, asked)),
        }
    }

    /// Every slot below `next` is applied. Removes the entries of these slots, except the newest
    /// one.
    pub(super) fn applied(&mut self, next: Slot) {
        let newest = self.up_to_date_at(next);
        self.known.retain(|(needed, asked)| *needed > next || Some(*asked) == newest);
    }

    /// The latest time at which a state with every slot below `next` applied was certainly up to
    /// date.
    fn up_to_date_at(&self, next: Slot) -> Option<Time> {
        let reached = self.known.iter().filter(|(needed, _)| *needed <= next);
        reached.map(|(_, asked)| *asked).max()
    }
}

/// Maximum number of entries for slots that are not applied yet.
const KNOWN_MAX: usize = 64;

/// The read level that a request needs.
fn level(pending: &Pending) -> Option<ReadLevel> {
    match pending.call {
        Call::ReadIndex { level } | Call::Query { level, .. } => Some(level),
        _ => None,
    }
}

impl RequestTable {
    /// Reads the local state once every slot below `next` is applied.
    pub(super) fn read_local(&mut self, next: Slot, pending: Pending) {
        let (ticket, asked) = (self.next_ticket(), Time(0));
        let pending = vec![Some(pending)];
        let (level, confirmed) = (ReadLevel::Stale, ReadLevel::Stale);
        let reads = Reads { level, asked_node: None, asked, confirmed, pending };
        self.reads.insert(ticket, reads);
        self.query_state(ticket, next);
    }

    /// Lets the roles of this node, which leads, confirm the waiting reads.
    pub(super) fn read(&mut self, now: Time) {
        for level in [ReadLevel::Linearizable, ReadLevel::Lease] {
            if let Some(ticket) = self.group_reads(now, level, None) {
                self.actions.push(GatewayAction::Send(LocalMessage::Read { ticket, level }));
            }
        }
    }

    /// Lets the leader's gateway confirm the waiting reads. Requests of peers are refused;
    /// otherwise, two gateways that each take the other for the leader would relay them back and
    /// forth.
    pub(super) fn read_via_leader(&mut self, now: Time, leader: NodeId) {
        let queries = std::mem::take(&mut self.queries);
        for pending in queries {
            match pending.source {
                Source::Peer(_) => self.finish(pending, Response::Refused(Refused::Busy)),
                Source::Client(_) => self.queries.push_back(pending),
            }
        }
        for level in [ReadLevel::Linearizable, ReadLevel::Lease] {
            if let Some(ticket) = self.group_reads(now, level, Some(leader)) {
                self.request_read_index(ticket, level, leader);
            }
        }
    }

    /// Groups the waiting reads of one level, so that one confirmation serves all of them.
    fn group_reads(
        &mut self,
        now: Time,
        wanted: ReadLevel,
        asked_node: Option<NodeId>,
    ) -> Option<u64> {
        let waits = self.queries.iter().any(|pending| level(pending) == Some(wanted));
        let confirming = self.confirming.get(&wanted).copied().unwrap_or_default();
        if !waits || confirming >= self.options.reads_in_flight {
            return None;
        }
        let queries = self.queries.drain(..);
        let (pending, others): (Vec<_>, Vec<_>) =
            queries.partition(|pending| level(pending) == Some(wanted));
        self.queries = others.into();
        self.confirming.insert(wanted, confirming + 1);
        let ticket = self.next_ticket();
        let pending = pending.into_iter().map(Some).collect();
        let confirmed = ReadLevel::Stale;
        let reads = Reads { level: wanted, asked_node, asked: now, confirmed, pending };
        self.reads.insert(ticket, reads);
        Some(ticket)
    }

    fn request_read_index(&mut self, id: u64, level: ReadLevel, leader: NodeId) {
        let call = Call::ReadIndex { level };
        let request = ClientRequest { id, timeout_ms: INDEX_TIMEOUT_MS, call };
        let forwarded =
            Forwarded { identity: format!("peer/{}", self.me.0), connection: 0, request };
        self.actions.push(GatewayAction::Relay(leader, Relay::Requests(vec![forwarded])));
    }

    /// Asks the leader for its latest slot, unless this was done recently. The answer shows how old
    /// the state of this node is.
    pub fn ask_progress(&mut self, now: Time) {
        let lately = |(_, asked): (u64, Time)| now < asked.after(PROGRESS_INTERVAL);
        let Some(leader) = self.leader else { return };
        if self.freshness.question.is_some_and(lately) {
            return;
        }
        let ticket = self.next_ticket();
        self.freshness.question = Some((ticket, now));
        if leader == self.me {
            let level = ReadLevel::Lease;
            self.actions.push(GatewayAction::Send(LocalMessage::Read { ticket, level }));
        } else {
            self.request_read_index(ticket, ReadLevel::Lease, leader);
        }
    }

    /// Reads are confirmed: a state that has applied every slot below `next` contains everything
    /// that was acknowledged before the question was asked.
    pub(super) fn confirm_reads(&mut self, ticket: u64, next: Slot, level: ReadLevel) {
        if let Some((_, asked)) = self.freshness.question.filter(|(own, _)| *own == ticket) {
            return self.freshness.record(next, asked);
        }
        let Some(reads) = self.reads.get_mut(&ticket) else { return };
        reads.asked_node = None;
        reads.confirmed = level;
        let asked = reads.asked;
        let is_index = |pending: &mut Pending| matches!(pending.call, Call::ReadIndex { .. });
        let index_requests: Vec<_> =
            reads.pending.iter_mut().filter_map(|pending| pending.take_if(is_index)).collect();
        let all_answered = reads.pending.iter().all(Option::is_none);
        self.freshness.record(next, asked);
        for pending in index_requests {
            self.finish(pending, Response::Index { next, level });
        }
        match all_answered {
            true => drop(self.take_reads(ticket)),
            false => self.query_state(ticket, next),
        }
    }

    /// The leader's gateway has answered or refused a request for a read index.
    pub(super) fn on_read_index(&mut self, now: Time, response: ClientResponse) {
        if let Response::Index { next, level } = response.response {
            self.confirm_reads(response.id, next, level);
        } else if self.reads.get(&response.id).is_some_and(|reads| reads.asked_node.is_some()) {
            self.relay_after = now.after(RELAY_RETRY_DELAY);
            self.requeue_reads(response.id);
        }
    }

    /// The tickets of the reads that wait for a read index from a matching node.
    pub(super) fn reads_sent_to(&self, is_lost: impl Fn(NodeId) -> bool) -> Vec<u64> {
        let lost = |reads: &Reads| reads.asked_node.is_some_and(&is_lost);
        self.reads
            .iter()
            .rev()
            .filter(|(_, reads)| lost(reads))
            .map(|(ticket, _)| *ticket)
            .collect()
    }

    /// Repeats requests for a read index that have no response. Each repetition has a new ticket,
    /// so that a late response to the old request is ignored.
    pub(super) fn repeat_read_indexes(&mut self, now: Time) {
        let late =
            |reads: &Reads| reads.asked_node.is_some() && reads.asked.after(RELAY_TIMEOUT) <= now;
        let late: Vec<_> =
            self.reads.iter().rev().filter(|(_, it)| late(it)).map(|(ticket, _)| *ticket).collect();
        late.into_iter().for_each(|ticket| self.requeue_reads(ticket));
    }

    pub(super) fn requeue_reads(&mut self, ticket: u64) {
        let Some(reads) = self.take_reads(ticket) else { return };
        reads.pending.into_iter().rev().flatten().for_each(|pending| self.requeue(pending));
    }

    fn query_state(&mut self, ticket: u64, next: Slot) {
        let Some(reads) = self.reads.get(&ticket) else { return };
        let until = reads.pending.iter().flatten().map(|pending| pending.deadline).max();
        let query = |pending: &Option<Pending>| match pending.as_ref().map(|pending| &pending.call)
        {
            Some(Call::Query { query, .. }) => query.clone(),
            Some(_) | None => Bytes::new(),
        };
        let queries = reads.pending.iter().map(query).collect();
        let until = until.unwrap_or_default();
        self.actions.push(GatewayAction::Query(QueryRequest { ticket, next, until, queries }));
    }

    fn take_reads(&mut self, ticket: u64) -> Option<Reads> {
        let reads = self.reads.remove(&ticket)?;
        if let Some(confirming) = self.confirming.get_mut(&reads.level) {
            *confirming -= 1;
        }
        Some(reads)
    }

    /// Removes groups of reads that have no waiting request left.
    pub(super) fn remove_idle_reads(&mut self) {
        let idle = |reads: &Reads| reads.pending.iter().all(Option::is_none);
        let idle: Vec<_> =
            self.reads.iter().filter(|(_, reads)| idle(reads)).map(|(ticket, _)| *ticket).collect();
        idle.into_iter().for_each(|ticket| drop(self.take_reads(ticket)));
    }

    /// The state machine has started to answer the reads of this ticket.
    pub fn answering(&mut self, ticket: u64) {
        self.answering = ticket;
    }

    /// The queue of the state machine is full, so the queries of this ticket are refused.
    pub fn queries_refused(&mut self, ticket: u64) {
        let reads = self.take_reads(ticket).into_iter().flat_map(|reads| reads.pending).flatten();
        reads.for_each(|pending| self.finish(pending, Response::Refused(Refused::Busy)));
    }

    /// Handles answers of the state machine: all answers of a ticket, or the next ones, in order.
    pub fn answered(
        &mut self,
        now: Time,
        ticket: u64,
        next: Slot,
        answers: Vec<Result<Bytes, Rejection>>,
    ) {
        let Some(reads) = self.reads.get_mut(&ticket) else { return };
        let (count, level) = (answers.len().min(reads.pending.len()), reads.confirmed);
        let answered: Vec<_> = reads.pending.drain(..count).collect();
        if reads.pending.is_empty() {
            self.take_reads(ticket);
        }
        // Rounded up, so that the state never appears newer than it is.
        let age = |asked| now.since(asked).as_micros().div_ceil(1000) as u64;
        let up_to_date = self.freshness.up_to_date_at(next);
        let behind_ms = up_to_date.filter(|_| level == ReadLevel::Stale).map(age);
        for (pending, answer) in answered.into_iter().zip(answers) {
            let Some(pending) = pending else { continue };
            let response = match answer {
                Ok(answer) => Response::Answer { answer, level, next, behind_ms },
                Err(rejection) => Response::Refused(Refused::Rejected(rejection)),
            };
            self.finish(pending, response);
        }
        self.unsent = Some(now);
    }
}
