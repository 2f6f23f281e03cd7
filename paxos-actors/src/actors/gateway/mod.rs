//! The gateway turns client requests into batches, and outcomes into responses. Every node's
//! gateway serves every client. If its node does not lead, it relays requests to the leader's
//! gateway.

mod command_queue;
mod evidence;
mod fair_queue;
mod pending;
mod quorum_log;
mod request_table;
mod schedule;
#[cfg(test)]
pub(crate) mod tests;
mod turns;

use std::collections::{BTreeSet, VecDeque};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, ResponseActFuture,
    WrapFuture,
};
use paxos_core::internal::PENDING_BYTES_MAX;
use paxos_core::internal::{ElectionPhase, is_forming};
use paxos_core::{Ballot, Effect, LeaderChange, Membership, NodeId, RoleKind, Slot, Status, Time};
use paxos_net::internal::{
    Call, Caller, ChangeRecord, ClientResponse, MembersReport, Relay, Response, Unavailable,
};
use paxos_net::protocol::Refused;
use tokio::sync::oneshot;

pub use crate::config::gateway_options::GatewayOptions;
pub use pending::Source;
use quorum_log::QuorumLog;
pub(crate) use request_table::ServiceRules;
use request_table::{GatewayAction, GatewayCondition, RequestTable};
use schedule::Schedule;
use turns::TurnCounter;

use crate::actors::guard::ChangeGuard;
use crate::applier::watches::{refuse, send_replies};
use crate::log::DiskSpace;
use crate::runtime::admission::LogCapacity;
use crate::runtime::failure::Failure;
use crate::runtime::health;
use crate::runtime::messages::{
    ApplyInput, GatewayInput, PooledAnswers, RoleInput, SnapshotInput, SnapshotRequest,
    WatchRequest,
};
use crate::runtime::peers::Peers;
use crate::runtime::router::{Router, SharedRouter};
use crate::runtime::status::{self, clock_ms};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::gateway";

/// Maximum number of leader changes that a node remembers for status reports.
pub const CHANGES_MAX: usize = 256;

/// Inputs that may wait for the gateway. Beyond this limit, clients are told to try again.
pub const MAILBOX: usize = 4096;

/// The actor around a [`RequestTable`].
pub struct GatewayActor {
    request_table: RequestTable,
    /// The last values that the actor has read. Some cost a lock or a message, so it reads them
    /// less often than [`GatewayActor::update_condition`] passes them to the table.
    condition: GatewayCondition,
    /// Whether [`GatewayActor::run_actions`] will be called.
    will_run_actions: bool,
    turns: TurnCounter,
    schedule: Schedule,
    router: SharedRouter,
    genesis: Membership,
    next: Slot,
    /// The id of the current leader, readable without asking an actor; 0 if none is known.
    leader: Arc<AtomicU64>,
    /// The ballot of that leader.
    ballot: Option<Ballot>,
    guard: ChangeGuard,
    heartbeat_interval: Duration,
    quorum_log: QuorumLog,
    /// The nodes with a recent heartbeat.
    reached: BTreeSet<NodeId>,
    /// The latest leader changes, oldest first. They are lost on a restart.
    leader_changes: VecDeque<ChangeRecord>,
}

impl GatewayActor {
    /// The gateway of a node in a cluster that started with the membership `genesis`. The guard
    /// waits for heartbeats that come at `heartbeat_interval`.
    pub(crate) fn new(
        options: GatewayOptions,
        rules: ServiceRules,
        genesis: Membership,
        next: Slot,
        heartbeat_interval: Duration,
        leader: Arc<AtomicU64>,
        router: SharedRouter,
    ) -> Self {
        let condition = GatewayCondition {
            is_forming: is_forming(&genesis),
            remote_replicas: router.actors.state.is_none().then(|| genesis.replicas().collect()),
            ..GatewayCondition::default()
        };
        GatewayActor {
            request_table: RequestTable::new(router.me, router.incarnation, options, rules),
            condition,
            will_run_actions: false,
            turns: TurnCounter::default(),
            schedule: Schedule::default(),
            router,
            genesis,
            next,
            leader,
            ballot: None,
            guard: ChangeGuard::default(),
            heartbeat_interval,
            quorum_log: QuorumLog::default(),
            reached: BTreeSet::new(),
            leader_changes: VecDeque::new(),
        }
    }

    fn on_effect(&mut self, now: Time, effect: Effect) {
        if let Effect::Proposed { ticket, slot } = effect {
            self.guard.on_proposed(now, ticket, slot);
        }
        let is_new = match &effect {
            Effect::LeaderChanged(change) => self.record_leader_change(change),
            _ => true,
        };
        if is_new {
            self.request_table.on_effect(now, effect);
        }
    }

    /// Reads what the other actors publish, and passes the whole condition to the table.
    fn update_condition(&mut self, now: Time) {
        let Router { backpressure, upkeep, forks, .. } = &*self.router;
        let upkeep = upkeep.status();
        // Commands that stay in the gateway during a hold (see `docs/internals/drops.md`) have a
        // certain outcome.
        self.condition.log_capacity = match backpressure.cluster_capacity() {
            LogCapacity::Open if upkeep.drops().awaits_slot() => LogCapacity::Stalled,
            capacity => capacity,
        };
        self.condition.is_database_short = backpressure.database_space() >= DiskSpace::Short;
        self.condition.is_encoding = now < backpressure.encoding_until();
        self.condition.has_forked |= forks.has_stopped();
        self.condition.differs = upkeep.comparison.has_stopped;
        if let Some(replica) = &upkeep.replica {
            self.condition.has_pending_entries = replica.framework.has_pending_entries();
            self.condition.is_pending_full = replica.pending.bytes >= PENDING_BYTES_MAX;
        }
        self.request_table.set_condition(now, &self.condition);
    }

    /// Runs the actions once the mailbox is empty, so that the requests of many clients share a
    /// batch.
    fn run_actions_later(&mut self, context: &mut Context<Self>) {
        if !std::mem::replace(&mut self.will_run_actions, true) {
            context.spawn(ready(()).into_actor(self).map(|(), actor, context| {
                actor.will_run_actions = false;
                actor.run_actions(context);
            }));
        }
    }

    /// Lets the thread read further requests, if the next batch or round waits for that.
    fn count_turns(&mut self, context: &mut Context<Self>) {
        if let Some(wait) = self.request_table.turn_wait()
            && let Some(task) = self.turns.count(wait, &self.router.clock)
        {
            context.spawn(task.into_actor(self).map(|turns, actor, context| {
                actor.turns.reset();
                // The task fails only if the runtime of the node ends.
                actor.request_table.end_turns(actor.router.clock.now(), turns.unwrap_or(1));
                actor.run_actions(context);
            }));
        }
    }

    fn run_actions(&mut self, context: &mut Context<Self>) {
        let mut clients: Vec<(Arc<Caller>, Vec<ClientResponse>)> = Vec::new();
        let mut peers: Vec<(NodeId, Vec<ClientResponse>)> = Vec::new();
        let commit_times = self.request_table.commit_times();
        for took in commit_times {
            self.router.gauges.add_commit(took);
        }
        let mut actions = self.request_table.actions().into_iter();
        self.count_turns(context);
        while let Some(action) = actions.next() {
            match action {
                GatewayAction::Send(message) => self.router.send_local(message),
                GatewayAction::Query(query) => {
                    let ticket = query.ticket;
                    if !self.router.try_send_queries(query) {
                        self.request_table.queries_refused(ticket);
                    }
                }
                GatewayAction::Watch(request) => self.watch(request),
                GatewayAction::RejectWatchers(why) => {
                    self.router.send_to_state_machine(ApplyInput::RejectWatchers(why));
                }
                GatewayAction::Relay(to, relay) => self.relay(to, relay),
                GatewayAction::Serve(caller, id, call) => self.serve(caller, id, call, context),
                GatewayAction::Reply(Source::Client(caller), mut response) => {
                    response.restrict_to_version(caller.framework);
                    match clients.last_mut() {
                        Some((last, batch)) if Arc::ptr_eq(last, &caller) => batch.push(response),
                        _ => {
                            let mut batch =
                                Vec::with_capacity(1 + replies_to(&caller, actions.as_slice()));
                            batch.push(response);
                            clients.push((caller, batch));
                        }
                    }
                }
                GatewayAction::Reply(Source::Peer(peer), response) => match peers.last_mut() {
                    Some((last, batch)) if *last == peer => batch.push(response),
                    _ => peers.push((peer, vec![response])),
                },
            }
        }
        self.router.gauges.set_waiting_requests(self.request_table.waiting());
        for (caller, responses) in clients {
            caller.replies.send(responses);
        }
        for (peer, responses) in peers {
            self.send_responses(peer, responses);
        }
        self.arm(context);
    }

    /// Passes a watcher to the state machine, or answers "busy" if its queue is too full.
    fn watch(&self, request: WatchRequest) {
        if let Err(ApplyInput::Watch(request)) =
            self.router.try_send_to_state_machine(ApplyInput::Watch(request))
        {
            send_replies([refuse(request, Refused::Busy)]);
        }
    }

    /// Answers a request that concerns this node itself.
    fn serve(&mut self, caller: Arc<Caller>, id: u64, call: Call, context: &mut Context<Self>) {
        let response = match call {
            Call::Status => return self.report(caller, id, context),
            Call::SnapshotChunk { end, offset } => {
                let request = SnapshotInput::SendToClient { caller, id, end, offset };
                return self.router.send_to_snapshot_store(request);
            }
            Call::Members => self.members(),
            Call::Changes => Response::Changes(self.leader_changes.iter().cloned().collect()),
            _ => {
                // Invariant: the next status shows the request. The request passes two actors of
                // this thread, and a status passes all roles before it reads the exports.
                self.router.ask_snapshot_store(SnapshotRequest::Take);
                Response::TakingSnapshot { end: self.next }
            }
        };
        let leader = self.request_table.leader();
        caller.replies.send(vec![ClientResponse { id, leader, response }]);
    }

    fn relay(&mut self, to: NodeId, relay: Relay) {
        let peers = self.router.peers.get();
        if !peers.is_some_and(|peers| peers.links.relay(to, &relay)) {
            self.request_table.relay_failed(self.router.clock.now(), relay);
        }
    }

    /// Sends responses to the gateway of a peer, each in its own frame, since together they may
    /// exceed the frame limit. If one is lost, the peer repeats the request; sessions make that
    /// safe.
    fn send_responses(&self, peer: NodeId, responses: Vec<ClientResponse>) {
        let peers = self.router.peers.get();
        for response in responses {
            let relay = Relay::Responses(vec![response]);
            if !peers.is_some_and(|peers| peers.links.relay(peer, &relay)) {
                self.router.gauges.count_dropped(1);
            }
        }
    }

    fn members(&self) -> Response {
        let known = self.router.peers.get().map(Peers::known);
        known.map_or(Response::Refused(Refused::Busy), |membership_status| {
            let (from, membership) = membership_status.configurations.newest().clone();
            let report = MembersReport {
                genesis: self.genesis.clone(),
                from,
                membership,
                settled: membership_status.settled,
                next: self.next,
            };
            Response::Members(Box::new(report))
        })
    }

    /// Asks every role of this node for its status, then answers.
    fn report(&self, caller: Arc<Caller>, id: u64, context: &mut Context<Self>) {
        let router = self.router.clone();
        let next = self.next;
        let leader = self.request_table.leader();
        context.spawn(
            async move {
                let roles = describe(&router, None).await;
                let report = status::of_node(&router, &caller.identity, roles, next);
                let response = Response::Status(Box::new(report));
                caller.replies.send(vec![ClientResponse { id, leader, response }]);
            }
            .into_actor(self),
        );
    }

    /// Records a leader change. Returns false if it only reports that the same leader is ready.
    fn record_leader_change(&mut self, change: &LeaderChange) -> bool {
        let leader = change.leader.map(|ballot| ballot.node);
        tracing::info!(target: LOG_TARGET, "leadership changed: {change}");
        let id = leader.map_or(0, |leader| leader.0);
        self.leader.store(id, Ordering::Relaxed);
        self.ballot = change.leader;
        self.router.gauges.count_leader_change(change);
        let record = ChangeRecord { at_ms: clock_ms(), change: change.clone() };
        remember(&mut self.leader_changes, record);
        !matches!(change.took, Some(ElectionPhase::Ready(_)))
    }

    fn update_reach(&self) -> ResponseActFuture<Self, ()> {
        let router = self.router.clone();
        let describe = async move { describe(&router, Some(RoleKind::Election)).await };
        Box::pin(describe.into_actor(self).map(|status, actor, _| {
            actor.router.backpressure.set_quorum_full(status.no_space);
            let reach = Unavailable::of(&status);
            let links =
                || actor.router.peers.get().map(|peers| peers.links.report()).unwrap_or_default();
            actor.quorum_log.update(actor.router.clock.now(), &reach, links);
            actor.condition.reach = reach;
            actor.reached = status.reached;
        }))
    }
}

fn remember(changes: &mut VecDeque<ChangeRecord>, change: ChangeRecord) {
    if changes.len() == CHANGES_MAX {
        changes.pop_front();
    }
    changes.push_back(change);
}

/// The status reported by the roles of a node, or by only one of them.
async fn describe(router: &SharedRouter, only: Option<RoleKind>) -> Status {
    let alarms = health::alarms(router).len() as u64;
    let mut status = Status { alarms, ..Status::default() };
    for (kind, role) in &router.actors.roles {
        if only.is_none_or(|only| only == *kind) {
            let (answer, described) = oneshot::channel();
            role.do_send(RoleInput::Describe(status.clone(), answer));
            status = described.await.unwrap_or(status);
        }
    }
    status
}

/// The number of responses to this caller with which the actions begin.
fn replies_to(caller: &Arc<Caller>, actions: &[GatewayAction]) -> usize {
    let is_reply = |action: &&GatewayAction| match action {
        GatewayAction::Reply(Source::Client(to), _) => Arc::ptr_eq(to, caller),
        _ => false,
    };
    actions.iter().take_while(is_reply).count()
}

impl Actor for GatewayActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(MAILBOX);
        context.spawn(self.update_reach());
        self.arm(context);
    }
}

impl Drop for GatewayActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("gateway"));
    }
}

impl Handler<PooledAnswers> for GatewayActor {
    type Result = ();

    fn handle(&mut self, PooledAnswers(answers): PooledAnswers, context: &mut Context<Self>) {
        let now = self.router.clock.now();
        let answers = std::mem::take(&mut *answers.lock());
        for answer in answers {
            self.request_table.answered_by_pool(now, answer);
        }
        self.run_actions_later(context);
    }
}

impl Handler<GatewayInput> for GatewayActor {
    type Result = ();

    fn handle(&mut self, input: GatewayInput, context: &mut Context<Self>) {
        let now = self.router.clock.now();
        if self.request_table.waiting() == 0 {
            self.tick_if_due(now);
        }
        self.update_condition(now);
        match input {
            GatewayInput::Shutdown => return context.stop(),
            GatewayInput::Requests(caller, requests) => {
                self.request_table.requests(now, caller, requests)
            }
            GatewayInput::Relayed(from, relay) => self.request_table.relayed(now, from, relay),
            GatewayInput::LinkChanged(peer, up) => self.request_table.link_changed(now, peer, up),
            GatewayInput::Effects(effects) => {
                for effect in effects {
                    self.on_effect(now, effect);
                }
            }
            GatewayInput::Applied(batches, next) => {
                self.next = next;
                self.request_table.applied(now, batches, next);
            }
            GatewayInput::Restored(next) => {
                self.next = next;
                self.request_table.restored(now, next);
            }
            GatewayInput::Answered { ticket, next, answers } => {
                self.request_table.answered(now, ticket, next, answers);
            }
        }
        self.run_actions_later(context);
    }
}
