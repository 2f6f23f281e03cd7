//! What the nodes know about the members and their lives.

use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::internal::{MemoryDisk, SECTOR};
use paxos_core::MemberRole::{Voter, Witness};
use paxos_core::NodeId;
use paxos_machines::{ClusterSpec, address_of, in_virtual_time};
use paxos_net::Symptom;
use tokio::time::{sleep, timeout};

use super::operator::{Operator, spec};
use super::{MS, SECOND};

const WITNESS: NodeId = NodeId(3);

#[test]
fn a_former_life_of_a_witness_loses_its_connections_and_stops() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter, Voter, Witness]).await;
        operator.displace(WITNESS).await;
        operator.pass(3 * SECOND).await;
        assert!(operator.exits[&WITNESS].contains("a former life"));
        assert!(operator.admin.health().await.check_without(&[NodeId(2)]).is_err());
    });
}

#[test]
fn a_former_life_without_links_is_reported_while_it_runs() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter, Voter, Witness]).await;
        operator.cut_link(WITNESS, NodeId(1));
        operator.cut_link(WITNESS, NodeId(2));
        operator.displace(WITNESS).await;
        operator.pass(10 * SECOND).await;
        let health = operator.admin.health().await;
        let found: Vec<_> =
            health.findings.iter().map(|found| (found.symptom, found.node)).collect();
        assert_eq!(found, [(Symptom::FormerLife, Some(WITNESS))]);
        assert_eq!(health.survivable_failures(), 0);
    });
}

#[test]
fn a_voter_rejoins_through_a_witness_after_the_other_voter_was_replaced() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter, Voter, Witness]).await;
        operator.change(operator.replaced(NodeId(2))).await.unwrap();
        operator.await_health().await;
        // A witness stores no membership, and gets it again after a restart.
        operator.cluster.crash(WITNESS);
        operator.cluster.start(WITNESS).unwrap();
        operator.await_health().await;
        operator.crash(NodeId(1));
        operator.rejoin(NodeId(1)).await;
        operator.await_health().await;
        operator.crash(NodeId(4));
        operator.assert_serves().await;
    });
}

#[test]
fn a_witness_counts_the_present_members() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter, Voter, Witness]).await;
        for voter in [1, 2].map(NodeId) {
            operator.change(operator.replaced(voter)).await.unwrap();
            operator.await_health().await;
        }
        operator.pass(SECOND).await;
        let witness = operator.cluster.client(1, Some(WITNESS)).unwrap();
        assert_eq!(witness.members().await.unwrap().membership, operator.members);
        let status = witness.status(WITNESS).await.unwrap().status;
        assert_eq!((status.reached_weight, status.total_weight), (3, 3));
    });
}

/// The disk of a node that is down, with a damaged log and an intact identity.
fn damaged_disk(operator: &mut Operator, node: NodeId) -> MemoryDisk {
    let mut disk = operator.cluster.copy_disk(node);
    for name in disk.names().iter().filter(|name| name.ends_with(".seg")) {
        disk.flip(name, SECTOR, 0);
    }
    disk
}

#[test]
fn after_a_lost_answer_a_damaged_node_asks_for_a_further_life() {
    in_virtual_time(async {
        let spec = ClusterSpec { sync: 200 * MS, ..spec(&[Voter; 3]) };
        let mut operator = Operator::start(spec, 2 * MS, 1).await;
        let leader = operator.leader();
        let lost = operator.followers()[0];
        operator.crash(lost);
        operator.pass(SECOND).await;
        let damaged = damaged_disk(&mut operator, lost);
        let reasons = Arc::new(Mutex::new(Vec::new()));
        let reported = reasons.clone();
        let on_wait = move |why: &str| reported.lock().push(why.to_owned());
        let request = operator.cluster.request_life(lost, damaged.clone(), on_wait);
        let lose_answer = async {
            // The leader has begun to probe.
            while operator.admin.status(leader).await.unwrap().status.in_flight == 0 {}
            operator.cluster.switch.cut(address_of(leader), address_of(lost));
            sleep(15 * SECOND).await;
            operator.cluster.switch.reconnect(address_of(leader), address_of(lost));
        };
        let (disk, ()) = tokio::join!(timeout(60 * SECOND, request), lose_answer);
        assert!(reasons.lock().iter().any(|why| why.contains("unknown")), "{reasons:?}");
        assert_eq!(operator.rejoins_of(lost).await, 2);

        // A copy of the damaged files has asked for nothing, and belongs to a former life.
        let refusal = operator.cluster.request_life(lost, damaged, |_| ()).await.err().unwrap();
        assert!(refusal.contains("a former life"), "{refusal}");
        operator.start_life(lost, disk.unwrap().unwrap());
        operator.await_health().await;
    });
}
