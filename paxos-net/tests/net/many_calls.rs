//! One client with many calls in flight, and the sessions that they leave.

use std::future::ready;
use std::time::Duration;

use paxos_core::{ReadLevel, Slot};
use paxos_net::Client;
use paxos_net::internal::{ClientResponse, Response};
use tokio::task::JoinSet;

use crate::support::{Behavior, Stub, Sum, encoded, one_node, until};

/// Starts calls, and returns when the node holds a request of each. Earlier calls must have shown
/// that their results are small.
async fn hold_commands(client: &Client, stub: &Stub, count: usize) -> JoinSet<()> {
    stub.set_behavior(Behavior::Hold);
    let mut calls = JoinSet::new();
    for _ in 0..count {
        let client = client.clone().with_timeout(Duration::from_mins(5));
        calls.spawn(async move { assert!(client.execute_as::<Sum>(&1).await.is_ok()) });
    }
    until("all calls are in flight", || stub.held.lock().len() >= count).await;
    calls
}

#[tokio::test]
async fn a_default_client_has_1024_commands_in_flight_and_later_keeps_64_sessions() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    for _ in 0..20 {
        client.execute_as::<Sum>(&1).await.unwrap();
    }
    let calls = hold_commands(&client, &stub, 1024).await;
    stub.set_behavior(Behavior::Answer);
    stub.release();
    calls.join_all().await;
    assert!(stub.sessions() > 64);
    until("the idle sessions are closed", || stub.sessions() == 64).await;
    client.execute_as::<Sum>(&1).await.unwrap();
    assert_eq!(stub.sessions(), 64, "the next command uses one of the rest");
}

#[tokio::test]
async fn the_session_of_a_cancelled_call_is_closed() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    client.execute_as::<Sum>(&1).await.unwrap();
    let mut call = hold_commands(&client, &stub, 1).await;
    stub.set_behavior(Behavior::Answer);
    assert_eq!(stub.sessions(), 1);
    call.shutdown().await;
    until("the session is closed", || stub.sessions() == 0).await;
}

#[tokio::test]
async fn a_flood_of_cancelled_calls_leaves_a_limited_number_of_sessions() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    for _ in 0..1500 {
        client.execute_as::<Sum>(&1).await.unwrap();
        tokio::select! {
            biased;
            _ = client.execute_as::<Sum>(&1) => panic!("a command needs a round trip"),
            () = ready(()) => {}
        }
        // One round of sessions is being closed, and one waits.
        assert!(stub.sessions() <= 2 * 128 + 2, "{}", stub.sessions());
    }
}

#[tokio::test]
async fn a_later_call_uses_the_session_that_a_cancelled_call_has_opened() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    client.query_as::<Sum>(&(), ReadLevel::Linearizable).await.unwrap();
    hold_commands(&client, &stub, 1).await.shutdown().await;
    stub.set_behavior(Behavior::Answer);
    stub.release();
    // This answer follows the session on the same connection.
    client.query_as::<Sum>(&(), ReadLevel::Linearizable).await.unwrap();
    assert_eq!(stub.sessions(), 1);
    assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1));
    assert_eq!(stub.sessions(), 1);
}

#[tokio::test]
async fn a_burst_of_large_answers_is_postponed_and_keeps_the_connection() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]).with_timeout(Duration::from_mins(5));
    stub.set_behavior(Behavior::Hold);
    let mut calls = JoinSet::new();
    for _ in 0..64 {
        let client = client.clone();
        calls.spawn(async move { client.query(encoded(&()), ReadLevel::Stale).await.unwrap() });
    }
    until("all calls are in flight", || stub.held.lock().len() >= 64).await;
    stub.set_behavior(Behavior::Answer);
    let answer = vec![0; 500_000].into();
    let level = ReadLevel::Stale;
    let response = Response::Answer { answer, level, next: Slot::FIRST, behind_ms: None };
    for (caller, request) in stub.held.lock().drain(..) {
        let response = response.clone();
        caller.replies.send(vec![ClientResponse { id: request.id, leader: None, response }]);
    }
    calls.join_all().await;
    let report = endpoint.report();
    assert!(report.busy > 0 && report.slow_clients == 0, "{report:?}");
}

#[tokio::test]
async fn a_stale_read_does_not_wait_behind_reads_that_need_a_quorum() {
    let (world, stub, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]).with_timeout(Duration::from_mins(5));
    stub.set_behavior(Behavior::Hold);
    let mut calls = JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        calls.spawn(async move { client.query_as::<Sum>(&(), ReadLevel::Linearizable).await });
    }
    until("the first reads are in flight", || stub.held.lock().len() >= 64).await;
    stub.set_behavior(Behavior::Answer);
    let impatient = client.with_timeout(Duration::from_secs(30));
    assert_eq!(impatient.query_as::<Sum>(&(), ReadLevel::Stale).await.unwrap().answer, 0);
}
