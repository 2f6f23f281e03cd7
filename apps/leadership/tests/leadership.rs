//! Tests of the command line of `leadership`. `tests/soak/comparison` checks its results with a
//! release build.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

use std::fs;
use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_leadership")).args(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn a_single_run_prints_its_events_and_bad_input_is_rejected() {
    let output = run(&["run", "l1", "phi", "1", "--suspect-after-ms", "150"]);
    assert!(output.status.success());
    let events = text(&output.stdout);
    for part in ["crashes", "was silent for", "a phase 1 quorum has promised", "longest_outage: "] {
        assert!(events.contains(part), "no {part}");
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs::write(&file, "").unwrap();
    for (arguments, code, words) in [
        (&["compare"][..], 64, "--out"),
        (&["compare", "--seeds", "0", "--out", "x"], 64, "--seeds"),
        (&["run", "l9", "phi", "1"], 64, "l9"),
        (&["run", "l1", "raft", "1"], 64, "raft"),
        (&["run", "l1", "phi", "1", "--suspect-after-ms", "62"], 64, "63"),
        (&["compare", "--out", file.to_str().unwrap()], 74, "cannot create the folder"),
    ] {
        let output = run(arguments);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {stderr}");
        assert!(stderr.contains(words), "{arguments:?}: {stderr}");
    }
}
