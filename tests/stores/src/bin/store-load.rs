//! Clients of a cluster of `disk_kv`, `sql` or the README's service, for `tests/bench/peers/stores`
//! and `tests/bench/state/large-state`. Prints their figures as JSON.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::Parser;
use disk_kv::{Store, StoreCommand, StoreQuery, StoreReply};
use hdrhistogram::Histogram;
use paxos_actors::OnDisk;
use paxos_actors::client::Credentials;
use paxos_actors::config::ClusterFile;
use paxos_core::{Random, ReadLevel};
use paxos_net::{Client, ClientConfig};
use paxos_sqlite::SqlStore;
use paxos_test_stores::map::{MapStore, MapStoreAnswer, calls};
use serde_json::json;
use sql::{SqlCommand, SqlText, SqlValue};
use tokio::task::{JoinSet, LocalSet};

/// This many clients share a connection.
const CLIENTS_PER_CONNECTION: u64 = 64;

static IS_STOPPED: AtomicBool = AtomicBool::new(false);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Put values under random keys until stdin is closed, or until the store is filled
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
    /// Puts choose among this many keys, which limits the growth of the store
    #[arg(long, default_value_t = 1 << 22, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Fill an empty store with this many values, under ascending keys among the random ones
    #[arg(long)]
    fill: Option<u64>,
    /// Puts per second of all clients together [default: as many as possible]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Read random keys of a store that was filled with this many, instead
    #[arg(long, value_name = "KEYS")]
    gets: Option<u64>,
    /// Insert the values into the table `items` of `sql`, instead
    #[arg(long)]
    inserts: bool,
    /// Call the service of the README instead of `disk_kv`
    #[arg(long)]
    map: bool,
    /// Let a further client append the numbers from 0 on, so that a lost or repeated command shows
    #[arg(long)]
    appends: bool,
    /// Also report the longest call that was open in each second
    #[arg(long)]
    timeline: bool,
}

struct SharedLoad {
    options: LoadOptions,
    calls: Cell<u64>,
    began: Instant,
    /// The microseconds until each reply. The first includes the wait for earlier calls.
    since_due: RefCell<Histogram<u64>>,
    since_sent: RefCell<Histogram<u64>>,
    /// By Unix time.
    longest_ms: RefCell<BTreeMap<u64, u64>>,
}

impl SharedLoad {
    fn add_to_timeline(&self, took: Duration) {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut longest_ms = self.longest_ms.borrow_mut();
        for second in now.saturating_sub(took).as_secs()..=now.as_secs() {
            let longest = longest_ms.entry(second).or_default();
            *longest = (*longest).max(took.as_millis() as u64);
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = LoadOptions::parse();
    let file = ClusterFile::load(&options.folder.join("cluster.toml"))?;
    let config = file.client(Credentials::load(&options.folder.join("client"))?);
    let connect =
        || Client::new(ClientConfig { timeout: Duration::from_secs(300), ..config.clone() });
    let since_due = Histogram::new(3)?.into();
    let since_sent = Histogram::new(3)?.into();
    let began = Instant::now();
    let load = Rc::new(SharedLoad {
        options,
        calls: 0.into(),
        began,
        since_due,
        since_sent,
        longest_ms: RefCell::default(),
    });
    std::thread::spawn(move || {
        std::io::read_to_string(std::io::stdin()).ok();
        IS_STOPPED.store(true, Ordering::Relaxed);
    });

    let tasks = LocalSet::new();
    let mut clients = JoinSet::new();
    let mut client = connect()?;
    let appender = tasks.spawn_local(append(connect()?, load.clone()));
    for number in 1..=load.options.clients {
        clients.spawn_local_on(call_often(client.clone(), load.clone(), number), &tasks);
        if number % CLIENTS_PER_CONNECTION == 0 {
            client = connect()?;
        }
    }
    tasks.run_until(clients.join_all()).await;
    let seconds = began.elapsed().as_secs_f64();
    IS_STOPPED.store(true, Ordering::Relaxed);
    let appended = tasks.run_until(appender).await?;
    let since_due = load.since_due.borrow();
    let since_sent = load.since_sent.borrow();
    let report = json!({
        "per_second": since_due.len() as f64 / seconds,
        "p50_ms": since_due.value_at_quantile(0.5) as f64 / 1e3,
        "p99_ms": since_due.value_at_quantile(0.99) as f64 / 1e3,
        "p99_since_sent_ms": since_sent.value_at_quantile(0.99) as f64 / 1e3,
        "appended": appended,
        "longest_ms": load.longest_ms.take(),
    });
    println!("{report}");
    Ok(())
}

async fn call_often(client: Client, load: Rc<SharedLoad>, number: u64) {
    let LoadOptions { run, keys, fill, rate, gets, .. } = load.options;
    let mut random = Random::new(run.rotate_left(32) ^ number);
    while !IS_STOPPED.load(Ordering::Relaxed) {
        let index = load.calls.replace(load.calls.get() + 1);
        let key = match (fill, gets) {
            (Some(fill), _) if index >= fill => break,
            (Some(fill), _) => u64::MAX / fill * index,
            (None, Some(filled)) => u64::MAX / filled * random.below(filled),
            (None, None) => u64::MAX / keys * random.below(keys) + 1,
        };
        let due = rate.map(|rate| load.began + Duration::from_secs_f64(index as f64 / rate as f64));
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            tokio::time::sleep_until(due.into()).await;
        }
        let sent = Instant::now();
        call(&client, &load.options, format!("{key:016x}"), &mut random).await;
        if load.options.timeline {
            load.add_to_timeline(sent.elapsed());
        }
        for (times, from) in [(&load.since_due, due.unwrap_or(sent)), (&load.since_sent, sent)] {
            times.borrow_mut().record(from.elapsed().as_micros() as u64).expect("it grows");
        }
    }
}

async fn call(client: &Client, options: &LoadOptions, key: String, random: &mut Random) {
    if options.map {
        return call_map(client, options, key, random).await;
    }
    if options.gets.is_some() {
        let query = StoreQuery::Get { key };
        let read = client.query_as::<OnDisk<Store>>(&query, ReadLevel::Linearizable).await;
        return assert_eq!(read.expect("the cluster answers").answer.len(), 1);
    }
    let value = random_text(random, options.value_bytes);
    if options.inserts {
        let sql = "INSERT INTO items (value) VALUES (?)";
        let command = SqlCommand::new(sql, vec![SqlValue::Text(value)]);
        let reply = client.execute_as::<OnDisk<SqlStore<SqlText>>>(&command).await;
        return assert_eq!(reply.expect("the cluster answers").changes, 1);
    }
    execute(client, StoreCommand::Put { key, value }).await;
}

async fn call_map(client: &Client, options: &LoadOptions, key: String, random: &mut Random) {
    if options.gets.is_some() {
        let get = calls::Get { key }.into();
        let read = client.query_as::<MapStore>(&get, ReadLevel::Linearizable).await;
        let answer = read.expect("the cluster answers").answer;
        return assert!(matches!(answer, MapStoreAnswer::Get(Some(_))));
    }
    let put = calls::Put { key, value: random_text(random, options.value_bytes) }.into();
    client.execute_as::<MapStore>(&put).await.expect("the cluster answers");
}

/// Each character has 6 random bits.
fn random_text(random: &mut Random, length: usize) -> String {
    let words = (0..length.div_ceil(8)).map(|_| random.draw() & 0x3f3f_3f3f_3f3f_3f3f);
    let mut bytes = words
        .map(|word| (word + 0x3030_3030_3030_3030).to_le_bytes())
        .collect::<Vec<_>>()
        .into_flattened();
    bytes.truncate(length);
    String::from_utf8(bytes).expect("they are ASCII")
}

/// Returns how many numbers were acknowledged.
async fn append(client: Client, load: Rc<SharedLoad>) -> u64 {
    let mut number = 0;
    while load.options.appends && !IS_STOPPED.load(Ordering::Relaxed) {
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
