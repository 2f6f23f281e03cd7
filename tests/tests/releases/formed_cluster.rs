//! Hosts that have formed their cluster from `PAXOS_PEERS` continue with their folders.

use std::fs::File;

use crate::answers::assert_same_values;
use crate::sample_cluster::SampleCluster;
use crate::samples::{releases_since_0_5, sample};

/// The values with which the samples were recorded. Only Linux has these addresses on loopback.
const PEERS: &str = "127.96.90.5:7491,127.96.90.5:7492,127.96.90.5:7493";
const SECRET: &str = "597d62ab188c7f1db1cf15b158b4bab91008b5279b0944a800d4e39d623f6998";

#[test]
fn a_formed_cluster_keeps_its_contents_and_its_numbers() {
    // Another run of this test would need the same addresses.
    let turn = File::create(std::env::temp_dir().join("paxos-formed-sample.lock")).unwrap();
    turn.lock().unwrap();
    for release in releases_since_0_5() {
        let cluster = SampleCluster::open_formed(release, "chat/formed", PEERS, SECRET);
        cluster.await_health();
        for node in 1..=3 {
            cluster
                .run(&format!("rooms --read linearizable --via {node} --timeout 60s"))
                .assert_ok();
        }
        assert_same_values(&cluster, &sample(release, "chat/formed/contents.jsonl"));
        cluster.await_health();
    }
}
