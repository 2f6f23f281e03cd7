//! Repeats recorded commands, and compares their exit codes and JSON outputs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::sample_cluster::SampleCluster;

/// Fields whose values depend on the moment of the call.
const VOLATILE: [&str; 4] = ["slot", "held_ms", "left_ms", "waited_ms"];

/// Fields of `keys show` that count the keys of up to a second ago.
const KEY_COUNTS: [&str; 4] = ["keys", "bytes", "largest_identity", "percent_of_share"];

/// Parts of the commands whose answers stay the same after all other commands.
const REPEATABLE: [&str; 4] = ["--request-id", "--idempotency-key", "keys show", "lease show"];

/// Fields that are present or not, depending on the course of elections.
const OPTIONAL: [&str; 4] = ["behind_ms", "detect_ms", "elect_ms", "ready_ms"];

/// The JSON of a lock had this field beside `holders`, for scripts of release 24bdc03.
const REMOVED: &str = "holder";

#[derive(Deserialize)]
struct Recorded {
    line: String,
    code: i32,
    output: Value,
}

/// Asserts that each command in a file prints the recorded fields with the recorded values.
pub fn assert_same_values(cluster: &SampleCluster, file: &Path) {
    assert_same_values_of(cluster, file, |_| true);
}

/// Like [`assert_same_values`], but only for stored replies and replicated settings.
pub fn assert_same_replies_and_settings(cluster: &SampleCluster, file: &Path) {
    assert_same_values_of(cluster, file, |line| REPEATABLE.iter().any(|part| line.contains(part)));
}

fn assert_same_values_of(cluster: &SampleCluster, file: &Path, is_selected: fn(&str) -> bool) {
    for recorded in read(file).into_iter().filter(|recorded| is_selected(&recorded.line)) {
        let (new, Recorded { line, output: old, .. }) = (repeat(cluster, &recorded), recorded);
        assert!(is_kept(&old, &new), "{}: {line}\n{old}\n{new}", file.display());
    }
}

/// Like [`assert_same_values`] for a lock service that still waits after its restore. It skips the
/// lines from the first release on, because they lead to grants.
pub fn assert_same_values_before_grants(cluster: &SampleCluster, file: &Path) {
    for recorded in read(file).iter().take_while(|recorded| !recorded.line.starts_with("release")) {
        let Recorded { line, output: old, .. } = recorded;
        let new = repeat(cluster, recorded);
        assert!(is_kept(old, &new), "{}: {line}\n{old}\n{new}", file.display());
    }
    cluster.run("acquire snapshot-free -n --timeout 60s").assert_error(75, &["after a restore"]);
}

/// Like [`assert_same_values`] for a lock service that was restored or has risen to a new version.
/// Its new tokens and sessions are dates in microseconds, so they differ from the recorded ones.
pub fn assert_same_values_with_new_tokens(cluster: &SampleCluster, file: &Path) {
    let renumber = |old: &mut Value, new: &Value| {
        let number = new.as_u64().unwrap();
        assert!((1_000_000_000_000_000..1 << 53).contains(&number), "{number}");
        *old = new.clone();
    };
    let mut released = false;
    for recorded in read(file) {
        let new = repeat(cluster, &recorded);
        let Recorded { line, output: mut old, .. } = recorded;
        released |= line.starts_with("release");
        if line.starts_with("acquire") {
            renumber(&mut old[0]["token"], &new[0]["token"]);
            renumber(&mut old[0]["session"], &new[0]["session"]);
        } else if line.starts_with("list") && released {
            // These two locks have passed to their waiting sessions.
            let locks = old[0]["locks"].as_array_mut().unwrap().iter_mut();
            for (lock, new) in locks.zip(new[0]["locks"].as_array().unwrap()) {
                if lock["name"] == "snapshot" || lock["name"] == "tail" {
                    renumber(&mut lock["last"], &new["last"]);
                }
            }
        }
        assert!(is_kept(&old, &new), "{}: {line}\n{old}\n{new}", file.display());
    }
}

/// Asserts that each command in a file prints the recorded fields.
pub fn assert_same_fields(cluster: &SampleCluster, file: &Path) {
    for recorded in read(file) {
        let mut missing = &fields(&recorded.output) - &fields(&repeat(cluster, &recorded));
        // Node 3 was removed. A witness of 0.3.0 or earlier did not know that, and listed it.
        missing.retain(|field| !field.contains(".links.3") && !field.ends_with(".suspicion.3"));
        assert!(missing.is_empty(), "{}: {} lacks {missing:?}", file.display(), recorded.line);
    }
}

fn read(file: &Path) -> Vec<Recorded> {
    let text = fs::read_to_string(file).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn repeat(cluster: &SampleCluster, Recorded { line, code, output: old }: &Recorded) -> Value {
    // With the default of 10 s, a lock could expire before the test lists the locks again.
    let ttl = if line.starts_with("acquire") { " --ttl 24h" } else { "" };
    // These reads of the chat were stale by default until 0.5.0.
    let was_stale = ["history ", "tail ", "rooms "].iter().any(|read| line.starts_with(read));
    let read = if was_stale && !line.contains("--read") { " --read stale" } else { "" };
    let output = cluster.run_with_retries(&format!("-o json {line}{ttl}{read}"));
    // Until 0.5.0, `disk_kv` exited with 0 after a failed comparison.
    let code = if old[0]["reply"].get("Differs").is_some() { 1 } else { *code };
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect()
}

/// Whether `new` has all fields and values of `old`.
pub fn is_kept(old: &Value, new: &Value) -> bool {
    let is_key_usage = old.get("percent_of_share").is_some();
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => required(old).all(|(key, old)| {
            let is_volatile = VOLATILE.contains(&key.as_str())
                || (is_key_usage && KEY_COUNTS.contains(&key.as_str()));
            new.get(key).is_some_and(|new| is_volatile || is_kept(old, new))
        }),
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_kept(old, new))
        }
        _ => old == new,
    }
}

fn required(object: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    object.iter().filter(|(key, _)| !OPTIONAL.contains(&key.as_str()) && *key != REMOVED)
}

/// The paths of all fields, such as `.nodes[].role`.
fn fields(value: &Value) -> BTreeSet<String> {
    let children: Vec<_> = match value {
        Value::Array(items) => items.iter().map(|item| ("[]".to_owned(), item)).collect(),
        Value::Object(object) => {
            required(object).map(|(key, child)| (format!(".{key}"), child)).collect()
        }
        _ => Vec::new(),
    };
    let mut paths = BTreeSet::new();
    for (step, child) in children {
        paths.extend(fields(child).iter().map(|rest| format!("{step}{rest}")));
        paths.extend(value.is_object().then_some(step));
    }
    paths
}

#[test]
fn only_new_fields_and_volatile_values_may_differ() {
    let old = json!([{ "slot": 1, "grant": { "token": 2 } }]);
    assert!(is_kept(&old, &json!([{ "slot": 9, "grant": { "token": 2, "more": 0 } }])));
    assert!(!is_kept(&old, &json!([{ "slot": 1, "grant": { "token": 3 } }])));
    assert!(!is_kept(&old, &json!([{ "grant": { "token": 2 } }])));
    assert!(!is_kept(&old, &json!([])));
    assert_eq!(Vec::from_iter(fields(&old)), ["[].grant", "[].grant.token", "[].slot"]);
}
