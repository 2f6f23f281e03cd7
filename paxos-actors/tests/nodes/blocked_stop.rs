//! A node that cannot stop logs what it waits for.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};

use paxos_actors::{Context, Encoding, NodeId, StateMachine};
use serde::{Deserialize, Serialize, Serializer};

use crate::support::{Cluster, until};

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());
static WAITING_CALLS: AtomicUsize = AtomicUsize::new(0);
static RELEASED: OnceLock<()> = OnceLock::new();

struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The command `true` does not return. After `false`, no snapshot does.
#[derive(Default, Serialize, Deserialize)]
struct Blocking {
    #[serde(serialize_with = "block_in_a_snapshot")]
    blocks_snapshots: bool,
}

impl StateMachine for Blocking {
    const NAME: &'static str = "blocking";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = bool;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, blocks_now: bool) {
        self.blocks_snapshots = !blocks_now;
        if blocks_now {
            block();
        }
    }

    fn query(&self, (): ()) {}
}

fn block_in_a_snapshot<S: Serializer>(blocks: &bool, to: S) -> Result<S::Ok, S::Error> {
    if *blocks && std::thread::current().name() == Some("snapshots") {
        block();
    }
    to.serialize_bool(*blocks)
}

fn block() {
    WAITING_CALLS.fetch_add(1, Ordering::Relaxed);
    RELEASED.wait();
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_names_a_command_or_a_snapshot_that_does_not_return() {
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    log.with_writer(|| LogWriter).init();
    let clusters = [Cluster::init::<Blocking>(1), Cluster::init::<Blocking>(1)];
    let in_command = clusters[0].builder::<Blocking>(1).spawn_typed().await.unwrap();
    let in_snapshot = clusters[1].builder::<Blocking>(1).spawn_typed().await.unwrap();
    let client = in_command.client();
    tokio::spawn(async move {
        while client.execute(&true).await.is_err_and(|error| error.may_be_temporary()) {}
    });
    until("the command runs", async || in_snapshot.client().execute(&false).await.is_ok()).await;
    clusters[1].admin.take_snapshot(NodeId(1)).await.unwrap();
    until("both calls wait", async || WAITING_CALLS.load(Ordering::Relaxed) == 2).await;

    let stops =
        [in_command, in_snapshot].map(|node| tokio::spawn(async move { node.stop().await }));
    for text in ["cannot stop until command 0 of slot ", "cannot stop until its snapshot"] {
        until(text, async || String::from_utf8_lossy(&LOG.lock().unwrap()).contains(text)).await;
    }
    RELEASED.set(()).unwrap();
    for stop in stops {
        stop.await.unwrap();
    }
}
