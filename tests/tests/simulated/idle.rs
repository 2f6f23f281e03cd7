//! What a cluster does without clients.

use std::time::Duration;

use paxos_virtual::{Cluster, LinkProfile, Printed, Trace, in_virtual_time};
use tokio::runtime::Handle;
use tokio::time::Instant;

const MS: Duration = Duration::from_millis(1);

/// Three nodes that start at different times, so that their timers do not coincide by chance.
async fn settled(round_trip: Duration) -> Cluster {
    let mut cluster = Cluster::new(3, 1, MS, Trace::new(Printed::Nothing)).unwrap();
    cluster.set_links(LinkProfile::of(round_trip));
    for node in cluster.nodes() {
        cluster.start(node).unwrap();
        run(&mut cluster, 17).await;
    }
    cluster.settle(round_trip).await.unwrap();
    run(&mut cluster, 3000).await;
    cluster
}

async fn run(cluster: &mut Cluster, millis: u32) {
    assert_eq!(cluster.run_until(Instant::now() + millis * MS).await, Ok(None));
}

#[test]
fn an_idle_cluster_sends_few_packets_and_rarely_wakes_up() {
    in_virtual_time(async {
        let mut cluster = settled(2 * MS).await;
        let parks = || Handle::current().metrics().worker_park_count(0);
        let (sent, parked) = (cluster.switch.traffic().sent, parks());
        run(&mut cluster, 5000).await;
        let packets = (cluster.switch.traffic().sent - sent) / 5;
        let wake_ups = (parks() - parked) / 5;
        println!("{packets} packets and {wake_ups} wake-ups per second");
        // Six links carry 20 heartbeats per second, and their acknowledgements.
        assert!((120..=300).contains(&packets));
        assert!((20..=400).contains(&wake_ups));
    });
}

#[test]
fn the_port_of_a_near_peer_is_probed_only_after_a_missing_heartbeat() {
    for phase in [0, 17, 34] {
        in_virtual_time(async {
            let mut cluster = settled(2 * MS).await;
            run(&mut cluster, phase).await;
            assert_eq!(cluster.switch.probed_ports(), 0);
            let leader = cluster.leader().unwrap().node;
            for follower in cluster.nodes().into_iter().filter(|node| *node != leader) {
                cluster.cut(leader, follower);
            }
            // The election believes a closed port 75 ms after the last heartbeat.
            run(&mut cluster, 65).await;
            assert_eq!(cluster.switch.probed_ports(), 2);
            cluster.heal();
            run(&mut cluster, 500).await;
            assert_eq!(cluster.switch.probed_ports(), 0);
        });
    }
}

#[test]
fn the_ports_of_far_peers_are_always_probed() {
    in_virtual_time(async { assert_eq!(settled(20 * MS).await.switch.probed_ports(), 6) });
}
