//! Regular snapshots find a replica that differs, although each follower skips half of them.

use std::sync::atomic::{AtomicU64, Ordering};

use paxos_core::{Context, Encoding, NodeId, ReadLevel, Slot, StateMachine};
use serde::{Deserialize, Serialize};

use super::fixtures::Cluster;
use crate::support::until;

/// A large state. A query changes what later commands add on that replica, but no reply.
#[derive(Default, Serialize, Deserialize)]
struct Bribed {
    padding: String,
    sum: u64,
    #[serde(skip)]
    bonus: AtomicU64,
}

impl StateMachine for Bribed {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    /// It only fills the log.
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, _: String) {
        self.padding = "x".repeat(300_000);
        self.sum += self.bonus.load(Ordering::Relaxed);
    }

    fn query(&self, (): ()) {
        self.bonus.store(1, Ordering::Relaxed);
    }
}

/// Node 1 leads, and these nodes have begun to differ from a replay.
async fn bribed(nodes: &[u64]) -> Cluster {
    let cluster = Cluster::started::<Bribed>(3).await;
    cluster.transfer_leadership(1).await;
    fill_log(&cluster, 1).await;
    cluster.catch_up().await;
    for node in 1..=3 {
        cluster.snapshot(node).await;
    }
    for node in nodes {
        cluster.via(*node).query_as::<Bribed>(&(), ReadLevel::Stale).await.unwrap();
    }
    fill_log(&cluster, 1).await;
    cluster
}

/// Writes a quarter of a round.
async fn fill_log(cluster: &Cluster, via: u64) {
    cluster.run::<Bribed>(via, "x".repeat(40_000)).await;
}

async fn assert_stops(cluster: Cluster, odd: u64, leader: u64) {
    until("the odd replica has stopped", async || {
        // After an election, the odd node could lead, and would only replay.
        cluster.transfer_leadership(leader).await;
        fill_log(&cluster, leader).await;
        let status = cluster.admin.status(NodeId(leader)).await;
        status.is_ok_and(|status| status.differing == [NodeId(odd)])
    })
    .await;
    cluster.stop_all().await;
}

#[actix_rt::test]
#[ignore = "slow"]
async fn an_odd_follower_of_either_group_stops() {
    for odd in [2, 3] {
        assert_stops(bribed(&[odd]).await, odd, 1).await;
    }
}

#[actix_rt::test]
#[ignore = "slow"]
async fn an_odd_leader_stops_once_it_follows() {
    let cluster = bribed(&[1]).await;
    cluster.transfer_leadership(2).await;
    assert_stops(cluster, 1, 2).await;
}

#[actix_rt::test]
async fn an_odd_replay_on_the_leader_raises_an_alarm() {
    let cluster = bribed(&[1, 2, 3]).await;
    until("the alarm is raised", async || {
        fill_log(&cluster, 1).await;
        let alarms = cluster.admin.status(NodeId(1)).await.map(|status| status.alarms);
        alarms.unwrap_or_default().iter().any(|alarm| alarm.contains("the states of node"))
    })
    .await;
    cluster.stop_all().await;
}

/// Restarts a single node with this many quarters of a round in its log after the snapshot.
/// Returns the end of that snapshot and of the log.
async fn restarted_behind(quarters: usize) -> (Cluster, Slot, Slot) {
    let mut cluster = Cluster::init::<Bribed>(1);
    let every_bytes = std::mem::replace(&mut cluster.file.snapshots.every_bytes, 1 << 30);
    cluster.start_all::<Bribed>().await;
    fill_log(&cluster, 1).await;
    cluster.snapshot(1).await;
    for _ in 0..quarters {
        fill_log(&cluster, 1).await;
    }
    let saved = snapshot_end(&cluster).await;
    let logged = cluster.admin.read_index().await.unwrap();
    cluster.file.snapshots.every_bytes = every_bytes;
    cluster.restart::<Bribed>(1).await;
    (cluster, saved, logged)
}

async fn snapshot_end(cluster: &Cluster) -> Slot {
    cluster.catch_up().await;
    cluster.admin.status(NodeId(1)).await.unwrap().status.snapshot_end
}

#[actix_rt::test]
async fn a_start_makes_no_snapshot_for_one_skipped_round() {
    let (cluster, saved, logged) = restarted_behind(4).await;
    let mut next = saved;
    until("the next snapshot is saved", async || {
        fill_log(&cluster, 1).await;
        next = snapshot_end(&cluster).await;
        next > saved
    })
    .await;
    assert!(next > logged, "{next} is within the log of the start, which ends at {logged}");
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_start_makes_an_overdue_snapshot() {
    let (cluster, saved, _) = restarted_behind(9).await;
    until("the snapshot is saved", async || snapshot_end(&cluster).await > saved).await;
    cluster.stop_all().await;
}
