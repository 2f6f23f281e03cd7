//! `serve` restarts as a new process after a panic of its service.

use std::fs;

use paxos_tests::USES_LINUX;
use paxos_tests::processes::failing::program_with;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Process, until};
use rustix::process::Signal;

use crate::peer_hosts::{PeerHosts, SECRET};

/// One host whose secret comes from a pipe, so that only its first process can read it.
fn start(hosts: &PeerHosts) -> Process {
    let mut command = hosts.serve_command(1);
    command.env("FAILS", "all").env_remove("STORE").env_remove("PAXOS_SECRET");
    command.env("PAXOS_SECRET_FILE", hosts.path("secret"));
    assert!(
        std::process::Command::new("mkfifo").arg(hosts.path("secret")).status().unwrap().success()
    );
    let node = Process::start(command);
    // This waits for the node to open the pipe.
    let pipe = hosts.path("secret");
    std::thread::spawn(move || fs::write(pipe, SECRET).unwrap());
    hosts.call(&["init"]);
    node
}

fn increment(hosts: &PeerHosts, name: &str) -> paxos_tests::processes::CommandOutput {
    let mut command = counter_command(["incr", name, "--timeout", "60s"]);
    command.env("PAXOS_PEERS", &hosts.addresses[0]).env("PAXOS_SECRET", SECRET);
    run_command(command)
}

#[test]
fn a_panic_under_a_static_lock_drops_only_its_command() {
    let hosts = PeerHosts::new(program_with("memory"), 1, 1);
    let mut node = start(&hosts);
    let open_files = |node: &Process| {
        let files = fs::read_dir(format!("/proc/{}/fd", node.id())).into_iter().flatten().flatten();
        let is_pipe = |file: &fs::DirEntry| {
            fs::read_link(file.path())
                .is_ok_and(|target| target.to_string_lossy().starts_with("pipe"))
        };
        files.filter(is_pipe).count()
    };
    // Each restart replays this command, which takes the lock too.
    assert_eq!(increment(&hosts, "cache-good").assert_ok().trim(), "1");
    let pipes = open_files(&node);
    let failed = increment(&hosts, "cache-bad");
    assert!(failed.ok().is_none(), "{}", failed.stdout);
    assert_eq!(increment(&hosts, "cache-good").assert_ok().trim(), "2");

    assert!(!node.has_exited(), "the process id stays");
    let log = node.stderr();
    assert!(log.contains("restarting in 100ms") && log.contains("restarting in 200ms"), "{log}");
    assert_eq!(open_files(&node), pipes);
    if USES_LINUX {
        let name = fs::read_to_string(format!("/proc/{}/comm", node.id())).unwrap();
        assert_eq!(name.trim(), "memory");
    }
    node.signal(Signal::TERM);
    node.wait().assert_ok();
}

#[test]
fn a_stop_during_a_restart_ends_the_process() {
    let hosts = PeerHosts::new(program_with("memory"), 1, 1);
    let node = start(&hosts);
    let mut command = counter_command(["incr", "panic", "--timeout", "60s"]);
    command.env("PAXOS_PEERS", &hosts.addresses[0]).env("PAXOS_SECRET", SECRET);
    let _client = Process::start(command);
    until("the node restarts", || node.stderr().contains("restarting in").then_some(()));
    node.signal(Signal::TERM);
    node.wait().assert_ok();
}
