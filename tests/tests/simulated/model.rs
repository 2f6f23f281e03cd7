//! Small model checks: the roles keep all rules in every history within the bounds, and each
//! planted bug is detected. `cargo run --release -p paxos-tests --bin model` searches more.

use std::process::Command;
use std::sync::Arc;

use paxos_model::leases::LeaseVerdict;
use paxos_model::{
    BugSearch, Compaction, Configuration, DropBug, DropSearch, FormationSearch, Goal, LeaseBug,
    LeaseLengths, Leases, LengthBug, NoBug, RejoinSearch, Rule, check,
};

const TINY: Configuration = Configuration::FLEXIBLE;

#[test]
#[ignore = "slow"]
fn the_roles_keep_all_rules_in_all_small_histories() {
    let crashes = Configuration { crashes: true, unsynced: 1, ..TINY };
    let learners = Configuration { learners: true, ..TINY };
    for configuration in [Configuration::SMALL, crashes, learners] {
        let verdict = check(configuration, Arc::new(NoBug), &Rule::ALL, 1);
        assert!(verdict.passed(), "{verdict:#?}");
        assert!(verdict.states > 50_000, "{} states are too few", verdict.states);
    }
}

#[test]
fn a_search_fails_if_it_finds_too_few_states() {
    let search = |too_few_states| {
        check(
            Configuration { too_few_states, ..Configuration::PAIR },
            Arc::new(NoBug),
            &Rule::ALL,
            1,
        )
    };
    let states = search(0).states;
    assert!(search(states - 1).passed());
    assert_eq!(search(states).unreached, ["the minimum number of states"]);
}

#[test]
fn searches_with_one_and_two_threads_find_the_same_states() {
    let search = |threads| check(TINY, Arc::new(NoBug), &Rule::ALL, threads);
    let (one, two) = (search(1), search(2));
    assert_eq!((one.states, one.transitions), (two.states, two.transitions));
}

#[test]
fn an_acceptor_recovers_its_exact_state_if_everything_was_synced() {
    let search = |crashes| {
        let configuration = Configuration { crashes, ..TINY };
        check(configuration, Arc::new(NoBug), &Rule::ALL, 1)
    };
    let (without, with) = (search(false), search(true));
    assert!(with.passed(), "{with:#?}");
    assert_eq!(
        with.states, without.states,
        "the recovered state differs from the state before the crash"
    );
}

#[test]
fn every_planted_bug_is_found() {
    for planted in BugSearch::every() {
        let verdict = planted.search();
        let violation = verdict.violation.unwrap_or_else(|| panic!("missed: {}", planted.name));
        println!("{}: {} states\n{}", planted.name, verdict.states, violation.trace.join("\n"));
        assert_eq!(violation.rule, planted.rule.name());
        // In searches with snapshots, one step can include a proposer and its own acceptor.
        let is_long = planted.rule == Rule::Agreement && planted.configuration.compaction.is_none();
        let least = if is_long { 8 } else { 3 };
        assert!(violation.trace.len() >= least, "{}: {:#?}", planted.name, violation.trace);
    }
}

#[test]
fn every_search_with_snapshots_has_a_planted_bug() {
    let bugs = BugSearch::every();
    for search in Configuration::standard().iter().filter(|it| it.compaction.is_some()) {
        assert!(bugs.iter().any(|bug| bug.configuration == *search), "{}", search.name);
    }
}

#[test]
fn a_search_without_snapshots_misses_the_trim_the_transfer_and_the_removal() {
    let goals = &[Goal::ReplicaTrims, Goal::Fetched, Goal::Wiped];
    let search = |snapshots: &'static [(u64, u64)]| {
        let shrunk = Configuration::SHRUNK;
        let compaction = shrunk.compaction.map(|it| Compaction { snapshots, goals, ..it });
        check(Configuration { compaction, ..shrunk }, Arc::new(NoBug), &Rule::ALL, 1)
    };
    assert_eq!(search(&[]).unreached.len(), goals.len());
    assert!(search(&[(1, 2)]).passed());
}

/// Searches for overlapping leases.
fn leases(until: u64, restarts: u64, bug: LeaseBug) -> LeaseVerdict {
    let changed = bug == LeaseBug::GrantsToHigherBallot;
    Leases { until, rounds: 1, restarts, changed, bug }.search()
}

#[test]
#[ignore = "slow"]
fn no_leases_overlap_in_any_small_history() {
    let LeaseVerdict { states, overlap, both } = leases(3, 0, LeaseBug::None);
    println!("{states} states");
    assert!(both && overlap.is_none(), "{states} states: overlap {overlap:#?}, both {both}");
}

/// The old leader knows only the old membership, and learns of the change at any time. Two time
/// steps are enough to detect the planted bug. Four would mean millions of states.
#[test]
#[ignore = "slow"]
fn no_leases_overlap_if_a_leader_lags_behind_a_membership_change() {
    let bug = LeaseBug::None;
    let model = Leases { until: 1, rounds: 1, restarts: 0, changed: true, bug };
    let LeaseVerdict { states, overlap, .. } = model.search();
    println!("{states} states");
    assert!(overlap.is_none() && states > 50_000, "{states} states: overlap {overlap:#?}");
}

#[test]
#[ignore = "slow"]
fn every_planted_lease_bug_is_found() {
    for bug in [
        LeaseBug::NoRestartDelay,
        LeaseBug::IgnoresLeases,
        LeaseBug::KeepsBallot,
        LeaseBug::GrantsToHigherBallot,
    ] {
        let restarts = u64::from(bug == LeaseBug::NoRestartDelay);
        let until = if bug == LeaseBug::GrantsToHigherBallot { 1 } else { 2 };
        let LeaseVerdict { states, overlap, .. } = leases(until, restarts, bug);
        println!("{bug:?}: {states} states");
        assert!(overlap.is_some(), "{bug:?}: missed in {states} states");
    }
}

#[test]
fn a_lease_holds_while_its_length_changes_in_all_small_histories() {
    for bounds in [LeaseLengths::RESTARTS, LeaseLengths::ECHO] {
        let verdict = bounds.search(None);
        assert!(verdict.passed(), "{}: {verdict:#?}", bounds.name);
    }
}

#[test]
fn a_search_of_lengths_fails_if_it_misses_a_goal() {
    let verdict = LeaseLengths { restarts: 0, ..LeaseLengths::RESTARTS }.search(None);
    assert_eq!(verdict.unreached.len(), 2, "{verdict:#?}");
}

#[test]
fn every_planted_bug_in_a_change_of_the_length_is_found() {
    for bug in LengthBug::ALL {
        let verdict = bug.bounds().search(Some(bug));
        assert!(verdict.violation.is_some(), "{bug:?}: missed in {} states", verdict.states);
    }
}

#[test]
fn a_search_of_drops_passes_only_if_it_reaches_its_verdicts() {
    let verdict = DropSearch::PAIR.search(None);
    assert!(verdict.passed(), "{verdict:#?}");
    let verdict = DropSearch { entries: 0, ..DropSearch::PAIR }.search(None);
    assert_eq!(verdict.unreached.len(), 3, "{verdict:#?}");
}

#[test]
fn every_planted_bug_in_a_drop_is_found() {
    for bug in DropBug::ALL {
        let violation = bug.bounds().search(Some(bug)).violation;
        assert_eq!(violation.map(|violation| violation.rule), Some(bug.rule().name()), "{bug:?}");
    }
}

#[test]
fn all_configurations_have_different_names() {
    let all = Configuration::standard().into_iter().chain(Configuration::large());
    let mut names: Vec<_> = all.map(|one| one.name).collect();
    let leases = LeaseLengths::standard().into_iter().chain(LeaseLengths::large());
    names.extend(leases.map(|one| one.name));
    names.extend(RejoinSearch::standard().iter().chain(&RejoinSearch::large()).map(|one| one.name));
    names.extend(DropSearch::standard().iter().map(|one| one.name));
    let formations = FormationSearch::standard().into_iter().chain(FormationSearch::large());
    names.extend(formations.map(|one| one.name));
    names.sort_unstable();
    let count = names.len();
    names.dedup();
    assert_eq!(names.len(), count);
}

#[test]
fn the_program_prints_its_results_and_rejects_unknown_options() {
    let run = |arguments: &[&str]| {
        let program = env!("CARGO_BIN_EXE_model");
        let output = Command::new(program).args(arguments).output().expect("the program starts");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (code, stdout) = run(&["tail"]);
    assert_eq!((code, stdout.lines().last()), (Some(0), Some("1 passed, 0 failed")), "{stdout}");
    let (code, stdout) = run(&["--help"]);
    assert!(code == Some(0) && stdout.contains("--planted"), "{stdout}");
    assert_eq!(run(&["--nonsense"]).0, Some(64));
}
