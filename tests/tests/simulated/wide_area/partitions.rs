//! Partial partitions. Quorum loss, the constrained election and the chain are from Ng, Haridi &
//! Carbone, *Omni-Paxos: Breaking the Barriers of Partial Connectivity*, 2023.

use std::time::Duration;

use paxos_core::{NodeId, ReadLevel};
use paxos_virtual::{LinkProfile, PaddedAdd, PaddedSum, in_virtual_time};
use tokio::time::Instant;

use super::world::World;
use super::{MS, SECOND};

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Cuts all links except those of the hub. It must then lead after one election, and stay.
async fn expect_the_hub_to_lead(world: &mut World, hub: NodeId) {
    let (leaders, spokes) = (world.leaders(), world.others(hub));
    world.cluster.checkers().allow_elections();
    for (index, one) in spokes.iter().enumerate() {
        spokes[..index].iter().for_each(|other| world.separate(*one, *other));
    }
    let took = world.wait_until("the hub leads", |world| world.leader() == hub).await;
    println!("the hub leads after {took:?}");
    assert!(took < 25 * ROUND_TRIP);
    world.cluster.checkers().forbid_elections();
    world.write(hub).await;
    world.pass(3 * SECOND).await;
    world.write(hub).await;
    assert_eq!(world.leaders(), leaders + 1);
}

#[test]
fn quorum_loss_the_only_node_with_a_quorum_replaces_a_leader_that_it_still_hears() {
    in_virtual_time(async {
        let mut world = World::led(5, LinkProfile::of(ROUND_TRIP)).await;
        let (old, hub) = (world.leader(), world.followers()[2]);
        expect_the_hub_to_lead(&mut world, hub).await;
        world.write(old).await;
    });
}

#[test]
fn constrained_election_the_only_node_with_a_quorum_wins_with_an_outdated_log() {
    in_virtual_time(async {
        let mut world = World::led(5, LinkProfile::of(ROUND_TRIP)).await;
        let (old, hub) = (world.leader(), world.followers()[2]);
        world.isolate(hub);
        for _ in 0..10 {
            world.write(old).await;
        }
        assert!(!world.has_caught_up(hub));
        world.cluster.heal();
        world.isolate(old);
        expect_the_hub_to_lead(&mut world, hub).await;
        let read = world.client(hub).query_as::<PaddedSum>(&(), ReadLevel::Linearizable).await;
        assert_eq!(read.unwrap().answer, 12);
    });
}

#[test]
fn chain_the_far_end_does_not_depose_the_leader_and_learns_from_the_middle() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(ROUND_TRIP)).await;
        let (leader, followers) = (world.leader(), world.followers());
        let (middle, end) = (followers[0], followers[1]);
        let since = world.now();
        world.separate(leader, end);
        for _ in 0..10 {
            world.pass(SECOND / 2).await;
            world.write(middle).await;
        }
        world.wait_until("the far end catches up", |world| world.has_caught_up(end)).await;
        assert!(world.seen.lock().heartbeats[&(leader, end)] <= since);
    });
}

#[test]
fn the_gateway_of_a_mute_leader_sends_its_clients_away_at_once() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(2 * MS)).await;
        let (mute, client) = (world.leader(), world.cluster.client(0, None).unwrap());
        // The first answer names the leader, and the client sends the next command there.
        for _ in 0..2 {
            client.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap();
        }
        world.cluster.checkers().allow_elections();
        world.followers().into_iter().for_each(|node| world.cluster.cut(mute, node));
        let command = tokio::spawn(async move {
            client.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap()
        });
        world.wait_until("another node leads", |world| world.leader() != mute).await;
        let elected = Instant::now();
        assert_eq!(command.await.unwrap(), 3);
        println!("the client has its answer {:?} after the election", elected.elapsed());
        assert!(elected.elapsed() <= 150 * MS);
    });
}
