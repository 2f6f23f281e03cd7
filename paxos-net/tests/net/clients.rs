//! The client library against nodes with a stub instead of a state machine and a log.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{IdempotencyKey, NodeId, ReadLevel, Rejection, SessionId, Slot};
use paxos_net::internal::{Caller, ClientResponse, Codec, Endpoint, Response, Unavailable};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError};
use tokio::task::JoinSet;

use crate::support::{
    Behavior, Stub, Sum, World, address, bind_again, encoded, one_node, one_node_with, raw,
    replica, until,
};

/// Starts nodes 1, 2 and 3, which share one state machine.
fn three_nodes(world: &World) -> (Vec<Arc<Stub>>, Vec<Endpoint>) {
    let replica = Arc::new(Mutex::new(replica()));
    let stubs: Vec<_> = (1..=3).map(|node| Stub::sharing(node, replica.clone())).collect();
    let endpoints = stubs.iter().map(|stub| world.endpoint(stub)).collect();
    (stubs, endpoints)
}

fn all(endpoints: &[Endpoint]) -> Vec<(u64, &Endpoint)> {
    (1..).zip(endpoints).collect()
}

#[tokio::test]
async fn commands_and_queries_in_both_codecs() {
    let (world, _, endpoint) = one_node();
    for (codec, sum) in [(Codec::Binary, 5), (Codec::Json, 10)] {
        let mut config = world.client_config(&[(1, &endpoint)]);
        config.codec = codec;
        let client = Client::new(config).unwrap();
        assert_eq!(client.execute_as::<Sum>(&5).await, Ok(sum));
        let read = client.query_as::<Sum>(&(), ReadLevel::Linearizable).await.unwrap();
        assert_eq!(read.answer, sum);
        assert!(read.source.next > Slot(1));
        client.close().await;
        assert_eq!(client.execute_as::<Sum>(&1).await, Err(ClientError::Closed));
    }
}

#[tokio::test]
async fn cli9_a_connected_client_receives_the_addresses_of_new_members() {
    let world = World::new();
    let (_stubs, mut endpoints) = three_nodes(&world);
    let addresses: Vec<_> = endpoints.iter().map(address).collect();
    let named = |nodes: &[u64]| -> BTreeMap<_, _> {
        nodes.iter().map(|node| (NodeId(*node), addresses[*node as usize - 1].clone())).collect()
    };
    let client = world.client(&[(1, &endpoints[0])]);
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1));
    let links = endpoints[0].links();
    links.set_members(Slot(5), &named(&[1, 2, 3]));
    // An older list of members arrives late and is ignored.
    links.set_members(Slot(4), &named(&[1]));
    links.set_members(Slot(9), &named(&[2, 3]));
    // The new addresses arrive on the same connection, before the answer.
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(2));
    endpoints.remove(0).close().await;
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(3), "through a node that was added later");
    let known: Vec<_> = client.statuses().await.into_keys().collect();
    assert_eq!(known, [NodeId(2), NodeId(3)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_commands_share_one_connection() {
    let (world, _, endpoint) = one_node();
    let mut config = world.client_config(&[(1, &endpoint)]);
    config.sessions_max = 500;
    let client = Client::new(config).unwrap();
    let mut tasks = JoinSet::new();
    for _ in 0..2000 {
        let client = client.clone();
        tasks.spawn(async move { client.execute_as::<Sum>(&1).await });
    }
    let sums: std::collections::BTreeSet<_> =
        tasks.join_all().await.into_iter().map(Result::unwrap).collect();
    assert_eq!(sums.len(), 2000, "each command ran exactly once");
    assert_eq!(endpoint.report().busy, 0, "the client respects the limit of the node");
}

#[tokio::test]
async fn a_client_sends_few_large_requests_at_a_time() {
    let (world, stub, endpoint) = one_node();
    stub.set_behavior(Behavior::Hold);
    let client = world.client(&[(1, &endpoint)]);
    let mut tasks = JoinSet::new();
    for size in [1_000_000, 1_000_000, 1_000_000, 1_000_000, 1] {
        let client = client.clone();
        tasks.spawn(async move { client.query(vec![0; size].into(), ReadLevel::Stale).await });
    }
    let held = || stub.held.lock().iter().map(|(_, it)| it.call.payload_size()).collect::<Vec<_>>();
    until("the small request has arrived", || held().contains(&1)).await;
    until("the large requests have arrived", || held().len() >= 3).await;
    assert_eq!(held().len(), 3, "the node accepts two large requests before it answers");
}

#[tokio::test]
async fn busy_responses_of_the_node_are_counted() {
    let (world, stub, endpoint) = one_node();
    stub.set_behavior(Behavior::Hold);
    let client = world.client(&[(1, &endpoint)]);
    tokio::spawn(async move { client.open().await });
    let (caller, id) = stub.first_held().await;
    let response = Response::Refused(Refused::Busy);
    caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
    assert_eq!(endpoint.report().busy, 1);
}

#[tokio::test]
async fn a_diagnosis_needs_neither_the_gateway_nor_room_on_the_connection() {
    let (world, stub, endpoint) = one_node_with(|limits| limits.requests_per_connection = 1);
    stub.set_behavior(Behavior::Hold);
    let client = world.client(&[(1, &endpoint)]);
    let busy = client.clone();
    tokio::spawn(async move { busy.open().await });
    stub.first_held().await;
    stub.set_behavior(Behavior::Answer);
    assert!(client.diagnoses().await[&NodeId(1)].is_ok());
}

#[tokio::test]
async fn statuses_include_unreachable_nodes() {
    let world = World::new();
    let (_stubs, mut endpoints) = three_nodes(&world);
    let config = world.client_config(&all(&endpoints));
    let client = Client::new(config).unwrap();
    endpoints.remove(2).close().await;
    let statuses = client.statuses().await;
    assert_eq!(statuses.len(), 3);
    assert_eq!(statuses[&NodeId(1)].as_ref().unwrap().node, NodeId(1));
    assert_eq!(statuses[&NodeId(2)].as_ref().unwrap().node, NodeId(2));
    let gone = statuses[&NodeId(3)].as_ref().unwrap_err();
    assert_matches!(gone, ClientError::Unreachable { .. }, "{gone}");
}

#[tokio::test]
async fn the_client_moves_to_the_leader_and_away_from_a_node_without_quorum() {
    let world = World::new();
    let (stubs, endpoints) = three_nodes(&world);
    stubs.iter().for_each(|stub| *stub.leader.lock() = Some(NodeId(2)));
    let client = world.client(&all(&endpoints));
    client.execute_as::<Sum>(&1).await.unwrap();
    // Commands go to another node until the connection to the leader is open.
    let moved = async {
        while stubs[1].asked.load(Ordering::Relaxed) < 2 {
            client.execute_as::<Sum>(&0).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(30), moved).await.unwrap();
    let before = stubs[1].asked.load(Ordering::Relaxed);
    client.execute_as::<Sum>(&1).await.unwrap();
    assert!(stubs[1].asked.load(Ordering::Relaxed) > before, "the leader receives the command");

    stubs[1].set_behavior(Behavior::NoQuorum);
    stubs.iter().for_each(|stub| *stub.leader.lock() = None);
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(3));
}

#[tokio::test]
async fn a_transfer_names_the_leader_that_a_quorum_confirms() {
    let world = World::new();
    let (stubs, endpoints) = three_nodes(&world);
    stubs.iter().for_each(|stub| *stub.leader.lock() = Some(NodeId(2)));
    let client = world.client(&all(&endpoints));
    // The stub answers like a node that believes that node 1 leads.
    assert_eq!(client.transfer(NodeId(1), None).await, Ok(NodeId(2)));
}

#[tokio::test]
async fn with_via_the_client_uses_one_node_only() {
    let world = World::new();
    let (stubs, endpoints) = three_nodes(&world);
    stubs.iter().for_each(|stub| *stub.leader.lock() = Some(NodeId(2)));
    let mut config = world.client_config(&all(&endpoints));
    config.via = Some(address(&endpoints[2]));
    let client = Client::new(config).unwrap();
    for _ in 0..5 {
        client.execute_as::<Sum>(&1).await.unwrap();
    }
    assert_eq!(stubs[1].asked.load(Ordering::Relaxed), 0);
    let mut config = world.client_config(&all(&endpoints));
    config.via = Some("h9:1".to_owned());
    let error = Client::new(config).err().unwrap();
    assert!(error.to_string().contains("h9:1 is not an address in the cluster file"), "{error}");
}

#[tokio::test]
async fn without_a_quorum_the_error_says_so_and_nothing_was_applied() {
    let (world, stub, endpoint) = one_node();
    let client = world.impatient_client(&endpoint, Duration::from_secs(3));
    stub.set_behavior(Behavior::NoQuorum);
    let key = IdempotencyKey::new("key", b"");
    let (new, typed, untyped) = tokio::join!(
        client.execute_as::<Sum>(&1),
        client.execute_once_as::<Sum>(key.clone(), &1),
        client.execute_once(key, encoded(&1u64)),
    );
    // An earlier call may have run the command of a key.
    let unknown = ClientError::KeyedOutcomeUnknown("no quorum: reached 1 of 3, need 2".to_owned());
    assert_eq!((typed, untyped), (Err(unknown.clone()), Err(unknown)));
    let error = new.unwrap_err();
    assert_eq!(error, ClientError::Unavailable(Unavailable { reached: 1, total: 3, needed: 2 }));
    assert_eq!(error.to_string(), "no quorum: reached 1 of 3, need 2");
    assert!(error.certainly_not_applied());
}

#[tokio::test]
async fn d14_a_call_ends_at_its_deadline_and_an_unknown_outcome_names_the_request() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    let session = client.open().await.unwrap();
    stub.set_behavior(Behavior::Hold);
    let impatient = world.impatient_client(&endpoint, Duration::from_secs(3));
    let error = impatient.execute_in(session, 1, encoded(&5u64)).await.unwrap_err();
    assert_matches!(error, ClientError::Unknown { sequence: 1, .. }, "{error}");
    assert!(error.to_string().contains(&format!("request id {session}:1")), "{error}");
    assert!(!error.certainly_not_applied());
    stub.set_behavior(Behavior::Answer);
    assert_eq!(client.execute_in(session, 1, encoded(&5u64)).await, Ok(encoded(&5u64)));
    assert_eq!(client.execute_in(session, 1, encoded(&5u64)).await, Ok(encoded(&5u64)));
}

#[tokio::test]
async fn d10_an_increment_whose_outcome_is_unknown_can_be_repeated_and_counts_once() {
    let (world, stub, endpoint) = one_node();
    let client = world.impatient_client(&endpoint, Duration::from_secs(3));
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1));
    stub.set_behavior(Behavior::Hold);
    let error = client.execute_as::<Sum>(&5).await.unwrap_err();
    let ClientError::Unknown { session, sequence, .. } = error else { panic!("{error}") };
    // The command runs after the deadline of the call.
    stub.release();
    stub.set_behavior(Behavior::Answer);
    for _ in 0..3 {
        let repeated = client.execute_in(session, sequence, encoded(&5u64)).await;
        assert_eq!(repeated, Ok(encoded(&6u64)), "every repetition returns the same reply");
    }
    // The next command uses another session, because the outcome in the first one was unknown.
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(7));
}

#[tokio::test]
async fn d10_after_lost_replies_the_client_retries_and_no_command_runs_twice() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    stub.set_behavior(Behavior::LoseAnswers);
    for sum in 1..=10 {
        assert_eq!(client.execute_as::<Sum>(&1).await, Ok(sum));
    }
}

#[tokio::test]
async fn an_expired_session_is_replaced_only_for_a_new_command() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1));
    let other = world.client(&[(1, &endpoint)]);
    let expired = other.execute_in(SessionId(77), 1, encoded(&1u64)).await;
    // With a request id chosen by the caller, the command may have run before the session expired.
    assert_matches!(expired, Err(ClientError::Unknown { sequence: 1, .. }));
    stub.expire_sessions();
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(2));
}

#[tokio::test]
async fn too_large_and_invalid_commands_are_refused() {
    let (world, _, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    let too_large = vec![0u8; paxos_core::service::batch::COMMAND_MAX + 1].into();
    let error = client.execute(too_large).await.unwrap_err();
    assert_matches!(error, ClientError::TooLarge { .. }, "{error}");
    let error = client.execute(bytes::Bytes::new()).await.unwrap_err();
    assert_eq!(error, ClientError::Rejected(Rejection::NotACommand));
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1), "the session still works");
}

#[tokio::test]
async fn a_client_survives_the_restart_of_the_only_node() {
    let world = World::new();
    let replica = Arc::new(Mutex::new(replica()));
    let stub = Stub::sharing(1, replica.clone());
    let endpoint = world.endpoint(&stub);
    let address_before = endpoint.local_addr().unwrap();
    let client = world.client(&[(1, &endpoint)]);
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1));
    endpoint.close().await;
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.execute_as::<Sum>(&1).await }
    });
    let restarted = Stub::sharing(1, replica);
    let _endpoint = bind_again(|| {
        let mut config = world.config(&restarted);
        config.bind = address_before;
        config
    })
    .await;
    assert_eq!(waiting.await.unwrap(), Ok(2));
}

#[tokio::test]
async fn the_error_names_every_unreachable_node() {
    let (world, _, endpoint) = one_node();
    let mut config = world.client_config(&[(1, &endpoint)]);
    config.nodes = BTreeMap::from([
        (NodeId(1), "127.0.0.1:9".to_owned()),
        (NodeId(2), "no-such-host.invalid:1".to_owned()),
    ]);
    config.timeout = Duration::from_millis(300);
    let error = Client::new(config).unwrap().execute_as::<Sum>(&1).await.unwrap_err();
    let text = error.to_string();
    assert!(text.starts_with("reached 0 of 2 nodes: "), "{text}");
    assert!(error.certainly_not_applied());
}

#[tokio::test]
async fn g5_a_client_that_never_reads_is_closed_and_counted() {
    let (world, stub, endpoint) = one_node_with(|it| it.client_queue_bytes = 1 << 20);
    let client = world.client(&[(1, &endpoint)]);
    stub.set_behavior(Behavior::Hold);
    let copy = client.clone();
    let query =
        tokio::spawn(async move { copy.query(encoded(&()), ReadLevel::Linearizable).await });
    let (caller, _) = stub.first_held().await;
    // The client cannot read meanwhile. The node would postpone larger answers.
    (1000..21_000).for_each(|id| send_answer(&caller, id, 100));
    until("the slow client is counted", || endpoint.report().slow_clients == 1).await;
    query.abort();
}

/// Answers a request with this many bytes.
fn send_answer(caller: &Caller, id: u64, bytes: usize) {
    let (answer, level) = (vec![0; bytes].into(), ReadLevel::Linearizable);
    let response = Response::Answer { answer, level, next: Slot(2), behind_ms: None };
    caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
}

#[tokio::test]
async fn a_client_that_stops_reading_is_closed_after_a_while() {
    let (world, stub, endpoint) =
        one_node_with(|it| it.response_deadline = Duration::from_millis(100));
    stub.set_behavior(Behavior::Hold);
    let (_endpoint, connection, mut send, _receive) = world.raw_client(&endpoint).await;
    let request =
        br#"{"id":1,"timeout_ms":60000,"call":{"Query":{"query":"","level":"stale","next":1}}}"#;
    send.write_all(&raw::frame(request)).await.unwrap();
    let (caller, _) = stub.first_held().await;
    // More than the flow control windows hold, but less than the limit of the queue.
    (0..16).for_each(|id| send_answer(&caller, id, 512 << 10));
    let reason = connection.closed().await.to_string();
    assert!(reason.contains("reads responses too slowly"), "{reason}");
    until("its requests are dropped", || caller.replies.is_closed()).await;
}

#[tokio::test]
async fn an_answer_above_the_limit_becomes_an_error() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    stub.set_behavior(Behavior::Hold);
    let copy = client.clone();
    let query =
        tokio::spawn(async move { copy.query(encoded(&()), ReadLevel::Linearizable).await });
    let (caller, id) = stub.first_held().await;
    send_answer(&caller, id, paxos_core::internal::RESULT_MAX + 1);
    let error = query.await.unwrap().unwrap_err();
    assert_matches!(error, ClientError::TooLarge { .. }, "{error}");
    assert_eq!(ClientError::from(Refused::Busy), ClientError::Busy);
}

#[tokio::test]
async fn connections_of_one_identity_are_limited() {
    let (world, _, endpoint) = one_node_with(|it| it.connections_per_identity = 1);
    let first = world.client(&[(1, &endpoint)]);
    first.execute_as::<Sum>(&1).await.unwrap();
    let error = world
        .impatient_client(&endpoint, Duration::from_secs(3))
        .execute_as::<Sum>(&1)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("too many connections"), "{error}");
    first.close().await;
    world.client(&[(1, &endpoint)]).execute_as::<Sum>(&1).await.unwrap();
}

#[tokio::test]
async fn sec9_an_incomplete_request_times_out() {
    let (world, _, endpoint) = one_node_with(|it| it.request_deadline = Duration::from_millis(50));
    let (_endpoint, connection, mut send, _receive) = world.raw_client(&endpoint).await;
    send.write_all(&[100, 0, 0, 0, b'{']).await.unwrap();
    let reason = connection.closed().await.to_string();
    assert!(reason.contains("did not arrive in time"), "{reason}");
}

#[tokio::test]
async fn sec9_large_requests_that_never_end_are_closed_and_small_ones_arrive() {
    let (world, _, endpoint) = one_node_with(|it| it.incomplete_requests_bytes = 100_000);
    let length = 1_000_000_u32.to_le_bytes();
    let mut greedy = Vec::new();
    for _ in 0..4 {
        let (endpoint, connection, mut send, receive) = world.raw_client(&endpoint).await;
        send.write_all(&[&length[..], &[b'{'; 30_000]].concat()).await.unwrap();
        greedy.push((endpoint, connection, send, receive));
    }
    let is_closed = |connection: &quinn::Connection| {
        connection.close_reason().is_some_and(|it| it.to_string().contains("incomplete requests"))
    };
    until("one of them is closed", || greedy.iter().any(|(_, it, ..)| is_closed(it))).await;
    assert!(endpoint.report().incomplete >= 1);
    world.client(&[(1, &endpoint)]).execute_as::<Sum>(&1).await.unwrap();
}

#[tokio::test]
async fn a_client_finds_the_address_of_a_host_that_answers() {
    let (world, _, endpoint) = one_node();
    let mut config = world.client_config(&[(1, &endpoint)]);
    // `localhost` often resolves to ::1 first, and no node listens there.
    let port = endpoint.local_addr().unwrap().port();
    config.nodes.insert(NodeId(1), format!("localhost:{port}"));
    assert_eq!(Client::new(config).unwrap().execute_as::<Sum>(&1).await, Ok(1));
}

#[tokio::test]
async fn the_error_of_an_unanswered_query_names_the_node() {
    let (world, stub, endpoint) = one_node();
    stub.set_behavior(Behavior::Hold);
    let client = world.impatient_client(&endpoint, Duration::from_secs(3));
    let error = client.query_as::<Sum>(&(), ReadLevel::Linearizable).await.unwrap_err();
    assert!(error.to_string().contains("no answer from node 1 in time"), "{error}");
    assert!(error.certainly_not_applied());
}
