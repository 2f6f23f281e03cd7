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
    /// The pause of each client after a put
    #[arg(long, default_value_t = 0)]
    pause_ms: u64,
}

struct SharedLoad {
    options: LoadOptions,
    puts: AtomicU64,
    is_stopped: AtomicBool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = LoadOptions::parse();
    let file = ClusterFile::load(&options.folder.join("cluster.toml"))?;
    let config = file.client(Credentials::load(&options.folder.join("client"))?);
    let connect =
        || Client::new(ClientConfig { timeout: Duration::from_secs(300), ..config.clone() });
    let load = Arc::new(SharedLoad { options, puts: 0.into(), is_stopped: AtomicBool::new(false) });
    let watcher = load.clone();
    std::thread::spawn(move || {
        std::io::read_to_string(std::io::stdin()).ok();
        watcher.is_stopped.store(true, Ordering::Relaxed);
    });

    let (began, mut clients, mut client) = (Instant::now(), JoinSet::new(), connect()?);
    let appender = tokio::spawn(append(connect()?, load.clone()));
    for number in 1..=load.options.clients {
        clients.spawn(put(client.clone(), load.clone(), number));
        if number % CLIENTS_PER_CONNECTION == 0 {
            client = connect()?;
        }
    }
    let mut latencies = clients.join_all().await.concat();
    let seconds = began.elapsed().as_secs_f64();
    load.is_stopped.store(true, Ordering::Relaxed);
    latencies.sort_unstable();
    let millis = |share: f64| {
        let index = (latencies.len().saturating_sub(1) as f64 * share) as usize;
        latencies.get(index).map(|latency| latency.as_secs_f64() * 1e3)
    };
    let report = json!({
        "per_second": latencies.len() as f64 / seconds,
        "p50_ms": millis(0.5),
        "p99_ms": millis(0.99),
        "max_ms": millis(1.0),
        "appended": appender.await?,
    });
    println!("{report}");
    Ok(())
}

/// Returns the latency of each put.
async fn put(client: Client, load: Arc<SharedLoad>, number: u64) -> Vec<Duration> {
    let LoadOptions { run, value_bytes, fill, pause_ms, .. } = load.options;
    let (mut random, mut latencies) = (Random::new(run << 32 | number), Vec::new());
    while !load.is_stopped.load(Ordering::Relaxed) {
        let key = match (fill, load.puts.fetch_add(1, Ordering::Relaxed)) {
            (Some(fill), index) if index >= fill => break,
            (Some(fill), index) => u64::MAX / fill * index,
            (None, _) => random.draw(),
        };
        let (key, value) = (format!("{key:016x}"), "v".repeat(value_bytes));
        let sent = Instant::now();
        execute(&client, StoreCommand::Put { key, value }).await;
        latencies.push(sent.elapsed());
        if pause_ms > 0 {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }
    latencies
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
