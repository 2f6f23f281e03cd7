//! The formation of a cluster from a list of peers, in the model and in virtual time.

use paxos_model::{FormationBug, FormationSearch};
use paxos_virtual::{Printed, run_formation};

#[test]
fn three_hosts_keep_all_rules_in_every_history() {
    let verdict = FormationSearch::THREE.search(None);
    assert!(verdict.passed(), "{verdict:#?}");
}

#[test]
fn the_model_finds_a_planted_violation_of_each_invariant() {
    for bug in FormationBug::ALL {
        let verdict = bug.bounds().search(Some(bug));
        println!("{bug:?}: {} states", verdict.states);
        let violation = verdict.violation;
        assert_eq!(violation.map(|found| found.rule), Some(bug.violates().name()), "{bug:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_loop_of_a_node_forms_restarts_after_a_panic_and_rejoins() {
    let report = run_formation(3, Printed::Nothing);
    assert_eq!(report.violation, None);
    for step in ["runs of init", "panics", "rejoins after a panic"] {
        assert!(report.counts.contains_key(step), "{step}: {:?}", report.counts);
    }
}

#[test]
#[ignore = "slow"]
fn a_formation_under_faults_passes_and_repeats_exactly() {
    let [first, second] = [(); 2].map(|()| run_formation(1, Printed::Nothing));
    assert_eq!(first.violation, None);
    assert!(first.acknowledged > 0);
    assert_eq!(first.hash, second.hash);
}

#[test]
fn a_founder_that_gets_a_wrong_clock_after_the_check_of_the_command_founds_nothing() {
    let report = run_formation(1950, Printed::Nothing);
    assert_eq!(report.violation, None);
    assert!(report.counts.contains_key("wrong clocks"), "{:?}", report.counts);
}
