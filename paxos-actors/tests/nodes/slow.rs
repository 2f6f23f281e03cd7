//! A slow query must not disturb the cluster: state machines run separately from consensus and the
//! network.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use crate::support::addresses;
use paxos_actors::{
    ClusterFile, Context, InitOptions, Node, NodeConfig, NodeId, Preset, StateMachine, init,
};
use paxos_core::{Ballot, ReadLevel};
use paxos_net::{Client, ClientConfig, ClientError, Credentials};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// A sum with a query that blocks until the test releases it.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Sum(u64);

#[derive(Debug, Serialize, Deserialize)]
enum Query {
    Sum,
    Blocking,
}

/// A blocking query fails after this time, so that the test cannot hang.
const LIMIT: Duration = Duration::from_secs(30);

static STARTED: Notify = Notify::const_new();
static RUNS: AtomicU64 = AtomicU64::new(0);
static RELEASED: Mutex<bool> = Mutex::new(false);
static CHANGED: Condvar = Condvar::new();

impl StateMachine for Sum {
    const NAME: &'static str = "sum";
    type Command = u64;
    type Reply = u64;
    type Query = Query;
    type Answer = Option<u64>;

    fn apply(&mut self, _: &mut Context<'_>, by: u64) -> u64 {
        self.0 += by;
        self.0
    }

    fn query(&self, query: Query) -> Option<u64> {
        if matches!(query, Query::Blocking) {
            RUNS.fetch_add(1, Ordering::Relaxed);
            STARTED.notify_one();
            let released = RELEASED.lock().unwrap();
            let waits = |released: &mut bool| !*released;
            let (mut released, waited) =
                CHANGED.wait_timeout_while(released, LIMIT, waits).unwrap();
            *released = false;
            if waited.timed_out() {
                return None;
            }
        }
        Some(self.0)
    }
}

fn release() {
    *RELEASED.lock().unwrap() = true;
    CHANGED.notify_all();
}

async fn start(folder: &Path, node: u64) -> Node<Sum> {
    let file = folder.join("cluster.toml");
    Node::start(NodeConfig::load(&file, NodeId(node), None).unwrap()).await.unwrap()
}

async fn add_one(node: &Node<Sum>) {
    while let Err(error) = node.client().execute_as::<Sum>(&1).await {
        assert!(error.certainly_not_applied(), "{error}");
    }
}

async fn query(node: &Node<Sum>, query: Query) -> Result<Option<u64>, ClientError> {
    Ok(node.client().query_as::<Sum>(&query, ReadLevel::Linearizable).await?.answer)
}

/// The ballot that each node follows.
async fn ballots(client: &Client) -> Vec<Option<Ballot>> {
    let mut ballots = Vec::new();
    for node in 1..=3 {
        ballots.push(client.status(NodeId(node)).await.unwrap().status.leader);
    }
    ballots
}

#[actix_rt::test]
async fn b29_a_query_that_blocks_delays_neither_leadership_nor_other_nodes() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    // A busy machine alone must not cause an election.
    let mut preset = Preset::default();
    preset.election.suspect_after = Duration::from_secs(1);
    init::<Sum>(&InitOptions { preset, ..InitOptions::new(&folder, addresses(3)) }).unwrap();
    let nodes = [start(&folder, 1).await, start(&folder, 2).await, start(&folder, 3).await];
    let cluster = ClusterFile::load(&folder.join("cluster.toml")).unwrap();
    let blocked_for = cluster.election.suspect_after * 2;
    let credentials = Credentials::load(&folder.join("client")).unwrap();
    let config = ClientConfig { timeout: LIMIT, ..cluster.client(credentials) };
    let client = Client::new(config).unwrap();
    for node in &nodes {
        add_one(node).await;
    }

    let before = ballots(&client).await;
    let leader = before[0].unwrap().node.0 as usize - 1;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    for (run, blocked) in (1..).zip([follower, leader]) {
        let meanwhile = async {
            STARTED.notified().await;
            let since = Instant::now();
            while since.elapsed() < blocked_for {
                if blocked == follower {
                    add_one(&nodes[leader]).await;
                    add_one(&nodes[other]).await;
                }
                assert_eq!(ballots(&client).await, before, "node {} is blocked", blocked + 1);
            }
            release();
        };
        let (answer, ()) = tokio::join!(query(&nodes[blocked], Query::Blocking), meanwhile);
        assert!(matches!(answer, Ok(Some(3..))), "{answer:?}");
        assert_eq!(RUNS.load(Ordering::Relaxed), run, "the query must run only once");
    }
    let sums = [query(&nodes[0], Query::Sum).await, query(&nodes[1], Query::Sum).await];
    assert_eq!(sums[0], sums[1]);
    client.close().await;
    for node in nodes {
        node.stop().await;
    }
}
