//! Reads and leases when the nodes are far apart.

use std::time::Duration;

use paxos_core::ReadLevel;
use paxos_net::{Client, ReadSource};
use paxos_virtual::{LinkProfile, PaddedSum, in_virtual_time};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::world::World;
use super::{MS, SECOND};

/// The source of an answer, and how long it took.
async fn read(client: &Client, level: ReadLevel) -> (ReadSource, Duration) {
    let since = Instant::now();
    let read = client.query_as::<PaddedSum>(&(), level).await.unwrap();
    (read.source, since.elapsed())
}

async fn wait_for_longer_lease(world: &mut World) -> Duration {
    world.wait_until("the lease grows", |world| world.seen.lock().lease.is_some()).await;
    world.pass(SECOND).await;
    world.seen.lock().lease.unwrap()
}

async fn expect_lease_reads(world: &mut World) {
    let client = world.client(world.leader());
    for _ in 0..100 {
        let (source, took) = read(&client, ReadLevel::Lease).await;
        assert_eq!((source.level, took), (ReadLevel::Lease, Duration::ZERO));
        world.pass(13 * MS).await;
    }
}

#[test]
fn lease_reads_need_no_round_trip_at_100_ms_and_the_lease_shrinks_again() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(100 * MS)).await;
        let lease = wait_for_longer_lease(&mut world).await;
        assert!((300 * MS..=350 * MS).contains(&lease), "{lease:?}");
        expect_lease_reads(&mut world).await;

        world.cluster.set_links(LinkProfile::of(2 * MS));
        let took = world.wait_until("the lease shrinks", |it| it.seen.lock().lease.is_none()).await;
        println!("a lease of {lease:?} shrinks after {took:?}");
        // The smoothed round trip falls gradually, so there can be two steps of 10 s.
        assert!((10 * SECOND..22 * SECOND).contains(&took));
        expect_lease_reads(&mut world).await;
    });
}

#[test]
fn restarted_acceptors_outwait_the_stored_long_lease() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(500 * MS)).await;
        let lease = wait_for_longer_lease(&mut world).await;
        expect_lease_reads(&mut world).await;

        // On a short link, the followers could elect a leader long before the lease ends.
        let (leader, followers) = (world.leader(), world.followers());
        world.cluster.checkers().allow_elections();
        world.isolate(leader);
        followers.iter().for_each(|node| world.cluster.crash(*node));
        world.cluster.set_links(LinkProfile::of(2 * MS));
        followers.iter().for_each(|node| world.cluster.start(*node).unwrap());
        let restart = world.now();
        world.seen.lock().first_prepare = None;
        world.seen.lock().first_promise = None;
        world.wait_until("a follower leads", |world| world.leader() != leader).await;

        let seen = world.seen.lock();
        let asked = seen.first_prepare.unwrap() - restart;
        let promised = seen.first_promise.unwrap() - restart;
        println!("lease {lease:?}: Prepare after {asked:?}, Promise after {promised:?}");
        assert!(asked + 200 * MS < lease && lease <= promised);
    });
}

#[test]
fn concurrent_linearizable_reads_take_at_most_1_2_round_trips() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(100 * MS)).await;
        let mut readers = JoinSet::new();
        for number in 0..256 {
            let client = world.client(world.leader());
            readers.spawn(async move {
                sleep(number * 3 * MS / 2).await;
                read(&client, ReadLevel::Linearizable).await.1
            });
        }
        let mut times = readers.join_all().await;
        times.sort();
        println!("round trip 100ms: reads take {:?} to {:?}", times[0], times[255]);
        assert!(times[0] >= 100 * MS && times[255] <= 120 * MS);
        world.cluster.check().await.unwrap();
    });
}

#[test]
fn stale_reads_report_their_age_at_300_ms() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(300 * MS)).await;
        wait_for_longer_lease(&mut world).await;
        let client = world.client(world.followers()[0]);
        let mut ages = Vec::new();
        for _ in 0..60 {
            let (source, took) = read(&client, ReadLevel::Stale).await;
            assert_eq!(took, Duration::ZERO);
            ages.push(source.behind_ms);
            world.pass(50 * MS).await;
        }
        // The first reads make the follower ask the leader more often.
        let is_right = |age: &Option<u64>| age.is_some_and(|age| (300..=450).contains(&age));
        assert!(ages[20..].iter().all(is_right), "{ages:?}");
    });
}
