//! The client, the handle and the routes that know the types of their service.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, TryStreamExt};
use paxos_actors::client::{
    ClientConfig, ClientError, EventOf, EventStream, ReadLevel, TopicFilter, WatchError,
};
use paxos_actors::http::{HttpCallerOf, Method, web};
use paxos_actors::service::{IdempotencyKey, Position};
use paxos_actors::{Client, ClientOf, Node, NodeId, NodeOf};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::own_service::fixtures::jobs::{Command, Jobs};
use crate::own_service::fixtures::web::{answer, first_event};
use crate::sum::Sum;
use crate::support::{Cluster, answered};

const TIMEOUT: Duration = Duration::from_secs(60);

fn config(cluster: &Cluster) -> ClientConfig {
    let config = ClientConfig::load(cluster.path("cluster.toml"), cluster.path("client"));
    ClientConfig { timeout: TIMEOUT, ..config.unwrap() }
}

async fn start() -> (Cluster, NodeOf<Sum>, ClientOf<Sum>) {
    let cluster = Cluster::init::<Sum>(1);
    let node = cluster.builder(1).spawn_typed().await.unwrap();
    let client = ClientOf::new(config(&cluster)).unwrap();
    (cluster, node, client)
}

fn sums() -> [TopicFilter; 1] {
    [TopicFilter::Exact("sum".to_owned())]
}

async fn next<E>(events: &mut EventStream<E>) -> Option<Result<EventOf<E>, WatchError>> {
    timeout(TIMEOUT, StreamExt::next(events)).await.unwrap()
}

#[tokio::test]
async fn a_repeat_with_a_key_or_a_request_id_gets_the_first_reply() {
    let (_cluster, node, client) = start().await;
    assert_eq!(client.execute(&1).await, Ok(1));
    let session = client.open().await.unwrap();
    for _ in 0..2 {
        assert_eq!(client.execute_once(IdempotencyKey::new("k", b""), &2).await, Ok(3));
        assert_eq!(client.execute_in(session, 1, &4).await, Ok(7));
    }
    assert_eq!(client.query(&()).await, Ok(7));
    let read = client.read(&(), ReadLevel::Stale).await.unwrap();
    assert_eq!((read.answer, read.source.level), (7, ReadLevel::Stale));
    node.stop().await;
}

#[tokio::test]
async fn no_client_or_handle_of_another_service_reaches_the_cluster() {
    let (cluster, node, client) = start().await;
    let any = ClientConfig { service: String::new(), ..config(&cluster) };
    for error in [
        node.typed::<Jobs>().err(),
        client.typed::<Jobs>().err(),
        ClientOf::<Jobs>::new(config(&cluster)).err(),
        ClientOf::<Jobs>::from_cluster_file(cluster.path("cluster.toml")).err(),
        ClientOf::<Jobs>::new(any.clone()).unwrap().execute(&Command::Add).await.err(),
    ] {
        assert_matches!(error, Some(ClientError::OtherService { .. }));
    }
    let unchecked = Client::new(any.clone()).unwrap().typed::<Jobs>();
    assert!(unchecked.unwrap_err().to_string().contains("`ClientOf::new`"));
    assert_eq!(ClientOf::<Sum>::new(any).unwrap().query(&()).await, Ok(0));
    node.stop().await;
}

#[tokio::test]
async fn only_the_client_of_a_node_in_the_process_takes_another_identity() {
    let (_cluster, node, client) = start().await;
    assert_matches!(client.with_identity("user/ada"), Err(ClientError::Configuration(_)));
    // Each identity has its own keys.
    for (identity, sum) in [("user/ada", 1), ("user/bob", 2), ("user/ada", 1)] {
        let user = node.client().with_identity(identity).unwrap();
        let add = async || user.execute_once(IdempotencyKey::new("k", b""), &1).await;
        assert_eq!(answered(add).await, sum);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_cluster_file_without_a_service_gives_typed_nodes_and_clients() {
    let cluster = Cluster::init::<Sum>(1);
    let path = cluster.path("cluster.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, after) = text.split_once("service = \"sum\"").unwrap();
    std::fs::write(&path, [before, after].concat()).unwrap();
    let node =
        Node::<Sum>::builder(&path, NodeId(1)).allow_volatile_data().spawn_typed().await.unwrap();
    let client = ClientOf::<Sum>::from_cluster_file(&path).unwrap();
    assert_eq!(answered(async || client.query(&()).await).await, 0);
    node.stop().await;
}

#[tokio::test]
async fn a_stream_continues_after_a_read_or_an_event_and_survives_a_dropped_call() {
    let (_cluster, node, client) = start().await;
    client.execute(&1).await.unwrap();
    let read = client.read(&(), ReadLevel::Linearizable).await.unwrap();
    let mut events = client.watch::<u64>(sums(), read.position());
    assert_eq!(events.next().now_or_never(), None);
    for _ in 0..3 {
        client.execute(&1).await.unwrap();
    }
    let first = next(&mut events).await.unwrap().unwrap();
    assert_eq!((first.topic.as_str(), first.event), ("sum", 2));
    for events in [events, client.watch(sums(), first.position)] {
        let rest = tokio::spawn(events.map_ok(|it| it.event).take(2).try_collect::<Vec<_>>());
        assert_eq!(timeout(TIMEOUT, rest).await.unwrap().unwrap(), Ok(vec![3, 4]));
    }
    node.stop().await;
}

#[tokio::test]
async fn a_stream_continues_after_an_undecodable_event_and_ends_with_its_node() {
    let (_cluster, node, client) = start().await;
    client.execute(&0).await.unwrap();
    client.execute(&1).await.unwrap();
    let mut events = node.client().watch::<std::num::NonZeroU64>(sums(), Position::default());
    let skipped = next(&mut events).await;
    let Some(Err(WatchError::Skipped { position, .. })) = skipped else { panic!("{skipped:?}") };
    assert_eq!(events.after(), position);
    assert_eq!(next(&mut client.watch::<u64>(sums(), position)).await.unwrap().unwrap().event, 1);
    assert_eq!(next(&mut events).await.unwrap().unwrap().event.get(), 1);
    node.stop().await;
    assert_eq!(next(&mut events).await, Some(Err(ClientError::Closed.into())));
    assert_eq!([next(&mut events).await, next(&mut events).await], [None, None]);
}

#[tokio::test]
async fn a_stream_reports_missing_events_and_continues() {
    let (cluster, node, client) = start().await;
    client.execute(&1).await.unwrap();
    cluster.snapshot(1).await;
    node.stop().await;
    let node = cluster.builder::<Sum>(1).spawn_typed().await.unwrap();
    assert_eq!(client.execute(&1).await, Ok(2));
    let mut events = client.watch::<u64>(sums(), Position::default());
    assert_matches!(next(&mut events).await, Some(Err(WatchError::Lagged { .. })));
    assert_eq!(next(&mut events).await.unwrap().unwrap().event, 2);
    node.stop().await;
}

#[tokio::test]
async fn leader_tasks_own_or_borrow_values_and_end_with_their_node() {
    let (_cluster, node, client) = start().await;
    let (key, added) = ("k".to_owned(), Arc::new(Notify::new()));
    let (handle, done) = (node.clone(), added.clone());
    let owning = tokio::spawn(node.lead(async move |client, _| {
        while client.execute_once(IdempotencyKey::new(&key, b""), &5).await.is_err() {}
        std::future::pending().await
    }));
    let borrowing = tokio::spawn(async move {
        let task = handle.lead(async |client, _| {
            client.watch::<u64>(sums(), Position::default()).next().await;
            done.notify_one();
        });
        task.await;
    });
    timeout(TIMEOUT, added.notified()).await.unwrap();
    assert_eq!(client.query(&()).await, Ok(5));
    node.stop().await;
    for task in [owning, borrowing] {
        timeout(TIMEOUT, task).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn routes_capture_values_and_follow_the_rules_for_keys_methods_and_headers() {
    let cluster = Cluster::init::<Sum>(1);
    let (factor, unit, path) = (AtomicU64::new(10), "sheep".to_owned(), "/other".to_owned());
    let builder = cluster
        .builder::<Sum>(1)
        .http(([127, 0, 0, 1], 0).into())
        .route(Method::POST, "/sum/{by}", async move |caller, by: web::Path<u64>| {
            Ok(web::Json(caller.execute(&(*by * factor.load(Ordering::Relaxed))).await?))
        })
        .route(Method::GET, "/sum", async move |caller, ()| {
            Ok(format!("{} {unit}", caller.query(&()).await?))
        })
        .routes_with(move |config| {
            config.route(&path, web::get().to(async |_: HttpCallerOf<Jobs>| "reached"));
        });
    let node = builder.spawn_typed().await.unwrap();
    let server = node.http_address().unwrap();
    for _ in 0..2 {
        assert!(answer(200, server, "POST /sum/2", "Idempotency-Key: k\r\n").await.ends_with("20"));
    }
    answer(412, server, "POST /sum/2", "If-Match: \"x\"\r\n").await;
    assert!(answer(200, server, "GET /sum", "").await.ends_with("\n20 sheep"));
    answer(200, server, "HEAD /sum", "").await;
    assert!(answer(405, server, "PUT /sum", "").await.contains("use GET, HEAD"));
    answer(500, server, "GET /other", "").await;
    node.stop().await;
}

#[tokio::test]
async fn a_route_follows_a_value_with_the_typed_client() {
    let cluster = Cluster::init::<Sum>(1);
    let builder = cluster.builder::<Sum>(1).http(([127, 0, 0, 1], 0).into());
    let builder = builder.route(Method::GET, "/ids", async |caller, ()| {
        caller.follow(
            TopicFilter::Exact("sum".to_owned()),
            async |client| client.read(&(), ReadLevel::Linearizable).await,
            |sum: u64| sum,
        )
    });
    let node = builder.spawn_typed().await.unwrap();
    let server = node.http_address().unwrap();
    let client = ClientOf::<Sum>::new(config(&cluster)).unwrap();
    client.execute(&1).await.unwrap();
    let (id, current) = first_event(server, "").await;
    assert_eq!(current["value"], 1);
    client.execute(&2).await.unwrap();
    client.execute(&4).await.unwrap();
    assert_eq!(first_event(server, &format!("Last-Event-ID: {id}\r\n")).await.1["value"], 3);
    node.stop().await;
}
