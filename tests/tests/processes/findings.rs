//! `status`, `doctor` and the probes agree on what is wrong.

use std::fs;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, Machine, run, until};

use crate::http_client::{get, status_of, text_of};

/// Waits until a command ends with this code and prints this text.
fn await_output(cluster: &Cluster, line: &str, code: i32, text: &str) {
    until(&format!("`{line}` prints {text:?}"), || {
        let output = cluster.run(&line.split(' ').collect::<Vec<_>>());
        (output.code == Some(code) && output.stdout.contains(text)).then_some(())
    });
}

#[test]
fn status_says_which_nodes_can_be_stopped() {
    let mut cluster = Cluster::started();
    await_output(&cluster, "status --check", 0, "the cluster survives 1 further failure");
    await_output(&cluster, "status --check --without 2", 0, "node 2 can be stopped now");
    await_output(&cluster, "status --check --without 2,3", 1, "nodes 2, 3 cannot be stopped");
    await_output(&cluster, "status --check --without 4", 64, "");
    cluster.kill(3);
    await_output(&cluster, "status --check --without 3", 0, "survives 0 further failures");
    await_output(&cluster, "status --check --without 2", 1, "no quorum for commands (1 of the 2");
}

#[test]
fn status_asks_a_member_that_the_cluster_file_lacks() {
    let mut cluster = Cluster::started();
    let old = cluster.folder().join("old.toml");
    fs::copy(cluster.file(), &old).unwrap();
    let node = cluster.add_member(&["members", "add", "ADDRESS"]);
    let check = || run(["status", "--check", "--cluster", path_text(&old)]);
    until("the new member is missed", || {
        let check = check();
        (check.code == Some(1) && check.stderr.contains("node 4: ")).then_some(())
    });
    cluster.start(node);
    until("the check passes", || check().ok());
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn disk17_a_hung_disk_fails_every_check_but_asks_for_no_restart() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    (1..=3)
        .for_each(|it| cluster.set_machine(it, Machine { can_hang: true, ..Machine::default() }));
    cluster.start_all();
    cluster.transfer_leadership(1);
    fs::write(cluster.hang_file(1), "").unwrap();
    cluster.incr("hits", 1);
    // The leader hangs in a command, and this node while the cluster is idle.
    await_output(&cluster, "status --check --without 3", 1, "node 1: its disk has not answered");
    fs::write(cluster.hang_file(3), "").unwrap();
    await_output(&cluster, "doctor", 1, "node 3: its disk has not answered");

    let address = cluster.http_address(1);
    until("the node is not ready", || text_of(address, "/readyz").find("its disk has not"));
    assert_eq!(status_of(address, "/readyz"), 503);
    until("the node is alive", || (status_of(address, "/livez") == 200).then_some(()));
    let metric = r#"paxos_finding{symptom="disk_hung"} 1"#;
    until("the metric is set", || text_of(address, "/metrics").find(metric));
    let page = || get(cluster.http_address(2), "/v1/status")["findings"].to_string();
    until("the page has the finding", || page().find("disk_hung"));

    [1, 3].into_iter().for_each(|node| fs::remove_file(cluster.hang_file(node)).unwrap());
    await_output(&cluster, "status --check", 0, "survives 1 further failure");
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn a_sync_that_hangs_only_in_the_database_or_in_a_snapshot_is_found() {
    let mut cluster = Cluster::with_http("sql", &["init"]);
    let hung = [(2, "/data/database/"), (3, "/data/snapshots/")];
    for (node, _) in hung {
        cluster.set_machine(node, Machine { can_hang: true, ..Machine::default() });
    }
    cluster.start_all();
    cluster.transfer_leadership(1);
    cluster.run(&["exec", "CREATE TABLE t (a)", "--timeout", "60s"]).assert_ok();
    cluster.await_caught_up();
    let admin = cluster.folder().join("admin");
    let _requests = hung.map(|(node, part)| {
        fs::write(cluster.hang_file(node), part).unwrap();
        let options = ["--node", &node.to_string(), "--identity", path_text(&admin)];
        cluster.spawn(&[&["snapshot", "now", "--timeout", "60s"][..], &options].concat())
    });
    for (node, _) in hung {
        await_output(&cluster, "status --check", 1, &format!("node {node}: its disk has not"));
        fs::remove_file(cluster.hang_file(node)).unwrap();
    }
    await_output(&cluster, "status --check", 0, "survives 1 further failure");
}
