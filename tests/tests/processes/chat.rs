//! Tests of the `chat` program: its output, and that followers see every message exactly once
//! despite node failures.

use chat::client::cursor::RoomUpdate;
use chat::client::follower::{Follower, FollowerEvent, Start};
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, CommandOutput, Process, RoleLayout};
use rustix::process::Signal;
use serde_json::Value;

const CHAT: &str = "chat";

/// A long timeout for commands, for slow machines.
const LONG_TIMEOUT: [&str; 2] = ["--timeout", "30s"];

fn run(cluster: &Cluster, line: &[&str]) -> CommandOutput {
    cluster.run(&[line, &LONG_TIMEOUT].concat())
}

/// Sends `count` numbered messages to a room, and waits until all are acknowledged.
fn say(cluster: &Cluster, room: &str, from: u64, count: u64, rest: &str) {
    let mut say = cluster.spawn(&[&["say", room, "-"], &LONG_TIMEOUT[..]].concat());
    let lines: String = (from..from + count).map(|number| format!("m{number}{rest}\n")).collect();
    say.write(&lines);
    say.close_stdin();
    let said = say.wait();
    let ids: Vec<_> = said.assert_ok().lines().map(str::to_owned).collect();
    let all: Vec<_> = (from..from + count).map(|number| format!("#{number}")).collect();
    assert_eq!(ids, all);
}

/// Starts a follower that begins with the first message.
fn follow(cluster: &Cluster, room: &str, node: u64) -> Process {
    let via = node.to_string();
    cluster.spawn(&["tail", room, "-f", "--from", "start", "-o", "json", "--via", &via])
}

/// Asserts that the follower prints the messages `from` to `upto`, in order.
#[track_caller]
fn expect_messages(follower: &mut Process, from: u64, upto: u64) {
    for number in from..=upto {
        let message = loop {
            let line = follower.next_line().expect("a follower does not end");
            let value: Value = serde_json::from_str(&line).unwrap();
            assert!(value.get("gone").is_none(), "{line}");
            // Progress lines without a message are skipped.
            if value.get("seq").is_some() {
                break value;
            }
        };
        assert_eq!(message["seq"], number);
        let text = message["text"].as_str().unwrap();
        assert!(text.starts_with(&format!("m{number}")), "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn every_documented_command_has_its_exact_output() {
    let mut cluster = Cluster::started_app(CHAT);
    assert_eq!(run(&cluster, &["say", "tea", "who wants some?"]).assert_ok(), "#1");
    let json = run(&cluster, &["say", "tea", "me\u{1b}[2J", "-o", "json"]);
    assert_eq!(json.assert_ok(), r#"{"v":1,"room":"tea","seq":2}"#);
    say(&cluster, "logs", 1, 3, "");

    let history = run(&cluster, &["history", "tea", "--read", "linearizable"]);
    let lines: Vec<_> = history.assert_ok().lines().collect();
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].starts_with("#1 ") && lines[0].ends_with(" client  who wants some?"));
    assert!(lines[1].ends_with(r" client  me\u{1b}[2J"), "{lines:?}");
    let before = run(&cluster, &["history", "logs", "--before", "3", "--limit", "1", "-o", "json"]);
    let page: Vec<Value> =
        before.assert_ok().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&page[0]["seq"], &page[0]["text"]), (&2.into(), &"m2".into()));
    assert_eq!((&page[1]["caught_up_to"], &page[1]["read"]), (&3.into(), &"linearizable".into()));

    let tail = run(&cluster, &["tail", "logs", "-n", "2", "--via", "2"]);
    assert_eq!(tail.assert_ok().lines().count(), 2, "{tail:?}");
    assert!(tail.stderr.contains("caught up to #3") && tail.stderr.contains("slot"), "{tail:?}");
    let rooms = run(&cluster, &["rooms"]);
    assert!(rooms.assert_ok().starts_with("logs  #3  from #1  "), "{rooms:?}");
    assert!(rooms.assert_ok().contains("\ntea   #2  from #1  "), "{rooms:?}");

    let verified = run(&cluster, &["verify", "--all-nodes", "tea"]);
    assert_eq!(verified.assert_ok(), "identical to #2 on 3 of 3");
    assert_eq!(run(&cluster, &["verify", "tea"]).assert_ok(), "intact from #1 to #2");
    cluster.kill(3);
    // If node 3 has led, this waits for the next leader.
    run(&cluster, &["history", "tea", "--read", "linearizable"]).assert_ok();
    let down = cluster.run(&["verify", "--all-nodes", "tea", "--timeout", "4s"]);
    assert_eq!(down.stdout.trim_end(), "identical to #2 on 2 of 3");
    down.assert_error(75, &["node 3: ", "1 of 3 nodes did not answer"]);
}

#[test]
fn a_node_without_a_quorum_answers_only_reads_that_may_be_stale() {
    let mut cluster = Cluster::started_app(CHAT);
    say(&cluster, "tea", 1, 1, "");
    cluster.await_caught_up();
    cluster.kill(2);
    cluster.kill(3);
    let reads = [&["history", "tea"][..], &["tail", "tea"], &["verify", "tea"], &["rooms"]];
    let waiting = reads.map(|read| cluster.spawn(&[read, &["--timeout", "1s"]].concat()));
    for (read, process) in reads.into_iter().zip(waiting) {
        assert_eq!(process.wait().code, Some(69), "{read:?}");
        let stale = run(&cluster, &[read, &["--read", "stale"]].concat());
        assert!(stale.assert_ok().contains("#1"), "{stale:?}");
    }
}

#[test]
fn verify_compares_only_nodes_that_store_messages() {
    let mut cluster = Cluster::started_app_with_layout(CHAT, RoleLayout::Separate);
    assert_eq!(run(&cluster, &["say", "tea", "hi"]).assert_ok(), "#1");
    let verified = run(&cluster, &["verify", "--all-nodes", "tea"]);
    assert_eq!(verified.assert_ok(), "identical to #1 on 3 of 3", "of six, three are witnesses");
    cluster.kill_all();
    let output = cluster.run(&["tail", "tea", "--read", "stale", "--timeout", "3s"]);
    output.assert_error(69, &["could not read from any node", "left "]);
}

#[test]
fn bad_input_is_rejected_with_a_clear_error() {
    let cluster = Cluster::for_clients(CHAT);
    let long = "x".repeat(5000);
    for (line, code, words) in [
        (vec!["say", "two words", "hi"], 64, "must not contain spaces"),
        (vec!["say", "tea", ""], 64, "1 to 4096 bytes, not 0"),
        (vec!["say", "tea", &long], 64, "1 to 4096 bytes, not 5000"),
        (vec!["say", "tea"], 64, "TEXT"),
        (vec!["say"], 64, "ROOM"),
        (vec!["say", "", "hi"], 64, "1 to 64 bytes"),
        (vec!["tail"], 64, "ROOM"),
        (vec!["tail", "two words"], 64, "must not contain spaces"),
        (vec!["tail", "tea", "-n", "5", "--from", "7"], 64, "cannot be used with"),
        (vec!["tail", "tea", "--from", "yesterday"], 64, "nor `start`"),
        (vec!["tail", "tea"], 1, "room tea does not exist yet"),
        (vec!["tail", "tea", "--via", "9"], 78, "contains no node 9"),
        (vec!["history", "tea"], 1, "room tea does not exist yet"),
        (vec!["history"], 64, "ROOM"),
        (vec!["history", "tea", "--before", "0"], 64, "before"),
        (vec!["history", "tea", "--via", "nowhere"], 78, "nowhere is not an address"),
        (vec!["history", "tea", "--limit", "0"], 64, "limit"),
        (vec!["history", "tea", "--at-least", "7", "--read", "lease"], 64, "--at-least"),
        (vec!["verify", "--all-nodes", "tea"], 1, "room tea does not exist yet"),
        (vec!["verify", "tea"], 1, "room tea does not exist yet"),
        (vec!["verify", "--all-nodes"], 64, "ROOM"),
        (vec!["verify", "tea", "--all-nodes", "--via", "n"], 64, "cannot be used with"),
        (vec!["rooms", "tea"], 64, "tea"),
        (vec!["rooms", "--read", "newest"], 64, "newest"),
        (vec!["demo", "tea"], 64, "tea"),
    ] {
        cluster.run(&line).assert_error(code, &[words]);
    }
    let mut say = cluster.spawn(&["say", "tea", "-"]);
    say.write(&format!("one\n\n{long}\nthree\n"));
    say.close_stdin();
    assert_eq!(say.wait().assert_ok(), "#1\n#2\n#3\n#4", "the long line becomes two messages");
    let missing = ["rooms", "--cluster", "nowhere/cluster.toml"];
    run_app(CHAT, missing).assert_error(78, &["nowhere/cluster.toml"]);
    assert_eq!(run(&cluster, &["say", "tea", "still there"]).assert_ok(), "#5");
}

#[test]
#[ignore = "slow"]
fn cli7_d15_a_suspended_follower_gets_every_message_once_and_in_order() {
    const BEFORE: u64 = 100;
    const WHILE_SUSPENDED: u64 = 5_000;
    let mut cluster = Cluster::started_app(CHAT);
    let mut slow = follow(&cluster, "tea", 2);
    let mut other = follow(&cluster, "tea", 2);
    say(&cluster, "tea", 1, BEFORE, "");
    expect_messages(&mut slow, 1, BEFORE);
    slow.signal(Signal::STOP);
    let rest = " and so on".repeat(100);
    say(&cluster, "tea", BEFORE + 1, WHILE_SUSPENDED, &rest);
    // The suspended follower delays no other follower, and its node keeps only the room for it.
    expect_messages(&mut other, 1, BEFORE + WHILE_SUSPENDED);
    let peak = cluster.node(2).memory_peak();
    assert!(peak < 256 << 20, "{peak} bytes");
    slow.signal(Signal::CONT);
    expect_messages(&mut slow, BEFORE + 1, BEFORE + WHILE_SUSPENDED);
    say(&cluster, "tea", BEFORE + WHILE_SUSPENDED + 1, 10, "");
    expect_messages(&mut slow, BEFORE + WHILE_SUSPENDED + 1, BEFORE + WHILE_SUSPENDED + 10);
}

#[tokio::test]
#[ignore = "slow"]
async fn d15_a_lagging_follower_is_notified_and_misses_no_message() {
    // More than fits into the event buffer of a node.
    const IN_OTHER_ROOM: u64 = 4_400;
    let cluster = Cluster::started_app(CHAT);
    say(&cluster, "tea", 1, 10, "");
    cluster.await_caught_up();
    let config = cluster.client_config_via(2);
    let mut follower = Follower::new(config, "tea", Start::At(1)).unwrap();
    let mut events = Vec::new();
    while !matches!(events.last(), Some(FollowerEvent::CaughtUp(newest)) if newest.answer == 10) {
        events.push(follower.next().await.unwrap());
    }
    // The follower is not polled in the meantime.
    say(&cluster, "tea", 11, 10, "");
    say(&cluster, "logs", 1, IN_OTHER_ROOM, &"x".repeat(4_000));
    cluster.await_caught_up();
    while messages(&events) < 20 {
        events.push(follower.next().await.unwrap());
    }
    assert!(events.contains(&FollowerEvent::Lagged), "{events:?}");
    let ids = events.iter().filter_map(|event| match event {
        FollowerEvent::Update(RoomUpdate::Said(message)) => Some(message.id),
        FollowerEvent::CaughtUp(_) | FollowerEvent::Lagged => None,
        other => panic!("{other:?}"),
    });
    assert!(ids.eq(1..=20), "{events:?}");
    follower.close().await;
}

/// The number of messages among the events.
fn messages(events: &[FollowerEvent]) -> usize {
    events
        .iter()
        .filter(|event| matches!(event, FollowerEvent::Update(RoomUpdate::Said(_))))
        .count()
}

#[test]
fn a_follower_continues_at_another_node_after_its_last_message() {
    let mut cluster = Cluster::started_app(CHAT);
    say(&cluster, "tea", 1, 50, "");
    let (leader, mut count) = (cluster.leader(), 50);
    let mut followers: Vec<_> = (1..=3).map(|node| follow(&cluster, "tea", node)).collect();
    followers.iter_mut().for_each(|follower| expect_messages(follower, 1, 50));
    for killed in [leader, leader % 3 + 1] {
        cluster.kill(killed);
        say(&cluster, "tea", count + 1, 50, "");
        followers.iter_mut().for_each(|follower| expect_messages(follower, count + 1, count + 50));
        count += 50;
        cluster.start(killed);
    }
    let verified = run(&cluster, &["verify", "--all-nodes", "tea"]);
    assert_eq!(verified.assert_ok(), "identical to #150 on 3 of 3");
}

#[test]
fn a_learner_serves_followers() {
    let mut cluster = Cluster::started_app(CHAT);
    say(&cluster, "tea", 1, 50, "");
    let replica = cluster.add_member(&["members", "add", "ADDRESS", "--role", "learner"]);
    cluster.start(replica);
    // The follower would leave a node that has not heard the leader yet.
    let via = cluster.address(replica);
    run(&cluster, &["history", "tea", "--read", "linearizable", "--via", via]).assert_ok();
    let mut follower = follow(&cluster, "tea", replica);
    expect_messages(&mut follower, 1, 50);
    say(&cluster, "tea", 51, 50, "");
    expect_messages(&mut follower, 51, 100);
    assert!(!follower.stderr().contains("left "), "{}", follower.stderr());
    let verified = run(&cluster, &["verify", "--all-nodes", "tea"]);
    assert_eq!(verified.assert_ok(), "identical to #100 on 4 of 4");
}
