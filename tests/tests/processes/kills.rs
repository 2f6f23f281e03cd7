//! Tests that kill real nodes with SIGKILL under load. The service continues while a quorum runs,
//! and resumes when a quorum is back. Every acknowledged increment counts exactly once.

use paxos_tests::processes::{Cluster, Load, RoleLayout, until};
use paxos_tests::repetitions;
use serde_json::Value;

use crate::database::allows_huge_pages;

const CLIENTS: u64 = 8;
/// Number of increments that prove progress.
const PROGRESS: u64 = 200;

/// Asserts that every node reads the acknowledged count.
#[track_caller]
fn assert_counted_once(cluster: &Cluster, load: Load) {
    let acknowledged = load.stop();
    cluster.await_caught_up();
    for node in cluster.layout().nodes() {
        assert_eq!(cluster.get_via("hits", node), acknowledged, "through node {node}");
    }
}

/// Waits until the leadership history contains the failure of the old leader and the election of
/// `next`, with the duration of each phase.
fn await_history(cluster: &Cluster, next: u64) {
    let parts = [(None, "detect_ms"), (Some(next), "elect_ms"), (Some(next), "ready_ms")];
    until("the history contains the change of leader", || {
        let output = cluster.run(&["leader", "history", "-o", "json"]);
        let history: Value = serde_json::from_str(output.assert_ok()).unwrap();
        let changes = history["changes"].as_array().unwrap();
        assert!(
            changes.iter().all(|change| change["why"].as_str().is_some_and(|why| !why.is_empty()))
        );
        let contains = |(leader, part): (Option<u64>, &str)| {
            let is = |change: &Value| change["leader"].as_u64() == leader && change[part].is_u64();
            changes.iter().any(is)
        };
        parts.into_iter().all(contains).then_some(())
    });
}

fn kill_the_leader_under_load(cluster: &mut Cluster) {
    let load = Load::start(cluster.client_config(), CLIENTS, "hits");
    load.await_more(PROGRESS);
    let killed = cluster.leader();
    cluster.kill(killed);
    load.await_more(PROGRESS);
    let next = until("another node leads", || {
        cluster.status()["leader"].as_u64().filter(|leader| *leader != killed)
    });
    assert_ne!(next, killed);
    await_history(cluster, next);
    let applied_before = cluster.node_status(next)["applied"].as_u64().unwrap();
    cluster.start(killed);
    until("the restarted node has caught up", || {
        let applied = cluster.node_status(killed)["applied"].as_u64()?;
        (applied >= applied_before).then_some(())
    });
    load.await_more(PROGRESS);
    assert_counted_once(cluster, load);
}

#[test]
fn the_service_survives_a_killed_leader_and_the_restarted_node_catches_up() {
    let mut cluster = Cluster::started();
    cluster.restart_with_default_pages(1);
    let inherited = allows_huge_pages(std::process::id());
    assert_eq!(allows_huge_pages(cluster.node(1).id()), inherited, "huge pages without a database");
    kill_the_leader_under_load(&mut cluster);
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_separate_roles_survives_a_killed_leader_and_a_killed_witness() {
    let mut cluster = Cluster::started_with_layout(RoleLayout::Separate);
    cluster.kill(2);
    assert_eq!(cluster.incr("others", 1), 1, "two of three witnesses are a quorum");
    cluster.start(2);
    kill_the_leader_under_load(&mut cluster);
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_the_json_codec_survives_a_killed_leader() {
    let mut cluster = Cluster::init();
    cluster.edit("codec = \"binary\"", "codec = \"json\"");
    cluster.start_all();
    assert_eq!(cluster.incr("größe", 3), 3);
    assert_eq!(cluster.run(&["list"]).assert_ok(), "größe  3");
    kill_the_leader_under_load(&mut cluster);
}

#[test]
fn without_leases_a_quorum_confirms_lease_reads() {
    let mut cluster = Cluster::init_with_options(&["--lease", "none"]);
    cluster.start_all();
    let listed = cluster.run(&["members", "list", "-o", "json"]);
    assert!(listed.assert_ok().contains(r#""lease_ms":0"#), "{listed:?}");
    let read = |cluster: &Cluster| {
        let line = ["get", "hits", "--read", "lease", "-o", "json", "--timeout", "60s"];
        let read: Value = serde_json::from_str(cluster.run(&line).assert_ok()).unwrap();
        assert_eq!(read["read"], "linearizable");
        read["value"].as_u64()
    };
    cluster.incr("hits", 1);
    assert_eq!(read(&cluster), Some(1));
    let leader = cluster.leader();
    cluster.kill(leader);
    assert_eq!(read(&cluster), Some(1));
    assert_eq!(cluster.incr("hits", 1), 2);
    assert_eq!(read(&cluster), Some(2));
    // Without a lease, no read is served without a quorum.
    let left = (1..=3).find(|node| *node != leader).unwrap();
    cluster.kill(left);
    let output = cluster.run(&["get", "hits", "--read", "lease", "--timeout", "5s"]);
    output.assert_error(69, &["reached 1 of 3, need 2"]);
}

#[test]
fn without_a_quorum_commands_fail_within_their_timeout() {
    let mut cluster = Cluster::started();
    assert_eq!(cluster.incr("hits", 1), 1);
    cluster.kill(1);
    cluster.kill(2);
    let third = cluster.address(3).to_owned();
    for line in [&["get", "hits"][..], &["incr", "hits"], &["get", "hits", "--via", &third]] {
        let line = [line, &["--timeout", "4s"]].concat();
        cluster.run(&line).assert_error(69, &["reached 1 of 3, need 2"]);
    }
    cluster.start(1);
    assert_eq!(cluster.get_via("hits", 3), 1, "failed increments do not count");
    assert_eq!(cluster.incr("hits", 1), 2);
}

#[test]
fn proc1_acknowledged_writes_survive_a_kill_of_all_nodes() {
    for layout in repetitions(RoleLayout::ALL) {
        let mut cluster = Cluster::started_with_layout(layout);
        let load = Load::start(cluster.client_config(), CLIENTS, "hits");
        for _ in 0..3 {
            load.await_more(PROGRESS);
            cluster.kill_all();
            cluster.start_all();
        }
        load.await_more(PROGRESS);
        assert_counted_once(&cluster, load);
    }
}

#[test]
fn a_watch_continues_when_its_node_fails() {
    let mut cluster = Cluster::started();
    let mut watch = cluster.spawn(&["watch", "hits", "--count", "4"]);
    assert_eq!(watch.next_line().as_deref(), Some("0"));
    // Kill each node in turn. One of them serves the watch.
    for node in 1..=3u64 {
        cluster.kill(node);
        assert_eq!(cluster.incr("hits", 1), node);
        assert_eq!(watch.next_line(), Some(node.to_string()), "without node {node}");
        cluster.start(node);
    }
    let output = watch.wait();
    assert_eq!((output.code, output.stdout.as_str()), (Some(0), "0\n1\n2\n3\n"));
}

#[test]
#[ignore = "slow"]
fn a_shutdown_of_the_leader_exits_with_0_and_the_others_continue() {
    let mut cluster = Cluster::started();
    let load = Load::start(cluster.client_config(), 2, "hits");
    load.await_more(PROGRESS);
    let leader = cluster.leader();
    let node = cluster.take(leader);
    node.signal(rustix::process::Signal::INT);
    assert_eq!(node.wait().code, Some(0));
    load.await_more(PROGRESS);
    cluster.start(leader);
    assert_counted_once(&cluster, load);
}
