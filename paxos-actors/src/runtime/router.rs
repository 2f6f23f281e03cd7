//! Routes messages between a node's actors and to other nodes, and limits the queues of the log and
//! the state machine.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use actix::Recipient;
use parking_lot::Mutex;
use paxos_core::upkeep::UpkeepInput;
use paxos_core::{
    AcceptorMessage, Configurations, Envelope, ExtendedInput, LearnerMessage, LocalMessage,
    Membership, MembershipStatus, Message, NodeId, RoleKind, Time, receivers,
};
use tokio::sync::mpsc::UnboundedSender;

use crate::log::DiskSpace;
use crate::runtime::backups::KnownBackups;
use crate::runtime::chosen_log::ChosenLog;
use crate::runtime::clock::Clock;
use crate::runtime::environment::{NodeStep, Observer};
use crate::runtime::exports::{Exports, ViewGate};
use crate::runtime::failure::Failure;
use crate::runtime::forks::Forks;
use crate::runtime::load::Load;
use crate::runtime::messages::{
    ApplyInput, GatewayInput, LogInput, QueryGroup, RoleInput, SnapshotInput,
};
use crate::runtime::peers::Peers;
use crate::runtime::upkeep::{ExtendedRoleInput, ForUpkeep, StoreLease, UpkeepHandle};

/// Maximum number of bytes that may wait for the log. Beyond this limit, the node drops messages
/// that would add records, including its own, and its gateway holds back commands.
pub const WRITE_QUEUE_MAX: usize = 32 << 20;

/// Maximum number of bytes that may wait for the state machine. Beyond this limit, the node drops
/// messages to its learner, and fetches the values when the state machine has caught up. Beyond
/// half of it, queries and watchers are answered "busy". The leader's own commands are limited by
/// its batches in flight.
pub const APPLY_QUEUE_MAX: usize = 32 << 20;

/// Maximum number of bytes of applied values that a node with a full disk keeps without a snapshot.
/// Beyond this limit, it learns no more values until there is space.
pub const UNSAVED_MAX: u64 = 256 << 20;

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
    /// The roles that this process hosts.
    pub roles: BTreeMap<RoleKind, Recipient<RoleInput>>,
    /// The same roles, for extended inputs.
    pub(crate) extended_roles: BTreeMap<RoleKind, Recipient<ExtendedRoleInput>>,
    /// The log.
    pub log: Recipient<LogInput>,
    /// The log, for the length of leases.
    pub(crate) lease_store: Recipient<StoreLease>,
    /// The chosen values, for peers that catch up and for clients.
    pub(crate) chosen_log: ChosenLog,
    /// The apply actor and the snapshot store, if this process stores it.
    pub state: Option<StateActors>,
    /// The gateway.
    pub gateway: Recipient<GatewayInput>,
    /// The membership, and the links to the other nodes. Set as soon as the endpoint exists.
    pub peers: OnceLock<Peers>,
    /// The upkeep actor.
    pub(crate) upkeep: UpkeepHandle,
    /// Receives the reason if the node has to stop.
    pub failures: UnboundedSender<Failure>,
    /// The current load of the node.
    pub load: Load,
    /// The commits and exports of its database, if it has one.
    pub(crate) exports: Option<Mutex<Exports>>,
    pub(crate) view_gate: ViewGate,
    /// The nodes that have stopped serving, because their histories have forked.
    pub(crate) forks: Forks,
    pub(crate) backups: KnownBackups,
    /// See [`Acceptor::silent_until`](paxos_core::Acceptor::silent_until).
    pub(crate) silent_until: Time,
    /// The URL of its HTTP server, once it listens.
    pub http: OnceLock<String>,
}

/// The apply actor and the snapshot store.
pub struct StateActors {
    /// The actor of the state machine.
    pub apply: Recipient<ApplyInput>,
    /// The same actor.
    pub queries: Recipient<QueryGroup>,
    /// The snapshot store.
    pub snapshot_store: Recipient<SnapshotInput>,
}

/// The router, shared by all actors of a node.
pub type SharedRouter = Arc<Router>;

/// Messages with their senders, by the role of this node that receives them.
type ByRole = BTreeMap<RoleKind, Vec<(NodeId, Message)>>;

/// What the log accepts at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCapacity {
    /// Everything.
    Open,
    /// Nothing: too many bytes wait for the disk.
    Stalled,
    /// The disk is almost full: no new values should be proposed, but those in flight still fit.
    Short,
    /// The disk is full: only records without values.
    Full,
}

impl Router {
    pub(crate) fn exports(&self) -> &Mutex<Exports> {
        self.exports.as_ref().expect("only a node with a database calls this")
    }

    /// Tells the roles which exports a peer can fetch, if that has changed.
    ///
    /// Invariant: a peer is offered an export only while the log after it is kept. Otherwise the
    /// peer would need the next export as soon as it has imported this one.
    pub(crate) fn update_exports(&self) {
        let Some(mut exports) = self.exports.as_ref().map(Mutex::lock) else { return };
        let offered = exports.retention.files_from(self.chosen_log.retained.first());
        if offered != exports.offered {
            exports.offered.clone_from(&offered);
            self.send_to_roles(ExtendedInput::Exports(offered));
        }
    }

    /// Whether a fetch should wait. The link of the peer would not repeat a dropped answer before
    /// the state machine has run out of work.
    fn delays_fetches(&self, log_capacity: LogCapacity) -> bool {
        log_capacity == LogCapacity::Stalled
            || self.load.applying.load(Ordering::Relaxed) > APPLY_QUEUE_MAX / 4 * 3
    }

    /// What the log accepts at the moment.
    pub fn log_capacity(&self) -> LogCapacity {
        if self.load.writing.load(Ordering::Relaxed) > WRITE_QUEUE_MAX {
            return LogCapacity::Stalled;
        }
        match self.load.space.load(Ordering::Relaxed) {
            0 if self.load.is_database(DiskSpace::Full) => LogCapacity::Short,
            0 => LogCapacity::Open,
            1 => LogCapacity::Short,
            _ => LogCapacity::Full,
        }
    }

    /// What the logs of the cluster accept. If too few acceptors have space, new values are held
    /// back as if the disk of this node were almost full.
    pub(crate) fn cluster_capacity(&self) -> LogCapacity {
        match self.log_capacity() {
            LogCapacity::Open if self.load.no_space.load(Ordering::Relaxed) => LogCapacity::Short,
            log_capacity => log_capacity,
        }
    }

    pub(crate) fn accepts_proposals(&self) -> bool {
        self.cluster_capacity() == LogCapacity::Open
    }

    /// Sets how much disk space the log has.
    pub fn set_space(&self, space: DiskSpace) {
        self.load.space.store(space as u8, Ordering::Relaxed);
    }

    /// Whether a message to a role has to be dropped because of its consequences: a record for a
    /// log that cannot accept it, or more values in memory than a node with a full disk may hold. A
    /// timer of the sender repeats the message, as if it had been lost on the network.
    fn must_drop(
        &self,
        log_capacity: LogCapacity,
        role: RoleKind,
        from: NodeId,
        message: &Message,
    ) -> bool {
        let stalled = log_capacity == LogCapacity::Stalled;
        let unsaved = || self.load.unsaved.load(Ordering::Relaxed) > UNSAVED_MAX;
        match (role, message) {
            _ if matches!(log_capacity, LogCapacity::Open | LogCapacity::Short) => false,
            (RoleKind::Acceptor, Message::Acceptor(message)) => match message {
                // A new leader must get a no-op chosen before it can answer reads.
                AcceptorMessage::Accept { value, .. } => stalled || value.size() > 0,
                // The acceptor answers it without writing to disk.
                AcceptorMessage::Confirm { .. } => false,
                _ => stalled,
            },
            // The node's own proposals are limited, and have to be chosen before another node can
            // lead.
            (RoleKind::Learner, Message::Acceptor(_)) if from == self.me => false,
            (
                RoleKind::Learner,
                Message::Acceptor(_)
                | Message::Learner(
                    LearnerMessage::Fill { .. } | LearnerMessage::Chosen { value: Some(_), .. },
                ),
            ) => stalled || unsaved(),
            _ => false,
        }
    }

    /// Sends envelopes: to other nodes through links, to this node's roles directly.
    pub fn dispatch(&self, envelopes: impl IntoIterator<Item = Envelope>) {
        let mut local = ByRole::new();
        let log_capacity = self.log_capacity();
        for envelope in envelopes {
            if !self.forks.admit_messages(envelope.to)
                && !matches!(envelope.message, Message::Local(_))
            {
                continue;
            }
            self.observe(&NodeStep::Sent(&envelope));
            let Envelope { from, to, message } = envelope;
            if to == self.me {
                self.sort_by_role(&mut local, log_capacity, from, message);
            } else if is_fetch(&message) && self.delays_fetches(log_capacity) {
                // The answer could be dropped, so the request is not sent.
            } else if let Some(peers) = self.peers.get() {
                if is_fetch(&message) {
                    // The peer then knows of a fork before it would send the values of its side.
                    self.forks.send_report(to, peers);
                }
                peers.links.send(to, &message);
            }
        }
        for (role, batch) in local {
            if let Some(address) = self.roles.get(&role) {
                address.do_send(RoleInput::Deliver(batch));
            }
        }
    }

    /// Sends a message to the roles of this node.
    pub fn send_local(&self, message: LocalMessage) {
        self.dispatch([Envelope::local(self.me, message)]);
    }

    /// Sends an input to every role.
    pub(crate) fn send_to_roles(&self, input: ExtendedInput) {
        let input = Arc::new(input);
        for role in self.extended_roles.values() {
            role.do_send(ExtendedRoleInput(input.clone()));
        }
    }

    /// Passes messages of another node to the roles. If the mailbox of a role is full, its messages
    /// are dropped, as on a lossy network.
    pub fn receive(&self, from: NodeId, messages: Vec<Message>) {
        if !self.forks.admit_messages(from) {
            return;
        }
        let mut local = ByRole::new();
        let log_capacity = self.log_capacity();
        for message in messages {
            self.observe(&NodeStep::Received { from, message: &message });
            self.sort_by_role(&mut local, log_capacity, from, message);
        }
        let behind = self.load.applying.load(Ordering::Relaxed) > APPLY_QUEUE_MAX;
        for (role, batch) in local {
            let Some(address) = self.roles.get(&role) else { continue };
            let count = batch.len() as u64;
            let overloaded = behind && role == RoleKind::Learner;
            if overloaded || address.try_send(RoleInput::Deliver(batch)).is_err() {
                self.load.dropped.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    fn sort_by_role(
        &self,
        by_role: &mut ByRole,
        log_capacity: LogCapacity,
        from: NodeId,
        message: Message,
    ) {
        let accepts = |role: RoleKind, message: &Message| {
            let drops = self.must_drop(log_capacity, role, from, message);
            self.load.dropped.fetch_add(u64::from(drops), Ordering::Relaxed);
            !drops
        };
        if let [others @ .., last] = receivers(&message) {
            for role in others.iter().filter(|role| accepts(**role, &message)) {
                by_role.entry(*role).or_default().push((from, message.clone()));
            }
            if accepts(*last, &message) {
                by_role.entry(*last).or_default().push((from, message));
            }
        }
    }

    /// Sends an input to the actor of the state machine. A witness has no such actor, and hosts no
    /// role that sends such inputs.
    pub fn send_to_state_machine(&self, input: ApplyInput) {
        if let Some(state) = &self.state {
            self.load.applying.fetch_add(input.size(), Ordering::Relaxed);
            state.apply.do_send(input);
        }
    }

    /// Like [`Router::send_to_state_machine`], for a request of a client. If the queue of the state
    /// machine is too full, returns the request.
    pub fn try_send_to_state_machine(&self, request: ApplyInput) -> Result<(), ApplyInput> {
        if self.state_with_room().is_none() {
            return Err(request);
        }
        self.send_to_state_machine(request);
        Ok(())
    }

    /// Like [`Router::try_send_to_state_machine`]. Returns whether the queries were sent.
    pub fn try_send_queries(&self, queries: QueryGroup) -> bool {
        let Some(state) = self.state_with_room() else { return false };
        self.load.applying.fetch_add(queries.size(), Ordering::Relaxed);
        state.queries.do_send(queries);
        true
    }

    fn state_with_room(&self) -> Option<&StateActors> {
        let is_behind = self.load.applying.load(Ordering::Relaxed) > APPLY_QUEUE_MAX / 2;
        let state = self.state.as_ref()?;
        (!is_behind && !self.upkeep.status().is_blocked).then_some(state)
    }

    /// Sends an input to the snapshot store.
    pub fn send_to_snapshot_store(&self, input: SnapshotInput) {
        if let Some(state) = &self.state {
            state.snapshot_store.do_send(input);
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
            Ok(true) if self.state.is_none() => {
                let newest = Configurations::genesis(status.configurations.newest().1.clone());
                self.send_to_roles(ExtendedInput::Members(newest.clone()));
                let members = MembershipStatus { configurations: newest, settled: true };
                self.upkeep.send(UpkeepInput::Members(members));
            }
            Ok(_) => {}
        }
    }

    /// The time in which the cluster should choose and apply a slot, by recent measurements.
    pub(crate) fn slot_time(&self) -> Duration {
        // A record first waits for the write in progress.
        let least = 2 * self.load.steady_write_time() + self.upkeep.slowest_link().timeout();
        self.load.throughput.lock().commit_time().max(least)
    }

    /// Stops all actors. Each one completes its queue, and the log comes last, so that it writes
    /// what the others have sent.
    pub async fn stop_actors(&self) {
        self.load.stopping.store(true, Ordering::Relaxed);
        // Sending fails if the actor has already stopped.
        self.gateway.send(GatewayInput::Shutdown).await.ok();
        self.upkeep.mailbox.send(ForUpkeep::Shutdown).await.ok();
        for role in self.roles.values() {
            role.send(RoleInput::Shutdown).await.ok();
        }
        if let Some(StateActors { apply, snapshot_store, .. }) = &self.state {
            snapshot_store.send(SnapshotInput::Shutdown).await.ok();
            apply.send(ApplyInput::Shutdown).await.ok();
        }
        self.log.send(LogInput::Shutdown).await.ok();
    }

    /// Stops all actors as soon as possible, without waiting for them.
    pub fn abort_actors(&self) {
        self.load.stopping.store(true, Ordering::Relaxed);
        self.gateway.do_send(GatewayInput::Shutdown);
        self.upkeep.mailbox.do_send(ForUpkeep::Shutdown);
        for role in self.roles.values() {
            role.do_send(RoleInput::Shutdown);
        }
        if let Some(StateActors { apply, snapshot_store, .. }) = &self.state {
            snapshot_store.do_send(SnapshotInput::Shutdown);
            apply.do_send(ApplyInput::Shutdown);
        }
        self.log.do_send(LogInput::Shutdown);
    }

    /// For how long the node still takes no part in an election, after its start. A campaign waits
    /// for the usual lease, so only a longer time counts.
    pub(crate) fn elects_after(&self) -> Option<Duration> {
        let rest = self.silent_until.since(self.clock.now());
        (rest > Membership::LEASE).then_some(rest)
    }

    /// The texts of all alarms.
    pub(crate) fn alarms(&self) -> Vec<String> {
        [self.forks.alarms(), self.upkeep.status().alarms.clone()].concat()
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

    /// Reports that the node cannot continue.
    pub fn fail(&self, failure: Failure) {
        if !self.load.stopping.load(Ordering::Relaxed) {
            // Sending fails only if the node has already been dropped.
            self.failures.send(failure).ok();
        }
    }
}

fn is_fetch(message: &Message) -> bool {
    matches!(message, Message::Learner(LearnerMessage::Fetch { .. }))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use actix::{Actor, Context, Handler};
    use bytes::Bytes;
    use paxos_core::{Ballot, Batch, Effect, Slot, Value};

    use super::*;
    use crate::actors::log::tests::{Nobody, router};
    use crate::runtime::messages::QueryRequest;

    #[test]
    fn values_are_dropped_while_the_log_cannot_accept_them() {
        actix_rt::System::new().block_on(async {
            let router = router();
            let me = router.me;
            let peer = NodeId(2);
            let ballot = Ballot::ZERO;
            let slot = Slot(1);
            let accept = |value| Message::Acceptor(AcceptorMessage::Accept { ballot, slot, value });
            let batch = Batch { stamp: Time(1), by: Ballot::ZERO, bytes: vec![7; 9].into() };
            let noop = accept(Value::Noop);
            let accept = accept(Value::Commands(batch));
            let confirm = Message::Acceptor(AcceptorMessage::Confirm { ballot, round: 1 });
            let prepare =
                Message::Acceptor(AcceptorMessage::Prepare { ballot, first: slot, given_up: None });
            let dropped_by = |from, message: &Message| {
                let dropped_by = |role: &&RoleKind| {
                    router.must_drop(router.log_capacity(), **role, from, message)
                };
                receivers(message).iter().filter(dropped_by).copied().collect::<Vec<_>>()
            };
            let acceptor = vec![RoleKind::Acceptor];
            let both = vec![RoleKind::Acceptor, RoleKind::Learner];

            for space in [DiskSpace::Enough, DiskSpace::Short] {
                router.set_space(space);
                assert_eq!(dropped_by(peer, &accept), []);
            }
            router.set_space(DiskSpace::Full);
            assert_eq!(
                (dropped_by(peer, &accept), dropped_by(peer, &prepare)),
                (acceptor.clone(), vec![])
            );
            assert_eq!(dropped_by(peer, &noop), []);
            router.load.unsaved.store(UNSAVED_MAX + 1, Ordering::Relaxed);
            assert_eq!(dropped_by(peer, &accept), both);

            router.set_space(DiskSpace::Enough);
            router.load.writing.store(WRITE_QUEUE_MAX + 1, Ordering::Relaxed);
            assert_eq!(
                (dropped_by(peer, &accept), dropped_by(me, &accept)),
                (both, acceptor.clone())
            );
            assert_eq!(
                (dropped_by(peer, &prepare), dropped_by(peer, &confirm)),
                (acceptor, vec![])
            );
        });
    }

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
    async fn the_queue_of_the_state_machine_is_limited() {
        let received = Arc::<AtomicUsize>::default();
        let learner = Learner(received.clone()).start();
        let nobody = Nobody.start();
        let queries = nobody.clone().recipient();
        let apply = nobody.clone().recipient();
        let snapshot_store = nobody.recipient();
        let router = Router {
            roles: [(RoleKind::Learner, learner.clone().recipient())].into(),
            state: Some(StateActors { apply, queries, snapshot_store }),
            ..Arc::into_inner(router()).unwrap()
        };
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
        apply(APPLY_QUEUE_MAX / 2);
        receive();
        assert!(!router.try_send_queries(query()), "queries leave room for chosen values");
        apply(APPLY_QUEUE_MAX / 2);
        receive();
        // The mailbox keeps the order, so this message is handled after all others.
        learner.send(RoleInput::Deliver(Vec::new())).await.unwrap();
        assert_eq!(received.load(Ordering::Relaxed), 1);
        assert_eq!(router.load.dropped.load(Ordering::Relaxed), 1);
    }
}
