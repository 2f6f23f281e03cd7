//! Tests of the demos: their output, and that they clean up however they end.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use paxos_tests::processes::process::{app_command, is_running};
use paxos_tests::processes::{Process, until};
use rustix::process::Signal;

/// Held during each demo. Demos have strict time limits, so none may slow down another one.
static RUNNING_DEMO: Mutex<()> = Mutex::new(());

fn run_alone() -> MutexGuard<'static, ()> {
    RUNNING_DEMO.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the demo of an app with its temporary files in `folder`.
fn demo(app: &'static str, folder: &Path) -> Process {
    let mut command = app_command(app, ["demo"]);
    command.env("TMPDIR", folder);
    Process::start(command)
}

/// The process ids of the nodes, which the demo prints.
fn nodes(demo: &mut Process) -> Vec<u32> {
    let lines = (1..=3).map(|node| demo.wait_for_line(&format!("node {node} is ready at ")));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

#[track_caller]
fn assert_clean(folder: &Path, nodes: &[u32]) {
    let left: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(left.is_empty(), "{left:?}");
    for node in nodes {
        until("a node has ended", || (!is_running(*node)).then_some(()));
    }
}

/// Runs the demo of an app, and checks that its output contains `parts`. `result` returns the
/// expected last line for the number in it, which must be at least `minimum`. Returns the output.
fn check_demo(
    app: &'static str,
    parts: &[&str],
    minimum: u64,
    result: impl Fn(u64) -> String,
) -> String {
    let _alone = run_alone();
    let folder = tempfile::tempdir().unwrap();
    let mut demo = demo(app, folder.path());
    let nodes = nodes(&mut demo);
    assert!(nodes.iter().all(|node| is_running(*node)), "{nodes:?}");
    let output = demo.wait();
    let last = output.assert_ok().lines().last().unwrap();
    let number = last.split([' ', ',']).nth(1).unwrap().parse().unwrap();
    assert_eq!(last, result(number));
    assert!(number >= minimum, "{last}");
    for part in parts {
        assert!(output.stdout.contains(part), "no {part:?} in {}", output.stdout);
    }
    assert_clean(folder.path(), &nodes);
    output.stdout
}

#[test]
fn the_demo_of_the_counter_prints_its_result_and_cleans_up() {
    let parts = ["kill -9 ", "increments continue", "has caught up", "read through node 3"];
    check_demo("counter", &parts, 2000, |number| {
        format!("acknowledged {number}, counter {number}, lost 0, doubled 0")
    });
}

#[test]
fn the_demo_of_the_chat_prints_its_result_and_cleans_up() {
    let parts = ["kill -9 ", "messages continue", "has caught up"];
    let output = check_demo("chat", &parts, 500, |number| {
        format!("said {number}, seen {number} on 3 of 3, lost 0, repeated 0")
    });
    // A follower reads at the first leader. After a stall, another node may lead and be killed.
    let first = output.split_once(" leads").unwrap().0.rsplit(' ').next().unwrap();
    let was_killed = output.contains(&format!("node {first}, the leader"));
    assert!(!was_killed || output.contains("continues at"), "{output}");
}

#[test]
fn the_demo_of_the_locks_prints_its_result_and_cleans_up() {
    check_demo("lock", &["kill -9 "], 100, |number| {
        format!("grants {number}, overlaps 0, tokens rising, lost 0")
    });
}

#[test]
fn an_interrupted_demo_cleans_up() {
    let _alone = run_alone();
    for (signal, words, code) in
        [(Signal::INT, "clients increment", 130), (Signal::TERM, "kill -9", 143)]
    {
        let folder = tempfile::tempdir().unwrap();
        let mut demo = demo("counter", folder.path());
        let nodes = nodes(&mut demo);
        demo.wait_for_line(words);
        demo.signal(signal);
        assert_eq!(demo.wait().code, Some(code));
        assert_clean(folder.path(), &nodes);
    }
}

#[test]
fn the_nodes_of_a_killed_demo_end_too() {
    let _alone = run_alone();
    let folder = tempfile::tempdir().unwrap();
    let mut demo = demo("counter", folder.path());
    let nodes = nodes(&mut demo);
    demo.kill();
    for node in nodes {
        until("a node has noticed", || (!is_running(node)).then_some(()));
    }
}
