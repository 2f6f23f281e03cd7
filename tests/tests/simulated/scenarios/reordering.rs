//! Scenario S22: a network that only delays and reorders, and a node that is hard to reach.

use paxos_core::NodeId;
use paxos_simulator::simulation::{Plan, Report, Settings, run_with};
use paxos_tests::short_or_full;

const SEEDS: u64 = 50;

fn every_seed(change: impl Fn(Plan) -> Plan, check: impl Fn(&Report) -> Result<(), String>) {
    for seed in 0..SEEDS {
        let report = run_with(seed, &change).and_then(|report| check(&report).map(|()| report));
        match report {
            Ok(report) => assert!(report.answered >= 100, "seed {seed}: too few operations"),
            Err(broken) => panic!("seed {seed}: {broken}"),
        }
    }
}

#[test]
#[ignore = "slow"]
fn s22_delays_and_reordering_stop_no_progress() {
    every_seed(
        |plan| plan.with_usual_faults().only_reordering(),
        |report| {
            let faults = &report.faults;
            let nothing_worse = faults.lost + faults.duplicated + faults.total() == 0;
            let enough = faults.reordered > 300;
            (nothing_worse && enough).then_some(()).ok_or(format!("unexpected faults: {faults:?}"))
        },
    );
}

#[test]
#[ignore = "slow"]
fn s22_a_node_with_heavy_message_loss_stops_no_progress_and_catches_up() {
    every_seed(
        |plan| plan.with_usual_faults().with_loss_to(NodeId(1), 600),
        |report| {
            let enough = report.faults.lost > 100;
            enough.then_some(()).ok_or(format!("too few lost messages: {:?}", report.faults))
        },
    );
}

#[test]
#[ignore = "slow"]
fn s22_an_unreachable_node_stops_no_progress() {
    every_seed(
        |plan| plan.with_usual_faults().with_loss_to(NodeId(2), 1000),
        |report| (report.faults.lost > 100).then_some(()).ok_or("no message was lost".to_owned()),
    );
}

#[test]
fn a_cluster_with_disks_slower_than_its_timeouts_elects_a_leader() {
    for seed in 0..short_or_full(2, 20) {
        let slow = |plan: Plan| {
            let plan = plan.with_slow_disks();
            let Settings { proposer, election, .. } = &plan.settings;
            // Some seeds draw timeouts that exceed the usual time of a slow sync.
            let timeout = proposer.quorum_timeout.max(election.suspect_after);
            Plan { sync: plan.sync.max(timeout * 3 / 2), ..plan }
        };
        let report = run_with(seed, slow).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        assert!(report.answered > 0, "seed {seed}: no leader has answered");
    }
}
