//! What an operator sees if a user's service has a fault, and the way back.

use std::assert_matches;

use paxos_app::internal::free_addresses;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, Process, until};
use serde_json::{Value, json};

const JOB_QUEUE: &str = "job-queue";

const STORE: &str = r#"{"Store":{"mail":"ada"}}"#;
const DIVIDE_BY_ZERO: &str = r#"{"Share":{"workers":0}}"#;

#[track_caller]
fn run(cluster: &Cluster, command: &str) -> u64 {
    cluster.run(&["run", command, "--timeout", "60s"]).assert_ok().parse().unwrap()
}

fn serve_corrected(cluster: &Cluster, node: &str) -> Process {
    let line = ["--corrected", "serve", "--node", node, "--until-stdin-closes"];
    let mut process = cluster.spawn(&line);
    process.wait_for_line(&format!("node {node} ready"));
    process
}

/// Waits until a node has logged an alarm, and `status --check` and `doctor` fail with it.
fn await_alarm(cluster: &mut Cluster, node: u64, text: &str) {
    until("the node logs the alarm", || cluster.node(node).stderr().contains(text).then_some(()));
    for line in [&["status", "--check"][..], &["doctor"]] {
        until(&format!("{line:?} reports the alarm"), || {
            let output = cluster.run(line);
            (output.code == Some(1) && output.stdout.contains(text)).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_panic_in_apply_names_its_command_and_a_corrected_program_loses_nothing() {
    let mut cluster = Cluster::started_app(JOB_QUEUE);
    assert_eq!(run(&cluster, STORE), 1);
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    assert_eq!(run(&cluster, STORE), 2);
    let client = cluster.spawn(&["run", DIVIDE_BY_ZERO, "--timeout", "60s"]);
    // The last node may lose its quorum before it learns that the command is chosen.
    let stopped = until("a majority has stopped", || {
        let stopped: Vec<_> = (1..=3).filter(|node| cluster.node(*node).has_exited()).collect();
        (stopped.len() >= 2).then_some(stopped)
    });
    drop(client);
    let outputs: Vec<_> = stopped.iter().map(|node| cluster.take(*node).wait()).collect();
    cluster.kill_all();

    let dump = |format| {
        let dumps = ["1", "2", "3"].map(|node| {
            cluster.run(&["log", "dump", "--node", node, "-o", format]).assert_ok().to_owned()
        });
        dumps.join("\n")
    };
    assert!(dump("text").contains(&format!("client/client: {DIVIDE_BY_ZERO}")));
    let division = json!({"Share": {"workers": 0}});
    let records = dump("json");
    let slots: Vec<_> = records
        .lines()
        .map(|line| line.parse::<Value>().unwrap())
        .filter(|line| line["commands"][0]["command"] == division)
        .filter_map(|line| line["record"]["Accepted"]["slot"].as_u64())
        .collect();
    for output in outputs {
        output.assert_error(70, &["divide by zero", "of client/client (Share)"]);
        assert!(!output.stderr.contains(DIVIDE_BY_ZERO), "{output:?}");
        let is_named = |slot| output.stderr.contains(&format!("in slot {slot},"));
        assert!(slots.iter().any(is_named), "{slots:?}: {output:?}");
    }

    // The same program stops again, at the start or when the command is chosen again. A second
    // failure of all replicas would permit a drop.
    let mut again = [1, 2, 3].map(|node| cluster.serve(node, &["--never-drop"]));
    let first = until("a node stops", || again.iter_mut().position(Process::has_exited));
    again.into_iter().nth(first).unwrap().wait().assert_error(70, &["(Share)"]);

    let _nodes = ["1", "2", "3"].map(|node| serve_corrected(&cluster, node));
    assert_eq!(run(&cluster, STORE), 3);
    assert_eq!(run(&cluster, DIVIDE_BY_ZERO), 2, "the first division has run once");
    let drops = cluster.run_as_admin(&["drops", "list", "-o", "json"]);
    assert!(drops.assert_ok().contains(r#""count":0"#), "{drops:?}");
    until("all is well", || cluster.run(&["status", "--check"]).ok());
}

#[test]
fn a_panic_on_the_snapshot_thread_stops_the_node_and_ends_snapshot_now() {
    let mut cluster = Cluster::started_app(JOB_QUEUE);
    run(&cluster, r#"{"Store":null}"#);
    let admin = cluster.folder().join("admin");
    let line = ["snapshot", "now", "--node", "3", "--identity", path_text(&admin)];
    until("the node stops", || {
        let output = cluster.run(&[&line[..], &["--timeout", "1s"]].concat());
        assert_matches!(output.code, Some(69 | 75), "{output:?}");
        cluster.node(3).has_exited().then_some(())
    });
    cluster.take(3).wait().assert_error(70, &["a job is null", "snapshot store"]);
    assert_eq!(run(&cluster, STORE), 2);
}

#[test]
fn backup_shows_the_alarm_of_a_state_without_a_snapshot() {
    let cluster = Cluster::started_app(JOB_QUEUE);
    run(&cluster, r#"{"Store":false}"#);
    let admin = cluster.folder().join("admin");
    let backup = cluster.folder().join("backup");
    let line = ["backup", path_text(&backup), "--identity", path_text(&admin), "--timeout", "1s"];
    // Another node may have an older state, so a timeout ends this kind of backup.
    let alone = cluster.run(&[&line[..], &["--without-quorum"]].concat());
    assert!(alone.stderr.matches("saved no snapshot in time").count() <= 1, "{alone:?}");
    let error = until("backup shows the alarm of each node", || {
        Some(cluster.run(&line).stderr).filter(|text| text.matches("a job is false").count() == 3)
    });
    assert!(!error.contains("--timeout") && !error.contains("node 1: node 1"), "{error}");
    until("status counts the alarm", || {
        cluster.run(&["status"]).stdout.contains("has raised 1 alarm:").then_some(())
    });
}

#[test]
fn verify_backup_restore_and_serve_refuse_a_state_with_an_unknown_field() {
    let mut cluster = Cluster::started_app(JOB_QUEUE);
    run(&cluster, STORE);
    cluster.kill(3);
    let newer = serve_corrected(&cluster, "3");
    let backup = cluster.folder().join("backup");
    let restored = cluster.folder().join("restored");
    let address = free_addresses(1).unwrap().remove(0);
    let field = ["the field `refused`"];

    // Each line runs without and with its first word.
    let line = ["--corrected", "backup", path_text(&backup), "--node", "3"];
    cluster.run_as_admin(&line[1..]).assert_error(74, &field);
    assert!(!backup.exists());
    cluster.run_as_admin(&line).assert_ok();

    let line = ["--corrected", "snapshot", "verify", "--node", "3"];
    cluster.run(&line[1..]).assert_error(74, &field);
    cluster.run(&line).assert_ok();

    let dir = path_text(&restored);
    let line = ["--corrected", "restore", path_text(&backup), "--nodes", &address, "--dir", dir];
    run_app(JOB_QUEUE, &line[1..]).assert_error(74, &field);
    assert!(!restored.exists());
    run_app(JOB_QUEUE, line).assert_ok();

    newer.kill();
    let refused = cluster.serve(3, &[]).wait();
    refused.assert_error(74, &field);
    assert_eq!(refused.stderr.matches(field[0]).count(), 1, "{}", refused.stderr);
}

#[test]
fn status_and_doctor_report_replicas_that_differ() {
    let mut cluster = Cluster::started_app(JOB_QUEUE);
    run(&cluster, r#""ReturnSystemTime""#);
    await_alarm(&mut cluster, 1, "the replies of node 1 and node 2 differ within slots");
}

#[test]
fn status_and_doctor_report_a_blocked_leader_and_commands_continue() {
    let mut cluster = Cluster::started_app(JOB_QUEUE);
    let leader = cluster.leader();
    let block = json!({"Block": cluster.node(leader).id()});
    run(&cluster, &block.to_string());
    await_alarm(&mut cluster, leader, "a call into the service does not return");
    until("another node leads", || (cluster.leader() != leader).then_some(()));
    assert_eq!(run(&cluster, STORE), 1);
}
