//! A restored cluster reuses no number of the old one, nor of an earlier restore.

use std::fs;

use paxos_net::Client;
use paxos_tests::processes::binary::COUNTER;
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::locks::{LOCK, LONG_TIMEOUT};
use paxos_tests::processes::machine::Machine;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::{Cluster, CommandOutput, Process, until};
use serde_json::Value;

use crate::http_client::{first_event, get};

/// Returns the path of the backup.
fn back_up(cluster: &Cluster) -> String {
    let backup = path_text(&cluster.folder().join("backup")).to_owned();
    cluster.run_as_admin(&["backup", &backup]).assert_ok();
    backup
}

fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    cluster.run(&Vec::from_iter(line.split(' ').chain(LONG_TIMEOUT)))
}

fn json_lines(cluster: &Cluster, line: &str) -> Vec<Value> {
    let output = run(cluster, &format!("{line} -o json"));
    output.assert_ok().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Acquires and releases a lock. Returns the token and the session.
fn grant(cluster: &Cluster) -> [u64; 2] {
    let granted = json_lines(cluster, "acquire job").remove(0);
    run(cluster, &format!("release --session {}", granted["session"])).assert_ok();
    ["token", "session"].map(|field| granted[field].as_u64().unwrap())
}

#[track_caller]
fn assert_rising(last: [u64; 2], next: [u64; 2]) {
    for (last, next) in last.into_iter().zip(next) {
        assert!(last < next && next < 1 << 53, "{next} after {last}");
    }
}

#[test]
#[ignore = "slow"]
fn a_restored_lock_service_waits_and_then_has_higher_tokens_and_sessions() {
    let mut old = Cluster::started_with_http(LOCK, &["init"]);
    grant(&old);
    let backup = back_up(&old);
    let last = grant(&old);
    old.kill_all();
    assert_rising(last, grant(&Cluster::started_with_http(LOCK, &["restore", &backup])));
}

#[test]
fn a_restored_lock_service_says_why_it_grants_no_free_lock() {
    let old = Cluster::started_with_http(LOCK, &["init"]);
    // The wait follows the longest ttl, and then outlasts this test.
    run(&old, "acquire other --ttl 1h").assert_ok();
    let new = Cluster::started_with_http(LOCK, &["restore", &back_up(&old)]);
    run(&new, "acquire job -n").assert_error(75, &["after a restore"]);
    let _waiter = new.spawn(&["acquire", "job"]);
    until("`show` explains the queue", || {
        run(&new, "show job").stdout.contains("after a restore; 1 waiting").then_some(())
    });
}

#[test]
fn tokens_and_sessions_rise_after_all_disks_have_gone_back() {
    let mut cluster = Cluster::started_with_http(LOCK, &["init"]);
    grant(&cluster);
    cluster.kill_all();
    let disks = [1, 2, 3].map(|node| cluster.node_folder(node).join("data"));
    for disk in &disks {
        copy(disk, disk.with_extension("image"));
    }
    cluster.start_all();
    let last = grant(&cluster);
    cluster.kill_all();
    for disk in &disks {
        fs::remove_dir_all(disk).unwrap();
        fs::rename(disk.with_extension("image"), disk).unwrap();
    }
    cluster.start_all();
    assert_rising(last, grant(&cluster));
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn a_backup_from_the_future_is_restored_with_a_warning() {
    let old = Cluster::started_with_http(COUNTER, &["init"]);
    old.incr("hits", 1);
    let mut restore = app_command(COUNTER, ["restore", &back_up(&old), "--dir", "new"]);
    restore.args(["--nodes", "127.0.0.1:1"]).current_dir(old.folder());
    Machine { clock_offset_s: -30 * 24 * 3600, ..Machine::default() }.apply(&mut restore);
    let output = Process::start(restore).wait();
    output.assert_ok();
    assert!(output.stderr.contains("s ahead of the clock of this host"), "{output:?}");
}

/// The first request id of a new session.
async fn request_id(cluster: &Cluster) -> String {
    let client = Client::new(cluster.client_config()).unwrap();
    format!("{}:1", client.open().await.unwrap())
}

#[tokio::test]
async fn streams_and_request_ids_of_the_old_counter_are_recognized() {
    let path = "/v1/counters/hits";
    let mut old = Cluster::started_with_http(COUNTER, &["init"]);
    old.incr("hits", 1);
    let backup = back_up(&old);
    let repeat = format!("incr hits --request-id {}", request_id(&old).await);
    assert_eq!(run(&old, &repeat).assert_ok(), "2");
    let (old_id, _) = first_event(old.http_address(1), path, None);
    old.kill_all();

    let new = Cluster::started_with_http(COUNTER, &["restore", &backup]);
    let (new_id, event) = first_event(new.http_address(1), path, Some(&old_id));
    assert!(event["value"] == 1 && event["lagged"] == true, "{event}");
    run(&new, &format!("incr hits --request-id {}", request_id(&new).await)).assert_ok();
    let refused = run(&new, &repeat);
    assert!(refused.code != Some(0) && refused.stderr.contains("has expired"), "{refused:?}");
    assert_eq!(first_event(new.http_address(2), path, Some(&new_id)).1["value"], 2);
}

/// The ids of the messages that a command prints. It must report no deleted messages.
fn printed_ids(cluster: &Cluster, line: &str) -> Vec<u64> {
    let lines = json_lines(cluster, line);
    assert!(lines.iter().all(|line| line.get("gone").is_none()), "{lines:?}");
    ids(&lines)
}

fn ids(messages: &[Value]) -> Vec<u64> {
    messages.iter().filter_map(|message| message["seq"].as_u64()).collect()
}

#[test]
fn readers_of_a_room_cross_the_ids_that_a_restore_skips() {
    let path = "/v1/rooms/tea/messages";
    let say = |cluster: &Cluster, room: &str| printed_ids(cluster, &format!("say {room} hi"))[0];
    let mut old = Cluster::started_with_http("chat", &["init"]);
    assert_eq!([say(&old, "tea"), say(&old, "tea")], [1, 2]);
    let backup = back_up(&old);
    assert_eq!(say(&old, "tea"), 3);
    old.kill_all();

    let new = Cluster::started_with_http("chat", &["restore", &backup]);
    let mut tail = new.spawn(&["tail", "tea", "-f", "--from", "4", "-o", "json"]);
    tail.wait_for_line("caught_up_to");
    let jump = say(&new, "tea");
    assert!((4..1 << 53).contains(&jump), "{jump}");
    assert_eq!([say(&new, "tea"), say(&new, "later")], [jump + 1, jump]);
    for id in [jump, jump + 1] {
        assert!(tail.wait_for_line("seq").contains(&id.to_string()));
    }
    new.await_caught_up();
    for (line, expected) in [
        ("history tea", &[1, 2, jump, jump + 1][..]),
        ("tail tea -n 3", &[2, jump, jump + 1]),
        ("tail tea", &[1, 2, jump, jump + 1]),
        ("history later", &[jump]),
        ("tail later --from start", &[jump]),
    ] {
        assert_eq!(printed_ids(&new, line), expected, "{line}");
    }
    assert_eq!(run(&new, "verify tea").assert_ok(), format!("intact from #1 to #{}", jump + 1));
    assert_eq!(run(&new, "verify later").assert_ok(), format!("intact from #{jump} to #{jump}"));
    run(&new, "verify tea --all-nodes").assert_ok();

    let node = new.http_address(1);
    assert_eq!(first_event(node, path, Some("3")).1["seq"], jump);
    let page = get(node, &format!("{path}?after=1&limit=500"));
    assert_eq!(ids(page["messages"].as_array().unwrap()), [2, jump, jump + 1]);
    assert_eq!(get(node, "/v1/rooms/later/messages")["first"], jump);
}
