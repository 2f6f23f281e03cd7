use std::sync::mpsc;

use actix::{Actor, Context, Handler};
use paxos_core::{
    Ballot, Batch, ClusterId, ExtendedEntry, FrameworkVersion, Membership, NodeId, Replica,
    StateMachine, Time,
};

use super::*;
use crate::actors::gateway::tests::sum::Sum;
use crate::actors::log::tests::router;
use crate::actors::state::memory::MemoryStore;
use crate::log::MemoryDisk;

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

fn genesis() -> Configurations {
    let members = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    Configurations::genesis(members.with_service(Sum::NAME, 1))
}

/// A replica that has applied one batch of each of these leaders.
fn replica(rounds: &[u64]) -> Replica<Sum> {
    let mut replica = Replica::new(genesis());
    let mut bytes = ExtendedEntry::Upgrade(FrameworkVersion::V3).encode();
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

#[actix_rt::test]
async fn a_fetched_snapshot_is_stored_only_if_it_continues_the_history() {
    for (rounds, continues) in [([1, 1, 1, 2], true), ([1, 1, 2, 2], false)] {
        let peer = replica(&rounds);
        let mut sent = snapshots();
        sent.save(peer.next(), &peer.snapshot()).unwrap();
        let snapshot = sent.stored()[0].clone();
        let bytes = sent.read_chunk(&snapshot, 0, snapshot.bytes).unwrap().unwrap().into();

        let router = router();
        let (sender, fetched) = mpsc::channel();
        let apply = Apply(sender).start();
        router.forks.on_restored(replica(&[1, 1, 1]).lineage(), None);
        let service = AnyService::newest_of::<Sum>();
        let mut store = SnapshotStore::new(
            service,
            snapshots(),
            Arc::new(MemoryStore::new(router.clone(), 0)),
            genesis(),
            apply.recipient(),
            router.clone(),
        );
        store
            .run(SnapshotInput::Effect(Effect::WriteChunk { snapshot, offset: 0, bytes }))
            .unwrap();
        assert_eq!(store.snapshots.lock().stored().len(), usize::from(continues));
        tokio::task::yield_now().await;
        assert_eq!(fetched.try_iter().count(), usize::from(continues));
        assert_eq!(router.alarms().len(), usize::from(!continues));
    }
}
