//! A program on a system that provides no threads.

use paxos_tests::processes::Cluster;
use paxos_tests::processes::cluster::path_text;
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

#[test]
fn doctor_probes_silent_nodes_even_if_no_thread_can_start() {
    let cluster = Cluster::init();
    let file = cluster.file();
    let mut command = counter_command(["doctor", "--cluster", path_text(&file), "--timeout", "1"]);
    command.env("RUST_MIN_STACK", (usize::MAX / 4).to_string());
    let output = run_command(command);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stdout.contains("node 3: "), "{output:?}");
}
