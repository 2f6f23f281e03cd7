//! Tests of leadership transfers with real nodes: on request of an admin, and when the leader shuts
//! down.

use paxos_tests::processes::{Cluster, Load, RoleLayout, until};
use paxos_tests::repetitions;

#[test]
fn clus3_leadership_transfers_and_shutdowns_of_the_leader_fail_no_request() {
    for layout in repetitions(RoleLayout::ALL) {
        transfer_leadership(&mut Cluster::started_with_layout(layout));
    }
}

fn transfer_leadership(cluster: &mut Cluster) {
    let load = Load::start(cluster.client_config(), 8, "hits");
    load.await_more(100);
    let old = cluster.leader();
    let successor = cluster.layout().successor(old);
    cluster
        .run(&["leader", "transfer", &successor.to_string()])
        .assert_error(77, &["is not an admin"]);
    cluster.run_as_admin(&["leader", "transfer", "9"]).assert_failed(64);
    // On a busy machine, an election can follow the transfer.
    until("`leader show` names the successor", || {
        cluster.transfer_leadership(successor);
        let shown = cluster.run(&["leader", "show", "-o", "json", "--timeout", "60s"]);
        shown.assert_ok().contains(&format!(r#""leader":{successor}"#)).then_some(())
    });
    load.await_more(100);

    let stopped = cluster.take(successor);
    stopped.signal(rustix::process::Signal::TERM);
    let output = stopped.wait();
    assert_eq!(output.code, Some(0), "{output:?}");
    load.await_more(100);
    cluster.start(successor);
    let acknowledged = load.stop();
    cluster.await_caught_up();
    for node in cluster.layout().nodes() {
        assert_eq!(cluster.get_via("hits", node), acknowledged, "through node {node}");
    }
}
