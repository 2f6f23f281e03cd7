//! More load than the cluster can serve, in virtual time. The checkers forbid elections.

use std::time::Duration;

use paxos_net::{Client, ClientConfig, ClientError};
use paxos_virtual::{Cluster, PaddedAdd, PaddedSum, address_of, address_of_client};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::distant_clients::three_new_nodes;

const MS: Duration = Duration::from_millis(1);

/// Runs a scenario with three nodes at this round trip from each other.
fn with_stable_leader(between: Duration, scenario: impl AsyncFnOnce(&mut Cluster)) {
    three_new_nodes(between, async move |cluster| {
        cluster.settle(between).await.unwrap();
        scenario(cluster).await;
    });
}

async fn add(client: Client, bytes: u64) -> Result<u64, ClientError> {
    client.execute_as::<PaddedSum>(&PaddedAdd::new(1, bytes)).await
}

/// Runs a command in each of the 64 sessions. Returns the time that this took.
async fn use_all_sessions(client: &Client) -> Duration {
    let began = Instant::now();
    let results = JoinSet::from_iter((0..64).map(|_| add(client.clone(), 0))).join_all().await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    began.elapsed()
}

/// Offers twice what the sessions can run, for 30 commit times. At least 90 % of the capacity must
/// succeed, and the rest must end as busy. Returns the longest time until a refusal.
async fn offer_twice_the_capacity(client: &Client) -> Duration {
    use_all_sessions(client).await;
    let commit = use_all_sessions(client).await;
    let mut calls = JoinSet::new();
    for _ in 0..2 * 30 {
        for _ in 0..64 {
            let (began, call) = (Instant::now(), add(client.clone(), 0));
            calls.spawn(async move { (call.await, began.elapsed()) });
        }
        sleep(commit / 2).await;
    }
    let (succeeded, refused): (Vec<_>, Vec<_>) =
        calls.join_all().await.into_iter().partition(|(result, _)| result.is_ok());
    assert_eq!(refused.iter().find(|(result, _)| *result != Err(ClientError::Busy)), None);
    assert!(succeeded.len() >= 27 * 64, "{}", succeeded.len());
    let sum = add(client.clone(), 0).await.unwrap();
    assert_eq!(sum as usize, 2 * 64 + succeeded.len() + 1, "no refused command has run");
    refused.into_iter().map(|(_, took)| took).max().unwrap()
}

#[test]
fn calls_beyond_the_call_limit_are_refused_at_once() {
    with_stable_leader(50 * MS, async |cluster| {
        let client = cluster.client(0, None).unwrap().with_call_limit(128);
        assert_eq!(offer_twice_the_capacity(&client).await, Duration::ZERO);
    });
}

#[test]
fn a_long_queue_for_sessions_causes_no_unknown_outcomes() {
    with_stable_leader(50 * MS, async |cluster| {
        let limited = |config| ClientConfig { sessions_max: 64, timeout: 800 * MS, ..config };
        let client = cluster.client_with(0, limited).unwrap();
        assert!(offer_twice_the_capacity(&client).await >= 700 * MS);
    });
}

#[test]
fn large_commands_beyond_the_share_of_an_identity_are_sent_once() {
    with_stable_leader(50 * MS, async |cluster| {
        let leader = cluster.leader().unwrap().node;
        let calls = (0..12).map(|_| add(cluster.client(0, Some(leader)).unwrap(), 1_000_000));
        let results = JoinSet::from_iter(calls).join_all().await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        let sent = cluster.switch.bytes(address_of_client(0), address_of(leader)).sent;
        assert!(sent < 13_000_000, "{sent}");
    });
}

#[test]
fn a_flood_of_sessions_is_paced_beside_another_client() {
    with_stable_leader(2 * MS, async |cluster| {
        let (nodes, mut flood) = (cluster.nodes(), JoinSet::new());
        let end = Instant::now() + 1000 * MS;
        for node in nodes.into_iter().cycle().take(12) {
            let client = cluster.client(0, Some(node)).unwrap();
            flood.spawn(async move {
                let mut opened = 0;
                while Instant::now() < end {
                    client.open().await.unwrap();
                    opened += 1;
                }
                opened
            });
        }
        let other = cluster.client(0, None).unwrap();
        while Instant::now() < end {
            add(other.clone(), 0).await.unwrap();
        }
        // Each gets 16 sessions at once, and then its share of 500 per second.
        let opened = flood.join_all().await;
        assert!(opened.iter().all(|count| (40..=65).contains(count)), "{opened:?}");
    });
}
