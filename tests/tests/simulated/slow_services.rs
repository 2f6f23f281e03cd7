//! Complete nodes with a service that is slow, or blocked in one call.

use std::time::Duration;

use paxos_core::{NodeId, ReadLevel};
use paxos_virtual::{
    Cluster, CounterKind, PaddedAdd, PaddedSum, Printed, Setup, Trace, in_virtual_time,
};
use tokio::time::{Instant, sleep};

const SYNC: Duration = Duration::from_millis(1);
const BLOCK: Duration = Duration::from_secs(60);

/// Returns the cluster, its leader and a follower.
async fn three_voters() -> (Cluster, NodeId, NodeId) {
    let setup = Setup {
        service: CounterKind::Padded,
        upgrades: false,
        ..Setup::of_voters(3, SYNC).unwrap()
    };
    let mut cluster = Cluster::of(&setup, 1, Trace::new(Printed::Nothing)).unwrap();
    for node in cluster.nodes() {
        cluster.start(node).unwrap();
    }
    cluster.settle(SYNC).await.unwrap();
    let leader = cluster.leader().unwrap().node;
    let follower = cluster.nodes().into_iter().find(|node| *node != leader).unwrap();
    (cluster, leader, follower)
}

#[test]
fn a_leader_with_a_blocked_service_is_replaced_and_its_command_runs_once() {
    in_virtual_time(async {
        let (mut cluster, leader, follower) = three_voters().await;
        let client = cluster.client(0, Some(follower)).unwrap();
        // This command opens the session for the next one.
        let stuck = cluster.local_client(leader).unwrap();
        assert_eq!(stuck.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap(), 1);
        cluster.checkers().allow_elections();
        assert!(cluster.slow_down_service(leader, BLOCK, Duration::from_secs(1)));
        let blocked_at = Instant::now();

        // The caller at the blocked node may get no answer in time. Its command is chosen anyway.
        stuck.execute_as::<PaddedSum>(&PaddedAdd::new(10, 0)).await.ok();
        while cluster.leader().is_none_or(|ballot| ballot.node == leader) {
            assert!(blocked_at.elapsed() < BLOCK / 2, "the blocked node still leads");
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(client.execute_as::<PaddedSum>(&PaddedAdd::new(100, 0)).await.unwrap(), 111);
        assert!(blocked_at.elapsed() < BLOCK);

        sleep(BLOCK).await;
        let read = stuck.query_as::<PaddedSum>(&(), ReadLevel::Stale).await.unwrap();
        assert_eq!(read.answer, 111);
        cluster.check().await.unwrap();
    });
}

#[test]
fn a_slow_follower_delays_only_its_own_reads_and_they_miss_no_command() {
    const CALL: Duration = Duration::from_millis(300);
    in_virtual_time(async {
        let (mut cluster, leader, follower) = three_voters().await;
        let writer = cluster.local_client(leader).unwrap();
        let reader = cluster.local_client(follower).unwrap();
        assert!(cluster.slow_down_service(follower, CALL, BLOCK));
        for _ in 0..5 {
            let began = Instant::now();
            let sum = writer.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap();
            assert!(began.elapsed() < CALL);
            let read = reader.query_as::<PaddedSum>(&(), ReadLevel::Linearizable).await.unwrap();
            assert_eq!(read.answer, sum);
            assert!(began.elapsed() >= CALL);
        }
        assert_eq!(cluster.leader().unwrap().node, leader);
        cluster.check().await.unwrap();
    });
}
