//! The node with the highest priority leads, unless it is unreliable.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_virtual::{LinkProfile, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

/// A cluster in which a follower has just restarted with a priority.
async fn with_a_preferred_follower() -> (World, NodeId) {
    let mut world = World::led(3, LinkProfile::of(60 * MS)).await;
    let preferred = world.followers()[0];
    world.cluster.crash(preferred);
    world.cluster.settings(preferred).priority = 1;
    world.cluster.start(preferred).unwrap();
    (world, preferred)
}

/// Returns the time until the node leads. No command at another node may fail meanwhile.
async fn hand_back(world: &mut World, preferred: NodeId) -> Duration {
    let (since, leaders) = (world.now(), world.leaders());
    while world.leader() != preferred {
        assert!(world.now() < since + 60 * SECOND, "no hand-back");
        world.write(world.others(preferred)[0]).await;
        world.pass(100 * MS).await;
    }
    assert_eq!(world.leaders(), leaders + 1);
    world.now() - since
}

#[test]
fn a_preferred_node_leads_again_after_a_restart_and_waits_longer_each_time() {
    in_virtual_time(async {
        let (mut world, preferred) = with_a_preferred_follower().await;
        world.cluster.checkers().allow_elections();
        let mut waits = vec![hand_back(&mut world, preferred).await];
        // Each leader counts its own hand-backs, so the third one at the latest takes longer.
        while waits.iter().all(|wait| *wait < 10 * SECOND) {
            assert!(waits.len() < 3, "{waits:?}");
            world.write(preferred).await;
            world.cluster.crash(preferred);
            world.wait_until("another node leads", |world| world.leader() != preferred).await;
            world.work(SECOND).await;
            world.cluster.start(preferred).unwrap();
            waits.push(hand_back(&mut world, preferred).await);
        }
        println!("hand-backs after {waits:?}");
        assert!((5 * SECOND..7 * SECOND).contains(&waits[0]));
    });
}

#[test]
fn a_flapping_preferred_node_does_not_lead_until_it_is_steady() {
    in_virtual_time(async {
        let (mut world, preferred) = with_a_preferred_follower().await;
        for _ in 0..3 {
            world.pass(3 * SECOND).await;
            world.write(preferred).await;
            world.isolate(preferred);
            world.pass(SECOND / 2).await;
            world.cluster.heal();
        }
        world.cluster.checkers().allow_elections();
        assert!(hand_back(&mut world, preferred).await >= 5 * SECOND);
    });
}
