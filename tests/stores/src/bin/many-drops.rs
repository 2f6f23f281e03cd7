//! Three nodes in this process drop one command after the other under load. One handle, client,
//! watcher and leader task of each node must survive that, and the process must not grow.
//!
//! Run it with `FAILS=all MALLOC_ARENA_MAX=1 MALLOC_MMAP_THRESHOLD_=131072`. Without the last two,
//! glibc keeps freed memory for each thread, which hides a leak. It reads `/proc`, so it needs
//! Linux.

use std::error::Error;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use counter::{Answer, CounterError, Query};
use paxos_actors::client::{ClientError, TopicFilter};
use paxos_actors::node::bootstrap::{CLUSTER_FILE, InitOptions};
use paxos_actors::service::Position;
use paxos_actors::{ClientOf, Node, NodeId, NodeOf, OnDisk, StateMachine};
use paxos_app::internal::free_addresses;
use paxos_kv::KvStore;
use paxos_sqlite::SqlStore;
use paxos_test_stores::Command;
use paxos_test_stores::memory_counters::MemoryCounters;
use paxos_test_stores::ready_counters::ReadyCounters;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;
type Reply = Result<u64, CounterError>;

const PATIENCE: Duration = Duration::from_secs(120);
const LOADED: &str = "load";
const CLIENTS_PER_NODE: usize = 2;

/// The load runs this many commands beside each failing one, and as many after its drop. A load
/// without a limit would let the memory of the log depend on the speed of the machine.
const INCREMENTS: usize = 12;

/// Allocators and caches fill during the first drops, so the comparison begins after these.
const WARM_UP_DROPS: u64 = 20;

/// The log and the events of the load take some memory.
const GROWTH_KILOBYTES: u64 = 16 << 10;

/// This also limits the growth during the warm-up.
const KILOBYTES_MAX: u64 = 256 << 10;

/// Drop commands under load, without a new process
#[derive(Parser)]
struct DropOptions {
    store: StoreKind,
    #[arg(long, default_value_t = 100)]
    drops: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum StoreKind {
    Memory,
    Keys,
    Sqlite,
}

trait Counting: StateMachine<Command = Command, Reply = Reply, Query = Query, Answer = Answer> {}

impl Counting for MemoryCounters {}
impl Counting for OnDisk<KvStore<ReadyCounters>> {}
impl Counting for OnDisk<SqlStore<ReadyCounters>> {}

struct DropProgress {
    /// One permit for each increment that may begin. It is closed at the end.
    turns: Semaphore,
    acknowledged: AtomicU64,
    /// The last value of the counter that the watcher of each node has seen.
    watched: [AtomicU64; 3],
    /// The highest fencing number with which a leader task has started.
    fence: AtomicU64,
}

#[derive(Debug)]
struct ProcessSize {
    threads: u64,
    descriptors: u64,
    kilobytes: u64,
}

#[tokio::main]
async fn main() -> Outcome {
    let DropOptions { store, drops } = DropOptions::parse();
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|text| text.contains("a planted")) {
            report(panic);
        }
    }));
    match store {
        StoreKind::Memory => run::<MemoryCounters>(drops).await,
        StoreKind::Keys => run::<OnDisk<KvStore<ReadyCounters>>>(drops).await,
        StoreKind::Sqlite => run::<OnDisk<SqlStore<ReadyCounters>>>(drops).await,
    }
}

async fn run<S: Counting>(drops: u64) -> Outcome {
    let home = tempfile::tempdir()?;
    paxos_actors::node::bootstrap::init::<S>(&InitOptions::new(home.path(), free_addresses(3)?))?;
    let progress = Arc::new(DropProgress {
        turns: Semaphore::new(0),
        acknowledged: AtomicU64::new(0),
        watched: Default::default(),
        fence: AtomicU64::new(0),
    });
    let mut nodes = Vec::new();
    let mut loads = JoinSet::new();
    let mut watchers = JoinSet::new();
    for index in 0..3 {
        let builder = Node::<S>::builder(home.path().join(CLUSTER_FILE), NodeId(index as u64 + 1))
            .allow_volatile_data();
        let node = builder.restart_after_panics().spawn_typed().await?.with_timeout(PATIENCE);
        let led = progress.clone();
        tokio::spawn(node.lead(async move |_, fence| {
            led.fence.fetch_max(fence, Ordering::Relaxed);
        }));
        for _ in 0..CLIENTS_PER_NODE {
            loads.spawn(increment(node.client(), progress.clone()));
        }
        watchers.spawn(watch(node.client(), index, progress.clone()));
        nodes.push(node);
    }
    let [early, late] = tokio::select! {
        biased;
        Some(ended) = watchers.join_next() => return Err(format!("a watcher: {ended:?}").into()),
        Some(ended) = loads.join_next() => return Err(format!("a client: {ended:?}").into()),
        sizes = drop_commands(&nodes, drops, &progress) => sizes?,
    };
    progress.turns.close();
    loads.join_all().await.into_iter().collect::<Outcome>()?;
    let acknowledged = progress.acknowledged.load(Ordering::Relaxed);
    for (node, watched) in nodes.iter().zip(&progress.watched) {
        let value = node.client().query(&Query::Get { name: LOADED.to_owned() }).await?;
        if value != Answer::Value(acknowledged) {
            return Err(format!("acknowledged {acknowledged}, but {node:?} has {value:?}").into());
        }
        until("the watcher has every event", || watched.load(Ordering::Relaxed) == acknowledged)
            .await?;
    }
    for node in &nodes {
        node.stop().await;
    }
    if late.has_grown_from(&early) {
        return Err("the process has grown".into());
    }
    println!("drops {drops}, acknowledged {acknowledged}, lost 0, doubled 0");
    Ok(())
}

/// Returns the size of the process after the warm-up, and at the end.
async fn drop_commands<S: Counting>(
    nodes: &[NodeOf<S>],
    drops: u64,
    progress: &DropProgress,
) -> Outcome<[ProcessSize; 2]> {
    let mut early = None;
    for (count, node) in (1..=drops).zip(nodes.iter().cycle()) {
        let fence = progress.fence.load(Ordering::Relaxed);
        // Only SQLite has errors that a command can cause. The other stores panic there.
        let kind = if count % 2 == 0 { "panic" } else { "database" };
        let failing = Command::Incr { name: format!("{kind}-{count}"), by: 1 };
        progress.turns.add_permits(INCREMENTS);
        match node.client().execute(&failing).await {
            Err(ClientError::Dropped) => {}
            other => return Err(format!("command {count} is not dropped: {other:?}").into()),
        }
        progress.turns.add_permits(INCREMENTS);
        let goal = count * 2 * INCREMENTS as u64;
        until("the load runs", || progress.acknowledged.load(Ordering::Relaxed) >= goal).await?;
        until("a leader task starts", || progress.fence.load(Ordering::Relaxed) > fence).await?;
        // A node that still starts has further threads and buffers.
        let has_goal = |watched: &AtomicU64| watched.load(Ordering::Relaxed) >= goal;
        until("all nodes are back", || progress.watched.iter().all(has_goal)).await?;
        if count % WARM_UP_DROPS == 0 {
            println!("after {count} drops: {:?}", ProcessSize::now()?);
        }
        if count == WARM_UP_DROPS {
            early = Some(ProcessSize::now()?);
        }
    }
    Ok([early.ok_or("these are too few drops")?, ProcessSize::now()?])
}

async fn increment<S: Counting>(client: ClientOf<S>, progress: Arc<DropProgress>) -> Outcome {
    while let Ok(turn) = progress.turns.acquire().await {
        turn.forget();
        client.execute(&Command::Incr { name: LOADED.to_owned(), by: 1 }).await??;
        progress.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Ends only if an event is missing or repeated.
async fn watch<S: Counting>(
    client: ClientOf<S>,
    index: usize,
    progress: Arc<DropProgress>,
) -> Outcome {
    let topics = [TopicFilter::Exact(LOADED.to_owned())];
    let mut values = client.watch::<u64>(topics, Position::default());
    loop {
        let next = progress.watched[index].load(Ordering::Relaxed) + 1;
        match values.next().await.transpose()? {
            Some(value) if value.event == next => {
                progress.watched[index].store(next, Ordering::Relaxed);
            }
            other => return Err(format!("expected {next}, and got {other:?}").into()),
        }
    }
}

async fn until(what: &str, holds: impl Fn() -> bool) -> Outcome {
    let waiting = async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, waiting).await.map_err(|_| format!("timeout: {what}").into())
}

impl ProcessSize {
    fn now() -> Outcome<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let figure = |name: &str| -> Outcome<u64> {
            let rest = status.split_once(name).ok_or("a figure is missing")?.1;
            Ok(rest.split_whitespace().next().unwrap_or_default().parse()?)
        };
        Ok(ProcessSize {
            threads: figure("Threads:")?,
            descriptors: fs::read_dir("/proc/self/fd")?.count() as u64,
            kilobytes: figure("RssAnon:")?,
        })
    }

    /// Each drop has six restarts. So the margins are far below one thread or descriptor for each.
    fn has_grown_from(&self, early: &ProcessSize) -> bool {
        self.threads > early.threads + 6
            || self.descriptors > early.descriptors + 12
            || self.kilobytes > (early.kilobytes + GROWTH_KILOBYTES).min(KILOBYTES_MAX)
    }
}
