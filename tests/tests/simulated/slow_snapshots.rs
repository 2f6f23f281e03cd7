//! Reads at followers that need long to encode their live state.

use std::ops::Range;
use std::time::Duration;

use paxos_checkers::counter_history::{self, Action, Call};
use paxos_checkers::stale_reads;
use paxos_core::{NodeId, Random, ReadLevel};
use paxos_machines::{FaultKind, FaultPlan};
use paxos_tests::short_or_full;
use paxos_virtual::{
    Clients, Cluster, Conditions, CounterKind, FaultCounts, FaultInjector, PaddedAdd, PaddedSum,
    Printed, Setup, Trace, in_virtual_time,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const SYNC: Duration = Duration::from_millis(1);
const ENCODING_TIME: Duration = Duration::from_millis(1500);
const SHORT_WAIT: Duration = Duration::from_millis(100);

fn three_voters() -> Setup {
    Setup { service: CounterKind::Padded, upgrades: false, ..Setup::of_voters(3, SYNC).unwrap() }
}

/// Also returns the call that has made the state large.
async fn with_large_state(setup: &Setup, seed: u64) -> (Cluster, Call) {
    let mut cluster = Cluster::of(setup, seed, Trace::new(Printed::Nothing)).unwrap();
    cluster.set_encoding_time(ENCODING_TIME);
    for node in cluster.nodes() {
        cluster.start(node).unwrap();
    }
    cluster.settle(SYNC).await.unwrap();
    let command = PaddedAdd::new(1, 300_000).stored();
    let became = cluster.admin().unwrap().execute_as::<PaddedSum>(&command).await.ok();
    let answered = Some(cluster.trace.elapsed().as_micros() as u64);
    sleep(2 * ENCODING_TIME).await;
    (cluster, Call { invoked: 0, answered, action: Action::Increment { by: 1, became } })
}

/// The longest read at the last follower while all nodes take a snapshot.
fn longest_read(setup: &Setup, level: ReadLevel) -> Duration {
    in_virtual_time(async {
        let (mut cluster, _) = with_large_state(setup, 1).await;
        let leader = cluster.leader().unwrap().node;
        let follower = cluster.nodes().into_iter().rfind(|node| *node != leader).unwrap();
        let writer = cluster.local_client(leader).unwrap();
        let remote = cluster.client(0, Some(follower)).unwrap();
        let end = Instant::now() + 2 * ENCODING_TIME;
        let mut readers = JoinSet::new();
        for reader in [remote, cluster.local_client(follower).unwrap()] {
            let writer = writer.clone();
            readers.spawn_local(async move {
                let mut longest = Duration::ZERO;
                while Instant::now() < end {
                    let sum = writer.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap();
                    let began = Instant::now();
                    let read = reader.query_as::<PaddedSum>(&(), level).await.unwrap();
                    assert!(read.answer >= sum || level == ReadLevel::Stale);
                    longest = longest.max(began.elapsed());
                    sleep(Duration::from_millis(20)).await;
                }
                longest
            });
        }
        sleep(SHORT_WAIT).await;
        for node in cluster.nodes() {
            cluster.back_up(node).unwrap();
        }
        let longest = readers.join_all().await.into_iter().max().unwrap();
        cluster.check().await.unwrap();
        longest
    })
}

#[test]
#[ignore = "slow"]
fn only_stale_reads_wait_for_a_snapshot() {
    for level in [ReadLevel::Linearizable, ReadLevel::Lease] {
        let longest = longest_read(&three_voters(), level);
        assert!(longest < SHORT_WAIT, "{level:?}: {longest:?}");
    }
    assert!(longest_read(&three_voters(), ReadLevel::Stale) > ENCODING_TIME - SHORT_WAIT);
}

#[test]
fn a_read_replica_keeps_its_queries_from_the_leader() {
    let setup = Setup { learners: 1, read_replica: true, ..three_voters() };
    assert!(longest_read(&setup, ReadLevel::Linearizable) > ENCODING_TIME - SHORT_WAIT);
}

fn fault_plan() -> FaultPlan {
    use FaultKind::{Crash, LeadershipTransfer, Partition, Pause};
    let delay = Duration::from_millis(2);
    FaultPlan {
        kinds: [Crash, LeadershipTransfer, Partition, Pause].into(),
        conditions: Conditions { delay, jitter: delay, loss: 10, duplication: 10, reordering: 10 },
        slow_syncs: false,
        aims_at_leader: true,
        clients: 0,
        interval: Duration::from_secs(3),
        duration: Duration::from_secs(1),
        period: Duration::from_secs(10),
        round_trip: Duration::ZERO,
    }
}

/// Each client stays at one node, and the followers encode for most of the time.
async fn check_history(seed: u64) -> Result<(), String> {
    let setup = three_voters();
    let (mut cluster, first_call) = with_large_state(&setup, seed).await;
    cluster.checkers().allow_elections();
    let mut random = Random::new(seed);
    let mut clients = Clients::new(cluster.trace.clone(), true);
    clients.set_padding(0);
    for number in 0..12 {
        let client = cluster.client(number, Some(NodeId(1 + number % 3)))?;
        clients.add(client, 1, 2 * SHORT_WAIT, random.draw());
    }
    let mut snapshots = JoinSet::new();
    for node in cluster.nodes() {
        let admin = cluster.admin()?;
        snapshots.spawn_local(async move {
            loop {
                admin.take_snapshot(node).await.ok();
                sleep(ENCODING_TIME * 4 / 3).await;
            }
        });
    }
    let mut counts = FaultCounts::default();
    FaultInjector::new(&fault_plan(), &mut cluster, &mut random, &mut counts)
        .inject_faults()
        .await?;
    snapshots.abort_all();
    clients.finish();
    clients.wait().await;
    cluster.check().await?;

    let mut results = clients.results();
    assert!(results.calls.iter().any(|call| matches!(call.action, Action::Read(_))));
    results.calls.push(first_call);
    counter_history::check(&results.calls)?;
    stale_reads::check(&results.stale, &results.calls, cluster.checkers().states(), setup.slowest())
}

fn check_histories(seeds: Range<u64>) {
    for seed in seeds {
        assert_eq!(in_virtual_time(check_history(seed)), Ok(()), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn relayed_reads_are_linearizable_under_faults() {
    check_histories(0..short_or_full(1, 2));
}

#[test]
#[ignore = "slow"]
fn relayed_reads_are_linearizable_with_many_seeds() {
    check_histories(2..40);
}
