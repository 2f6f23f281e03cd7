//! A program that changes acknowledged results neither starts nor restores, with any store.

use std::path::Path;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::{CORRECTED, program_with};
use paxos_tests::processes::output::{CommandOutput, run_command};
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::{FailingCluster, Load, until};

use crate::backup_follow::{folder, follow, stop};
use crate::rejoins::data;

const FEE: &str = "fee";
const OTHER_ERROR: &str = "error";

fn restore(store: &str, edit: &str, source: &Path, options: &[&str]) -> CommandOutput {
    let dir = tempfile::tempdir().unwrap();
    let address = paxos_app::internal::free_addresses(1).unwrap().remove(0);
    let line = ["restore", path_text(source), "--nodes", &address, "--dir", path_text(dir.path())];
    let mut command = app_command(program_with(store), [&line, options].concat());
    command.env("FAILS", edit).env_remove("STORE");
    run_command(command)
}

/// Runs a command that the edit of the error changes, and one that the fee changes.
fn run_commands(nodes: &FailingCluster) {
    nodes.counter(&["incr", "ada", "--by", "100"]).assert_ok();
    nodes.counter(&["set", "ada", "1", "--if-value", "7"]).assert_failed(1);
    nodes.counter(&["incr", "ada", "--by", "5"]).assert_ok();
}

fn refuse_an_edit(store: &str, subject: &str) {
    let mut nodes = FailingCluster::started(store);
    let follower = follow(&nodes.cluster, &[]);
    run_commands(&nodes);
    let backup = folder(&nodes.cluster);
    let refusal = format!("changes the {subject}");
    until("the backup has the results", || restore(store, FEE, &backup, &[]).ok().xor(Some(())));
    let last = stop(&nodes.cluster, follower).to_string();
    restore(store, FEE, &backup, &[]).assert_error(78, &[&refusal, "--allow-differences"]);
    restore(store, FEE, &backup, &["--until", &last]).assert_error(78, &[&refusal]);
    restore(store, FEE, &backup, &["--allow-differences"]).assert_ok();
    restore(store, OTHER_ERROR, &backup, &[]).assert_ok();

    // The kill leaves the last second unchecked, so each node must have recorded its results.
    for node in 1..=3 {
        let file = data(&nodes.cluster, node).join("results");
        let size = || file.metadata().map_or(0, |file| file.len());
        let before = size();
        until("the node makes a point", || {
            nodes.counter(&["incr", "other"]).assert_ok();
            (size() > before).then_some(())
        });
    }
    nodes.kill_all();
    let directory = data(&nodes.cluster, 1);
    restore(store, FEE, &directory, &[]).assert_error(78, &[&refusal]);
    restore(store, FEE, &directory, &["--allow-differences"]).assert_ok();
    let mut serve = nodes.cluster.serve_command(1, &[]);
    serve.env("FAILS", FEE).env_remove("STORE");
    run_command(serve).assert_error(78, &[&refusal]);
    nodes.start_all(OTHER_ERROR);
    assert_eq!(nodes.value_at(1, "ada"), 105);
}

#[test]
fn an_edit_is_refused_in_memory() {
    refuse_an_edit("memory", "state");
}

#[test]
#[ignore = "slow"]
fn an_edit_is_refused_with_keys() {
    refuse_an_edit("keys", "writes");
}

#[test]
#[ignore = "slow"]
fn an_edit_is_refused_with_sqlite() {
    refuse_an_edit("sqlite", "writes");
}

#[test]
#[ignore = "slow"]
fn another_error_passes_a_rolling_restart_under_load() {
    let mut nodes = FailingCluster::create("memory", &["init"]);
    nodes.start_all(CORRECTED);
    run_commands(&nodes);
    let load = Load::start(nodes.cluster.client_config(), 2, "hits");
    for node in 1..=3 {
        nodes.start(node, OTHER_ERROR, &[]);
        nodes.await_serving();
        load.await_more(5);
        assert_eq!(nodes.node(node).exits(), 0);
    }
    let acknowledged = load.stop();
    assert_eq!(nodes.value_at(1, "hits"), acknowledged);
}
