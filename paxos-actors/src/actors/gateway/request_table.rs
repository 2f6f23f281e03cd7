//! The requests that wait at a gateway. Pure, like a role: time is an argument.
//!
//! A request that passes the `screening` and is within the `quota` waits in the `queues`. Once a
//! leader is known, it moves to one of `batches`, `reads`, `relays` and `transfers`. It leaves that
//! part with its response, or returns to the queues. A membership change or a transfer first waits
//! for a verdict of the [guard](crate::actors::guard). During a snapshot, the `detour` moves the
//! reads of a follower to the `relays`.
//!
//! Each part has its own fields and rules. The table only moves requests between the parts, and
//! ensures that each request gets exactly one response.

mod actions;
mod batch_delay;
mod batches;
mod condition;
mod detour;
mod freshness;
mod leader_view;
mod overflow;
mod proposals;
mod queues;
mod quota;
mod reads;
mod relays;
mod screening;
mod session_pacer;
mod tickets;
mod transfers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Outcome, Paths};
use paxos_core::{Effect, LeaderChange, LocalMessage, NodeId, ReadLevel, Rejection, Slot, Time};
use paxos_net::internal::{
    Call, Caller, ClientRequest, ClientResponse, Forwarded, Relay, Response,
};
use paxos_net::protocol::Refused;

use super::pending::{Connection, Pending, Source};
use super::turns::TurnWait;
use crate::actors::guard::{GuardedChange, GuardedTransfer};
use crate::config::gateway_options::GatewayOptions;
use crate::runtime::admission::LogCapacity;
use crate::runtime::messages::{AppliedBatch, PooledAnswer};
pub(super) use actions::GatewayAction;
use batch_delay::BatchDelay;
use batches::Batches;
pub(super) use condition::GatewayCondition;
use detour::{Detour, Redirection};
use freshness::Freshness;
use leader_view::{LeaderContact, LeaderView};
use proposals::ProposalBuilder;
pub(crate) use proposals::ServiceRules;
use queues::RequestQueues;
use quota::RequestQuota;
use reads::Reads;
use relays::{RelayBuilder, Relays};
use tickets::Tickets;
use transfers::Transfers;

/// Ticks refuse an expired request long before this time has passed, unless the process is paused.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The state of a gateway.
#[derive(Debug)]
pub struct RequestTable {
    me: NodeId,
    condition: GatewayCondition,
    leader: LeaderView,
    quota: RequestQuota,
    queues: RequestQueues,
    proposals: ProposalBuilder,
    batches: Batches,
    batch_delay: BatchDelay,
    reads: Reads,
    detour: Detour,
    freshness: Freshness,
    relays: Relays,
    transfers: Transfers,
    tickets: Tickets,
    /// No request expires before this time.
    expires: Option<Time>,
    /// The time of the last input, if waiting requests were not sent since.
    /// [`RequestTable::actions`] sends them.
    unsent: Option<Time>,
    actions: Vec<GatewayAction>,
}

impl RequestTable {
    /// The request table of a node in one run.
    pub(super) fn new(
        me: NodeId,
        incarnation: u64,
        options: GatewayOptions,
        rules: ServiceRules,
    ) -> Self {
        RequestTable {
            me,
            condition: GatewayCondition::default(),
            leader: LeaderView::new(options.leader_timeout),
            quota: RequestQuota::new(options.requests_max, options.bytes_max),
            queues: RequestQueues::default(),
            reads: Reads::new(options.reads_in_flight, rules.store.has_query_pool),
            proposals: ProposalBuilder::new(options.batch_bytes, options.leader_timeout, rules),
            batches: Batches::new(options.batches_in_flight, options.batch_bytes),
            batch_delay: BatchDelay::default(),
            detour: Detour::default(),
            freshness: Freshness::default(),
            relays: Relays::default(),
            transfers: Transfers::default(),
            tickets: Tickets::new(me, incarnation),
            expires: None,
            unsent: None,
            actions: Vec::new(),
        }
    }

    /// Sets the condition of the node, which applies to the following inputs.
    pub(super) fn set_condition(&mut self, now: Time, condition: &GatewayCondition) {
        self.proposals.on_log_capacity(now, condition.log_capacity);
        self.detour.on_encoding(now, condition.is_encoding);
        // The actor calls this for each input, and a copy of the list of replicas would allocate.
        if *condition == self.condition {
            return;
        }
        let before = std::mem::replace(&mut self.condition, condition.clone());
        if (condition.has_forked && !before.has_forked) || (condition.differs && !before.differs) {
            self.refuse_waiting(|pending| condition.has_forked || pending.call.uses_service());
            self.actions.push(GatewayAction::RejectWatchers(condition.reach));
        }
    }

    /// Adapts the timeouts and the windows to a new measurement of the links.
    pub(super) fn links_measured(&mut self, now: Time, paths: Paths) {
        self.batches.set_quorum_link(paths.quorum);
        self.reads.set_far(paths.quorum.is_far() || paths.leader.is_far());
        // A relay crosses to the leader and then to a quorum, and can lose a packet on each way.
        let answer_time = 6 * paths.slowest.timeout();
        self.relays.set_delays(answer_time, paths.leader.relay_lag);
        self.leader.links_measured(now, answer_time, paths);
    }

    /// The current leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader.node()
    }

    /// When the actor has to call [`RequestTable::end_turns`]. Delayed commands need each turn,
    /// because their delay depends on the turns in which further ones arrive.
    pub(super) fn turn_wait(&self) -> Option<TurnWait> {
        if self.batch_delay.needs_turn() { Some(TurnWait::ONE) } else { self.reads.gathering() }
    }

    /// The thread has run its other tasks and has polled its sockets this many times.
    pub(super) fn end_turns(&mut self, now: Time, turns: usize) {
        // If there were several turns, the delayed commands have arrived in the last one.
        self.batch_delay.end_turn();
        self.reads.end_turns(now, turns);
        self.unsent = Some(now);
    }

    /// The number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.quota.waiting()
    }

    /// Takes the actions that the actor has to perform now. The actor calls this after all inputs
    /// that have arrived, so that their commands are proposed together.
    pub fn actions(&mut self) -> Vec<GatewayAction> {
        if let Some(now) = self.unsent.take() {
            self.send_waiting(now);
        }
        std::mem::take(&mut self.actions)
    }

    /// Takes the time from proposal to application of each batch that was applied since the last
    /// call.
    pub fn commit_times(&mut self) -> Vec<Duration> {
        self.batches.take_commit_times()
    }

    /// Handles requests of a client.
    pub fn requests(&mut self, now: Time, caller: Caller, requests: Vec<ClientRequest>) {
        let identity = caller.identity.clone();
        let connection = Connection::Direct(caller.connection);
        let source = Source::Client(Arc::new(caller));
        for request in requests {
            let pending = Pending::new(now, source.clone(), connection, identity.clone(), request);
            self.admit(now, pending);
        }
        self.unsent = Some(now);
    }

    /// Handles requests or responses that another gateway relays.
    pub fn relayed(&mut self, now: Time, from: NodeId, relay: Relay) {
        match relay {
            Relay::Requests(forwarded) => {
                for Forwarded { identity, connection, request } in forwarded {
                    // Gateways repeat unanswered requests. That must not add work for the leader.
                    if self.quota.contains_relayed(from, request.id) {
                        continue;
                    }
                    let connection = Connection::Relayed(from, connection);
                    let source = Source::Peer(from);
                    let pending = Pending::new(now, source, connection, identity.into(), request);
                    self.admit(now, pending);
                }
            }
            Relay::Responses(responses) => {
                self.leader.on_response(now, from);
                for response in responses {
                    self.on_response(now, response);
                }
            }
        }
        self.unsent = Some(now);
    }

    /// The link was down or full, so nothing of this relay was sent.
    pub fn relay_failed(&mut self, now: Time, relay: Relay) {
        self.relays.pause(now);
        let Relay::Requests(forwarded) = relay else { return };
        let mut unsent = Vec::new();
        for Forwarded { request, .. } in forwarded {
            unsent.extend(self.relays.take(request.id));
            unsent.extend(self.reads.take(request.id));
        }
        self.queues.requeue(unsent);
    }

    /// The link to a node went up or down. If it is down, responses may be lost.
    pub fn link_changed(&mut self, now: Time, peer: NodeId, up: bool) {
        if !up {
            if self.leader.node() == Some(peer) {
                self.return_relayed_queries();
            }
            self.requeue_sent_to(|to| to == peer);
        }
        self.unsent = Some(now);
    }

    /// Handles an effect of a role on this node that concerns clients.
    pub fn on_effect(&mut self, now: Time, effect: Effect) {
        match effect {
            Effect::Proposed { ticket, slot } => self.batches.set_slot(ticket, slot),
            Effect::Refuse { ticket, .. } => {
                // Nothing was logged. The requests wait for a new leader.
                self.queues.requeue(self.batches.take(ticket));
                self.queues.requeue(self.reads.take(ticket));
            }
            Effect::ReadReady { ticket, next, level } => {
                self.on_confirmation(now, ticket, next, level);
                self.unsent = Some(now);
            }
            Effect::LeaderChanged(change) => self.on_leader_change(now, &change),
            _ => {}
        }
    }

    /// Every slot below `next` is applied, including these batches of this gateway.
    pub fn applied(&mut self, now: Time, applied: Vec<AppliedBatch>, next: Slot) {
        self.freshness.applied(next);
        self.detour.on_applied(now, next);
        for AppliedBatch { origin, outcomes } in applied {
            let requests = self.batches.take_applied(now, origin.number, self.queues.commands());
            // One more for the proposal that follows.
            self.actions.reserve(requests.len() + 1);
            for (pending, outcome) in requests.into_iter().zip(outcomes) {
                let Some(pending) = pending else { continue };
                self.finish(pending, batches::response(outcome, self.condition.reach));
            }
        }
        // Another value was chosen in the slot of these batches, so they were not applied.
        self.queues.requeue(self.batches.take_below(next));
        self.unsent = Some(now);
    }

    /// The state was replaced by a snapshot that covers every slot below `next`. Batches in these
    /// slots may have been applied, but their outcomes are unknown here. Sessions make it safe to
    /// send them again.
    pub fn restored(&mut self, now: Time, next: Slot) {
        let covered = self.batches.take_below(next);
        self.queues.requeue(covered.into_iter().map(Pending::possibly_logged).collect());
        self.unsent = Some(now);
    }

    /// Asks the leader for its latest slot, unless this was done recently. The answer shows how old
    /// the state of this node is.
    pub fn ask_progress(&mut self, now: Time) {
        let Some(leader) = self.leader.node() else { return };
        if !self.freshness.asked_recently(now) {
            let ticket = self.tickets.take();
            self.freshness.on_question(now, ticket);
            self.actions.push(GatewayAction::ask_index(self.me, leader, ticket, ReadLevel::Lease));
        }
    }

    /// The next membership change for the guard, if this node could propose it now.
    pub(super) fn first_change(&mut self) -> Option<GuardedChange> {
        if self.leader.node() != Some(self.me) || self.condition.log_capacity != LogCapacity::Open {
            return None;
        }
        self.queues.first_change(&mut self.tickets)
    }

    /// Lets [`RequestTable::first_change`] join the commands, or refuses it.
    pub(super) fn decide_change(&mut self, verdict: Result<(), Refused>) {
        let Some(pending) = self.queues.take_first_change() else { return };
        match verdict {
            Ok(()) => self.queues.commands().push_back(pending),
            Err(why) => self.finish(pending, Response::Refused(why)),
        }
    }

    /// The next transfer for the guard.
    pub(super) fn first_transfer(&self) -> Option<GuardedTransfer> {
        self.transfers.first_guarded()
    }

    /// Starts [`RequestTable::first_transfer`] with this successor, or refuses it.
    pub(super) fn decide_transfer(&mut self, verdict: Result<Option<NodeId>, Refused>) {
        let Some(pending) = self.transfers.take_first_guarded() else { return };
        match verdict {
            Ok(to) => self.actions.push(GatewayAction::Send(self.transfers.start(pending, to))),
            Err(why) => self.finish(pending, Response::Refused(why)),
        }
    }

    /// The queue of the state machine is full, so the queries of this ticket are refused.
    pub fn queries_refused(&mut self, ticket: u64) {
        for pending in self.reads.take(ticket) {
            self.finish(pending, Response::Refused(Refused::Busy));
        }
    }

    /// Handles answers of the state machine: all answers of a ticket, or the next ones, in order.
    pub fn answered(
        &mut self,
        now: Time,
        ticket: u64,
        next: Slot,
        answers: Vec<Result<Bytes, Rejection>>,
    ) {
        let Some((answered, level)) = self.reads.take_answered(ticket, answers.len()) else {
            return;
        };
        for (pending, answer) in answered.into_iter().zip(answers) {
            let Some(pending) = pending else { continue };
            self.finish_read(now, pending, level, next, answer.map_err(Refused::Rejected));
        }
        self.unsent = Some(now);
    }

    /// Handles one answer of the threads for queries, which answer in any order.
    pub(super) fn answered_by_pool(&mut self, now: Time, pooled: PooledAnswer) {
        if let Some((pending, level)) = self.reads.take_one(pooled.ticket, pooled.index) {
            self.finish_read(now, pending, level, pooled.next, pooled.answer);
        }
    }

    /// Answers expired requests, and retries what waited for a link.
    pub fn tick(&mut self, now: Time) {
        // A stuck replica reports no outcomes. As soon as another node leads, the requests in the
        // batches go there. Sessions make it safe to send them again.
        if self.condition.is_replica_stuck && self.other_leader().is_some() {
            self.queues.requeue(self.batches.remove(|_| true));
        }
        self.redirect_reads(now);
        self.refuse_expired(now);
        self.refuse_without_leader(now);
        for (to, relay) in self.relays.repeat_overdue(now) {
            self.actions.push(GatewayAction::Relay(to, relay));
        }
        self.queues.requeue(self.reads.take_overdue(now, self.relays.timeout()));
        self.unsent = Some(now);
    }

    /// Drops the waiting requests of clients that have disconnected.
    pub fn drop_disconnected(&mut self) {
        let mut dropped = self.remove_unrelayed(Pending::is_disconnected);
        // The leader still has the large commands that were relayed. They count until it answers.
        // Otherwise, clients could fill its memory by disconnecting.
        dropped.extend(
            self.relays.remove(|pending| pending.is_disconnected() && !pending.is_large_command()),
        );
        self.refuse_removed(dropped);
    }

    fn admit(&mut self, now: Time, mut pending: Pending) {
        if let Some(response) =
            screening::immediate_response(&pending, &self.condition, &self.leader)
        {
            return self.answer(pending, response);
        }
        if pending.call.is_for_called_node() {
            return self.actions.extend(GatewayAction::serve(pending));
        }
        if !self.quota.try_add(&mut pending) {
            return self.answer(pending, Response::Refused(Refused::Busy));
        }
        let deadline = pending.deadline;
        self.expires = Some(self.expires.map_or(deadline, |known| known.min(deadline)));
        if let Call::Query { level: ReadLevel::Stale, next, .. } = pending.call {
            let ticket = self.tickets.take();
            self.actions.push(GatewayAction::Query(self.reads.add_stale(ticket, next, pending)));
            self.ask_progress(now);
        } else {
            self.proposals.check_on_arrival(&mut pending, &self.condition);
            self.queues.admit(now, pending);
        }
    }

    /// Proposes, confirms or relays the waiting requests, as far as possible.
    fn send_waiting(&mut self, now: Time) {
        // After a pause of the process, this can precede the next tick. The idempotency key of a
        // waiting request may have expired by then.
        if self.expires.is_some_and(|expires| expires.after(PAUSE_MIN) <= now) {
            self.refuse_expired(now);
        }
        let Some(leader) = self.leader.node() else { return };
        self.queues.release_paced(now);
        for pending in self.queues.commands().take_late(now) {
            self.finish(pending, Response::Refused(Refused::Busy));
        }
        self.sort_transfers(now, leader);
        if leader == self.me {
            self.propose(now);
            self.start_reads(now, leader);
        } else if !self.relays.is_paused(now) {
            if self.condition.remote_replicas.is_none() {
                // Queries of peers are refused. Two gateways that each take the other for the
                // leader would pass them back and forth.
                for pending in self.queues.remove_queries(Pending::is_from_peer) {
                    self.finish(pending, Response::Refused(Refused::Busy));
                }
                self.start_reads(now, leader);
            }
            self.relay(now, leader);
        }
    }

    /// Answers the requested transfers that are complete. The others go to the guard if this node
    /// leads; otherwise they stay queued for a relay.
    fn sort_transfers(&mut self, now: Time, leader: NodeId) {
        let is_complete = |pending: &Pending| transfers::is_complete(pending, leader);
        let requests = if leader == self.me {
            self.queues.remove_queries(transfers::is_transfer)
        } else {
            self.queues.remove_queries(is_complete)
        };
        for pending in requests {
            match pending.call {
                Call::Transfer { to, .. } if !is_complete(&pending) => {
                    self.transfers.add(now, pending, to);
                }
                _ => self.finish(pending, Response::Leader { leader }),
            }
        }
    }

    fn propose(&mut self, now: Time) {
        if self.proposals.is_out_of_space(now) {
            for pending in self.queues.remove(|pending| pending.call.is_logged()) {
                self.finish(pending, Response::Refused(Refused::NoSpace));
            }
        }
        // While the log accepts no values, commands wait for the disk or for the next leader.
        if self.condition.log_capacity != LogCapacity::Open {
            return;
        }
        let next = self.batches.next_queue(now, self.queues.commands());
        let sizes = next.iter().flat_map(|queue| queue.iter()).map(|pending| pending.call.size());
        if self.batch_delay.holds(sizes) {
            return;
        }
        while let Some(queue) = self.batches.next_queue(now, self.queues.commands()) {
            let origin = self.tickets.origin(self.tickets.peek());
            let mut rejected = Vec::new();
            let gathered = self.proposals.gather(
                queue,
                self.batches.growth(),
                origin,
                &self.condition,
                &mut rejected,
            );
            for (pending, why) in rejected {
                self.finish(pending, Response::Refused(why));
            }
            let Some((proposal, requests)) = gathered else { continue };
            let ticket = self.tickets.take();
            self.batches.add(now, ticket, requests);
            self.actions.push(GatewayAction::Send(LocalMessage::Propose { ticket, proposal }));
        }
    }

    /// Groups the queued reads of each level, so that one confirmation serves all of them.
    fn start_reads(&mut self, now: Time, leader: NodeId) {
        let asked_node = (leader != self.me).then_some(leader);
        let has_detour = self.detour.leads_to(leader);
        for level in [ReadLevel::Linearizable, ReadLevel::Lease] {
            if !self.reads.has_room(level, asked_node) {
                continue;
            }
            let requests = self.queues.remove_queries(|pending| {
                reads::level(pending) == Some(level) && !(has_detour && detour::may_relay(pending))
            });
            if !requests.is_empty() {
                let ticket = self.tickets.take();
                self.reads.add_group(now, ticket, level, asked_node, requests);
                self.actions.push(GatewayAction::ask_index(self.me, leader, ticket, level));
            }
        }
    }

    /// Relays the waiting requests to the leader; reads only if this node has no state, or is busy
    /// with a snapshot. Admins must ask the leader themselves. Requests that a peer relayed here
    /// are refused. Otherwise, two gateways that each take the other for the leader would relay
    /// them back and forth.
    fn relay(&mut self, now: Time, leader: NodeId) {
        let is_stateless = self.condition.remote_replicas.is_some();
        let mut queries =
            self.queues.remove_queries(|pending| is_stateless || transfers::is_transfer(pending));
        queries.extend(self.detour.take_reads(leader, &mut self.queues, &self.relays));
        let commands = self.queues.commands().take_for_relay(|| self.relays.large_bytes());
        let mut builder = RelayBuilder::default();
        for pending in commands.into_iter().chain(queries).chain(self.queues.take_changes()) {
            if pending.is_from_peer() {
                self.finish(pending, Response::Refused(Refused::Busy));
            } else if pending.call.needs_admin() {
                self.finish(pending, Response::Refused(Refused::NotLeader { leader }));
            } else {
                let id = self.tickets.take();
                if let Some(full) = builder.push(self.relays.add(now, id, leader, pending)) {
                    self.actions.push(GatewayAction::Relay(leader, full));
                }
            }
        }
        if let Some(last) = builder.take() {
            self.actions.push(GatewayAction::Relay(leader, last));
        }
    }

    /// Another gateway has answered a relayed request, or a request for a read index.
    fn on_response(&mut self, now: Time, response: ClientResponse) {
        let ClientResponse { id, leader, response } = response;
        if let Some(sent) = self.relays.large_sent_at(id) {
            self.queues.commands().record_large_commit(now.since(sent));
        }
        if let Some(pending) = self.relays.take_answered(id) {
            if self.detour.carries(&pending) {
                self.on_detour_response(now, pending, leader, response);
            } else if relays::should_retry(now, &pending, &response) {
                self.relays.pause(now);
                self.queues.requeue(vec![pending]);
            } else {
                self.finish(pending, response);
            }
        } else if let Response::Index { next, level } = response {
            self.on_confirmation(now, id, next, level);
        } else if self.reads.awaits_index(id) {
            self.relays.pause(now);
            self.queues.requeue(self.reads.take(id));
        }
    }

    /// A detour adds no error: a read that the leader refuses waits for the state of this node.
    fn on_detour_response(
        &mut self,
        now: Time,
        read: Pending,
        named_leader: Option<NodeId>,
        response: Response,
    ) {
        if let Response::Answer { answer, .. } = &response {
            self.detour.on_answer(answer.len());
            self.finish(read, response);
        } else if named_leader.is_some_and(|leader| self.detour.leads_to(leader)) {
            self.queues.requeue(vec![Pending { stays_local: true, ..read }]);
        } else {
            // The sender no longer leads.
            self.relays.pause(now);
            self.queues.requeue(vec![read]);
        }
    }

    /// Moves the reads in flight to the side that answers them sooner. They get new tickets, so a
    /// late answer of the other side is ignored.
    fn redirect_reads(&mut self, now: Time) {
        let substitute =
            self.other_leader().filter(|node| self.condition.substitute == Some(*node));
        match self.detour.redirect(substitute) {
            Some(Redirection::ToLeader) => {
                self.queues.requeue(self.reads.remove(self.condition.answering, detour::may_relay));
                self.ask_progress(now);
            }
            Some(Redirection::Back) => self.queues.requeue(self.relays.remove(detour::may_relay)),
            None => {}
        }
    }

    /// Reads are confirmed: a state that has applied every slot below `next` contains everything
    /// that was acknowledged before the question was asked.
    fn on_confirmation(&mut self, now: Time, ticket: u64, next: Slot, level: ReadLevel) {
        self.detour.on_read_index(now, next);
        if let Some(asked) = self.freshness.asked_at(ticket) {
            return self.freshness.record(next, asked);
        }
        let Some(group) = self.reads.confirm(now, ticket, next, level) else { return };
        self.freshness.record(next, group.asked);
        for pending in group.index_requests {
            self.finish(pending, Response::Index { next, level });
        }
        self.actions.extend(group.query.map(GatewayAction::Query));
    }

    fn on_leader_change(&mut self, now: Time, change: &LeaderChange) {
        if self.leader.vanishes_with(change) {
            self.return_relayed_queries();
        }
        self.leader.on_change(now, change.leader.map(|ballot| ballot.node));
        self.unsent = Some(now);
        // The members may no longer be what the guard has found.
        self.queues.void_verdicts();
        self.queues.requeue(self.transfers.take_guarded());
        let Some(leader) = self.leader.node() else { return };
        for pending in self.transfers.remove(|_| true) {
            match transfers::outcome(self.me, leader, change) {
                Some(response) => self.finish(pending, response),
                None => self.queues.push(pending),
            }
        }
        self.requeue_sent_to(|to| to != leader);
    }

    /// The leader has vanished, perhaps because of a query that this node has relayed. Only the
    /// client knows how many nodes have died with a query, so it decides on the next attempt.
    fn return_relayed_queries(&mut self) {
        let Some(leader) = self.leader.take_lost() else { return };
        for query in self.relays.take_queries_at(leader) {
            // The response names that leader.
            self.finish(query, Response::Unknown { why: self.condition.reach });
        }
    }

    /// Queues requests again that wait for a response of a matching node. They may have been logged
    /// already; sessions make it safe to send them again.
    fn requeue_sent_to(&mut self, is_lost: impl Fn(NodeId) -> bool) {
        self.queues.requeue(self.reads.take_sent_to(&is_lost));
        self.queues.requeue(self.relays.take_sent_to(&is_lost));
    }

    /// Refuses requests that need a leader if no leader has answered for too long.
    fn refuse_without_leader(&mut self, now: Time) {
        let is_awaited = self.leader.node() != Some(self.me) && self.waits_for_leader();
        let contact = self.leader.tick(now, is_awaited, self.condition.reach);
        if contact != LeaderContact::Recent {
            // Commands wait for disks, but the leader answers this question at once if it is alive.
            self.ask_progress(now);
        }
        if contact == LeaderContact::Lost {
            self.return_relayed_queries();
            self.refuse_waiting(Pending::needs_leader);
            if self.leader.start_rejecting_watchers() {
                self.actions.push(GatewayAction::RejectWatchers(self.condition.reach));
            }
        }
    }

    /// Whether a request waits for another node that leads. This includes batches that this node
    /// proposed while it led.
    fn waits_for_leader(&self) -> bool {
        !self.queues.is_empty()
            || !self.relays.is_empty()
            || self.reads.awaits_any_index()
            || self.batches.iter().next().is_some()
    }

    fn refuse_expired(&mut self, now: Time) {
        if self.expires.is_some_and(|expires| expires <= now) {
            self.refuse_waiting(|pending| pending.deadline <= now);
        }
    }

    /// Refuses all waiting requests that match.
    fn refuse_waiting(&mut self, selected: impl Fn(&Pending) -> bool) {
        let mut refused = self.remove_unrelayed(&selected);
        refused.extend(self.relays.remove(&selected));
        self.refuse_removed(refused);
    }

    fn remove_unrelayed(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let mut removed = self.queues.remove(&selected);
        removed.extend(self.batches.remove(&selected));
        removed.extend(self.reads.remove(self.condition.answering, &selected));
        removed.extend(self.transfers.remove(&selected));
        removed
    }

    /// Refuses requests that have left their parts. Those that may have been logged are answered
    /// "unknown".
    fn refuse_removed(&mut self, removed: Vec<Pending>) {
        self.expires = self.earliest_deadline();
        for pending in removed {
            // It waited for other clients. Another node could not help.
            let is_busy = self.leader.node() == Some(self.me) && pending.has_low_priority();
            let why =
                if is_busy { Refused::Busy } else { Refused::Unavailable(self.condition.reach) };
            self.finish(pending, Response::Refused(why));
        }
    }

    fn earliest_deadline(&self) -> Option<Time> {
        self.queues
            .iter()
            .chain(self.batches.iter())
            .chain(self.reads.iter())
            .chain(self.relays.iter())
            .chain(self.transfers.iter())
            .map(|pending| pending.deadline)
            .min()
    }

    fn other_leader(&self) -> Option<NodeId> {
        self.leader.node().filter(|leader| *leader != self.me)
    }

    fn answer(&mut self, pending: Pending, response: Response) {
        let response = ClientResponse { id: pending.id, leader: self.leader.node(), response };
        self.actions.push(GatewayAction::Reply(pending.source, response));
    }

    fn finish_read(
        &mut self,
        now: Time,
        pending: Pending,
        level: ReadLevel,
        next: Slot,
        answer: Result<Bytes, Refused>,
    ) {
        let is_stale = level == ReadLevel::Stale;
        let behind_ms = is_stale.then(|| self.freshness.age_ms(now, next)).flatten();
        let response = |answer| Response::Answer { answer, level, next, behind_ms };
        self.finish(pending, answer.map_or_else(Response::Refused, response));
    }

    /// Answers a request that counts towards the quota.
    fn finish(&mut self, pending: Pending, response: Response) {
        let response = pending.certain_response(response, self.condition.reach);
        if matches!(response, Response::Done(Outcome::Opened(_))) {
            self.queues.on_opened(pending.connection);
        }
        self.quota.remove(&pending);
        self.answer(pending, response);
    }
}
