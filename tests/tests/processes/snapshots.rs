//! Tests of snapshots with real nodes. The log stays short, a lagging node fetches a snapshot, and
//! a node refuses a damaged one.

use std::fs;
use std::path::PathBuf;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, Load, RoleLayout, until};
use paxos_tests::short_or_full;

const CLIENTS: u64 = 8;

/// A cluster with a snapshot every few hundred commands and small log files.
fn with_frequent_snapshots(layout: RoleLayout) -> Cluster {
    let mut cluster = Cluster::init_with_layout(layout);
    cluster.edit("every_bytes = 33554432", "every_bytes = 20000");
    cluster.set_segment_bytes(65536);
    cluster.start_all();
    cluster
}

/// The files with this ending in a node's data directory or one of its subdirectories.
fn files(cluster: &Cluster, node: u64, inside: &str, ending: &str) -> Vec<PathBuf> {
    let folder = cluster.node_folder(node).join("data").join(inside);
    // The directory does not exist before the first snapshot.
    let Ok(listed) = fs::read_dir(folder) else { return Vec::new() };
    let listed = listed.map(|entry| entry.unwrap().path());
    let mut found: Vec<_> =
        listed.filter(|path| path.to_string_lossy().ends_with(ending)).collect();
    found.sort();
    found
}

fn snapshots(cluster: &Cluster, node: u64) -> Vec<PathBuf> {
    files(cluster, node, "snapshots", ".snap")
}

/// The slot after the newest snapshot of a node. It is read from the file name, because `status`
/// waits for nodes that are down.
fn snapshot_end(cluster: &Cluster, node: u64) -> u64 {
    let Some(newest) = snapshots(cluster, node).pop() else { return 0 };
    let name = newest.file_stem().unwrap().to_str().unwrap().to_owned();
    name.strip_prefix("snapshot-").unwrap().parse().unwrap()
}

/// Waits until a node has created `count` snapshots under load.
fn await_snapshots(cluster: &Cluster, load: &Load, node: u64, count: u64) {
    for _ in 0..count {
        let before = snapshot_end(cluster, node);
        until("the node has created a snapshot", || {
            // The clients pause between their operations unless the test awaits increments.
            load.await_more(1);
            (snapshot_end(cluster, node) > before).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn clus5_d8_d9_a_node_that_missed_trimmed_slots_recovers_from_a_snapshot() {
    recover_from_a_snapshot(with_frequent_snapshots(RoleLayout::Combined));
}

#[test]
#[ignore = "slow"]
fn a_replica_beside_witnesses_recovers_from_a_snapshot() {
    recover_from_a_snapshot(with_frequent_snapshots(RoleLayout::Separate));
}

fn recover_from_a_snapshot(mut cluster: Cluster) {
    let [first, second, away] = cluster.layout().replicas().collect::<Vec<_>>()[..] else {
        panic!()
    };
    let load = Load::start(cluster.client_config(), CLIENTS, "hits");
    load.await_more(100);
    cluster.kill(away);
    await_snapshots(&cluster, &load, first, 4);
    await_snapshots(&cluster, &load, second, 2);
    let missed = snapshot_end(&cluster, first);
    assert!(snapshots(&cluster, away).len() <= 2);
    cluster.start(away);
    let is_newer = || (snapshot_end(&cluster, away) > missed).then_some(());
    until("it has taken a snapshot", is_newer);
    load.await_more(100);
    let acknowledged = load.stop();
    cluster.await_caught_up();
    for node in cluster.layout().nodes() {
        assert_eq!(cluster.get_via("hits", node), acknowledged, "through node {node}");
        let stored = snapshots(&cluster, node).len();
        // A snapshot that a peer has asked for is kept once more.
        let keeps = if cluster.layout().replicas().contains(&node) { 1..=3 } else { 0..=0 };
        assert!(keeps.contains(&stored), "node {node} has {stored} snapshots");
        // This includes witnesses, which get the trim point from the leader.
        let log = || files(&cluster, node, "", ".seg").len();
        until("the log is short", || (log() <= 16).then_some(()));
    }
}

/// The number of bytes of a fetched snapshot that are marked as written.
fn fetched_bytes(cluster: &Cluster, node: u64) -> Option<u64> {
    let marks = fs::read(files(cluster, node, "snapshots", "fetched.marks").pop()?).ok()?;
    Some(u64::from_le_bytes(*marks.get(512..)?.first_chunk()?))
}

#[test]
#[ignore = "slow"]
fn clus4_a_node_that_is_killed_during_a_fetch_continues_it() {
    let mut cluster = Cluster::init();
    cluster.edit("every_bytes = 33554432", "every_bytes = 20000");
    cluster.set_segment_bytes(65536);
    cluster.edit("fetch_bytes_per_second = 67108864", "fetch_bytes_per_second = 8000");
    cluster.start_all();
    cluster.incr("hits", 1);
    cluster.kill(3);
    let fill = ["bench", "--counters", "200", "--name-bytes", "250", "--duration", "2s"];
    // On a busy machine, one run writes too little.
    until("both nodes have taken two snapshots", || {
        cluster.run(&[&fill[..], &["--timeout", "60s"]].concat()).assert_ok();
        [1, 2].iter().all(|node| snapshots(&cluster, *node).len() >= 2).then_some(())
    });
    for node in ["1", "2"] {
        // After this, no newer snapshot replaces the one that node 3 fetches.
        cluster.run_as_admin(&["snapshot", "now", "--node", node]).assert_ok();
    }
    for node in [1, 2] {
        assert_eq!(snapshots(&cluster, node).len(), 2, "node {node} has not trimmed its log");
    }
    cluster.start(3);
    until("some chunks are written", || fetched_bytes(&cluster, 3).filter(|bytes| *bytes >= 4000));
    cluster.kill(3);
    assert!(snapshots(&cluster, 3).is_empty(), "the fetch was over before the node was killed");
    let begun = fetched_bytes(&cluster, 3).unwrap();
    cluster.start(3);
    let log = until("the snapshot is fetched", || {
        let log = cluster.node(3).stderr();
        log.contains("snapshot fetched").then_some(log)
    });
    let line = log.lines().find(|line| line.contains("fetching a snapshot")).unwrap();
    assert!(line.contains(&format!("offset={begun}")), "{line}");
    cluster.await_caught_up();
    assert_eq!(cluster.get_via("hits", 3), 1);
}

#[test]
fn a_stopped_node_does_not_prevent_the_snapshots_of_others() {
    let mut cluster = Cluster::started();
    cluster.kill(1);
    cluster.incr("hits", 1);
    let admin = cluster.folder().join("admin");
    let line = ["snapshot", "now", "--identity", path_text(&admin), "--timeout", "5s"];
    until("the other nodes have saved a snapshot", || {
        let output = cluster.run(&line);
        output.assert_error(75, &["node 1: "]);
        let saved = |node| output.stdout.contains(&format!("node {node}: saved up to slot "));
        (saved(2) && saved(3)).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn proc1_acknowledged_writes_survive_a_kill_of_all_nodes_during_snapshots() {
    let mut cluster = with_frequent_snapshots(RoleLayout::Combined);
    let load = Load::start(cluster.client_config(), CLIENTS, "hits");
    for _ in 0..short_or_full(2, 5) {
        load.await_more(150);
        cluster.kill_all();
        cluster.start_all();
    }
    await_snapshots(&cluster, &load, 1, 2);
    let acknowledged = load.stop();
    cluster.await_caught_up();
    for node in 1..=3 {
        assert_eq!(cluster.get_via("hits", node), acknowledged, "through node {node}");
    }
}

#[test]
fn disk4_a_node_with_a_damaged_or_missing_snapshot_does_not_start() {
    let mut cluster = with_frequent_snapshots(RoleLayout::Combined);
    let load = Load::start(cluster.client_config(), CLIENTS, "hits");
    await_snapshots(&cluster, &load, 3, 3);
    let acknowledged = load.stop();
    cluster.kill(3);
    let newest = snapshots(&cluster, 3).pop().unwrap();
    let mut damaged = fs::read(&newest).unwrap();
    *damaged.last_mut().unwrap() ^= 4;
    fs::write(&newest, &damaged).unwrap();
    let name = newest.file_name().unwrap().to_str().unwrap();
    cluster.serve(3, &[]).wait().assert_error(74, &[name, "checksum is wrong"]);
    assert_eq!(fs::read(&newest).unwrap(), damaged, "the damaged file must not change");
    let away: Vec<_> = snapshots(&cluster, 3)
        .into_iter()
        .map(|path| {
            let bytes = fs::read(&path).unwrap();
            fs::remove_file(&path).unwrap();
            (path, bytes)
        })
        .collect();
    cluster.serve(3, &[]).wait().assert_error(74, &["a snapshot that covers every slot below"]);
    // The older snapshot is enough.
    for (path, bytes) in away.iter().filter(|(path, _)| *path != newest) {
        fs::write(path, bytes).unwrap();
    }
    cluster.start(3);
    cluster.await_caught_up();
    assert_eq!(cluster.get_via("hits", 3), acknowledged);
}

#[test]
#[ignore = "slow"]
fn a_node_reads_trimmed_slots_from_the_disks_of_its_peers() {
    let mut cluster = Cluster::init();
    cluster.edit("every_bytes = 33554432", "every_bytes = 5000");
    cluster.set_segment_bytes(16384);
    for node in [1, 2] {
        let settings = cluster.node_folder(node).join("settings.toml");
        fs::write(settings, "catch_up_bytes = 100_000_000\n").unwrap();
        cluster.start(node);
    }
    let load = Load::start(cluster.client_config(), CLIENTS, "hits");
    let retained = |node| files(&cluster, node, "", "-16384.tmp").len();
    until("segments are retained", || {
        load.await_more(1);
        (retained(1).min(retained(2)) >= 3).then_some(())
    });
    cluster.start(3);
    let acknowledged = load.stop();
    cluster.await_caught_up();
    assert_eq!(cluster.get_via("hits", 3), acknowledged);
    let log = cluster.node(3).stderr();
    assert!(!log.contains("snapshot fetched"), "{log}");
}
