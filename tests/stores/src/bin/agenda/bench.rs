//! Measures what pending entries cost. Three nodes and their callers share this process.
//!
//! Each line is a ratio to plain commands on a cluster without entries, in the same round.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, ValueEnum};
use paxos_actors::client::ClientConfig;
use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_actors::{ClientOf, Node, NodeId, NodeOf, StateMachine};
use paxos_app::internal::free_addresses;
use paxos_core::ReadLevel;
use paxos_core::internal::{PendingQuery, PendingSelection};
use paxos_net::internal::read_pending;
use paxos_test_stores::agenda::in_memory::{Agenda, calls};
use paxos_test_stores::agenda::{Delay, MAILS, on_keys, on_sqlite};
use paxos_testkit::Local;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

const CONNECTIONS: u64 = 4;
const CALLERS_PER_CONNECTION: u64 = 64;
const PENDING_COUNTS: [u64; 3] = [10_000, 100_000, 1_000_000];
const BURST: u64 = 100_000;

/// One command adds this many entries.
const PORTION: u64 = 10_000;

/// The messages that only wait are due after a day.
const NEVER: Delay = Delay::Time(24 * 3600 * 1000);

/// The messages of a burst are due after this many milliseconds.
const BURST_DELAY_MS: u64 = 2000;

#[derive(Args)]
pub(crate) struct Bench {
    /// The kinds of state
    #[arg(default_values = ["memory", "keys", "sqlite"])]
    stores: Vec<Store>,
    /// How long the callers run for each figure
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The folder for the data of the nodes [default: $TMPDIR]
    #[arg(long)]
    dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Store {
    Memory,
    Keys,
    Sqlite,
}

struct BenchCluster<S: StateMachine> {
    nodes: Vec<NodeOf<S>>,
    clients: Vec<ClientOf<Agenda>>,
    _home: TempDir,
}

impl Bench {
    #[tokio::main(flavor = "current_thread")]
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        // Both measurements keep their memory, so that the second cannot reuse that of the first.
        let mut replicas = Vec::new();
        for count in [PENDING_COUNTS[0], PENDING_COUNTS[2]] {
            let bytes = memory_per_entry(count, &mut replicas)?;
            println!("in a table of {count} messages, each takes {bytes} bytes of memory");
        }
        drop(replicas);
        for store in &self.stores {
            println!("{store:?}");
            match store {
                Store::Memory => self.measure::<Agenda>().await?,
                Store::Keys => self.measure::<on_keys::Service>().await?,
                Store::Sqlite => self.measure::<on_sqlite::Service>().await?,
            }
        }
        Ok(())
    }

    async fn measure<S: StateMachine>(&self) -> anyhow::Result<()> {
        let cluster = BenchCluster::<S>::start(self).await?;
        let plain = cluster.command_rate(self.seconds).await;
        println!("  plain commands: {plain:.0}/s");
        let report =
            |what: String, rate: f64| println!("  {what}: {rate:.0}/s, {:.2}", rate / plain);

        let client = &cluster.clients[0];
        let burst = calls::PutLater { count: BURST, delay: Delay::Date(BURST_DELAY_MS) };
        // The slot of the command has a later date, so this is earlier than the real deadline.
        let due = Instant::now() + Duration::from_millis(BURST_DELAY_MS);
        let (rate, longest) = cluster.drain(client.send(burst).await?, due).await?;
        report(format!("{BURST} due messages, longest other call {longest:.0?}"), rate);

        let last = client.send(calls::Mail { count: BURST, text: String::new() }).await?;
        let began = Instant::now();
        for node in &cluster.nodes {
            tokio::spawn(node.deliver(MAILS, async |_, _| Ok(())));
        }
        let (rate, longest) = cluster.drain(last, began).await?;
        report(format!("{BURST} effects, longest other call {longest:.0?}"), rate);
        cluster.stop().await;

        for count in PENDING_COUNTS {
            let cluster = BenchCluster::<S>::start(self).await?;
            for _ in 0..count / PORTION {
                cluster.clients[0].send(calls::PutLater { count: PORTION, delay: NEVER }).await?;
            }
            let rate = cluster.command_rate(self.seconds).await;
            let query = cluster.query_time().await?;
            report(
                format!("commands beside {count} messages, a read after a write {query:.1?}"),
                rate,
            );
            cluster.stop().await;
        }
        Ok(())
    }
}

impl<S: StateMachine> BenchCluster<S> {
    async fn start(options: &Bench) -> anyhow::Result<Self> {
        let home = TempDir::new_in(options.dir.clone().unwrap_or_else(std::env::temp_dir))?;
        init::<S>(&InitOptions::new(home.path(), free_addresses(3)?))?;
        let file = home.path().join("cluster.toml");
        let mut nodes = Vec::new();
        for id in 1..=3 {
            let builder = Node::<S>::builder(&file, NodeId(id)).allow_volatile_data();
            nodes.push(builder.spawn_typed().await?);
        }
        let config = ClientConfig::load(&file, home.path().join("client"))?;
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            let client = ClientOf::new(config.clone())?.with_timeout(Duration::from_secs(120));
            client.send(calls::Put { key: 0, value: 0 }).await?;
            clients.push(client);
        }
        Ok(BenchCluster { nodes, clients, _home: home })
    }

    /// Commands per second, of callers that each send one after the other.
    async fn command_rate(&self, seconds: u64) -> f64 {
        let began = Instant::now();
        let mut callers = JoinSet::new();
        for caller in 0..CONNECTIONS * CALLERS_PER_CONNECTION {
            let client = self.clients[(caller % CONNECTIONS) as usize].clone();
            callers.spawn(async move {
                let mut calls = 0;
                while began.elapsed().as_secs() < seconds {
                    let put = calls::Put { key: (caller + calls) % 1000, value: calls };
                    client.send(put).await.expect("the cluster answers");
                    calls += 1;
                }
                calls
            });
        }
        callers.join_all().await.iter().sum::<u64>() as f64 / began.elapsed().as_secs_f64()
    }

    /// The median time of a query that follows a command.
    async fn query_time(&self) -> anyhow::Result<Duration> {
        let mut times = Vec::new();
        for value in 0..15 {
            self.clients[0].send(calls::Put { key: 0, value }).await?;
            let began = Instant::now();
            self.clients[0].send(calls::Count).await?;
            times.push(began.elapsed());
        }
        times.sort();
        Ok(times[times.len() / 2])
    }

    /// Sends one command after the other, until the last entry of a burst is gone. Returns the
    /// entries per second since `began`, and the longest time of such a command.
    async fn drain(&self, last: u64, began: Instant) -> anyhow::Result<(f64, Duration)> {
        sleep(began.saturating_duration_since(Instant::now())).await;
        let selection = PendingSelection { ids: vec![last], ..PendingSelection::default() };
        let query = PendingQuery::List { selection, from: 0 };
        let local = (*self.nodes[0]).client();
        let mut longest = Duration::ZERO;
        while !read_pending(&local, &query, ReadLevel::Linearizable).await?.entries.is_empty() {
            let sent = Instant::now();
            self.clients[0].send(calls::Put { key: 0, value: 0 }).await?;
            longest = longest.max(sent.elapsed());
            sleep(Duration::from_millis(10)).await;
        }
        Ok((BURST as f64 / began.elapsed().as_secs_f64(), longest))
    }

    async fn stop(self) {
        for client in &self.clients {
            client.close().await;
        }
        for node in &self.nodes {
            node.stop().await;
        }
    }
}

/// Fills replicas with a million messages in all, so that the size of a page does not matter.
fn memory_per_entry(count: u64, replicas: &mut Vec<Local<Agenda>>) -> anyhow::Result<u64> {
    let total = PENDING_COUNTS[2];
    let before = resident_bytes()?;
    for _ in 0..total / count {
        let mut replica = Local::<Agenda>::new();
        for _ in 0..count / PORTION {
            replica.send(calls::PutLater { count: PORTION, delay: NEVER });
        }
        replicas.push(replica);
    }
    Ok(resident_bytes()?.saturating_sub(before) / total)
}

fn resident_bytes() -> anyhow::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? * 1024)
}
