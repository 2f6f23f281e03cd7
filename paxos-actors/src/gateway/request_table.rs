//! The requests that wait at a gateway. Pure, like a role: time is an argument.

mod reads;
mod relays;
mod timeouts;
mod transfers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{Effect, LocalMessage, NodeId, Origin, Outcome, ReadLevel, Rejection, Slot, Time};
use paxos_net::Caller;
use paxos_net::protocol::{
    Call, ClientRequest, ClientResponse, Forwarded, Refused, Relay, Response, Unavailable,
};

use super::command_queue::{CommandQueue, is_large};
use super::fair_queue::Connection;
use super::options::GatewayOptions;
use super::pending::{Pending, Source, gather};
use crate::runtime::messages::{AppliedBatch, QueryRequest, WatchRequest};
use crate::runtime::router::LogCapacity;
use reads::{Freshness, Reads};
use relays::Relayed;

/// What the actor has to do for the request table.
#[derive(Debug)]
pub enum GatewayAction {
    /// Send a message to the roles of this node.
    Send(LocalMessage),
    /// Send queries to the state machine.
    Query(QueryRequest),
    /// Send a watcher to the state machine.
    Watch(WatchRequest),
    /// Reject all waiting watchers, because this node reaches no leader.
    RejectWatchers(Unavailable),
    /// Relay requests or responses to the gateway of another node.
    Relay(NodeId, Relay),
    /// Send a response.
    Reply(Source, ClientResponse),
    /// Answer a request that concerns this node itself: the caller, the id of the request and the
    /// call.
    Serve(Arc<Caller>, u64, Call),
}

/// A proposed batch, with those of its requests that are not answered yet.
#[derive(Debug)]
struct Batch {
    slot: Option<Slot>,
    proposed: Time,
    /// The size of its proposal.
    bytes: usize,
    pending: Vec<Option<Pending>>,
}

impl Batch {
    /// Whether it consists of large commands. A batch has only large or only small ones.
    fn is_large(&self) -> bool {
        is_large(self.bytes / self.pending.len())
    }
}

/// Checks an encoded command against a version of the service.
pub type CommandCheck = fn(&[u8], u32) -> Result<(), Rejection>;

/// The state of a gateway.
#[derive(Debug)]
pub struct RequestTable {
    me: NodeId,
    incarnation: u64,
    options: GatewayOptions,
    /// The nodes that store the state, if this node does not.
    remote_replicas: Option<Vec<NodeId>>,
    /// Checks that every replica can apply a command in this version of the service.
    check_command: CommandCheck,
    /// The version of the service that the cluster runs, as far as this node knows.
    service_version: u32,
    leader: Option<NodeId>,
    /// Since when no leader has been known.
    leaderless_since: Option<Time>,
    /// When the leader's gateway last answered, or when nothing was requested from it.
    leader_answered: Time,
    /// Whether watchers are rejected, because this node reaches no leader.
    rejects_watchers: bool,
    reach: Unavailable,
    commands: CommandQueue,
    queries: VecDeque<Pending>,
    batches: BTreeMap<u64, Batch>,
    reads: BTreeMap<u64, Reads>,
    relayed: BTreeMap<u64, Relayed>,
    /// Requests relayed by other gateways: the node, and the id that it gave the request.
    relayed_by_peers: BTreeSet<(NodeId, u64)>,
    /// The ticket of the reads that the state machine started to answer last.
    answering: u64,
    /// Read confirmations in flight, by level.
    confirming: BTreeMap<ReadLevel, usize>,
    freshness: Freshness,
    /// Requests for a transfer of leadership that this node has started.
    transfers: Vec<Pending>,
    /// The number and the size of the waiting requests of each identity.
    waiting_by_identity: BTreeMap<Arc<str>, (usize, usize)>,
    waiting: usize,
    bytes: usize,
    last_ticket: u64,
    relay_after: Time,
    expires: Option<Time>,
    /// What the log of this node accepts, and since when its disk has been full.
    log_capacity: LogCapacity,
    full_since: Option<Time>,
    /// The time of the last input, if waiting requests were not sent since.
    /// [`RequestTable::actions`] sends them.
    unsent: Option<Time>,
    /// The time from proposal to application of each batch since the last call of
    /// [`RequestTable::commit_times`].
    commit_times: Vec<Duration>,
    actions: Vec<GatewayAction>,
}

impl RequestTable {
    /// The request table of a node in one run.
    pub fn new(me: NodeId, incarnation: u64, options: GatewayOptions) -> Self {
        RequestTable {
            me,
            incarnation,
            options,
            remote_replicas: None,
            check_command: |_, _| Ok(()),
            service_version: 1,
            leader: None,
            leaderless_since: None,
            leader_answered: Time(0),
            rejects_watchers: false,
            reach: Unavailable::default(),
            commands: CommandQueue::default(),
            queries: VecDeque::new(),
            batches: BTreeMap::new(),
            reads: BTreeMap::new(),
            relayed: BTreeMap::new(),
            relayed_by_peers: BTreeSet::new(),
            answering: 0,
            confirming: BTreeMap::new(),
            freshness: Freshness::default(),
            transfers: Vec::new(),
            waiting_by_identity: BTreeMap::new(),
            waiting: 0,
            bytes: 0,
            // Tickets are unique across restarts, so that a response to an earlier run is ignored.
            last_ticket: incarnation << RUN_SHIFT,
            relay_after: Time(0),
            expires: None,
            log_capacity: LogCapacity::Open,
            full_since: None,
            unsent: None,
            commit_times: Vec::new(),
            actions: Vec::new(),
        }
    }

    /// Configures a node without state; `replicas` store it. Requests for the local state are
    /// refused, all others are relayed to the leader's gateway.
    pub fn without_state(mut self, replicas: Vec<NodeId>) -> Self {
        self.remote_replicas = Some(replicas);
        self
    }

    /// Adds a check of commands. While this node leads, it refuses commands that fail the check,
    /// because a chosen command that cannot be decoded stops every replica.
    pub fn with_command_check(mut self, check_command: CommandCheck) -> Self {
        self.check_command = check_command;
        self
    }

    /// Sets the version of the service in the next slot that this node applies.
    ///
    /// Invariant: the version never decreases, so a command that passes the check now can be
    /// applied in every later slot.
    pub fn set_service_version(&mut self, version: u32) {
        self.service_version = version;
    }

    /// The current leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// The number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.waiting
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
        std::mem::take(&mut self.commit_times)
    }

    /// Sets how many nodes this node reaches. Refusals include these numbers.
    pub fn set_reach(&mut self, reach: Unavailable) {
        self.reach = reach;
    }

    /// Handles requests of a client.
    pub fn requests(&mut self, now: Time, caller: Caller, requests: Vec<ClientRequest>) {
        let identity = caller.identity.clone();
        let connection = Connection::Direct(caller.connection);
        let source = Source::Client(Arc::new(caller));
        for request in requests {
            self.admit(now, (source.clone(), connection), identity.clone(), request);
        }
        self.unsent = Some(now);
    }

    /// Handles requests or responses that another gateway relays.
    pub fn relayed(&mut self, now: Time, from: NodeId, relay: Relay) {
        match relay {
            Relay::Requests(forwarded) => {
                for Forwarded { identity, connection, request } in forwarded {
                    // Gateways repeat unanswered requests. That must not add work for the leader.
                    if self.relayed_by_peers.contains(&(from, request.id)) {
                        continue;
                    }
                    let connection = Connection::Relayed(from, connection);
                    self.admit(now, (Source::Peer(from), connection), identity.into(), request);
                }
            }
            Relay::Responses(responses) => {
                if self.leader == Some(from) {
                    self.leader_answered = now;
                }
                responses.into_iter().for_each(|response| self.on_response(now, response));
            }
        }
        self.unsent = Some(now);
    }

    fn admit(
        &mut self,
        now: Time,
        (source, connection): (Source, Connection),
        identity: Arc<str>,
        request: ClientRequest,
    ) {
        let ClientRequest { id, timeout_ms, call } = request;
        if call.payload_size() > COMMAND_MAX {
            let (size, limit) = (call.payload_size() as u64, COMMAND_MAX as u64);
            return self.reply(source, id, Response::Refused(Refused::TooLarge { size, limit }));
        }
        let deadline = now.after(Duration::from_millis(timeout_ms.min(TIMEOUT_MAX_MS)));
        let pending =
            Pending { source, connection, id, identity, call, deadline, may_be_logged: false };
        match pending.call {
            Call::Ping => return self.answer(pending, Response::Pong),
            _ if pending.call.needs_admin() && !pending.is_from_admin() => {
                let identity = pending.identity.to_string();
                return self.answer(pending, Response::Refused(Refused::NotAllowed { identity }));
            }
            _ if self.remote_replicas.is_some() && pending.call.needs_state_here() => {
                let ask = self.remote_replicas.clone().unwrap_or_default();
                return self.answer(pending, Response::Refused(Refused::NoState { ask }));
            }
            Call::Watch { .. } if self.rejects_watchers => {
                return self.answer(pending, Response::Refused(Refused::Unavailable(self.reach)));
            }
            _ if pending.call.is_for_called_node() => {
                // Gateways do not relay these requests.
                if let Source::Client(caller) = pending.source {
                    self.actions.push(match pending.call {
                        Call::Watch { topics, after, max } => GatewayAction::Watch(WatchRequest {
                            caller,
                            id,
                            topics,
                            after,
                            max,
                            until: deadline,
                        }),
                        call => GatewayAction::Serve(caller, id, call),
                    });
                }
                return;
            }
            _ => {}
        }
        let size = pending.call.size();
        let share = self.waiting_by_identity.get(&pending.identity).copied().unwrap_or_default();
        // Large commands leave half of the share to small ones.
        let share_max = self.options.bytes_max / if pending.is_large_command() { 8 } else { 4 };
        if self.waiting >= self.options.requests_max
            || share.0 >= self.options.requests_max.div_ceil(4)
            || self.bytes + size > self.options.bytes_max
            || share.1 + pending.share_size() > share_max
        {
            return self.answer(pending, Response::Refused(Refused::Busy));
        }
        if let Source::Peer(peer) = pending.source {
            self.relayed_by_peers.insert((peer, id));
        }
        self.waiting += 1;
        let share = self.waiting_by_identity.entry(pending.identity.clone()).or_default();
        *share = (share.0 + 1, share.1 + pending.share_size());
        self.bytes += size;
        self.expires = Some(self.expires.map_or(deadline, |known| known.min(deadline)));
        match pending.call {
            Call::Query { level: ReadLevel::Stale, next, .. } => {
                self.read_local(next, pending);
                self.ask_progress(now);
            }
            _ if pending.call.is_logged() => self.commands.push_back(pending),
            _ => self.queries.push_back(pending),
        }
    }

    fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    fn reply(&mut self, source: Source, id: u64, response: Response) {
        let response = ClientResponse { id, leader: self.leader, response };
        self.actions.push(GatewayAction::Reply(source, response));
    }

    fn answer(&mut self, pending: Pending, response: Response) {
        self.reply(pending.source, pending.id, response);
    }

    fn finish(&mut self, pending: Pending, response: Response) {
        let response = pending.certain_response(response, self.reach);
        if let Some(share) = self.waiting_by_identity.get_mut(&pending.identity) {
            *share = (share.0 - 1, share.1 - pending.share_size());
            if share.0 == 0 {
                self.waiting_by_identity.remove(&pending.identity);
            }
        }
        if let Source::Peer(peer) = pending.source {
            self.relayed_by_peers.remove(&(peer, pending.id));
        }
        self.waiting -= 1;
        self.bytes -= pending.call.size();
        self.answer(pending, response);
    }

    fn requeue(&mut self, pending: Pending) {
        match pending.call.is_logged() {
            true => self.commands.push_front(pending),
            false => self.queries.push_front(pending),
        }
    }

    /// Proposes, confirms or relays the waiting requests, as far as possible.
    fn send_waiting(&mut self, now: Time) {
        let Some(leader) = self.leader else { return };
        self.transfer(leader);
        if leader == self.me {
            if self.may_propose(now) {
                self.propose(now);
            }
            self.read(now);
        } else if now >= self.relay_after {
            if self.remote_replicas.is_none() {
                self.read_via_leader(now, leader);
            }
            self.relay(now, leader);
        }
    }

    /// Sets what the log of this node accepts now.
    pub fn set_log_capacity(&mut self, now: Time, log_capacity: LogCapacity) {
        self.log_capacity = log_capacity;
        match log_capacity {
            LogCapacity::Short | LogCapacity::Full => {
                self.full_since.get_or_insert(now);
            }
            LogCapacity::Open | LogCapacity::Stalled => self.full_since = None,
        }
    }

    /// Whether this node, which leads, may propose commands. While its disk stalls, commands wait
    /// for the disk or for the next leader. If the disk is full and no other node becomes leader in
    /// time, they are refused.
    fn may_propose(&mut self, now: Time) -> bool {
        // Long enough for a leadership transfer, but shorter than the timeout of a relay. After a
        // relay is repeated, a refusal would no longer be certain.
        let leader_timeout = self.options.leader_timeout * 3 / 2;
        if self.full_since.is_some_and(|since| since.after(leader_timeout) <= now) {
            for pending in self.commands.remove(|_| true) {
                self.finish(pending, Response::Refused(Refused::NoSpace));
            }
        }
        self.log_capacity == LogCapacity::Open
    }

    fn propose(&mut self, now: Time) {
        // Large commands get their own batches. They must not delay the commands after them by more
        // than full batches do.
        let bytes_max = self.options.batches_in_flight * self.options.batch_bytes;
        let mut in_flight: usize = self.batches.values().map(|batch| batch.bytes).sum();
        while self.batches.len() < self.options.batches_in_flight && in_flight < bytes_max {
            let number = self.last_ticket + 1;
            let origin = Origin { node: self.me, incarnation: self.incarnation, number };
            let mut rejected = Vec::new();
            let (check_command, version) = (self.check_command, self.service_version);
            let check = |command: &[u8]| check_command(command, version);
            let bytes = self.options.batch_bytes;
            let large = self.batches.values().filter(|batch| batch.is_large()).count();
            let (small_in_flight, large_in_flight) = (self.batches.len() > large, large > 0);
            let next = self.commands.next(now, small_in_flight, large_in_flight);
            let Some(queue) = next else { break };
            let gathered = gather(queue, origin, bytes, check, &mut rejected);
            for (pending, rejection) in rejected {
                self.finish(pending, Response::Refused(Refused::Rejected(rejection)));
            }
            let Some((proposal, pending)) = gathered else { continue };
            self.last_ticket = number;
            let bytes = pending.iter().flatten().map(|pending| pending.call.size()).sum();
            in_flight += bytes;
            self.batches.insert(number, Batch { slot: None, proposed: now, bytes, pending });
            let message = LocalMessage::Propose { ticket: number, proposal };
            self.actions.push(GatewayAction::Send(message));
        }
    }

    /// Handles an effect of a role on this node that concerns clients.
    pub fn on_effect(&mut self, now: Time, effect: Effect) {
        match effect {
            Effect::Proposed { ticket, slot } => {
                if let Some(batch) = self.batches.get_mut(&ticket) {
                    batch.slot = Some(slot);
                }
            }
            Effect::Refuse { ticket, .. } => self.refused(ticket),
            Effect::ReadReady { ticket, next, level } => {
                self.confirm_reads(ticket, next, level);
            }
            Effect::LeaderChanged(change) => {
                self.leader = change.leader.map(|ballot| ballot.node);
                self.answer_transfers(&change);
                if let Some(leader) = self.leader {
                    (self.leaderless_since, self.rejects_watchers) = (None, false);
                    self.leader_answered = now;
                    self.requeue_sent_to(|to| to != leader);
                }
                self.unsent = Some(now);
            }
            _ => {}
        }
    }

    /// The proposer refused a batch or reads, so they were not logged: they wait for a new leader.
    fn refused(&mut self, ticket: u64) {
        if let Some(batch) = self.batches.remove(&ticket) {
            batch.pending.into_iter().rev().flatten().for_each(|pending| self.requeue(pending));
        }
        self.requeue_reads(ticket);
    }

    /// Every slot below `next` is applied, including these batches of this gateway.
    pub fn applied(&mut self, now: Time, applied: Vec<AppliedBatch>, next: Slot) {
        self.freshness.applied(next);
        for AppliedBatch { origin, outcomes } in applied {
            let Some(batch) = self.batches.remove(&origin.number) else { continue };
            let took = now.since(batch.proposed);
            self.commands.applied(now, batch.is_large(), took);
            self.commit_times.push(took);
            for (pending, outcome) in batch.pending.into_iter().zip(outcomes) {
                let Some(pending) = pending else { continue };
                let response = match outcome {
                    Outcome::Rejected(rejection) => Response::Refused(Refused::Rejected(rejection)),
                    done => Response::Done(done),
                };
                self.finish(pending, response);
            }
        }
        // Another value was chosen in the slot of these batches, so they were not applied.
        let lost = self.batches_below(next);
        lost.into_iter().rev().for_each(|ticket| self.refused(ticket));
        self.unsent = Some(now);
    }

    fn batches_below(&self, next: Slot) -> Vec<u64> {
        let passed = |batch: &Batch| batch.slot.is_some_and(|slot| slot < next);
        let batches = self.batches.iter().filter(|(_, batch)| passed(batch));
        batches.map(|(ticket, _)| *ticket).collect()
    }

    /// The state was replaced by a snapshot that covers every slot below `next`. Batches in these
    /// slots may have been applied, but their outcomes are unknown here. Sessions make it safe to
    /// send them again.
    pub fn restored(&mut self, now: Time, next: Slot) {
        for ticket in self.batches_below(next).into_iter().rev() {
            let Some(batch) = self.batches.remove(&ticket) else { continue };
            for pending in batch.pending.into_iter().rev().flatten() {
                self.requeue(Pending { may_be_logged: true, ..pending });
            }
        }
        self.unsent = Some(now);
    }

    /// Answers expired requests, and retries what waited for a link.
    pub fn tick(&mut self, now: Time) {
        if self.expires.is_some_and(|expires| expires <= now) {
            self.refuse_waiting(|pending| pending.deadline <= now);
        }
        self.refuse_without_leader(now);
        self.repeat_relays(now);
        self.repeat_read_indexes(now);
        self.unsent = Some(now);
    }
}

/// The lower bits of a ticket count within a run of the node, the bits above hold the run.
const RUN_SHIFT: u32 = 40;

/// Maximum waiting time of a request in ms.
const TIMEOUT_MAX_MS: u64 = 60_000;
