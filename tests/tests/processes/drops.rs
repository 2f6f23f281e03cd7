//! A cluster drops a command at which every replica fails, and no other one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use counter::{CounterCommand, CounterService};
use paxos_app::internal::with_client;
use paxos_core::{IdempotencyKey, Position, Slot, TopicFilter};
use paxos_net::internal::FailedCommand;
use paxos_net::{ClientError, Watched};
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::{CORRECTED, FAILING, HOLDS};
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{FailingCluster, Load, Machine, Process, until};
use rustix::process::Signal;

use crate::backup_faults::files;
use crate::backup_follow;
use crate::rejoins::data;

const DROPPED: &str = "the cluster has dropped it";

/// A replica would hold a slot after two failures.
const MANY_EXITS: usize = 4;

/// Commands that are sent together almost always share a batch.
const BATCH_ATTEMPTS: usize = 5;

#[track_caller]
fn assert_dropped(nodes: &FailingCluster, name: &str) {
    nodes.counter(&["incr", name]).assert_error(1, &[DROPPED]);
}

#[track_caller]
fn assert_everywhere(nodes: &FailingCluster, name: &str, value: u64) {
    for node in 1..=3 {
        assert_eq!(nodes.value_at(node, name), value, "{name} at node {node}");
    }
}

fn exits(nodes: &FailingCluster) -> [usize; 3] {
    [1, 2, 3].map(|node| nodes.node(node).exits())
}

/// The ends of the lines in which a node has logged drops. They name the slot and the index.
fn drop_lines(nodes: &FailingCluster, node: u64) -> Vec<String> {
    let log = nodes.node(node).log();
    let ends = log.lines().filter_map(|line| line.split_once("has dropped a command at which"));
    ends.map(|(_, end)| end.to_owned()).collect()
}

/// The slot in which node 1 has failed at this counter.
fn failed_slot(nodes: &FailingCluster, name: &str) -> Slot {
    let paths = files(&data(&nodes.cluster, 1), "json");
    let mut reports = paths
        .iter()
        .filter_map(|path| serde_json::from_slice::<FailedCommand>(&fs::read(path).unwrap()).ok());
    reports.find(|report| report.command.as_ref().unwrap().contains(name)).unwrap().slot
}

/// The slot of the last event of each topic that a node still has.
fn events_at(nodes: &FailingCluster, node: u64) -> BTreeMap<String, Slot> {
    let events = with_client(nodes.cluster.client_config_via(node), async |client| {
        let last = format!("last-{}", client.read_index().await?.0);
        client
            .execute_as::<CounterService>(&CounterCommand::Incr { name: last.clone(), by: 1 })
            .await??;
        let topics = vec![TopicFilter::Prefix(String::new())];
        let mut watcher = client.watch(topics, Position::start_of(Slot::FIRST));
        let mut events = BTreeMap::new();
        while !events.contains_key(&last) {
            let watched = tokio::time::timeout(TIMEOUT, watcher.next()).await??;
            if let Watched::Event { position, topic, .. } = watched {
                events.insert(topic, position.slot);
            }
        }
        Ok(events)
    });
    events.unwrap()
}

/// Increments the counters at once, each with its name as the key. `None` stands for a drop.
fn send_together(nodes: &FailingCluster, names: &[String; 4]) -> [Option<u64>; 4] {
    let config = nodes.cluster.client_config_via(nodes.cluster.leader());
    let replies = with_client(config, async |client| {
        client.read_index().await?;
        let send = async |index: usize| {
            let command = CounterCommand::Incr { name: names[index].clone(), by: 1 };
            let key = IdempotencyKey::new(&names[index], b"");
            match client.execute_once_as::<CounterService>(key, &command).await {
                Err(ClientError::Dropped) => None,
                reply => Some(reply.unwrap().unwrap()),
            }
        };
        Ok(tokio::join!(biased; send(0), send(1), send(2), send(3)).into())
    });
    replies.unwrap()
}

/// Sends two bad commands between two good ones, until all four have shared a slot.
fn drop_two_of_a_batch(store: &str, [first, second]: [&str; 2]) {
    let nodes = FailingCluster::started(store);
    for attempt in 0..BATCH_ATTEMPTS {
        let names = ["before", first, second, "after"].map(|name| format!("{name}-{attempt}"));
        let [before, first, second, after] = &names;
        let replies = [Some(1), None, None, Some(1)];
        assert_eq!(send_together(&nodes, &names), replies);

        let after_outage = exits(&nodes);
        assert_eq!(send_together(&nodes, &names), replies, "the same keys");
        assert_dropped(&nodes, second);
        for (name, reply) in names.iter().zip(replies) {
            assert_everywhere(&nodes, name, reply.unwrap_or(0));
        }
        assert_eq!(exits(&nodes), after_outage, "a repeat has run");
        // The slot has begun several times after its first drop.
        let lines = drop_lines(&nodes, 1);
        assert_eq!(lines.len(), BTreeSet::from_iter(&lines).len(), "{lines:?}");

        let slot = failed_slot(&nodes, first);
        let mut is_shared = failed_slot(&nodes, second) == slot;
        for node in 1..=3 {
            let events = events_at(&nodes, node);
            assert!(!events.contains_key(first) && !events.contains_key(second), "{events:?}");
            is_shared &= events.get(before) == Some(&slot) && events.get(after) == Some(&slot);
        }
        if is_shared {
            return;
        }
    }
    panic!("the commands have never shared a slot");
}

#[test]
#[ignore = "slow"]
fn a_stack_overflow_and_a_failed_allocation_leave_the_rest_of_their_batch() {
    drop_two_of_a_batch("memory", ["overflow", "allocation"]);
}

#[test]
#[ignore = "slow"]
fn an_error_of_sqlite_and_an_abort_leave_the_rest_of_their_batch() {
    drop_two_of_a_batch("sqlite", ["database", "abort"]);
}

#[test]
#[ignore = "slow"]
fn the_other_stores_keep_the_rest_of_a_batch() {
    drop_two_of_a_batch("keys", ["panic", "abort"]);
    drop_two_of_a_batch("redb", ["database", "panic"]);
}

#[test]
#[ignore = "slow"]
fn each_store_survives_each_kind_of_failure_under_load() {
    for store in ["memory", "keys", "sqlite", "redb"] {
        let nodes = FailingCluster::started(store);
        let load = Load::start(nodes.cluster.client_config(), 2, "hits");
        for name in ["panic", "abort", "overflow", "allocation", "database"] {
            load.await_more(10);
            assert_dropped(&nodes, name);
            assert_everywhere(&nodes, name, 0);
        }
        assert_everywhere(&nodes, "hits", load.stop());
    }
}

/// A corrected program would count `panic`, if it ran the command.
fn assert_restored_without_it(store: &str, from: &Path, options: &[&str], hits: u64) {
    let line = [&["restore", path_text(from)], options].concat();
    let mut restored = FailingCluster::create(store, &line);
    restored.start_all(CORRECTED);
    assert_eq!(["panic", "hits"].map(|name| restored.value_at(1, name)), [0, hits], "{line:?}");
}

/// `backup --commands` marks one command, which is in this slot.
#[track_caller]
fn assert_marked(nodes: &FailingCluster, options: &[&str], slot: &str) {
    let commands = backup_follow::commands(&nodes.cluster, options);
    let marked = commands.iter().filter(|command| command["dropped"] == true);
    assert_eq!(Vec::from_iter(marked.map(|command| command["slot"].to_string())), [slot]);
}

fn add_base(nodes: &FailingCluster) {
    let folder = backup_follow::folder(&nodes.cluster);
    let follower = backup_follow::follow(&nodes.cluster, &["--base-every", "1s"]);
    until("the backup has a second base", || {
        nodes.counter(&["incr", "probe"]).assert_ok();
        (files(&folder, "snap").len() > 1).then_some(())
    });
    backup_follow::stop(&nodes.cluster, follower);
}

fn the_verdict_lasts_in_backups(store: &str) {
    let mut nodes = FailingCluster::started(store);
    let follower = backup_follow::follow(&nodes.cluster, &[]);
    nodes.counter(&["incr", "hits"]).assert_ok();
    assert_dropped(&nodes, "panic");
    nodes.counter(&["incr", "hits"]).assert_ok();
    backup_follow::stop(&nodes.cluster, follower);
    let slot = failed_slot(&nodes, "panic").0.to_string();
    let before_verdict = ["--until", &slot];

    let folder = backup_follow::folder(&nodes.cluster);
    assert_restored_without_it(store, &folder, &[], 2);
    assert_restored_without_it(store, &folder, &before_verdict, 1);
    assert_marked(&nodes, &[], &slot);
    assert_marked(&nodes, &before_verdict, &slot);

    nodes.cluster.await_caught_up();
    nodes.kill(3);
    assert_restored_without_it(store, &data(&nodes.cluster, 3), &before_verdict, 1);

    let file = nodes.cluster.folder().join("single");
    nodes.cluster.run_as_admin(&["backup", path_text(&file)]).assert_ok();
    assert_restored_without_it(store, &file, &[], 2);

    // Now a later base has the drop, and the log is not searched.
    add_base(&nodes);
    assert_restored_without_it(store, &folder, &before_verdict, 1);
    assert_marked(&nodes, &[], &slot);
}

fn the_verdict_lasts_in_the_cluster(store: &str) {
    let mut nodes = FailingCluster::started(store);
    assert_dropped(&nodes, "panic");
    assert!(nodes.node(1).log().contains("the cluster can drop it"));
    nodes.node(1).await_log("it asks for a retry in 30 s");
    nodes.node(1).await_log("is past the failed slot, and resumes");
    assert_eq!(drop_lines(&nodes, 1).len(), 1);
    nodes.start_all(CORRECTED);
    assert_everywhere(&nodes, "panic", 0);
    assert!(drop_lines(&nodes, 1).is_empty(), "a replay has logged the drop");

    nodes.start(3, CORRECTED, &["--rejoin"]);
    nodes.await_serving();
    fs::remove_file(data(&nodes.cluster, 3).join("drops")).unwrap();
    nodes.node(3).await_log("drops was deleted or moved while the node was running");
    nodes.node(3).await_log("the damaged data is now in");
    assert_eq!(nodes.value_at(3, "panic"), 0);

    let added = nodes.cluster.add_member(&["members", "add", "ADDRESS"]);
    nodes.start(added, CORRECTED, &[]);
    assert_eq!(nodes.value_at(added, "panic"), 0);

    until("all nodes have a snapshot", || nodes.cluster.run_as_admin(&["snapshot", "now"]).ok());
    nodes.start_all(CORRECTED);
    assert_everywhere(&nodes, "panic", 0);
}

#[test]
#[ignore = "slow"]
fn the_verdict_outlasts_restarts_a_rejoin_a_new_member_and_a_snapshot() {
    the_verdict_lasts_in_the_cluster("memory");
}

#[test]
#[ignore = "slow"]
fn no_restore_runs_a_dropped_command() {
    the_verdict_lasts_in_backups("memory");
}

#[test]
#[ignore = "slow"]
fn the_verdict_lasts_with_each_database() {
    for store in ["keys", "sqlite", "redb"] {
        the_verdict_lasts_in_the_cluster(store);
        the_verdict_lasts_in_backups(store);
    }
}

/// Returns the client of a command at which nodes 1 and 2 wait for node 3.
fn hold_without_node_3(nodes: &FailingCluster) -> Process {
    let client = nodes.spawn_counter(&["incr", "panic"]);
    nodes.await_hold(1);
    nodes.await_hold(2);
    client
}

#[test]
#[ignore = "slow"]
fn a_later_base_replaces_a_verdict_in_a_gap_of_a_backup() {
    let mut nodes = FailingCluster::started("memory");
    nodes.kill(3);
    let folder = backup_follow::folder(&nodes.cluster);
    let list = ["backup", "--commands", path_text(&folder)];
    let follower = backup_follow::follow(&nodes.cluster, &[]);
    let client = hold_without_node_3(&nodes);
    until("the backup has the command", || nodes.cluster.run(&list).stdout.find("panic"));
    follower.signal(Signal::TERM);
    follower.wait().assert_failed(143);
    nodes.start(3, FAILING, &[]);
    client.wait().assert_error(1, &[DROPPED]);

    // Each run closes its file, so the second one has the verdict.
    backup_follow::stop(&nodes.cluster, backup_follow::follow(&nodes.cluster, &[]));
    add_base(&nodes);
    fs::remove_file(&files(&folder, "slots")[1]).unwrap();
    let slot = failed_slot(&nodes, "panic").0.to_string();
    let before_gap = ["--until", &slot];
    assert_restored_without_it("memory", &folder, &before_gap, 0);
    assert_marked(&nodes, &before_gap, &slot);

    for base in &files(&folder, "snap")[1..] {
        fs::remove_file(base).unwrap();
    }
    let listed = nodes.cluster.run(&[&list[..], &before_gap].concat());
    assert!(!listed.assert_ok().contains("dropped"), "{listed:?}");
    assert!(listed.stderr.contains("may lack its mark"), "{listed:?}");
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn the_status_shows_a_replica_that_has_no_space_for_a_verdict() {
    let mut nodes = FailingCluster::create("memory", &["init"]);
    nodes.cluster.set_machine(1, Machine { can_fill: true, ..Machine::default() });
    nodes.start_all(FAILING);
    nodes.await_serving();
    nodes.kill(3);
    let client = hold_without_node_3(&nodes);
    fs::write(nodes.cluster.full_file(1), "/data/drops").unwrap();
    nodes.start(3, FAILING, &[]);
    let status = || nodes.cluster.run(&["status", "--check"]);
    until("the status names the file", || status().stdout.find("no space for the file `drops`"));
    client.wait().assert_error(1, &[DROPPED]);
    fs::remove_file(nodes.cluster.full_file(1)).unwrap();
    assert_everywhere(&nodes, "panic", 0);
    until("all is well", || status().ok());
}

#[test]
fn a_command_that_one_replica_has_completed_is_never_dropped() {
    let mut nodes = FailingCluster::create("memory", &["init"]);
    nodes.start(1, FAILING, &[]);
    nodes.start(2, CORRECTED, &[]);
    nodes.start(3, CORRECTED, &[]);
    nodes.await_serving();
    assert_eq!(nodes.counter(&["incr", "panic"]).assert_ok(), "1");
    until("node 1 fails after its hold", || (nodes.node(1).exits() >= MANY_EXITS).then_some(()));
    assert!(nodes.node(1).log().contains(HOLDS));

    // Now every program fails at the old command. The last node may lack a quorum to get there.
    nodes.start_all(FAILING);
    until("a majority keeps failing", || {
        exits(&nodes).into_iter().filter(|exits| *exits >= MANY_EXITS).nth(1)
    });
    nodes.start_all(CORRECTED);
    assert_everywhere(&nodes, "panic", 1);
}

#[test]
fn a_replica_with_never_drop_makes_the_cluster_wait_for_a_corrected_program() {
    let mut nodes = FailingCluster::started("memory");
    nodes.start(3, FAILING, &["--never-drop"]);
    let client = hold_without_node_3(&nodes);
    until("node 3 keeps failing", || (nodes.node(3).exits() >= MANY_EXITS).then_some(()));
    assert!(!nodes.node(3).log().contains(HOLDS));
    nodes.start_all(CORRECTED);
    assert_eq!(client.wait().assert_ok(), "1");
    assert_everywhere(&nodes, "panic", 1);
}

#[test]
#[ignore = "slow"]
fn a_corrected_quorum_ends_the_wait_for_a_replica_that_is_down() {
    let mut nodes = FailingCluster::started("memory");
    nodes.counter(&["incr", "hits"]).assert_ok();
    nodes.kill(3);
    let client = hold_without_node_3(&nodes);
    nodes.kill(1);
    assert_restored_without_it("memory", &data(&nodes.cluster, 1), &[], 1);

    nodes.start(1, CORRECTED, &[]);
    nodes.start(2, CORRECTED, &[]);
    assert_eq!(client.wait().assert_ok(), "1");
    nodes.start(3, CORRECTED, &[]);
    assert_everywhere(&nodes, "panic", 1);
}

#[test]
#[ignore = "slow"]
fn a_replica_that_returns_completes_the_drop_although_the_disk_of_another_hangs() {
    let mut nodes = FailingCluster::create("memory", &["init"]);
    nodes.cluster.set_machine(1, Machine { can_hang: true, ..Machine::default() });
    nodes.start_all(FAILING);
    nodes.await_serving();
    nodes.kill(3);
    let client = hold_without_node_3(&nodes);
    fs::write(nodes.cluster.hang_file(1), "/data/drops").unwrap();
    nodes.start(3, FAILING, &[]);
    client.wait().assert_error(1, &[DROPPED]);
    until("the status names the disk", || {
        nodes.cluster.run(&["status", "--check"]).stdout.find("node 1: its disk has not")
    });
    fs::remove_file(nodes.cluster.hang_file(1)).unwrap();
    assert_everywhere(&nodes, "panic", 0);
}
