//! No number of an old cluster is mistaken for one of a restored cluster.

use std::time::Duration;

use serde_json::json;

use super::fixtures::Cluster;
use super::fixtures::jobs::{Command, Jobs, Query, Reply};
use super::fixtures::web::{ROUTES, first_event};
use crate::support::until;

/// A new id, a new session and the next slot.
async fn numbers(cluster: &Cluster) -> [u64; 3] {
    let id = cluster.run::<Jobs>(1, Command::Add).await.number();
    [id, cluster.admin.open().await.unwrap().0, cluster.admin.read_index().await.unwrap().0]
}

#[actix_rt::test]
async fn each_restore_continues_above_all_earlier_numbers() {
    let mut cluster = Cluster::started::<Jobs>(1).await;
    assert_eq!(cluster.run::<Jobs>(1, Command::Add).await.number(), 1);
    assert_eq!(cluster.run::<Jobs>(1, Command::ShowFirstNumber).await.number(), 1);
    let mut backup = cluster.backup().await;
    // Two restores of one backup, and then one of a restored cluster.
    for has_new_backup in [false, false, true] {
        if has_new_backup {
            backup = cluster.backup().await;
        }
        numbers(&cluster).await;
        let old = numbers(&cluster).await;
        cluster.stop_all().await;

        cluster = Cluster::restore::<Jobs>(&backup);
        cluster.start::<Jobs>(1).await.unwrap();
        let first_number = cluster.run::<Jobs>(1, Command::ShowFirstNumber).await;
        assert_eq!(cluster.read::<Jobs>(1, Query::LastId).await, first_number, "the hook has run");
        for (old, new) in old.into_iter().zip(numbers(&cluster).await) {
            assert!(old < new && new < 1 << 53, "{old}, then {new}");
        }
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_stream_with_the_id_of_an_old_cluster_continues_with_the_current_value() {
    let mut cluster = Cluster::init::<Jobs>(1);
    let mut server = cluster.serve::<Jobs>(1, ROUTES).await;
    cluster.run::<Jobs>(1, Command::Add).await;
    let backup = cluster.backup().await;
    for _ in 0..2 {
        for _ in 0..10 {
            cluster.run::<Jobs>(1, Command::Add).await;
        }
        let (old, _) = first_event(server, "").await;
        cluster.stop_all().await;

        cluster = Cluster::restore::<Jobs>(&backup);
        server = cluster.serve::<Jobs>(1, ROUTES).await;
        let id = cluster.run::<Jobs>(1, Command::Add).await.number();
        let (new, event) = first_event(server, &format!("Last-Event-ID: {old}\r\n")).await;
        assert_eq!(event, json!({"v": 1, "id": id, "lagged": true}));
        cluster.run::<Jobs>(1, Command::Add).await;
        let (_, event) = first_event(server, &format!("Last-Event-ID: {new}\r\n")).await;
        assert_eq!(event, json!({"v": 1, "id": id + 1}));
    }
    cluster.stop_all().await;
}

/// The ballots of the restored cluster are lower, but its batches are not late.
#[actix_rt::test]
async fn time_advances_in_a_restored_cluster() {
    let mut old = Cluster::started::<Jobs>(1).await;
    old.run::<Jobs>(1, Command::Add).await;
    old.stop(1).await;
    old.start::<Jobs>(1).await.unwrap();
    old.run::<Jobs>(1, Command::Add).await;
    let mut cluster = Cluster::restore::<Jobs>(&old.backup().await);
    old.stop_all().await;

    cluster.start::<Jobs>(1).await.unwrap();
    cluster.run::<Jobs>(1, Command::Schedule(Duration::from_millis(10))).await;
    let has_run = async || cluster.read::<Jobs>(1, Query::MicrosLeft).await == Reply::Done;
    until("the job runs", has_run).await;
    cluster.stop_all().await;
}
