//! Client commands in pipes, scripts and long-running jobs.

use std::process::Command;

use paxos_tests::processes::binary::app;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::{Cluster, until};

#[test]
fn watchers_end_when_their_reader_has_gone_away() {
    for (name, before, line) in [
        ("counter", &["incr", "hits"][..], "watch hits"),
        ("chat", &["say", "tea", "hello"], "tail tea -f"),
        ("lock", &["acquire", "nightly"], "watch nightly"),
    ] {
        let cluster = Cluster::for_clients(name);
        cluster.run(before).assert_ok();
        let mut shell = Command::new("sh");
        let (program, file) = (app(name), cluster.file());
        let (program, file) = (path_text(&program), path_text(&file));
        shell.args(["-c", &format!("{program} {line} --cluster {file} | head -n 1")]);
        let output = run_command(shell);
        assert_eq!(output.assert_ok().lines().count(), 1, "{name}: {output:?}");
    }
}

#[test]
fn messages_from_a_pipe_survive_an_outage() {
    let mut cluster = Cluster::for_clients("chat");
    let mut say = cluster.spawn(&["say", "logs", "-", "--timeout", "1"]);
    say.write("before\n");
    say.wait_for_line("#1");
    cluster.kill_all();
    say.write("during\n");
    until("the message waits", || say.stderr().contains("the messages wait").then_some(()));
    cluster.start_all();
    say.wait_for_line("#2");
    say.write("after\n");
    say.close_stdin();
    say.wait().assert_ok();
    let history = cluster.run(&["history", "logs", "--read", "linearizable"]);
    assert_eq!(history.assert_ok().lines().count(), 3, "{history:?}");
}

#[test]
fn numbers_and_options_are_read_as_users_write_them() {
    let cluster = Cluster::for_clients("counter");
    let file = cluster.file();
    let mut command = Command::new(app("counter"));
    command.args(["--cluster", path_text(&file), "incr", "hits", "--timeout", "5"]);
    assert_eq!(run_command(command).assert_ok(), "1");
    cluster.run(&["incr", "hits", "--by", "-1"]).assert_error(64, &["invalid value '-1'"]);
}
