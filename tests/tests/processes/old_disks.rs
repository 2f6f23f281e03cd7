//! What an operator does after a node has voted with an older copy of its disk.

use std::fs;
use std::process::Command;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::{send, status_of};
use crate::rejoins::{await_log, damage_log, data};

fn incr(cluster: &Cluster, node: u64, key: &str, by: u64) -> Value {
    let command = json!({"Incr": {"name": "x", "by": by}}).to_string();
    until("the increment has an answer", || {
        let mut answer = send(cluster.http_address(node), "POST /v1/command", key, &command);
        Some(answer.body["reply"]["Ok"].take()).filter(Value::is_u64)
    })
}

/// Node 1 returns with the only copy of an increment of 1000, and stops serving.
fn forked(program: &'static str) -> Cluster {
    let mut cluster = Cluster::with_http(program, &["init"]);
    cluster.edit("every_bytes = 33554432", "every_bytes = 500");
    cluster.start_all();
    incr(&cluster, 1, "first", 5);
    cluster.await_caught_up();
    cluster.kill(2);
    cluster.kill(3);
    let (data, copy) = (cluster.node_folder(3).join("data"), cluster.folder().join("copy"));
    let mut cp = Command::new("cp");
    cp.arg("-a").args([&data, &copy]);
    run_command(cp).assert_ok();
    cluster.start(3);
    assert_eq!(incr(&cluster, 1, "large", 1000), 1005);
    // Its log then has the increment as chosen, and not only as a vote.
    incr(&cluster, 1, "nothing", 0);
    cluster.kill_all();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy, data).unwrap();

    cluster.start(2);
    cluster.start(3);
    (0..30).for_each(|key| drop(incr(&cluster, 2, &key.to_string(), 1)));
    // Node 1 would refuse node 3.
    cluster.kill(3);
    cluster.start(1);
    until("both nodes show the alarm", || {
        let shows = |node| cluster.node_status(node).to_string().contains("node 1 has stopped");
        (shows(1) && shows(2)).then_some(())
    });
    cluster
}

#[test]
#[ignore = "slow"]
fn proc11_the_last_good_copy_is_restored_from_the_node_that_stopped() {
    for program in ["counter", "disk-counter"] {
        let cluster = forked(program);
        let probe = |path| status_of(cluster.http_address(1), path);
        assert_eq!((probe("/readyz"), probe("/livez")), (503, 200));
        assert_ne!(cluster.run(&["status", "--check"]).code, Some(0));
        assert_eq!(cluster.node_status(1)["state"], "stopped");
        let backup = cluster.folder().join("backup");
        let line = ["backup", path_text(&backup), "--node", "1", "--without-quorum"];
        cluster.run_as_admin(&line).assert_ok();

        let mut restored = Cluster::with_http(program, &["restore", path_text(&backup)]);
        restored.start_all();
        assert_eq!(incr(&restored, 1, "after the restore", 0), 1005);
        restored.await_caught_up();
        until("the status is green", || restored.run(&["status", "--check"]).ok());
    }
}

#[test]
fn the_alarm_ends_when_the_node_that_stopped_is_replaced() {
    let mut cluster = forked("counter");
    cluster.kill(1);
    cluster.start(3);
    cluster.leader();
    let node = cluster.add_member(&["members", "replace", "1", "ADDRESS"]);
    cluster.start(node);
    until("the status is green", || (cluster.run(&["status", "--check"]).code? == 0).then_some(()));
    assert_eq!(cluster.get_via("x", node), 35);
}

#[test]
fn a_node_with_an_alarm_about_its_history_does_not_rejoin() {
    let mut cluster = forked("counter");
    until("the alarm is stored", || {
        let identity = fs::read_to_string(data(&cluster, 1).join("identity.json")).ok()?;
        identity.contains("evidence").then_some(())
    });
    cluster.kill(1);
    cluster.start(3);
    damage_log(&cluster, 1);
    let refused = cluster.serve(1, &["--rejoin"]).wait();
    refused.assert_error(78, &["does not rejoin", "node 1 has stopped serving"]);
    fs::remove_dir_all(data(&cluster, 1)).unwrap();
    await_log(&cluster.serve(1, &["--rejoin"]), "an alarm about the history of node 1");
}
