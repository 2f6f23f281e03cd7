//! Links come up within 10 round trips.

use std::time::Duration;

use paxos_virtual::{LinkProfile, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

/// The number of links that have delivered a heartbeat which was sent after this time.
fn working_links(world: &World, since: Duration) -> usize {
    world.seen.lock().heartbeats.values().filter(|sent| **sent > since).count()
}

async fn expect_links(world: &mut World, round_trip: Duration, after: &str) {
    let since = world.now();
    let took = world.wait_until("all links work", |world| working_links(world, since) == 6).await;
    println!("round trip {round_trip:?}: links work {took:?} after {after}");
    assert!(took <= 10 * round_trip);
}

async fn start_restart_and_heal(round_trip: Duration) {
    let mut world = World::starting(3, LinkProfile::of(round_trip), |_| {});
    expect_links(&mut world, round_trip, "the start").await;
    world.cluster.settle(round_trip).await.unwrap();
    let follower = world.followers()[0];

    world.cluster.crash(follower);
    world.pass(SECOND).await;
    world.cluster.start(follower).unwrap();
    expect_links(&mut world, round_trip, "a restart").await;

    for seconds in [1, 3, 7] {
        let since = world.now();
        world.isolate(follower);
        world.pass(seconds * SECOND).await;
        assert_eq!(working_links(&world, since), 2);
        world.cluster.heal();
        expect_links(&mut world, round_trip, &format!("a partition of {seconds} s")).await;
        world.pass(2 * round_trip).await;
        world.write(follower).await;
    }
}

#[test]
fn links_are_up_within_10_round_trips_after_a_start_a_restart_and_partitions() {
    in_virtual_time(start_restart_and_heal(150 * MS));
}

#[test]
#[ignore = "slow"]
fn links_are_up_within_10_round_trips_at_every_distance() {
    for millis in [80, 90, 100, 120, 200, 250, 300, 450, 600] {
        in_virtual_time(start_restart_and_heal(millis * MS));
    }
}
