//! The queue with random commands, its worker under faults, and the whole application.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::*;

fn has_every_job(queue: &Queue) -> bool {
    let open = queue.waiting.len() + queue.running.iter().len() + queue.interrupted.len();
    open as u64 + queue.done == queue.last_id
}

#[test]
fn no_command_loses_a_job() {
    paxos_testkit::check::<Queue>()
        .commands(|random, queue| match random.below(3) {
            0 => Command::Add("mail".to_owned()),
            1 => Command::Claim { fence: random.below(queue.fence + 2) },
            _ => Command::Finish { id: random.below(queue.last_id + 1) },
        })
        .invariant(has_every_job)
        .seeds(0..20)
        .run();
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
            node.lead(|client, fence| work(client, fence, perform)).await;
        })
        .invariant(has_every_job)
        .eventually(|queue| queue.is_idle() && queue.done > 0)
        .seeds(0..3)
        .run();
}

async fn request(server: SocketAddr, method: &'static str) -> String {
    let call = move || {
        let mut stream = TcpStream::connect(server)?;
        write!(stream, "{method} /jobs HTTP/1.0\r\nContent-Length: 4\r\n\r\nmail")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    spawn_blocking(call).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_posted_job_is_done() {
    let home = tempfile::tempdir().unwrap();
    init::<Queue>(&InitOptions::new(home.path(), vec!["127.0.0.1:7401".to_owned()])).unwrap();
    let builder = Node::<Queue>::builder(home.path().join("cluster.toml"), NodeId(1));
    let node = builder.bind(([127, 0, 0, 1], 0).into()).spawn_typed().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    let serving = tokio::spawn(serve(node.clone(), listener));

    let done = async {
        while !request(server, "POST").await.contains(r#""text":"mail""#) {}
        while request(server, "GET").await.contains(r#""done":0"#) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), done).await.unwrap();
    node.stop().await;
    assert_eq!(serving.await.unwrap().unwrap_err().to_string(), "the node was stopped");
}
