//! Nodes that keep no old votes and values in memory.

use std::time::Duration;

use paxos_actors::internal::StoredGate;
use paxos_checkers::sum::Sum;
use paxos_core::internal::GateOptions;
use paxos_core::{FrameworkVersion, MemberRole, Membership, NodeId, StateMachine};
use paxos_machines::{
    ClusterSpec, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time, node_address,
};
use paxos_net::Symptom;
use paxos_simulator::simulation::{Plan, run_with};
use paxos_tests::short_or_full;
use paxos_virtual::{PaddedAdd, PaddedSum};
use tokio::time::sleep;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const WITNESS: NodeId = NodeId(3);

fn started_cluster<S: StateMachine>() -> VirtualCluster {
    let nodes = [ONE, TWO, WITNESS];
    let mut members = Membership::of_voters(nodes.map(|node| (node, node_address(node)))).unwrap();
    members.members.get_mut(&WITNESS).unwrap().role = MemberRole::Witness;
    let mut spec = ClusterSpec::of::<S>(members);
    spec.file.snapshots.every_bytes = 2000;
    spec.settings.log_memory_bytes = Some(0);
    let trace = Trace::new(Printed::Nothing);
    let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, |_| NoCheckers).unwrap();
    for node in nodes {
        cluster.start(node).unwrap();
    }
    cluster
}

async fn increment(cluster: &mut VirtualCluster, times: u64) -> u64 {
    let client = cluster.client_with_timeout(0, None, Duration::from_secs(60)).unwrap();
    let mut sum = 0;
    for _ in 0..times {
        sum = client.execute_as::<Sum>(&1).await.unwrap();
    }
    client.close().await;
    sum
}

#[test]
fn a_returning_voter_gets_the_last_copy_from_the_disk_of_a_witness() {
    in_virtual_time(async {
        let mut cluster = started_cluster::<Sum>();
        increment(&mut cluster, 10).await;
        cluster.crash(TWO);
        increment(&mut cluster, 100).await;
        cluster.crash(ONE);
        cluster.start(TWO).unwrap();
        assert_eq!(increment(&mut cluster, 50).await, 160);

        cluster.crash(TWO);
        cluster.crash(WITNESS);
        cluster.start(WITNESS).unwrap();
        cluster.start(ONE).unwrap();
        assert_eq!(increment(&mut cluster, 1).await, 161);
    });
}

/// Stops a node, and gives it the note of a run that was killed in a command of its next slot.
async fn blame_next_slot(cluster: &mut VirtualCluster, node: NodeId) {
    cluster.stop(node).await;
    let disk = cluster.copy_disk(node).shared();
    let options = GateOptions::new(node, 1);
    let mut stored = StoredGate::open(Some(Box::new(disk.clone())), options).unwrap();
    stored.update(|gate| gate.on_command(Some(0))).unwrap();
    cluster.roll_back(node, disk.lock().clone());
}

/// Node 2 holds the first slot of a backlog, and the only replica that has completed it is lost.
fn hold_behind_a_backlog(megabytes: u64, restarts: bool) {
    in_virtual_time(async {
        let mut cluster = started_cluster::<PaddedSum>();
        let client = cluster.client_with_timeout(0, None, Duration::from_secs(120)).unwrap();
        let add = async |by, bytes| {
            client.execute_as::<PaddedSum>(&PaddedAdd::new(by, bytes)).await.unwrap()
        };
        add(0, 0).await;
        blame_next_slot(&mut cluster, TWO).await;
        for _ in 0..megabytes {
            add(1, 1_000_000).await;
        }
        cluster.crash(ONE);
        cluster.start(TWO).unwrap();
        sleep(Duration::from_secs(20)).await;
        if restarts {
            cluster.kill(TWO);
            cluster.start(TWO).unwrap();
        }
        let mut details = cluster.admin().unwrap().statuses().await;
        assert!(details.remove(&TWO).unwrap().unwrap().held_command.is_some());
        assert_eq!(add(0, 0).await, megabytes);
    });
}

#[test]
#[ignore = "slow"]
fn a_verdict_passes_a_backlog_that_exceeds_the_queue_of_the_replica() {
    hold_behind_a_backlog(36, false);
}

#[test]
fn a_start_leaves_the_backlog_of_a_hold_on_disk() {
    hold_behind_a_backlog(3, true);
}

#[test]
#[ignore = "slow"]
fn a_verdict_passes_a_backlog_that_exceeds_all_limits_of_memory() {
    hold_behind_a_backlog(320, true);
}

#[test]
fn a_witness_reports_a_lack_of_space_while_its_log_still_grows() {
    in_virtual_time(async {
        let mut cluster = started_cluster::<Sum>();
        increment(&mut cluster, 1).await;
        cluster.crash(TWO);
        for is_short in [true, false] {
            cluster.fill_disk(WITNESS, is_short);
            increment(&mut cluster, 1).await;
            sleep(Duration::from_secs(3)).await;
            let mut details = cluster.admin().unwrap().statuses().await;
            let findings = details.remove(&WITNESS).unwrap().unwrap().findings;
            let is_reported = findings.iter().any(|finding| finding.symptom == Symptom::DiskShort);
            assert_eq!(is_reported, is_short, "{findings:?}");
        }
    });
}

#[test]
fn seeds_with_faults_read_promises_from_disk() {
    let change = |plan: Plan| {
        Plan { framework: FrameworkVersion::LATEST, ..plan.with_usual_faults() }.with_eviction()
    };
    let pages = (0..short_or_full(2, 8))
        .map(|seed| run_with(seed, change).unwrap().counts.promises_from_disk);
    assert!(pages.sum::<u64>() > 0);
}
