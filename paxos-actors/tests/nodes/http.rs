//! Nodes that serve HTTP, in one process: keys, errors, streams, and hostile requests.

#[path = "../../examples/bank.rs"]
#[allow(dead_code, reason = "its main is not called here")]
mod bank;
mod cache_buster;
mod decisions;
mod event_route;
mod headers;
mod logins;
mod repeats;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::sum::Sum;
use crate::support::Cluster;
use actix_web::HttpResponse;
use actix_web::web::get;
use paxos_actors::client::{ReadLevel, TopicFilter};
use paxos_actors::config::StartError;
use paxos_actors::http::{BODY_MAX, HttpCaller, HttpError, Method, Routes};
use paxos_actors::service::SessionId;
use paxos_actors::{NodeHandle, NodeId, StateMachine};
use serde::Serialize;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const LOCAL: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// More than any request of these tests needs.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize)]
struct Value {
    sum: u64,
}

async fn follow(caller: HttpCaller) -> Result<HttpResponse, HttpError> {
    let current = async |client: &paxos_net::Client| {
        let read = client.query_as::<Sum>(&(), ReadLevel::Linearizable).await?;
        Ok(read.with(Value { sum: read.answer }))
    };
    caller.follow(TopicFilter::Exact("sum".to_owned()), current, |sum| Value { sum })
}

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/sum", get().to(follow));
    },
    ..Routes::NONE
};

/// Three nodes with HTTP servers.
struct Servers {
    files: Cluster,
    nodes: Vec<NodeHandle>,
}

impl Servers {
    async fn start() -> Self {
        let mut cluster = Servers { files: Cluster::init::<Sum>(3), nodes: Vec::new() };
        for node in 1..=3 {
            let started = cluster.start_node(node, LOCAL).await.unwrap();
            cluster.nodes.push(started);
        }
        // From now on, there is a leader.
        while cluster.nodes[0].client().execute_as::<Sum>(&0).await.is_err() {}
        cluster
    }

    async fn start_node(&self, node: u64, http: SocketAddr) -> Result<NodeHandle, StartError> {
        self.files.builder::<Sum>(node).http(http).routes(ROUTES).spawn().await
    }

    fn address(&self, node: usize) -> SocketAddr {
        self.nodes[node - 1].http_address().unwrap()
    }

    /// Sends a request to a node. Returns the status and the body of the answer.
    async fn send(&self, node: usize, request: &str, headers: &str, body: &str) -> (u16, String) {
        let (address, length) = (self.address(node), body.len());
        let host = if headers.contains("Host:") { "" } else { "Host: localhost\r\n" };
        let text = format!(
            "{request} HTTP/1.1\r\n{host}{headers}Connection: close\r\nContent-Length: \
             {length}\r\n\r\n{body}"
        );
        send_raw(address, text).await
    }

    /// Adds to the sum.
    async fn add(&self, node: usize, by: u64, headers: &str) -> (u16, String) {
        let headers = format!("Content-Type: application/json\r\n{headers}");
        self.send(node, "POST /v1/command", &headers, &by.to_string()).await
    }

    /// The first events of the stream of sums at a node, each as its id and its content.
    async fn events(&self, node: usize, headers: &str, count: usize) -> Vec<(String, String)> {
        let mut stream = TcpStream::connect(self.address(node)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET /sum HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        let mut field =
            move |name| lines.find_map(|line| Some(line.strip_prefix(name)?.to_owned())).unwrap();
        let read = move || (0..count).map(|_| (field("id: "), field("data: "))).collect();
        spawn_blocking(read).await.unwrap()
    }

    async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }
}

async fn send_raw(address: SocketAddr, text: String) -> (u16, String) {
    let exchange = move || {
        let Ok(mut stream) = TcpStream::connect(address) else { return String::new() };
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The server may answer before it has read everything.
        stream.write_all(text.as_bytes()).ok();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).ok();
        String::from_utf8(answer).unwrap()
    };
    let answer = spawn_blocking(exchange).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    (status, body.to_owned())
}

fn ok(body: &str) -> (u16, String) {
    (200, body.to_owned())
}

#[actix_rt::test]
async fn a_request_with_an_idempotency_key_runs_once_at_all_nodes() {
    let cluster = Servers::start().await;
    let key = "Idempotency-Key: k1\r\n";
    assert_eq!(cluster.add(1, 5, key).await, ok(r#"{"v":1,"reply":5}"#));
    assert_eq!(cluster.add(2, 7, "").await, ok(r#"{"v":1,"reply":12}"#));
    for node in 1..=3 {
        assert_eq!(cluster.add(node, 5, key).await, ok(r#"{"v":1,"reply":5}"#));
    }
    let (status, body) = cluster.add(3, 6, key).await;
    assert!(status == 422 && body.contains(r#""code":"key_reused""#), "{status} {body}");
    assert!(!body.contains("new key"), "{body}");
    assert_eq!(cluster.add(1, 6, "Idempotency-Key: \"\"\r\n").await.0, 400);
    let json = "Content-Type: application/json\r\n";
    let (status, body) = cluster.send(3, "POST /v1/query?read=lease", json, "null").await;
    assert!(status == 200 && body.starts_with(r#"{"v":1,"answer":12,"read":"#), "{body}");
    // A client with another identity has its own keys.
    let (status, body) = cluster.add(2, 1, "Idempotency-Key: k2\r\n").await;
    assert_eq!((status, &*body), (200, r#"{"v":1,"reply":13}"#));
    let key = paxos_core::IdempotencyKey::new("k2", b"");
    assert_eq!(cluster.nodes[0].client().execute_once_as::<Sum>(key, &1).await, Ok(14));
    let key = paxos_core::IdempotencyKey::new("k2", b"the same in other bytes");
    let error = cluster.nodes[0].client().execute_once_as::<Sum>(key, &1).await.unwrap_err();
    assert!(!error.certainly_not_applied() && !error.may_be_temporary(), "{error}");
    assert_eq!(error.http_status(), 422);
    for node in 1..=3 {
        let quoted = "Idempotency-Key: \"k3\"\r\n";
        assert_eq!(cluster.add(node, 1, quoted).await, ok(r#"{"v":1,"reply":15}"#));
    }
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_stream_continues_at_another_node_without_gap_or_repeat() {
    let mut cluster = Servers::start().await;
    let (mut last, current) = cluster.events(1, "", 1).await.remove(0);
    assert_eq!(current, r#"{"v":1,"sum":0}"#);
    for _ in 0..20 {
        assert_eq!(cluster.add(2, 1, "").await.0, 200);
    }
    cluster.nodes.remove(0).stop().await;
    for (node, first) in [(1, 1), (2, 11)] {
        let events = cluster.events(node, &format!("Last-Event-ID: {last}\r\n"), 10).await;
        for (sum, (id, content)) in (first..).zip(events) {
            assert_eq!(content, format!(r#"{{"v":1,"sum":{sum}}}"#));
            last = id;
        }
    }
    let (status, body) = cluster.send(1, "GET /sum", "Last-Event-ID: x\r\n", "").await;
    assert!(status == 400 && body.contains("not the id of an event"), "{body}");
    cluster.stop().await;
}

#[actix_rt::test]
async fn sec20_other_sites_cannot_use_the_browser_of_a_user() {
    let cluster = Servers::start().await;
    let address = cluster.address(1);
    // A request of another site, and one that only claims to come from the page.
    let (status, body) = cluster.add(1, 1, "Origin: http://evil.example\r\n").await;
    assert!(status == 403 && body.contains("only from the page of this server"), "{body}");
    let headers = format!("Host: {address}\r\nOrigin: http://{address}\r\n");
    assert_eq!(cluster.add(1, 1, &headers).await.0, 403, "the token of the page is missing");
    // A form of another site cannot have the type of JSON without a preflight request.
    let form = "Content-Type: text/plain\r\n";
    assert_eq!(cluster.send(1, "POST /v1/command", form, "1").await.0, 415);
    let question = "Origin: http://evil.example\r\nAccess-Control-Request-Method: POST\r\n";
    assert_eq!(cluster.send(1, "OPTIONS /v1/command", question, "").await.0, 405);
    // The name of another site resolves to this host.
    let rebound = cluster.send(1, "GET /v1/status", "Host: evil.example\r\n", "").await;
    assert!(rebound.0 == 403 && rebound.1.contains("use localhost"), "{}", rebound.1);
    assert_eq!(cluster.add(1, 1, "").await, ok(r#"{"v":1,"reply":1}"#), "nothing was added");
    cluster.stop().await;
}

#[actix_rt::test]
async fn sec21_invalid_requests_get_a_clear_error() {
    let cluster = Servers::start().await;
    let address = cluster.address(1);
    let slow = actix_rt::spawn(send_raw(address, "GET /livez HTTP/1.1\r\nHost: loc".to_owned()));
    let json = "Content-Type: application/json\r\n";
    let large = "1".repeat(BODY_MAX + 1);
    assert_eq!(cluster.send(1, "POST /v1/command", json, &large).await.0, 413);
    let head = "POST /v1/command HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n";
    let chunk = format!("{:x}\r\n{large}\r\n0\r\n\r\n", large.len());
    for (rest, status) in [
        ("Content-Length: 1000000000\r\n\r\n".to_owned(), 413),
        (format!("Transfer-Encoding: chunked\r\n\r\n{chunk}"), 413),
        (format!("{}\r\n", "X-Note: a\r\n".repeat(95)), 431),
        (format!("X-Note: {}", "a".repeat(128 << 10)), 431),
    ] {
        assert_eq!(send_raw(address, format!("{head}{rest}")).await.0, status, "{:.40}", rest);
    }
    let long_topic = format!("GET /v1/events?topic={}", "t".repeat(5000));
    let (status, error) = cluster.send(1, &long_topic, "", "").await;
    assert!(status == 400 && error.contains("at most"), "{status}: {error}");
    for (body, words) in
        [(" ", "EOF"), ("-1", "integer"), ("", "invalid type: map"), ("1 2", "trailing")]
    {
        let (status, error) = cluster.send(1, "POST /v1/command", json, body).await;
        assert!(status == 400 && error.contains(words), "{body}: {error}");
    }
    for path in
        ["/v1/../livez", "/v1/%2e%2e/livez", "//livez", "/livez/", "/livez%00", "/etc/passwd"]
    {
        assert_eq!(cluster.send(1, &format!("GET {path}"), "", "").await.0, 404, "{path}");
    }
    let long = format!("Idempotency-Key: {}\r\n", "k".repeat(256));
    assert_eq!(cluster.add(1, 1, &long).await.0, 400);
    assert_eq!(cluster.send(1, "GET /livez", "", "").await, ok(r#"{"v":1,"status":"ok"}"#));
    assert_eq!(slow.await.unwrap().0, 408, "the head of the request is incomplete");
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_node_without_quorum_is_alive_but_not_ready() {
    let mut cluster = Servers::start().await;
    assert_eq!(cluster.send(1, "GET /readyz", "", "").await, ok(r#"{"v":1,"status":"ok"}"#));
    for _ in 0..2 {
        cluster.nodes.pop().unwrap().stop().await;
    }
    loop {
        let (status, body) = cluster.send(1, "GET /readyz", "", "").await;
        if status == 503 {
            assert_eq!(body, r#"{"v":1,"error":"no quorum: reached 1 of 3, need 2"}"#);
            break;
        }
    }
    assert_eq!(cluster.send(1, "GET /livez", "", "").await.0, 200);
    let (status, body) = cluster.add(1, 1, "").await;
    assert!(status == 503 && body.contains("reached 1 of 3, need 2"), "{status} {body}");
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_dropped_node_closes_its_http_port() {
    let mut cluster = Servers::start().await;
    let address = cluster.address(3);
    drop(cluster.nodes.pop());
    let request = "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let closed = async { while send_raw(address, request.to_owned()).await.0 != 0 {} };
    timeout(TIMEOUT, closed).await.unwrap();
    cluster.stop().await;
}

#[actix_rt::test]
async fn status_and_page_describe_the_whole_cluster() {
    let cluster = Servers::start().await;
    let complete = async {
        loop {
            let (_, body) = cluster.send(2, "GET /v1/status", "", "").await;
            let count = |state| body.matches(&format!(r#""state":"{state}""#)).count();
            if (count("leads"), count("voter")) == (1, 2) {
                return body;
            }
        }
    };
    let body = timeout(TIMEOUT, complete).await.unwrap();
    let state: serde_json::Value = serde_json::from_str(&body).unwrap();
    let leader = state["leader"].as_u64().unwrap();
    let nodes = state["nodes"].as_array().unwrap();
    for (number, node) in (1..).zip(nodes) {
        let url = format!("http://{}", cluster.address(number));
        assert_eq!(node["http"], url, "{node}");
        assert_eq!(node["state"], if number as u64 == leader { "leads" } else { "voter" });
    }
    assert_eq!(nodes.len(), 3);
    assert!(state["reason"].is_string() && !state["changes"].as_array().unwrap().is_empty());

    let (status, html) = cluster.send(2, "GET /", "", "").await;
    assert_eq!(status, 200);
    let token = html.split_once("data-token=\"").unwrap().1.split_once('"').unwrap().0;
    assert_eq!(cluster.send(2, "GET /page/0.js", "", "").await.0, 200);
    assert_eq!(cluster.send(2, "GET /page/9.js", "", "").await.0, 404);
    let origin = format!("http://{}", cluster.address(2));
    let host = cluster.address(2);
    for (origin, token, expected) in
        [(&*origin, token, 200), (&origin, "wrong", 403), ("http://evil.example", token, 403)]
    {
        let headers = format!("Host: {host}\r\nOrigin: {origin}\r\nX-Page-Token: {token}\r\n");
        assert_eq!(cluster.add(2, 1, &headers).await.0, expected, "{token}");
    }
    cluster.stop().await;
}

#[actix_rt::test]
async fn sec22_other_hosts_need_tls_and_a_certificate_or_token() {
    let mut cluster = Servers::start().await;
    cluster.nodes.pop().unwrap().stop().await;
    let token = cluster.files.path("node-3/http-token");
    std::fs::write(&token, "short\n").unwrap();
    std::fs::set_permissions(&token, PermissionsExt::from_mode(0o600)).unwrap();
    let any = SocketAddr::from(([0, 0, 0, 0], 0));
    let error = cluster.start_node(3, any).await.err().unwrap().to_string();
    assert!(error.contains("a token needs at least 16 characters"), "{error}");
    std::fs::remove_file(&token).unwrap();
    let node = cluster.start_node(3, any).await.unwrap();
    let graph = node.graph().borrow().clone();
    assert!(graph.contains("https://127.0.0.1:"), "{graph}");
    cluster.nodes.push(node);
    let (status, body) = cluster.send(3, "GET /livez", "", "").await;
    assert_eq!((status, &*body), (0, ""), "a request without TLS gets no answer");
    cluster.stop().await;
}

#[actix_rt::test]
async fn the_bank_example_pays_once_at_any_node() {
    let cluster = Cluster::init::<bank::Bank>(3);
    // The web server of each node uses the TCP port with the number of its UDP port.
    let addresses = [1, 2, 3].map(|node| cluster.file.address(NodeId(node)).unwrap().to_owned());
    for (node, address) in (1..).zip(addresses.clone()) {
        let file = cluster.path("cluster.toml");
        actix_rt::spawn(async move { bank::run(&file, node, &address).await.unwrap() });
    }
    let payment = r#"{"from":"ada","to":"bob","amount":30}"#;
    for address in addresses.iter().cycle().take(6) {
        let head = "HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n";
        let length = payment.len();
        let text = format!("PUT /payments/p1 {head}Content-Length: {length}\r\n\r\n{payment}");
        let address = address.parse().unwrap();
        let paid = loop {
            // There may be no web server or no leader yet.
            match send_raw(address, text.clone()).await {
                (0 | 429 | 503 | 504, _) => {}
                answer => break answer,
            }
        };
        assert_eq!(paid, ok("70"));
        let text = format!("GET /accounts/bob {head}\r\n");
        assert_eq!(send_raw(address, text).await, ok("30"));
    }
}

#[test]
fn a_client_can_be_sent_to_other_threads() {
    fn check<T: Clone + Send + Sync>() {}
    check::<paxos_actors::Client>();
    // A service needs nothing but this crate.
    let _: (SessionId, paxos_actors::Time, paxos_actors::service::Position);
    assert_eq!(Sum::NAME, "sum");
}

#[actix_rt::test]
async fn the_description_lists_the_paths_from_route() {
    let files = Cluster::init::<Sum>(1);
    let builder = files
        .builder::<Sum>(1)
        .http(LOCAL)
        .route(Method::POST, "/rows/{row:[0-9]{2}}/{seat}", async |_, ()| Ok("held"))
        .route(Method::GET, "files/{rest}*", async |_, ()| Ok("file"));
    let cluster = Servers { nodes: vec![builder.spawn().await.unwrap()], files };
    let (_, text) = cluster.send(1, "GET /v1/openapi.json", "", "").await;
    let api: serde_json::Value = text.parse().unwrap();
    let parameters = |path: &str, method: &str| -> Vec<_> {
        let all = api["paths"][path][method]["parameters"].as_array().unwrap();
        all.iter().map(|parameter| parameter["name"].clone()).collect()
    };
    assert_eq!(parameters("/rows/{row}/{seat}", "post"), ["row", "seat", "Idempotency-Key"]);
    assert_eq!(parameters("/files/{rest}", "get"), ["rest"]);
    cluster.stop().await;
}
