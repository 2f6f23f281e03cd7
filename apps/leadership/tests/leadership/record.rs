//! `record` with real nodes.

use leadership_traces::Trace;
use paxos_actors::Node;
use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_app::internal::free_addresses;
use paxos_checkers::sum::Sum;

use crate::{leadership, stdout_of};

#[tokio::test]
async fn the_heartbeats_of_a_cluster_are_recorded_and_replayed() {
    let home = tempfile::tempdir().unwrap();
    let [folder, trace] = ["cluster", "trace.csv"].map(|name| home.path().join(name));
    let file = init::<Sum>(&InitOptions::new(&folder, free_addresses(3).unwrap())).unwrap();
    let cluster = folder.join("cluster.toml");
    let [cluster_text, trace_text] = [&cluster, &trace].map(|path| path.to_str().unwrap());
    let record = |rest: [&str; 2]| {
        leadership(
            &[&["record", "--cluster", cluster_text, "--out", trace_text], &rest[..]].concat(),
        )
    };
    assert_eq!(record(["--timeout", "200ms"]).0, 69, "no node runs");
    assert!(!trace.exists());

    let mut nodes = Vec::new();
    for node in file.nodes.into_keys() {
        nodes.push(
            Node::<Sum>::builder(&cluster, node).allow_volatile_data().spawn().await.unwrap(),
        );
    }
    nodes[0].leadership().wait_for(|it| it.leader.is_some()).await.unwrap();
    let (code, _, stderr) = record(["--duration", "3s"]);
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(record(["--duration", "3s"]).0, 74, "the file exists");
    let again = stdout_of(&["record", "--cluster", cluster_text, "--duration", "3s"]);
    let first = std::fs::read_to_string(&trace).unwrap();
    let arrival = |line: &str| line.split(',').nth(5).unwrap().to_owned();
    let old = arrival(first.lines().nth(1).unwrap());
    assert!(again.lines().all(|line| arrival(line) != old), "the first recording is repeated");
    for node in nodes {
        node.stop().await;
    }

    let parsed = Trace::parse(&std::fs::read(&trace).unwrap(), None).unwrap();
    assert_eq!((parsed.series.len(), parsed.counts.duplicates, parsed.is_echo), (6, 0, false));
    assert!(stdout_of(&["replay", trace_text]).contains("adaptive"));
}
