//! A pause of a process looks like one very long round trip. If the link fails right afterwards,
//! no packet corrects that measurement. The cluster must still react soon.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_virtual::{LinkProfile, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

const PAUSE: Duration = Duration::from_secs(3);

/// The times from the end of the pause to the fault.
const DELAYS_MS: [u32; 3] = [10, 40, 100];

/// A cluster and its leader, `delay` after a follower has resumed. The pause begins right after a
/// command.
async fn after_a_pause(delay: Duration) -> (World, NodeId) {
    let mut world = World::led(3, LinkProfile::of(2 * MS)).await;
    let (leader, follower) = (world.leader(), world.followers()[0]);
    world.cluster.checkers().allow_elections();
    world.write(leader).await;
    world.cluster.pause(follower, PAUSE);
    world.pass(PAUSE + delay).await;
    (world, leader)
}

#[test]
fn a_leader_resigns_soon_if_it_is_cut_off_just_after_the_pause_of_a_follower() {
    for delay in DELAYS_MS {
        in_virtual_time(async {
            let (mut world, leader) = after_a_pause(delay * MS).await;
            assert!(!world.seen.lock().resigned.contains(&leader));
            world.isolate(leader);
            let has_resigned = |world: &World| world.seen.lock().resigned.contains(&leader);
            let took = world.wait_until("the leader resigns", has_resigned).await;
            println!("cut off {delay} ms after a pause: resigns after {took:?}");
            assert!(took < SECOND + 100 * MS);
        });
    }
}

#[test]
fn a_leader_is_replaced_soon_if_it_fails_just_after_the_pause_of_a_follower() {
    for delay in DELAYS_MS {
        in_virtual_time(async {
            let (mut world, leader) = after_a_pause(delay * MS).await;
            world.cluster.crash(leader);
            let is_replaced = |world: &World| world.leader() != leader;
            let took = world.wait_until("another node leads", is_replaced).await;
            println!("crash {delay} ms after a pause: a new leader after {took:?}");
            assert!(took < SECOND + 100 * MS);
        });
    }
}
