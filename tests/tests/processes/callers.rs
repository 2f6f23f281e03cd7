//! What proxies, browsers and collectors of logs get from a node.

use std::fs;
use std::io::read_to_string;
use std::os::unix::fs::PermissionsExt;

use paxos_tests::processes::{Cluster, run};
use serde_json::{Value, json};

use crate::http_client::{connect, first_event, text_of};

const HITS: &str = "/v1/counters/hits";

#[test]
fn no_answer_may_be_cached_and_a_stream_notices_an_id_of_another_history() {
    let cluster = Cluster::for_clients("counter");
    let server = cluster.http_address(1);
    for path in [HITS, "/v1/status", "/readyz", "/metrics", "/unknown"] {
        assert!(text_of(server, path).contains("cache-control: no-store"), "{path}");
    }

    let (id, _) = first_event(server, HITS, None);
    let (position, own) = id.rsplit_once('.').unwrap();
    let other = "1".repeat(own.len());
    cluster.incr("hits", 1);
    cluster.incr("hits", 1);
    let resumed = |id: &str| {
        let (_, event) = first_event(server, HITS, Some(id));
        json!([event["value"], event["lagged"]])
    };
    for valid in [&id, position] {
        assert_eq!(resumed(valid), json!([1, null]));
    }
    for foreign in [&format!("{position}.{other}"), &format!("999999.0.{own}"), "999999.0"] {
        assert_eq!(resumed(foreign), json!([2, true]), "{foreign}");
    }
    let stream = connect(server, "GET /v1/status?follow", &format!("Cluster-Id: {other}\r\n"), "");
    assert!(read_to_string(stream).unwrap().starts_with("HTTP/1.1 409"));
}

#[test]
fn a_token_beside_a_comment_works_and_each_line_of_the_log_is_json() {
    let cluster = Cluster::with_http("counter", &["init"]);
    let folder = cluster.node_folder(1);
    fs::write(folder.join("settings.toml"), "http_requires_token = true").unwrap();
    fs::write(folder.join("http-token"), "# of May\n0123456789abcdef\n").unwrap();
    fs::set_permissions(folder.join("http-token"), PermissionsExt::from_mode(0o600)).unwrap();
    let mut node = cluster.serve(1, &["--log", "json"]);
    node.wait_for_line("ready");
    let answer = |token: &str| {
        let header = format!("Authorization: Bearer {token}\r\n");
        read_to_string(connect(cluster.http_address(1), "GET /v1/openapi.json", &header, ""))
            .unwrap()
    };
    assert!(answer("0123456789abcdef").starts_with("HTTP/1.1 200"));
    assert!(answer("wrong").contains(r#"Bearer realm="paxos", error="invalid_token""#));

    fs::rename(folder.join("data"), folder.join("gone")).unwrap();
    let ended = node.wait();
    ended.assert_error(74, &["http-token has several lines"]);
    let status = cluster.run(&["status", "--log", "json"]);
    for output in [ended, status, run(["serve", "--log=json", "--unknown"])] {
        let parse = |line| serde_json::from_str::<Value>(line).expect(line);
        let lines: Vec<_> = output.stderr.lines().map(parse).collect();
        assert!(lines.iter().any(|line| line["level"] == "ERROR"), "{output:?}");
    }
}
