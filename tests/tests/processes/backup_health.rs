//! A continuous backup does not look healthier than it is.

use std::fs;

use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::machine::Machine;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, Process, until};
use rustix::process::Signal;

use crate::backup_faults::{files, restore_hits};
use crate::backup_follow::{folder, follow, stop};

/// A backup with a cluster file of its own, which is never updated.
fn follow_on(machine: Machine, cluster: &Cluster, name: &str) -> Process {
    let file = format!("{name}.toml");
    fs::copy(cluster.file(), cluster.folder().join(&file)).unwrap();
    let mut command = counter_command(["backup", "--follow", name, "--cluster", &file]);
    command.args(["--identity", "admin", "--base-every", "0s", "--timeout", "60s"]);
    machine.apply(command.current_dir(cluster.folder()));
    let mut follower = Process::start(command);
    follower.wait_for_line("following");
    follower
}

fn await_findings(cluster: &Cluster, symptom: &str, count: usize) {
    until(&format!("{count} findings are {symptom}"), || {
        (cluster.status()["findings"].to_string().matches(symptom).count() == count).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_dead_backup_stays_a_warning_beside_its_copy_and_after_restarts_until_it_is_forgotten() {
    let mut cluster = Cluster::started();
    let original = follow(&cluster, &[]);
    let identity = cluster.node_folder(1).join("data/identity.json");
    until("a node has stored the backup", || fs::read_to_string(&identity).ok()?.find("backups"));
    stop(&cluster, original);
    copy(folder(&cluster), cluster.folder().join("copy"));
    let _copy = follow_on(Machine::default(), &cluster, "copy");
    cluster.kill_all();
    cluster.start_all();
    await_findings(&cluster, "backup_gone", 1);
    assert!(cluster.run(&["doctor"]).stdout.contains("--forget-stopped"));
    until("a node may restart", || cluster.run(&["status", "--check"]).ok());
    cluster.run(&["backup", "--forget-stopped"]).assert_failed(77);
    until("all nodes have forgotten it", || {
        cluster.run_as_admin(&["backup", "--forget-stopped"]).ok()?;
        (!cluster.status()["findings"].to_string().contains("backup_gone")).then_some(())
    });
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn wrong_clocks_are_findings_and_cost_no_base() {
    let ahead = Machine { clock_offset_s: 30 * 86_400, ..Machine::default() };
    let mut cluster = Cluster::started();
    let mut follower = follow_on(ahead, &cluster, "backup");
    let first = files(&folder(&cluster), "snap").remove(0);
    for _ in 0..3 {
        cluster.incr("hits", 1);
        follower.wait_for_line("base after");
    }
    await_findings(&cluster, "backup_clock", 1);
    stop(&cluster, follower);
    assert!(first.exists());

    let follower = follow(&cluster, &[]);
    for machine in [ahead, Machine::default()] {
        cluster.kill_all();
        (1..=3).for_each(|node| cluster.set_machine(node, machine));
        cluster.start_all();
        cluster.incr("hits", 1);
    }
    await_findings(&cluster, "wrong_date", 1);
    stop(&cluster, follower);
    let output = restore_hits(&folder(&cluster), &["-o", "json"]).0;
    let reached: serde_json::Value = serde_json::from_str(output.assert_ok()).unwrap();
    let date = reached["date"].as_str().unwrap();
    output.assert_error(0, &[&format!("after slot {}", reached["slot"]), date]);
    match restore_hits(&folder(&cluster), &["--until", date]) {
        (_, Some(hits)) => assert_eq!(hits, 5),
        (refusal, None) => refusal.assert_error(64, &["may be before or after that date"]),
    }
}

#[test]
fn another_history_is_refused_directly_after_a_base() {
    let mut cluster = Cluster::init();
    let old = tempfile::tempdir().unwrap();
    (1..=3).for_each(|node| copy(cluster.node_folder(node), old.path().join(node.to_string())));
    cluster.start_all();
    cluster.incr("hits", 7);
    let slot = stop(&cluster, follow(&cluster, &[]));
    cluster.kill_all();
    (1..=3).for_each(|node| copy(old.path().join(node.to_string()), cluster.node_folder(node)));
    cluster.start_all();
    while cluster.incr("hits", 1) <= slot {}
    follow(&cluster, &[]).wait().assert_error(78, &["another value in slot"]);
    assert_eq!(restore_hits(&folder(&cluster), &[]).1, Some(7));
}

#[test]
#[ignore = "slow"]
fn a_signal_waits_for_the_last_commands_and_a_deleted_file_causes_a_base() {
    let cluster = Cluster::started();
    let follower = follow(&cluster, &[]);
    follower.signal(Signal::STOP);
    cluster.incr("hits", 7);
    follower.signal(Signal::TERM);
    follower.signal(Signal::CONT);
    follower.wait().assert_error(143, &["has all acknowledged commands"]);
    assert_eq!(restore_hits(&folder(&cluster), &[]).1, Some(7));

    let mut follower = follow(&cluster, &[]);
    cluster.incr("hits", 1);
    fs::remove_file(&files(&folder(&cluster), "slots")[0]).unwrap();
    follower.wait_for_line("base after");
    await_findings(&cluster, "backup_fails", 1);
    stop(&cluster, follower);
    assert_eq!(restore_hits(&folder(&cluster), &[]).1, Some(8));
}

#[test]
#[ignore = "slow"]
fn bases_continue_after_all_nodes_of_the_cluster_file_were_replaced() {
    let mut cluster = Cluster::started();
    let mut follower = follow_on(Machine::default(), &cluster, "backup");
    for removed in 1..=3 {
        let node = cluster.add_member(&["members", "replace", &removed.to_string(), "ADDRESS"]);
        cluster.start(node);
        cluster.take(removed).wait();
    }
    let bases = || files(&folder(&cluster), "snap").len();
    let before = bases();
    // One base may have begun earlier.
    while bases() < before + 2 {
        cluster.incr("hits", 1);
        follower.wait_for_line("base after");
    }
    stop(&cluster, follower);
    cluster.run(&["backup", "--verify", path_text(&folder(&cluster))]).assert_ok();
}
