//! Every path on a loopback address, where a node serves its own user without credentials.

use std::convert::identity;
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use paxos_actors::config::NodeSettings;
use rustix::process::geteuid;

use super::doors::{OpenTo, PATHS};
use super::nodes::{HttpSender, NODE_TOKEN, Nodes, request_text, until};

const OTHER_USER: u32 = 54_321;

const WRONG_TOKEN: &str = "Authorization: Bearer not-the-token-of-the-nodes\r\n";

const PROXIES: [&str; 5] = [
    "Forwarded: for=192.0.2.1\r\n",
    "X-Forwarded-For: 192.0.2.1\r\n",
    "X-Forwarded-Proto: https\r\n",
    "X-Real-IP: 192.0.2.1\r\n",
    "Via: 1.1 proxy\r\n",
];

#[tokio::test]
async fn without_a_token_only_direct_requests_of_the_own_user_are_served() {
    let nodes = Nodes::start_plain(identity).await;
    nodes.set_member("http", true).await;
    assert_paths(&nodes, "", true).await;
    for headers in PROXIES.into_iter().chain([WRONG_TOKEN]) {
        assert_paths(&nodes, headers, false).await;
    }
    let refusal = nodes.http(1, HttpSender(None, WRONG_TOKEN), "GET /", "").await.text();
    assert!(refusal.contains("http-token"), "{refusal}");

    // Only root can become another user.
    if geteuid().is_root() {
        for (request, body, _, open_to) in PATHS {
            let status = status_for_other_user(&nodes, request, body).await;
            let is_open = [OpenTo::All, OpenTo::Monitors].contains(&open_to);
            assert_eq!(status, if is_open { 200 } else { 401 }, "{request}");
        }
    }
    nodes.stop().await;
}

#[tokio::test]
async fn a_token_file_applies_to_every_caller_and_its_removal_ends_streams() {
    let nodes = Nodes::start_plain(identity).await;
    nodes.set_member("http", true).await;
    nodes.write_token(1);
    let with_token = HttpSender(None, NODE_TOKEN);
    until(async || (nodes.http(1, with_token, "GET /", "").await.status == 200).then_some(()))
        .await;
    assert_paths(&nodes, "", false).await;
    assert_paths(&nodes, WRONG_TOKEN, false).await;
    assert_paths(&nodes, &format!("{}{NODE_TOKEN}", PROXIES[0]), true).await;

    fs::set_permissions(nodes.token_path(1), Permissions::from_mode(0o644)).unwrap();
    let answer = async || nodes.http(1, with_token, "GET /me", "").await.text();
    until(async || answer().await.find("cannot use its file http-token")).await;
    nodes.write_token(1);
    until(async || answer().await.find("identity")).await;

    // This stream also continues while the node is cut off.
    let stream = nodes.http(1, with_token, "GET /v1/status?follow", "").await;
    fs::remove_file(nodes.token_path(1)).unwrap();
    let events = tokio::task::spawn_blocking(|| stream.text()).await.unwrap();
    assert!(events.contains("event: error") && events.contains("Bearer TOKEN"), "{events}");
    nodes.stop().await;
}

#[tokio::test]
async fn a_setting_opens_the_port_to_the_whole_host() {
    let mut open = NodeSettings::default();
    open.http_requires_token = Some(false);
    let nodes = Nodes::start_plain(|node| node.settings(open.clone())).await;
    nodes.set_member("http", true).await;
    assert_paths(&nodes, &format!("{}{WRONG_TOKEN}", PROXIES[0]), true).await;
    if geteuid().is_root() {
        assert_eq!(status_for_other_user(&nodes, "GET /me", "").await, 200);
    }
    nodes.stop().await;
}

/// Either every path serves these headers, or only the probes do.
async fn assert_paths(nodes: &Nodes, headers: &str, is_served: bool) {
    for (request, body, _, open_to) in PATHS {
        let status = nodes.http(1, HttpSender(None, headers), request, body).await.status;
        let expected = if is_served || open_to == OpenTo::All { 200 } else { 401 };
        assert_eq!(status, expected, "{request} with {headers:?}");
    }
}

async fn status_for_other_user(nodes: &Nodes, request: &str, body: &str) -> u16 {
    let port = nodes.http_port(1);
    let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; cat >&3; head -n 1 <&3");
    until(async || {
        let mut bash = Command::new("bash");
        bash.args(["-c", &script]).uid(OTHER_USER).current_dir("/");
        let mut child = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let text = request_text(request, "", body);
        child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        let line = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        Some(line.split(' ').nth(1).unwrap().parse().unwrap()).filter(|status| *status != 503)
    })
    .await
}
