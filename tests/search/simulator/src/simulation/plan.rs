//! The plan of a run: a seed determines the cluster, its faults and its load.
//!
//! Each seed omits some kinds of faults and draws the rates of the others (Groce et al., *Swarm
//! Testing*, 2012). A bug that one kind of fault hides can therefore show with another seed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_actors::internal::QueueLimits;
use paxos_checkers::draws::{DRIFT_PPM, quorums, separate_random};
use paxos_core::internal::{AcceptorOptions, LearnerOptions, SnapshotSyncOptions};
use paxos_core::{
    ElectionOptions, ElectionPolicy, FrameworkVersion, Member, MemberRole, Membership, NodeId,
    ProposerOptions, Random, SessionLimits, StateMachine,
};
pub use paxos_machines::{FAULT_KINDS, FaultKind};

use super::adaptation::Adaptation;
use super::failing_commands::FailingCommands;
use super::late_faults::LateFaults;
use super::services::{Service, Services};

/// The plan of one run. A seed determines it.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The initial members, quorums and window.
    pub membership: Membership,
    /// The service that the clients use; by default the sum.
    pub service: Service,
    /// Whether the clients delete enough rooms for the chat to forget some.
    pub forgets_rooms: bool,
    /// The number of clients. Each one runs one operation at a time.
    pub clients: u64,
    /// Operations per client.
    pub operations: u64,
    /// Maximum pause of a client between two operations.
    pub think_time: Duration,
    /// Maximum latency of a message between nodes.
    pub latency: Duration,
    /// Messages between nodes that are lost during the fault period, per 1,000.
    pub loss: u64,
    /// Different loss rates for messages to specific nodes.
    pub loss_to: BTreeMap<NodeId, u64>,
    /// Messages that are duplicated, per 1,000.
    pub duplication: u64,
    /// Messages that are delayed enough to arrive out of order, per 1,000.
    pub reordering: u64,
    /// Messages between the roles of one node that arrive out of order, per 1,000.
    pub local_reordering: u64,
    /// Maximum duration of a disk sync. One in 50 syncs can take ten times as long.
    pub sync: Duration,
    /// How long a node is busy with each message and timer.
    pub handling: Duration,
    /// Faults of nodes, links, disks and clocks, with their frequency and duration.
    pub faults: BTreeMap<FaultKind, FaultRate>,
    /// Whether membership changes may change the roles of members.
    pub roles_change: bool,
    /// Whether nodes restart with a new program, which supports a higher version of the service.
    pub upgrades: bool,
    /// Whether nodes restart with different releases of the framework.
    pub mixed_frameworks: bool,
    /// The version of the framework that all nodes run. With mixed releases, that of the old one.
    pub framework: FrameworkVersion,
    /// Whether clients send some commands with an idempotency key instead of a session.
    pub idempotency_keys: bool,
    /// Whether nodes encode snapshots from their live state, as they do if it is small.
    pub direct_snapshots: bool,
    /// Whether hosts report the closed port of a stopped node, and firewalls that of a cut link.
    pub closed_ports: bool,
    /// The nodes with a wrong date.
    pub wrong_dates: BTreeSet<NodeId>,
    /// Whether any replica that can reach the leader may answer a read that the leader has
    /// confirmed.
    pub follower_reads: bool,
    /// Whether clocks run at different rates, between 0.5 and 1.5.
    pub drift: bool,
    /// Whether the timers of the state machine run. All due timers must have fired when a run ends.
    pub service_timers: bool,
    /// The length of the fault period. After it, all faults end.
    pub fault_period: Duration,
    /// Far links, measurements, changes of the lease and priorities.
    pub adaptation: Adaptation,
    /// The faults that follow when the clients have finished.
    pub late_faults: LateFaults,
    /// Whether an operator takes a step at the end: see [`Plan::with_planned_steps`].
    pub has_planned_steps: bool,
    /// Nodes retain trimmed log as for a state of this many bytes. `None`: they offer only
    /// snapshots, as release 0.2.0 does.
    pub retains_for_state: Option<u64>,
    /// The bytes of values that a role keeps in memory; `None`: all.
    pub log_memory_bytes: Option<usize>,
    /// The sizes beyond which a node drops messages.
    pub queue_limits: QueueLimits,
    /// Whether a node with a lost or damaged disk rejoins.
    pub rejoins: bool,
    /// If set, programs fail at some commands, and each replica has a gate.
    pub failing_commands: Option<FailingCommands>,
    /// Whether they also fail in hooks.
    pub failing_hooks: bool,
    /// The options of every node.
    pub settings: Settings,
}

/// The options of a node's roles.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Options of the acceptor.
    pub acceptor: AcceptorOptions,
    /// Options of the proposer.
    pub proposer: ProposerOptions,
    /// Options of the learner.
    pub learner: LearnerOptions,
    /// Options of the election role.
    pub election: ElectionOptions,
    /// Options of the snapshot sync role.
    pub snapshot_sync: SnapshotSyncOptions,
    /// When the node takes snapshots, and how many it keeps.
    pub snapshots: SnapshotSettings,
}

/// When a node takes snapshots, and how many it keeps.
#[derive(Clone, Debug)]
pub struct SnapshotSettings {
    /// Bytes of new values between two snapshots.
    pub every_bytes: u64,
    /// The number of snapshots to keep.
    pub keep: usize,
}

impl Default for SnapshotSettings {
    fn default() -> Self {
        SnapshotSettings { every_bytes: 4096, keep: 2 }
    }
}

impl Settings {
    /// Half of the plans use the default timeouts; the others use up to four times as long ones, as
    /// between distant sites. Half of the plans use the default limits; the others use low ones.
    fn draw(random: &mut Random) -> Self {
        let mut settings = Settings::default();
        let slower = 1 + random.below(7).saturating_sub(3) as u32;
        let Settings { acceptor, proposer, learner, election, snapshot_sync, snapshots } =
            &mut settings;
        for time in [
            &mut proposer.retransmit,
            &mut proposer.confirm_every,
            &mut proposer.quorum_timeout,
            &mut learner.fetch_after,
            &mut learner.fetch_timeout,
            &mut election.heartbeat_interval,
            &mut election.suspect_after,
            &mut election.spread,
            &mut snapshot_sync.retry,
        ] {
            *time *= slower;
        }
        let tight = random.below(2) == 0;
        let in_flight = 1 + random.below(8);
        let queue = 1 + random.below(8);
        let values = 1 + random.below(8);
        if tight {
            proposer.in_flight_max = in_flight as usize;
            proposer.queue_max = queue as usize;
            learner.fill_values = values as usize;
            acceptor.page_values = values as usize;
        }
        snapshot_sync.chunk_bytes = 32 + random.below(1024);
        // In half of the plans, fetches are slow, so that faults can interrupt them.
        if snapshot_sync.chunk_bytes.is_multiple_of(2) {
            snapshot_sync.chunk_bytes = 32 + snapshot_sync.chunk_bytes / 32;
            snapshot_sync.bytes_per_second = snapshot_sync.chunk_bytes * 8;
        }
        snapshots.every_bytes = 64 << random.below(9);
        snapshots.keep = 1 + random.below(3) as usize;
        settings
    }
}

/// The frequency and duration of a fault.
#[derive(Clone, Copy, Debug)]
pub struct FaultRate {
    /// The average time between two occurrences.
    pub interval: Duration,
    /// Maximum duration.
    pub duration: Duration,
}

impl FaultRate {
    /// The rate with both times in milliseconds.
    pub fn of_millis(interval: u64, duration: u64) -> Self {
        let [interval, duration] = [interval, duration].map(Duration::from_millis);
        FaultRate { interval, duration }
    }
}

impl Plan {
    /// Draws a plan.
    pub fn draw(random: &mut Random) -> Self {
        let membership = membership(random);
        let membership = with_read_replica(random, membership);
        let fault_period = between(random, 20_000, 100_000);
        let mut faults = BTreeMap::new();
        let mut separate = separate_random(random);
        let shared = random;
        let mut third = separate_random(&separate);
        for fault in FAULT_KINDS {
            // These kinds were added later. Separate draws keep the plans of old seeds the same.
            let random = match fault {
                FaultKind::Kill | FaultKind::Freeze | FaultKind::SlowStateMachine => &mut separate,
                FaultKind::Backup | FaultKind::QuietHours => &mut third,
                _ => &mut *shared,
            };
            // Draws are made for every kind, so that omitting one does not change the others.
            let draw = random.below(10);
            let fraction = 7 + random.below(8);
            let duration = between(random, 20, 2500);
            let single_node = membership.members.len() == 1;
            let chance = if matches!(fault, FaultKind::Crash) { 7 } else { 3 };
            if draw < chance && !(single_node && needs_other_nodes(fault)) {
                // Clients pause before quiet hours, and the other faults need their commands.
                let fraction = if fault == FaultKind::QuietHours { 3 } else { fraction };
                let interval = fault_period / fraction as u32;
                faults.insert(fault, FaultRate { interval, duration });
            }
        }
        let is_busy = separate.below(4) == 0;
        let handling = if is_busy { separate.duration_below(HANDLING_MAX) } else { Duration::ZERO };
        let random = shared;
        let rate = |random: &mut Random, max: u64| match random.below(4) {
            0 => 0,
            _ => 20 + random.below(max),
        };
        // Some clients finish early; others continue until after the fault period.
        let drift = random.below(3) == 0;
        let mut settings = Settings::draw(random);
        let membership = with_lease(random, membership, &settings, drift);
        let operations = 60 + random.below(80);
        let think_time = fault_period * (1 + random.below(50)) as u32 / (20 * operations as u32);
        settings.election.policy = policy(random);
        // Snapshots contain the lineage, which grows with each change of leader.
        settings.snapshot_sync.chunk_bytes *= 2;
        settings.snapshot_sync.bytes_per_second *= 2;
        let idempotency_keys = third.below(2) == 0;
        if idempotency_keys {
            // Snapshots contain the replies.
            settings.snapshot_sync.chunk_bytes *= 3;
            settings.snapshot_sync.bytes_per_second *= 3;
        }
        Plan {
            service: Service::default(),
            forgets_rooms: false,
            clients: 3 + random.below(6),
            operations,
            think_time,
            latency: Duration::from_micros(100 + random.below(20_000)),
            loss: rate(random, 200),
            loss_to: BTreeMap::new(),
            duplication: rate(random, 150),
            reordering: rate(random, 150),
            local_reordering: super::local_order::draw_rate(&separate),
            sync: Duration::from_micros(100 + random.below(20_000)),
            handling,
            drift,
            follower_reads: true,
            // Excluded: the timers of the service, in half of the runs. Only commands advance the
            // time in those.
            service_timers: operations.is_multiple_of(2),
            upgrades: separate_random(random).below(4) == 0,
            mixed_frameworks: false,
            framework: match third.below(16) {
                0 => FrameworkVersion::V1,
                1 => FrameworkVersion::V2,
                _ => FrameworkVersion::LATEST,
            },
            idempotency_keys,
            direct_snapshots: third.below(3) > 0,
            closed_ports: third.below(2) == 0,
            wrong_dates: minority(&mut third, membership.members.len() as u64),
            adaptation: Adaptation { seed: third.draw(), ..Adaptation::default() },
            retains_for_state: None,
            log_memory_bytes: None,
            queue_limits: QueueLimits::DEFAULT,
            late_faults: LateFaults::default(),
            has_planned_steps: false,
            rejoins: false,
            failing_commands: None,
            failing_hooks: false,
            roles_change: faults.contains_key(&FaultKind::MembershipChange),
            faults,
            fault_period,
            settings,
            membership,
        }
    }

    /// Uses at least three nodes, and adds loss, duplication, reordering and crashes.
    pub fn with_usual_faults(self) -> Self {
        let interval = self.fault_period / 6;
        let mut plan = if self.membership.members.len() < 3 { self.of_voters(3) } else { self };
        let usual = FaultRate { interval, duration: Duration::from_millis(800) };
        plan.faults.entry(FaultKind::Crash).or_insert(usual);
        let at_least_30 = |rate: u64| rate.max(30);
        let loss = at_least_30(plan.loss);
        let duplication = at_least_30(plan.duplication);
        Plan { loss, duplication, reordering: at_least_30(plan.reordering), ..plan }
    }

    /// Uses the [`Adaptation`] that its seed determines.
    pub fn with_adaptation(mut self) -> Self {
        self.adaptation =
            Adaptation::draw(self.adaptation.seed, self.framework, self.mixed_frameworks);
        match self.adaptation.round_trip_max {
            Some(round_trip) => self.with_links_up_to(round_trip),
            None => self,
        }
    }

    /// Uses measured links with round trips from 0.2 ms up to this one.
    pub fn with_links_up_to(mut self, round_trip: Duration) -> Self {
        self.adaptation.round_trip_max = Some(round_trip);
        self.framework = self.framework.max(FrameworkVersion::V2);
        self.latency = Duration::from_micros(100);
        // Excluded: small windows, small chunks and many operations on far links. The run could not
        // end in time.
        let slower = 1 + round_trip.as_millis() as u64 / 100;
        self.operations = self.operations.div_ceil(slower);
        self.think_time *= slower as u32;
        self.membership.alpha = self.membership.alpha.max(slower);
        let Settings { proposer, snapshot_sync, .. } = &mut self.settings;
        proposer.in_flight_max = proposer.in_flight_max.max(slower as usize);
        snapshot_sync.chunk_bytes *= slower;
        snapshot_sync.bytes_per_second *= slower * slower;
        self
    }

    /// How long the operations of all clients take on far links, even without faults. A leader
    /// chooses at most one window of slots in each round trip.
    pub(super) fn time_on_far_links(&self) -> Duration {
        // A client repeats a command that waits too long, and each copy takes a slot.
        const SLOTS_PER_OPERATION: u64 = 3;
        let operations = self.clients.saturating_mul(self.operations);
        let round_trips = operations.saturating_mul(SLOTS_PER_OPERATION) / self.slots_in_flight();
        let round_trip = self.adaptation.round_trip_max.unwrap_or_default();
        round_trip.saturating_mul(u32::try_from(round_trips).unwrap_or(u32::MAX))
    }

    /// Uses very slow disks and no other faults than reordering.
    pub fn with_slow_disks(self) -> Self {
        let plan = self.with_usual_faults().only_reordering();
        Plan { sync: Duration::from_secs(1), operations: 3, clients: 2, reordering: 20, ..plan }
    }

    /// Uses reordered messages and no other faults.
    pub fn only_reordering(self) -> Self {
        let faults = BTreeMap::new();
        Plan {
            loss: 0,
            duplication: 0,
            reordering: 700,
            faults,
            drift: false,
            upgrades: false,
            ..self
        }
    }

    /// Uses a network that loses messages to this node only, and no other faults.
    pub fn with_loss_to(self, node: NodeId, per_mille: u64) -> Self {
        let loss_to = BTreeMap::from([(node, per_mille)]);
        Plan { loss: 0, loss_to, faults: BTreeMap::new(), ..self }
    }

    /// Uses `count` voters and majority quorums.
    pub fn of_voters(self, count: u64) -> Self {
        let addresses = (1..=count).map(|id| (NodeId(id), format!("n{id}:1")));
        let Membership { alpha, lease, drift_ppm, service_version, .. } = self.membership;
        let membership =
            Membership::of_voters(addresses).and_then(|membership| membership.with_alpha(alpha));
        let membership = membership.expect("a cluster has nodes");
        let membership = Membership { lease, drift_ppm, service_version, ..membership };
        Plan { membership, ..self }
    }

    /// Uses these numbers of witnesses and learners, and majority quorums.
    pub fn with_separate_roles(self, witnesses: u64, learners: u64) -> Self {
        let mut plan = self.of_voters(witnesses);
        separate_roles(&mut plan.membership, learners);
        plan
    }

    /// Uses another window size.
    pub fn with_window(mut self, alpha: u64) -> Self {
        self.membership.alpha = alpha.max(1);
        self
    }

    /// Uses leases of this length and this maximum difference between the rates of
    /// two clocks, in parts per million.
    pub fn with_lease(mut self, lease: Duration, drift_ppm: u64) -> Self {
        self.membership.lease = lease;
        self.membership.drift_ppm = drift_ppm;
        self
    }

    /// Uses another election policy.
    pub fn with_policy(mut self, policy: &ElectionPolicy) -> Self {
        self.settings.election.policy = *policy;
        self
    }

    /// Whether leases are reliable: no clock drifts more than the membership allows.
    pub fn leases_hold(&self) -> bool {
        let drift = if self.drift { DRIFT_PPM } else { 0 };
        self.clocks_never_stop_or_jump() && self.membership.drift_ppm >= drift
    }

    /// Whether all clocks run at the same rate, without jumps and pauses.
    pub fn clocks_are_accurate(&self) -> bool {
        !self.drift && self.clocks_never_stop_or_jump()
    }

    fn clocks_never_stop_or_jump(&self) -> bool {
        let clock_faults = [FaultKind::ClockJump, FaultKind::Freeze];
        clock_faults.iter().all(|fault| !self.faults.contains_key(fault))
    }

    /// The nodes to which clients send requests.
    pub fn replica_nodes(&self) -> Vec<NodeId> {
        self.membership.replicas().collect()
    }
}

/// A random duration from `low` to `high` milliseconds.
fn between(random: &mut Random, low: u64, high: u64) -> Duration {
    Duration::from_millis(low + random.below(high - low + 1))
}

/// Fewer than half of the nodes from 1 to `count`.
fn minority(random: &mut Random, count: u64) -> BTreeSet<NodeId> {
    // Excluded: wrong dates on half of the nodes or more. The date is a median, so they move it.
    (0..random.below(count.div_ceil(2))).map(|_| NodeId(1 + random.below(count))).collect()
}

/// Half of the plans use the policy `heartbeat`; a quarter each use `fixed` and `phi`.
fn policy(random: &Random) -> ElectionPolicy {
    match separate_random(random).below(4) {
        0 => ElectionPolicy::Fixed,
        1 => ElectionPolicy::Phi,
        _ => ElectionPolicy::Heartbeat,
    }
}

/// Maximum time that a node is busy with a message.
const HANDLING_MAX: Duration = Duration::from_micros(500);

fn needs_other_nodes(fault: FaultKind) -> bool {
    matches!(fault, FaultKind::Partition | FaultKind::LinkFlap | FaultKind::LeadershipTransfer)
}

/// Adds leases of 1/4 to 9/8 of `suspect_after`. A quarter of the plans have no leases.
fn with_lease(
    random: &mut Random,
    membership: Membership,
    settings: &Settings,
    drift: bool,
) -> Membership {
    let fraction = [0, 0, 2, 4, 6, 7, 8, 9][random.below(8) as usize];
    let lease = settings.election.suspect_after * fraction / 8;
    Membership { lease, drift_ppm: if drift { DRIFT_PPM } else { 50_000 }, ..membership }
}

/// Draws one to seven acceptors, usually three or five, with majority, flexible or weighted
/// quorums. A third of the plans also have witnesses and learners.
fn membership(random: &mut Random) -> Membership {
    let count = [3, 3, 3, 5, 5, 1, 2, 4, 6, 7][random.below(10) as usize];
    let has_separate_roles = random.below(3) == 0;
    let mut members = BTreeMap::new();
    for id in 1..=count {
        // The first node is always a voter, since a cluster needs a possible leader.
        let witness = has_separate_roles && id > 1 && random.below(2) == 0;
        let role = if witness { MemberRole::Witness } else { MemberRole::Voter };
        members.insert(NodeId(id), Member { role, address: format!("n{id}:1") });
    }
    if has_separate_roles {
        for id in count + 1..=count + 1 + random.below(2) {
            let role = MemberRole::Learner;
            members.insert(NodeId(id), Member { role, address: format!("n{id}:1") });
        }
    }
    let learners = members.values().filter(|member| member.role.learns()).count() as u64;
    let mut membership = Membership {
        service: Services::NAME.to_owned(),
        service_version: 1,
        members,
        next_id: NodeId(0),
        quorums: quorums(random, count),
        alpha: 1 + random.below(32),
        lease: Duration::ZERO,
        drift_ppm: 0,
        // Excluded: evicted sessions of working clients. Their histories need every outcome. The
        // copy of a command meets an evicted session in `stranded_batches.rs`.
        sessions: SessionLimits::default(),
        snapshot_replicas: 1 + random.below(learners),
    };
    // Draws from a copy of the generator, so that the other plans stay the same.
    let mut separate = random.clone();
    if has_separate_roles && separate.below(2) == 0 {
        // Usually there are enough learners for witnesses to trim their logs.
        let enough = membership.quorums.survivable_losses() as u64 + 1;
        let more = (enough + separate.below(2)).clamp(2, 5);
        let learners = if separate.below(4) == 0 { 2 } else { more };
        separate_roles(&mut membership, learners);
        membership.snapshot_replicas = 1 + separate.below(learners);
    }
    membership.next_id = NodeId(membership.members.len() as u64 + 1);
    membership
}

/// Makes every acceptor a witness, and adds `learners` learners.
fn separate_roles(membership: &mut Membership, learners: u64) {
    let acceptors: Vec<_> = membership.quorums.acceptors().collect();
    let member = |role, node: NodeId| (node, Member { role, address: format!("{node}:1") });
    let first = acceptors.len() as u64 + 1;
    let learner_nodes = (first..first + learners).map(NodeId);
    let witnesses = acceptors.into_iter().map(|node| member(MemberRole::Witness, node));
    let learners_only = learner_nodes.map(|node| member(MemberRole::Learner, node));
    membership.members = witnesses.chain(learners_only).collect();
    membership.next_id = NodeId(first + learners);
}

/// In a third of the plans the last learner is a read replica, if there is another learner. Uses a
/// copy of `random`, so that later draws do not change.
fn with_read_replica(random: &Random, mut membership: Membership) -> Membership {
    let mut random = random.clone();
    let others = membership.candidates().count() > 1;
    if let Some(last) = membership.members.values_mut().next_back()
        && last.role == MemberRole::Learner
        && others
        && random.below(3) == 0
    {
        last.role = MemberRole::ReadReplica;
    }
    membership
}

/// The number of faults that occurred, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// Lost messages, without those on cut links.
    pub lost: u64,
    /// Messages lost on cut links.
    pub cut: u64,
    /// Duplicated messages.
    pub duplicated: u64,
    /// Messages delayed to arrive out of order.
    pub reordered: u64,
    /// Crashes during a write, which lost unsynced data.
    pub torn: u64,
    /// Other faults, by kind.
    pub counts: BTreeMap<FaultKind, u64>,
}

impl FaultCounts {
    /// The number of faults, without those of messages.
    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    /// All kinds of faults with their numbers.
    pub fn by_kind(&self) -> impl Iterator<Item = (String, u64)> {
        let messages = [
            ("messages lost", self.lost),
            ("messages on cut links", self.cut),
            ("messages duplicated", self.duplicated),
            ("messages reordered", self.reordered),
            ("torn writes", self.torn),
        ];
        let messages = messages.into_iter().map(|(kind, count)| (kind.to_owned(), count));
        messages.chain(self.counts.iter().map(|(kind, count)| (format!("{kind:?}"), *count)))
    }

    /// The planned kinds that did not occur.
    pub fn missing(&self, plan: &Plan) -> Vec<String> {
        let several_nodes = plan.membership.members.len() > 1;
        let planned = |rate: u64| rate > 0 && several_nodes;
        let loss = plan.loss.max(plan.loss_to.values().max().copied().unwrap_or_default());
        let messages = [
            ("loss", planned(loss) && self.lost == 0),
            ("duplication", planned(plan.duplication) && self.duplicated == 0),
            ("reordering", planned(plan.reordering) && self.reordered == 0),
        ];
        let messages = messages.into_iter().filter(|(_, missing)| *missing);
        // Excluded: lost disks, membership changes and quiet hours that never occur. The cluster
        // may be unable to make progress after them, or may never be idle.
        let is_missing =
            |kind: &&FaultKind| !kind.may_not_occur() && !self.counts.contains_key(kind);
        let faults = plan.faults.keys().filter(is_missing);
        messages
            .map(|(kind, _)| kind.to_owned())
            .chain(faults.map(|kind| format!("{kind:?}")))
            .collect()
    }
}
