//! Three nodes in one process, connected over real QUIC connections, with logs on disk.

use paxos_actors::Node;
use paxos_actors::config::StartError;
use paxos_actors::node::bootstrap::Preset;
use paxos_core::{Position, TopicFilter};
use paxos_net::{Watched, Watcher};

use crate::sum::Sum;
use crate::support::{Cluster, answered};

#[actix_rt::test]
async fn every_node_serves_and_all_agree() {
    let cluster = Cluster::started::<Sum>(3).await;
    for (sum, node) in (1..=12).zip((1..=3).cycle()) {
        assert_eq!(cluster.propose::<Sum>(node, 1).await, sum);
    }
    for node in 1..=3 {
        assert_eq!(cluster.query::<Sum>(node, ()).await, 12);
    }
    cluster.stop_all().await;
}

/// Waits for the next `count` sums that a watcher receives.
async fn sums(watcher: &mut Watcher, count: usize) -> Vec<u64> {
    let mut sums = Vec::new();
    while sums.len() < count {
        match watcher.next_as::<u64>().await.unwrap() {
            Watched::Event { topic, event, .. } if topic == "sum" => sums.push(event),
            Watched::Idle { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    sums
}

#[actix_rt::test]
async fn cli7_every_node_publishes_every_event_once_even_after_a_restart() {
    let mut cluster = Cluster::started::<Sum>(3).await;
    let topics = || vec![TopicFilter::Exact("sum".to_owned())];
    let mut watchers =
        [1, 2, 3].map(|node| cluster.embedded(node).watch(topics(), Position::default()));
    for sum in 1..=5 {
        assert_eq!(cluster.propose::<Sum>(1 + sum % 3, 1).await, sum);
    }
    for watcher in &mut watchers {
        assert_eq!(sums(watcher, 5).await, [1, 2, 3, 4, 5]);
    }
    // A restarted node also publishes the events in its log.
    cluster.restart::<Sum>(1).await;
    let mut restarted = cluster.embedded(1).watch(topics(), Position::default());
    assert_eq!(sums(&mut restarted, 5).await, [1, 2, 3, 4, 5]);
    let mut resumed = cluster.embedded(1).watch(topics(), watchers[1].after());
    cluster.propose::<Sum>(3, 4).await;
    for watcher in watchers[1..].iter_mut().chain([&mut restarted, &mut resumed]) {
        assert_eq!(sums(watcher, 1).await, [9]);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_restarted_cluster_keeps_its_state() {
    let mut cluster = Cluster::init::<Sum>(3);
    for round in 0..3 {
        cluster.start_all::<Sum>().await;
        for step in 1..=5 {
            assert_eq!(cluster.propose::<Sum>(1, 1).await, round * 5 + step);
        }
        for node in 1..=3 {
            cluster.stop(node).await;
        }
    }
}

#[actix_rt::test]
async fn presets_change_the_configuration_but_not_the_actor_graph() {
    let mut other = Preset { window: Some(8), ..Preset::default() };
    other.gateway.batches_in_flight = 2;
    other.snapshots.every_bytes = 1 << 20;
    other.sessions.max = 100;
    let mut graphs = Vec::new();
    for preset in [Preset::default(), other] {
        let cluster = Cluster::init_with::<Sum>(1, |options| options.preset = preset.clone());
        let node = cluster.builder::<Sum>(1).spawn().await.unwrap();
        graphs.push(node.graph().borrow().clone());
        node.stop().await;
    }
    // The option name of a configuration line. Every other line is kept completely.
    let name = |line: &str| match line.strip_prefix("  ") {
        Some(rest) if !line.starts_with("   ") => rest.split(' ').next().unwrap().to_owned(),
        _ => line.to_owned(),
    };
    let names = |graph: &str| graph.lines().map(name).collect::<Vec<_>>();
    assert_eq!(names(&graphs[0]), names(&graphs[1]));
    let configured = ["8 slots", "2 in flight", "every 1048576 bytes", "at most 100"];
    for words in configured {
        assert!(graphs[1].contains(words) && !graphs[0].contains(words), "{}", graphs[1]);
    }
}

#[actix_rt::test]
async fn a_cluster_of_one_node_works_alone() {
    let cluster = Cluster::init::<Sum>(1);
    let node = cluster.builder::<Sum>(1).spawn().await.unwrap();
    assert_eq!(cluster.run::<Sum>(1, 7).await, 7);
    let graph = node.graph().borrow().clone();
    assert!(graph.contains("weight 1 in phase 1 and 1 in phase 2, of 1"), "{graph}");
    node.stop().await;
}

#[actix_rt::test]
async fn a_dropped_node_keeps_its_directory_locked_until_all_writes_end() {
    let cluster = Cluster::init::<Sum>(1);
    cluster.allow_volatile_data(1);
    let mut sum = 0;
    for _ in 0..5 {
        let node = loop {
            match Node::<Sum>::start(cluster.config(1)).await {
                Ok(node) => break node,
                // The previous run is still stopping: its lock or its port is still in use.
                Err(StartError::Lock(_) | StartError::Bind(_)) => tokio::task::yield_now().await,
                Err(error) => panic!("{error}"),
            }
        };
        for _ in 0..3 {
            sum += 1;
            assert_eq!(answered(async || node.client().execute_as::<Sum>(&1).await).await, sum);
        }
        drop(node);
    }
}
