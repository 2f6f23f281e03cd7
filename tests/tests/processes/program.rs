//! What `paxos_app::Program` adds to every service: `dev`, `command` and `query`.

use std::fs;
use std::path::Path;

use paxos_tests::processes::Process;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run;
use paxos_tests::processes::process::counter_command;
use rustix::process::Signal;
use serde_json::Value;

const INCR: &str = r#"{"Incr":{"name":"hits","by":2}}"#;
const GET: &str = r#"{"Get":{"name":"hits"}}"#;

fn dev(dir: &Path) -> (Process, Value) {
    let line = ["dev", "--dir", path_text(dir), "--port", "0", "-o", "json"];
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
    let (process, cluster) = dev(&dir);
    assert!(cluster["nodes"][2]["url"].as_str().unwrap().starts_with("http://127.0.0.1:"));
    assert_eq!(call(&["command", INCR]).assert_ok(), r#"{"Ok":2}"#);
    for text in [INCR, r#"{"Incr": {"by": 2, "name": "hits"}}"#] {
        let keyed = call(&["command", text, "--idempotency-key", "k", "-o", "json"]);
        assert_eq!(keyed.assert_ok(), r#"{"v":1,"reply":{"Ok":4}}"#);
    }
    let misspelt = r#"{"Set":{"name":"hits","value":9,"ifValue":77}}"#;
    call(&["command", misspelt]).assert_error(64, &["ifValue"]);
    run(["dev", "--dir", path_text(&dir)]).assert_error(78, &["run already"]);
    run(["dev", "--dir", path_text(&dir), "--port", "7"]).assert_error(64, &["other ports"]);
    process.signal(Signal::INT);
    process.wait().assert_ok();

    let (mut process, again) = dev(&dir);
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
