//! Client requests and their replies.

use std::time::Duration;

use bytes::Bytes;
use paxos_actors::internal::{ApplyInput, QueryRequest};
use paxos_core::{Envelope, Message, NodeId, Proposal, ReadLevel, Rejection, Slot, Time};

use super::client::{Client, ClientOperation, KEY_ONE_IN};
use super::events::Event;
use super::node::Running;
use super::world::World;

/// Timeout of the first attempt. The client then sends the request to another node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(400);

/// Maximum pause of a client between two operations after all faults have ended.
const FINAL_PAUSE_MAX: Duration = Duration::from_millis(100);

impl World<'_> {
    pub(super) fn start_operation(&mut self, id: usize) -> Result<(), String> {
        if self.quiet_hours.pauses(id) {
            return Ok(());
        }
        self.trace(NodeId(0), || format!("client {id} starts an operation"));
        self.use_lock(id)?;
        self.clients[id].workload = self.workload();
        if self.plan.idempotency_keys && self.random.below(KEY_ONE_IN) == 0 {
            self.clients[id].wants_key = true;
        }
        let finishing = self.healed.is_some();
        if self.clients[id].start_operation(self.now, &mut self.random, finishing) {
            self.draw_failing_batch(id);
            self.send_request(id);
        }
        self.report_held_locks(id)
    }

    pub(super) fn on_refusal(&mut self, node: NodeId, ticket: u64) {
        if ticket == 0 {
            return;
        }
        let (id, attempt) = Client::parse_ticket(ticket);
        if self
            .clients
            .get(id)
            .is_some_and(|client| client.attempts == attempt && client.node == node)
        {
            self.schedule(Duration::from_millis(20), Event::AttemptTimeout(id, attempt));
        }
    }

    /// A leader has confirmed a read: a node may answer it once it has applied every slot below
    /// `next`.
    pub(super) fn read_ready(
        &mut self,
        node: NodeId,
        ticket: u64,
        next: Slot,
        level: ReadLevel,
    ) -> Result<(), String> {
        if level == ReadLevel::Lease {
            self.lease_reads += 1;
            self.leases.reads(node, next)?;
        }
        *self.confirmed_reads.entry(node).or_default() += 1;
        let reader = self.reader(node);
        if !self.accepts_reads(reader) {
            return Ok(());
        }
        // The query of `Services` has no bytes, and the client decides how long it waits.
        let query =
            QueryRequest { ticket, next, until: Time(u64::MAX), queries: vec![Bytes::new()] };
        self.send_to_state_machine(reader, ApplyInput::Query(query))
    }

    /// Chooses the node that answers a read which this leader has confirmed. With follower reads,
    /// any replica that can reach the leader may answer from its own state.
    fn reader(&mut self, leader: NodeId) -> NodeId {
        if !self.plan.follower_reads {
            return leader;
        }
        let is_cut =
            |one, other| self.partitions.values().any(|links| links.contains(&(one, other)));
        let answers = |(node, running): (&NodeId, &Running)| {
            let paused = self.hosts.get(node).is_none_or(|host| host.paused_until > self.now);
            let reached = !is_cut(leader, *node) && !is_cut(*node, leader);
            (running.next().is_some() && reached && !paused).then_some(*node)
        };
        let readers: Vec<_> = self.running.iter().filter_map(answers).collect();
        let index = self.random.below(readers.len().max(1) as u64) as usize;
        readers.get(index).copied().unwrap_or(leader)
    }

    pub(super) fn answer(&mut self, id: usize, value: u64) -> Result<(), String> {
        // A restarted node applies slots again, so the reply may be a duplicate.
        if self.clients[id].pending.is_none() {
            return Ok(());
        }
        self.clients[id].finish_operation(self.now, value);
        self.report_held_locks(id)?;
        self.schedule_next_operation(id);
        Ok(())
    }

    pub(super) fn schedule_next_operation(&mut self, id: usize) {
        // After all faults have ended, clients pause only briefly, so that the run ends in time.
        let short_pause = self.plan.think_time.min(FINAL_PAUSE_MAX);
        let pause = match self.healed {
            Some(_) => short_pause,
            None => self.lock_client_pause(id).unwrap_or(self.plan.think_time),
        };
        let pause = self.random_duration(pause);
        self.schedule(pause, Event::StartOperation(id));
    }

    /// A replica has answered a query. Its client may have moved on to another attempt.
    pub(super) fn answer_read(
        &mut self,
        ticket: u64,
        answers: &[Result<Bytes, Rejection>],
    ) -> Result<(), String> {
        let (id, _) = Client::parse_ticket(ticket);
        let client = &self.clients[id];
        let operation = client.pending.map(|pending| pending.operation);
        if client.ticket() != ticket || !matches!(operation, Some(ClientOperation::Read(_))) {
            return Ok(());
        }
        if let [Ok(answer)] = answers
            && let Ok(value) = postcard::from_bytes(answer)
        {
            return self.answer(id, value);
        }
        Err(format!("answers: client {id} was answered {answers:?}"))
    }

    /// Sends the current operation of a client to its node.
    pub(super) fn send_request(&mut self, id: usize) {
        self.clients[id].attempts += 1;
        let node = self.clients[id].node;
        let attempt = self.clients[id].attempts;
        let serves = |running: &&mut Running| running.upkeep.status().drops().wait.is_none();
        let Some(running) = self.running.get_mut(&node).filter(serves) else {
            // The node is down or waits for a verdict, and the client notices this quickly.
            return self.schedule(Duration::from_millis(50), Event::AttemptTimeout(id, attempt));
        };
        let incarnation = running.incarnation();
        let ticket = self.clients[id].ticket();
        if self.clients[id].has_key && running.hosted.leads {
            running.undelivered_keys.insert(ticket);
        }
        // The timeout doubles with each attempt, up to 16 times, so that a slow cluster can answer.
        let timeout = ATTEMPT_TIMEOUT * (1 << self.clients[id].attempts_of_operation.min(4));
        let timeout = timeout + 2 * self.plan.adaptation.round_trip_max.unwrap_or_default();
        self.clients[id].attempts_of_operation += 1;
        self.schedule(timeout, Event::AttemptTimeout(id, attempt));
        let message = match self.clients[id].batch(node, incarnation) {
            Some(bytes) => {
                let proposal = Proposal::Commands(bytes);
                self.replication.submitted(&proposal);
                paxos_core::LocalMessage::Propose { ticket, proposal }
            }
            None => {
                let level = match self.clients[id].pending.map(|pending| pending.operation) {
                    Some(ClientOperation::Read(level)) => level,
                    _ => ReadLevel::Linearizable,
                };
                paxos_core::LocalMessage::Read { ticket, level }
            }
        };
        let delay = self.random_duration(Duration::from_millis(1));
        let message = Message::Local(message);
        self.post(delay, Envelope { from: node, to: node, message });
    }

    pub(super) fn try_another_node(&mut self, id: usize) {
        // The same node may be unable to serve the request, so the client tries a different one.
        let current = self.clients[id].node;
        let others: Vec<_> = self.replica_nodes.iter().filter(|node| **node != current).collect();
        let index = self.random.below(others.len().max(1) as u64) as usize;
        self.clients[id].node = others.get(index).map_or(current, |node| **node);
        self.send_request(id);
    }
}
