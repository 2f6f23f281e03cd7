//! Nodes with their state in a database.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use disk_kv::{Store, StoreConfig};
use paxos_actors::config::NodeSettings;
use paxos_actors::database::DatabaseError;
use paxos_actors::node::Failure;
use paxos_actors::{DiskStateMachine, Node, NodeHandle, NodeId, OnDisk};
use paxos_test_stores::disk_counters::{
    DatabaseFaults, DiskCounters, FIRST_NUMBER, NO_MARK, TIMER,
};
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::send;

const PROGRAM: &str = "disk-counter";

/// A cluster that trims its log after a few commands, also after an export for a slow node.
fn cluster(command: &[&str]) -> Cluster {
    let cluster = Cluster::with_http(PROGRAM, command);
    cluster.edit("every_bytes = 33554432", "every_bytes = 500");
    for node in 1..=3 {
        let settings = cluster.node_folder(node).join(NodeSettings::FILE);
        fs::write(settings, "catch_up_bytes = 500\n").unwrap();
    }
    cluster
}

fn started() -> Cluster {
    let mut cluster = cluster(&["init"]);
    cluster.start_all();
    cluster
}

fn incr(cluster: &Cluster, key: &str, name: &str) -> Value {
    let command = json!({"Incr": {"name": name, "by": 1}}).to_string();
    send(cluster.http_address(2), "POST /v1/command", key, &command).body["reply"]["Ok"].take()
}

fn incr_often(cluster: &Cluster, keys: std::ops::Range<u32>) {
    keys.for_each(|key| drop(incr(cluster, &key.to_string(), "hits")));
}

/// The value in the database of this node. For another kind of read, it may ask the leader.
fn value_at(cluster: &Cluster, node: u64, name: &str) -> Value {
    let (address, query) = (cluster.http_address(node), json!({"Get": {"name": name}}).to_string());
    send(address, "POST /v1/query?read=stale", "", &query).body["answer"]["Value"].take()
}

fn await_hits(cluster: &Cluster, node: u64, hits: u64) {
    until("the node has the value", || (value_at(cluster, node, "hits") == hits).then_some(()));
}

fn database(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.node_folder(node).join("data/database")
}

/// Sets a counter in the database of a stopped node.
fn edit(cluster: &Cluster, node: u64, name: &str, value: &str) {
    let (mut store, mark) = Store::open(&StoreConfig::default(), &database(cluster, node)).unwrap();
    store.set(name, Some(value)).unwrap();
    store.commit(&mark.unwrap()).unwrap();
}

async fn spawn(cluster: &Cluster, faults: DatabaseFaults) -> NodeHandle {
    let node =
        Node::<OnDisk<DiskCounters>>::builder(cluster.file(), NodeId(1)).allow_volatile_data();
    node.database(faults).spawn().await.unwrap()
}

/// Whether a process may use transparent huge pages; `None` if the system does not report it.
pub fn allows_huge_pages(process: u32) -> Option<bool> {
    if !paxos_tests::USES_LINUX {
        return None;
    }
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix("THP_enabled:")?.trim() == "1"))
}

#[test]
fn commands_keys_and_timers_survive_a_kill_of_all_nodes() {
    let mut cluster = started();
    cluster.restart_with_default_pages(1);
    let disabled = allows_huge_pages(std::process::id()).map(|_| false);
    assert_eq!(allows_huge_pages(cluster.node(1).id()), disabled, "huge pages with a database");
    incr_often(&cluster, 0..40);
    assert_eq!(incr(&cluster, "timer", TIMER), 1);
    cluster.kill_all();
    cluster.start_all();
    assert_eq!((incr(&cluster, "0", "hits"), incr(&cluster, "39", "hits")), (json!(1), json!(40)));
    (1..=3).for_each(|node| await_hits(&cluster, node, 40));
    until("the timer has run", || (value_at(&cluster, 1, TIMER) == 0).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_lagging_node_and_a_new_one_import_an_export() {
    let mut cluster = started();
    incr_often(&cluster, 0..5);
    cluster.await_caught_up();
    cluster.kill(3);
    incr_often(&cluster, 5..60);
    // A node trims only slots that it has applied.
    (1..=2).for_each(|node| await_hits(&cluster, node, 60));
    cluster.start(3);
    await_hits(&cluster, 3, 60);
    until("the import is logged", || cluster.node(3).stderr().contains("importing").then_some(()));
    cluster.kill(3);
    cluster.start(3);
    await_hits(&cluster, 3, 60);

    let new = cluster.add_member(&["members", "add", "ADDRESS"]);
    cluster.start(new);
    let new = new.to_string();
    let query = ["query", r#"{"Get":{"name":"hits"}}"#, "--via", &new, "--read", "stale"];
    until("the new node has the value", || {
        cluster.run(&query).stdout.contains(":60}").then_some(())
    });
    until("the new node is a voter", || cluster.run_as_admin(&["members", "promote", &new]).ok());
    cluster.run_as_admin(&["members", "remove", "1"]).assert_ok();
    assert_eq!(incr(&cluster, "60", "hits"), 61);
}

#[test]
fn a_new_voter_imports_once_although_its_snapshot_makes_it_restart() {
    let mut cluster = started();
    let new = cluster.add_member(&["members", "add", "ADDRESS", "--role", "voter"]);
    incr_often(&cluster, 0..60);
    (1..=3).for_each(|node| await_hits(&cluster, node, 60));
    cluster.start(new);
    until("the node restarts", || cluster.node(new).stderr().contains("restarting").then_some(()));
    let via = new.to_string();
    let query = ["query", r#"{"Get":{"name":"hits"}}"#, "--via", &via, "--read", "stale"];
    until("the node has the value", || cluster.run(&query).stdout.contains(":60}").then_some(()));
    let log = cluster.node(new).stderr();
    assert!(log.contains("importing a snapshot"), "{log}");
    assert!(!log.contains("importing this node's export"), "{log}");
}

#[test]
fn a_start_uses_the_import_of_the_last_run_only_if_it_is_complete_and_intact() {
    // With the default intervals, the export is the last commit.
    let mut cluster = Cluster::with_http(PROGRAM, &["init"]);
    cluster.start_all();
    incr_often(&cluster, 0..3);
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    let data = cluster.node_folder(1).join("data");
    let export = fs::read_dir(data.join("snapshots")).unwrap().next().unwrap().unwrap();
    let name = export.file_name().into_string().unwrap();
    let end: u64 = name.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap();

    for (suffix, is_damaged, expected) in [
        ("", false, "importing this node's export"),
        ("-complete", false, "continuing with the import"),
        ("-complete", true, "importing this node's export"),
    ] {
        cluster.kill(1);
        let import = data.join(format!("database.tmp-{end}{suffix}"));
        fs::rename(database(&cluster, 1), &import).unwrap();
        if is_damaged {
            fs::write(import.join("store.redb"), [7; 9000]).unwrap();
        }
        cluster.start(1);
        await_hits(&cluster, 1, 3);
        until(expected, || cluster.node(1).stderr().contains(expected).then_some(()));
        assert!(!import.exists());
    }
}

#[test]
fn a_backup_restores_the_database_and_calls_the_hook() {
    let old = started();
    incr_often(&old, 0..30);
    let backup = old.folder().join("backup");
    old.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    old.run_as_admin(&["snapshot", "now"]).assert_ok();
    assert!(old.run(&["snapshot", "verify", "--node", "1"]).assert_ok().contains(".snap"));
    let into = old.folder().join("memory");
    let line = ["restore", path_text(&backup), "--nodes", "127.0.0.1:1", "--dir", path_text(&into)];
    assert!(run_app("counter", line).code != Some(0) && !into.exists());

    let mut new = cluster(&["restore", path_text(&backup)]);
    new.start_all();
    assert_eq!(incr(&new, "new", "hits"), 31);
    let first = value_at(&new, 1, FIRST_NUMBER);
    assert!(first.as_u64() > Some(1 << 50) && first == value_at(&new, 3, FIRST_NUMBER), "{first}");
}

#[test]
#[ignore = "slow"]
fn a_wrong_database_is_refused_and_one_that_is_ahead_is_used() {
    let (mut cluster, mut other) = (started(), started());
    incr_often(&other, 0..20);
    // A follower may lag, and a database belongs to no cluster before its first commit.
    await_hits(&other, 2, 20);
    other.kill_all();
    let old = cluster.folder().join("old");
    incr_often(&cluster, 0..20);
    cluster.kill(1);
    copy(database(&cluster, 1), old.clone());
    cluster.start(1);
    incr_often(&cluster, 20..25);
    let after_old = cluster.node_status(2)["applied"].as_u64();
    incr_often(&cluster, 25..80);
    // A node that has just imported an export may be killed before it trims its log.
    until("the log begins after the old database", || {
        cluster.await_caught_up();
        cluster.kill(1);
        let verified = cluster.run(&["log", "verify", "--node", "1", "-o", "json"]);
        let log: Value = serde_json::from_str(verified.assert_ok().lines().last()?).unwrap();
        if log["trimmed"].as_u64() > after_old {
            return Some(());
        }
        cluster.start(1);
        None
    });
    // With an export, the node would repair its database by itself.
    fs::remove_dir_all(cluster.node_folder(1).join("data/snapshots")).ok();
    let refusal = |words| cluster.serve(1, &[]).wait().assert_error(74, &[words]);

    copy(old, database(&cluster, 1));
    refusal("missing or too old");
    copy(database(&other, 2), database(&cluster, 1));
    refusal("belongs to another cluster");
    fs::write(database(&cluster, 1).join("store.redb"), [7; 9000]).unwrap();
    refusal("move that folder away");
    fs::remove_dir_all(database(&cluster, 1)).unwrap();
    refusal("missing or too old");
    assert!(!database(&cluster, 1).exists(), "a refusal leaves no empty database");
    symlink(database(&other, 2), database(&cluster, 1)).unwrap();
    refusal("is a link");

    incr_often(&cluster, 80..100);
    await_hits(&cluster, 3, 100);
    cluster.kill(3);
    copy(database(&cluster, 3), database(&cluster, 1));
    cluster.start(1);
    await_hits(&cluster, 1, 100);
}

#[test]
fn a_damaged_value_stops_its_node_before_a_client_or_a_peer_gets_it() {
    let mut cluster = started();
    let command = json!({"Set": {"name": "rare", "value": 987_654_321}}).to_string();
    send(cluster.http_address(2), "POST /v1/command", "set", &command);
    incr_often(&cluster, 0..40);
    cluster.await_caught_up();
    cluster.kill(1);
    let file = database(&cluster, 1).join("store.redb");
    let mut bytes = fs::read(&file).unwrap();
    while let Some(at) = bytes.windows(9).position(|it| it == b"987654321") {
        bytes[at] = b'1';
    }
    fs::write(file, bytes).unwrap();

    let node = cluster.serve(1, &[]);
    let query = ["query", r#"{"Get":{"name":"rare"}}"#, "--via", "1", "--read", "stale"];
    until("the node reports the damage", || {
        assert!(!cluster.run(&query).stdout.contains("187654321"));
        node.stderr().contains("is damaged").then_some(())
    });
    node.wait().assert_error(74, &["the entry \"rare\" is damaged"]);
}

#[test]
fn snapshot_now_finds_a_change_after_the_last_export() {
    let mut cluster = started();
    incr_often(&cluster, 0..3);
    cluster.transfer_leadership(1);
    cluster.await_caught_up();
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    cluster.kill(3);
    edit(&cluster, 3, "hits", "7");
    cluster.start(3);
    until("the alarm is raised", || {
        cluster.run_as_admin(&["snapshot", "now"]);
        cluster.run(&["status"]).stdout.contains("the states of node").then_some(())
    });
}

#[test]
fn data_without_a_mark_does_not_get_its_commands_twice() {
    let mut cluster = Cluster::with_http(PROGRAM, &["init"]);
    cluster.start_all();
    incr_often(&cluster, 0..3);
    cluster.kill(1);
    let (mut store, _) = Store::open(&StoreConfig::default(), &database(&cluster, 1)).unwrap();
    store.set("hits", Some("3")).unwrap();
    store.commit(NO_MARK).unwrap();
    drop(store);
    cluster.start(1);
    incr_often(&cluster, 3..4);
    await_hits(&cluster, 1, 4);
    cluster.await_caught_up();
    assert_eq!(value_at(&cluster, 1, "hits"), 4);
}

#[tokio::test]
async fn an_io_error_stops_only_its_node_and_no_client_sees_it() {
    let mut cluster = cluster(&["init"]);
    let faults = DatabaseFaults::default();
    let node = spawn(&cluster, faults.clone()).await;
    cluster.start(2);
    cluster.start(3);
    incr_often(&cluster, 0..3);
    cluster.transfer_leadership(1);
    faults.fails.store(true, Ordering::Relaxed);
    assert_eq!(incr(&cluster, "3", "hits"), 4);
    let failure = node.failed().await;
    assert_matches!(*failure, Failure::Database(DatabaseError::Io { .. }), "{failure}");
    node.stop().await;
    cluster.start(1);
    await_hits(&cluster, 1, 4);
}

#[tokio::test]
async fn a_database_that_differs_raises_an_alarm() {
    let mut cluster = cluster(&["init"]);
    let node =
        spawn(&cluster, DatabaseFaults { has_extra_entry: true, ..Default::default() }).await;
    cluster.start(2);
    cluster.start(3);
    // Without any request for a snapshot, the nodes compare their states as the log grows.
    let (name, mut keys) = ("x".repeat(100_000), 0..);
    until("the alarm is raised", || {
        incr(&cluster, &keys.next()?.to_string(), &name);
        cluster.run(&["status"]).stdout.contains("the states of node").then_some(())
    });
    node.stop().await;
}
