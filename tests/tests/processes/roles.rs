//! Tests of clusters with separate roles: witnesses, learners and read replicas.

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, Load, RoleLayout, run, until};

fn role(cluster: &Cluster, node: u64) -> String {
    cluster.node_status(node)["role"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn each_process_hosts_the_roles_of_its_member_type() {
    let mut cluster = Cluster::started_with_layout(RoleLayout::Separate);
    assert_eq!(cluster.incr("hits", 3), 3);
    let roles: Vec<_> = (1..=6).map(|node| role(&cluster, node)).collect();
    let [w, f] = ["witness", "learner"];
    assert_eq!(roles, [w, w, w, f, f, "read-replica"]);
    for node in 1..=6 {
        assert_eq!(cluster.get_via("hits", node), 3, "through node {node}");
    }
    let at = |node: u64, read: &str| {
        cluster.run(&["get", "hits", "--read", read, "--via", cluster.address(node)])
    };
    assert_eq!(at(6, "stale").assert_ok(), "3");
    assert_eq!(at(6, "lease").assert_ok(), "3");
    assert_eq!(at(1, "lease").assert_ok(), "3");
    at(1, "stale").assert_error(64, &["this node stores no state: ask n4 or n5 or n6"]);
    for _ in 0..8 {
        assert_eq!(cluster.run(&["get", "hits", "--read", "stale"]).assert_ok(), "3", "some node");
    }
    let transfer = cluster.run_as_admin(&["leader", "transfer", "6"]);
    transfer.assert_error(64, &["a read-replica cannot lead"]);

    for (node, hosts) in [
        (1, "hosts       acceptor, election\n"),
        (4, "hosts       proposer, learner, election, snapshot-sync\n"),
        (6, "hosts       learner, election, snapshot-sync\n"),
    ] {
        let process = cluster.take(node);
        process.signal(rustix::process::Signal::TERM);
        let output = process.wait();
        assert!(output.code == Some(0) && output.stdout.contains(hosts), "{output:?}");
        cluster.start(node);
    }
    assert_eq!(cluster.incr("hits", 1), 4);
    cluster.await_caught_up();
    cluster.kill(4);
    cluster.kill(5);
    let replica = cluster.address(6).to_owned();
    assert_eq!(
        cluster.run(&["get", "hits", "--read", "stale", "--via", &replica]).assert_ok(),
        "4"
    );
    let output = cluster.run(&["incr", "hits", "--timeout", "2s"]);
    output.assert_error(75, &["no answer in time from a leader"]);
}

#[test]
#[ignore = "slow"]
fn members_with_separate_roles_can_be_added_changed_and_removed() {
    let mut cluster = Cluster::started_with_layout(RoleLayout::Separate);
    let load = Load::start(cluster.client_config(), 4, "hits");
    load.await_more(50);
    let admin = |cluster: &Cluster, line: &[&str]| cluster.run_as_admin(line);
    admin(&cluster, &["members", "promote", "1"])
        .assert_error(64, &["only voters and learners can change their roles"]);

    // Add a witness and remove another one.
    let witness = cluster.add_member(&["members", "add", "ADDRESS", "--role", "witness"]);
    cluster.start(witness);
    admin(&cluster, &["members", "remove", "1"]).assert_ok();
    let removed = cluster.take(1).wait();
    removed.assert_error(78, &["was removed from the cluster"]);
    load.await_more(50);

    // A learner becomes a voter. Its process restarts by itself with an acceptor.
    let promote = ["members", "promote", "5"];
    until("it is promoted", || admin(&cluster, &promote).ok());
    until("its status shows the new role", || (role(&cluster, 5) == "voter").then_some(()));
    let voter_roles = "hosts       acceptor, proposer, learner, election, snapshot-sync";
    cluster.node(5).wait_for_line(voter_roles);
    // With four acceptors, three are needed, including the new one.
    cluster.kill(2);
    load.await_more(50);
    cluster.start(2);
    admin(&cluster, &["members", "demote", "5"]).assert_ok();
    load.await_more(50);

    admin(&cluster, &["members", "remove", "6"]).assert_ok();
    cluster.take(6).wait().assert_error(78, &["was removed from the cluster"]);
    let few = ["would be 1, but must be at least 2"];
    admin(&cluster, &["members", "remove", "4"]).assert_error(64, &few);
    let replica = cluster.add_member(&["members", "add", "ADDRESS", "--role", "read-replica"]);
    cluster.start(replica);
    admin(&cluster, &["members", "remove", "4"]).assert_ok();
    cluster.take(4).wait().assert_error(78, &["was removed from the cluster"]);
    load.await_more(50);
    let acknowledged = load.stop();
    for node in [2, 3, 5, witness, replica] {
        assert_eq!(cluster.get_via("hits", node), acknowledged, "through node {node}");
    }
}

#[test]
fn init_rejects_clusters_without_a_leader_or_whose_logs_are_never_trimmed() {
    let folder = tempfile::tempdir().unwrap();
    let init = |name: &str, line: &[&str]| {
        let dir = folder.path().join(name);
        run([&["init", "--dir", path_text(&dir)], line].concat())
    };
    let witnesses = ["--witnesses", "h1:1,h2:1,h3:1"];
    init("a", &witnesses).assert_error(64, &["none of these nodes can lead"]);
    init("b", &["--learners", "h1:1"]).assert_failed(64);
    init("c", &[&witnesses[..], &["--learners", "h3:1,h4:1"]].concat())
        .assert_error(64, &["two nodes have the address h3:1"]);
    let few = init("d", &[&witnesses[..], &["--learners", "h4:1"]].concat());
    few.assert_error(64, &["store the state is 1, but must be at least 2"]);
    assert!(!folder.path().join("d").exists());
    let enough = init("e", &[&witnesses[..], &["--learners", "h4:1,h5:1"]].concat());
    assert_eq!((enough.code, enough.stderr.as_str()), (Some(0), ""));
}
