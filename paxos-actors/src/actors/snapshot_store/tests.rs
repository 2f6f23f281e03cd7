use std::sync::mpsc;

use actix::{Actor, Context, Handler};
use paxos_core::internal::{Batch, ClusterEntry, ClusterId, Record, Replica};
use paxos_core::{Ballot, FrameworkVersion, MemberRole, Membership, NodeId, StateMachine, Time};

use super::*;
use crate::actors::gateway::tests::sum::Sum;
use crate::actors::log::tests::router;
use crate::actors::state::memory::MemoryStore;
use crate::log::memory::MemoryDisk;
use crate::log::writer::open_log;
use crate::log::{DataIdentity, LogOptions, format};

/// Passes on the states that the apply actor would get.
struct Apply(mpsc::Sender<FetchedState>);

impl Actor for Apply {
    type Context = Context<Self>;
}

impl Handler<FetchedState> for Apply {
    type Result = ();

    fn handle(&mut self, state: FetchedState, _: &mut Context<Self>) {
        self.0.send(state).unwrap();
    }
}

/// A test reports the releases itself.
impl Handler<StoreJob> for Apply {
    type Result = ();

    fn handle(&mut self, _: StoreJob, _: &mut Context<Self>) {}
}

fn genesis() -> Configurations {
    let members = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    Configurations::genesis(members.with_service(Sum::NAME, 1))
}

/// A replica that has applied one batch of each of these leaders.
fn replica(rounds: &[u64]) -> Replica<Sum> {
    let mut replica = Replica::new(genesis());
    let mut bytes = ClusterEntry::Upgrade(FrameworkVersion::V3).encode();
    for round in rounds {
        let by = Ballot { round: *round, node: NodeId(1), incarnation: 1 };
        let bytes = std::mem::take(&mut bytes);
        let value = Value::Commands(Batch { stamp: Time(0), by, bytes });
        replica.apply(replica.next(), &value).unwrap();
    }
    replica
}

fn snapshots() -> Snapshots {
    Snapshots::open(Box::new(MemoryDisk::new().shared()), ClusterId(1), 1).unwrap()
}

fn fetch(store: &mut SnapshotStore, peer: &Replica<Sum>) {
    let mut sent = snapshots();
    sent.save(peer.next(), &peer.snapshot()).unwrap();
    let snapshot = sent.stored()[0].clone();
    let bytes = sent.read_chunk(&snapshot, 0, snapshot.bytes).unwrap().unwrap().into();
    store.run(SnapshotInput::Effect(Effect::WriteChunk { snapshot, offset: 0, bytes })).unwrap();
}

#[actix_rt::test]
async fn a_fetched_snapshot_is_stored_only_if_it_continues_the_history() {
    for (rounds, continues) in [([1, 1, 1, 2], true), ([1, 1, 2, 2], false)] {
        let router = router();
        let (sender, fetched) = mpsc::channel();
        let apply = Apply(sender).start();
        router.forks.on_restored(replica(&[1, 1, 1]).lineage(), None);
        let service = AnyService::of::<Sum>();
        let mut store = SnapshotStore::new(
            service,
            snapshots(),
            Arc::new(MemoryStore::new(router.clone(), 0)),
            genesis(),
            apply.recipient(),
            router.clone(),
        );
        fetch(&mut store, &replica(&rounds));
        assert_eq!(store.snapshots.lock().stored().len(), usize::from(continues));
        tokio::task::yield_now().await;
        assert_eq!(fetched.try_iter().count(), usize::from(continues));
        assert_eq!(router.forks.alarms().len(), usize::from(!continues));
    }
}

#[actix_rt::test]
async fn a_second_fetched_snapshot_is_decoded_only_after_the_first_state_is_released() {
    let router = router();
    let (sender, fetched) = mpsc::channel();
    let apply = Apply(sender).start();
    router.forks.on_restored(replica(&[1, 1, 1]).lineage(), None);
    let kind = MemoryStore::new(router.clone(), 0).with_threads(Some(apply.clone().recipient()));
    let mut store = SnapshotStore::new(
        AnyService::of::<Sum>(),
        snapshots(),
        Arc::new(kind),
        genesis(),
        apply.recipient(),
        router,
    );
    let ends = || fetched.try_iter().map(|state| state.0.next()).collect::<Vec<_>>();
    let first = replica(&[1, 1, 1, 2]);
    let second = replica(&[1, 1, 1, 2, 2]);
    fetch(&mut store, &first);
    fetch(&mut store, &second);
    tokio::task::yield_now().await;
    assert_eq!(ends(), [first.next()]);
    store.on_released().unwrap();
    tokio::task::yield_now().await;
    assert_eq!(ends(), [second.next()]);
}

/// A log with the chosen values of these slots.
fn log_with(slots: &[u64]) -> Option<EvictedLog> {
    let mut disk = MemoryDisk::new().shared();
    let cluster = ClusterId(1);
    let node = NodeId(1);
    let genesis = genesis().newest().1.clone();
    let identity = DataIdentity { cluster, node, genesis, role: MemberRole::Voter };
    format(&mut disk, &identity, FrameworkVersion::V3).unwrap();
    let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
    let (mut log, ..) = open_log(Box::new(disk), cluster, node, options, Some(1 << 20)).unwrap();
    for slot in slots {
        let value = Some(Value::Noop);
        log.append(&[Record::Chosen { slot: Slot(*slot), ballot: Ballot::ZERO, value }]).unwrap();
    }
    log.evicted_log()
}

#[actix_rt::test]
async fn a_snapshot_keeps_only_its_last_value_and_those_that_the_log_lacks() {
    let router = router();
    let store = SnapshotStore::new(
        AnyService::of::<Sum>(),
        snapshots(),
        Arc::new(MemoryStore::new(router.clone(), 0)),
        genesis(),
        Apply(mpsc::channel().0).start().recipient(),
        router,
    );
    let mut store = store.with_log(log_with(&[2, 3, 5, 6]));
    // Slot 1 is missing, so the replay fails, and its values remain for the next attempt.
    let values = (2..=6).map(|slot| (Slot(slot), Value::Noop)).collect();
    store.create(values, LiveState::Unused).unwrap();
    assert_eq!(store.unsaved, [(Slot(4), Value::Noop), (Slot(6), Value::Noop)]);
}
