//! Complete nodes that catch up under load, while their peers trim the log many times.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::OnDisk;
use paxos_actors::driver::NodeStep;
use paxos_core::internal::SnapshotMessage;
use paxos_core::{Membership, Message, NodeId, Slot};
use paxos_machines::{ClusterSpec, NoCheckers, VirtualCluster, node_address};
use paxos_test_stores::Command;
use paxos_test_stores::disk_counters::DiskCounters;
use paxos_virtual::{
    Cluster, CounterKind, PaddedAdd, PaddedSum, Printed, Setup, Trace, in_virtual_time,
};
use tokio::time::Instant;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LAGGING: NodeId = NodeId(3);

/// What the lagging node has done.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    first_chunks: u64,
    chunks: u64,
    restores: u64,
    applied: Slot,
    applied_by_peers: Slot,
}

/// Starts all nodes except the lagging one.
fn start(cluster: &mut VirtualCluster) -> impl Fn() -> Seen + use<> {
    let shared = Arc::<Mutex<Seen>>::default();
    let seen = shared.clone();
    cluster.set_listener(Arc::new(Mutex::new(move |_, node, step: &NodeStep<'_>| {
        let mut seen = shared.lock();
        match step {
            NodeStep::Applied { slot, .. } if node != LAGGING => seen.applied_by_peers = *slot,
            _ if node != LAGGING => {}
            NodeStep::Applied { slot, .. } => seen.applied = *slot,
            NodeStep::Restored { .. } => seen.restores += 1,
            NodeStep::Received {
                message: Message::Snapshot(SnapshotMessage::Chunk { offset, bytes, .. }),
                ..
            } if !bytes.is_empty() => {
                seen.chunks += 1;
                seen.first_chunks += u64::from(*offset == 0);
            }
            _ => {}
        }
    })));
    NODES[..2].iter().for_each(|node| cluster.start(*node).unwrap());
    move || *seen.lock()
}

async fn pass(cluster: &mut VirtualCluster, millis: u64) {
    assert_eq!(cluster.run_until(Instant::now() + Duration::from_millis(millis)).await, Ok(None));
}

async fn increment(cluster: &mut VirtualCluster, counter: u64) {
    let command = Command::Incr { name: format!("{counter:04000}"), by: 1 };
    let client = cluster.local_client(NODES[0]).unwrap();
    client.execute_as::<OnDisk<DiskCounters>>(&command).await.unwrap().unwrap();
    pass(cluster, 100).await;
}

async fn write_until(cluster: &mut VirtualCluster, is_done: impl Fn() -> bool) {
    for _ in 0..200 {
        increment(cluster, 0).await;
        if is_done() {
            return;
        }
    }
    panic!("the node does not catch up");
}

#[test]
fn d9_one_export_is_enough_despite_trims_and_restarts_during_its_copy() {
    in_virtual_time(async {
        let members = Membership::of_voters(NODES.map(|node| (node, node_address(node)))).unwrap();
        let mut spec = ClusterSpec::of::<OnDisk<DiskCounters>>(members);
        spec.file.snapshots.every_bytes = 20_000;
        spec.file.snapshots.fetch_bytes_per_second = 8000;
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, |_| NoCheckers).unwrap();
        let seen = start(&mut cluster);
        for counter in 0..16 {
            increment(&mut cluster, counter).await;
        }
        cluster.start(LAGGING).unwrap();
        write_until(&mut cluster, || seen().chunks >= 35).await;
        let findings = cluster.admin().unwrap().health().await.findings;
        let behind = findings.iter().find(|it| it.text.contains("it has copied")).unwrap();
        let progress = serde_json::to_value(behind.progress).unwrap();
        assert_eq!(progress["step"], "copy");
        assert!(progress["bytes_done"].as_u64().unwrap() < progress["bytes"].as_u64().unwrap());
        assert!(behind.text.contains(&format!("{} s left", progress["seconds_left"])), "{behind}");

        for node in NODES {
            cluster.stop(node).await;
            cluster.start(node).unwrap();
            pass(&mut cluster, 1000).await;
        }
        assert_eq!(seen().restores, 0);
        write_until(&mut cluster, || seen().applied >= seen().applied_by_peers).await;
        assert_eq!((seen().first_chunks, seen().restores), (1, 1));
    });
}

#[test]
fn an_older_export_stays_only_while_it_is_read() {
    in_virtual_time(async {
        let node = NODES[0];
        let members = Membership::of_voters([(node, node_address(node))]).unwrap();
        let spec = ClusterSpec::of::<OnDisk<DiskCounters>>(members);
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, |_| NoCheckers).unwrap();
        cluster.start(node).unwrap();
        let admin = cluster.admin().unwrap();
        let mut ends = Vec::new();
        for counter in 0..2 {
            increment(&mut cluster, counter).await;
            admin.take_snapshot(node).await.unwrap();
            pass(&mut cluster, 1000).await;
            ends.push(admin.snapshot_chunk(node, None, 0).await.unwrap().0.end);
        }
        for (millis, is_kept) in [(40_000, true), (40_000, true), (62_000, false)] {
            pass(&mut cluster, millis).await;
            assert_eq!(admin.snapshot_chunk(node, Some(ends[0]), 0).await.is_ok(), is_kept);
        }
        admin.snapshot_chunk(node, Some(ends[1]), 0).await.unwrap();
    });
}

#[test]
fn a_node_needs_no_snapshot_while_the_disks_have_the_log() {
    for (catch_up_bytes, restores) in [(1 << 20, 0), (100_000, 1)] {
        in_virtual_time(async {
            let mut setup = Setup::of_voters(3, Duration::from_millis(1)).unwrap();
            (setup.service, setup.snapshot_bytes) = (CounterKind::Padded, 20_000);
            setup.settings.catch_up_bytes = Some(catch_up_bytes);
            let mut cluster = Cluster::of(&setup, 1, Trace::new(Printed::Nothing)).unwrap();
            let seen = start(&mut cluster);
            let client = cluster.local_client(NODES[0]).unwrap();
            for _ in 0..30 {
                client.execute_as::<PaddedSum>(&PaddedAdd::new(1, 10_000)).await.unwrap();
            }
            cluster.start(LAGGING).unwrap();
            pass(&mut cluster, 3000).await;
            client.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap();
            pass(&mut cluster, 100).await;
            assert_eq!((seen().applied, seen().restores), (seen().applied_by_peers, restores));
        });
    }
}
