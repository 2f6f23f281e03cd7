//! Counters and rooms can be deleted.

use std::fs;

use chat::{ChatCommand, ChatService, Line};
use paxos_actors::internal::{Directory, format};
use paxos_actors::{NodeConfig, NodeId};
use paxos_core::FrameworkVersion;
use paxos_net::Client;
use paxos_tests::processes::{Cluster, Process, until};
use serde_json::json;
use tokio::task::JoinSet;

use crate::http_client::{first_event, get, send};

const TEA: &str = "/v1/rooms/tea/messages";

#[test]
fn counters_are_deleted_by_command_and_over_http() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    cluster.start_all();
    for name in ["a", "b", "c"] {
        cluster.incr(name, 5);
    }
    cluster.run(&["delete", "a", "--if-value", "4"]).assert_error(1, &["the value is 5"]);
    assert_eq!(cluster.run(&["delete", "a"]).assert_ok(), "5");
    let http = cluster.http_address(2);
    assert_eq!(send(http, "DELETE /v1/counters/b?if_value=4", "1", "").status, 409);
    assert_eq!(send(http, "DELETE /v1/counters/b", "2", "").body["value"], 5);
    assert_eq!(get(http, "/v1/counters")["counters"], json!([{"name": "c", "value": 5}]));
}

#[test]
fn a_follower_continues_after_its_room_was_deleted() {
    let mut cluster = Cluster::with_http("chat", &["init"]);
    cluster.start_all();
    let mut tail = cluster.spawn(&["tail", "tea", "-f", "--from", "start"]);
    cluster.run(&["say", "tea", "old"]).assert_ok();
    tail.wait_for_line("old");
    assert_eq!(cluster.run(&["delete", "tea"]).assert_ok(), "deleted tea: #1 to #1");
    assert_eq!(cluster.run(&["delete", "tae"]).code, Some(1));
    cluster.run(&["history", "tea", "--read", "linearizable"]).assert_error(1, &["was deleted"]);
    cluster.run(&["verify", "tea", "--all-nodes"]).assert_error(1, &["was deleted"]);
    let http = cluster.http_address(1);
    assert_eq!(get(http, "/v1/rooms")["rooms"], json!([]));

    cluster.run(&["say", "tea", "new"]).assert_ok();
    assert!(tail.wait_for_line("new").starts_with("#2 "));
    cluster.run(&["verify", "tea", "--all-nodes"]).assert_ok();
    let deleted = send(http, "DELETE /v1/rooms/tea", "1", "").body;
    assert_eq!(deleted, json!({"v": 1, "room": "tea", "existed": true, "last": 2}));
}

/// A new cluster that stays at version 2 of the chat until the settings of node 1 are removed.
fn chat_of_version_2() -> Cluster {
    let mut cluster = Cluster::with_http("chat", &["init"]);
    cluster.edit("service_version = 4", "service_version = 2");
    for node in 1..=3 {
        let config = NodeConfig::load(&cluster.file(), NodeId(node), None).unwrap();
        let mut identity = config.inspect().unwrap().identity().clone();
        identity.genesis.service_version = 2;
        let data = config.folder.join("data");
        fs::remove_dir_all(&data).unwrap();
        format(&mut Directory::create(data).unwrap(), &identity, FrameworkVersion::LATEST).unwrap();
    }
    fs::write(cluster.node_folder(1).join("settings.toml"), "hold_upgrade = true").unwrap();
    cluster.start_all();
    cluster
}

/// Creates and deletes 1,000 rooms with four messages each.
async fn fill_deleted_rooms(cluster: &Cluster) {
    let (client, mut tasks) = (Client::new(cluster.client_config()).unwrap(), JoinSet::new());
    for task in 0..20 {
        let client = client.clone();
        tasks.spawn(async move {
            for room in (0..50).map(|room| format!("{task}-{room}")) {
                let say = ChatCommand::Say { room: room.clone(), lines: vec![Line::now("hi"); 4] };
                for command in [say, ChatCommand::Delete { room }] {
                    client.execute_as::<ChatService>(&command).await.unwrap().unwrap();
                }
            }
        });
    }
    tasks.join_all().await;
}

/// Says something in the room `tea`, and returns the number with which `tail` prints it.
fn say(cluster: &Cluster, tail: &mut Process, text: &str) -> String {
    cluster.run(&["say", "tea", text]).assert_ok();
    tail.wait_for_line(text).split(' ').next().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "slow"]
async fn followers_of_a_forgotten_room_miss_nothing_before_and_after_version_3() {
    let mut cluster = chat_of_version_2();
    let mut tail = cluster.spawn(&["tail", "tea", "-f", "--from", "start"]);
    assert_eq!(["one", "two", "three"].map(|it| say(&cluster, &mut tail, it)), ["#1", "#2", "#3"]);
    cluster.run(&["delete", "tea"]).assert_ok();
    fill_deleted_rooms(&cluster).await;

    assert_eq!(say(&cluster, &mut tail, "again"), "#1");
    until("tail reports it", || tail.stderr().contains("#1 to #3 are deleted").then_some(()));
    let (id, event) = first_event(cluster.http_address(2), TEA, Some("3"));
    assert_eq!((id.as_str(), &event["gone"]), ("0", &json!({"first": 1, "last": 3})));
    assert_eq!(first_event(cluster.http_address(3), TEA, Some(&id)).1["text"], "again");

    // Version 2 forgets the room once more.
    for line in ["delete tea", "say other hi", "delete other"] {
        cluster.run(&Vec::from_iter(line.split(' '))).assert_ok();
    }
    assert_eq!(get(cluster.http_address(2), TEA)["last"], 0);
    fs::remove_file(cluster.node_folder(1).join("settings.toml")).unwrap();
    cluster.kill(1);
    cluster.start(1);
    // The new version begins after a window of slots. Each attempt uses some.
    let mut rooms = (0..).map(|room| format!("/v1/rooms/probe-{room}"));
    until("a new room begins above 1", || {
        let (room, http) = (rooms.next()?, cluster.http_address(2));
        let said = send(http, &format!("POST {room}/messages"), &room, r#"{"text":"hi"}"#);
        send(http, &format!("DELETE {room}"), &format!("{room}/delete"), "");
        (said.body["seq"] != 1).then_some(())
    });
    assert_eq!(say(&cluster, &mut tail, "above"), "#5");
}
