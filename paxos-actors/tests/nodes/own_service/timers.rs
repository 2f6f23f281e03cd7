//! Replicated time across changes of the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use paxos_actors::client::ReadLevel;
use paxos_actors::driver::{NodeStep, Observer};
use paxos_core::internal::Operation;
use paxos_core::{Time, Value};

use super::fixtures::jobs::{Command, Jobs, Query, Reply};
use super::fixtures::{Cluster, DATE, Driver, Steps};
use crate::support::until;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn each_change_of_leader_delays_a_timer_by_at_most_a_second() {
    for (delay, changes) in [(10 * SECOND, 1), (10 * SECOND, 3), (24 * HOUR, 23)] {
        let mut jobs = Driver::<Jobs>::new();
        jobs.run(Command::Schedule(delay));
        let leadership = (delay - SECOND - Duration::from_millis(1)) / changes;
        for change in 1..=changes {
            jobs.idle(leadership);
            jobs.elect(DATE + leadership * change);
        }
        jobs.idle(SECOND);
        assert!(jobs.replica.machine().due.is_some(), "early after {changes} changes");
        jobs.idle(SECOND * changes);
        assert_eq!(jobs.replica.machine().due, None, "late after {changes} changes");
    }
}

#[test]
fn a_service_without_a_timer_writes_nothing_while_it_is_idle() {
    let mut jobs = Driver::<Jobs>::new();
    jobs.run(Command::Add);
    let next = jobs.replica.next();
    jobs.idle(HOUR);
    assert_eq!(jobs.replica.next(), next);
}

#[test]
fn a_late_batch_of_an_old_leader_expires_no_young_key_session_or_timer() {
    let mut jobs = Driver::<Jobs>::new();
    let quiet = 25 * HOUR;
    jobs.idle(quiet);
    let late_stamp = jobs.stamp;
    jobs.elect(DATE + quiet);
    assert_eq!(jobs.run_once("young", Command::Add).number(), 1);
    jobs.operate(vec![("client/ada", Operation::Open)]);
    jobs.run(Command::Schedule(10 * SECOND));

    // The first leader had logged the same request. It returns, and that batch is chosen.
    jobs.leader.round = 1;
    jobs.stamp = late_stamp;
    assert_eq!(jobs.run_once("young", Command::Add).number(), 1);
    jobs.leader.round = 2;
    jobs.idle(9 * SECOND);
    assert_eq!(jobs.run_once("young", Command::Add).number(), 1);
    assert_eq!(jobs.replica.sessions(), 1);
    assert!(jobs.replica.machine().due.is_some());
    assert_eq!(jobs.run(Command::ShowClocks).date(), DATE + quiet + 9 * SECOND);

    // Each of them still ends on time.
    jobs.idle(SECOND);
    assert_eq!(jobs.replica.machine().due, None);
    jobs.idle(HOUR);
    assert_eq!(jobs.run_once("young", Command::Add).number(), 2);
    jobs.idle(23 * HOUR);
    assert_eq!(jobs.replica.sessions(), 0);
}

#[actix_rt::test]
async fn a_new_leader_keeps_the_time_that_has_passed_since_the_last_command() {
    static STAMP: AtomicU64 = AtomicU64::new(0);
    let observer: Observer = Arc::new(|step| {
        if let NodeStep::Applied { value: Value::Commands(batch), .. } = step {
            STAMP.fetch_max(batch.stamp.0, Ordering::Relaxed);
        }
    });
    let mut cluster = Cluster::init::<Jobs>(2);
    let observe =
        move |node: &mut paxos_actors::driver::Environment| node.observer = Some(observer.clone());
    cluster.start_with::<Jobs>(1, &observe).await.unwrap();
    cluster.start::<Jobs>(2).await.unwrap();
    cluster.run::<Jobs>(1, Command::Schedule(HOUR)).await;
    let later = cluster.run::<Jobs>(1, Command::ShowClocks).await.time().after(SECOND);
    until("the leader stamps the log", async || Time(STAMP.load(Ordering::Relaxed)) >= later).await;

    cluster.transfer_leadership(3 - cluster.leader().await).await;
    assert!(cluster.run::<Jobs>(1, Command::ShowClocks).await.time() >= later);
    cluster.run::<Jobs>(1, Command::Schedule(SECOND / 10)).await;
    let has_run = async || cluster.read::<Jobs>(1, Query::MicrosLeft).await == Reply::Done;
    until("the job runs without a command", has_run).await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_query_shows_the_current_time_between_two_slots() {
    let cluster = Cluster::started::<Jobs>(2).await;
    cluster.run::<Jobs>(1, Command::Schedule(HOUR)).await;
    for client in [cluster.via(1), cluster.via(2)] {
        let read = async || {
            client.query_as::<Jobs>(&Query::MicrosLeft, ReadLevel::Linearizable).await.unwrap()
        };
        until("less time is left in the same slot", async || {
            let first = read().await;
            let second = read().await;
            assert!(Duration::from_micros(first.answer.number()) <= HOUR);
            first.source.next == second.source.next
                && second.answer.number() < first.answer.number()
        })
        .await;
    }
    cluster.stop_all().await;
}
