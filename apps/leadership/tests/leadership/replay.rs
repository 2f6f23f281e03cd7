//! The input and the advice of `replay`.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::{leadership, stdout_of};

/// Replays the output of `ping -i 0.2` for this many minutes. `is_lost` selects the lost requests.
fn replay(minutes: u64, is_lost: impl Fn(u64) -> bool, target: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ping.txt");
    let line = |number| format!("64 bytes from ::1: icmp_seq={number} ttl=64 time=2.00 ms\n");
    let numbers = (1..=minutes * 300).filter(|number| !is_lost(*number));
    fs::write(&file, numbers.map(line).collect::<String>()).unwrap();
    let file = file.to_str().unwrap();
    stdout_of(&["replay", file, "--interval", "200ms", "--mistakes-per-hour", target])
}

fn suspect_after_ms(text: &str) -> u128 {
    let (_, rest) = text.split_once("\nsuspect_after = \"").unwrap();
    paxos_core::internal::parse_duration(rest.split_once('"').unwrap().0).unwrap().as_millis()
}

#[test]
fn the_recommended_limit_outlasts_the_losses_of_the_trace() {
    let text = replay(5, |number| (50..58).contains(&(number % 100)), "1");
    assert!(text.contains("120 lost") && text.contains("longest silence 1800 ms"), "{text}");
    assert!((1800..1900).contains(&suspect_after_ms(&text)), "{text}");
}

#[test]
fn only_a_trace_that_is_long_enough_lowers_the_limit() {
    let short = replay(5, |_| false, "1");
    assert_eq!(suspect_after_ms(&short), 1000, "{short}");
    for limit in ["< 44", "needs a trace of 3.7 h", "only for an interval of 200ms"] {
        assert!(short.replace("\n  ", " ").contains(limit), "{short}");
    }
    let long_enough = replay(5, |_| false, "50");
    assert!((600..700).contains(&suspect_after_ms(&long_enough)), "{long_enough}");
}

#[test]
fn a_long_trace_can_come_from_a_pipe() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_leadership"));
    command.args(["replay", "-", "--interval", "1s"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let comments = format!("#{}\n", "x".repeat(10_000)).repeat(200);
    write!(process.stdin.take().unwrap(), "status,rtt\nok,9\n{comments}timeout,0\nok,9\n").unwrap();
    let text = String::from_utf8(process.wait_with_output().unwrap().stdout).unwrap();
    assert!(text.starts_with("3 heartbeats") && text.contains("\n1 lost"), "{text}");
}

#[test]
fn a_trace_with_too_many_rows_is_refused_with_the_limit() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    write!(file, "rtt_ms\n{}", "9\n".repeat(3_000_000)).unwrap();
    let (code, _, error) = leadership(&["replay", file.path().to_str().unwrap()]);
    assert!(code == 78 && error.contains("lines, and the limit is"), "{code}: {error}");
}
