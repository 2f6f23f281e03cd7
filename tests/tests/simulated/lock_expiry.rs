//! Locks on complete nodes in virtual time, under leaders that last only for a moment.

use std::time::Duration;

use lock::machine::Done;
use lock::{ClientInfo, IfHeld, LockClient, LockCommand, LockMode, LockServiceV2, SessionTimes};
use paxos_core::{Membership, NodeId, ReadLevel};
use paxos_machines::{
    ClusterSpec, LinkProfile, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time,
    node_address,
};
use paxos_tests::repetitions;
use tokio::time::Instant;

const TTL: Duration = Duration::from_secs(1);

/// The time with a leader until the lock of a dead holder is free.
async fn time_until_expiry(leadership: Duration) -> Duration {
    let nodes = [1, 2, 3].map(NodeId);
    let members = Membership::of_voters(nodes.map(|node| (node, node_address(node)))).unwrap();
    let spec = ClusterSpec { sync: Duration::ZERO, ..ClusterSpec::of::<LockServiceV2>(members) };
    let (mut cluster, _) =
        VirtualCluster::new(spec, 1, Trace::new(Printed::Nothing), |_| NoCheckers).unwrap();
    cluster.set_links(LinkProfile::of(Duration::from_micros(200)));
    nodes.into_iter().for_each(|node| cluster.start(node).unwrap());
    cluster.run_until(Instant::now() + Duration::from_secs(3)).await.unwrap();
    let admin = cluster.admin().unwrap();
    let locks = LockClient::new(cluster.local_client(nodes[0]).unwrap());

    let times = SessionTimes { ttl: TTL, grace: Duration::ZERO };
    let opened = locks.execute(&LockCommand::Open { times, client: ClientInfo::default() }).await;
    let Ok(Done::Opened(session)) = opened else { panic!("{opened:?}") };
    let (name, mode, if_held) = ("x".to_owned(), LockMode::Exclusive, IfHeld::Return);
    locks
        .execute(&LockCommand::Acquire { session, name, mode, if_held, start: None })
        .await
        .unwrap();

    let (mut leader, mut with_leader) = (admin.leader().await.unwrap(), Duration::ZERO);
    while with_leader < 10 * TTL
        && locks.show("x", ReadLevel::Stale).await.unwrap().answer.holding > 0
    {
        leader = admin.transfer(leader, None).await.unwrap();
        cluster.run_until(Instant::now() + leadership).await.unwrap();
        with_leader += leadership;
    }
    with_leader
}

#[test]
fn a_dead_holder_expires_within_twice_its_ttl_under_short_leaders() {
    for millis in repetitions([140, 90, 40]) {
        let time = in_virtual_time(time_until_expiry(Duration::from_millis(millis)));
        assert!((TTL..=2 * TTL).contains(&time), "{time:?} under leaders of {millis} ms");
    }
}
