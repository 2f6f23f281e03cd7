//! Counters and rooms can be deleted.

use paxos_tests::processes::Cluster;
use serde_json::json;

use crate::http_client::{get, send};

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
