//! A single run: a policy, a scenario and a seed.

use std::fmt;
use std::time::Duration;

use clap::Args;
use paxos_actors::config::TimerMode;
use paxos_checkers::counter_history::{self, Call};
use paxos_core::{ElectionOptions, Membership, NodeId, Random};
use paxos_net::ClientConfig;
use paxos_virtual::{Clients, Cluster, Printed, Setup, Trace, in_virtual_time};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::observer::RunObserver;
use super::outcome::TrialOutcome;
use super::scenario::Scenario;
use super::world::World;
use crate::setup::detector::Family;
use crate::setup::network::NetworkModel;
use crate::setup::policy::Policy;

/// The number of clients. Each sends one command at a time.
const CLIENTS: u64 = 3;

/// The longest pause of a client between two commands.
const PAUSE_MAX: Duration = Duration::from_millis(60);

/// The nodes connect and elect a leader in this time. Then leadership is transferred to the node
/// that the seed selects.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The time from this transfer to the start of the scenario, plus up to 1 s. It is not measured.
const WARM_UP: Duration = Duration::from_secs(2);

/// On a long network, each of these periods and the scenario last this many round trips longer.
const ROUND_TRIPS: u32 = 10;

/// On a bad network, a transfer can fail. After this many, the run continues with any leader.
const TRANSFERS_MAX: u32 = 5;

/// The longest duration of a disk sync.
const SYNC_TIME_MAX: Duration = Duration::from_millis(2);

/// After all faults are healed, every command must be answered within this virtual time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Settings that are the same for all policies. They add to each outage, independent of the policy.
#[derive(Args, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Length of leader leases, in milliseconds; 0: no leases
    #[arg(long, value_name = "MS", default_value_t = Membership::LEASE.as_millis() as u64)]
    #[arg(value_parser = clap::value_parser!(u64).range(..=10_000))]
    pub lease_ms: u64,
    /// Clients leave a node that sends no packets for this long, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = ClientConfig::PATIENCE.as_millis() as u64)]
    #[arg(value_parser = clap::value_parser!(u64).range(10..=10_000))]
    pub patience_ms: u64,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Trial<'a> {
    pub policy: Policy,
    pub network: &'a NetworkModel,
    /// The settings that do not depend on the policy.
    pub settings: Settings,
    pub scenario: Scenario,
    /// Determines network, faults and load. These do not depend on the policy.
    pub seed: u64,
}

impl fmt::Display for Trial<'_> {
    /// The command line that repeats this run and prints its events.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Trial { policy, network, settings, scenario, seed } = self;
        let Policy { detector, order, suspect_after } = policy;
        write!(f, "leadership run {scenario} {} {seed} --campaigns {order}", detector.family)?;
        write!(f, " --suspect-after-ms {}", suspect_after.as_millis())?;
        if detector.family.is_own() {
            write!(f, " --parameter={}", detector.value)?;
        }
        let Settings { lease_ms, patience_ms } = settings;
        write!(f, " --lease-ms {lease_ms} --patience-ms {patience_ms}{}", network.arguments)
    }
}

impl Trial<'_> {
    /// Runs the trial on this thread, in virtual time. Checks agreement, durability, recovery,
    /// leases and the history of the clients.
    ///
    /// # Errors
    /// The first violated guarantee.
    pub fn run(&self, printed: Printed) -> Result<TrialOutcome, String> {
        in_virtual_time(async {
            let trace = Trace::new(printed);
            let mut outcome = self.run_traced(&trace).await?;
            (outcome.hash, _) = trace.hash();
            Ok(outcome)
        })
    }

    /// A violated guarantee as text, with the command that repeats this run.
    pub fn violation(&self, how: &str) -> String {
        format!("violation: {how}\n  {self}")
    }

    async fn run_traced(&self, trace: &Trace) -> Result<TrialOutcome, String> {
        let mut random = Random::new(self.seed);
        let nodes = random.draw();
        let mut faults = Random::new(random.draw());
        let mut work = Random::new(random.draw());
        let mut cluster = self.cluster(nodes, trace)?;
        let observer = RunObserver::new(trace.clone());
        cluster.set_listener(observer.listener());
        for node in cluster.nodes() {
            cluster.start(node)?;
            sleep(faults.duration_below(Duration::from_millis(100))).await;
        }
        let mut clients = Clients::new(trace.clone(), true);
        for number in 0..CLIENTS {
            clients.add(cluster.client(number, None)?, 0, PAUSE_MAX, work.draw());
        }
        let normal = self.network.conditions();
        let mut world =
            World { cluster: &mut cluster, observer: &observer, random: faults, normal };
        self.warm_up(&mut world).await?;
        let lease = self.lease(&mut world).await?;
        let leader = world.leader().ok_or("no leader after the warm-up")?;

        observer.start();
        let since = trace.elapsed();
        let end = Instant::now() + self.stretched(self.scenario.duration());
        self.scenario.run(&mut world, leader, end).await?;
        let observed = observer.observations();
        let until = trace.elapsed();
        let calls = finish(cluster, clients).await?;
        Ok(TrialOutcome::of(&observed, &calls, since..until, leader, lease))
    }

    fn cluster(&self, seed: u64, trace: &Trace) -> Result<Cluster, String> {
        let Trial { policy, network, settings, .. } = self;
        let mut setup = Setup {
            election: policy.options(),
            settings: policy.simulated_settings(),
            lease: Duration::from_millis(settings.lease_ms),
            patience: Duration::from_millis(settings.patience_ms),
            ..Setup::of_voters(network.nodes, SYNC_TIME_MAX)?
        };
        if self.has_fixed_timers() {
            setup.settings.timers = TimerMode::Fixed;
        }
        let mut cluster = Cluster::of(&setup, seed, trace.clone())?;
        // A leader without a quorum resigns after four timeouts of its link, or after its limit.
        let stalls = network.links.values().filter_map(|link| Some(10 * link.noise?.stall));
        let round_trip = network.extent() + stalls.max().unwrap_or_default();
        let further = policy.suspect_after.saturating_sub(ElectionOptions::default().suspect_after);
        cluster.checkers().allow_round_trips(round_trip, policy.detector.interval);
        cluster.checkers().allow_wait(further + 3 * network.extent(), policy.detector.interval);
        let detector = policy.detector.clone();
        cluster.change_election(move |election| detector.add_to(election));
        cluster.switch.set_conditions(network.conditions());
        for ((one, other), link) in &network.links {
            cluster.set_link(*one, *other, *link);
        }
        if !network.is_plain() {
            for client in 0..CLIENTS {
                for node in cluster.nodes() {
                    cluster.set_client_link(node, client, network.link(NodeId(1 + client), node));
                }
            }
        }
        Ok(cluster)
    }

    /// On the plain network, no measured round trip replaces the lease that the trial names.
    fn has_fixed_timers(&self) -> bool {
        self.network.is_plain() && self.policy.detector.family != Family::Adaptive
    }

    fn stretched(&self, time: Duration) -> Duration {
        time + Duration::from_millis((ROUND_TRIPS * self.network.extent()).as_millis() as u64)
    }

    /// Transfers leadership to the node that the seed selects, so that each policy begins with the
    /// same leader.
    async fn warm_up(&self, world: &mut World<'_>) -> Result<(), String> {
        let first = NodeId(1 + world.random.below(self.network.nodes));
        let warm_up = self.stretched(WARM_UP) + world.random.duration_below(Duration::from_secs(1));
        world.pass(Instant::now() + self.stretched(SETTLE_TIME)).await?;
        for _ in 0..TRANSFERS_MAX {
            world.cluster.transfer(Some(first))?;
            world.pass(Instant::now() + warm_up).await?;
            if world.leader() == Some(first) {
                break;
            }
        }
        Ok(())
    }

    /// The length of leases, which follows the network. Each run waits for the answer equally long,
    /// so that the faults of all policies begin at the same moment.
    async fn lease(&self, world: &mut World<'_>) -> Result<Duration, String> {
        let initial = Duration::from_millis(self.settings.lease_ms);
        if self.has_fixed_timers() {
            return Ok(initial);
        }
        let admin = world.cluster.admin()?;
        let end = Instant::now() + self.stretched(Duration::from_millis(300));
        let status = timeout_at(end, admin.lease()).await.ok().and_then(Result::ok);
        world.pass(end).await?;
        Ok(status.map_or(initial, |status| status.length))
    }
}

/// Heals all faults, waits until every command is answered, and checks the disks and the history of
/// the clients.
async fn finish(mut cluster: Cluster, mut clients: Clients) -> Result<Vec<Call>, String> {
    cluster.heal();
    for node in cluster.nodes() {
        if !cluster.runs(node) {
            cluster.start(node)?;
        }
    }
    clients.finish();
    let done = timeout(PROGRESS_TIMEOUT, clients.wait()).await;
    cluster.check().await?;
    done.map_err(|_| format!("no progress within {PROGRESS_TIMEOUT:?} of healing"))?;
    clients.close().await;
    for node in cluster.nodes() {
        cluster.stop(node).await;
    }
    cluster.check_disks()?;
    let calls = clients.results().calls;
    counter_history::check(&calls)?;
    Ok(calls)
}
