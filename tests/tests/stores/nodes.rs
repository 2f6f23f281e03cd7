//! What a node does for a database with readers and syncs of its own.

use std::assert_matches;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use counter::{Answer, Query};
use parking_lot::Mutex;
use paxos_actors::database::{DatabaseReader, QueryLimits, SyncCallback};
use paxos_actors::service::Slot;
use paxos_actors::{Client, Context, DiskStateMachine, Encoding, Node, NodeHandle, NodeId, OnDisk};
use paxos_core::ReadLevel;
use paxos_kv::{KvConfig, KvStore, KvView};
use paxos_net::ClientError;
use paxos_net::protocol::Refused;
use paxos_test_stores::Command;
use paxos_test_stores::ready_counters::ReadyCounters;
use paxos_tests::processes::Cluster;
use paxos_tests::processes::wait::TIMEOUT;

/// A query of this counter runs until the probe releases it.
const SLOW: &str = "slow";

/// A command with this counter fails as a broken disk would.
const BROKEN: &str = "broken";

/// A command with this counter adds no data.
const DELETION: &str = "deletion";

type Inner = KvStore<ReadyCounters>;
type Service = OnDisk<Probed>;

struct Probed(Inner, Arc<Probe>);

#[derive(Default)]
struct Probe {
    slow_queries: AtomicUsize,
    releases_queries: AtomicBool,
    has_short_limit: bool,
    lacks_room: AtomicBool,
    /// The commands since the last commit, and the most that there were.
    uncommitted: AtomicUsize,
    most_uncommitted: AtomicUsize,
    wants_commits: bool,
    /// While it is `Some`, no sync ends.
    held_syncs: Mutex<Option<Vec<SyncCallback>>>,
}

impl DiskStateMachine for Probed {
    const NAME: &'static str = Inner::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    type Config = Arc<Probe>;
    type View = KvView;
    type Command = Command;
    type Reply = <Inner as DiskStateMachine>::Reply;
    type Query = Query;
    type Answer = Answer;

    fn open(probe: &Arc<Probe>, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        Inner::open(&KvConfig::default(), folder)
            .map(|(service, mark)| (Probed(service, probe.clone()), mark))
    }

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> io::Result<Self::Reply> {
        let count = self.1.uncommitted.fetch_add(1, Ordering::Relaxed) + 1;
        self.1.most_uncommitted.fetch_max(count, Ordering::Relaxed);
        match command {
            Command::Incr { name, .. } if name == BROKEN => Err(io::Error::other("a bad sector")),
            command => self.0.apply(context, command),
        }
    }

    fn query(&self, query: Query) -> io::Result<Answer> {
        self.0.query(query)
    }

    fn reader(&self) -> Option<DatabaseReader<Query, Answer>> {
        let (reader, probe, mut limits) =
            (self.0.reader()?, self.1.clone(), QueryLimits::default());
        limits.time = if probe.has_short_limit { Duration::from_millis(50) } else { Duration::MAX };
        Some(DatabaseReader::new(limits, move |context, query| {
            if matches!(&query, Query::Get { name } if name == SLOW) {
                probe.slow_queries.fetch_add(1, Ordering::Relaxed);
                while !probe.releases_queries.load(Ordering::Relaxed) {
                    context.check_time()?;
                    std::thread::park_timeout(Duration::from_millis(2));
                }
            }
            reader.answer(context, query)
        }))
    }

    fn commit(&mut self, mark: &[u8]) -> io::Result<()> {
        self.0.commit(mark)
    }

    fn commit_unsynced(&mut self, next: Slot, mark: &[u8]) -> io::Result<bool> {
        if self.1.lacks_room.load(Ordering::Relaxed) {
            return Ok(false);
        }
        self.1.uncommitted.store(0, Ordering::Relaxed);
        self.0.commit_unsynced(next, mark)
    }

    fn wants_commit(&self) -> bool {
        self.1.wants_commits && self.1.uncommitted.load(Ordering::Relaxed) > 0
    }

    fn adds_data(command: &Command) -> bool {
        !matches!(command, Command::Incr { name, .. } if name == DELETION)
    }

    fn sync(&mut self, done: SyncCallback) {
        match &mut *self.1.held_syncs.lock() {
            Some(held) => held.push(done),
            None => self.0.sync(done),
        }
    }

    fn view(&self) -> io::Result<KvView> {
        self.0.view()
    }

    fn export(view: KvView, version: u32, to: &mut dyn Write) -> io::Result<()> {
        Inner::export(view, version, to)
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.0.import(version, from)
    }
}

/// Node 1 runs in this process and leads. Node 2 is a process.
async fn start(probe: &Arc<Probe>) -> (Cluster, NodeHandle, Client) {
    let mut cluster = Cluster::with_http("disk-counter", &["init"]);
    cluster.edit("every_bytes = 33554432", "every_bytes = 500");
    let node = Node::<Service>::builder(cluster.file(), NodeId(1))
        .allow_volatile_data()
        .database(probe.clone());
    let node = node.spawn().await.unwrap();
    cluster.start(2);
    cluster.transfer_leadership(1);
    let client = Client::new(cluster.client_config_via(1)).unwrap();
    (cluster, node, client)
}

async fn incr(client: &Client, name: &str) -> Result<u64, ClientError> {
    let command = Command::Incr { name: name.to_owned(), by: 1 };
    client.execute_as::<Service>(&command).await.map(Result::unwrap)
}

async fn get(client: Client, name: &str, level: ReadLevel) -> Result<Answer, ClientError> {
    Ok(client.query_as::<Service>(&Query::Get { name: name.to_owned() }, level).await?.answer)
}

async fn until(holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
}

#[tokio::test]
async fn slow_queries_delay_neither_commands_nor_other_queries() {
    let probe = Arc::new(Probe::default());
    let (_cluster, node, client) = start(&probe).await;
    let mut slow = Vec::new();
    for count in 1..=3 {
        slow.push(tokio::spawn(get(client.clone(), SLOW, ReadLevel::Linearizable)));
        until(|| probe.slow_queries.load(Ordering::Relaxed) >= count).await;
    }
    for (value, level) in (1..).zip([ReadLevel::Linearizable, ReadLevel::Lease, ReadLevel::Stale]) {
        assert_eq!(
            (incr(&client, "hits").await, incr(&client, SLOW).await),
            (Ok(value), Ok(value))
        );
        assert_eq!(get(client.clone(), "hits", level).await, Ok(Answer::Value(value)));
    }
    probe.releases_queries.store(true, Ordering::Relaxed);
    for query in slow {
        assert_eq!(query.await.unwrap(), Ok(Answer::Value(0)));
    }
    // A stop cancels the queries that still run.
    probe.releases_queries.store(false, Ordering::Relaxed);
    tokio::spawn(get(client, SLOW, ReadLevel::Stale));
    until(|| probe.slow_queries.load(Ordering::Relaxed) >= 4).await;
    node.stop().await;
}

#[tokio::test]
async fn a_query_is_refused_at_its_time_limit() {
    let (_cluster, node, client) =
        start(&Arc::new(Probe { has_short_limit: true, ..Probe::default() })).await;
    let answer = get(client, SLOW, ReadLevel::Linearizable).await;
    assert_matches!(&answer, Err(ClientError::RefusedByService(it)) if it.contains("time limit"));
    node.stop().await;
}

#[tokio::test]
async fn commands_do_not_wait_for_a_sync_but_a_trim_does() {
    let probe = Arc::new(Probe { held_syncs: Some(Vec::new()).into(), ..Probe::default() });
    let (cluster, node, client) = start(&probe).await;
    for value in 1..=60 {
        assert_eq!(incr(&client, "hits").await, Ok(value));
    }
    let snapshot = || cluster.node_status(1)["saved"].as_u64().unwrap();
    let (before, held) = (snapshot(), probe.held_syncs.lock().take().unwrap());
    assert!(held.len() > 2 && before <= 1, "{} syncs, a snapshot before {before}", held.len());
    held.into_iter().for_each(|done| done(Ok(())));
    until(|| snapshot() > 30).await;
    node.stop().await;
}

#[tokio::test]
async fn a_commit_without_room_admits_deletions_and_is_repeated() {
    let probe = Arc::new(Probe { wants_commits: true, ..Probe::default() });
    let (_cluster, node, client) = start(&probe).await;
    probe.lacks_room.store(true, Ordering::Relaxed);
    let refusal = async { while incr(&client, "hits").await != Err(Refused::NoSpace.into()) {} };
    tokio::time::timeout(TIMEOUT, refusal).await.unwrap();
    assert_eq!(incr(&client, DELETION).await, Ok(1));
    probe.lacks_room.store(false, Ordering::Relaxed);
    until(|| probe.uncommitted.load(Ordering::Relaxed) == 0).await;
    node.stop().await;
}

#[tokio::test]
async fn the_replay_at_a_start_commits_when_the_database_wants_it() {
    let probe = Arc::new(Probe { held_syncs: Some(Vec::new()).into(), ..Probe::default() });
    let (cluster, node, client) = start(&probe).await;
    for value in 1..=10 {
        assert_eq!(incr(&client, "hits").await, Ok(value));
    }
    probe.held_syncs.lock().replace(Vec::new());
    node.stop().await;
    std::fs::remove_dir_all(cluster.node_folder(1).join("data/database")).unwrap();
    let probe = Arc::new(Probe { wants_commits: true, ..Probe::default() });
    let node = Node::<Service>::builder(cluster.file(), NodeId(1))
        .allow_volatile_data()
        .database(probe.clone());
    let node = node.spawn().await.unwrap();
    assert_eq!(probe.most_uncommitted.load(Ordering::Relaxed), 1);
    node.stop().await;
}

#[tokio::test]
async fn an_error_of_a_database_names_its_slot_and_its_command() {
    let (_cluster, node, client) = start(&Arc::default()).await;
    tokio::spawn(async move { incr(&client, BROKEN).await });
    let text = node.failed().await.to_string();
    let parts = ["in slot ", "command 0 of client/", "(Incr)", "a bad sector"];
    assert!(parts.iter().all(|part| text.contains(part)) && !text.contains(BROKEN), "{text}");
    node.stop().await;
}
