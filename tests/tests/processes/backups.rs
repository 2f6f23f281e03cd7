//! Tests of snapshots on demand, backups of running clusters, and clusters that are restored from
//! one.

use std::fs;
use std::path::Path;

use counter::{Answer, CounterService, Query};
use paxos_actors::config::ClusterFile;
use paxos_actors::internal::Snapshots;
use paxos_core::StateMachine;
use paxos_core::internal::Replica;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, Load, run};
use paxos_tests::short_or_full;
use rustix::process::Signal;
use serde_json::Value;

/// The value of a counter in a backup, read without a cluster.
fn value_in_backup(cluster: &Cluster, backup: &Path, counter: &str) -> u64 {
    value_in_snapshot(&cluster.file(), &backup.join("state.snap"), counter)
}

pub fn value_in_snapshot(cluster_file: &Path, snapshot: &Path, counter: &str) -> u64 {
    let file = ClusterFile::load(cluster_file).unwrap();
    let bytes = fs::read(snapshot).unwrap();
    let (_, state) = Snapshots::state_of(file.cluster, bytes).unwrap();
    let replica = Replica::<CounterService>::restore(&state).unwrap();
    match replica.machine().query(Query::Get { name: counter.to_owned() }) {
        Answer::Value(value) => value,
        Answer::Page(page) => panic!("{page:?} is not a value"),
    }
}

/// The content of `backup.json`.
fn description(backup: &Path) -> Value {
    serde_json::from_slice(&fs::read(backup.join("backup.json")).unwrap()).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_backup_without_a_quorum_needs_an_option_and_is_marked_as_incomplete() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 1);
    cluster.await_caught_up();
    // After a kill, a node without a quorum may know only what its snapshot contains.
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    cluster.kill(3);
    cluster.incr("hits", 1);
    // Only the node with the old state is running.
    for node in [1, 2] {
        cluster.node(node).signal(Signal::STOP);
    }
    cluster.start(3);
    let [refused, partial, complete] =
        ["refused", "partial", "complete"].map(|name| cluster.folder().join(name));
    let line = ["backup", path_text(&refused), "--identity"];
    let admin = cluster.folder().join("admin");
    let output = cluster.run(&[&line[..], &[path_text(&admin), "--timeout", "1s"]].concat());
    output.assert_error(69, &["no quorum", "nothing was copied", "--without-quorum"]);
    assert!(!refused.exists());

    let copied = cluster.run_as_admin(&["backup", path_text(&partial), "--without-quorum"]);
    assert!(copied.assert_ok().contains("acknowledged after slot"), "{copied:?}");
    assert_eq!(description(&partial)["complete"], false);
    assert_eq!(value_in_backup(&cluster, &partial, "hits"), 1);
    let new = cluster.folder().join("new");
    let line = ["restore", path_text(&partial), "--nodes", "127.0.0.1:9", "--dir", path_text(&new)];
    let restored = run(line);
    restored.assert_ok();
    assert!(restored.stderr.contains("may be missing"), "{restored:?}");

    for node in [1, 2] {
        cluster.node(node).signal(Signal::CONT);
    }
    let copied = cluster.run_as_admin(&["backup", path_text(&complete), "-o", "json"]);
    let copied: Value = serde_json::from_str(copied.assert_ok()).unwrap();
    assert_eq!(copied["complete"], true);
    assert_eq!(description(&complete)["complete"], true);
    assert_eq!(value_in_backup(&cluster, &complete, "hits"), 2);
}

#[test]
#[ignore = "slow"]
fn a_backup_is_taken_from_an_up_to_date_node() {
    let mut cluster = Cluster::init();
    cluster.edit("every_bytes = 33554432", "every_bytes = 20000");
    cluster.set_segment_bytes(65536);
    cluster.edit("fetch_bytes_per_second = 67108864", "fetch_bytes_per_second = 500");
    cluster.start_all();
    let leader = cluster.leader();
    let lagging = (1..=3).find(|node| *node != leader).unwrap();
    cluster.kill(lagging);
    // At this rate, fetching the snapshot of this data takes minutes.
    let fill = ["bench", "--counters", "200", "--name-bytes", "250", "--duration", "2s"];
    cluster.run(&[&fill[..], &["--timeout", "60s"]].concat()).assert_ok();
    cluster.incr("hits", 7);
    cluster.start(lagging);
    let backup = cluster.folder().join("backup");
    cluster.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    assert_eq!(value_in_backup(&cluster, &backup, "hits"), 7);
    let applied = cluster.node_status(lagging)["applied"].as_u64().unwrap();
    assert!(applied < description(&backup)["slot"].as_u64().unwrap(), "the node does not lag");
}

/// The fault of a node during a backup.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Suspend,
}

#[test]
fn every_backup_contains_all_earlier_acknowledged_writes_despite_faults() {
    let mut cluster = Cluster::started();
    let load = Load::start(cluster.client_config(), 4, "hits");
    let mut last = None;
    for round in 0..short_or_full(2, 6) {
        let fault = if round % 2 == 0 { Fault::Kill } else { Fault::Suspend };
        // First the leader, then each node in turn.
        let victim = if round < 2 { cluster.leader() } else { round % 3 + 1 };
        load.await_more(20);
        match fault {
            Fault::Kill => cluster.kill(victim),
            Fault::Suspend => cluster.node(victim).signal(Signal::STOP),
        }
        load.await_more(20);
        let backup = cluster.folder().join(format!("backup-{round}"));
        let admin = cluster.folder().join("admin");
        let acknowledged = load.acknowledged();
        let identity = ["--identity", path_text(&admin), "--timeout", "20s"];
        let command = cluster.spawn(&[&["backup", path_text(&backup)][..], &identity].concat());
        // The node returns with its old state while the backup is taken.
        match fault {
            Fault::Kill => cluster.start(victim),
            Fault::Suspend => cluster.node(victim).signal(Signal::CONT),
        }
        command.wait().assert_ok();
        let value = value_in_backup(&cluster, &backup, "hits");
        assert!(value >= acknowledged, "{round}: the backup has {value} of {acknowledged}");
        last = Some((backup, value));
    }
    let acknowledged = load.stop();
    let (backup, value) = last.unwrap();
    assert!(value <= acknowledged);
    cluster.kill_all();
    let mut restored = Cluster::restore(&backup);
    restored.start_all();
    assert_eq!(restored.get_via("hits", 1), value);
}

#[test]
#[ignore = "slow"]
fn clus10_a_backup_of_a_running_cluster_starts_a_new_cluster() {
    let old = Cluster::started();
    old.incr("before", 7);
    let load = Load::start(old.client_config(), 4, "hits");
    load.await_more(50);
    let backup = old.folder().join("backup");
    let acknowledged = load.acknowledged();
    old.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    load.await_more(50);
    let end = load.stop();
    old.run_as_admin(&["backup", path_text(&backup)]).assert_error(64, &["exists already"]);

    let mut new = Cluster::restore(&backup);
    let id = |cluster: &Cluster| {
        let text = fs::read_to_string(cluster.file()).unwrap();
        text.lines().find(|line| line.starts_with("cluster = ")).unwrap().to_owned()
    };
    assert_ne!(id(&old), id(&new), "the cluster id must differ");
    new.start_all();
    assert_eq!(new.get_via("before", 1), 7);
    let restored = new.get_via("hits", 2);
    assert!((acknowledged..=end).contains(&restored), "{acknowledged} <= {restored} <= {end}");
    assert_eq!(new.incr("hits", 1), restored + 1);
    // A node that lost the snapshot must not start from the first slot. A new node can still join.
    new.kill(3);
    fs::remove_dir_all(new.node_folder(3).join("data/snapshots")).unwrap();
    let refused = new.run(&["serve", "--node", "3"]);
    refused.assert_error(74, &["a snapshot that covers every slot below"]);
    let node = new.add_member(&["members", "replace", "3", "ADDRESS"]);
    new.start(node);
    assert_eq!(new.get_via("hits", node), restored + 1);
    // The old cluster is unaffected, and its certificates are not valid in the new one.
    assert_eq!(old.incr("hits", 1), end + 1);
    let foreign = old.folder().join("client");
    let output = new.run(&["get", "hits", "--identity", path_text(&foreign)]);
    output.assert_error(77, &["certificate"]);
}

#[test]
fn a_restore_does_not_replace_a_running_cluster_or_existing_files() {
    let cluster = Cluster::started();
    cluster.incr("hits", 1);
    let backup = cluster.folder().join("backup");
    cluster.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    let (backup, elsewhere) = (path_text(&backup), cluster.folder().join("new"));
    let restore = |nodes: &str, dir: &str| run(["restore", backup, "--nodes", nodes, "--dir", dir]);
    let live = restore(cluster.address(2), path_text(&elsewhere));
    live.assert_error(78, &["a process already answers at", cluster.address(2)]);
    assert!(!elsewhere.exists());
    let there = restore("127.0.0.1:9", path_text(cluster.folder()));
    there.assert_error(78, &["exists already"]);
    let state = cluster.folder().join("backup/state.snap");
    let mut bytes = fs::read(&state).unwrap();
    bytes[40] ^= 1;
    fs::write(&state, bytes).unwrap();
    let damaged = restore("127.0.0.1:9", path_text(&elsewhere));
    damaged.assert_error(74, &["state.snap is damaged: its checksum is wrong"]);
    assert!(!elsewhere.exists());
}

#[test]
fn an_admin_can_create_list_and_verify_snapshots() {
    let cluster = Cluster::started();
    cluster.incr("hits", 3);
    cluster.run(&["snapshot", "list", "--node", "1"]).assert_ok();
    cluster.run(&["snapshot", "now"]).assert_error(77, &["client/client is not an admin"]);
    let denied = cluster.folder().join("denied");
    cluster.run(&["backup", path_text(&denied)]).assert_error(77, &["is not an admin"]);
    assert!(!denied.exists());
    let made = cluster.run_as_admin(&["snapshot", "now", "-o", "json"]);
    let made: serde_json::Value = serde_json::from_str(made.assert_ok()).unwrap();
    assert_eq!(made["nodes"].as_array().unwrap().len(), 3);
    for node in ["1", "2", "3"] {
        let listed = cluster.run(&["snapshot", "verify", "--node", node, "-o", "json"]);
        let listed: serde_json::Value = serde_json::from_str(listed.assert_ok()).unwrap();
        assert_eq!(listed["snapshots"].as_array().unwrap().len(), 1, "{listed}");
    }
    let file = cluster.file();
    run_app("chat", ["snapshot", "verify", "--node", "1", "--cluster", path_text(&file)])
        .assert_error(78, &["counter"]);
    cluster
        .run_as_admin(&["snapshot", "now", "--node", "9"])
        .assert_error(78, &["names no node 9"]);
    // Without new commands, a second snapshot is not needed and the command succeeds immediately.
    cluster.run_as_admin(&["snapshot", "now", "--node", "2"]).assert_ok();
    let folder = cluster.node_folder(2).join("data/snapshots");
    let file = fs::read_dir(folder).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let verified = cluster.run(&["snapshot", "verify", "--node", "2"]);
    verified.assert_error(74, &[path_text(&file), "its checksum is wrong"]);
}
