//! Values and snapshots cross a slow link once, and use most of it.

use std::time::Duration;

use paxos_actors::client::CongestionControl;
use paxos_actors::config::TimerMode;
use paxos_core::NodeId;
use paxos_net::ClientConfig;
use paxos_virtual::{ByteBudget, Demand, LinkProfile, PaddedAdd, PaddedSum, in_virtual_time};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::world::World;
use super::{MS, SECOND};

const ROUND_TRIP: Duration = Duration::from_millis(20);
const QUEUE: Duration = Duration::from_millis(50);
const BITS_PER_SECOND: u64 = 5_000_000;

fn slow_link() -> LinkProfile {
    LinkProfile::of(ROUND_TRIP).limited(BITS_PER_SECOND, QUEUE)
}

/// The share of the slow link that these bytes use in this time.
fn share_of_link(bytes: u64, time: Duration) -> f64 {
    (8 * bytes) as f64 / time.as_secs_f64() / BITS_PER_SECOND as f64
}

/// Four clients of a node each run `count` commands of this size. None may fail.
async fn load(world: &mut World, node: NodeId, count: u64, bytes: u64) -> Demand {
    // A relayed command crosses two links, so it gets twice the time.
    let links = if node == world.leader() { 1 } else { 2 };
    let mut clients = JoinSet::new();
    for _ in 0..4 {
        let client = world.client(node).with_timeout(links * ClientConfig::TIMEOUT);
        clients.spawn(async move {
            for _ in 0..count {
                client.execute_as::<PaddedSum>(&PaddedAdd::new(1, bytes)).await.unwrap();
            }
        });
    }
    clients.join_all().await;
    world.cluster.check().await.unwrap();
    Demand { operations: 4 * count, bytes: 4 * count * bytes }
}

#[test]
fn large_commands_cross_a_slow_link_once_and_control_messages_overtake_them() {
    for is_relayed in [false, true] {
        in_virtual_time(async {
            let mut world = World::led(3, slow_link()).await;
            let node = if is_relayed { world.followers()[0] } else { world.leader() };
            let (budget, since) = (ByteBudget::start(&world.cluster), Instant::now());
            // A command needs 400 ms for the link, and waits for three others.
            let demand = load(&mut world, node, 2, 250_000).await;
            let share = share_of_link(demand.bytes, since.elapsed());
            world.pass(2 * SECOND).await;
            let confirm = world.seen.lock().slowest_confirm;
            println!("relayed: {is_relayed}, {share:.2} of the link, Confirm within {confirm:?}");
            budget.check(&world.cluster, demand).unwrap();
            assert!(world.cluster.switch.traffic().overflowed > 0, "no queue was full");
            // A relayed command crosses two links, one after the other.
            assert!(share > if is_relayed { 0.5 } else { 0.8 });
            assert!(confirm < 4 * (ROUND_TRIP + QUEUE));
        });
    }
}

/// One follower is behind slow links. It hears that slots are chosen long before their values
/// arrive.
async fn bytes_to_a_slow_follower(timers: TimerMode) -> Result<(), String> {
    let fast = LinkProfile::of(2 * MS);
    let mut world = World::led_with(3, fast, |setup| setup.settings.timers = timers).await;
    let (leader, slow) = (world.leader(), world.followers()[0]);
    for other in world.others(slow) {
        world.cluster.set_link(slow, other, slow_link());
    }
    let budget = ByteBudget::start(&world.cluster);
    let demand = load(&mut world, leader, 1, 250_000).await;
    assert!(!world.has_caught_up(slow));
    world.wait_until("the follower catches up", |world| world.has_caught_up(slow)).await;
    world.pass(2 * SECOND).await;
    budget.check(&world.cluster, demand)
}

#[test]
fn a_follower_does_not_fetch_values_that_are_under_way() {
    in_virtual_time(bytes_to_a_slow_follower(TimerMode::Adaptive)).unwrap();
}

#[test]
fn the_checker_finds_fetches_of_values_under_way_with_fixed_timers() {
    let violation = in_virtual_time(bytes_to_a_slow_follower(TimerMode::Fixed)).unwrap_err();
    println!("{violation}");
    assert!(violation.starts_with("bytes: "));
}

#[test]
fn a_snapshot_crosses_a_slow_link_at_most_1_2_times() {
    in_virtual_time(async {
        let fast = LinkProfile::of(2 * MS);
        let mut world = World::led_with(3, fast, |it| it.snapshot_bytes = 100_000).await;
        let (leader, lagging) = (world.leader(), world.followers()[0]);
        world.cluster.crash(lagging);
        for _ in 0..4 {
            let command = PaddedAdd::new(1, 600_000).stored();
            world.client(leader).execute_as::<PaddedSum>(&command).await.unwrap();
        }
        // The log is trimmed below the older of two snapshots.
        for _ in 0..2 {
            world.write(leader).await;
            world.pass(SECOND / 2).await;
            for node in world.others(lagging) {
                world.cluster.admin().unwrap().take_snapshot(node).await.unwrap();
            }
        }
        world.pass(5 * SECOND).await;
        world.cluster.set_links(slow_link());
        let before = world.cluster.bytes_to(lagging).sent;
        world.cluster.start(lagging).unwrap();
        let took = world.wait_until("the node catches up", |it| it.has_caught_up(lagging)).await;
        world.pass(SECOND).await;

        let size = world.seen.lock().snapshot_bytes;
        let times = (world.cluster.bytes_to(lagging).sent - before) as f64 / size as f64;
        let share = share_of_link(size, took);
        println!("a snapshot of {size} bytes is sent {times:.2} times, at {share:.2} of the link");
        assert!(size > 2_400_000 && times <= 1.2 && share >= 0.8);
    });
}

#[test]
fn with_1_percent_of_loss_the_default_is_twice_as_fast_as_plain_cubic() {
    let time_with = |control| {
        in_virtual_time(async {
            let link = LinkProfile { loss_ppm: 10_000, ..LinkProfile::of(80 * MS) };
            let mut world =
                World::led_with(3, link, |it| it.settings.congestion_control = control).await;
            let (leader, since) = (world.leader(), Instant::now());
            load(&mut world, leader, 12, 40_000).await;
            assert!(world.cluster.switch.traffic().lost > 20);
            since.elapsed()
        })
    };
    let [default, cubic] = [CongestionControl::default(), CongestionControl::Cubic].map(time_with);
    println!("1.9 MB take {default:?}, and {cubic:?} with plain cubic");
    assert!(2 * default < cubic);
}
