//! The client library on long, slow and broken links, in virtual time.

use std::assert_matches;
use std::time::Duration;

use paxos_core::{
    IdempotencyKey, KeyLimitsChange, NodeId, Position, ReadLevel, SessionId, TopicFilter,
};
use paxos_net::internal::ClusterObserver;
use paxos_net::{Client, ClientConfig, ClientError, Watched};
use paxos_virtual::{
    Cluster, CounterKind, LinkProfile, PaddedAdd, PaddedSum, Printed, Setup, Trace, address_of,
    address_of_client, in_virtual_time,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const MS: Duration = Duration::from_millis(1);

/// Runs a scenario with three new nodes at this round trip from each other.
pub fn three_new_nodes(between: Duration, scenario: impl AsyncFnOnce(&mut Cluster)) {
    in_virtual_time(async {
        let voters = Setup::of_voters(3, MS).unwrap();
        let setup = Setup { service: CounterKind::Padded, snapshot_bytes: 64 << 20, ..voters };
        let mut cluster = Cluster::of(&setup, 1, Trace::new(Printed::Nothing)).unwrap();
        cluster.set_links(LinkProfile::of(between));
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
        }
        scenario(&mut cluster).await;
        cluster.check().await.unwrap();
    });
}

/// The same, once they have a leader.
fn three_nodes(between: Duration, scenario: impl AsyncFnOnce(&mut Cluster)) {
    three_new_nodes(between, async move |cluster| {
        sleep(1000 * MS + 15 * between).await;
        scenario(cluster).await;
    });
}

fn leader(cluster: &Cluster) -> NodeId {
    cluster.checkers().leader().unwrap().node
}

fn client_at(cluster: &mut Cluster, number: u64, link: LinkProfile) -> Client {
    cluster.nodes().into_iter().for_each(|node| cluster.set_client_link(node, number, link));
    cluster.client(number, None).unwrap()
}

/// The bytes that client 0 has sent.
fn sent_bytes(cluster: &Cluster) -> u64 {
    let to = |node| cluster.switch.bytes(address_of_client(0), address_of(node)).sent;
    cluster.nodes().into_iter().map(to).sum()
}

/// Runs a command of about this size, and returns the time that it took.
async fn add(client: Client, bytes: u64) -> Duration {
    let began = Instant::now();
    client.execute_as::<PaddedSum>(&PaddedAdd::new(1, bytes)).await.unwrap();
    began.elapsed()
}

#[test]
fn a_client_for_one_command_takes_five_round_trips_and_closes_its_only_session() {
    three_nodes(100 * MS, async |cluster| {
        let near = cluster.client(9, None).unwrap();
        let SessionId(before) = near.open().await.unwrap();
        for number in 0..4 {
            let began = Instant::now();
            let client = client_at(cluster, number, LinkProfile::of(100 * MS));
            add(client.clone(), 0).await;
            client.close().await;
            assert!(began.elapsed() < 560 * MS, "client {number}: {:?}", began.elapsed());
        }
        assert_eq!(near.open().await, Ok(SessionId(before + 5)));
        let command = postcard::to_stdvec(&PaddedAdd::new(1, 0)).unwrap();
        let error = near.execute_in(SessionId(before + 1), 2, command.into()).await.unwrap_err();
        assert!(error.to_string().contains("expired"), "{error}");
    });
}

/// Runs a command with a key. Its reply is lost, and the client stays cut off for 15 s. Returns its
/// result, and how often it has run.
async fn repeat_after_15_seconds(
    cluster: &mut Cluster,
    lifetime: Duration,
) -> (Result<u64, ClientError>, u64) {
    // The cluster has switched to this release after its second round of questions.
    sleep(2000 * MS).await;
    let mut change = KeyLimitsChange::default();
    change.lifetime = Some(lifetime);
    cluster.admin().unwrap().limit_keys(change).await.unwrap();
    let client = cluster.client_with_timeout(0, None, 60_000 * MS).unwrap();
    let (other, command) = (cluster.client(1, None).unwrap(), PaddedAdd::new(1, 0));
    let before = client.execute_as::<PaddedSum>(&command).await.unwrap();
    let nodes = cluster.nodes();
    nodes.iter().for_each(|node| cluster.lose_replies(*node, 0));
    let outage = async {
        sleep(100 * MS).await;
        nodes.iter().for_each(|node| cluster.cut_client(*node, 0));
        sleep(15_000 * MS).await;
        nodes.iter().for_each(|node| cluster.reconnect_client(*node, 0));
    };
    let key = IdempotencyKey::new(&format!("{lifetime:?}"), b"add");
    let (result, ()) = tokio::join!(client.execute_once_as::<PaddedSum>(key, &command), outage);
    let after = other.execute_as::<PaddedSum>(&PaddedAdd::new(0, 0)).await.unwrap();
    (result.map(|sum| sum - before), after - before)
}

#[test]
fn cli13_a_client_repeats_a_command_only_within_the_lifetime_of_its_key() {
    three_nodes(2 * MS, async |cluster| {
        let (result, runs) = repeat_after_15_seconds(cluster, 10_000 * MS).await;
        assert_matches!(result, Err(ClientError::KeyedOutcomeUnknown(_)));
        assert_eq!(runs, 1);
    });
    three_nodes(200 * MS, async |cluster| {
        assert_eq!(repeat_after_15_seconds(cluster, 60_000 * MS).await, (Ok(1), 1));
    });
}

#[test]
fn the_first_command_at_a_follower_needs_no_retry() {
    three_nodes(2 * MS, async |cluster| {
        let follower = cluster.nodes().into_iter().find(|node| *node != leader(cluster));
        add(cluster.client_with_timeout(0, follower, 200 * MS).unwrap(), 0).await;
    });
}

#[test]
fn a_timeout_that_is_too_short_for_the_distance_gives_a_temporary_error() {
    three_nodes(2 * MS, async |cluster| {
        client_at(cluster, 0, LinkProfile::of(300 * MS));
        let client = cluster.client_with_timeout(0, None, 500 * MS).unwrap();
        let error = client.members().await.unwrap_err();
        assert_matches!(error, ClientError::Unreachable { total: 3, .. }, "{error}");
    });
}

#[test]
fn a_distant_client_sees_which_nodes_are_up() {
    three_nodes(2 * MS, async |cluster| {
        let client = client_at(cluster, 0, LinkProfile::of(700 * MS));
        let statuses = client.statuses().await;
        assert!(statuses.values().all(Result::is_ok), "{statuses:?}");
        let mut observer = ClusterObserver::new(client);
        let mut up = async || observer.observe().await.nodes.iter().filter(|it| it.up).count();
        assert_eq!(up().await, 3);
        cluster.crash(NodeId(3));
        assert_eq!(up().await, 2);
        cluster.start(NodeId(3)).unwrap();
        timeout(6000 * MS, async { while up().await < 3 {} }).await.unwrap();
    });
}

#[test]
fn the_poll_of_a_distant_watcher_ends_with_an_answer() {
    three_nodes(2 * MS, async |cluster| {
        let client = client_at(cluster, 0, LinkProfile::of(600 * MS));
        let start = Position::start_of(client.read_index().await.unwrap());
        let mut watcher = client.watch(vec![TopicFilter::Exact("quiet".into())], start);
        let watched = timeout(20_000 * MS, watcher.next()).await;
        assert_matches!(watched, Ok(Ok(Watched::Idle { .. })));
    });
}

#[test]
fn calls_do_not_stall_while_the_client_cannot_reach_the_leader() {
    three_nodes(2 * MS, async |cluster| {
        cluster.cut_client(leader(cluster), 0);
        let client = client_at(cluster, 0, LinkProfile::of(300 * MS));
        add(client.clone(), 0).await;
        for _ in 0..12 {
            let took = add(client.clone(), 0).await;
            assert!(took < 330 * MS, "{took:?}");
        }
    });
}

#[test]
fn a_near_client_of_distant_nodes_needs_one_round_trip_and_one_copy() {
    three_nodes(600 * MS, async |cluster| {
        let client = client_at(cluster, 0, LinkProfile::of(2 * MS));
        add(client.clone(), 0).await;
        let began = Instant::now();
        client.query_as::<PaddedSum>(&(), ReadLevel::Linearizable).await.unwrap();
        assert!(began.elapsed() < 720 * MS, "{:?}", began.elapsed());
        // The links between the nodes need more than half of the timeout for it.
        add(client, 200_000).await;
        assert!(sent_bytes(cluster) < 280_000, "{}", sent_bytes(cluster));
    });
}

#[test]
fn an_adaptive_timeout_outlasts_an_election_among_distant_nodes() {
    three_nodes(600 * MS, async |cluster| {
        let exact = client_at(cluster, 0, LinkProfile::of(600 * MS));
        let client = exact.clone().with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        add(client.clone(), 0).await;
        assert_eq!(exact.timeout(), ClientConfig::TIMEOUT);
        assert!(client.timeout() >= 12_000 * MS, "{:?}", client.timeout());
        let first_leader = leader(cluster);
        cluster.crash(first_leader);
        add(client, 0).await;
    });
}

#[test]
fn commands_cross_a_slow_link_once() {
    three_nodes(2 * MS, async |cluster| {
        let link = LinkProfile::of(20 * MS).limited(1_000_000, 100 * MS);
        let client = client_at(cluster, 0, link);
        let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        // The link needs 6.4 s for all of them, which is more than the timeout.
        let calls: JoinSet<_> = (0..8).map(|_| add(client.clone(), 100_000)).collect();
        let slowest = calls.join_all().await.into_iter().max().unwrap();
        assert!(slowest < 8000 * MS, "{slowest:?}");
        assert!(sent_bytes(cluster) < 960_000, "{}", sent_bytes(cluster));
    });
}

#[test]
fn commands_wait_for_a_session_while_earlier_ones_cross_a_slow_link() {
    three_nodes(2 * MS, async |cluster| {
        let link = LinkProfile::of(20 * MS).limited(1_000_000, 20 * MS);
        let client = client_at(cluster, 0, link);
        let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        let calls: JoinSet<_> = (0..250).map(|_| add(client.clone(), 5000)).collect();
        let slowest = calls.join_all().await.into_iter().max().unwrap();
        assert!(slowest > 2 * ClientConfig::TIMEOUT, "{slowest:?}");
    });
}

#[test]
fn a_command_is_not_sent_again_to_a_node_that_recovers_from_a_silence() {
    three_nodes(400 * MS, async |cluster| {
        let leader = leader(cluster);
        let followers = cluster.nodes().into_iter().filter(|node| *node != leader);
        followers.for_each(|node| cluster.cut_client(node, 0));
        let client = client_at(cluster, 0, LinkProfile::of(2 * MS));
        add(client.clone(), 0).await;
        let call = tokio::spawn(add(client, 60_000));
        sleep(100 * MS).await;
        let before = sent_bytes(cluster);
        cluster.lose_replies(leader, 0);
        sleep(150 * MS).await;
        cluster.switch.reconnect(address_of(leader), address_of_client(0));
        call.await.unwrap();
        assert!(sent_bytes(cluster) - before < 40_000, "{}", sent_bytes(cluster) - before);
    });
}

#[test]
fn no_command_fails_on_links_with_loss() {
    three_nodes(80 * MS, async |cluster| {
        let link = LinkProfile { loss_ppm: 10_000, ..LinkProfile::of(80 * MS) };
        cluster.set_links(link);
        let clients: Vec<_> = (0..8).map(|number| client_at(cluster, number, link)).collect();
        let calls = clients.iter().cycle().take(1024).map(|client| add(client.clone(), 256));
        calls.collect::<JoinSet<_>>().join_all().await;
        let read = clients[0].query_as::<PaddedSum>(&(), ReadLevel::Linearizable).await;
        assert_eq!(read.unwrap().answer, 1024);
    });
}

#[test]
fn a_client_leaves_a_leader_without_peers_as_soon_as_its_successor_is_ready() {
    for (is_mute, is_deaf) in [(true, true), (true, false), (false, true)] {
        three_nodes(30 * MS, async |cluster| {
            let client = client_at(cluster, 0, LinkProfile::of(30 * MS));
            add(client.clone(), 0).await;
            let old = leader(cluster);
            for peer in cluster.nodes().into_iter().filter(|node| *node != old) {
                if is_mute {
                    cluster.cut(old, peer);
                }
                if is_deaf {
                    cluster.cut(peer, old);
                }
            }
            let began = Instant::now();
            let elected = async {
                while leader(cluster) == old {
                    sleep(MS).await;
                }
                began.elapsed()
            };
            let (answered, elected) = tokio::join!(add(client, 0), timeout(5000 * MS, elected));
            let waited = answered.saturating_sub(elected.unwrap());
            assert!(waited <= 150 * MS, "mute {is_mute}, deaf {is_deaf}: {waited:?}");
        });
    }
}
