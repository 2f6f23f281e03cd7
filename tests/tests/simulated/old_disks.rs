//! Nodes on older copies of their disks, and batches that outlast their keys.

use std::time::Duration;

use paxos_actors::internal::Snapshots;
use paxos_checkers::sum::Sum;
use paxos_core::internal::Replica;
use paxos_core::{MemberRole, Membership, NodeId, ReadLevel};
use paxos_machines::{
    ClusterSpec, LinkProfile, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time,
    node_address,
};
use paxos_simulator::simulation::{Counts, LateFaults, Plan, Situation, run_with};
use paxos_tests::{repetitions, short_or_full};
use tokio::time::{Instant, sleep};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

fn cluster(seed: u64, third: MemberRole, round_trip: Duration) -> VirtualCluster {
    let voters = [ONE, TWO, THREE].map(|node| (node, node_address(node)));
    let mut members = Membership::of_voters(voters).unwrap();
    members.members.get_mut(&THREE).unwrap().role = third;
    let mut spec = ClusterSpec::of::<Sum>(members);
    spec.file.snapshots.every_bytes = 500;
    let trace = Trace::new(Printed::Nothing);
    // The checkers of agreement would rightly fail.
    let (cluster, _) = VirtualCluster::new(spec, seed, trace, |_| NoCheckers).unwrap();
    cluster.set_links(LinkProfile::of(round_trip));
    cluster
}

fn start(cluster: &mut VirtualCluster, nodes: &[NodeId]) {
    nodes.iter().for_each(|node| cluster.start(*node).unwrap());
}

async fn add(cluster: &mut VirtualCluster, amounts: impl IntoIterator<Item = u64>) -> u64 {
    let client = cluster.client_with_timeout(0, None, Duration::from_secs(60)).unwrap();
    let mut sum = 0;
    for amount in amounts {
        sum = client.execute_as::<Sum>(&amount).await.unwrap();
    }
    client.close().await;
    sum
}

async fn has_alarm(cluster: &mut VirtualCluster, node: NodeId) -> bool {
    let details = cluster.admin().unwrap().statuses().await.remove(&node).unwrap().unwrap();
    details.alarms.iter().any(|alarm| alarm.starts_with("node 1 has stopped serving"))
}

async fn backed_up_sum(cluster: &mut VirtualCluster, node: NodeId) -> u64 {
    let admin = cluster.admin().unwrap();
    admin.take_snapshot(node).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let (_, file) = admin.snapshot_chunk(node, None, 0).await.unwrap();
    let (_, state) = Snapshots::state_of(cluster.file().cluster, file.to_vec()).unwrap();
    Replica::<Sum>::restore(&state).unwrap().machine().0
}

/// Only node 1 has the addition of 1000. Nodes 2 and 3 make `later` further ones, and restart.
async fn fork(cluster: &mut VirtualCluster, later: usize) {
    start(cluster, &[ONE, TWO, THREE]);
    add(cluster, [5]).await;
    sleep(Duration::from_secs(3)).await;
    cluster.crash(TWO);
    let copy = cluster.copy_disk(THREE);
    assert_eq!(add(cluster, [100; 10]).await, 1005);
    sleep(Duration::from_secs(3)).await;
    cluster.crash(ONE);
    cluster.crash(THREE);
    cluster.roll_back(THREE, copy);
    for _ in 0..2 {
        start(cluster, &[TWO, THREE]);
        assert!(add(cluster, vec![1; later]).await < 1000);
        cluster.stop(TWO).await;
        cluster.stop(THREE).await;
    }
    start(cluster, &[TWO, THREE]);
    add(cluster, [1]).await;
}

#[test]
fn proc11_complete_nodes_keep_the_last_good_copy() {
    let (near, far) = (Duration::from_millis(1), Duration::from_millis(200));
    // The log of the other side is shorter than that of node 1, or longer and trimmed.
    for (seed, third, round_trip, later) in repetitions([
        (1, MemberRole::Voter, near, 1),
        (2, MemberRole::Voter, far, 30),
        (3, MemberRole::Witness, near, 30),
    ]) {
        in_virtual_time(async {
            let mut cluster = cluster(seed, third, round_trip);
            fork(&mut cluster, later).await;
            start(&mut cluster, &[ONE]);
            let refusal = cluster.run_until(Instant::now() + Duration::from_secs(30)).await;
            assert!(refusal.unwrap_err().contains("node 3 is an older copy"), "seed {seed}");
            cluster.crash(THREE);
            sleep(Duration::from_secs(5)).await;

            // Each node starts alone, so no peer can remind it.
            cluster.crash(ONE);
            cluster.crash(TWO);
            start(&mut cluster, &[TWO]);
            assert!(has_alarm(&mut cluster, TWO).await, "seed {seed}");
            cluster.crash(TWO);
            start(&mut cluster, &[ONE]);
            assert!(has_alarm(&mut cluster, ONE).await, "seed {seed}");

            start(&mut cluster, &[TWO]);
            let client = cluster.client(1, Some(ONE)).unwrap();
            assert!(client.query_as::<Sum>(&(), ReadLevel::Stale).await.is_err());
            assert!(client.execute_as::<Sum>(&1).await.is_err());
            assert_eq!(backed_up_sum(&mut cluster, ONE).await, 1005, "seed {seed}");
        });
    }
}

#[test]
fn a_lagging_node_raises_no_alarm_after_many_leaders() {
    in_virtual_time(async {
        let mut cluster = cluster(4, MemberRole::Voter, Duration::from_millis(1));
        start(&mut cluster, &[ONE, TWO, THREE]);
        add(&mut cluster, [5]).await;
        cluster.crash(ONE);
        for node in [TWO, THREE].repeat(4) {
            add(&mut cluster, [1; 8]).await;
            cluster.crash(node);
            start(&mut cluster, &[node]);
        }
        start(&mut cluster, &[ONE]);
        cluster.run_until(Instant::now() + Duration::from_secs(5)).await.unwrap();
        assert!(!has_alarm(&mut cluster, ONE).await);
        assert_eq!(backed_up_sum(&mut cluster, ONE).await, 69);
    });
}

fn short_run(plan: Plan, late_faults: LateFaults) -> Plan {
    let plan = Plan { operations: 5, ..plan.of_voters(3).with_window(32).only_reordering() };
    let (framework, fault_period) = (paxos_core::FrameworkVersion::LATEST, Duration::from_secs(3));
    Plan { framework, fault_period, late_faults, ..plan }
}

#[test]
fn the_simulator_reaches_forks_and_refused_snapshots() {
    let late_faults = LateFaults { rolls_back_disks: true, ..LateFaults::default() };
    let mut missing = vec![Situation::NodeStopsAtFork, Situation::ForkedSnapshotIsRefused];
    for seed in 0..30 {
        let report = run_with(seed, |plan| short_run(plan, late_faults)).unwrap();
        for reached in report.situations {
            missing.retain(|situation| *situation != reached);
        }
        if short_or_full(missing.is_empty(), false) {
            break;
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn the_simulator_reaches_copies_that_outlast_their_keys() {
    let late_faults = LateFaults { strands_batches: true, ..LateFaults::default() };
    let mut counts = Counts::default();
    for seed in 0..20 {
        counts += run_with(seed, |plan| short_run(plan, late_faults)).unwrap().counts;
    }
    assert!(counts.refused_copies > 0, "{counts:?}");
}
