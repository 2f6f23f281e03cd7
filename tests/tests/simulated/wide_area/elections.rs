//! No election without a fault. The checker for this is active from [`World::led`] on.

use std::time::Duration;

use paxos_actors::config::TimerMode;
use paxos_core::NodeId;
use paxos_virtual::{LinkProfile, in_virtual_time};
use tokio::time::Instant;

use super::world::World;
use super::{MS, SECOND};

#[test]
fn the_first_leader_stays_at_600_ms_and_is_replaced_when_it_fails() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(600 * MS)).await;
        let (leader, leaders) = (world.leader(), world.leaders());
        world.work(8 * SECOND).await;
        assert!(world.write(leader).await >= 600 * MS);
        assert_eq!(world.leaders(), leaders);

        world.cluster.checkers().allow_elections();
        world.cluster.crash(leader);
        let took = world.wait_until("another node leads", |world| world.leader() != leader).await;
        println!("round trip 600ms: a new leader after {took:?}");
        assert!(took < 10 * 600 * MS);
        world.write(world.leader()).await;
    });
}

#[test]
#[ignore = "slow"]
fn the_checker_finds_an_election_at_600_ms_with_fixed_timers() {
    in_virtual_time(async {
        let link = LinkProfile::of(600 * MS);
        let mut world = World::starting(3, link, |it| it.settings.timers = TimerMode::Fixed);
        let error = world.cluster.settle(link.round_trip).await.unwrap_err();
        assert!(error.starts_with("the first election is not over"), "{error}");
        world.cluster.checkers().forbid_elections();
        let violation = world.cluster.run_until(Instant::now() + 15 * SECOND).await.unwrap_err();
        assert!(violation.starts_with("stability: "), "{violation}");
    });
}

async fn lossy_with_a_follower_down(duration: Duration) {
    let mut world =
        World::led(3, LinkProfile { loss_ppm: 10_000, ..LinkProfile::of(150 * MS) }).await;
    let follower = world.followers()[0];
    world.cluster.crash(follower);
    world.work(duration).await;
    assert!(world.cluster.switch.traffic().lost > duration.as_secs());
}

#[test]
fn no_election_at_150_ms_with_loss_and_a_follower_down() {
    in_virtual_time(lossy_with_a_follower_down(20 * SECOND));
}

#[test]
#[ignore = "slow"]
fn no_election_in_10_minutes_at_150_ms_with_loss_and_a_follower_down() {
    in_virtual_time(lossy_with_a_follower_down(600 * SECOND));
}

#[test]
fn no_election_when_the_round_trip_jumps_from_2_to_200_ms_and_back() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(2 * MS)).await;
        for round_trip in [200 * MS, 2 * MS] {
            world.cluster.set_links(LinkProfile::of(round_trip));
            world.work(3 * SECOND).await;
            let took = world.write(world.leader()).await;
            assert!((round_trip..round_trip + 10 * MS).contains(&took), "{took:?}");
        }
    });
}

#[test]
fn five_nodes_with_unequal_links_write_at_the_speed_of_the_nearest_quorum() {
    // The nodes lie on a line.
    let position = |node: NodeId| [0, 2, 80, 90, 300][node.0 as usize - 1] * MS;
    let distance = |one, other| position(one).abs_diff(position(other));
    in_virtual_time(async {
        let mut world = World::starting(5, LinkProfile::default(), |_| {});
        for one in world.cluster.nodes() {
            for other in world.others(one) {
                world.cluster.set_link(one, other, LinkProfile::of(distance(one, other)));
            }
        }
        world.cluster.settle(300 * MS).await.unwrap();
        let leader = world.leader();
        let mut nearest = world.followers();
        nearest.sort_by_key(|node| distance(leader, *node));
        // Without its two nearest followers, the leader suddenly needs the farthest one.
        for (crashed, needed) in [(&nearest[..0], nearest[1]), (&nearest[..2], nearest[3])] {
            crashed.iter().for_each(|node| world.cluster.crash(*node));
            world.work(3 * SECOND).await;
            let took = world.write(leader).await;
            assert!(took.abs_diff(distance(leader, needed)) < 5 * MS, "{took:?} to {needed}");
        }
    });
}
