//! The queue with random commands, its worker under faults, and the whole application.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::UNIX_EPOCH;

use paxos_actors::{Context, StateMachine, forward_state_machine};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::*;
use crate::queue::Command;

fn has_every_job(queue: &Queue) -> bool {
    let open = queue.waiting.len() + queue.running.iter().len() + queue.interrupted.len();
    open as u64 + queue.done == queue.last_id
}

#[test]
fn no_command_loses_a_job() {
    paxos_testkit::check::<Queue>()
        .commands(|random, queue| {
            let id = random.below(queue.last_id + 1);
            match random.below(6) {
                0 => Command::Add("mail".to_owned()),
                1 => Command::AddAt { text: "mail".to_owned(), due: random.below(1 << 32) },
                2 => Command::Claim { fence: random.below(queue.fence + 2) },
                3 => Command::Start { id },
                4 => Command::Abandon { id },
                _ => Command::Finish { id },
            }
        })
        .invariant(has_every_job)
        .seeds(0..20)
        .run();
}

#[test]
fn a_job_starts_only_when_the_date_of_the_cluster_has_come() {
    let mut queue = paxos_testkit::Local::<Queue>::new();
    for (due, starts) in [(u64::MAX, false), (0, true)] {
        let id = queue.execute(Command::AddAt { text: "mail".to_owned(), due }).unwrap().id;
        assert_eq!(queue.execute(Command::Start { id }).is_some(), starts);
    }
}

#[test]
fn no_job_runs_twice_under_faults() {
    paxos_testkit::cluster::<Queue>()
        .caller(async |client, _| {
            client.execute(&Command::Add("mail".to_owned())).await.ok();
        })
        .task(async |node, world| {
            let perform = |job: Job| {
                world.once(format!("job {}", job.id));
                sleep(Duration::from_millis(50))
            };
            node.lead(|client, _| work(client, perform)).await;
        })
        .invariant(has_every_job)
        .eventually(|queue| queue.waiting.is_empty() && queue.running.is_none() && queue.done > 0)
        .seeds(0..3)
        .run();
}

/// The queue with a bug: the start of a job with the text "bad start" panics.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Buggy(Queue);

impl StateMachine for Buggy {
    forward_state_machine!(self.0: Queue, except apply);

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Option<Job> {
        let is_start = matches!(command, Command::Start { .. });
        let job = self.0.apply(context, command)?;
        assert!(!is_start || job.text != "bad start");
        Some(job)
    }
}

async fn single_node<S: StateMachine>() -> (TempDir, NodeOf<Queue>) {
    let home = tempfile::tempdir().unwrap();
    init::<S>(&InitOptions::new(home.path(), vec!["127.0.0.1:7401".to_owned()])).unwrap();
    let builder =
        Node::<S>::builder(home.path().join("cluster.toml"), NodeId(1)).allow_volatile_data();
    let builder = builder.bind(([127, 0, 0, 1], 0).into()).restart_after_panics();
    let node = builder.spawn().await.unwrap().with_timeout(Duration::from_secs(60));
    (home, node.typed().unwrap())
}

async fn queue_after(node: &NodeOf<Queue>, done: u64) -> Queue {
    let reached = async {
        loop {
            match node.client().query(&None).await {
                Ok(queue) if queue.done >= done => return queue,
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(Duration::from_secs(60), reached).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_jobs_are_interrupted_and_the_others_run() {
    let (_home, node) = single_node::<Buggy>().await;
    for text in ["bad start", "bad work", "mail"] {
        node.client().execute(&Command::Add(text.to_owned())).await.unwrap();
    }
    let perform = async |job: Job| assert_ne!(job.text, "bad work");
    tokio::spawn(node.lead(move |client, _| work(client, perform)));
    assert_eq!(queue_after(&node, 1).await.interrupted, [1, 2].into());
    node.stop().await;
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
async fn a_posted_job_is_done_once_and_not_early() {
    let (_home, node) = single_node::<Queue>().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    let serving = tokio::spawn(serve(node.clone(), listener));

    for _ in 0..2 {
        assert!(request(server, "POST /jobs", "a", "mail").await.contains(r#""id":1,"#));
    }
    assert!(request(server, "POST /jobs", "a", "other").await.starts_with("HTTP/1.0 422"));
    let soon = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    request(server, &format!("POST /jobs/at/{}", u64::MAX), "b", "never").await;
    request(server, &format!("POST /jobs/at/{soon}"), "c", "soon").await;
    assert_eq!(queue_after(&node, 2).await.waiting[0].text, "never");
    assert!(UNIX_EPOCH.elapsed().unwrap().as_secs() >= soon);
    assert!(request(server, "GET /jobs", "", "").await.contains(r#""done":2"#));
    assert!(request(server, "GET /readyz", "", "").await.starts_with("HTTP/1.0 200"));
    assert!(request(server, "GET /metrics", "", "").await.contains("\npaxos_"));

    node.stop().await;
    assert_eq!(serving.await.unwrap().unwrap_err().to_string(), "the node was stopped");
}
