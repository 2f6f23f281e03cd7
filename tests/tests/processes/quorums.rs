//! Clusters with priorities, weights and flexible quorums.

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, run, until};
use serde_json::Value;

#[test]
fn init_explains_wrong_choices_and_the_tolerance_of_a_right_one() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("cluster");
    let init = |options: &str| {
        let line = "init --nodes h1:1,h2:1 --witnesses h3:1 --learners h4:1 --dir".split(' ');
        run(line.chain([path_text(&dir)]).chain(options.split(' ')))
    };
    for (options, text) in [
        ("--priorities 1=256", "from 0 to 255"),
        ("--priorities 3=1", "node 3 is no voter or learner"),
        ("--weights 4=1", "node 4 is no voter or witness"),
        ("--weights 1=2,1=3", "names node 1 twice"),
        ("--weights 1=0,2=0,3=0", "no acceptor has a vote"),
        ("--phase1 1 --phase2 2", "must exceed the total weight of 3"),
        ("--phase2 0", "weight of 0 is impossible"),
        ("--phase2 9", "weight of 9 is impossible"),
    ] {
        init(options).assert_error(64, &[text]);
        assert!(!dir.exists(), "{options}");
    }
    let created = init("--weights 1=2");
    created.assert_ok();
    assert!(created.stderr.contains("needs 3 of 4 votes: node 1 must not fail"), "{created:?}");
}

fn started_with_phase2_of_one() -> Cluster {
    let mut cluster = Cluster::init_with_options(&["--phase2", "1"]);
    // A pause of the machine must not end this leadership, because no other can follow.
    cluster.edit("suspect_after = \"250ms\"", "suspect_after = \"3s\"");
    // Nor may a rival from the first election.
    cluster.edit("spread = \"100ms\"", "spread = \"5s\"");
    cluster.start_all();
    cluster.await_caught_up();
    cluster
}

#[test]
fn a_leader_refuses_a_transfer_if_no_successor_could_be_elected() {
    let mut cluster = started_with_phase2_of_one();
    let leader = cluster.leader();
    let killed = leader % 3 + 1;
    cluster.kill(killed);
    let refused = cluster.run_as_admin(&["leader", "transfer"]);
    refused.assert_error(75, &["of the 3 votes needed"]);
    // Until the leader suspects the node, it knows only that its links are silent.
    until("the leader names the node", || {
        let refused = cluster.run_as_admin(&["leader", "transfer"]);
        refused.assert_error(75, &["of the 3 votes needed"]);
        refused.stderr.contains(&format!("node {killed} is down")).then_some(())
    });
    assert_eq!(cluster.incr("hits", 1), 1);
}

#[test]
fn a_leader_with_only_a_phase_2_quorum_works_and_doctor_names_the_risk() {
    let mut cluster = started_with_phase2_of_one();
    let leader = cluster.leader();
    (1..=3).filter(|node| *node != leader).for_each(|node| cluster.kill(node));
    until("doctor names the missing phase 1 quorum", || {
        let found = cluster.run(&["doctor"]).stdout;
        found.contains("the leader works, but no other could be elected").then_some(())
    });
    assert_eq!(cluster.incr("hits", 1), 1);
    assert_eq!(cluster.node_status(leader)["state"], "leads");
}

#[test]
fn priorities_are_shown_and_a_replacement_keeps_the_quorums() {
    let mut cluster = Cluster::init_with_options(&[
        "--priorities",
        "2=7, 3=0",
        "--weights",
        "1=3, 2=3, 3=2",
        "--phase2",
        "4",
    ]);
    cluster.start_all();
    until("status shows the priority", || {
        cluster.run(&["status"]).stdout.contains("node 2 has priority 7").then_some(())
    });
    until("a transfer announces the hand-back", || {
        let output = cluster.run_as_admin(&["leader", "transfer", "1"]);
        output.stderr.contains("the leadership will return to node 2").then_some(())
    });

    assert_eq!(cluster.add_member(&["members", "replace", "3", "ADDRESS"]), 4);
    let listed: Value =
        cluster.run_as_admin(&["members", "list", "-o", "json"]).assert_ok().parse().unwrap();
    assert_eq!(listed["phase1"], 5);
    assert_eq!(listed["phase2"], 4);
    assert_eq!(listed["members"][2]["votes"], 2);
}
