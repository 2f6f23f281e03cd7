//! Clients of the lock service.

use std::fs;
use std::process::Command;

use super::process::app_command;
use super::{Cluster, Process, until};

/// The name of the program.
pub const LOCK: &str = "lock";

/// A long timeout for commands, for slow machines.
pub const LONG_TIMEOUT: [&str; 2] = ["--timeout", "60s"];

/// Starts `lock run` with a shell script in the folder of the cluster.
pub fn lock_run(cluster: &Cluster, options: &[&str], script: &str) -> Process {
    Process::start(lock_command(cluster, &[&["run"], options].concat(), script))
}

/// The command of `lock run` or `lock once` with a shell script in the folder of the cluster.
pub fn lock_command(cluster: &Cluster, options: &[&str], script: &str) -> Command {
    let line = [options, &LONG_TIMEOUT, &["--", "sh", "-c", script]].concat();
    let mut command = app_command(LOCK, line);
    command.env("PAXOS_CLUSTER", cluster.file()).current_dir(cluster.folder());
    command
}

/// Waits until a file in the folder of the cluster contains a complete line, and returns its text.
///
/// # Panics
/// After [`TIMEOUT`](super::wait::TIMEOUT).
pub fn text_of(cluster: &Cluster, name: &str) -> String {
    let path = cluster.folder().join(name);
    let text = until(&format!("{name} is written"), || {
        fs::read_to_string(&path).ok().filter(|text| text.ends_with('\n'))
    });
    text.trim_end().to_owned()
}

/// Waits until a session is in the queue of lock `x`.
///
/// # Panics
/// After [`TIMEOUT`](super::wait::TIMEOUT).
pub fn await_waiter(cluster: &Cluster) {
    until("a session waits", || (!cluster.run(&["queue", "x"]).stdout.is_empty()).then_some(()));
}

/// Acquires a lock for an hour. Returns the token and the session.
///
/// # Panics
/// If the lock is not acquired.
pub fn acquire(cluster: &Cluster, name: &str) -> (u64, String) {
    let output = cluster.run(&[&["acquire", name, "--ttl", "1h"][..], &LONG_TIMEOUT].concat());
    token_and_session(output.assert_ok())
}

/// Parses the output of `lock acquire`.
///
/// # Panics
/// If it has another form.
pub fn token_and_session(line: &str) -> (u64, String) {
    let (token, session) = line.split_once(' ').expect("a token and a session");
    (token.parse().expect("a token is a number"), session.to_owned())
}

/// The token of the last grant of lock `x`.
///
/// # Panics
/// If the cluster does not answer.
pub fn last_token(cluster: &Cluster) -> u64 {
    let shown = cluster.run(&[&["show", "x", "-o", "json"][..], &LONG_TIMEOUT].concat());
    let shown: serde_json::Value = serde_json::from_str(&shown.stdout).expect("a lock as JSON");
    shown["last"].as_u64().expect("a token is a number")
}

/// Asserts that a text has this many lines with rising tokens, up to the last one of lock `x`.
///
/// # Panics
/// If it does not.
#[track_caller]
pub fn assert_last_tokens(cluster: &Cluster, text: &str, count: usize) {
    let tokens: Vec<u64> = text.lines().map(|line| line.parse().expect("a token")).collect();
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    assert_eq!((tokens.len(), tokens.last()), (count, Some(&last_token(cluster))));
}
