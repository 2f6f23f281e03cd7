//! Shared locks, locks taken from their holder, and commands that run once per period.

use std::fs;

use paxos_tests::processes::binary::app;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::locks::{
    LOCK, assert_last_tokens, await_waiter, last_token, lock_command, lock_run, text_of,
};
use paxos_tests::processes::machine::Machine;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::{Cluster, Process, until};
use rustix::process::Signal;
use serde_json::Value;

/// A script that appends a line to the file `ran`.
const RUN: &str = "echo $PAXOS_LOCK_TOKEN >> ran";

/// The options of `lock once`.
const DAILY: [&str; 4] = ["once", "x", "--every", "24h"];

const DAY_S: i64 = 24 * 3600;

fn ran(cluster: &Cluster) -> usize {
    fs::read_to_string(cluster.folder().join("ran")).unwrap_or_default().lines().count()
}

#[test]
fn readers_share_a_lock_that_excludes_writers() {
    let cluster = Cluster::for_clients(LOCK);
    let reader = "echo token $PAXOS_LOCK_TOKEN; read line; exit 0";
    let mut readers = [(); 2].map(|()| lock_run(&cluster, &["x", "-s"], reader));
    // Both run at the same time.
    let lines = readers.each_mut().map(|reader| reader.next_line().unwrap());
    let shared = last_token(&cluster);
    assert_eq!(lines, [format!("token {shared}"), format!("token {shared}")]);
    assert!(cluster.run(&["show", "x"]).assert_ok().starts_with("x is shared by 2 sessions"));
    lock_run(&cluster, &["x", "-x", "-n"], RUN).wait().assert_error(75, &["and 1 other "]);
    let writer = lock_run(&cluster, &["x"], RUN);
    await_waiter(&cluster);
    lock_run(&cluster, &["x", "-s", "-n"], RUN).wait().assert_error(75, &["not acquired"]);
    assert_eq!(ran(&cluster), 0);
    for mut reader in readers {
        reader.close_stdin();
        reader.wait().assert_ok();
    }
    writer.wait().assert_ok();
    assert_last_tokens(&cluster, &format!("{shared}\n{}", text_of(&cluster, "ran")), 2);
}

#[test]
fn an_admin_takes_a_lock_from_its_holder() {
    let cluster = Cluster::for_clients(LOCK);
    let admin = cluster.folder().join("admin");
    let as_admin = ["--identity", path_text(&admin)];
    cluster.run(&["certs", "new", "client", "eve"]).assert_ok();
    let eve = cluster.folder().join("eve");
    let mut holder = lock_run(&cluster, &["x"], "echo held; read line");
    holder.wait_for_line("held");
    let as_eve = ["x", "--steal", "--identity", path_text(&eve)];
    lock_run(&cluster, &as_eve, RUN).wait().assert_error(77, &["x is held by another client"]);
    let waiter = lock_run(&cluster, &["x"], RUN);
    await_waiter(&cluster);
    let stolen = lock_run(&cluster, &[&["x", "--steal"][..], &as_admin].concat(), RUN);
    stolen.wait().assert_ok();
    holder.wait().assert_error(76, &["x: the lock is lost: its session has expired or was closed"]);
    waiter.wait().assert_ok();
    assert_last_tokens(&cluster, &text_of(&cluster, "ran"), 2);
    // An admin can also end all sessions that share a lock.
    let readers = [(); 2].map(|()| lock_run(&cluster, &["x", "-s"], "echo held; read line"));
    let readers = readers.map(|mut reader| {
        reader.wait_for_line("held");
        reader
    });
    let released = cluster.run(&[&["release", "x"][..], &as_admin].concat());
    assert_eq!(released.assert_ok(), "x released");
    for reader in readers {
        reader
            .wait()
            .assert_error(76, &["x: the lock is lost: its session has expired or was closed"]);
    }
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn a_command_runs_once_per_period_on_all_hosts() {
    let mut cluster = Cluster::started_app(LOCK);
    let once = |cluster: &Cluster, machine: Machine| {
        let mut command = lock_command(cluster, &DAILY, RUN);
        machine.apply(&mut command);
        Process::start(command)
    };
    // The clocks of ten hosts differ by some seconds.
    let hosts = (-5..5).map(|clock_offset_s| Machine { clock_offset_s, ..Machine::default() });
    let hosts: Vec<_> = hosts.map(|machine| once(&cluster, machine)).collect();
    for host in hosts {
        // Cron would send a mail for each output.
        let output = host.wait();
        assert_eq!((output.assert_ok(), output.stderr.as_str()), ("", ""));
    }
    assert_eq!(ran(&cluster), 1);
    cluster.kill_all();
    cluster.start_all();
    once(&cluster, Machine::default()).wait().assert_ok();
    assert_eq!(ran(&cluster), 1);
    assert!(cluster.run(&["show", "x"]).stdout.contains("last started at 20"));
    // On the next day, one host is early and another one is late.
    let next_day = [DAY_S - 12, DAY_S + 5]
        .map(|clock_offset_s| once(&cluster, Machine { clock_offset_s, ..Machine::default() }));
    let [early, late] = next_day;
    late.wait().assert_ok();
    early.wait().assert_ok();
    assert_eq!(ran(&cluster), 2);
}

#[test]
fn a_missing_program_does_not_use_up_the_period() {
    let cluster = Cluster::for_clients(LOCK);
    fs::write(cluster.folder().join("text"), "").unwrap();
    for (program, code) in [("./missing", 127), ("missing", 127), ("./text", 126), ("./", 126)] {
        let line = ["once", "x", "--every", "24h", program];
        let mut command = app_command(LOCK, line);
        command.env("PAXOS_CLUSTER", cluster.file()).current_dir(cluster.folder());
        Process::start(command).wait().assert_error(code, &[program]);
    }
    Process::start(lock_command(&cluster, &DAILY, RUN)).wait().assert_ok();
    assert_eq!(ran(&cluster), 1);
}

#[test]
fn a_command_does_not_wait_for_its_own_lock() {
    let cluster = Cluster::for_clients(LOCK);
    let lock = app(LOCK);
    let run = format!("{} run x --timeout 60s", path_text(&lock));
    let script = format!("{run} -n -E 9 true; echo $?; {run} --steal true");
    let output = lock_run(&cluster, &["x"], &script).wait();
    output.assert_error(64, &["x: this process runs under the lock already"]);
    assert_eq!(output.stdout, "9\n");
    let output =
        lock_run(&cluster, &["x"], &format!("{} acquire x --timeout 60s", path_text(&lock))).wait();
    output.assert_error(64, &["x: this process runs under the lock already"]);
    let shared = format!("{run} -s echo inner");
    assert_eq!(lock_run(&cluster, &["x", "-s"], &shared).wait().assert_ok(), "inner");
}

#[test]
fn a_long_command_runs_once_and_the_other_hosts_do_not_wait() {
    let cluster = Cluster::for_clients(LOCK);
    let once = |options: &[&str], script: &str| {
        Process::start(lock_command(&cluster, &[&DAILY, options].concat(), script))
    };
    let mut running = once(&[], "echo >> ran; echo held; read line; exit 255");
    running.wait_for_line("held");
    for options in [&[][..], &["-n"]] {
        once(options, RUN).wait().assert_ok();
    }
    let waiter = once(&["--retry-killed"], RUN);
    await_waiter(&cluster);
    running.close_stdin();
    assert_eq!(running.wait().code, Some(255));
    // The command has ended by itself, so it is not repeated.
    waiter.wait().assert_ok();
    assert_eq!(ran(&cluster), 1);
}

#[test]
fn a_command_that_runs_longer_than_its_period_is_not_started_again_meanwhile() {
    let cluster = Cluster::for_clients(LOCK);
    let once = |script: &str| {
        Process::start(lock_command(&cluster, &["once", "x", "--every", "1"], script))
    };
    let mut running = once("echo >> ran; echo held; read line; exit 0");
    running.wait_for_line("held");
    until("the period is over", || {
        let shown: Value =
            serde_json::from_str(&cluster.run(&["show", "x", "-o", "json"]).stdout).ok()?;
        (shown["last_start"]["passed_ms"].as_u64()? > 1_000).then_some(())
    });
    once(RUN).wait().assert_ok();
    assert_eq!(ran(&cluster), 1);
    running.close_stdin();
    running.wait().assert_ok();
    once(RUN).wait().assert_ok();
    assert_eq!(ran(&cluster), 2);
}

#[test]
fn a_killed_command_runs_again_in_its_period_only_on_request() {
    let cluster = Cluster::for_clients(LOCK);
    let once = |options: &[&str], script: &str| {
        Process::start(lock_command(&cluster, &[&DAILY, options].concat(), script))
    };
    let killed = once(&["--ttl", "8s"], "echo $$ >> ran; read line");
    until("the command runs", || (ran(&cluster) == 1).then_some(()));
    let waiter = once(&["--retry-killed"], RUN);
    await_waiter(&cluster);
    once(&[], RUN).wait().assert_ok();
    assert_eq!(ran(&cluster), 1, "without the option, it does not even wait");
    killed.kill();
    waiter.wait().assert_ok();
    assert_eq!(ran(&cluster), 2);
    once(&["--retry-killed"], RUN).wait().assert_ok();
    assert_eq!(ran(&cluster), 2, "the second one has ended by itself");
    // A host that shuts down stops the command with SIGTERM.
    let stopped = Process::start(lock_command(
        &cluster,
        &["once", "y", "--every", "24h"],
        "echo >> ran; read line",
    ));
    until("the command runs", || (ran(&cluster) == 3).then_some(()));
    stopped.signal(Signal::TERM);
    assert_eq!(stopped.wait().code, Some(143));
    let again = ["once", "y", "--every", "24h", "--retry-killed"];
    Process::start(lock_command(&cluster, &again, RUN)).wait().assert_ok();
    assert_eq!(ran(&cluster), 4);
}
