//! Seeded plans on wide networks.

use paxos_virtual::{PlanKind, Printed, run_kind};

fn expect_the_same_trace_twice(kind: PlanKind, seed: u64) {
    let report = run_kind(kind, seed, Printed::Nothing);
    assert_eq!(report.violation, None, "{kind:?}, seed {seed}");
    assert!(report.answered > 10, "{kind:?}, seed {seed}: only {} answers", report.answered);
    assert_eq!(run_kind(kind, seed, Printed::Nothing), report, "{kind:?}, seed {seed}");
}

#[test]
#[ignore = "slow"]
fn seeds_on_wide_networks_pass_and_are_reproducible() {
    for seed in 0..3 {
        expect_the_same_trace_twice(PlanKind::Wide, seed);
        expect_the_same_trace_twice(PlanKind::WideWithoutFaults, seed);
    }
}

#[test]
#[ignore = "slow"]
fn the_program_runs_seeds_on_wide_networks() {
    let mut command = assert_cmd::Command::cargo_bin("virtual").unwrap();
    command.args(["--wide", "--no-faults", "--seeds", "0..1"]);
    command.assert().success().stdout("1 passed, 0 failed\n");
}
