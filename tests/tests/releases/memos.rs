//! The repeat of an HTTP request gets the reads that a release has stored with its key.

use std::fs;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::http_client::send;
use crate::sample_cluster::SampleCluster;
use crate::samples::{releases_since_0_4, sample};

/// The route answers with the values that it has read before it doubled them.
const DOUBLE: &str = "POST /double";

#[derive(Deserialize)]
struct KeyedRequest {
    key: String,
    body: Value,
    answer: Value,
}

#[test]
fn a_repeat_gets_its_first_reads() {
    for release in releases_since_0_4() {
        let mut cluster = SampleCluster::prepare(release, "disk-counter/memos");
        let address = cluster.enable_http(1);
        cluster.restart();
        assert_replayed(release, &address);
        cluster.restart_from_new_snapshots();
        assert_replayed(release, &address);

        // The counters began at 3 and 5, and each of the two requests has doubled them once.
        let present = send(&address, DOUBLE, "new", r#"["a","b"]"#);
        assert_eq!((present.body, present.is_replayed), (json!([12, 20]), false));
    }
}

fn assert_replayed(release: &str, address: &str) {
    let text = fs::read_to_string(sample(release, "disk-counter/memos/requests.jsonl")).unwrap();
    for line in text.lines() {
        let first: KeyedRequest = serde_json::from_str(line).unwrap();
        let repeat = send(address, DOUBLE, &first.key, &first.body.to_string());
        assert_eq!((repeat.status, repeat.body), (200, first.answer), "{release}: {line}");
        assert!(repeat.is_replayed, "{release}: {line}");
    }
}
