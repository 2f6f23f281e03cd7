//! A slow query must not disturb the cluster: state machines run separately from consensus and the
//! network.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use paxos_actors::{Context, NodeId, StateMachine};
use paxos_core::{Ballot, ReadLevel};
use paxos_net::Client;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::support::Cluster;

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
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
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
    // A busy machine alone must not cause an election.
    let suspect_after = Duration::from_secs(1);
    let mut cluster =
        Cluster::init_with::<Sum>(3, |it| it.preset.election.suspect_after = suspect_after);
    cluster.start_all::<Sum>().await;
    for node in 1..=3 {
        cluster.propose::<Sum>(node, 1).await;
    }

    let before = ballots(&cluster.admin).await;
    let leader = before[0].unwrap().node.0;
    let (follower, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    for (run, blocked) in (1..).zip([follower, leader]) {
        let meanwhile = async {
            STARTED.notified().await;
            let since = Instant::now();
            while since.elapsed() < suspect_after * 2 {
                if blocked == follower {
                    cluster.propose::<Sum>(leader, 1).await;
                    cluster.propose::<Sum>(other, 1).await;
                }
                assert_eq!(ballots(&cluster.admin).await, before, "node {blocked} is blocked");
                // The loop checks that nothing changes, so there is no condition to wait for.
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            release();
        };
        let client = cluster.embedded(blocked);
        let query = client.query_as::<Sum>(&Query::Blocking, ReadLevel::Linearizable);
        let (read, ()) = tokio::join!(query, meanwhile);
        assert!(read.unwrap().answer >= Some(3));
        assert_eq!(RUNS.load(Ordering::Relaxed), run, "the query must run only once");
    }
    let sum = async |node| cluster.query::<Sum>(node, Query::Sum).await;
    assert_eq!(sum(1).await, sum(2).await);
    cluster.stop_all().await;
}
