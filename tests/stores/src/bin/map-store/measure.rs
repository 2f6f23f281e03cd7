//! Writes every entry of the map, into a cluster or into this process.

use std::error::Error;
use std::fs;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use paxos_actors::NodeId;
use paxos_actors::client::{Credentials, ReadLevel};
use paxos_actors::config::ClusterFile;
use paxos_net::{Client, ClientConfig};
use paxos_test_stores::map::{MapStore, calls};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const WRITERS: usize = 256;
const READ_PAUSE: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(300);

static HAS_WRITTEN: AtomicBool = AtomicBool::new(false);

/// Write every entry, and print the figures as JSON
#[derive(Clone, Parser)]
pub struct Measurement {
    #[arg(long)]
    entries: usize,
    /// The size of a key and its value
    #[arg(long)]
    entry_bytes: usize,
    /// The folder with the cluster file and `client/` [default: measure a map in this process]
    #[arg(long)]
    folder: Option<PathBuf>,
    /// The map in this process first has entries of this size
    #[arg(long)]
    first_bytes: Option<usize>,
    /// How often each entry is written
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// The nodes at which a client reads meanwhile
    #[arg(long, num_args = 1..)]
    read_at: Vec<u64>,
}

impl Measurement {
    pub fn run(&self) -> Result<Value, Box<dyn Error>> {
        let Some(folder) = &self.folder else {
            let _store = black_box(self.map_alone());
            return Ok(json!({ "status": fs::read_to_string("/proc/self/status")? }));
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(self.load(folder))
    }

    /// `collect` fills the nodes of the tree, so this is the smallest such map.
    fn map_alone(&self) -> MapStore {
        let entry_bytes = self.first_bytes.unwrap_or(self.entry_bytes);
        let first = Measurement { entry_bytes, ..self.clone() };
        let mut store = MapStore((0..self.entries).map(|at| first.entry(at)).collect());
        store.0.extend((0..self.entries).map(|at| self.entry(at)));
        store
    }

    async fn load(&self, folder: &Path) -> Result<Value, Box<dyn Error>> {
        let file = ClusterFile::load(&folder.join("cluster.toml"))?;
        let config = file.client(Credentials::load(&folder.join("client"))?);
        let connect = |via| Client::new(ClientConfig { timeout: TIMEOUT, via, ..config.clone() });
        let mut readers = JoinSet::new();
        for node in &self.read_at {
            let address = file.address(NodeId(*node)).ok_or("no such node")?;
            readers.spawn(longest_read(connect(Some(address.to_owned()))?, self.entry(0).0));
        }
        let client = connect(None)?;
        let began = Instant::now();
        let writers = (0..WRITERS).map(|first| self.clone().longest_put(client.clone(), first));
        let commands = JoinSet::from_iter(writers).join_all().await;
        let seconds = began.elapsed().as_secs_f64();
        HAS_WRITTEN.store(true, Ordering::Relaxed);
        let reads = readers.join_all().await;
        Ok(json!({
            "per_second": (self.entries * self.rounds) as f64 / seconds,
            "longest_command": commands.iter().max().map(Duration::as_secs_f64),
            "longest_read": reads.iter().max().map(Duration::as_secs_f64),
        }))
    }

    async fn longest_put(self, client: Client, first: usize) -> Duration {
        let mut longest = Duration::ZERO;
        for index in (first..self.entries * self.rounds).step_by(WRITERS) {
            let (key, value) = self.entry(index % self.entries);
            let put = calls::Put { key, value }.into();
            let sent = Instant::now();
            client.execute_as::<MapStore>(&put).await.expect("the cluster answers");
            longest = longest.max(sent.elapsed());
        }
        longest
    }

    /// The odd factor scatters the keys, and keeps them distinct.
    fn entry(&self, index: usize) -> (String, String) {
        let key = format!("{:016x}", (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let value = "x".repeat(self.entry_bytes.saturating_sub(key.len()));
        (key, value)
    }
}

async fn longest_read(client: Client, key: String) -> Duration {
    let get = calls::Get { key }.into();
    let mut longest = Duration::ZERO;
    while !HAS_WRITTEN.load(Ordering::Relaxed) {
        let sent = Instant::now();
        client.query_as::<MapStore>(&get, ReadLevel::Linearizable).await.expect("the node answers");
        longest = longest.max(sent.elapsed());
        tokio::time::sleep(READ_PAUSE).await;
    }
    longest
}
