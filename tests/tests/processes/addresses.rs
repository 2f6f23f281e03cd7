//! Machines that get new addresses.

use std::fs;

use paxos_actors::config::ClusterFile;
use paxos_core::NodeId;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, run, until};
use serde_json::Value;

/// The address of a node in the membership.
fn member_address(cluster: &Cluster, node: usize) -> String {
    let listed = cluster.run(&["members", "list", "-o", "json"]);
    let listed: Value = serde_json::from_str(listed.assert_ok()).unwrap();
    listed["members"][node - 1]["addr"].as_str().unwrap().to_owned()
}

#[test]
fn a_cluster_works_after_all_addresses_have_changed() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 1);
    cluster.kill_all();
    (1..=3).for_each(|node| cluster.change_address(node));
    cluster.start_all();
    assert_eq!(cluster.incr("hits", 1), 2);
}

#[test]
fn a_node_that_moves_alone_remains_a_full_member() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 1);
    cluster.kill(3);
    cluster.change_address(3);
    cluster.start(3);
    // The quorum now needs node 3. Nodes 1 and 2 have read the old cluster file.
    cluster.kill(2);
    assert_eq!(cluster.incr("hits", 1), 2);
    cluster.start(2);

    cluster
        .run(&["members", "move", "3", "127.0.0.1:9", "--timeout", "1s"])
        .assert_error(69, &["start the node at its new address first"]);
    let address = cluster.address(3).to_owned();
    assert_ne!(member_address(&cluster, 3), address);
    let advice = format!("run `members move 3 {address}`");
    assert!(cluster.run(&["doctor"]).stdout.contains(&advice));
    // A refused change leaves the cluster file as it was.
    cluster.run(&["members", "move", "3", "127.0.0.1:9", "--force"]).assert_error(77, &["admin"]);
    assert!(!fs::read_to_string(cluster.file()).unwrap().contains("127.0.0.1:9\""));
    cluster.run_as_admin(&["members", "move", "3", &address]).assert_ok();
    assert_eq!(member_address(&cluster, 3), address);
    assert_eq!(cluster.incr("hits", 1), 3);
}

#[test]
fn clients_learn_the_new_address_of_a_leader_that_has_moved() {
    let mut cluster = Cluster::started();
    let old = cluster.address(3).to_owned();
    cluster.kill(3);
    cluster.change_address(3);
    cluster.start(3);
    cluster.await_caught_up();
    cluster.transfer_leadership(3);

    // The client has the old address too. Only the leader accepts this request.
    let file = cluster.file_with_address(3, &old);
    let admin = cluster.folder().join("admin");
    let transfer = ["leader", "transfer", "1", "--cluster", path_text(&file)];
    let identity = ["--identity", path_text(&admin), "--timeout", "60s"];
    run(transfer.iter().chain(&identity)).assert_ok();
}

#[test]
#[ignore = "slow"]
fn the_advice_of_doctor_records_a_cycle_of_addresses() {
    let cluster = Cluster::init();
    let old = [1, 2, 3].map(|node| cluster.address(node).to_owned());
    let new = [&old[1], &old[2], &old[0]];
    let outdated = fs::read_to_string(cluster.file()).unwrap();
    // A file never has an address twice, so node 1 steps aside first.
    for (node, address) in [(1, "127.0.0.1:9"), (3, new[2]), (2, new[1]), (1, new[0])] {
        ClusterFile::set_address(&cluster.file(), NodeId(node), address).unwrap();
    }
    let mut nodes = [1, 2, 3].map(|node| cluster.serve(node, &[]));
    for node in &mut nodes {
        node.wait_for_line("ready");
    }
    assert_eq!(cluster.incr("hits", 1), 1);
    let advice = until("doctor reaches all three nodes", || {
        let doctor = cluster.run(&["doctor", "--timeout", "60s"]).stdout;
        let advice = doctor.split('`').filter(|part| part.starts_with("members move"));
        Some(advice.map(str::to_owned).collect::<Vec<_>>()).filter(|advice| advice.len() == 3)
    });
    for line in advice {
        cluster.run_as_admin(&line.split(' ').collect::<Vec<_>>()).assert_ok();
        assert_eq!([1, 2, 3].map(|node| member_address(&cluster, node)).each_ref(), new);
    }

    // Node 2 is still at its address, so that is not free even by force.
    cluster.run_as_admin(&["members", "move", "1", new[1], "--force"]).assert_error(64, &["own"]);
    fs::write(cluster.file(), outdated).unwrap();
    let expected = format!("another node answers at {}: node 3", old[0]);
    // On a slow machine, the time can end before the handshake.
    let refused = until("the handshake ends", || {
        let output = cluster.run(&["get", "hits", "--via", "1", "--timeout", "1s"]);
        output.stderr.contains(&expected).then_some(output)
    });
    refused.assert_failed(77);
}
