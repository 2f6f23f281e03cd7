//! The queue alone, its jobs under faults, and the whole application.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::UNIX_EPOCH;

use paxos_testkit::{Driver, Local};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::*;
use crate::queue::calls;

#[test]
fn a_job_starts_at_its_date_unless_it_is_cancelled() {
    let mut queue = Local::<Queue>::new();
    let due = Driver::<Queue>::DATE.as_secs() + 60;
    let [id, other] =
        ["mail", "other"].map(|text| queue.send(calls::Add { text: text.into(), due }));
    assert!(queue.send(calls::Cancel { id: other }));
    queue.advance(Duration::from_secs(59));
    assert_eq!(queue.take_effects(Queue::DUE), []);
    queue.restart();
    queue.advance(Duration::from_secs(1));
    assert_eq!(queue.take_effects(Queue::DUE), [Job { id, text: "mail".into() }]);
    assert!(!queue.send(calls::Cancel { id }));
}

#[test]
fn every_job_runs_under_faults() {
    paxos_testkit::cluster::<Queue>()
        .caller(async |client, _| {
            client.send(calls::Add { text: "mail".into(), due: 0 }).await.ok();
        })
        .deliver(Queue::DUE, async |_, _| {
            sleep(Duration::from_millis(50)).await;
            Ok(())
        })
        .invariant(|queue| queue.waiting.len() as u64 + queue.started == queue.last_id)
        .eventually(|queue| queue.waiting.is_empty())
        .seeds(0..3)
        .run();
}

async fn single_node() -> (TempDir, NodeOf<Queue>) {
    let home = tempfile::tempdir().unwrap();
    init::<Queue>(&InitOptions::new(home.path(), vec!["127.0.0.1:7401".to_owned()])).unwrap();
    let builder = Node::builder(home.path().join("cluster.toml"), NodeId(1)).allow_volatile_data();
    let node = builder.bind(([127, 0, 0, 1], 0).into()).spawn_typed().await.unwrap();
    (home, node.with_timeout(Duration::from_secs(60)))
}

async fn queue_after(node: &NodeOf<Queue>, started: u64) -> Queue {
    let reached = async {
        loop {
            match node.client().send(calls::List).await {
                Ok(queue) if queue.started >= started => return queue,
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(Duration::from_secs(60), reached).await.unwrap()
}

/// The answer to a request with an idempotency key and a body.
async fn request(server: SocketAddr, line: &str, key: &str, body: &str) -> String {
    let length = body.len();
    let text = format!(
        "{line} HTTP/1.0\r\nIdempotency-Key: {key}\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let call = move || {
        let mut stream = TcpStream::connect(server)?;
        stream.write_all(text.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    spawn_blocking(call).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_posted_job_starts_once_and_not_early() {
    let (_home, node) = single_node().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    let serving = tokio::spawn(serve(node.clone(), listener));

    for _ in 0..2 {
        assert!(request(server, "POST /jobs", "a", "mail").await.ends_with("\r\n\r\n1"));
    }
    assert!(request(server, "POST /jobs", "a", "other").await.starts_with("HTTP/1.0 422"));
    let soon = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    request(server, &format!("POST /jobs/at/{}", u64::MAX), "b", "never").await;
    request(server, &format!("POST /jobs/at/{soon}"), "c", "soon").await;
    assert_eq!(queue_after(&node, 2).await.waiting[&2].text, "never");
    assert!(UNIX_EPOCH.elapsed().unwrap().as_secs() >= soon);
    assert!(request(server, "DELETE /jobs/2", "", "").await.ends_with("true"));
    assert!(request(server, "GET /jobs", "", "").await.contains(r#""waiting":{},"started":2"#));
    assert!(request(server, "GET /readyz", "", "").await.starts_with("HTTP/1.0 200"));
    assert!(request(server, "GET /metrics", "", "").await.contains("\npaxos_"));

    node.stop().await;
    assert_eq!(serving.await.unwrap().unwrap_err().to_string(), "the node was stopped");
}
