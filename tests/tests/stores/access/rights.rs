//! What callers see when rights, credentials and versions change.

use std::convert::identity;
use std::sync::atomic::{AtomicBool, Ordering};

use paxos_actors::Client;
use paxos_actors::client::{ClientError, Watched};
use paxos_actors::internal::USER_NAME_MAX;
use paxos_actors::service::{IdempotencyKey, Position, Rejection};
use paxos_core::Encoding;

use super::club::{Club, Command};
use super::nodes::{HttpAnswer, HttpSender, NODE_TOKEN, Nodes, news, post, settled, until};

const ADA: HttpSender<'_> = HttpSender(None, "Authorization: Bearer of-ada\r\n");

async fn post_once(client: &Client, key: &str) -> Result<String, ClientError> {
    let key = || IdempotencyKey::new(key, b"");
    settled(async || client.execute_once_as::<Club>(key(), &Command::Post).await).await
}

/// After a slow election, a node ends its streams for up to a second more.
async fn running_stream(nodes: &Nodes) -> HttpAnswer {
    until(async || {
        let mut stream = nodes.http(1, ADA, "GET /news", "").await;
        (stream.json()["answer"] == "user/ada").then_some(stream)
    })
    .await
}

#[tokio::test]
async fn a_repeat_returns_its_stored_result_only_to_the_same_identity() {
    let nodes = Nodes::start::<Club>(identity).await;
    let (ada, eve) = (nodes.local(1, "user/ada"), nodes.local(2, "user/eve"));
    assert_eq!(post(&ada).await, Err(ClientError::Denied));
    assert_eq!(post_once(&ada, "early").await, Err(ClientError::Denied));
    nodes.set_member("user/ada", true).await;
    assert_eq!(post(&ada).await.unwrap(), "user/ada", "the session has its next number");
    assert_eq!(post_once(&ada, "early").await, Err(ClientError::Denied));

    let session = settled(async || ada.open().await).await.unwrap();
    let command = || Encoding::SelfDescribing.encode(&Command::Post).unwrap().into();
    let in_session =
        async |by: &Client| settled(async || by.execute_in(session, 1, command()).await).await;
    let first = (post_once(&ada, "key").await.unwrap(), in_session(&ada).await.unwrap());
    nodes.set_member("user/ada", false).await;
    assert_eq!((post_once(&ada, "key").await.unwrap(), in_session(&ada).await.unwrap()), first);
    assert_eq!(post_once(&eve, "key").await, Err(ClientError::Denied));
    let foreign = ClientError::Rejected(Rejection::NotYourSession { session });
    assert_eq!(in_session(&eve).await, Err(foreign));
    nodes.stop().await;
}

#[tokio::test]
async fn a_revocation_ends_running_watches_without_an_event() {
    let nodes = Nodes::start::<Club>(identity).await;
    nodes.set_member("user/ada", true).await;
    let mut watcher = nodes.local(2, "user/ada").watch(vec![news()], Position::default());
    let watched = tokio::spawn(async move {
        loop {
            match watcher.next().await {
                Ok(Watched::Idle { .. }) => {}
                other => return other,
            }
        }
    });
    let mut stream = running_stream(&nodes).await;
    nodes.set_member("user/ada", false).await;
    assert_eq!(watched.await.unwrap(), Err(ClientError::Denied));
    assert_eq!(stream.json()["error"], ClientError::Denied.to_string());
    until(async || (nodes.http(1, ADA, "GET /news", "").await.status == 403).then_some(())).await;
    nodes.stop().await;
}

#[tokio::test]
async fn a_stream_ends_with_the_credentials_of_its_user() {
    static IS_VALID: AtomicBool = AtomicBool::new(true);
    let user = || IS_VALID.load(Ordering::Relaxed).then(|| "ada".to_owned());
    let nodes = Nodes::start::<Club>(|node| node.authenticate(move |_| user())).await;
    nodes.set_member("user/ada", true).await;
    let mut stream = running_stream(&nodes).await;
    IS_VALID.store(false, Ordering::Relaxed);
    assert!(stream.json()["error"].to_string().contains("no valid credentials"));
    nodes.stop().await;
}

#[tokio::test]
async fn a_loopback_port_needs_credentials_and_can_lack_the_generic_routes() {
    let loopback = ([127, 0, 0, 1], 0).into();
    let nodes = Nodes::start::<Club>(|node| node.http(loopback).without_generic_routes()).await;
    let status = async |headers: &str, request| {
        nodes.http(1, HttpSender(None, headers), request, "").await.status
    };
    assert_eq!((status("", "GET /me").await, status(NODE_TOKEN, "GET /me").await), (401, 200));
    let doubled = format!("{NODE_TOKEN}X-User: eve\r\nX-User: ada\r\n");
    assert_eq!(status(&doubled, "GET /me").await, 400);
    let longest = "a".repeat(USER_NAME_MAX);
    for (name, expected) in
        [(&*longest, 200), (&format!("{longest}a"), 403), ("", 403), ("a\tb", 403)]
    {
        let header = format!("Authorization: Bearer of-{name}\r\n");
        assert_eq!(status(&header, "GET /me").await, expected, "{name:?}");
    }
    assert_eq!(status(ADA.1, "GET /metric%73").await, 403);
    assert_eq!(status(ADA.1, "POST /v1/command").await, 404);
    assert_eq!(status(NODE_TOKEN, "POST /v1/query").await, 404);
    let paths = nodes.http(1, ADA, "GET /v1/openapi.json", "").await.json()["paths"].take();
    assert!(paths["/v1/command"].is_null() && paths["/livez"].is_object(), "{paths}");
    nodes.stop().await;
}

#[tokio::test]
async fn only_admins_learn_the_names_of_other_callers() {
    let nodes = Nodes::start::<Club>(identity).await;
    nodes.set_member("user/ada", true).await;
    post_once(&nodes.local(1, "user/ada"), "key").await.unwrap();
    for (folder, name) in [("admin", "user/ada"), ("client", "user/*")] {
        let client = nodes.remote(1, folder);
        assert_eq!(until(async || client.key_usage().await.ok()?.largest).await.0, name);
    }
    for request in ["GET /", "GET /v1/status", "GET /metrics"] {
        let answer = nodes.http(1, HttpSender(Some("client"), ""), request, "").await;
        assert!(answer.status == 200 && !answer.text().contains("user/ada"), "{request}");
    }
    nodes.stop().await;
}
