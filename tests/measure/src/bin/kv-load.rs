//! Clients that put values under random keys into a cluster of `disk_kv`, for
//! `tests/soak/large-state`. A further client appends the numbers from 0 on to keys of its own,
//! so that a lost or repeated command shows. Prints its figures as JSON.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use disk_kv::{Store, StoreCommand, StoreReply};
use paxos_actors::{ClusterFile, Credentials, OnDisk};
use paxos_core::Random;
use paxos_net::{Client, ClientConfig};
use serde_json::json;
use tokio::task::JoinSet;

/// This many clients share a connection.
const CLIENTS_PER_CONNECTION: u64 = 64;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Put values until stdin is closed, or until the store is filled
#[derive(Parser)]
struct LoadOptions {
    /// The folder with the cluster file and `client/`
    folder: PathBuf,
    /// A number that no other run on this cluster has
    #[arg(long)]
    run: u64,
    #[arg(long)]
    clients: u64,
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Fill an empty store with this many values, under ascending keys among the random ones
    #[arg(long)]
    fill: Option<u64>,
    /// Puts per second of all clients together [default: as many as possible]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
}

struct SharedLoad {
    options: LoadOptions,
    puts: AtomicU64,
    is_stopped: AtomicBool,
    began: Instant,
}

/// The time of a put until its reply.
#[derive(Clone, Copy)]
struct PutTime {
    /// This includes the wait for the earlier puts of its client.
    since_due: Duration,
    since_sent: Duration,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = LoadOptions::parse();
    let file = ClusterFile::load(&options.folder.join("cluster.toml"))?;
    let config = file.client(Credentials::load(&options.folder.join("client"))?);
    let connect =
        || Client::new(ClientConfig { timeout: Duration::from_secs(300), ..config.clone() });
    let began = Instant::now();
    let load = Arc::new(SharedLoad { options, puts: 0.into(), is_stopped: false.into(), began });
    let watcher = load.clone();
    std::thread::spawn(move || {
        std::io::read_to_string(std::io::stdin()).ok();
        watcher.is_stopped.store(true, Ordering::Relaxed);
    });

    let (mut clients, mut client) = (JoinSet::new(), connect()?);
    let appender = tokio::spawn(append(connect()?, load.clone()));
    for number in 1..=load.options.clients {
        clients.spawn(put(client.clone(), load.clone(), number));
        if number % CLIENTS_PER_CONNECTION == 0 {
            client = connect()?;
        }
    }
    let times = clients.join_all().await.concat();
    let seconds = began.elapsed().as_secs_f64();
    load.is_stopped.store(true, Ordering::Relaxed);
    let millis = |part: fn(&PutTime) -> Duration, share: f64| {
        let mut sorted: Vec<_> = times.iter().map(part).collect();
        sorted.sort_unstable();
        let index = (sorted.len().saturating_sub(1) as f64 * share) as usize;
        sorted.get(index).map(|latency| latency.as_secs_f64() * 1e3)
    };
    let report = json!({
        "per_second": times.len() as f64 / seconds,
        "p50_ms": millis(|time| time.since_due, 0.5),
        "p99_ms": millis(|time| time.since_due, 0.99),
        "p99_since_sent_ms": millis(|time| time.since_sent, 0.99),
        "appended": appender.await?,
    });
    println!("{report}");
    Ok(())
}

async fn put(client: Client, load: Arc<SharedLoad>, number: u64) -> Vec<PutTime> {
    let LoadOptions { run, value_bytes, fill, rate, .. } = load.options;
    let (mut random, mut times) = (Random::new(run << 32 | number), Vec::new());
    while !load.is_stopped.load(Ordering::Relaxed) {
        let index = load.puts.fetch_add(1, Ordering::Relaxed);
        let key = match fill {
            Some(fill) if index >= fill => break,
            Some(fill) => u64::MAX / fill * index,
            None => random.draw(),
        };
        let (key, value) = (format!("{key:016x}"), "v".repeat(value_bytes));
        let due = rate.map(|rate| load.began + Duration::from_secs_f64(index as f64 / rate as f64));
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            tokio::time::sleep_until(due.into()).await;
        }
        let sent = Instant::now();
        execute(&client, StoreCommand::Put { key, value }).await;
        let (since_due, since_sent) = (due.unwrap_or(sent).elapsed(), sent.elapsed());
        times.push(PutTime { since_due, since_sent });
    }
    times
}

/// Returns how many numbers were acknowledged.
async fn append(client: Client, load: Arc<SharedLoad>) -> u64 {
    let mut number = 0;
    while !load.is_stopped.load(Ordering::Relaxed) {
        let key = format!("run {} {}", load.options.run, number / 100);
        execute(&client, StoreCommand::Append { key, value: format!("{number} ") }).await;
        number += 1;
    }
    number
}

async fn execute(client: &Client, command: StoreCommand) {
    let reply = client.execute_as::<OnDisk<Store>>(&command).await;
    assert_eq!(reply.expect("the cluster answers"), StoreReply::Done);
}
