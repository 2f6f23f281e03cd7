//! A program on a system that provides no threads.

use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::counter_command;

#[test]
fn an_error_reaches_stderr_even_if_no_thread_can_start() {
    let mut command = counter_command(["serve", "--no-such-option"]);
    command.env("RUST_MIN_STACK", (usize::MAX / 4).to_string());
    let output = run_command(command);
    assert_eq!(output.code, Some(64), "{output:?}");
    assert!(output.stderr.contains("--no-such-option"), "{output:?}");
}
