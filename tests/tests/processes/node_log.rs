//! Tests of `log verify` and `log dump`, which check and print the log of a stopped node.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use paxos_tests::processes::Cluster;
use serde_json::Value;

const FIRST: &str = "log-0000000001.seg";

/// A stopped cluster with some commands in its logs.
fn stopped() -> Cluster {
    let mut cluster = Cluster::started();
    for round in 1..=3 {
        assert_eq!(cluster.incr("hits", 1), round);
    }
    cluster.await_caught_up();
    cluster.kill_all();
    cluster
}

/// The names and contents of the files in a data directory.
fn contents(data: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(data).unwrap().map(|entry| entry.unwrap());
    let entries = entries.filter(|entry| entry.file_type().unwrap().is_file());
    let named = entries.map(|entry| {
        let name = entry.file_name().into_string().unwrap();
        (name, fs::read(entry.path()).unwrap())
    });
    named.collect()
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn verify_and_dump_read_the_log_of_a_stopped_node_without_writing() {
    let mut cluster = stopped();
    let data = cluster.node_folder(1).join("data");
    let before = contents(&data);

    let output = cluster.run(&["log", "verify", "--node", "1"]);
    let text = output.assert_ok();
    assert!(text.starts_with(FIRST) && text.ends_with("\nintact"), "{text}");
    let output = cluster.run(&["log", "verify", "--node", "1", "-o", "json"]);
    let reports = lines(output.assert_ok());
    let (last, segments) = reports.split_last().unwrap();
    assert_eq!((&last["v"], &last["sound"]), (&1.into(), &true.into()));
    assert_eq!(last["segments"], segments.len());
    assert!(segments.iter().all(|segment| segment["frames"].as_u64() > Some(0)), "{segments:?}");

    let output = cluster.run(&["log", "dump", "--node", "1", "-o", "json"]);
    let records = lines(output.assert_ok());
    assert_eq!(last["records"], records.len());
    assert_eq!((&records[0]["segment"], &records[0]["offset"]), (&1.into(), &512.into()));
    let output = cluster.run(&["log", "dump", "--node", "1"]);
    assert_eq!(output.assert_ok().lines().count(), records.len());
    assert!(output.assert_ok().starts_with("1:512 1 head "), "{output:?}");
    let from = cluster.run(&["log", "dump", "--node", "1", "--from", "2"]);
    let from: Vec<_> = from.assert_ok().lines().collect();
    assert!(!from.is_empty() && from.len() < records.len(), "{from:?}");
    assert!(from.iter().all(|line| !line.contains(" head ") && !line.ends_with(" #1")), "{from:?}");

    assert_eq!(contents(&data), before, "nothing is written");
    cluster.start(1);
    for command in ["verify", "dump"] {
        let output = cluster.run(&["log", command, "--node", "1"]);
        output.assert_error(78, &["another process is using this data directory"]);
        assert_eq!(output.stdout, "");
    }
}

#[test]
fn verify_exits_with_74_for_damage_and_with_0_for_a_torn_tail() {
    let cluster = stopped();
    let data = cluster.node_folder(2).join("data");
    let output = cluster.run(&["log", "verify", "--node", "2", "-o", "json"]);
    let all = lines(output.assert_ok());
    let last = &all[all.len() - 2];
    let file = Path::new(last["file"].as_str().unwrap()).file_name().unwrap().to_owned();
    let path = data.join(file);
    let whole = fs::read(&path).unwrap();

    let end = last["end"].as_u64().unwrap() as usize;
    let mut torn = whole.clone();
    torn[end + 3] = 0x77;
    fs::write(&path, &torn).unwrap();
    let output = cluster.run(&["log", "verify", "--node", "2"]);
    assert!(output.assert_ok().contains("torn tail"), "{output:?}");
    assert!(
        output.stderr.contains(&format!("a torn tail at offset {end}: no damage")),
        "{output:?}"
    );
    assert_eq!(fs::read(&path).unwrap(), torn, "verify must not change the file");

    let mut damaged = whole;
    damaged[512 + 33] ^= 1;
    fs::write(&path, damaged).unwrap();
    for command in ["verify", "dump"] {
        let output = cluster.run(&["log", command, "--node", "2"]);
        output.assert_error(74, &[path.to_str().unwrap(), "is damaged", "at offset 512"]);
    }
    let foreign = cluster.node_folder(3);
    let foreign = ["log", "verify", "--node", "1", "--identity", foreign.to_str().unwrap()];
    cluster.run(&foreign).assert_error(78, &["belongs to node 3, not to 1"]);
    cluster.run(&["log", "verify", "--node", "9"]).assert_error(78, &["names no node 9"]);
}
