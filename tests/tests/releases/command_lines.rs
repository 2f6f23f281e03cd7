//! Every flag and value of the last release is still accepted.

use std::collections::BTreeSet;
use std::fs;

use paxos_tests::processes::output::run_command;

use crate::sample_cluster::{SampleCluster, program_command};
use crate::samples::{NEWEST, sample};

#[test]
#[ignore = "slow"]
fn all_recorded_flags_and_values_are_accepted() {
    let is_accepted = |line: &str| {
        let (name, arguments) = line.split_once(' ').unwrap();
        run_command(program_command(name, arguments.split(' ').map(str::to_owned))).code == Some(0)
    };
    // The lines contain --help, which must not hide an error before it.
    assert!(!is_accepted("counter get --color --help"));
    assert!(!is_accepted("counter get --read soon --help"));
    assert!(!is_accepted("leadership run l9 phi 1 --help"));

    let text = fs::read_to_string(sample(NEWEST, "command-lines.txt")).unwrap();
    let mut refused: BTreeSet<_> = text.lines().collect();
    refused.retain(|line| !is_accepted(line));
    assert!(refused.is_empty(), "{refused:#?}");
}

#[test]
fn lock_run_understands_both_meanings_of_the_flag_o() {
    let cluster = SampleCluster::open("056cc99", "lock");
    for (arguments, name) in
        [("-o json x --", "x"), ("x -o json --", "x"), ("-o json --", "json"), ("-o json", "json")]
    {
        let line = format!("run --timeout 60s {arguments} printenv PAXOS_LOCK_NAME");
        assert_eq!(cluster.run(&line).assert_ok(), name, "{line}");
    }
}
