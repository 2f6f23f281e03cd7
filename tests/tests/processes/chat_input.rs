//! `chat say -` sends or reports each line of its input.

use paxos_tests::processes::{Cluster, Process, until};
use rustix::process::Signal;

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

#[test]
fn no_line_is_lost_silently_at_bad_bytes_or_at_a_signal() {
    let mut cluster = Cluster::started_app("chat");

    let mut garbled = cluster.spawn(&["say", "garbled", "-", "--quiet"]);
    garbled.write("first\nbad\0\u{1b}[2J\nlast\n");
    garbled.wait_for_line("#2");
    garbled.close_stdin();
    let reports = [r#"line 2 of stdin is no text in UTF-8, and is skipped: "bad\x00\x1b[2J""#];
    garbled.wait().assert_error(64, &reports);
    assert_eq!(texts(&cluster, "garbled"), ["first", "last"]);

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
    if !paxos_app::signals::is_ignored(tokio::signal::unix::SignalKind::hangup()) {
        let mut hung_up = writer(&cluster, "hung-up");
        hung_up.write("second\n");
        hung_up.signal(Signal::HUP);
        let output = hung_up.wait();
        assert_eq!((output.code, &*output.stdout), (Some(129), "#1\n#2\n"), "{output:?}");
    }
}
