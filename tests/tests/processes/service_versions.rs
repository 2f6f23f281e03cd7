//! The example services rise from version 1 to 2, and their released types keep working.

use std::fs;

use chat::Chat;
use counter::Counters;
use lock::LockService;
use paxos_actors::{Node, NodeHandle, NodeId, StateMachine};
use paxos_tests::processes::{Cluster, until};

use crate::http_client::send;

fn restored_from_056cc99(app: &'static str) -> Cluster {
    let backup = format!("{}/releases/056cc99/{app}/backup", env!("CARGO_MANIFEST_DIR"));
    Cluster::with_http(app, &["restore", &backup])
}

/// Starts nodes 2 and 3, and node 1 within this process.
async fn start_with<S: StateMachine>(cluster: &mut Cluster) -> NodeHandle {
    let node =
        Node::<S>::builder(cluster.file(), NodeId(1)).allow_volatile_data().spawn().await.unwrap();
    cluster.start(2);
    cluster.start(3);
    node
}

async fn check_runs_version_2<S: StateMachine>(create: &str, body: &str, request: &str) {
    let mut cluster = Cluster::with_http(S::NAME, &["init"]);
    let node = start_with::<S>(&mut cluster).await;
    let created = send(cluster.http_address(2), create, "1", body);
    assert_eq!(created.status, 200);
    let request = &request.replace("SESSION", &created.body["session"].to_string());
    let body = if request.starts_with("PUT") { r#"{"ttl":900}"# } else { "" };
    let answer = send(cluster.http_address(2), request, "2", body);
    assert!(answer.status == 200 && answer.body["warning"].is_null(), "{answer:?}");
    cluster.await_caught_up();
    node.stop().await;
}

#[tokio::test]
async fn nodes_of_the_released_types_apply_the_commands_of_version_2() {
    check_runs_version_2::<Counters>("POST /v1/counters/a/incr", "", "DELETE /v1/counters/a").await;
    let message = r#"{"name":"ada","text":"hi"}"#;
    check_runs_version_2::<Chat>("POST /v1/rooms/a/messages", message, "DELETE /v1/rooms/a").await;
    check_runs_version_2::<LockService>(
        "POST /v1/locks/a",
        r#"{"ttl":600}"#,
        "PUT /v1/sessions/SESSION",
    )
    .await;
}

#[tokio::test]
async fn a_cluster_rises_once_no_node_has_the_released_type() {
    let mut cluster = restored_from_056cc99("counter");
    let node = start_with::<Counters>(&mut cluster).await;
    cluster.incr("new", 5);
    cluster.await_caught_up();
    cluster.run(&["delete", "new"]).assert_error(75, &["version 2"]);
    node.stop().await;
    cluster.start(1);
    until("the counter is deleted", || cluster.run(&["delete", "new"]).ok());
    assert_eq!(cluster.get_via("new", 1), 0);
}

#[test]
fn a_held_upgrade_says_that_it_ignores_a_new_ttl() {
    let mut cluster = restored_from_056cc99("lock");
    let settings = cluster.node_folder(1).join("settings.toml");
    fs::write(&settings, "hold_upgrade = true").unwrap();
    cluster.start_all();
    let http = cluster.http_address(2).to_owned();
    // The restored service grants nothing yet, so the session is that of a waiter.
    let waits = r#"{"ttl":600,"wait":true}"#;
    let session = send(&http, "POST /v1/locks/new", "1", waits).body["session"].take();
    let renew = || send(&http, &format!("PUT /v1/sessions/{session}"), "2", r#"{"ttl":"1h"}"#);
    assert!(renew().body["warning"].as_str().unwrap().contains("ttl and command are ignored"));

    fs::remove_file(settings).unwrap();
    cluster.kill(1);
    cluster.start(1);
    until("the ttl is obeyed", || {
        let answer = renew();
        (answer.status == 200 && answer.body["warning"].is_null()).then_some(())
    });
}
