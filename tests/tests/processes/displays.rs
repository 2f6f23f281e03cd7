//! What the programs show during a failure, and of hostile text.

use paxos_tests::processes::{Cluster, run, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http_client::get;

#[test]
fn a_failover_is_one_entry_with_its_cause_and_duration() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    cluster.start_all();
    cluster.incr("hits", 1);
    cluster.await_caught_up();
    let old = cluster.leader();
    cluster.kill(old);
    let survivor = cluster.http_address(old % 3 + 1);
    let status = until("the status shows the failover", || {
        let status = get(survivor, "/v1/status");
        let last = status["failovers"].as_array()?.last()?;
        (last["old_leader"] == old && status["leader"] == last["new_leader"])
            .then(|| status.clone())
    });
    let (new, last) = (&status["leader"], status["failovers"].as_array().unwrap().last().unwrap());
    let headline = status["headline"].as_str().unwrap();
    assert!(headline.starts_with(&format!("2 of 3 up, node {new} leads")), "{headline}");
    assert!(last["duration_ms"].is_u64() && last["cause"].is_string(), "{last}");
}

#[test]
fn watchers_report_an_outage_once() {
    let mut cluster = Cluster::started();
    let mut watch = cluster.spawn(&["watch", "hits", "--timeout", "2s"]);
    watch.wait_for_line("0");
    cluster.kill_all();
    until("the outage is reported", || watch.stderr().contains("waiting for").then_some(()));
    cluster.start_all();
    until("its end is reported", || watch.stderr().contains("answers again").then_some(()));
    let reports = watch.stderr();
    let mut kinds: Vec<_> = reports.lines().map(|line| line.starts_with("waiting for")).collect();
    let count = kinds.len();
    kinds.dedup();
    assert_eq!(kinds.len(), count, "{reports}");
}

#[test]
fn a_chat_follower_reports_an_outage_once() {
    let mut cluster = Cluster::started_app("chat");
    cluster.run(&["say", "tea", "before"]).assert_ok();
    let mut tail = cluster.spawn(&["tail", "tea", "-f", "--via", "1"]);
    tail.wait_for_line("before");
    until("it has caught up", || tail.stderr().contains("caught up").then_some(()));
    cluster.kill_all();
    // Meanwhile the follower tries several nodes.
    cluster.run(&["rooms", "--timeout", "4s"]).assert_failed(69);
    until("the outage is reported", || tail.stderr().contains("left ").then_some(()));
    let reports = tail.stderr();
    let outage = reports.rsplit("caught up").next().unwrap();
    assert_eq!(outage.matches("left ").count(), 1, "{reports}");
    until("it says that it waits", || tail.stderr().contains("waiting for").then_some(()));
}

#[test]
#[ignore = "slow"]
fn torture_gives_its_verdict_after_ctrl_c() {
    let cluster = Cluster::for_clients("counter");
    let mut torture = cluster.spawn(&["torture", "--ops", "100000000", "--clients", "2"]);
    torture.wait_for_line("increments acknowledged");
    torture.signal(Signal::INT);
    let output = torture.wait();
    output.assert_failed(130);
    assert!(output.stdout.ends_with("lost 0, doubled 0\n"), "{}", output.stdout);
}

#[test]
fn no_output_contains_a_control_or_direction_character() {
    let cluster = Cluster::for_clients("counter");
    let name = "a\u{202e}b";
    cluster.incr(name, 1);
    assert_eq!(cluster.run(&["list"]).assert_ok(), r"a\u{202e}b  1");
    let json = cluster.run(&["list", "-o", "json"]);
    assert!(json.assert_ok().is_ascii());
    let listed: Value = serde_json::from_str(json.assert_ok()).unwrap();
    assert_eq!(listed["counters"], json!([{"name": name, "value": 1}]));

    let hostile = format!("\u{9b}2J\u{202e}{}", "x".repeat(50_000));
    for (line, code) in [(["get", "--timeout", &hostile], 64), (["get", "--cluster", &hostile], 78)]
    {
        let output = run(line);
        let error = output.assert_failed(code);
        assert!(error.is_ascii() && error.contains(r"\u{202e}") && error.len() < 5000, "{error}");
    }
}
