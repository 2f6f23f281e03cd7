//! Measures the throughput and latency of 64 clients while other clients overload the cluster.
//!
//! Each row starts a new cluster and measures three times: alone, beside the crowd, and beside a
//! thread that takes as much processor time as the crowd does. The comparison with the last one is
//! fair, because all processes share one machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use counter::{CounterCommand, CounterService};
use paxos_core::{Position, ReadLevel, Slot, TopicFilter};
use paxos_net::Client;
use paxos_net::internal::{Call, ClientRequest};
use paxos_tests::processes::Cluster;
use paxos_tests::processes::raw::{RawClient, RawConnection};
use paxos_tests::seeds::processor_time;
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

const NODES: [u64; 3] = [1, 2, 3];

/// The names of the crowds, and what they do.
const CROWDS: [(&str, &str); 9] = [
    ("quiet-watchers", "10,000 watchers per node, of topics without events"),
    ("many-topics", "1,024 watchers per node, of 64 topics each"),
    ("handshakes", "new connections, as fast as one thread opens them"),
    ("large-commands", "30 connections with 8 commands of 1 MB each"),
    ("unread-answers", "64 connections that never read their answers"),
    ("idle-connections", "5,000 idle clients of one node, which connect at the same moment"),
    ("future-reads", "4,096 reads of a slot that does not exist yet"),
    ("sessions", "new sessions, as fast as 256 clients open them"),
    ("short-clients", "250 clients that connect, run one command and leave"),
];

/// Measure the throughput and latency of 64 clients while others overload the cluster
#[derive(Parser)]
struct Arguments {
    /// The crowds to measure [default: all]
    #[arg(value_parser = CROWDS.map(|(name, _)| name))]
    crowds: Vec<String>,
    /// Duration of each measurement in seconds
    #[arg(long, default_value = "5", value_name = "SECONDS")]
    seconds: u64,
}

/// The results of the measured clients.
#[derive(Deserialize)]
struct Measured {
    throughput: f64,
    p99_us: f64,
    busy: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let Arguments { crowds, seconds } = Arguments::parse();
    println!(
        "commands/s of 64 clients:   alone  beside the crowd  beside a thread  ratio  p99 ratio"
    );
    for (name, what) in CROWDS {
        if crowds.is_empty() || crowds.iter().any(|chosen| chosen == name) {
            let cluster = Cluster::started();
            let alone = measure(&cluster, seconds).await;
            let (beside, share) = beside_crowd(&cluster, name, seconds).await;
            let control = beside_thread(&cluster, share, seconds).await;
            println!(
                "{name:<27}{:>6.0}{:>18.0}{:>17.0}{:>7.2}{:>11.2}  {what}; {:.0} % of a processor",
                alone.throughput,
                beside.throughput,
                control.throughput,
                beside.throughput / control.throughput,
                beside.p99_us / control.p99_us,
                share * 100.0,
            );
            if beside.busy > 0 {
                println!("    {} calls beside the crowd ended as busy", beside.busy);
            }
        }
    }
}

/// Runs the benchmark of the counter with 64 clients.
async fn measure(cluster: &Cluster, seconds: u64) -> Measured {
    let duration = format!("{seconds}s");
    let bench = cluster.spawn(&["bench", "--clients", "64", "--duration", &duration, "-o", "json"]);
    let output = spawn_blocking(|| bench.wait()).await.expect("the thread does not panic");
    serde_json::from_str(output.assert_ok()).expect("the output has these numbers")
}

/// Measures while the crowd is active. Also returns the share of a processor that the crowd took.
async fn beside_crowd(cluster: &Cluster, name: &str, seconds: u64) -> (Measured, f64) {
    let ready = Notify::new();
    let measured = async {
        ready.notified().await;
        let began = Instant::now();
        let used = processor_time();
        let measured = measure(cluster, seconds).await;
        let share = (processor_time() - used).as_secs_f64() / began.elapsed().as_secs_f64();
        (measured, share)
    };
    tokio::select! {
        measured = measured => measured,
        () = crowd(cluster, name, &ready) => unreachable!("the crowd runs until it is dropped"),
    }
}

/// Measures while a thread takes this share of a processor.
async fn beside_thread(cluster: &Cluster, share: f64, seconds: u64) -> Measured {
    const PERIOD: Duration = Duration::from_millis(10);
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let thread = thread::spawn(move || {
        while !stopped.load(Ordering::Relaxed) {
            let began = Instant::now();
            while began.elapsed() < PERIOD.mul_f64(share.min(1.0)) {
                std::hint::spin_loop();
            }
            thread::sleep(PERIOD.saturating_sub(began.elapsed()));
        }
    });
    let measured = measure(cluster, seconds).await;
    stop.store(true, Ordering::Relaxed);
    thread.join().expect("the thread does not panic");
    measured
}

/// Runs the crowd until it is dropped. Notifies `ready` when all of its clients are active.
async fn crowd(cluster: &Cluster, name: &str, ready: &Notify) {
    let mut tasks = JoinSet::new();
    let client = |node| Client::new(cluster.client_config_via(node)).expect("the file is valid");
    match name {
        "quiet-watchers" => watch(&mut tasks, client, 10_000, 1),
        "many-topics" => watch(&mut tasks, client, 1024, 64),
        "large-commands" => {
            let command = CounterCommand::Incr { name: "x".repeat(1_000_000), by: 1 };
            let command = Bytes::from(postcard::to_stdvec(&command).expect("it has an encoding"));
            for index in 0..30 {
                let client = client(NODES[index % 3]);
                for _ in 0..8 {
                    let client = client.clone();
                    let command = command.clone();
                    tasks.spawn(async move {
                        loop {
                            client.execute(command.clone()).await.ok();
                        }
                    });
                }
            }
        }
        "sessions" => {
            for index in 0..256 {
                let client = client(NODES[index % 3]);
                tasks.spawn(async move {
                    loop {
                        client.open().await.ok();
                    }
                });
            }
        }
        "short-clients" => {
            for index in 0..250 {
                let config = cluster.client_config_via(NODES[index % 3]);
                tasks.spawn(async move {
                    loop {
                        let client = Client::new(config.clone()).expect("the file is valid");
                        let command = CounterCommand::Incr { name: "short".to_owned(), by: 1 };
                        client.execute_as::<CounterService>(&command).await.ok();
                        client.close().await;
                    }
                });
            }
        }
        "handshakes" => {
            ready.notify_one();
            loop {
                let open = |node| RawConnection::open(cluster, "client", node, "paxos-client/1");
                tokio::join!(open(1), open(2), open(3), open(1), open(2), open(3));
            }
        }
        "idle-connections" => {
            let began = Instant::now();
            let mut connecting = JoinSet::new();
            for _ in 0..5000 {
                let mut config = cluster.client_config_via(NODES[0]);
                config.timeout = Duration::from_secs(60);
                let client = Client::new(config).expect("the file is valid");
                connecting.spawn(async move {
                    client.leader().await.expect("every client can connect");
                    client
                });
            }
            let clients = connecting.join_all().await;
            println!("{} clients connected in {:.1?}", clients.len(), began.elapsed());
            return stay(ready, clients).await;
        }
        "future-reads" => {
            let query = Bytes::from_static(b"");
            let next = Slot(u64::MAX);
            let call = Call::Query { query, level: ReadLevel::Stale, next };
            return unanswered(cluster, ready, 16, 256, &call).await;
        }
        "unread-answers" => return unanswered(cluster, ready, 64, 100_000, &Call::Status).await,
        unknown => unreachable!("there is no crowd {unknown}"),
    }
    sleep(Duration::from_secs(1)).await;
    stay(ready, tasks).await;
}

/// Starts watchers on each node. Each watches some topics without events.
fn watch(tasks: &mut JoinSet<()>, client: impl Fn(u64) -> Client, watchers: usize, topics: usize) {
    for node in NODES {
        // Each watcher counts towards the limit on the requests of a connection.
        let clients: Vec<_> = (0..watchers.div_ceil(200)).map(|_| client(node)).collect();
        for watcher in 0..watchers {
            let topic = |topic| TopicFilter::Exact(format!("quiet-{watcher}-{topic}"));
            let client = &clients[watcher % clients.len()];
            let mut watcher = client.watch((0..topics).map(topic).collect(), Position::default());
            tasks.spawn(async move {
                loop {
                    watcher.next().await.ok();
                }
            });
        }
    }
}

/// Sends requests on several connections and reads no answers.
async fn unanswered(
    cluster: &Cluster,
    ready: &Notify,
    connections: usize,
    requests: u64,
    call: &Call,
) {
    let request = |id| ClientRequest { id, timeout_ms: 60_000, call: call.clone() };
    let requests: Vec<_> = (1..=requests).map(request).collect();
    let mut clients = Vec::new();
    for index in 0..connections {
        let mut client = RawClient::connect(cluster, NODES[index % 3]).await;
        // The node may stop reading, or close the connection.
        timeout(Duration::from_millis(100), client.send(&requests)).await.ok();
        clients.push(client);
    }
    stay(ready, clients).await;
}

/// Keeps the clients and never returns.
async fn stay<T>(ready: &Notify, _clients: T) {
    ready.notify_one();
    std::future::pending().await
}
