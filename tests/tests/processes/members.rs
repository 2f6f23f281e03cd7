//! Tests of membership changes under load, with real nodes and command lines.

use std::fs;

use paxos_actors::config::ClusterFile;
use paxos_core::NodeId;
use paxos_tests::processes::binary::app;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, CommandOutput, Process, until};

/// Waits until the process of a removed node has ended with the right error.
fn await_removed(cluster: &mut Cluster, node: u64) {
    cluster.take(node).wait().assert_error(78, &["was removed from the cluster", "delete"]);
}

/// Waits until `torture` reports more than `before` acknowledged increments, and returns the
/// number.
fn await_more_than(before: u64, torture: &mut Process) -> u64 {
    loop {
        let line = torture.wait_for_line("increments acknowledged");
        let count = line.split_whitespace().nth(2).unwrap().replace(',', "").parse().unwrap();
        if count > before {
            return count;
        }
    }
}

fn members(cluster: &Cluster) -> Vec<(u64, String)> {
    let output = cluster.run(&["members", "list", "-o", "json"]);
    let listed: serde_json::Value = serde_json::from_str(output.assert_ok()).unwrap();
    let member = |member: &serde_json::Value| {
        (member["node"].as_u64().unwrap(), member["role"].as_str().unwrap().to_owned())
    };
    listed["members"].as_array().unwrap().iter().map(member).collect()
}

#[test]
fn cli9_clus1_all_nodes_are_replaced_while_clients_know_only_the_old_ones() {
    let mut cluster = Cluster::started();
    let history = cluster.folder().join("history.jsonl");
    let line = ["torture", "--clients", "8", "--until-stdin-closes"];
    let mut torture = cluster.spawn(&[&line[..], &["--history", path_text(&history)]].concat());
    let mut acknowledged = await_more_than(0, &mut torture);
    for removed in 1..=3 {
        let node = cluster.add_member(&["members", "replace", &removed.to_string(), "ADDRESS"]);
        assert_eq!(node, removed + 3, "new nodes get new ids");
        cluster.start(node);
        await_removed(&mut cluster, removed);
        acknowledged = await_more_than(acknowledged, &mut torture);
    }
    torture.close_stdin();
    let torture = torture.wait();
    let verdict = torture.assert_ok().lines().last().unwrap();
    let count = verdict.strip_prefix("acknowledged ").unwrap().split(',').next().unwrap();
    assert!(count.parse::<u64>().unwrap() >= acknowledged, "{verdict}");
    assert_eq!(verdict, format!("acknowledged {count}, counter {count}, lost 0, doubled 0"));
    let mut checker = assert_cmd::Command::new(app("check-history"));
    let checked = CommandOutput::from(&checker.arg(&history).output().unwrap());
    assert!(checked.assert_ok().starts_with("linearizable: processes 8, "), "{checked:?}");
    cluster.await_caught_up();
    let voters: Vec<_> = (4..=6).map(|node| (node, "voter".to_owned())).collect();
    assert_eq!(members(&cluster), voters);
}

#[test]
#[ignore = "slow"]
fn r12_a_learner_stays_a_learner_after_a_restart_and_is_promoted_when_caught_up() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 5);
    let node = cluster.add_member(&["members", "add", "ADDRESS"]);
    let promote = ["members", "promote", "4"];
    cluster.run_as_admin(&promote).assert_error(75, &["cannot tell whether node 4 has caught up"]);
    cluster.start(node);
    assert_eq!(cluster.get_via("hits", node), 5);
    cluster.kill_all();
    cluster.start_all();
    cluster.start(node);
    assert_eq!(members(&cluster)[3], (4, "learner".to_owned()));
    until("it has caught up", || cluster.run_as_admin(&promote).ok());
    assert_eq!(members(&cluster)[3], (4, "voter".to_owned()));
    cluster.run_as_admin(&promote).assert_error(64, &["n4 is already a voter"]);
    cluster.run_as_admin(&["members", "demote", "1"]).assert_ok();
    assert_eq!(members(&cluster)[0], (1, "learner".to_owned()));
    // Any two of the three voters form a quorum.
    cluster.kill(1);
    cluster.kill(2);
    cluster.incr("hits", 1);
}

#[test]
fn clus6_clus2_r6_removed_nodes_exit_and_cannot_rejoin() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 1);
    let file = fs::read_to_string(cluster.file()).unwrap();
    // Remove the leader twice, so that one node remains.
    for left in (1..=2).rev() {
        let leader = cluster.leader();
        cluster.run_as_admin(&["members", "remove", &leader.to_string()]).assert_ok();
        await_removed(&mut cluster, leader);
        cluster.incr("hits", 1);
        assert_eq!(members(&cluster).len(), left);
    }
    let alone = members(&cluster)[0].0.to_string();
    cluster
        .run_as_admin(&["members", "remove", &alone])
        .assert_error(64, &["no acceptor has a vote"]);
    // Even with the old cluster file, a removed node is rejected by the cluster.
    let removed = (1..=3).find(|node| node.to_string() != alone).unwrap();
    let unknown = cluster.run(&["serve", "--node", &removed.to_string()]);
    unknown.assert_error(78, &["names no node"]);
    fs::write(cluster.file(), file).unwrap();
    let output = cluster.run(&["serve", "--node", &removed.to_string()]);
    output.assert_error(78, &["was removed from the cluster"]);
    let node = cluster.add_member(&["members", "add", "ADDRESS", "--role", "voter"]);
    assert_eq!(node, 4, "ids are never reused");
    cluster.start(node);
    assert_eq!(cluster.incr("hits", 1), 4);
}

#[test]
fn a_change_that_needs_a_dead_node_is_refused_unless_it_is_forced() {
    let mut cluster = Cluster::started();
    cluster.kill(3);
    cluster.incr("hits", 1);
    let file = fs::read_to_string(cluster.file()).unwrap();
    for line in [&["members", "remove", "2"][..], &["members", "replace", "2", "127.0.0.1:9"]] {
        let words = ["node 3 is down", "`members remove 3`", "`members replace 3 ", "--force"];
        cluster.run_as_admin(line).assert_error(75, &words);
    }
    assert!(!cluster.node_folder(4).exists());
    assert_eq!(fs::read_to_string(cluster.file()).unwrap(), file);
    assert_eq!(cluster.incr("hits", 1), 2);
    let admin = cluster.folder().join("admin");
    until("the forced change is made", || {
        let forced =
            cluster.run(&["members", "demote", "2", "--force", "--identity", path_text(&admin)]);
        let warns = forced.stderr.contains("warning: the nodes that work now have no quorum");
        assert_eq!(warns, forced.code == Some(0), "{forced:?}");
        (forced.code == Some(0) || forced.stderr.contains("already a learner")).then_some(())
    });
    cluster.start(3);
    assert_eq!(cluster.incr("hits", 1), 3);
    assert_eq!(members(&cluster)[1], (2, "learner".to_owned()));
}

#[test]
fn a_list_of_members_without_a_quorum_is_shown_and_fails() {
    let mut cluster = Cluster::init();
    cluster.start(1);
    let output = until("the node answers", || {
        let output = cluster.run(&["members", "list", "--timeout", "1s"]);
        output.stdout.contains("voter").then_some(output)
    });
    output.assert_error(69, &["no quorum has confirmed this list"]);
}

#[test]
fn membership_changes_need_an_admin_and_valid_arguments() {
    let cluster = Cluster::started();
    for line in [
        &["members", "add", "127.0.0.1:9"][..],
        &["members", "promote", "1", "--force"],
        &["members", "demote", "1"],
        &["members", "remove", "1"],
        &["members", "replace", "1", "127.0.0.1:9"],
    ] {
        let words = ["client/client is not an admin", "--identity"];
        match line[1] {
            // This command is rejected before the cluster is asked.
            "promote" => cluster.run(line).assert_error(64, &["is already a voter"]),
            _ => cluster.run(line).assert_error(77, &words),
        }
    }
    assert!(!cluster.node_folder(4).exists(), "a rejected command creates no files");
    assert!(!fs::read_to_string(cluster.file()).unwrap().contains("127.0.0.1:9\""));
    let first = cluster.address(1).to_owned();
    let admin = |line: &[&str]| cluster.run_as_admin(line);
    admin(&["members", "add", &first]).assert_error(64, &["is the address of n1"]);
    admin(&["members", "add", "nonsense"]).assert_error(64, &["\"nonsense\" is not an address"]);
    admin(&["members", "remove", "9"]).assert_error(64, &["n9 is not a member"]);
    fs::rename(cluster.folder().join("ca"), cluster.folder().join("away")).unwrap();
    admin(&["members", "add", "127.0.0.1:9"]).assert_error(78, &["ca/"]);
    assert_eq!(members(&cluster).len(), 3);
    assert_eq!(cluster.incr("hits", 1), 1, "the cluster still works");
}

#[test]
fn a_node_without_its_disk_is_replaced_at_its_own_address() {
    let mut cluster = Cluster::started();
    assert_eq!(cluster.incr("hits", 1), 1);
    cluster.kill(3);
    fs::remove_dir_all(cluster.node_folder(3)).unwrap();
    let address = cluster.address(3).to_owned();
    // An earlier attempt with an unknown outcome has left a node in the cluster file.
    ClusterFile::add_node(&cluster.file(), NodeId(4), "127.0.0.1:9", &[]).unwrap();
    let text = fs::read_to_string(cluster.file()).unwrap();
    let replace = ["members", "replace", "3", &address];
    cluster.run(&replace).assert_error(77, &["is not an admin"]);
    assert_eq!(fs::read_to_string(cluster.file()).unwrap(), text);
    let replaced = cluster.run_as_admin(&replace);
    assert!(replaced.stdout.contains("node 4"), "{replaced:?}");
    let mut new = cluster.serve(4, &[]);
    new.wait_for_line(&format!("node 4 ready {address}"));
    until("it has caught up", || {
        let get = ["get", "hits", "--read", "stale", "--via", "4"];
        (cluster.run(&get).stdout.trim() == "1").then_some(())
    });
}
