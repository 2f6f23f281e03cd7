//! The drops of a release last, and its holds end as `docs/internals/drops.md` says.

use paxos_tests::processes::failing::{CORRECTED, FAILING};
use paxos_tests::processes::{CommandOutput, Supervisor, until};
use serde_json::{Value, json};

use crate::answers::assert_same_values;
use crate::sample_cluster::SampleCluster;
use crate::samples::{releases_since_0_4, sample};

/// The program is a corrected one, so a dropped command would have an effect if it ran.
#[test]
fn dropped_commands_stay_dropped() {
    for release in releases_since_0_4() {
        let recorded = sample(release, "disk-counter/dropped");
        let assert_drops_are_kept = |cluster: &SampleCluster| {
            for node in 1..=3 {
                assert_eq!(value_at(cluster, node, "panic-snapshot"), 0);
                assert_eq!(value_at(cluster, node, "panic-tail"), 0);
            }
            assert_same_values(cluster, &recorded.join("contents.jsonl"));
            await_drops(cluster, 2, 0);
            assert_same_values(cluster, &recorded.join("drops.jsonl"));
        };
        let mut cluster = SampleCluster::open(release, "disk-counter/dropped");
        assert_drops_are_kept(&cluster);
        cluster.restart_from_new_snapshots();
        assert_drops_are_kept(&cluster);
    }
}

#[test]
fn a_restore_obeys_the_verdicts_in_a_continuous_backup() {
    for release in releases_since_0_4() {
        let recorded = sample(release, "disk-counter/dropped");
        let cluster = SampleCluster::restore_from("disk-counter", &recorded.join("followed"));
        assert_same_values(&cluster, &recorded.join("contents.jsonl"));
    }
}

#[test]
fn a_hold_ends_with_a_drop_when_the_missing_replica_returns() {
    for release in releases_since_0_4() {
        let cluster = SampleCluster::prepare(release, "disk-counter/held");
        let _holder = start_holder(&cluster, release, FAILING);
        let _others = [2, 3].map(|node| cluster.supervise(node, FAILING));
        await_drops(&cluster, 1, 0);
        repeat_held_command(&cluster).assert_error(1, &["has dropped it"]);
        for node in 1..=3 {
            assert_eq!(values_at(&cluster, node), [1, 0, 1]);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_hold_ends_with_a_retry_when_a_quorum_has_a_corrected_program() {
    for release in releases_since_0_4() {
        let cluster = SampleCluster::prepare(release, "disk-counter/held");
        let _holder = start_holder(&cluster, release, CORRECTED);
        let _second = cluster.supervise(2, CORRECTED);
        await_drops(&cluster, 0, 0);
        assert_eq!(values_at(&cluster, 1), [1, 1, 1]);
        repeat_held_command(&cluster).assert_ok();

        let _third = cluster.supervise(3, CORRECTED);
        for node in 1..=3 {
            assert_eq!(values_at(&cluster, node), [1, 1, 1]);
        }
    }
}

/// Starts node 1, which must still hold the recorded slot: without a quorum, there is no verdict.
fn start_holder(cluster: &SampleCluster, release: &str, failures: &str) -> Supervisor {
    let holder = cluster.supervise(1, failures);
    await_drops(cluster, 0, 1);
    assert_same_values(cluster, &sample(release, "disk-counter/held/drops.jsonl"));
    assert_eq!(holder.exits(), 0, "the node has run the held command");
    holder
}

fn await_drops(cluster: &SampleCluster, dropped: usize, held: usize) {
    until(&format!("{dropped} commands are dropped, and {held} held"), || {
        let output = cluster.run("drops list --identity admin -o json");
        let list: Value = serde_json::from_str(&output.stdout).ok()?;
        (list["count"] == dropped && list["waiting"].as_array()?.len() == held).then_some(())
    });
}

fn repeat_held_command(cluster: &SampleCluster) -> CommandOutput {
    let command = json!({ "Incr": { "name": "panic", "by": 1 } });
    cluster.run(&format!("command {command} --idempotency-key panic --timeout 60s"))
}

/// The counters that three commands change: before, in and after the held slot.
fn values_at(cluster: &SampleCluster, node: u64) -> [u64; 3] {
    ["before", "panic", "behind"].map(|name| value_at(cluster, node, name))
}

fn value_at(cluster: &SampleCluster, node: u64, name: &str) -> u64 {
    let query = json!({ "Get": { "name": name } });
    let output = cluster.run(&format!("query {query} --via {node} --timeout 60s"));
    let answer: Value = serde_json::from_str(output.assert_ok()).unwrap();
    answer["Value"].as_u64().unwrap()
}
