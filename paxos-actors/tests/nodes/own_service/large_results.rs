//! Replies, answers and events have one limit: over QUIC, over HTTP and inside the process, at the
//! leader and at a follower.

use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::{Path, get, post};
use paxos_actors::client::{ClientError, ReadLevel, TopicFilter, Watched, Watcher};
use paxos_actors::http;
use paxos_actors::http::{HttpCaller, HttpError, Routes};
use paxos_actors::service::Position;
use paxos_actors::{Client, Context, Encoding, StateMachine};
use paxos_core::IdempotencyKey;
use paxos_core::internal::RESULT_MAX;
use paxos_net::internal::PEER_FRAME_MAX;
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, spawn_blocking};

use super::fixtures::web::{answer, first_event, send};
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

/// It fits into no frame of an earlier release.
const LARGE: usize = PEER_FRAME_MAX + 1;

const LIMIT: &str = "the limit of 33554432";

/// Returns and publishes texts of the requested size, and publishes the number of each command.
#[derive(Default, Serialize, Deserialize)]
struct Texts(u64);

impl StateMachine for Texts {
    const NAME: &'static str = "texts";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = usize;
    type Reply = String;
    type Query = usize;
    type Answer = String;

    fn apply(&mut self, context: &mut Context<'_>, size: usize) -> String {
        self.0 += 1;
        let text = self.query(size);
        context.publish("texts", &text);
        context.publish("numbers", &self.0);
        text
    }

    fn query(&self, size: usize) -> String {
        "x".repeat(size)
    }
}

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/zeros", get().to(async || vec![0u8; 256 << 20]));
        config.route("/ids", get().to(follow));
        config.route("/run/{size}", post().to(run)).route("/read/{size}", get().to(read));
    },
    ..Routes::NONE
};

async fn run(caller: HttpCaller, size: Path<usize>) -> Result<HttpResponse, HttpError> {
    Ok(http::answer(caller.execute::<Texts>(&size).await?.len()))
}

async fn read(caller: HttpCaller, size: Path<usize>) -> Result<HttpResponse, HttpError> {
    let read = caller.query::<Texts>(&size, ReadLevel::Stale).await?;
    Ok(http::answer_from(read.source, read.answer))
}

async fn follow(caller: HttpCaller) -> Result<HttpResponse, HttpError> {
    let current =
        async |client: &Client| Ok(client.query_as::<Texts>(&0, ReadLevel::Stale).await?.with(0));
    caller.follow(TopicFilter::Exact("texts".to_owned()), current, |text: String| text.len())
}

async fn start() -> (Cluster, [SocketAddr; 2], [Client; 4]) {
    let mut cluster = Cluster::init::<Texts>(2);
    let servers =
        [cluster.serve::<Texts>(1, ROUTES).await, cluster.serve::<Texts>(2, ROUTES).await];
    let clients =
        [cluster.via(1).clone(), cluster.via(2).clone(), cluster.embedded(1), cluster.embedded(2)];
    (cluster, servers, clients)
}

/// Repeats a call while a loaded machine lets it time out.
async fn settled<T>(call: impl AsyncFn() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let mut result = None;
    until("the call has a result", async || {
        !result.insert(call().await).as_ref().is_err_and(ClientError::may_be_temporary)
    })
    .await;
    result.unwrap()
}

/// The command runs once for each identity and size. Further calls get its stored reply.
async fn reply(client: &Client, size: usize) -> Result<String, ClientError> {
    let key = IdempotencyKey::new(&size.to_string(), b"");
    settled(async || client.execute_once_as::<Texts>(key.clone(), &size).await).await
}

fn watch(client: &Client, topic: &str) -> Watcher {
    client.watch(vec![TopicFilter::Exact(topic.to_owned())], Position::default())
}

async fn next<E: serde::de::DeserializeOwned>(watcher: &mut Watcher) -> Result<E, ClientError> {
    loop {
        match watcher.next_as().await? {
            Watched::Event { event, .. } => return Ok(event),
            Watched::Idle { .. } => {}
            Watched::Lagged { .. } => panic!("the watcher lags"),
        }
    }
}

#[actix_rt::test]
async fn a_large_result_arrives_at_every_door() {
    let (cluster, servers, clients) = start().await;
    let text = "x".repeat(LARGE);
    for client in &clients {
        assert!(reply(client, LARGE).await.unwrap() == text);
        let read = settled(async || client.query_as::<Texts>(&LARGE, ReadLevel::Stale).await);
        assert!(read.await.unwrap().answer == text);
        assert!(next::<String>(&mut watch(client, "texts")).await.unwrap() == text);
    }
    for server in servers {
        let run = format!("POST /run/{LARGE}");
        let reply = answer(200, server, &run, "Idempotency-Key: k\r\n").await;
        assert_says(reply, &[&format!(r#"{{"v":1,"value":{LARGE}}}"#)]);
        assert!(answer(200, server, &format!("GET /read/{LARGE}"), "").await.len() > LARGE);
        assert_eq!(first_event(server, "Last-Event-ID: 0.0\r\n").await.1["value"], LARGE);
        assert_eq!(first_event(server, "").await.1["value"], 0);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_result_that_is_too_large_gives_the_same_error_at_every_door() {
    let (cluster, servers, clients) = start().await;
    // The encoding adds the length of the text.
    let size = RESULT_MAX;
    let lost = cluster.via(1).execute_as::<Texts>(&size).await.unwrap_err();
    assert_says(&lost, &["the command ran", LIMIT]);
    assert!(!lost.certainly_not_applied() && !lost.may_be_temporary(), "{lost:?}");
    cluster.run::<Texts>(1, 1).await;
    let refused = ClientError::TooLarge { size: size as u64 + 4, limit: size as u64 };
    let skipped = next::<String>(&mut watch(&clients[0], "texts")).await.unwrap_err();
    assert_says(&skipped, &["an event", LIMIT]);

    for client in &clients {
        assert_eq!(reply(client, size).await.unwrap_err(), lost);
        let read = settled(async || client.query_as::<Texts>(&size, ReadLevel::Stale).await);
        assert_eq!(read.await.unwrap_err(), refused);
        let mut texts = watch(client, "texts");
        assert_eq!(next::<String>(&mut texts).await.unwrap_err(), skipped);
        assert_eq!(next::<String>(&mut texts).await.unwrap(), "x", "the first command ran once");
        assert_eq!(next::<u64>(&mut watch(client, "numbers")).await, Ok(1));
    }
    for server in servers {
        let (run, read) = (format!("POST /run/{size}"), format!("GET /read/{size}"));
        assert_says(answer(500, server, &run, "Idempotency-Key: k\r\n").await, &[&lost.reason()]);
        assert_says(answer(413, server, &read, "").await, &[&refused.reason()]);
        let (id, event) = first_event(server, "Last-Event-ID: 0.0\r\n").await;
        assert_eq!(event["error"], skipped.reason());
        assert_eq!(first_event(server, &format!("Last-Event-ID: {id}\r\n")).await.1["value"], 1);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn large_results_over_http_continue_when_a_slow_reader_has_left() {
    let mut cluster = Cluster::init::<Texts>(1);
    let (server, size) = (cluster.serve::<Texts>(1, ROUTES).await, 600_000);
    reply(&cluster.embedded(1), size).await.unwrap();
    let mut slow = send(server, "GET /zeros", "");
    let slow = spawn_blocking(move || slow.read_exact(&mut [0]).map(|()| slow)).await.unwrap();
    let event = actix_rt::spawn(first_event(server, "Last-Event-ID: 0.0\r\n"));
    let read = format!("GET /read/{size}");
    assert_says(answer(429, server, &read, "").await, &["large results are unread"]);
    answer(200, server, "GET /read/5", "").await;
    drop(slow.unwrap());
    assert_eq!(event.await.unwrap().1["value"], size);
    assert!(answer(200, server, &read, "").await.len() > size);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_thousand_readers_of_long_answers_succeed_through_every_kind_of_node() {
    let mut cluster = Cluster::init_with::<Texts>(3, |options| {
        options.witnesses = options.addresses.split_off(2);
    });
    cluster.start_all::<Texts>().await;
    for node in 1..=3 {
        let mut readers = JoinSet::new();
        for _ in 0..1024 {
            let client = cluster.via(node).clone().with_timeout(Duration::from_mins(5));
            readers.spawn(async move {
                let read = client.query_as::<Texts>(&50_000, ReadLevel::Linearizable).await;
                read.map(|read| read.answer.len())
            });
        }
        assert_eq!(readers.join_all().await, vec![Ok(50_000); 1024]);
    }
    cluster.stop_all().await;
}
