//! Simulated clusters with commands that fail on all replicas, on some, or only in later programs.

use std::time::Duration;

use paxos_simulator::simulation::{Counts, FailingCommands, FaultKind, FaultRate, Plan, run_with};
use paxos_tests::short_or_full;

/// Runs seeds until their counts suffice. Each run must pass all checks.
#[track_caller]
fn run_until(change: fn(Plan) -> Plan, suffice: impl Fn(Counts) -> bool) {
    let mut counts = Counts::default();
    for seed in 0..100 {
        let report = run_with(seed, change);
        counts += report.unwrap_or_else(|broken| panic!("seed {seed}: {broken}")).counts;
        if suffice(counts) {
            return;
        }
    }
    panic!("some cases are too rare: {counts:?}");
}

#[test]
fn clusters_continue_after_drops_retries_and_corrections() {
    let times = short_or_full(1, 5);
    run_until(Plan::with_failing_commands, |Counts { drops, .. }| {
        let rare = [drops.retries, drops.corrections, drops.late_failures];
        drops.drops >= 4 * times
            && drops.runs_with_witnesses >= times.min(3)
            && rare.iter().all(|count| *count >= times)
    });
}

#[test]
fn clusters_with_mixed_releases_drop_commands_after_their_switch() {
    let mixed = |plan: Plan| plan.with_mixed_frameworks().with_failing_commands();
    run_until(mixed, |counts| counts.drops.drops >= 5);
}

#[test]
fn replicas_wait_before_failing_hooks_between_drops() {
    run_until(Plan::with_failing_hooks, |Counts { drops, .. }| {
        drops.drops >= 5 && drops.hook_waits >= 5
    });
}

#[test]
fn nodes_rejoin_between_drops() {
    let rejoins = |plan: Plan| plan.with_rejoins().with_failing_commands();
    run_until(rejoins, |counts| counts.drops.drops >= 5 && counts.rejoins >= 3);
}

#[test]
fn replicas_read_waiting_values_from_disk() {
    let evicts = |plan: Plan| plan.with_failing_commands().with_eviction();
    run_until(evicts, |Counts { drops, .. }| drops.drops >= 5 && drops.pages_from_disk >= 10);
}

#[test]
#[ignore = "slow"]
fn verdicts_reach_replicas_with_small_queues() {
    let small = |plan: Plan| plan.with_failing_commands().with_small_queues();
    run_until(small, |Counts { drops, queues, .. }| {
        drops.drops >= 5 && queues.to_acceptors > 0 && queues.to_learners > 0 && queues.fetches > 0
    });
}

/// New replicas join often, and wait only briefly for the answer of a decider.
fn unanswered(plan: Plan) -> Plan {
    let mut plan = plan.of_voters(3).with_failing_commands();
    plan.faults = [(FaultKind::MembershipChange, FaultRate::of_millis(500, 0))].into();
    plan.settings.snapshots.every_bytes = 4096;
    plan.failing_commands = Some(FailingCommands {
        one_in: 8,
        power_losses: 0,
        has_full_mailboxes: true,
        retry_after: Duration::from_millis(30),
        without_consent: None,
    });
    Plan { roles_change: true, ..plan }
}

#[test]
#[ignore = "slow"]
fn a_new_replica_seals_slots_if_no_decider_answers() {
    run_until(unanswered, |counts| counts.drops.seals >= 3);
}

#[test]
fn a_seal_passes_a_backlog_on_disk() {
    let has_both = |seed| {
        let report = run_with(seed, |plan| unanswered(plan).with_eviction());
        let drops = report.unwrap_or_else(|broken| panic!("seed {seed}: {broken}")).counts.drops;
        drops.seals > 0 && drops.pages_from_disk > 0
    };
    assert!((0..100).any(has_both), "no run has a seal and a page from disk");
}

#[test]
fn the_same_seed_gives_the_same_failures() {
    let run = || run_with(1, Plan::with_failing_commands).unwrap();
    assert_eq!(run(), run());
}
