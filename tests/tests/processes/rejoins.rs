//! Nodes that lose their disks, and return without an operator.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::thread;

use paxos_actors::NodeSettings;
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, Load, Process, RoleLayout, until};
use rustix::process::Signal;
use serde_json::{Value, json};

pub fn data(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.node_folder(node).join("data")
}

pub fn await_log(process: &Process, text: &str) {
    until(text, || process.stderr().contains(text).then_some(()));
}

/// Overwrites the first frame of each segment.
pub fn damage_log(cluster: &Cluster, node: u64) {
    let files = fs::read_dir(data(cluster, node)).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|it| it == "seg")) {
        fs::File::options().write(true).open(path).unwrap().write_all_at(b"damage", 512).unwrap();
    }
}

fn started(app: &'static str, layout: RoleLayout) -> Cluster {
    let cluster = Cluster::started_app_with_layout(app, layout);
    for node in layout.nodes() {
        fs::write(cluster.node_folder(node).join(NodeSettings::FILE), "rejoin = true").unwrap();
    }
    cluster
}

fn await_green(cluster: &Cluster) {
    until("the status is green", || cluster.run(&["status", "--check"]).ok());
}

fn wipe(cluster: &mut Cluster, node: u64) {
    cluster.kill(node);
    fs::remove_dir_all(data(cluster, node)).unwrap();
}

fn wipe_in_turn(cluster: &mut Cluster, nodes: &[u64], await_progress: impl Fn()) {
    for node in nodes {
        await_progress();
        wipe(cluster, *node);
        cluster.start(*node);
        await_green(cluster);
    }
    await_progress();
}

/// Repeats a command while all three nodes lose their disks. Returns its outputs.
fn outputs_during_losses(app: &str, cluster: &mut Cluster, line: &[&str]) -> Vec<String> {
    let file = cluster.file();
    let line = [&[line[0], "--cluster", path_text(&file), "--timeout", "60s"], &line[1..]].concat();
    thread::scope(|scope| {
        let (progress, acknowledged) = channel();
        let client = scope.spawn(move || {
            let mut outputs = Vec::new();
            loop {
                outputs.push(run_app(app, &line).assert_ok().to_owned());
                if progress.send(()).is_err() {
                    return outputs;
                }
            }
        });
        wipe_in_turn(cluster, &[1, 2, 3], move || {
            acknowledged.try_iter().for_each(drop);
            acknowledged.recv().unwrap();
        });
        client.join().unwrap()
    })
}

fn assert_numbered(outputs: &[String], prefix: &str) {
    let expected: Vec<_> = (1..=outputs.len()).map(|number| format!("{prefix}{number}")).collect();
    assert_eq!(outputs, expected);
}

fn count_during_losses(layout: RoleLayout, nodes: &[u64]) {
    let mut cluster = started("counter", layout);
    let load = Load::start(cluster.client_config(), 2, "hits");
    wipe_in_turn(&mut cluster, nodes, || load.await_more(20));
    let acknowledged = load.stop();
    cluster.kill_all();
    cluster.start_all();
    layout.replicas().for_each(|node| assert_eq!(cluster.get_via("hits", node), acknowledged));
}

#[test]
fn a_counter_loses_and_doubles_nothing_while_each_node_loses_its_disk() {
    count_during_losses(RoleLayout::Combined, &[1, 2, 3, 1]);
}

#[test]
fn witnesses_a_learner_and_a_read_replica_rejoin() {
    count_during_losses(RoleLayout::Separate, &[1, 2, 4, 6]);
}

#[test]
fn a_chat_numbers_each_message_once_while_each_node_loses_its_disk() {
    let mut cluster = started("chat", RoleLayout::Combined);
    assert_numbered(&outputs_during_losses("chat", &mut cluster, &["say", "tea", "hello"]), "#");
}

#[test]
fn a_lock_grants_each_token_once_while_each_node_loses_its_disk() {
    let mut cluster = started("lock", RoleLayout::Combined);
    let line = ["run", "x", "--ttl", "60s", "--", "printenv", "PAXOS_LOCK_TOKEN"];
    assert_numbered(&outputs_during_losses("lock", &mut cluster, &line), "");
}

#[test]
fn the_store_of_keys_appends_once_while_each_node_loses_its_disk() {
    let mut cluster = started("disk_kv", RoleLayout::Combined);
    let append = json!({"Append": {"key": "k", "value": "x"}}).to_string();
    let count = outputs_during_losses("disk_kv", &mut cluster, &["command", &append]).len();
    for node in ["1", "2", "3"] {
        let get = r#"{"Get": {"key": "k"}}"#;
        let read = cluster.run(&["query", get, "--via", node, "--timeout", "60s"]);
        let answer: Value = serde_json::from_str(read.assert_ok()).unwrap();
        assert_eq!(answer, json!([["k", "x".repeat(count)]]));
    }
}

#[test]
fn sqlite_updates_once_while_each_node_loses_its_disk() {
    let mut cluster = started("sql", RoleLayout::Combined);
    cluster.run(&["exec", "CREATE TABLE t (n)", "--timeout", "60s"]).assert_ok();
    let insert = ["exec", "INSERT INTO t VALUES (1)"];
    let count = outputs_during_losses("sql", &mut cluster, &insert).len();
    for node in ["1", "2", "3"] {
        let line = ["select", "SELECT sum(n) AS n FROM t", "--via", node, "--timeout", "60s"];
        assert_eq!(cluster.run(&line).assert_ok(), format!("n\n{count}"));
    }
}

#[test]
fn empty_nodes_wait_for_a_quorum_of_the_others() {
    let mut cluster = started("counter", RoleLayout::Combined);
    cluster.incr("hits", 5);
    cluster.kill(2);
    let kept = cluster.folder().join("kept");
    fs::rename(data(&cluster, 2), &kept).unwrap();
    wipe(&mut cluster, 3);
    let [two, mut three] = [2, 3].map(|node| cluster.serve(node, &[]));
    for process in [&two, &three] {
        await_log(process, "waiting to rejoin: it needs a quorum of the other nodes");
    }
    two.signal(Signal::TERM);
    two.wait().assert_ok();
    copy(kept, data(&cluster, 2));
    cluster.start(2);
    three.wait_for_line("node 3 ready");
    assert_eq!(cluster.get_via("hits", 3), 5);
}

#[test]
fn damaged_data_is_kept_and_a_former_life_is_refused() {
    let mut cluster = started("counter", RoleLayout::Combined);
    cluster.incr("hits", 5);
    cluster.kill(3);
    let (data, former) = (data(&cluster, 3), cluster.folder().join("former"));
    copy(&data, &former);
    damage_log(&cluster, 3);
    cluster.start(3);
    assert_eq!(cluster.get_via("hits", 3), 5);
    for name in fs::read_dir(&former).unwrap().map(|entry| entry.unwrap().file_name()) {
        assert!(name == "lock" || data.join("damaged-1").join(&name).exists(), "{name:?}");
    }

    cluster.kill(3);
    copy(&former, &data);
    let intact = cluster.serve(3, &[]).wait();
    assert!(intact.code == Some(78) && intact.stderr.contains("a former life"), "{intact:?}");
    damage_log(&cluster, 3);
    cluster.serve(3, &[]).wait().assert_error(78, &["does not rejoin", "a former life"]);
    assert!(!data.join("damaged-1").exists());
}

#[test]
fn a_wrong_path_or_certificate_displaces_no_node() {
    let cluster = Cluster::started();
    let other = cluster.folder().join("other");
    let mut command = counter_command(["serve", "--node", "3", "--data-dir", path_text(&other)]);
    command.env("PAXOS_REJOIN", "1").env("PAXOS_CLUSTER", cluster.file());
    await_log(&Process::start(command), "node 3 still runs as another process");

    let serve = |folder| {
        let identity = cluster.node_folder(folder);
        let options =
            ["--rejoin", "--data-dir", path_text(&other), "--identity", path_text(&identity)];
        cluster.serve(3, &options).wait()
    };
    serve(2).assert_error(78, &["does not rejoin", "peer/2"]);
    fs::write(other.join("notes.txt"), "").unwrap();
    serve(3).assert_error(78, &["no data directory", "notes.txt"]);
    await_green(&cluster);
}

#[test]
fn the_check_fails_until_enough_replicas_have_the_state() {
    let mut cluster = started("counter", RoleLayout::Separate);
    cluster.kill(5);
    cluster.kill(6);
    wipe(&mut cluster, 1);
    cluster.start(1);
    until("the check names the change", || {
        let check = cluster.run(&["status", "--check"]);
        let is_named = format!("{check:?}").contains("membership is not complete");
        (is_named && check.code != Some(0)).then_some(())
    });
    cluster.start_all();
    await_green(&cluster);
}

#[test]
fn a_promoted_node_rejoins_as_a_voter_once_it_can_write() {
    let mut cluster = Cluster::started();
    let node = cluster.add_member(&["members", "add", "ADDRESS"]);
    fs::write(cluster.node_folder(node).join(NodeSettings::FILE), "rejoin = true").unwrap();
    cluster.start(node);
    await_green(&cluster);
    cluster.run_as_admin(&["members", "promote", "4"]).assert_ok();
    wipe(&mut cluster, node);
    let probe = data(&cluster, node).join(".probe.tmp");
    fs::create_dir_all(&probe).unwrap();
    cluster.serve(node, &[]).wait().assert_error(74, &["nothing was changed"]);
    fs::remove_dir(probe).unwrap();
    cluster.start(node);
    await_green(&cluster);
    cluster.kill(1);
    assert_eq!(cluster.incr("hits", 1), 1, "three of four voters are needed");
}
