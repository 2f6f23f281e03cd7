//! Routes messages between a node's actors and to other nodes.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use actix::Recipient;
use futures_util::FutureExt;
use paxos_core::internal::{ActorTable, MembershipStatus, ServiceTypes, UpkeepInput};
use paxos_core::{
    Configurations, Envelope, Input, LearnerMessage, LocalMessage, Membership, Message, NodeId,
    RoleKind, Slot, Time, receivers,
};
use paxos_net::internal::NetworkDetails;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use crate::runtime::admission::{MessageAdmission, MessageRoute};
use crate::runtime::backpressure::Backpressure;
use crate::runtime::backups::KnownBackups;
use crate::runtime::chosen_log::{ChosenLog, ReadVotes};
use crate::runtime::clock::Clock;
use crate::runtime::environment::{NodeStep, Observer};
use crate::runtime::failure::Failure;
use crate::runtime::forks::Forks;
use crate::runtime::gauges::Gauges;
use crate::runtime::messages::{
    AppliedDrops, ApplyInput, DropInput, GatewayInput, LogInput, QueryGroup, RoleInput,
    SnapshotInput, SnapshotRequest,
};
use crate::runtime::peers::Peers;
use crate::runtime::recent_results::RecentResults;
use crate::runtime::snapshot_status::{ExportStatus, SnapshotStatus};
use crate::runtime::upkeep::{ForUpkeep, StoreLease, UpkeepHandle};

/// Decoders are recursive. This is the stack of the main thread, which restores the state.
pub(crate) const STACK_BYTES: usize = 8 << 20;

/// The addresses and the shared state of one node's actors. It is complete before the first actor
/// runs.
pub struct Router {
    /// The id of the node.
    pub me: NodeId,
    /// The current run of the node.
    pub incarnation: u64,
    /// The clock of the node.
    pub clock: Clock,
    /// Receives every step of the node, for tests and tools.
    pub observer: Option<Observer>,
    pub(crate) actors: ActorAddresses,
    /// The chosen values, for peers that catch up and for clients.
    pub(crate) chosen_log: ChosenLog,
    /// The membership, and the links to the other nodes. Set as soon as the endpoint exists.
    pub peers: OnceLock<Peers>,
    /// The upkeep actor.
    pub(crate) upkeep: UpkeepHandle,
    pub(crate) stop: StopSignal,
    pub(crate) backpressure: Backpressure,
    pub(crate) gauges: Gauges,
    pub(crate) snapshots: SnapshotStatus,
    /// Without a database, it keeps its default.
    pub(crate) exports: watch::Receiver<ExportStatus>,
    /// The nodes that have stopped serving, because their histories have forked.
    pub(crate) forks: Forks,
    pub(crate) backups: KnownBackups,
    pub(crate) results: RecentResults,
    /// See [`Acceptor::silent_until`](paxos_core::Acceptor::silent_until).
    pub(crate) silent_until: Time,
    pub(crate) setup: RunSetup,
}

/// The parts of the status that stay the same during a run.
#[derive(Default)]
pub(crate) struct RunSetup {
    /// Where clients reach the node.
    pub(crate) address: String,
    /// Its settings, without measurements.
    pub(crate) network: NetworkDetails,
    /// See [`NodeSettings::allow_differences`](crate::config::NodeSettings::allow_differences).
    pub(crate) allows_differences: bool,
    /// The types of the service, for clients.
    pub(crate) types: Option<ServiceTypes>,
    pub(crate) actor: Option<&'static ActorTable>,
    pub(crate) service_name: &'static str,
    /// The version of the program, as its author numbers it.
    pub(crate) program_version: Option<&'static str>,
    /// The version of the service that the node would offer without `hold_upgrade`.
    pub(crate) held_version: Option<u32>,
    pub(crate) started: Time,
}

/// The mailboxes of a node. A recipient takes one type of message, so some actors have several.
pub(crate) struct ActorAddresses {
    /// The roles that this process hosts.
    pub(crate) roles: BTreeMap<RoleKind, Recipient<RoleInput>>,
    pub(crate) log: Recipient<LogInput>,
    pub(crate) lease_store: Recipient<StoreLease>,
    pub(crate) votes: Recipient<ReadVotes>,
    /// `None` on a witness.
    pub(crate) state: Option<StateActors>,
    pub(crate) gateway: Recipient<GatewayInput>,
}

/// The apply actor and the snapshot store.
pub(crate) struct StateActors {
    pub(crate) apply: Recipient<ApplyInput>,
    pub(crate) queries: Recipient<QueryGroup>,
    pub(crate) drops: Recipient<DropInput>,
    pub(crate) snapshot_store: Recipient<SnapshotInput>,
    pub(crate) snapshot_requests: Recipient<SnapshotRequest>,
    pub(crate) snapshot_drops: Recipient<AppliedDrops>,
}

/// Connects the actors to the task that runs their node.
pub(crate) struct StopSignal {
    /// Receives the reason if the node has to stop.
    failures: UnboundedSender<Failure>,
    is_stopping: AtomicBool,
    is_aborted: AtomicBool,
}

impl StopSignal {
    pub(crate) fn new(failures: UnboundedSender<Failure>) -> Self {
        StopSignal {
            failures,
            is_stopping: AtomicBool::new(false),
            is_aborted: AtomicBool::new(false),
        }
    }

    /// From now on, the end of an actor is no failure.
    pub(crate) fn begin(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Whether the node ends without waiting for its actors.
    pub(crate) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}

/// The router, shared by all actors of a node.
pub type SharedRouter = Arc<Router>;

/// Messages with their senders, by the role of this node that receives them.
type ByRole = BTreeMap<RoleKind, Vec<(NodeId, Message)>>;

impl Router {
    /// Sends envelopes: to other nodes through links, to this node's roles directly.
    pub fn dispatch(&self, envelopes: impl IntoIterator<Item = Envelope>) {
        let mut local = ByRole::new();
        let load = self.backpressure.load();
        for envelope in envelopes {
            let is_own = envelope.to == self.me;
            let route = if is_own { MessageRoute::Own } else { MessageRoute::ToPeer };
            let is_forked = !self.forks.admit_messages(envelope.to);
            let admission = load.admit(route, is_forked, &envelope.message);
            if admission == MessageAdmission::Forked {
                continue;
            }
            self.observe(&NodeStep::Sent(&envelope));
            let Envelope { from, to, message } = envelope;
            if is_own {
                self.sort_by_role(&mut local, admission, from, message);
            } else if admission != MessageAdmission::Withheld
                && let Some(peers) = self.peers.get()
            {
                if is_fetch(&message) {
                    // The peer then knows of a fork before it would send the values of its side.
                    self.forks.send_report(to, peers);
                }
                peers.links.send(to, &message);
            }
        }
        for (role, batch) in local {
            if let Some(address) = self.actors.roles.get(&role) {
                address.do_send(RoleInput::Deliver(batch));
            }
        }
    }

    /// Sends a message to the roles of this node.
    pub fn send_local(&self, message: LocalMessage) {
        self.dispatch([Envelope::local(self.me, message)]);
    }

    /// Sends an input to every role.
    pub(crate) fn send_to_roles(&self, input: Input) {
        for role in self.actors.roles.values() {
            role.do_send(RoleInput::Input(input.clone()));
        }
    }

    /// Passes messages of another node to the roles. If the mailbox of a role is full, its messages
    /// are dropped, as on a lossy network.
    pub fn receive(&self, from: NodeId, messages: Vec<Message>) {
        let mut local = ByRole::new();
        let load = self.backpressure.load();
        let is_forked = !self.forks.admit_messages(from);
        for message in messages {
            let admission = load.admit(MessageRoute::FromPeer, is_forked, &message);
            if admission != MessageAdmission::Forked {
                self.observe(&NodeStep::Received { from, message: &message });
                self.sort_by_role(&mut local, admission, from, message);
            }
        }
        for (role, batch) in local {
            let Some(address) = self.actors.roles.get(&role) else { continue };
            let count = batch.len() as u64;
            if address.try_send(RoleInput::Deliver(batch)).is_err() {
                self.gauges.count_dropped(count);
            }
        }
    }

    fn sort_by_role(
        &self,
        by_role: &mut ByRole,
        admission: MessageAdmission,
        from: NodeId,
        message: Message,
    ) {
        let accepts = |role: RoleKind| {
            let is_reached = admission.reaches(role);
            if !is_reached {
                self.gauges.count_dropped(1);
            }
            is_reached
        };
        if let [others @ .., last] = receivers(&message) {
            for role in others.iter().filter(|role| accepts(**role)) {
                by_role.entry(*role).or_default().push((from, message.clone()));
            }
            if accepts(*last) {
                by_role.entry(*last).or_default().push((from, message));
            }
        }
    }

    /// Sends an input to the actor of the state machine. A witness has no such actor, and hosts no
    /// role that sends such inputs.
    pub fn send_to_state_machine(&self, input: ApplyInput) {
        if let Some(state) = &self.actors.state {
            self.backpressure.apply_queue().add(input.size());
            state.apply.do_send(input);
        }
    }

    /// Sends a request of a client to the state machine. Returns the request if the node has no
    /// replica, the replica is stuck, or its queue is over half full.
    pub fn try_send_to_state_machine(&self, request: ApplyInput) -> Result<(), ApplyInput> {
        if self.state_with_room().is_none() {
            return Err(request);
        }
        self.send_to_state_machine(request);
        Ok(())
    }

    /// Sends queries to the state machine. Returns false if the node has no replica, the replica is
    /// stuck, or its queue is over half full.
    pub fn try_send_queries(&self, queries: QueryGroup) -> bool {
        let Some(state) = self.state_with_room() else { return false };
        self.backpressure.apply_queue().add(queries.size());
        state.queries.do_send(queries);
        true
    }

    fn state_with_room(&self) -> Option<&StateActors> {
        let state = self.actors.state.as_ref()?;
        let has_room = self.backpressure.load().accepts_reads();
        (has_room && !self.upkeep.is_replica_stuck()).then_some(state)
    }

    /// Sends an input to the snapshot store.
    pub fn send_to_snapshot_store(&self, input: SnapshotInput) {
        if let Some(state) = &self.actors.state {
            state.snapshot_store.do_send(input);
        }
    }

    pub(crate) fn ask_snapshot_store(&self, request: SnapshotRequest) {
        if let Some(state) = &self.actors.state {
            state.snapshot_requests.do_send(request);
        }
    }

    /// Reports a step to the observer of the node.
    pub fn observe(&self, step: &NodeStep<'_>) {
        if let Some(observer) = &self.observer {
            observer(step);
        }
    }

    /// Handles a change of the memberships of the learner, or that the newest one has settled.
    pub fn update_membership(&self, status: MembershipStatus) {
        let updated = self.peers.get().map(|peers| peers.update_membership(status));
        if let Some(Err(failure)) = updated {
            self.fail(failure);
        }
    }

    /// Handles the memberships that a peer has reported.
    pub(crate) fn on_reported_members(&self, from: NodeId, status: MembershipStatus) {
        let Some(peers) = self.peers.get() else { return };
        match peers.on_report(from, &status, |node| self.forks.admit_messages(node)) {
            Err(failure) => self.fail(failure),
            // Without a learner, the roles and the upkeep have no other source.
            Ok(true) if self.actors.state.is_none() => {
                let newest = Configurations::genesis(status.configurations.newest().1.clone());
                self.send_to_roles(Input::Members(newest.clone()));
                let members = MembershipStatus { configurations: newest, settled: true };
                self.upkeep.send(UpkeepInput::Members(members));
            }
            Ok(_) => {}
        }
    }

    /// The time in which the cluster should choose and apply a slot, by recent measurements.
    pub(crate) fn slot_time(&self) -> Duration {
        // A record first waits for the write in progress.
        let least = 2 * self.gauges.steady_write_time() + self.upkeep.slowest_link().timeout();
        self.gauges.commit_time().max(least)
    }

    /// Stops all actors. Each one completes its queue, and the log comes last, so that it writes
    /// what the others have sent.
    pub async fn stop_actors(&self) {
        self.stop.begin();
        // Sending fails if the actor has already stopped.
        self.actors.gateway.send(GatewayInput::Shutdown).await.ok();
        self.upkeep.mailbox.send(ForUpkeep::Shutdown).await.ok();
        for role in self.actors.roles.values() {
            role.send(RoleInput::Shutdown).await.ok();
        }
        if let Some(StateActors { apply, snapshot_store, .. }) = &self.actors.state {
            snapshot_store.send(SnapshotInput::Shutdown).await.ok();
            apply.send(ApplyInput::Shutdown).await.ok();
        }
        self.actors.log.send(LogInput::Shutdown).await.ok();
    }

    /// Stops all actors as soon as possible, without waiting for them.
    pub fn abort_actors(&self) {
        self.stop.begin();
        self.stop.is_aborted.store(true, Ordering::Relaxed);
        self.actors.gateway.do_send(GatewayInput::Shutdown);
        self.upkeep.mailbox.do_send(ForUpkeep::Shutdown);
        for role in self.actors.roles.values() {
            role.do_send(RoleInput::Shutdown);
        }
        if let Some(StateActors { apply, snapshot_store, .. }) = &self.actors.state {
            snapshot_store.do_send(SnapshotInput::Shutdown);
            apply.do_send(ApplyInput::Shutdown);
        }
        self.actors.log.do_send(LogInput::Shutdown);
    }

    /// For how long the node still takes no part in an election, after its start. A campaign waits
    /// for the usual lease, so only a longer time counts.
    pub(crate) fn elects_after(&self) -> Option<Duration> {
        let rest = self.silent_until.since(self.clock.now());
        (rest > Membership::LEASE).then_some(rest)
    }

    /// Starts a thread of this node. If it panics, the node fails; `part` names it in the error.
    pub fn spawn_thread(
        self: &Arc<Self>,
        name: &str,
        part: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let router = self.clone();
        thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(move || {
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                router.fail(Failure::Actor(part));
            }
        })
    }

    /// Starts a task of this node on the present thread. If it panics, the node fails; `part` names
    /// it in the error.
    pub(crate) fn spawn_task(self: &Arc<Self>, part: &'static str, task: impl Future + 'static) {
        let router = Arc::downgrade(self);
        actix_rt::spawn(async move {
            if AssertUnwindSafe(task).catch_unwind().await.is_err()
                && let Some(router) = router.upgrade()
            {
                router.fail(Failure::Actor(part));
            }
        });
    }

    /// Whether the cluster has yet to open, as far as this node knows.
    pub(crate) fn is_forming(&self) -> bool {
        let next = self.upkeep.status().replica.map_or(Slot::FIRST, |replica| replica.next);
        self.peers.get().is_some_and(|peers| peers.refuses_clients(next))
    }

    /// Reports that the node cannot continue.
    pub fn fail(&self, failure: Failure) {
        if !self.stop.has_begun() {
            // Sending fails only if the node has already been dropped.
            self.stop.failures.send(failure).ok();
        }
    }
}

fn is_fetch(message: &Message) -> bool {
    matches!(message, Message::Learner(LearnerMessage::Fetch { .. }))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::AtomicUsize;

    use actix::{Actor, Context, Handler};
    use bytes::Bytes;
    use paxos_core::internal::Batch;
    use paxos_core::{Ballot, Effect, Value};

    use super::*;
    use crate::actors::log::tests::{Nobody, router};
    use crate::runtime::admission::QueueLimits;
    use crate::runtime::messages::QueryRequest;

    /// Counts the messages of a learner.
    struct Learner(Arc<AtomicUsize>);

    impl Actor for Learner {
        type Context = Context<Self>;
    }

    impl Handler<RoleInput> for Learner {
        type Result = ();

        fn handle(&mut self, input: RoleInput, _: &mut Context<Self>) {
            let RoleInput::Deliver(batch) = input else { return };
            self.0.fetch_add(batch.len(), Ordering::Relaxed);
        }
    }

    #[actix_rt::test]
    async fn the_panic_of_a_task_ends_the_node() {
        let (failures, mut reported) = tokio::sync::mpsc::unbounded_channel();
        let mut router = Arc::into_inner(router()).unwrap();
        router.stop = StopSignal::new(failures);
        let router = Arc::new(router);
        router.spawn_task("harmless", async {});
        router.spawn_task("faulty", async { panic!("a planted panic") });
        tokio::task::yield_now().await;
        drop(router);
        assert_matches!(reported.recv().await, Some(Failure::Actor("faulty")));
        assert!(reported.recv().await.is_none());
    }

    #[actix_rt::test]
    async fn the_queue_of_the_state_machine_is_limited() {
        let received = Arc::<AtomicUsize>::default();
        let learner = Learner(received.clone()).start();
        let nobody = Nobody.start();
        let queries = nobody.clone().recipient();
        let apply = nobody.clone().recipient();
        let snapshot_drops = nobody.clone().recipient();
        let drops = nobody.clone().recipient();
        let snapshot_store = nobody.clone().recipient();
        let snapshot_requests = nobody.recipient();
        let mut router = Arc::into_inner(router()).unwrap();
        router.actors.roles.insert(RoleKind::Learner, learner.clone().recipient());
        router.actors.state = Some(StateActors {
            apply,
            queries,
            drops,
            snapshot_store,
            snapshot_requests,
            snapshot_drops,
        });
        let until = Time(0).after(Duration::from_secs(1));
        let query = || {
            let queries = vec![Bytes::new()];
            QueryGroup::anonymous(QueryRequest { ticket: 1, next: Slot(0), until, queries })
        };
        let receive = || {
            let fetch = Message::Learner(LearnerMessage::Fetch { first: Slot(1) });
            router.receive(NodeId(2), vec![fetch]);
        };
        let apply = |bytes: usize| {
            let batch = Batch { stamp: Time(0), by: Ballot::ZERO, bytes: vec![0; bytes].into() };
            let value = Value::Commands(batch);
            let effects = vec![Effect::Apply { slot: Slot(1), value }];
            router.send_to_state_machine(ApplyInput::Effects(effects));
        };
        assert!(router.try_send_queries(query()));
        apply(QueueLimits::DEFAULT.apply_queue / 2);
        receive();
        assert!(!router.try_send_queries(query()), "queries leave room for chosen values");
        apply(QueueLimits::DEFAULT.apply_queue / 2);
        receive();
        // The mailbox keeps the order, so this message is handled after all others.
        learner.send(RoleInput::Deliver(Vec::new())).await.unwrap();
        assert_eq!(received.load(Ordering::Relaxed), 1);
        assert_eq!(router.gauges.dropped(), 1);
    }
}
