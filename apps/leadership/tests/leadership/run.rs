//! Single runs, and mistakes in the command line.

use std::fs;

use crate::{leadership, stdout_of};

fn run(line: &str) -> String {
    stdout_of(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_single_run_prints_its_events() {
    let events = run("run l1 phi 1 --suspect-after-ms 150");
    for part in ["crashes", "was silent for", "a phase 1 quorum has promised", "longest_outage: "] {
        assert!(events.contains(part), "no {part}");
    }
}

#[test]
fn the_settings_of_a_node_select_detector_and_order() {
    let election_ms = |order: &str, seed: u64| {
        let events =
            run(&format!("run leader-crash chen {seed} --network one-rack --campaigns {order}"));
        assert!(events.contains("after the expected arrival of its last heartbeat"));
        let (_, rest) = events.split_once("    election: ").unwrap();
        rest.split_once("ms").unwrap().0.parse::<u64>().unwrap()
    };
    let ranked = election_ms("ranked", 1);
    assert!(ranked < 10, "{ranked}");
    // A random delay can be short too.
    assert!((1..=8).any(|seed| election_ms("random", seed) > 10));
}

#[test]
fn a_leader_may_wait_longer_for_its_quorum_on_a_long_network_or_with_a_long_limit() {
    for line in ["run l5 adaptive 0 --rtt 550ms", "run l5 fixed 0 --suspect-after-ms 2500"] {
        assert!(run(line).contains("    changes: 1,"), "{line}");
    }
}

#[test]
fn bad_input_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs::write(&file, "rtt = \"2ms\"\nloss = \"0.1\"\n").unwrap();
    for (line, code, words) in [
        ("compare", 64, "--out"),
        ("compare --seeds 0 --out x", 64, "--seeds"),
        ("run l9 phi 1", 64, "l9"),
        ("run l1 raft 1", 64, "raft"),
        ("run l1 phi 1 --suspect-after-ms 62", 64, "63"),
        ("run l1 phi 1 --parameter 3", 64, "--suspect-after-ms"),
        ("run l1 phi 1 --loss 0.1", 64, "percentage"),
        ("run l1 phi 1 --nodes 2", 64, "3..=7"),
        ("run l1 phi 1 --network mars", 64, "three-regions"),
        ("run l1 phi 1 --network FILE", 78, "file: line 2: "),
        ("report --out x --detectors akka", 64, "akka"),
        ("replay FILE", 78, "file: line 1: "),
        ("compare --out FILE", 74, "cannot create the folder"),
    ] {
        let words_of_line =
            line.split(' ').map(|it| if it == "FILE" { file.to_str().unwrap() } else { it });
        let (found, _, stderr) = leadership(&words_of_line.collect::<Vec<_>>());
        assert_eq!(found, code, "{line}: {stderr}");
        assert!(stderr.contains(words), "{line}: {stderr}");
    }
}
