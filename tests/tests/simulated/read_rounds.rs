//! The number of `Confirm` rounds that linearizable reads need if the nodes are near.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_checkers::sum::Sum;
use paxos_core::{LocalMessage, Message, ReadLevel};
use paxos_virtual::{Cluster, LinkProfile, Printed, Trace, in_virtual_time};
use tokio::task::JoinSet;
use tokio::time::sleep;

const ROUND_TRIP: Duration = Duration::from_millis(2);
const LEVEL: ReadLevel = ReadLevel::Linearizable;

#[test]
fn readers_that_begin_at_different_times_soon_share_each_round() {
    in_virtual_time(async {
        let mut cluster = Cluster::new(3, 1, Duration::ZERO, Trace::new(Printed::Nothing)).unwrap();
        let rounds = Arc::new(AtomicU32::new(0));
        let counted = rounds.clone();
        cluster.set_listener(Arc::new(Mutex::new(move |_, _, step: &NodeStep<'_>| {
            if let NodeStep::Sent(sent) = step
                && let Message::Local(LocalMessage::Read { level: LEVEL, .. }) = sent.message
            {
                counted.fetch_add(1, Ordering::Relaxed);
            }
        })));
        cluster.set_links(LinkProfile::of(ROUND_TRIP));
        cluster.nodes().into_iter().for_each(|node| cluster.start(node).unwrap());
        cluster.settle(ROUND_TRIP).await.unwrap();

        let mut readers = JoinSet::new();
        for number in 0..8 {
            let client = cluster.local_client(cluster.leader().unwrap().node).unwrap();
            readers.spawn_local(async move {
                sleep(number * ROUND_TRIP / 2).await;
                for _ in 0..100 {
                    client.query_as::<Sum>(&(), LEVEL).await.unwrap();
                }
            });
        }
        readers.join_all().await;
        // Two groups of readers that take turns need 200.
        let rounds = rounds.load(Ordering::Relaxed);
        assert!((100..120).contains(&rounds), "{rounds}");
        cluster.check().await.unwrap();
    });
}
