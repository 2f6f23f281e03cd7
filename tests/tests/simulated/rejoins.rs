//! Lost disks and rejoins, in the model check and in the simulator.

use paxos_core::NodeId;
use paxos_core::internal::Quorums;
use paxos_model::{RejoinBug, RejoinSearch};
use paxos_simulator::simulation::{Counts, Plan, run_with};

#[test]
fn the_lives_of_a_node_stay_apart_in_all_small_histories() {
    let verdict = RejoinSearch::SMALL.search(None);
    assert!(verdict.passed(), "{verdict:#?}");
}

#[test]
fn every_planted_confusion_of_two_lives_is_found() {
    for bug in RejoinBug::ALL {
        let verdict = bug.bounds().search(Some(bug));
        assert!(verdict.violation.is_some(), "{bug:?}: missed in {} states", verdict.states);
    }
}

fn simulate(cluster: fn(Plan) -> Plan) -> Counts {
    let mut counts = Counts::default();
    for seed in 0..4 {
        let report = run_with(seed, |plan| cluster(plan).with_rejoins());
        counts += report.unwrap_or_else(|violation| panic!("seed {seed}: {violation}")).counts;
    }
    counts
}

#[test]
fn three_voters_survive_more_lost_disks_than_they_have() {
    assert!(simulate(|plan| plan.of_voters(3)).rejoins > 4 * 3);
}

#[test]
#[ignore = "slow"]
fn witnesses_and_learners_rejoin() {
    let counts = simulate(|plan| plan.with_separate_roles(3, 3));
    assert!((1..counts.rejoins).contains(&counts.rejoined_witnesses), "{counts:?}");
}

#[test]
#[ignore = "slow"]
fn nodes_rejoin_under_flexible_quorums() {
    let flexible = |plan: Plan| {
        let mut plan = plan.of_voters(5);
        plan.membership.quorums = Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
        plan
    };
    assert!(simulate(flexible).rejoins > 4);
}

/// In this run, node 5 catches up from the first slot. It reports that an old membership has
/// settled, in which node 1 votes. Node 1 has since become a learner and lost its snapshots.
#[test]
fn a_lagging_node_may_report_a_membership_that_a_settled_one_has_replaced() {
    let report = run_with(102_815, |plan| {
        let plan = plan.with_rejoins().with_adaptation();
        plan.with_retained_log().with_late_faults().with_small_queues()
    });
    report.unwrap();
}
