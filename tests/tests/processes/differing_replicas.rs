//! A node with an edited program stops serving, until a state is kept.

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::CORRECTED;
use paxos_tests::processes::{FailingCluster, Load, until};

use crate::backup_follow::{folder, follow, stop};
use crate::http_client::text_of;

/// The program that takes 1 from each increment.
const FEE: &str = "fee";

/// Two correct nodes, and node 3 as a follower with the edit. No command has run.
fn with_odd_follower(store: &str) -> FailingCluster {
    let mut nodes = FailingCluster::create(store, &["init"]);
    nodes.start(1, CORRECTED, &[]);
    nodes.start(2, CORRECTED, &[]);
    nodes.cluster.leader();
    nodes.start(3, FEE, &[]);
    nodes
}

fn await_stop(nodes: &FailingCluster, node: u64) {
    nodes.node(node).await_log("It has stopped serving");
    let probe = |path| text_of(nodes.cluster.http_address(node), path);
    assert!(probe("/readyz").contains("replicas keep NODE"));
    assert!(!probe("/livez").contains("replicas keep NODE"));
}

/// The odd follower stops under load, and gets the state of the others with the correct program.
fn replace_an_odd_state(store: &str) {
    let mut nodes = with_odd_follower(store);
    let load = Load::start(nodes.cluster.client_config_via(1), 2, "hits");
    load.await_more(5);
    await_stop(&nodes, 3);
    let acknowledged = load.stop();
    let keep = |nodes: &FailingCluster| nodes.cluster.run_as_admin(&["replicas", "keep", "1"]);
    assert!(keep(&nodes).assert_ok().contains("node 3 has the state of node 1, and serves"));
    assert_eq!(nodes.value_at(3, "hits"), acknowledged);
    nodes.start(3, CORRECTED, &[]);

    nodes.await_serving();
    assert_eq!(nodes.value_at(3, "hits"), acknowledged);
    until("no finding is left", || nodes.cluster.run(&["status", "--check"]).ok());
    assert_eq!([1, 2, 3].map(|node| nodes.node(node).exits()), [0; 3]);
    assert!([1, 2].iter().all(|node| !nodes.node(*node).log().contains("stopped serving")));
}

#[test]
fn an_odd_state_is_replaced_in_memory() {
    replace_an_odd_state("memory");
}

#[test]
#[ignore = "slow"]
fn an_odd_state_is_replaced_with_keys() {
    replace_an_odd_state("keys");
}

#[test]
#[ignore = "slow"]
fn an_odd_state_is_replaced_with_sqlite() {
    replace_an_odd_state("sqlite");
}

#[test]
#[ignore = "slow"]
fn operators_are_told_of_a_difference_and_can_keep_the_odd_state() {
    let nodes = with_odd_follower("memory");
    let cluster = &nodes.cluster;
    let follower = follow(cluster, &[]);
    nodes.counter(&["incr", "ada", "--by", "100"]).assert_ok();
    await_stop(&nodes, 3);
    let status = cluster.run(&["status", "--check"]);
    assert!(status.code == Some(1) && status.stdout.contains("node 3: its state after slot"));
    let query = r#"{"Get":{"name":"ada"}}"#;
    let via = ["query", query, "--via", cluster.address(3), "--timeout", "1s"];
    cluster.run(&via).assert_error(75, &["It has stopped serving"]);

    let back_up = |name: &str, options: &[&str]| {
        let folder = cluster.folder().join(name);
        let output = cluster.run_as_admin(&[&["backup", path_text(&folder)], options].concat());
        output.assert_ok();
        output.stderr
    };
    until("its peers know of the stop", || {
        let name = format!("backup-{}", cluster.folder().read_dir().unwrap().count());
        let warning = back_up(&name, &["--quiet"]);
        assert!(!warning.contains("This copy has the state of node 3"), "{warning}");
        warning.contains("have not prevailed: 3.").then_some(())
    });
    assert!(back_up("odd", &["--node", "3"]).contains("This copy has the state of node 3"));

    let keep = |line: &[&str]| cluster.run_as_admin(&[&["replicas", "keep"], line].concat());
    cluster.run(&["replicas", "keep", "1"]).assert_error(77, &["--identity"]);
    keep(&["3"]).assert_error(1, &["clients use the state of nodes 1, 2", "--force"]);
    assert_eq!(nodes.value_at(1, "ada"), 100);
    keep(&["3", "--force"]).assert_ok();
    assert_eq!([1, 2, 3].map(|node| nodes.value_at(node, "ada")), [99; 3]);

    // A replay of the whole log with the correct program would give 100.
    let backup = folder(cluster);
    until("the continuous backup has the kept state", || {
        let line = ["restore", path_text(&backup), "--allow-differences"];
        let mut restored = FailingCluster::create("memory", &line);
        restored.start_all(CORRECTED);
        (restored.value_at(1, "ada") == 99).then_some(())
    });
    stop(cluster, follower);
}

#[test]
#[ignore = "slow"]
fn a_corrected_program_after_a_drop_serves_throughout_its_rolling_restart() {
    let mut nodes = FailingCluster::started("memory");
    nodes.counter(&["incr", "panic"]).assert_error(1, &["the cluster has dropped it"]);
    nodes.await_serving();
    let load = Load::start(nodes.cluster.client_config(), 2, "hits");
    for node in 1..=3 {
        nodes.start(node, CORRECTED, &[]);
        nodes.await_serving();
        load.await_more(5);
    }
    let acknowledged = load.stop();
    let agreement = nodes.cluster.run_as_admin(&["replicas", "keep", "1"]);
    assert!(agreement.ok().is_some() && !agreement.stderr.contains("copies"));
    assert_eq!(nodes.value_at(2, "hits"), acknowledged);
    assert_eq!([1, 2, 3].map(|node| nodes.node(node).exits()), [0; 3]);
    assert!((1..=3).all(|node| !nodes.node(node).log().contains("stopped serving")));
}
