//! The stored reads of a route, on a store with threads for queries.

use actix_web::web::post;
use paxos_actors::OnDisk;
use paxos_actors::client::{ClientError, ReadLevel};
use paxos_actors::http::{HttpCaller, HttpError, Routes};
use paxos_actors::service::{IdempotencyKey, Rejection};
use paxos_core::internal::ReadMemo;
use paxos_kv::KvStore;

use super::club::{Club, Command};
use super::nodes::{HttpSender, Nodes, WITNESS, settled};

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/posts", post().to(read_and_post));
    },
    ..Routes::NONE
};

const STAFF_ROUTES: Routes = Routes {
    add: |config| {
        config.route("/posts", post().to(read_as_staff_first));
    },
    ..Routes::NONE
};

async fn read_as_staff_first(caller: HttpCaller) -> Result<String, HttpError> {
    let staff = caller.client().with_identity("user/staff");
    staff.query_as::<Club>(&(), ReadLevel::Linearizable).await?;
    read_and_post(caller).await
}

async fn read_and_post(caller: HttpCaller) -> Result<String, HttpError> {
    caller.query::<Club>(&(), ReadLevel::Linearizable).await?;
    caller.execute::<Club>(&Command::Post).await
}

async fn status_of(nodes: &Nodes, node: u64, user: &str, key: &str) -> u16 {
    let headers = format!("Authorization: Bearer of-{user}\r\nIdempotency-Key: {key}\r\n");
    nodes.http(node, HttpSender(None, &headers), "POST /posts", "").await.status
}

#[tokio::test]
async fn only_a_node_stores_reads_and_only_their_caller_gets_them() {
    let nodes = Nodes::start::<OnDisk<KvStore<Club>>>(|node| node.routes(ROUTES)).await;
    nodes.set_member("user/ada", true).await;
    assert_eq!(status_of(&nodes, 2, "ada", "first").await, 200);
    nodes.set_member("user/ada", false).await;
    for node in 1..=WITNESS {
        assert_eq!(status_of(&nodes, node, "ada", "first").await, 200);
    }
    assert_eq!(status_of(&nodes, 1, "ada", "second").await, 403);
    assert_eq!(status_of(&nodes, 1, "eve", "first").await, 403);

    let text = "k".repeat(IdempotencyKey::BYTES_MAX) + "\0reads AAAA";
    let key = IdempotencyKey::new(&text, b"");
    let remote = nodes.remote(1, "client");
    let send = async || remote.execute_once_as::<Club>(key.clone(), &Command::Post).await;
    assert_eq!(settled(send).await, Err(ClientError::Rejected(Rejection::InvalidKey)));
    nodes.stop().await;
}

#[tokio::test]
async fn a_memo_has_no_answer_to_another_identity() {
    let nodes = Nodes::start::<Club>(|node| node.routes(STAFF_ROUTES)).await;
    nodes.set_member("user/staff", true).await;
    nodes.set_member("user/ada", true).await;
    assert_eq!(status_of(&nodes, 1, "ada", "first").await, 200);

    let ada = nodes.local(1, "user/ada");
    let lookup = ReadMemo::lookup(&IdempotencyKey::new("first", b""));
    let read = settled(async || ada.query(lookup.clone(), ReadLevel::Linearizable).await).await;
    let memo = String::from_utf8_lossy(&read.unwrap().answer).into_owned();
    assert!(memo.contains("user/ada") && !memo.contains("user/staff"), "{memo:?}");

    nodes.set_member("user/ada", false).await;
    assert_eq!(status_of(&nodes, 1, "ada", "first").await, 200);
    nodes.stop().await;
}

#[tokio::test]
async fn a_memo_survives_the_restart_of_a_store() {
    let mut nodes = Nodes::start::<OnDisk<KvStore<Club>>>(|node| node.routes(ROUTES)).await;
    nodes.set_member("user/ada", true).await;
    assert_eq!(status_of(&nodes, 2, "ada", "first").await, 200);
    nodes.set_member("user/ada", false).await;
    nodes.restart::<OnDisk<KvStore<Club>>>(2, |node| node.routes(ROUTES)).await;
    assert_eq!(status_of(&nodes, 2, "ada", "second").await, 403);
    assert_eq!(status_of(&nodes, 2, "ada", "first").await, 200);
    nodes.stop().await;
}
