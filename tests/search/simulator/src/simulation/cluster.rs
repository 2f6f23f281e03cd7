//! A simulated cluster for test scenarios. The scenario controls all faults. The world, nodes,
//! disks, clients and checkers are those of the random runs. A violated property ends the scenario
//! with a panic.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use paxos_core::internal::{AppliedSlots, MembershipError, Replica, ReplicaSummary, UpkeepInput};
use paxos_core::{Envelope, FrameworkVersion, Membership, NodeId, Random, ReadLevel, Time};

use super::client::{Client, ClientOperation, PendingOperation};
use super::events::Event;
use super::faults::StopKind;
use super::plan::{FaultCounts, Plan, Settings};
use super::planted_bug::NoPlantedBug;
use super::report::Report;
use super::services::{Service, Services};
use super::situations::Situation;
use super::snapshot_fields::edit_replica;
use super::world::{PROGRESS_WITHIN, World};

/// The key of the links that the scenario cuts, among all partitions.
const SCENARIO_PARTITION: u64 = u64::MAX;

/// The length of a leader lease, unless a scenario sets another.
const LEASE: Duration = Duration::from_millis(200);

/// The time after which a log reports a stalled disk.
pub(super) const STALL_DETECTION_TIME: Duration = Duration::from_secs(1);

/// Maximum number of bytes that wait for a slow link. Further messages are dropped.
const QUEUE_MAX: u64 = 64 << 10;

/// A simulated cluster with clients that send operations continuously.
pub struct Cluster {
    world: World<'static>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a cluster at {}, led by {:?}", self.world.now, self.leader())
    }
}

impl Cluster {
    /// A cluster with this number of voters, a network without faults and four clients.
    pub fn of(voters: u64) -> Self {
        Self::planned(voters, 1, |plan| plan)
    }

    /// A cluster of voters without faults. `change` adjusts the plan of this seed.
    pub fn planned(voters: u64, seed: u64, change: impl FnOnce(Plan) -> Plan) -> Self {
        let without_faults = |plan: Plan| Plan {
            clients: 4,
            operations: u64::MAX,
            think_time: Duration::from_millis(100),
            latency: Duration::from_millis(2),
            loss: 0,
            loss_to: BTreeMap::new(),
            duplication: 0,
            reordering: 0,
            // A scenario has only the faults that it asks for.
            local_reordering: 0,
            sync: Duration::from_millis(1),
            handling: Duration::ZERO,
            drift: false,
            follower_reads: false,
            roles_change: true,
            faults: BTreeMap::new(),
            fault_period: Duration::from_secs(1 << 30),
            service_timers: false,
            framework: FrameworkVersion::LATEST,
            idempotency_keys: false,
            closed_ports: false,
            settings: Settings::default(),
            ..plan.with_window(64).of_voters(voters).with_lease(LEASE, 50_000)
        };
        let mut world = World::new(
            seed,
            |plan| change(without_faults(plan)),
            None,
            Box::leak(Box::new(NoPlantedBug)),
        );
        let nodes: Vec<_> = world.hosts.keys().copied().collect();
        nodes.into_iter().for_each(|node| world.schedule(Duration::ZERO, Event::Restart(node)));
        (0..world.clients.len())
            .for_each(|id| world.schedule(Duration::ZERO, Event::StartOperation(id)));
        Cluster { world }
    }

    /// All nodes.
    pub fn nodes(&self) -> Vec<u64> {
        self.world.hosts.keys().map(|node| node.0).collect()
    }

    // Actions.

    /// Runs the cluster for this time.
    ///
    /// # Panics
    /// If a property is violated.
    #[track_caller]
    pub fn run_for(&mut self, duration: Duration) {
        let until = self.world.now.after(duration);
        if let Err(violation) = self.world.run_until(until) {
            panic!("{violation}");
        }
    }

    /// Runs the cluster until `holds` returns true.
    ///
    /// # Panics
    /// If this takes longer than `limit`, or if a property is violated.
    #[track_caller]
    pub fn run_until(
        &mut self,
        what: &str,
        limit: Duration,
        mut holds: impl FnMut(&Cluster) -> bool,
    ) {
        let end = self.world.now.after(limit);
        while !holds(self) {
            assert!(
                self.world.now < end,
                "not within {limit:?}: {what}; {}",
                self.world.describe_progress()
            );
            self.run_for(Duration::from_millis(10));
        }
    }

    /// Runs the cluster until a node leads and clients receive replies. Returns the leader.
    ///
    /// # Panics
    /// If this takes longer than [`PROGRESS_WITHIN`].
    #[track_caller]
    pub fn run_until_led(&mut self) -> u64 {
        self.await_leader(PROGRESS_WITHIN);
        self.run_until_more(10);
        self.leader().expect("the leader does not change without faults")
    }

    /// Runs the cluster until it has a leader, and returns that node.
    ///
    /// # Panics
    /// If that takes longer.
    pub fn await_leader(&mut self, within: Duration) -> u64 {
        self.run_until("a node leads", within, |cluster| cluster.leader().is_some());
        self.leader().expect("it has just been found")
    }

    /// Runs the cluster until this number of further operations has succeeded.
    ///
    /// # Panics
    /// If this takes longer than [`PROGRESS_WITHIN`].
    #[track_caller]
    pub fn run_until_more(&mut self, operations: usize) {
        let expected = self.answered() + operations;
        let what = format!("{operations} more operations are answered");
        self.run_until(&what, PROGRESS_WITHIN, |cluster| cluster.answered() >= expected);
    }

    /// Runs the cluster until a situation has occurred.
    ///
    /// # Panics
    /// If this takes longer than [`PROGRESS_WITHIN`].
    #[track_caller]
    pub fn run_until_situation(&mut self, situation: Situation) {
        self.run_until(&format!("{situation:?} occurs"), PROGRESS_WITHIN, |cluster| {
            cluster.world.situations.occurred().contains(&situation)
        });
    }

    /// Simulates a power failure of a node. It stays down until [`Cluster::restart`].
    pub fn crash(&mut self, node: u64) {
        self.world.conditions.down.insert(NodeId(node));
        self.world.stop(NodeId(node), StopKind::PowerFailure);
    }

    /// Suspends a virtual machine together with its clock.
    pub fn freeze(&mut self, node: u64, duration: Duration) {
        self.pause(node, duration);
        self.world.conditions.changed_clocks = true;
        if let Some(host) = self.world.hosts.get_mut(&NodeId(node)) {
            host.clock.stop_for(duration);
        }
    }

    /// Starts a node after [`Cluster::crash`].
    ///
    /// # Panics
    /// If the node lost synced data or refuses to start.
    #[track_caller]
    pub fn restart(&mut self, node: u64) {
        self.world.conditions.down.remove(&NodeId(node));
        if let Err(violation) = self.world.restart(NodeId(node)) {
            panic!("{violation}");
        }
    }

    /// Pauses the process of a node. Its clock keeps running.
    pub fn pause(&mut self, node: u64, duration: Duration) {
        let until = self.world.now.after(duration);
        if let Some(host) = self.world.hosts.get_mut(&NodeId(node)) {
            host.paused_until = until;
        }
    }

    /// Stalls the disk of a node: no sync ends before `duration` has passed. The log reports this
    /// after 1 s, and reports again when the disk works.
    pub fn stall_disk(&mut self, node: u64, duration: Duration) {
        self.world.stall_disk(NodeId(node), duration);
    }

    /// Cuts the link between two nodes in both directions.
    pub fn cut(&mut self, one: u64, other: u64) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Cuts the link between two nodes in one direction.
    pub fn cut_one_way(&mut self, from: u64, to: u64) {
        let links = self.world.partitions.entry(SCENARIO_PARTITION).or_default();
        links.insert((NodeId(from), NodeId(to)));
    }

    /// Cuts all links of a node.
    pub fn isolate(&mut self, node: u64) {
        let others = self.nodes().into_iter().filter(|other| *other != node);
        others.collect::<Vec<_>>().into_iter().for_each(|other| self.cut(node, other));
    }

    /// Cuts all links except these, which work in both directions.
    pub fn keep_only(&mut self, links: &[(u64, u64)]) {
        self.heal();
        let nodes = self.nodes();
        for (index, one) in nodes.iter().enumerate() {
            for other in &nodes[index + 1..] {
                if !links.contains(&(*one, *other)) && !links.contains(&(*other, *one)) {
                    self.cut(*one, *other);
                }
            }
        }
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.world.partitions.clear();
    }

    /// Sets how many messages between nodes are lost, duplicated and reordered, per 1,000.
    pub fn set_message_faults(&mut self, loss: u64, duplication: u64, reordering: u64) {
        let plan = &mut self.world.plan;
        plan.loss = loss;
        plan.duplication = duplication;
        plan.reordering = reordering;
    }

    /// Sets how many messages to this node are lost, per 1,000.
    pub fn set_loss_to(&mut self, node: u64, per_mille: u64) {
        self.world.plan.loss_to.insert(NodeId(node), per_mille);
    }

    /// Limits the bandwidth of a link in one direction. At most `QUEUE_MAX` bytes wait for it.
    pub fn limit_bandwidth(&mut self, from: u64, to: u64, bytes_per_second: u64) {
        let link = SlowLink { bytes_per_second, free_at: self.world.now };
        self.world.conditions.slow_links.insert((NodeId(from), NodeId(to)), link);
    }

    /// Delays all messages on a link. They arrive together after `duration`.
    pub fn delay_link(&mut self, from: u64, to: u64, duration: Duration) {
        let free_at = self.world.now.after(duration);
        let link = SlowLink { bytes_per_second: u64::MAX, free_at };
        self.world.conditions.slow_links.insert((NodeId(from), NodeId(to)), link);
    }

    /// Makes a node campaign, regardless of its election role.
    pub fn campaign(&mut self, node: u64) {
        let message =
            paxos_core::Message::Local(paxos_core::LocalMessage::Campaign { given_up: None });
        let from = NodeId(node);
        let to = NodeId(node);
        self.world.post(Duration::ZERO, Envelope { from, to, message });
    }

    /// Requests a membership change from a node, based on the newest membership that it knows. New
    /// nodes start when the change is chosen.
    ///
    /// # Panics
    /// If the node does not run, or the new membership is invalid.
    #[track_caller]
    pub fn change_membership(
        &mut self,
        node: u64,
        change: impl FnOnce(&Membership) -> Result<Membership, MembershipError>,
    ) {
        let running = self.world.running.get(&NodeId(node)).expect("the node runs");
        let known = running.membership_status.as_ref().expect("it has a learner");
        let (base, newest) = known.configurations.newest().clone();
        let next = change(&newest).expect("the requested membership is valid");
        self.world.request_membership(NodeId(node), base, next);
    }

    /// Runs the cluster until this number of membership changes is chosen and the last is settled.
    ///
    /// # Panics
    /// If this takes longer than [`PROGRESS_WITHIN`].
    #[track_caller]
    pub fn run_until_settled(&mut self, changes: usize) {
        let what = format!("membership change {changes} has settled");
        self.run_until(&what, PROGRESS_WITHIN, |cluster| {
            let memberships = cluster.world.agreement.memberships();
            cluster.changes() >= changes && *memberships.newest().0 <= cluster.world.settled
        });
    }

    /// Requests a leadership transfer, to this node or to one that the leader chooses.
    pub fn transfer(&mut self, from: u64, to: Option<u64>) {
        self.world.transfer_to(NodeId(from), to.map(NodeId));
    }

    /// From now on, removed nodes keep running.
    pub fn keep_removed_nodes(&mut self) {
        self.world.conditions.keeps_removed_nodes = true;
    }

    /// From now on, leases are not checked, because the scenario breaks their clock assumptions.
    pub fn ignore_leases(&mut self) {
        self.world.conditions.ignores_leases = true;
    }

    /// Starts a new client that reads at this node, or at another if it gets no reply. Returns its
    /// number.
    pub fn read_at(&mut self, node: u64, level: ReadLevel) -> usize {
        let id = self.world.clients.len();
        let mut client = Client::new(id as u64, 1, Service::default(), true);
        client.node = NodeId(node);
        let invoked = self.world.now;
        let operation = ClientOperation::Read(level);
        client.pending = Some(PendingOperation { invoked, operation });
        self.world.clients.push(client);
        self.world.send_request(id);
        id
    }

    /// Sets the rate of a node's clock, in milliseconds of its clock per simulated second.
    pub fn set_clock_rate(&mut self, node: u64, rate: u64) {
        self.world.conditions.changed_clocks = true;
        let now = self.world.now;
        if let Some(host) = self.world.hosts.get_mut(&NodeId(node)) {
            host.clock.set_rate(rate, now);
        }
    }

    /// Changes one bit of a node's state, as if its state machine were not deterministic.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn corrupt_state(&mut self, node: u64) {
        let running = self.world.running.get_mut(&NodeId(node)).expect("the node runs");
        edit_replica(running.replica_mut(), |state| {
            // The time of the counter's alarm is the last field.
            if let Some(last) = state.machine.last_mut() {
                *last ^= 1;
            }
        });
        // The edit has replaced the replica, and with it the hashes of its replies.
        let mut unreported = AppliedSlots::default();
        unreported.restored(running.replica().log_digest());
        let report = unreported.report(ReplicaSummary::of(running.replica()));
        self.world.send_to_upkeep(NodeId(node), UpkeepInput::Applied(report));
    }

    /// Stops each client after its current operation.
    pub fn stop_clients(&mut self) {
        self.world
            .clients
            .iter_mut()
            .for_each(|client| client.operations_left = client.operations_left.min(1));
    }

    /// Ends all faults, starts all nodes and stops the clients. Then all clients must receive their
    /// replies, and all nodes must agree.
    ///
    /// # Panics
    /// If a property is violated, or if this takes longer than [`PROGRESS_WITHIN`].
    #[track_caller]
    pub fn finish(mut self) -> Report {
        self.heal();
        self.set_message_faults(0, 0, 0);
        self.world.plan.loss_to.clear();
        self.world.conditions.slow_links.clear();
        for node in self.nodes() {
            if !self.world.running.contains_key(&NodeId(node)) && !self.is_lost(node) {
                self.restart(node);
            }
        }
        self.stop_clients();
        self.run_until("all replies and replicas are complete", PROGRESS_WITHIN, |cluster| {
            cluster.world.is_done()
        });
        self.world.finish().unwrap_or_else(|violation| panic!("{violation}"))
    }

    // Queries.

    /// The replicated time in the state of a running node.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn time_of(&self, node: u64) -> Time {
        self.replica(node).time()
    }

    /// The number of open sessions in the state of a running node.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn sessions(&self, node: u64) -> usize {
        self.replica(node).sessions()
    }

    fn replica(&self, node: u64) -> &Replica<Services> {
        let running = self.world.running.get(&NodeId(node));
        running.expect("the node runs").replica()
    }

    /// The node that considers itself the leader; of several, the one with the highest ballot.
    pub fn leader(&self) -> Option<u64> {
        self.leader_ballots().into_iter().max().map(|ballot| ballot.node.0)
    }

    /// Whether the node considers itself the leader.
    pub fn leads(&self, node: u64) -> bool {
        self.leader_ballots().iter().any(|ballot| ballot.node == NodeId(node))
    }

    fn leader_ballots(&self) -> Vec<paxos_core::Ballot> {
        let leads = |(node, running): (&NodeId, &super::node::Running)| {
            running.status().leader.filter(|ballot| ballot.node == *node)
        };
        self.world.running.iter().filter_map(leads).collect()
    }

    /// The number of ballots that any node has known as the leader's.
    pub fn leaders(&self) -> usize {
        self.world.leaders.len()
    }

    /// Whether the node holds a leader lease now.
    pub fn has_lease(&self, node: u64) -> bool {
        self.world.has_lease(NodeId(node))
    }

    /// The number of reads that were answered under a leader lease.
    pub fn lease_reads(&self) -> u64 {
        self.world.lease_reads
    }

    /// The number of reads that a node has confirmed as the leader.
    pub fn confirmed_reads(&self, node: u64) -> u64 {
        self.world.confirmed_reads.get(&NodeId(node)).copied().unwrap_or_default()
    }

    /// Whether a client of [`Cluster::read_at`] has its reply.
    pub fn is_answered(&self, client: usize) -> bool {
        self.world.clients[client].pending.is_none()
    }

    /// The highest round that any acceptor has promised.
    pub fn round(&self) -> u64 {
        let rounds = self.world.hosts.values().map(|host| host.durable.promised.round);
        rounds.max().unwrap_or_default()
    }

    /// The number of chosen membership changes.
    pub fn changes(&self) -> usize {
        self.world.agreement.memberships().changes()
    }

    /// The newest chosen membership, even if it does not apply yet.
    pub fn membership(&self) -> &Membership {
        self.world.agreement.memberships().newest().1
    }

    /// Whether the node has stopped permanently.
    pub fn is_lost(&self, node: u64) -> bool {
        self.world.hosts.get(&NodeId(node)).is_some_and(|host| host.lost)
    }

    /// The number of client operations with a reply.
    pub fn answered(&self) -> usize {
        self.world.clients.iter().map(|client| client.history.len()).sum()
    }

    /// The last slot that the node has applied; 0 if it does not run.
    pub fn applied(&self, node: u64) -> u64 {
        let running = self.world.running.get(&NodeId(node));
        running.map_or(0, |running| running.replica().next().0 - 1)
    }

    /// The first slot that the node's log has not trimmed.
    pub fn trimmed(&self, node: u64) -> u64 {
        self.world.hosts.get(&NodeId(node)).map_or(0, |host| host.durable.trimmed.0)
    }

    /// Bytes of the snapshot that a node is fetching; 0 if the node does not run.
    pub fn fetched(&self, node: u64) -> u64 {
        let running = self.world.running.get(&NodeId(node));
        running.and_then(|running| running.snapshots.partial()).map_or(0, |(_, bytes)| bytes)
    }

    /// The number of snapshot fetches resumed after a restart.
    pub fn resumed(&self) -> u64 {
        self.world.resumed
    }

    /// The faults that have occurred so far.
    pub fn faults(&self) -> &FaultCounts {
        &self.world.faults
    }

    /// The simulated time.
    pub fn now(&self) -> Time {
        self.world.now
    }

    /// A random number below `bound`.
    pub fn draw(&mut self, bound: u64) -> u64 {
        let random: &mut Random = &mut self.world.random;
        random.below(bound)
    }
}

/// Conditions that a scenario sets. Random runs do not use them.
#[derive(Debug, Default)]
pub(super) struct Conditions {
    /// Nodes that stay off until the scenario restarts them.
    pub(super) down: BTreeSet<NodeId>,
    pub(super) ignores_leases: bool,
    pub(super) changed_clocks: bool,
    pub(super) keeps_removed_nodes: bool,
    pub(super) stalled: BTreeMap<NodeId, Time>,
    slow_links: BTreeMap<(NodeId, NodeId), SlowLink>,
}

/// A link with limited bandwidth.
#[derive(Debug)]
struct SlowLink {
    bytes_per_second: u64,
    free_at: Time,
}

impl Conditions {
    /// The minimum duration of a sync that starts now.
    pub(super) fn sync_delay(&self, node: NodeId, now: Time) -> Duration {
        self.stalled.get(&node).map_or(Duration::ZERO, |until| until.since(now))
    }

    /// How long a message waits for its link. Returns `None` if the queue is full.
    pub(super) fn link_delay(&mut self, envelope: &Envelope, now: Time) -> Option<Duration> {
        let Some(link) = self.slow_links.get_mut(&(envelope.from, envelope.to)) else {
            return Some(Duration::ZERO);
        };
        let size = postcard::to_stdvec(&envelope.message).map_or(0, |bytes| bytes.len() as u64);
        let free_at = link.free_at.max(now);
        let queued = free_at.since(now).as_micros() * u128::from(link.bytes_per_second);
        if link.bytes_per_second < u64::MAX && queued / 1_000_000 > u128::from(QUEUE_MAX) {
            return None;
        }
        link.free_at =
            free_at.after(Duration::from_micros(size * 1_000_000 / link.bytes_per_second));
        Some(link.free_at.since(now))
    }
}
