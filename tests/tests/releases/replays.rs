//! Slots from before each switch of the framework replay by the rules of their version.

use std::fs;

use paxos_core::{StateMachine, Value};

use crate::answers::assert_same_values;
use crate::replay_probe::{Probe, Replay, SlotResults};
use crate::sample_cluster::SampleCluster;
use crate::samples::{RELEASE_0_5, from_hex, sample};

#[test]
fn the_replica_keeps_the_rules_of_each_version() {
    assert_replays::<Probe<true>>("compact");
}

#[test]
#[ignore = "slow"]
fn the_key_table_of_version_1_keeps_its_limit() {
    assert_replays::<Probe<true>>("full-table");
}

#[test]
fn a_compact_state_stays_compact_in_version_1() {
    assert_replays::<Probe<false>>("self-describing");
}

#[test]
fn the_chat_keeps_its_old_ids_and_invitations() {
    assert_replays::<chat::ChatService>("chat");
}

#[test]
fn the_lock_service_keeps_its_old_expiry() {
    assert_replays::<lock::LockServiceV2>("lock");
}

/// Node 3 fetches these slots from nodes that have run them, while the cluster switches.
#[test]
fn a_lagging_replica_runs_sql_by_the_old_rules() {
    let cluster = SampleCluster::open(RELEASE_0_5, "sql/old-rules");
    assert_same_values(&cluster, &sample(RELEASE_0_5, "sql/old-rules/contents.jsonl"));
    cluster.await_health();
}

fn assert_replays<S: StateMachine>(name: &str) {
    let text = fs::read_to_string(sample(RELEASE_0_5, &format!("replays/{name}.txt"))).unwrap();
    let (snapshot, slots) = text.split_once('\n').unwrap();
    let mut replay = Replay::<S>::after(&from_hex(snapshot));
    assert!(!slots.is_empty());
    for (number, line) in (2..).zip(slots.lines()) {
        let (value, recorded) = line.split_once(' ').unwrap();
        let value: Value = postcard::from_bytes(&from_hex(value)).unwrap();
        let recorded: SlotResults = serde_json::from_str(recorded).unwrap();
        let (_, results) = replay.apply(&value);
        assert_eq!(results, recorded, "line {number} of {name}.txt");
    }
}
