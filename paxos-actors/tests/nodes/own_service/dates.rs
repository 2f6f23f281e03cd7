//! The date that `Context` offers.

use std::time::Duration;

use paxos_actors::driver::Environment;
use paxos_actors::internal::{Clock, RuntimeClock};
use paxos_actors::service::IdempotencyKey;
use paxos_core::NodeId;
use paxos_core::internal::{Announcer, Replica};
use tokio::time::Instant;

use super::fixtures::jobs::{Command, Jobs, system_time};
use super::fixtures::{Cluster, DATE, Driver, Steps};

const MINUTE: Duration = Duration::from_secs(60);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Runs a command that needs no earlier slot for a session, and checks its date.
async fn assert_date_is_right(cluster: &Cluster, node: u64, key: &str) {
    let key = IdempotencyKey::new(key, b"");
    let reply = cluster.via(node).execute_once_as::<Jobs>(key, &Command::ShowClocks).await;
    let date = reply.unwrap().date();
    assert!(date.abs_diff(system_time()) < 10 * MINUTE, "{date:?}");
}

#[actix_rt::test]
async fn the_very_first_command_has_the_date() {
    for size in [1, 3] {
        let cluster = Cluster::started::<Jobs>(size).await;
        let nodes = 1..=size as u64;
        let first = async |node: u64| assert_date_is_right(&cluster, node, &node.to_string()).await;
        futures_util::future::join_all(nodes.map(first)).await;
        cluster.stop_all().await;
    }
}

#[actix_rt::test]
async fn a_leader_whose_clock_is_far_ahead_does_not_move_the_date() {
    let in_the_future = |node: &mut Environment| {
        let clock = RuntimeClock::new(Instant::now(), 1000);
        clock.jump(200 * YEAR);
        node.clock = Clock::Runtime(clock);
    };
    let mut cluster = Cluster::init::<Jobs>(3);
    cluster.start_with::<Jobs>(1, &in_the_future).await.unwrap();
    for node in [2, 3] {
        let settings = cluster.folder(node).join("settings.toml");
        std::fs::write(settings, "leads = false").unwrap();
        cluster.start::<Jobs>(node).await.unwrap();
    }
    assert_date_is_right(&cluster, 1, "as the first leader").await;
    cluster.stop(1).await;
    cluster.start_with::<Jobs>(1, &in_the_future).await.unwrap();
    assert_date_is_right(&cluster, 1, "after a restart").await;
    assert_eq!(cluster.leader().await, 1);
    cluster.stop_all().await;
}

#[test]
fn two_right_clocks_outvote_the_leader_in_both_directions() {
    for wrong in [DATE - YEAR, DATE + YEAR] {
        let mut jobs = Driver::<Jobs>::new();
        let mut announcer = Announcer::new(Replica::<Jobs>::types());
        for peer in [2, 3] {
            announcer.on_date(jobs.stamp, NodeId(peer), DATE + MINUTE);
        }
        jobs.announce(&mut announcer, wrong);
        assert_eq!(jobs.run(Command::ShowClocks).date(), DATE + MINUTE);
    }
}

#[test]
fn the_date_stands_still_until_clocks_that_were_set_back_catch_up() {
    let mut jobs = Driver::<Jobs>::new();
    jobs.elect(DATE - 2 * MINUTE);
    for expected in [DATE, DATE, DATE, DATE + MINUTE] {
        assert_eq!(jobs.run(Command::ShowClocks).date(), expected);
        jobs.idle(MINUTE);
    }
    for replica in jobs.restarted_as::<Jobs>() {
        assert_eq!(replica.date(), Some(DATE + MINUTE));
    }
}

#[test]
fn a_jump_of_the_date_expires_no_timer_and_no_key() {
    let mut jobs = Driver::<Jobs>::new();
    let mut announcer = Announcer::new(Replica::<Jobs>::types());
    jobs.announce(&mut announcer, DATE);
    jobs.run_once("young", Command::Add);
    jobs.run(Command::Schedule(MINUTE));
    let before = jobs.run(Command::ShowClocks);

    jobs.announce(&mut announcer, DATE + YEAR);
    let after = jobs.run(Command::ShowClocks);
    assert_eq!(after.date(), DATE + YEAR);
    assert_eq!(after.time(), before.time());
    assert!(jobs.replica.machine().due.is_some());
    assert_eq!(jobs.run_once("young", Command::Add).number(), 1);
}
