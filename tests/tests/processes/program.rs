//! What `paxos_app::Program` adds to every service: `dev`, `command` and `query`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use paxos_app::internal::free_addresses;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::{CommandOutput, run, run_command};
use paxos_tests::processes::process::{app_command, counter_command};
use paxos_tests::processes::{Process, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

const INCR: &str = r#"{"Incr":{"name":"hits","by":2}}"#;
const GET: &str = r#"{"Get":{"name":"hits"}}"#;

/// The first of three ports in a row that this process has claimed. The claim of `dev --port 0`
/// ends at a restart, and another test could then get the same ports.
fn claimed_port() -> String {
    let port = |address: &String| address.parse::<SocketAddr>().unwrap().port();
    until("three ports in a row are free", || {
        let ports: Vec<_> = free_addresses(3).unwrap().iter().map(port).collect();
        (ports[2] == ports[0] + 2).then(|| ports[0].to_string())
    })
}

fn dev(dir: &Path, port: &str) -> (Process, Value) {
    let line = ["dev", "--dir", path_text(dir), "--port", port, "-o", "json"];
    let mut process = Process::start(counter_command(line));
    let cluster = process.wait_for_line("nodes").parse().unwrap();
    (process, cluster)
}

#[test]
fn dev_runs_three_nodes_for_commands_and_queries_and_keeps_their_data() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("dev");
    let file = dir.join("cluster.toml");
    let call =
        |line: &[&str]| run([line, &["--cluster", path_text(&file), "--timeout", "60"]].concat());
    let (process, cluster) = dev(&dir, &claimed_port());
    assert!(cluster["nodes"][2]["url"].as_str().unwrap().starts_with("http://127.0.0.1:"));
    assert_eq!(call(&["command", INCR]).assert_ok(), r#"{"Ok":2}"#);
    for text in [INCR, r#"{"Incr": {"by": 2, "name": "hits"}}"#] {
        let keyed = call(&["command", text, "--idempotency-key", "k", "-o", "json"]);
        assert_eq!(keyed.assert_ok(), r#"{"v":1,"reply":{"Ok":4}}"#);
    }
    let differs = call(&["command", r#"{"Set":{"name":"hits","value":9,"if_value":77}}"#]);
    assert!(differs.code == Some(1) && differs.stdout.starts_with(r#"{"Err":"#), "{differs:?}");
    let misspelt = r#"{"Set":{"name":"hits","value":9,"ifValue":77}}"#;
    call(&["command", misspelt]).assert_error(64, &["ifValue"]);
    run(["dev", "--dir", path_text(&dir)]).assert_error(78, &["run already"]);
    run(["dev", "--dir", path_text(&dir), "--port", "7"]).assert_error(64, &["other ports"]);
    process.signal(Signal::INT);
    process.wait().assert_ok();

    let (mut process, again) = dev(&dir, "0");
    assert_eq!(again, cluster);
    let mut query = Process::start(counter_command(["query", "-", "--cluster", path_text(&file)]));
    query.write(&format!("\u{feff}{GET}\r\n"));
    query.close_stdin();
    assert_eq!(query.wait().assert_ok(), r#"{"Value":4}"#);

    let admin = dir.join("admin");
    call(&["members", "remove", "1", "--identity", path_text(&admin)]).assert_ok();
    assert_eq!(call(&["command", INCR]).assert_ok(), r#"{"Ok":6}"#);
    assert!(!process.has_exited());
}

#[test]
fn dev_refuses_a_folder_that_it_has_not_created() {
    let home = tempfile::tempdir().unwrap();
    let dir = path_text(home.path());
    run(["init", "--nodes", "127.0.0.1:7401", "--dir", dir]).assert_ok();
    let before = fs::read(home.path().join("cluster.toml")).unwrap();
    run(["dev", "--dir", dir]).assert_error(64, &["has not created", "--dir"]);
    assert_eq!(fs::read(home.path().join("cluster.toml")).unwrap(), before);
}

/// The folder of a `dev` in which the name of a counter selects a failure.
struct FailingDev {
    home: TempDir,
    store: &'static str,
    port: String,
}

impl FailingDev {
    fn new(store: &'static str) -> Self {
        FailingDev { home: tempfile::tempdir().unwrap(), store, port: claimed_port() }
    }

    fn command(&self, line: &[&str]) -> Command {
        let mut command = app_command("disk-counter", line);
        command.current_dir(self.home.path()).env("PAXOS_CLUSTER", "dev/cluster.toml");
        command.env("STORE", self.store).env("FAILS", "all").env_remove("RUST_BACKTRACE");
        command
    }

    fn start(&self, variables: &[(&str, &str)]) -> Process {
        let mut command = self.command(&["dev", "--port", &self.port]);
        command.envs(variables.iter().copied());
        let mut process = Process::start(command);
        process.wait_for_line("Ctrl-C");
        process
    }

    fn begin_increment(&self, name: &str) -> Process {
        let command = json!({"Incr": {"name": name, "by": 1}}).to_string();
        Process::start(self.command(&["command", &command, "--timeout", "60"]))
    }

    fn increment(&self, name: &str) -> CommandOutput {
        self.begin_increment(name).wait()
    }

    fn assert_drops(&self, failures: &[(&str, &str)]) {
        let dev = self.start(&[]);
        for (count, (name, cause)) in (1..).zip(failures) {
            let refused = self.increment(name);
            assert!(refused.stderr.contains("has dropped it"), "{name}: {}", dev.stderr());
            assert_eq!(self.increment("hits").assert_ok(), format!(r#"{{"Ok":{count}}}"#));
            until("dev reports the drop", || {
                (dev.stderr().matches("dev: the cluster has dropped").count() == count)
                    .then_some(())
            });
            assert!(dev.stderr().contains(cause), "{}", dev.stderr());
        }
        dev.signal(Signal::TERM);
        assert_eq!(dev.wait().assert_ok().matches("Ctrl-C").count(), 1);
    }
}

#[test]
#[ignore = "slow"]
fn dev_restarts_its_nodes_until_they_drop_each_failing_command() {
    FailingDev::new("memory").assert_drops(&[
        ("panic", "a planted panic"),
        ("abort", "SIGABRT"),
        ("overflow", "overflowed its stack"),
        ("allocation", "memory allocation"),
    ]);
}

#[test]
fn dev_restarts_its_nodes_after_an_error_of_the_database() {
    FailingDev::new("redb").assert_drops(&[("database", "a planted error")]);
}

#[test]
fn dev_gives_up_at_a_command_that_an_earlier_program_has_completed() {
    let cluster = FailingDev::new("memory");
    let dev = cluster.start(&[("FAILS", "")]);
    cluster.increment("panic").assert_ok();
    dev.signal(Signal::INT);
    dev.wait().assert_ok();
    run_command(cluster.command(&["dev"])).assert_error(70, &["planted panic", "after 8 restarts"]);
}

#[test]
fn never_drop_keeps_a_failing_command_for_the_corrected_program() {
    let cluster = FailingDev::new("memory");
    let dev = cluster.start(&[("PAXOS_NEVER_DROP", "1")]);
    let _caller = cluster.begin_increment("panic");
    dev.wait().assert_error(70, &["a planted panic"]);
    // With their consent, all three nodes would hold the slot after these runs.
    for _ in 0..6 {
        run_command(cluster.command(&["dev", "--never-drop"])).assert_error(70, &["planted panic"]);
    }
    let _dev = cluster.start(&[("FAILS", "")]);
    assert_eq!(cluster.increment("panic").assert_ok(), r#"{"Ok":2}"#);
}

#[test]
fn dev_accepts_an_edit_and_says_that_serve_would_not() {
    let cluster = FailingDev::new("memory");
    let dev = cluster.start(&[("FAILS", "")]);
    cluster.increment("hits").assert_ok();
    let results = cluster.home.path().join("dev/node-1/data/results");
    let size = || results.metadata().map_or(0, |file| file.len());
    let before = size();
    until("a node makes a point", || {
        cluster.increment("other").assert_ok();
        (size() > before).then_some(())
    });
    dev.signal(Signal::INT);
    dev.wait().assert_ok();
    let dev = cluster.start(&[("FAILS", "fee")]);
    assert_eq!(cluster.increment("hits").assert_ok(), r#"{"Ok":0}"#, "both have paid the fee");
    until("it warns", || dev.stderr().contains("--allow-differences").then_some(()));
}

#[test]
fn the_nodes_of_dev_stop_when_it_is_killed() {
    let home = tempfile::tempdir().unwrap();
    let (mut process, _) = dev(home.path(), "0");
    process.signal(Signal::KILL);
    // The nodes share its stdout.
    assert_eq!(process.next_line(), None);
}
