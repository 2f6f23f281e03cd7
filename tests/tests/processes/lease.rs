//! `lease show` and `lease set`.

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, RoleLayout, until};
use paxos_tests::repetitions;
use rustix::process::Signal;
use serde_json::{Value, json};

#[track_caller]
fn result(cluster: &Cluster, line: &[&str]) -> Value {
    cluster.run_as_admin(&[line, &["-o", "json"]].concat()).assert_ok().parse().unwrap()
}

fn read_level(cluster: &Cluster) -> Value {
    result(cluster, &["get", "hits", "--read", "lease"])["read"].take()
}

#[test]
fn a_fixed_lease_survives_snapshots_and_a_restart_of_all_nodes() {
    for layout in repetitions(RoleLayout::ALL) {
        let mut cluster = Cluster::started_with_layout(layout);
        let fixed =
            json!({"v": 1, "lease_ms": 240, "initial_ms": 100, "fixed": true, "can_change": true});
        assert_eq!(result(&cluster, &["lease", "set", "240ms"]), fixed);
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
        cluster.kill_all();
        cluster.start_all();
        assert_eq!(result(&cluster, &["lease", "show"]), fixed);
        assert_eq!(result(&cluster, &["members", "list"])["lease_ms"], 240);
        until("the acceptors grant the lease", || (read_level(&cluster) == "lease").then_some(()));
        assert_eq!(result(&cluster, &["lease", "set", "auto"])["fixed"], false);
    }
}

#[test]
fn leases_are_disabled_during_a_failover_and_stay_so_after_a_restore() {
    let mut cluster = Cluster::started();
    cluster.run(&["lease", "set", "none", "--timeout", "60s"]).assert_error(77, &["--identity"]);
    cluster.run_as_admin(&["lease", "set", "11s"]).assert_error(64, &["from 20ms to 10s"]);
    cluster.run_as_admin(&["lease", "set", "soon"]).assert_error(64, &["or none, or auto"]);

    let leader = cluster.leader();
    cluster.node(leader).signal(Signal::STOP);
    assert_eq!(cluster.run_as_admin(&["lease", "set", "none"]).assert_ok(), "none, fixed");
    cluster.node(leader).signal(Signal::CONT);
    until("the last lease expires", || (read_level(&cluster) == "linearizable").then_some(()));

    let backup = cluster.folder().join("backup");
    cluster.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    cluster.kill_all();
    let mut restored = Cluster::restore(&backup);
    restored.start_all();
    assert_eq!(result(&restored, &["lease", "show"])["lease_ms"], 0);
    restored.run_as_admin(&["lease", "set", "200ms"]).assert_ok();
    until("there are leases again", || (read_level(&restored) == "lease").then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_restarted_node_fails_the_check_until_it_has_outwaited_a_long_lease() {
    let mut cluster = Cluster::started();
    cluster.run_as_admin(&["lease", "set", "10s"]).assert_ok();
    let leader = cluster.leader();
    let [one, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    // The first restart may come before the acceptor has stored the length.
    until("a node restarts with the long lease", || {
        cluster.kill(one);
        cluster.start(one);
        cluster.node_status(one)["elects_after_ms"].as_u64()
    });
    let check = cluster.run(&["status", "--check"]);
    let is_silent = check.stdout.contains(&format!("node {one} has just started"));
    assert!(is_silent && check.code == Some(1), "{check:?}");
    let doctor = cluster.run(&["doctor"]);
    assert!(doctor.stdout.contains("has just started") && doctor.code == Some(1), "{doctor:?}");
    assert_eq!(cluster.node_status(other)["elects_after_ms"], Value::Null);
    until("the check passes", || cluster.run(&["status", "--check"]).ok());
}
