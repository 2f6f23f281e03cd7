//! Procedures in clusters that serve commands, but slowly.

use std::time::Duration;

use paxos_checkers::sum::Sum;
use paxos_core::MemberRole::Voter;
use paxos_machines::{ClusterSpec, in_virtual_time};

use super::operator::{Operator, spec};
use super::{MS, SECOND};

/// A slow cluster, with clients that keep its disks busy.
async fn under_load(spec: ClusterSpec, round_trip: Duration) -> Operator {
    let mut operator = Operator::start(spec, round_trip, 1).await;
    for number in 1..=3 {
        let client = operator.cluster.client_with_timeout(number, None, 60 * SECOND).unwrap();
        tokio::spawn(async move {
            loop {
                client.execute_as::<Sum>(&0).await.ok();
                tokio::time::sleep(100 * MS).await;
            }
        });
    }
    operator.pass(5 * SECOND).await;
    operator
}

/// A rejoin, a transfer and a replacement each succeed at the first request.
async fn complete_procedures(mut operator: Operator) {
    let lost = operator.followers()[0];
    operator.crash(lost);
    operator.assert_serves().await;
    operator.rejoin(lost).await;
    assert_eq!(operator.rejoins_of(lost).await, 1);
    operator.await_health().await;

    let successor = operator.followers()[0];
    assert_eq!(operator.admin.transfer(operator.leader(), Some(successor)).await, Ok(successor));

    operator.change(operator.replaced(operator.followers()[0])).await.unwrap();
    operator.await_health().await;
    operator.assert_serves().await;
}

#[test]
#[ignore = "slow"]
fn procedures_complete_while_commands_take_seconds() {
    in_virtual_time(async {
        let spec = ClusterSpec { sync: 900 * MS, sync_min: 700 * MS, ..spec(&[Voter; 3]) };
        complete_procedures(under_load(spec, 2 * MS).await).await;
    });
}

#[test]
#[ignore = "slow"]
fn procedures_complete_in_an_idle_cluster_with_slow_disks() {
    in_virtual_time(async {
        let spec = ClusterSpec { sync: 950 * MS, sync_min: 900 * MS, ..spec(&[Voter; 3]) };
        complete_procedures(Operator::start(spec, 2 * MS, 1).await).await;
    });
}

#[test]
#[ignore = "slow"]
fn procedures_complete_with_rare_heartbeats() {
    in_virtual_time(async {
        let mut spec = spec(&[Voter; 3]);
        spec.file.election.heartbeat_interval = 2500 * MS;
        spec.file.election.suspect_after = 8 * SECOND;
        complete_procedures(Operator::start(spec, 2 * MS, 1).await).await;
    });
}

#[test]
#[ignore = "slow"]
fn procedures_complete_for_an_operator_beside_one_of_distant_nodes() {
    in_virtual_time(async {
        complete_procedures(under_load(spec(&[Voter; 3]), 600 * MS).await).await;
    });
}

#[test]
fn a_disk_that_stalls_during_a_rejoin_wastes_no_life() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter; 3]).await;
        let [lost, other] = operator.followers()[..] else { panic!("there are two followers") };
        operator.crash(lost);
        operator.pass(SECOND).await;
        operator.cluster.stall_disk(other, 40 * SECOND);
        operator.rejoin(lost).await;
        assert_eq!(operator.rejoins_of(lost).await, 1);
    });
}
