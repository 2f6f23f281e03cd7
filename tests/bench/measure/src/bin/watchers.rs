//! Measures how soon many watchers receive the events of a cluster, and checks that each of them
//! receives every event once and in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use counter::{CounterCommand, CounterService};
use load::latency::{Latency, table};
use parking_lot::Mutex;
use paxos_core::{Position, TopicFilter};
use paxos_net::{Client, Watched};
use paxos_tests::processes::Cluster;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

const NODES: [u64; 3] = [1, 2, 3];

/// The clients that publish events. Each one increments a counter of its own, so that the new value
/// is the number of the event.
const PUBLISHERS: usize = 10;

/// Each watcher counts towards the limit on the requests of a connection.
const WATCHERS_PER_CONNECTION: usize = 200;

/// Measure how soon many watchers receive the same events
#[derive(Parser)]
struct Arguments {
    /// Number of watchers, spread over three nodes
    #[arg(long, default_value = "1000", value_name = "COUNT")]
    watchers: usize,
    /// Events per second
    #[arg(long, default_value = "1000", value_name = "COUNT")]
    rate: u64,
    /// Duration of the measurement in seconds
    #[arg(long, default_value = "10", value_name = "SECONDS")]
    seconds: u64,
}

/// What all tasks share.
struct Measurement {
    start: Instant,
    /// When each event of each publisher was sent, in microseconds since the start.
    sent: Vec<Vec<AtomicU64>>,
    latency: Mutex<Latency>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let Arguments { watchers, rate, seconds } = Arguments::parse();
    let events = (rate * seconds) as usize / PUBLISHERS;
    let times = || (0..events).map(|_| AtomicU64::new(0)).collect();
    let measurement = Arc::new(Measurement {
        start: Instant::now(),
        sent: (0..PUBLISHERS).map(|_| times()).collect(),
        latency: Mutex::default(),
    });
    let cluster = Cluster::started();
    let client = |node| Client::new(cluster.client_config_via(node)).expect("the file is valid");
    let mut watching = JoinSet::new();
    for node in NODES {
        let watchers = (watchers + node as usize - 1) / NODES.len();
        let clients: Vec<_> =
            (0..watchers.div_ceil(WATCHERS_PER_CONNECTION)).map(|_| client(node)).collect();
        for watcher in 0..watchers {
            let client = clients[watcher % clients.len()].clone();
            watching.spawn(watch(client, measurement.clone()));
        }
    }
    sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    let mut publishing = JoinSet::new();
    let pause = Duration::from_secs(PUBLISHERS as u64) / rate as u32;
    for publisher in 0..PUBLISHERS {
        publishing.spawn(publish(client(NODES[0]), publisher, pause, measurement.clone()));
    }
    publishing.join_all().await;
    let rate = (events * PUBLISHERS) as f64 / began.elapsed().as_secs_f64();
    watching.join_all().await;
    println!("{}", table(&[("event", measurement.latency.lock().summary())]));
    println!("{watchers} watchers received {rate:.0} events/s each, once and in order");
}

/// Increments the counter of a publisher at a constant rate.
async fn publish(client: Client, publisher: usize, pause: Duration, measurement: Arc<Measurement>) {
    let mut ticks = interval(pause);
    for sent in &measurement.sent[publisher] {
        ticks.tick().await;
        sent.store(measurement.start.elapsed().as_micros() as u64, Ordering::Relaxed);
        let command = CounterCommand::Incr { name: publisher.to_string(), by: 1 };
        let reply = client.execute_as::<CounterService>(&command).await;
        reply.expect("the cluster answers").expect("the counter does not overflow");
    }
}

/// Receives all events.
async fn watch(client: Client, measurement: Arc<Measurement>) {
    let all = vec![TopicFilter::Prefix(String::new())];
    let mut watcher = client.watch(all, Position::default());
    let mut received = [0; PUBLISHERS];
    while received.iter().any(|count| *count < measurement.sent[0].len()) {
        let (publisher, value) = match watcher.next_as::<u64>().await {
            Ok(Watched::Event { topic, event, .. }) => {
                (topic.parse::<usize>().expect("a publisher"), event)
            }
            Ok(Watched::Idle { .. }) => continue,
            other => panic!("{other:?}"),
        };
        let sent = measurement.sent[publisher][received[publisher]].load(Ordering::Relaxed);
        received[publisher] += 1;
        assert_eq!(value, received[publisher] as u64, "an event is missing or repeated");
        let latency = measurement.start.elapsed().saturating_sub(Duration::from_micros(sent));
        measurement.latency.lock().record(latency);
    }
}
