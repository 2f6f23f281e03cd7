//! A liveness probe that killed every replica twice in a long statement would get it dropped.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;

use paxos_app::internal::free_addresses;
use paxos_test_stores::bare_store::numbers;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::{run_app, run_command};
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Process, until};

/// A command repeats this, twice as often each time, until it takes seconds on this machine.
const SLOW_CHANGE: &str = "CREATE INDEX i ON t (hex(a)); DROP INDEX i;";
const DOUBLINGS_MAX: u32 = 10;

/// As in the manifest for Kubernetes.
const FAILURE_THRESHOLD: u32 = 6;

/// Fails while the node starts, and while its server replaces that of the replay.
fn ask(address: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    io::read_to_string(stream)
}

#[test]
#[ignore = "slow"]
fn a_long_statement_of_an_administrator_passes_the_probe_also_in_its_replay() {
    let folder = tempfile::tempdir().unwrap();
    let [address, http] = free_addresses(2).unwrap().try_into().unwrap();
    run_app("sql", ["init", "--nodes", &address, "--dir", path_text(folder.path())]).assert_ok();
    fs::write(folder.path().join("node-1/settings.toml"), "blocked_after = \"500ms\"").unwrap();
    let sql = |line: &[&str]| {
        let mut command = app_command("sql", line);
        command.current_dir(&folder).args(["--cluster", "cluster.toml"]);
        command
    };
    let as_admin =
        |line: &[&str]| sql(&[line, &["--identity", "admin", "--timeout", "3m"]].concat());
    let serve =
        || Process::start(sql(&["serve", "--node", "1", "--http", &http, "--until-stdin-closes"]));
    let mut failures = 0;
    let mut probe = || {
        let has_failed = ask(&http, "/livez").is_ok_and(|text| text.starts_with("HTTP/1.1 503"));
        failures = if has_failed { failures + 1 } else { 0 };
        assert!(failures < FAILURE_THRESHOLD, "the probe would kill the node");
    };

    // False if the command ends first.
    let mut probe_until = |client: &mut Process, condition: &dyn Fn() -> bool| {
        until("the command advances", || {
            probe();
            if client.has_exited() { Some(false) } else { condition().then_some(true) }
        })
    };
    let is_long = || run_command(sql(&["status"])).stdout.contains("has run one command");
    let replays = || ask(&http, "/readyz").is_ok_and(|text| text.contains("replays its log"));

    let mut node = serve();
    run_command(as_admin(&["exec", "CREATE TABLE t (a)"])).assert_ok();
    let insert = format!("{} INSERT INTO t SELECT i FROM n", numbers(10_000));
    for _ in 0..3 {
        run_command(as_admin(&["exec", &insert])).assert_ok();
    }
    for doublings in 0..=DOUBLINGS_MAX {
        let mut client = Process::start(as_admin(&["exec", &SLOW_CHANGE.repeat(1 << doublings)]));
        let mut was_replayed = false;
        if probe_until(&mut client, &is_long) {
            // After this crash, one kill by the probe would drop the command.
            node.kill();
            node = serve();
            was_replayed = probe_until(&mut client, &replays);
            probe_until(&mut client, &|| false);
        }
        client.wait().assert_ok();
        if was_replayed {
            return;
        }
    }
    panic!("no command was long enough");
}
