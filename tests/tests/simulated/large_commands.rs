//! Crashes under a load of large commands, in virtual time under the checkers. Only such a load
//! lets batches grow, and shares payloads with frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_core::{AcceptorMessage, Membership, Message, NodeId, Value};
use paxos_machines::{ClusterSpec, FaultKind, VirtualCluster, node_address};
use paxos_net::Client;
use paxos_virtual::{
    CounterKind, LinkProfile, PaddedAdd, PaddedSum, Printed, RunCheckers, Setup, Trace,
    in_virtual_time,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

const MS: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(60);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const COMMAND_BYTES: usize = 64 << 10;

/// A batch needs to grow for a second command.
const BATCH_BYTES: usize = 100 << 10;

/// The batches of large commands that followers have received.
#[derive(Clone, Copy, Debug, Default)]
struct ReceivedBatches {
    all: usize,
    grown: usize,
    shared: usize,
}

impl ReceivedBatches {
    fn add(&mut self, step: &NodeStep<'_>) {
        if let NodeStep::Received { message: Message::Acceptor(message), .. } = step
            && let AcceptorMessage::Accept { value: Value::Commands(batch), .. } = message
            && batch.bytes.len() >= COMMAND_BYTES
        {
            self.all += 1;
            self.grown += usize::from(batch.bytes.len() > BATCH_BYTES);
            // No role has the message yet, so only its frame can have the same memory.
            self.shared += usize::from(!batch.bytes.is_unique());
        }
    }
}

fn cluster(received: Arc<Mutex<ReceivedBatches>>) -> VirtualCluster {
    let members = Membership::of_voters(NODES.map(|node| (node, node_address(node)))).unwrap();
    let mut spec = ClusterSpec::of::<PaddedSum>(members);
    spec.file.log.segment_bytes = 1 << 20;
    spec.file.snapshots.every_bytes = 256 << 10;
    spec.file.gateway.batch_bytes = BATCH_BYTES;
    spec.file.gateway.batches_in_flight = 2;
    // A retained segment is not reused.
    spec.settings.catch_up_bytes = Some(0);
    let setup = Setup { service: CounterKind::Padded, ..Setup::of_voters(3, spec.sync).unwrap() };
    let (genesis, trace) = (spec.genesis.clone(), Trace::new(Printed::Nothing));
    let checkers = |clocks| RunCheckers::new(genesis, clocks, &setup);
    let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, checkers).unwrap();
    let listener = move |_: Duration, _: NodeId, step: &NodeStep<'_>| received.lock().add(step);
    cluster.set_listener(Arc::new(Mutex::new(listener)));
    cluster.set_links(LinkProfile::of(2 * MS));
    for node in NODES {
        cluster.set_client_link(node, 0, LinkProfile::of(2 * MS));
        cluster.start(node).unwrap();
    }
    cluster
}

/// Adds 1 until the run is over, and then once more. Returns the replies.
async fn keep_adding(client: Client, is_over: Arc<AtomicBool>) -> Vec<u64> {
    let command = PaddedAdd::new(1, COMMAND_BYTES as u64);
    let (mut sums, mut is_last) = (Vec::new(), false);
    while !is_last {
        is_last = is_over.load(Ordering::Relaxed);
        sums.push(client.execute_as::<PaddedSum>(&command).await.unwrap());
    }
    sums
}

/// Runs until the followers have received 40 further batches. Returns the leader.
async fn await_load(cluster: &mut VirtualCluster, received: &Mutex<ReceivedBatches>) -> NodeId {
    let (deadline, first) = (Instant::now() + TIMEOUT, received.lock().all);
    loop {
        assert!(Instant::now() < deadline, "the load makes no progress");
        cluster.run_until(Instant::now() + 5 * MS).await.unwrap();
        if let Some(leader) = cluster.leader().filter(|_| received.lock().all >= first + 40) {
            return leader.node;
        }
    }
}

#[test]
fn grown_batches_survive_crashes() {
    in_virtual_time(async {
        let (received, is_over) = (Arc::<Mutex<_>>::default(), Arc::<AtomicBool>::default());
        let mut cluster = cluster(received.clone());
        let client = cluster.client_with_timeout(0, None, TIMEOUT).unwrap();
        let load: JoinSet<_> =
            (0..10).map(|_| keep_adding(client.clone(), is_over.clone())).collect();

        let leader = await_load(&mut cluster, &received).await;
        cluster.crash(leader);
        cluster.start(leader).unwrap();

        // After a failed sync, the crash mixes old and new sectors.
        let leader = await_load(&mut cluster, &received).await;
        cluster.fail_next_sync(leader);
        let stopped = cluster.run_until(Instant::now() + TIMEOUT).await.unwrap();
        assert_eq!(stopped, Some((leader, FaultKind::SyncError)));
        cluster.start(leader).unwrap();

        await_load(&mut cluster, &received).await;
        NODES.into_iter().for_each(|node| cluster.crash(node));
        NODES.into_iter().for_each(|node| cluster.start(node).unwrap());

        is_over.store(true, Ordering::Relaxed);
        let mut sums = load.join_all().await.concat();
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=sums.len() as u64), "each command runs once");
        cluster.check().await.unwrap();
        NODES.into_iter().for_each(|node| cluster.crash(node));
        cluster.check_disks().unwrap();
        let received = *received.lock();
        assert!(received.grown > 0 && received.shared == received.all, "{received:?}");
    });
}
