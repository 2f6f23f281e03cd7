//! What the core keeps for the data of release 24bdc03.

use paxos_core::internal::{
    Batch, ClusterEntry, MigratedBatch, MigratedOperation, Replica, command_hash,
};
use paxos_core::migrated::StoredPart;
use paxos_core::{Ballot, SessionId, Slot, StateMachine, Time, Value};

use crate::sum::Sum;
use crate::support::genesis;

fn add(sequence: u64, by: u64) -> MigratedOperation {
    let stored = postcard::to_stdvec(&by).unwrap();
    let command = Sum::migrate(StoredPart::Command, &stored).map(Into::into);
    MigratedOperation::Run { session: SessionId(1), sequence, hash: command_hash(&stored), command }
}

#[test]
fn a_migrated_command_runs_once_and_only_while_its_session_is_open() {
    let close = MigratedOperation::Close { session: SessionId(1) };
    let operations =
        [MigratedOperation::Open, add(1, 5), add(1, 5), add(2, 20), close, add(3, 100)];
    let mut migrated = MigratedBatch::default();
    migrated.identities = vec!["client/ada".to_owned()];
    migrated.operations = operations.map(|operation| (0, operation)).into();
    let bytes = ClusterEntry::Migrated(migrated).encode();
    let batch = Value::Commands(Batch { stamp: Time(7), by: Ballot::ZERO, bytes });

    let mut replica = Replica::<Sum>::new(genesis());
    let applied = replica.apply(Slot::FIRST, &batch).unwrap();
    assert_eq!((replica.machine().0, replica.time()), (25, Time(7)));
    assert_eq!(applied.events.len(), 2);
}
