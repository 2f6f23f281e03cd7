//! `chat say -` sends or reports each line of its input.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use paxos_tests::processes::binary::app;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::{Cluster, Process, until};
use rustix::io::ioctl_fionread;
use rustix::process::{Pid, Signal, kill_process};

/// Starts a writer, and waits until its first message has arrived.
fn writer(cluster: &Cluster, room: &str) -> Process {
    let mut say = cluster.spawn(&["say", room, "-", "--timeout", "60s"]);
    say.write("first\n");
    say.wait_for_line("#1");
    say
}

fn texts(cluster: &Cluster, room: &str) -> Vec<String> {
    let history = cluster.run(&["history", room, "--read", "linearizable", "--timeout", "60s"]);
    history.assert_ok().lines().map(|line| line.rsplit("  ").next().unwrap().to_owned()).collect()
}

/// There are more reports than a pipe and the queue for stderr hold together.
fn a_slow_reader_gets_every_report(cluster: &Cluster) {
    let input = cluster.folder().join("bad-lines");
    fs::write(&input, b"\xff\n".repeat(6000)).unwrap();
    let script =
        r#""$0" say bad - --cluster "$1" <"$2" 2>&1 | { sleep 1; grep -c 'and is skipped'; }"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).args([app("chat"), cluster.file(), input]);
    assert_eq!(run_command(shell).assert_ok(), "6000");
}

fn a_signal_ends_a_writer_whose_stdout_is_full(cluster: &Cluster) {
    let input = cluster.folder().join("short-lines");
    fs::write(&input, "x\n".repeat(2000)).unwrap();
    let room = "r".repeat(60);
    let mut command = app_command("chat", ["say", &room, "-", "-o", "json", "--timeout", "1s"]);
    command.env("PAXOS_CLUSTER", cluster.file()).stdin(File::open(input).unwrap());
    let mut say = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let stdout = say.stdout.take().unwrap();
    until("the pipe fills", || (ioctl_fionread(&stdout).unwrap() > 8000).then_some(()));
    kill_process(Pid::from_child(&say), Signal::TERM).unwrap();
    until("the writer ends", || say.try_wait().unwrap());
    assert_eq!(say.wait().unwrap().code(), Some(143));
}

#[test]
fn no_line_is_lost_silently_at_bad_bytes_or_at_a_signal() {
    let mut cluster = Cluster::for_clients("chat");

    let mut garbled = cluster.spawn(&["say", "garbled", "-", "--quiet"]);
    garbled.write("first\nbad\0\u{1b}[2J\nlast\n");
    garbled.wait_for_line("#2");
    garbled.close_stdin();
    let reports = [r#"line 2 of stdin is no text in UTF-8, and is skipped: "bad\x00\x1b[2J""#];
    garbled.wait().assert_error(64, &reports);
    assert_eq!(texts(&cluster, "garbled"), ["first", "last"]);

    a_slow_reader_gets_every_report(&cluster);
    a_signal_ends_a_writer_whose_stdout_is_full(&cluster);

    let mut patient = writer(&cluster, "patient");
    cluster.kill_all();
    let mut hasty = cluster.spawn(&["say", "hasty", "-", "--timeout", "100ms"]);
    hasty.write("first\n");
    until("the line is in flight", || hasty.stderr().contains("the messages wait").then_some(()));
    hasty.write("second\nthird\nfou");
    hasty.signal(Signal::INT);
    let reports = [
        r#""first" may have been sent"#,
        r#"not sent: 2 messages, from "second" to "third""#,
        r#"nothing is sent from line 4 of stdin on: "fou""#,
    ];
    hasty.wait().assert_error(130, &reports);

    patient.write("second\nthird\n");
    patient.signal(Signal::TERM);
    cluster.start_all();
    let output = patient.wait();
    assert_eq!((output.code, &*output.stdout), (Some(143), "#1\n#2\n#3\n"), "{output:?}");
    assert_eq!(texts(&cluster, "patient"), ["first", "second", "third"]);

    // The writer would inherit an ignored SIGHUP, as under `nohup`.
    if !paxos_app::exit::Signals::is_ignored(tokio::signal::unix::SignalKind::hangup()) {
        let mut hung_up = writer(&cluster, "hung-up");
        hung_up.write("second\n");
        hung_up.signal(Signal::HUP);
        let output = hung_up.wait();
        assert_eq!((output.code, &*output.stdout), (Some(129), "#1\n#2\n"), "{output:?}");
    }
}
