//! Tests of `counter torture`: its last two lines, its history file, and the checker's result for
//! that history and for damaged ones.

use std::fs;
use std::path::Path;

use paxos_tests::processes::binary::app;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, CommandOutput, run};
use paxos_tests::repetitions;
use serde_json::{Value, json};

fn check_history(arguments: &[&Path]) -> CommandOutput {
    let mut command = assert_cmd::Command::new(app("check-history"));
    CommandOutput::from(&command.args(arguments).output().unwrap())
}

/// Splits a line into its text, with `#` for each number, and its numbers.
fn split_numbers(line: &str) -> (String, Vec<u64>) {
    let is_digit = |c: char| c.is_ascii_digit();
    let numbers = line.split(|c| !is_digit(c)).filter(|part| !part.is_empty());
    let numbers = numbers.map(|part| part.parse().unwrap()).collect();
    let words = line.split(is_digit).filter(|part| !part.is_empty()).collect::<Vec<_>>();
    (words.join("#"), numbers)
}

#[test]
fn torture_kills_leaders_and_its_history_is_linearizable() {
    let folder = tempfile::tempdir().unwrap();
    // `torture` must ignore a cluster file in the current directory.
    fs::write(folder.path().join("cluster.toml"), "nonsense").unwrap();
    let history = folder.path().join("history.jsonl");
    let line = ["torture", "--clients", "4", "--ops", "200", "--kill-leader-every", "1s"];
    let mut command = assert_cmd::Command::new(paxos_tests::processes::counter());
    let output = command.args(line).arg("--history").arg(&history).current_dir(folder.path());
    let torture = CommandOutput::from(&output.output().unwrap());

    let lines: Vec<_> = torture.assert_ok().lines().collect();
    let (kills, verdict) = (lines[lines.len() - 2], lines[lines.len() - 1]);
    let (words, numbers) = split_numbers(kills);
    assert_eq!(words, "kills #, leader changes #, longest gap # ms", "{kills}");
    assert!(numbers[0] >= 3 && numbers[1] >= 1, "{kills}");
    assert_eq!(verdict, "acknowledged 600, counter 600, lost 0, doubled 0");

    let accepted = check_history(&[&history]);
    assert_eq!(
        accepted.assert_ok(),
        "linearizable: processes 4, increments 600, unknown 0, reads 204, failed 0, counter 600"
    );
    let text = fs::read_to_string(&history).unwrap();
    let first = text.lines().next().unwrap();
    let (words, _) = split_numbers(first);
    assert_eq!(
        words, r##"{"process":#,"type":"invoke","f":"incr","value":#,"time":#}"##,
        "{first}"
    );
    check_damaged_histories(folder.path(), &text);
}

#[test]
#[ignore = "slow"]
fn torture_loses_nothing_under_every_failure_detector() {
    for detector in repetitions(["phi", "fixed"]) {
        let line = ["torture", "--clients", "2", "--ops", "100", "--kill-leader-every", "1s"];
        let policy = ["--policy", detector];
        let torture = run([&line[..], &policy].concat());
        let lines: Vec<_> = torture.assert_ok().lines().collect();
        let (_, numbers) = split_numbers(lines[lines.len() - 2]);
        assert!(numbers[0] >= 1 && numbers[1] >= 1, "{torture:?}");
        assert_eq!(lines[lines.len() - 1], "acknowledged 150, counter 150, lost 0, doubled 0");
    }
}

/// Damages one value of a valid history at a time, and asserts that the checker rejects it.
fn check_damaged_histories(folder: &Path, good: &str) {
    let events: Vec<Value> = good.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let find = |kind: &str, f: &str, from: usize| {
        let is = |event: &Value| event["type"] == kind && event["f"] == f;
        from + events[from..].iter().position(is).unwrap()
    };
    let middle = events.len() / 2;
    let damage = |index: usize, value: u64| {
        let mut events = events.clone();
        events[index]["value"] = json!(value);
        let path = folder.join("damaged.jsonl");
        let lines = events.iter().map(|event| format!("{event}\n"));
        fs::write(&path, lines.collect::<String>()).unwrap();
        check_history(&[&path])
    };
    let stale = damage(find("ok", "get", middle), 1);
    stale.assert_error(1, &["not linearizable", "stale", "no valid order"]);
    let value = events[find("ok", "incr", 0)]["value"].as_u64().unwrap();
    let doubled = damage(find("ok", "incr", middle), value);
    doubled.assert_error(1, &["not linearizable", "doubled", "no valid order"]);
    let invented = damage(events.len() - 1, 601);
    invented.assert_error(1, &["not linearizable", "ever added", "no valid order"]);
    let lost = damage(events.len() - 1, 599);
    lost.assert_error(1, &["not linearizable", "stale", "no valid order"]);
}

#[test]
fn check_history_rejects_invalid_files() {
    check_history(&[]).assert_error(64, &["usage: check-history FILE"]);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("history.jsonl");
    check_history(&[&path]).assert_error(64, &["history.jsonl"]);
    fs::write(&path, "{\"process\":1}\n").unwrap();
    check_history(&[&path]).assert_error(64, &["line 1: missing field"]);
}

#[test]
fn torture_on_an_existing_cluster_kills_no_nodes() {
    let cluster = Cluster::started();
    let torture = cluster.run(&["torture", "--clients", "2", "--ops", "40"]);
    let lines: Vec<_> = torture.assert_ok().lines().rev().take(2).collect();
    assert_eq!(lines[0], "acknowledged 60, counter 60, lost 0, doubled 0");
    assert!(lines[1].starts_with("kills 0, leader changes 0, longest gap "), "{}", lines[1]);

    let file = cluster.file();
    let line = ["torture", "--kill-leader-every", "2s", "--cluster", path_text(&file)];
    run(line).assert_error(64, &["--kill-leader-every", "omit --cluster"]);
    cluster.await_caught_up();
}
