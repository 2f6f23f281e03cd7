//! Waits for a lock that end only for the user's reason, and jobs that run in every period.

use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Instant;

use paxos_app::exit::Signals;
use paxos_tests::processes::locks::{LOCK, LONG_TIMEOUT, await_waiter, lock_command};
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::{Cluster, Machine, until};
use rustix::process::Signal;
use tokio::signal::unix::SignalKind;

fn run(cluster: &Cluster, line: &[&str]) -> String {
    cluster.run(&[line, &LONG_TIMEOUT].concat()).assert_ok().to_owned()
}

fn release(cluster: &Cluster, acquired: &str) {
    let (_token, session) = acquired.split_once(' ').unwrap();
    run(cluster, &["release", "--session", session]);
}

#[test]
fn a_wait_outlasts_a_late_cluster_and_an_expired_session() {
    let mut cluster = Cluster::with_http(LOCK, &["init"]);
    let early = cluster.spawn(&["acquire", "x", "--ttl", "1h", "-w", "1h", "--timeout", "1s"]);
    // Without a limit, a cluster that has never answered is an error. So it is after the limit.
    let brief = cluster.spawn(&["acquire", "x", "-w", "0.5", "--timeout", "100ms"]);
    cluster.run(&["acquire", "x", "--timeout", "2s"]).assert_error(69, &["reached 0 of 3"]);
    brief.wait().assert_error(69, &["reached 0 of 3"]);
    cluster.start_all();
    let held = early.wait().assert_ok().to_owned();

    let standby = cluster.spawn(&["acquire", "x", "--ttl", "2s", "--timeout", "60s"]);
    await_waiter(&cluster);
    standby.signal(Signal::STOP);
    until("its session has expired", || run(&cluster, &["queue", "x"]).is_empty().then_some(()));
    standby.signal(Signal::CONT);
    await_waiter(&cluster);
    release(&cluster, &held);
    assert_ne!(standby.wait().assert_ok(), held);
}

#[test]
fn a_waiter_that_ends_or_cannot_print_its_token_leaves_no_session() {
    let cluster = Cluster::for_clients(LOCK);
    let acquire = ["acquire", "x", "--ttl", "1h", "--timeout", "60s"];
    let held = cluster.run(&acquire).assert_ok().to_owned();
    for signal in [Signal::HUP, Signal::QUIT, Signal::TERM] {
        // The waiter would inherit that, for example from `nohup`.
        if Signals::is_ignored(SignalKind::from_raw(signal.as_raw())) {
            continue;
        }
        let waiter = cluster.spawn(&acquire);
        await_waiter(&cluster);
        waiter.signal(signal);
        assert_eq!(waiter.wait().code, Some(128 + signal.as_raw()));
        until("the queue is empty", || run(&cluster, &["queue", "x"]).is_empty().then_some(()));
    }
    release(&cluster, &held);

    let (closed, _reader) = UnixStream::pair().unwrap();
    closed.shutdown(Shutdown::Write).unwrap();
    let mut unread = app_command(LOCK, acquire);
    unread.env("PAXOS_CLUSTER", cluster.file()).stdout(OwnedFd::from(closed));
    assert_eq!(unread.status().unwrap().code(), Some(141));
    run(&cluster, &["acquire", "x", "-w", "20"]);
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn calls_that_are_a_little_early_each_day_all_run() {
    const DAY_S: i64 = 24 * 3600;
    let cluster = Cluster::started_app(LOCK);
    let began = Instant::now();
    // The clock of the calling host shows this many seconds since the first call.
    let runs_at = |seconds: i64| {
        let clock_offset_s = seconds - began.elapsed().as_secs() as i64;
        let mut once = lock_command(&cluster, &["once", "x", "--every", "24h"], "echo ran");
        Machine { clock_offset_s, ..Machine::default() }.apply(&mut once);
        let has_run = run_command(once).assert_ok() == "ran";
        // The clocks of the hosts count only after a change of leader.
        cluster.transfer_leadership(cluster.leader() % 3 + 1);
        has_run
    };
    for day in 0..3 {
        assert!(runs_at(day * (DAY_S - 32)), "day {day}");
    }
    assert!(!runs_at(3 * DAY_S - 3600));
}
