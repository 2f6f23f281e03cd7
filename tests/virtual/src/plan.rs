//! The plan of a run, derived from its seed: cluster, network conditions, faults and load.
//!
//! As in the simulator, each seed omits some kinds of faults (swarm testing).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_actors::config::NodeSettings;
use paxos_checkers::draws::{DRIFT_PPM, quorums, separate_random};
use paxos_checkers::sum::Sum;
use paxos_core::internal::Quorums;
use paxos_core::{ElectionOptions, ElectionPolicy, Member, MemberRole, Membership, NodeId, Random};
use paxos_machines::{ClusterSpec, Conditions, FAULT_KINDS, FaultKind, FaultPlan, node_address};
use paxos_net::ClientConfig;
use paxos_net::internal::Codec;

use crate::geography::Geography;
use crate::service::{CounterKind, PaddedSum};

/// Small, so that nodes save snapshots often, and lagging nodes must fetch them.
const SNAPSHOT_BYTES: u64 = 2 << 10;

/// The kinds of plans that a seed has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanKind {
    /// Faults, on links of a few milliseconds.
    Local,
    /// Faults, on the links of a [`Geography`].
    Wide,
    /// Wide links without faults. There must be no election, and bytes are bounded.
    WideWithoutFaults,
}

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The cluster.
    pub setup: Setup,
    /// The links, if they are not the local ones.
    pub geography: Option<Geography>,
    /// The most bytes in a command, if the service is [`CounterKind::Padded`].
    pub padding: u64,
    /// The number of clients. Each sends one operation at a time.
    pub clients: u64,
    /// The minimum number of operations of each client. Clients work for as long as faults occur.
    pub operations: u64,
    /// The longest pause of a client between two operations.
    pub pause: Duration,
    /// The network conditions while faults occur.
    pub conditions: Conditions,
    /// The kinds of faults in nodes, links, disks and clocks.
    pub faults: BTreeSet<FaultKind>,
    /// Whether every other fault selects the leader.
    pub aims_at_leader: bool,
    /// The longest time between two faults.
    pub fault_interval: Duration,
    /// The longest duration of a fault.
    pub fault_duration: Duration,
    /// Faults occur for this long, and until every kind has happened. Then all faults end.
    pub fault_period: Duration,
}

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The acceptors and their quorums.
    pub quorums: Quorums,
    /// Whether the acceptors are witnesses. Otherwise they are voters.
    pub witnesses: bool,
    /// The number of additional learners. Their node numbers follow those of the acceptors.
    pub learners: u64,
    /// Whether the last learner is a read replica, which never leads.
    pub read_replica: bool,
    /// See [`ClusterSpec::upgrades`].
    pub upgrades: bool,
    /// The encoding of messages.
    pub codec: Codec,
    /// The longest duration of a normal sync.
    pub sync: Duration,
    /// Whether several syncs in a row sometimes take ten times as long.
    pub slow_syncs: bool,
    /// Whether clocks start at different times and run at 0.5 to 1.5 times the normal rate.
    pub drift: bool,
    /// Whether leases are reliable, because all clocks stay within the drift bound.
    pub leases_hold: bool,
    /// The election options of all nodes.
    pub election: ElectionOptions,
    /// The length of leader leases; zero: none.
    pub lease: Duration,
    /// Clients leave a node that sends no packets for this long.
    pub patience: Duration,
    /// The service.
    pub service: CounterKind,
    /// Nodes save a snapshot after this many bytes of values.
    pub snapshot_bytes: u64,
    /// The initial settings of each node.
    pub settings: NodeSettings,
}

impl Setup {
    /// A cluster of `count` voters with majority quorums, accurate clocks and reliable disks.
    ///
    /// # Errors
    /// If `count` is 0.
    pub fn of_voters(count: u64, sync: Duration) -> Result<Self, String> {
        let quorums = Quorums::majority((1..=count).map(NodeId));
        let quorums = quorums.map_err(|error| error.to_string())?;
        Ok(Setup {
            quorums,
            witnesses: false,
            learners: 0,
            read_replica: false,
            upgrades: true,
            codec: Codec::Binary,
            sync,
            slow_syncs: false,
            drift: false,
            leases_hold: true,
            election: ElectionOptions::default(),
            lease: Membership::LEASE,
            patience: ClientConfig::PATIENCE,
            service: CounterKind::Plain,
            snapshot_bytes: SNAPSHOT_BYTES,
            settings: NodeSettings::default(),
        })
    }

    /// The machines and the configuration of this cluster.
    pub(crate) fn spec(&self) -> Result<ClusterSpec, String> {
        let mut spec = match self.service {
            CounterKind::Plain => ClusterSpec::of::<Sum>(self.membership()?),
            CounterKind::Padded => ClusterSpec::of::<PaddedSum>(self.membership()?),
        };
        if self.drift {
            spec.genesis.drift_ppm = DRIFT_PPM;
        }
        spec.file.snapshots.every_bytes = self.snapshot_bytes;
        spec.file.codec = self.codec;
        spec.file.election = self.election.clone();
        let Setup { sync, slow_syncs, drift, patience, upgrades, .. } = *self;
        let settings = self.settings.clone();
        Ok(ClusterSpec { settings, sync, slow_syncs, drift, patience, upgrades, ..spec })
    }

    fn membership(&self) -> Result<Membership, String> {
        let role = if self.witnesses { MemberRole::Witness } else { MemberRole::Voter };
        let acceptors = self.quorums.acceptors().map(|_| role);
        let learners = (0..self.learners).map(|_| MemberRole::Learner);
        let mut members: BTreeMap<_, _> = (1..)
            .map(NodeId)
            .zip(acceptors.chain(learners))
            .map(|(node, role)| (node, Member { role, address: node_address(node) }))
            .collect();
        if let Some(last) = members.values_mut().next_back().filter(|_| self.read_replica) {
            last.role = MemberRole::ReadReplica;
        }
        let membership = Membership::of(members).map_err(|error| error.to_string())?;
        Ok(Membership { quorums: self.quorums.clone(), lease: self.lease, ..membership })
    }

    /// Whether a voter can become a learner. A planned change must happen, and a witness never
    /// changes its role.
    fn can_change_roles(&self) -> bool {
        let Ok(members) = self.membership() else { return false };
        let can_leave = |node| members.with_role(node, MemberRole::Learner).is_ok();
        !self.witnesses && self.quorums.acceptors().any(can_leave)
    }

    /// Gives some clusters separate roles. Uses a copy of `random`, so that later draws do not
    /// change.
    fn with_separate_roles(self, random: &Random) -> Self {
        let mut random = random.clone();
        match (random.below(6), self.quorums.acceptors().count()) {
            // A single learner can be a read replica, because the voters can lead.
            (0, 2..=5) => Setup { learners: 1, read_replica: random.below(2) == 0, ..self },
            (1 | 2, 2..=4) => {
                let read_replica = random.below(2) == 0;
                let learners = 2 + u64::from(read_replica);
                Setup { witnesses: true, learners, read_replica, ..self }
            }
            _ => self,
        }
    }

    fn draw(random: &mut Random) -> Self {
        let count = [1, 3, 3, 3, 3, 4, 5, 5][random.below(8) as usize];
        let setup = Setup {
            quorums: quorums(random, count),
            witnesses: false,
            learners: 0,
            read_replica: false,
            upgrades: separate_random(random).below(2) == 0,
            codec: if random.below(4) == 0 { Codec::Json } else { Codec::Binary },
            sync: Duration::from_micros(500 + random.below(11_500)),
            slow_syncs: random.below(3) == 0,
            drift: random.below(3) == 0,
            leases_hold: true,
            election: election(random),
            lease: Membership::LEASE,
            patience: ClientConfig::PATIENCE,
            service: CounterKind::Plain,
            snapshot_bytes: SNAPSHOT_BYTES,
            settings: NodeSettings::default(),
        };
        setup.with_separate_roles(random)
    }

    /// The lowest rate of a clock, in thousandths of the normal rate.
    pub fn slowest(&self) -> u64 {
        if self.drift { 500 } else { 1000 }
    }
}

impl Plan {
    /// The plan of a seed.
    pub fn draw(kind: PlanKind, random: &mut Random) -> Self {
        let plan = Self::draw_local(random);
        match kind {
            PlanKind::Local => plan,
            PlanKind::Wide => plan.widened(random),
            PlanKind::WideWithoutFaults => plan.widened(random).without_faults(random),
        }
    }

    /// The number of clients, including the two that only watch the counter.
    pub(crate) fn all_clients(&self) -> u64 {
        self.clients + 2
    }

    /// What the fault injector needs of this plan.
    pub(crate) fn fault_plan(&self) -> FaultPlan {
        FaultPlan {
            kinds: self.faults.clone(),
            conditions: self.conditions.clone(),
            slow_syncs: self.setup.slow_syncs,
            aims_at_leader: self.aims_at_leader,
            clients: self.all_clients(),
            interval: self.fault_interval,
            duration: self.fault_duration,
            period: self.fault_period,
            round_trip: self.geography.as_ref().map(Geography::extent).unwrap_or_default(),
        }
    }

    fn widened(self, random: &mut Random) -> Self {
        let nodes = self.setup.quorums.acceptors().count() as u64 + self.setup.learners;
        let geography = Geography::draw(random, nodes);
        // Far nodes need longer to notice a fault, and to recover from it.
        let extent = geography.extent();
        Plan {
            geography: Some(geography),
            fault_interval: self.fault_interval + 10 * extent,
            fault_duration: self.fault_duration + 10 * extent,
            fault_period: self.fault_period + 30 * extent,
            operations: 10,
            ..self
        }
    }

    fn without_faults(self, random: &mut Random) -> Self {
        Plan {
            setup: Setup {
                slow_syncs: false,
                // Excluded: drift and slow syncs, which count as faults: they may cause an
                // election.
                drift: false,
                leases_hold: true,
                service: CounterKind::Padded,
                // Excluded: snapshot transfers, which the byte budget does not include. With this
                // interval, no node needs one only because its link is longer.
                snapshot_bytes: 16 << 20,
                ..self.setup
            },
            padding: [0, 10_000, 100_000][random.below(3) as usize],
            conditions: Conditions::default(),
            faults: BTreeSet::new(),
            ..self
        }
    }

    fn draw_local(random: &mut Random) -> Self {
        let mut setup = Setup::draw(random);
        let single_node = setup.quorums.acceptors().count() as u64 + setup.learners == 1;
        let mut faults = BTreeSet::new();
        let excluded = [
            // It is drawn below, because not all clusters allow it.
            FaultKind::MembershipChange,
            // Excluded: a clock that stops with its node. QUIC, the log and the gateway use the
            // clock of the runtime, which all nodes share.
            FaultKind::Freeze,
            // Excluded: quiet hours. The shared clock cannot skip an hour, and its heartbeats would
            // cost as much as hundreds of runs.
            FaultKind::QuietHours,
        ];
        for fault in FAULT_KINDS.into_iter().filter(|fault| !excluded.contains(fault)) {
            // Draw for every kind, so that omitting one does not change the others.
            let chance =
                if matches!(fault, FaultKind::Crash | FaultKind::Partition) { 7 } else { 3 };
            let is_drawn = random.below(10) < chance;
            let is_possible = match fault {
                FaultKind::Partition | FaultKind::LinkFlap | FaultKind::LeadershipTransfer => {
                    !single_node
                }
                _ => true,
            };
            if is_drawn && is_possible {
                faults.insert(fault);
            }
        }
        if setup.can_change_roles() && separate_random(random).below(2) == 0 {
            // Excluded: lost disks together with membership changes. A change to fewer voters could
            // make the loss fatal, and the run needs progress.
            faults.retain(|fault| !fault.is_permanent());
            faults.insert(FaultKind::MembershipChange);
        }
        // A jump exceeds the drift bound, on which the promise of leases depends.
        setup.leases_hold = !faults.contains(&FaultKind::ClockJump);
        let mut between = |low: u64, high: u64| low + random.below(high - low + 1);
        let millis = Duration::from_millis;
        let mut rate = || if between(0, 3) == 0 { 0 } else { between(10, 60) };
        let loss = rate();
        let duplication = rate();
        let reordering = rate();
        Plan {
            setup,
            geography: None,
            padding: 0,
            clients: between(2, 4),
            operations: between(15, 40),
            pause: millis(between(100, 600)),
            conditions: Conditions {
                delay: millis(between(1, 8)),
                jitter: millis(between(0, 12)),
                loss,
                duplication,
                reordering,
            },
            faults,
            fault_interval: millis(between(300, 2000)),
            fault_duration: millis(between(500, 4000)),
            fault_period: millis(between(5000, 10_000)),
            aims_at_leader: between(0, 1) == 0,
        }
    }
}

/// Half of the plans use the policy `heartbeat`, and a quarter each `phi` and `fixed`. Uses a
/// separate random generator, so that other draws do not change.
fn election(random: &Random) -> ElectionOptions {
    let policy = match separate_random(random).below(4) {
        0 => ElectionPolicy::Fixed,
        1 => ElectionPolicy::Phi,
        _ => ElectionPolicy::Heartbeat,
    };
    ElectionOptions { policy, ..ElectionOptions::default() }
}
