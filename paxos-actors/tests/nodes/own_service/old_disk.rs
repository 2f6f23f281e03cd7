//! A node returns with an older copy of its disk, while the only peer that knows better is down.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use paxos_actors::NodeId;
use paxos_actors::driver::{NodeStep, Observer};
use paxos_core::internal::Record;

use super::fixtures::jobs::{Command, Jobs, Query};
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

/// Copies the files of a running node. It may rename a file that it prepares.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_files(&entry.path(), &target);
        } else if let Err(error) = fs::copy(entry.path(), target) {
            assert_eq!(error.kind(), ErrorKind::NotFound);
        }
    }
}

/// Stores how far node 3 is synced, according to the log of the observed node.
fn observe_node_3(synced: Arc<AtomicU64>) -> Observer {
    Arc::new(move |step| {
        let NodeStep::Written(records) = step else { return };
        for record in *records {
            if let Record::Peer { node: NodeId(3), run } = record {
                synced.store(run.synced.next.0, Ordering::Relaxed);
            }
        }
    })
}

#[actix_rt::test]
async fn a_restarted_peer_refuses_the_old_disk_and_stops_at_the_fork() {
    let mut cluster = Cluster::init::<Jobs>(3);
    let synced = Arc::new(AtomicU64::new(0));
    let observer = observe_node_3(synced.clone());
    let observe =
        move |node: &mut paxos_actors::driver::Environment| node.observer = Some(observer.clone());
    cluster.start_with::<Jobs>(1, &observe).await.unwrap();
    cluster.start::<Jobs>(3).await.unwrap();
    cluster.run::<Jobs>(1, Command::Add).await;
    let data = cluster.folder(3).join("data");
    let copy = cluster.folder(3).join("copy");
    copy_files(&data, &copy);

    cluster.run::<Jobs>(1, Command::Add).await;
    assert_eq!(cluster.read::<Jobs>(1, Query::LastId).await.number(), 2);
    let end = cluster.via(1).read_index().await.unwrap().0;
    until("node 1 has noted the vote", async || synced.load(Ordering::Relaxed) >= end).await;
    cluster.stop(3).await;
    cluster.stop(1).await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy, data).unwrap();

    for node in [2, 3] {
        cluster.start::<Jobs>(node).await.unwrap();
    }
    assert_eq!(cluster.run::<Jobs>(2, Command::Add).await.number(), 2, "the second job is lost");
    cluster.start::<Jobs>(1).await.unwrap();
    assert_says(cluster.failure(3).await, &["node 3 is an older copy"]);
    assert_says(cluster.alarm("chosen values").await, &["node 1", "within slots"]);
    assert_says(cluster.alarm("node 1 has stopped").await, &["forked", "--without-quorum"]);
    cluster.stop_all().await;
}
