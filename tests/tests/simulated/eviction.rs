//! Nodes that keep no old votes and values in memory.

use std::time::Duration;

use paxos_core::{FrameworkVersion, MemberRole, Membership, NodeId};
use paxos_machines::{
    ClusterSpec, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time, node_address,
};
use paxos_net::Symptom;
use paxos_simulator::simulation::{Plan, Sum, run_with};
use tokio::time::sleep;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const WITNESS: NodeId = NodeId(3);

fn started_cluster() -> VirtualCluster {
    let nodes = [ONE, TWO, WITNESS];
    let mut members = Membership::of_voters(nodes.map(|node| (node, node_address(node)))).unwrap();
    members.members.get_mut(&WITNESS).unwrap().role = MemberRole::Witness;
    let mut spec = ClusterSpec::of::<Sum>(members);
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
        let mut cluster = started_cluster();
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

#[test]
fn a_witness_reports_a_lack_of_space_while_its_log_still_grows() {
    in_virtual_time(async {
        let mut cluster = started_cluster();
        increment(&mut cluster, 1).await;
        cluster.crash(TWO);
        for is_short in [true, false] {
            cluster.fill_disk(WITNESS, is_short);
            increment(&mut cluster, 1).await;
            sleep(Duration::from_secs(3)).await;
            let mut details = cluster.admin().unwrap().details().await;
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
    let pages = (0..8).map(|seed| run_with(seed, change).unwrap().counts.promises_from_disk);
    assert!(pages.sum::<u64>() > 0);
}
