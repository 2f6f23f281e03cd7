//! A call that the service declares short, and that does not return.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::thread;

use paxos_actors::{Context, NodeHandle, NodeId, StateMachine};
use paxos_net::Symptom;
use serde::{Deserialize, Serialize};

use super::fixtures::Cluster;
use super::fixtures::web::answer;
use crate::support::until;

static BLOCKED: OnceLock<()> = OnceLock::new();
static UNBLOCKED: OnceLock<()> = OnceLock::new();

/// Its query blocks, but only on the thread of the roles of node 1.
#[derive(Default, Serialize, Deserialize)]
struct WronglyShort(u64);

impl StateMachine for WronglyShort {
    const NAME: &'static str = "short";
    const HAS_SHORT_CALLS: bool = true;
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, value: u64) {
        self.0 = value;
    }

    fn query(&self, (): ()) -> u64 {
        if thread::current().name() == Some("node-1") {
            BLOCKED.set(()).ok();
            UNBLOCKED.wait();
        }
        self.0
    }
}

/// Starts node 1, and blocks it as the leader of a healthy cluster.
async fn blocked_leader(cluster: &Cluster) -> NodeHandle {
    // A busy machine can pause the short calls. A restart ends that pause.
    for _ in 0..5 {
        let builder = cluster.builder::<WronglyShort>(1);
        let node = builder.http(SocketAddr::from(([127, 0, 0, 1], 0))).spawn().await.unwrap();
        cluster.transfer_leadership(1).await;
        await_health(cluster, &node).await;
        for _ in 0..50 {
            tokio::select! {
                () = until("the query blocks", async || BLOCKED.get().is_some()) => return node,
                _ = cluster.read::<WronglyShort>(1, ()) => {}
            }
        }
        node.stop().await;
    }
    panic!("no query has run on the thread of the roles");
}

async fn await_health(cluster: &Cluster, node: &NodeHandle) {
    answer(200, node.http_address().unwrap(), "GET /readyz", "").await;
    until("the cluster is healthy", async || cluster.admin.health().await.is_healthy()).await;
}

#[actix_rt::test]
async fn a_short_call_that_hangs_fails_the_probes_and_the_check_of_the_status() {
    let mut cluster = Cluster::init::<WronglyShort>(3);
    for node in [2, 3] {
        cluster.start::<WronglyShort>(node).await.unwrap();
    }
    let node = blocked_leader(&cluster).await;

    let probe = |request| answer(503, node.http_address().unwrap(), request, "");
    let (health, ..) =
        tokio::join!(cluster.admin.health(), probe("GET /readyz"), probe("GET /livez"));
    let is_down =
        health.findings.iter().any(|it| it.node == Some(NodeId(1)) && it.symptom == Symptom::Down);
    assert!(is_down && !health.is_healthy(), "{:?}", health.findings);
    cluster.run::<WronglyShort>(2, 7).await;

    UNBLOCKED.set(()).unwrap();
    await_health(&cluster, &node).await;
    assert_eq!(cluster.read::<WronglyShort>(1, ()).await, 7);
    node.stop().await;
    cluster.stop_all().await;
}
