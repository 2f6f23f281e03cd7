//! How a replica leaves out a dropped command, and answers its repeats.

use paxos_core::internal::{
    Applied, ClusterEntry, Commands, Entry, Operation, Origin, Outcome, Replica, marks,
    snapshot_for_new_cluster,
};
use paxos_core::{FrameworkVersion, IdempotencyKey, NodeId, SessionId, Slot, Value};

use super::{place, second, verdict};
use crate::sum::Sum;
use crate::support::genesis;
use crate::values::{batch, batch_of};

const ADA: &str = "client/ada";
const FAILING: u8 = 13;

/// A replica before slot 3, with session 1.
fn replica() -> Replica<Sum> {
    let mut replica = Replica::new(genesis());
    apply(&mut replica, &batch(0, ClusterEntry::Upgrade(FrameworkVersion::V4).encode()));
    apply(&mut replica, &batch_of(0, ADA, Operation::Open));
    replica
}

fn after_drop_of(operation: Operation) -> Replica<Sum> {
    let mut replica = replica();
    replica.plan_drops([place(3, 0)]);
    assert_eq!(call(&mut replica, 0, ADA, operation), None);
    replica
}

fn apply(replica: &mut Replica<Sum>, value: &Value) -> Applied {
    replica.apply(replica.next(), value).unwrap()
}

fn apply_verdict(replica: &mut Replica<Sum>, seconds: u64) {
    let entry = ClusterEntry::Drops(verdict(3, 0, Some(0)));
    apply(replica, &batch(second(seconds).0, entry.encode()));
}

fn call(
    replica: &mut Replica<Sum>,
    seconds: u64,
    caller: &str,
    operation: Operation,
) -> Option<u64> {
    sum_in(&apply(replica, &batch_of(second(seconds).0, caller, operation)).outcomes[0])
}

/// `None` if the command was dropped.
fn sum_in(outcome: &Outcome) -> Option<u64> {
    let Outcome::Replied(reply) = outcome else { panic!("{outcome:?}") };
    (!marks::is_dropped(reply)).then(|| postcard::from_bytes(reply).unwrap())
}

fn in_session(sequence: u64, amount: u8) -> Operation {
    Operation::Run { session: SessionId(1), sequence, command: vec![amount].into() }
}

fn with_key(key: &str, amount: u8) -> Operation {
    Operation::RunOnce { key: IdempotencyKey::new(key, &[amount]), command: vec![amount].into() }
}

fn together(operations: [Operation; 3]) -> Value {
    let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
    let entries = operations.map(|operation| Entry { identity: 0, operation }).into();
    batch(0, Commands { origin, identities: vec![ADA.to_owned()], entries }.encode())
}

#[test]
fn a_dropped_command_has_no_effect_and_the_rest_of_its_batch_runs() {
    let mut replica = replica();
    replica.plan_drops([place(3, 1)]);
    let value = together([in_session(1, 1), in_session(2, FAILING), in_session(3, 2)]);
    let applied = apply(&mut replica, &value);
    assert_eq!(Vec::from_iter(applied.outcomes.iter().map(sum_in)), [Some(1), None, Some(3)]);
    assert_eq!(applied.events.len(), 2);
    assert_eq!(replica.drop_history().places(), [place(3, 1)]);
    assert_eq!(replica.drop_history().recent()[0].identity, ADA);
}

#[test]
fn a_watch_names_each_command_only_while_it_runs() {
    let value = together([in_session(1, 1), Operation::Open, with_key("a", 2)]);
    let mut calls = Vec::new();
    replica().apply_watched(Slot(3), &value, &mut |sum, index| calls.push((index, sum.0))).unwrap();
    calls.dedup();
    assert_eq!(calls, [(Some(0), 0), (None, 1), (Some(2), 1), (None, 3)]);
}

#[test]
fn sessions_and_keys_keep_the_error_beyond_the_minute() {
    for operation in [in_session(1, FAILING), with_key("a", FAILING)] {
        let mut replica = after_drop_of(operation.clone());
        apply_verdict(&mut replica, 0);
        assert_eq!(call(&mut replica, 61, ADA, operation), None);
        assert_eq!(call(&mut replica, 61, ADA, with_key("b", FAILING)), Some(13));
    }
}

#[test]
fn the_same_command_is_refused_until_a_minute_after_its_first_verdict() {
    let mut replica = after_drop_of(in_session(1, FAILING));
    assert_eq!(call(&mut replica, 100, ADA, with_key("a", FAILING)), None);
    apply_verdict(&mut replica, 200);
    apply_verdict(&mut replica, 230);
    assert_eq!(call(&mut replica, 259, ADA, in_session(2, FAILING)), None);
    assert_eq!(call(&mut replica, 260, ADA, in_session(3, FAILING)), Some(13));
    assert_eq!(replica.drop_history().places(), [place(3, 0)]);
}

#[test]
fn other_commands_and_other_callers_are_not_refused() {
    let mut replica = after_drop_of(in_session(1, FAILING));
    assert_eq!(call(&mut replica, 0, ADA, in_session(2, 1)), Some(1));
    assert_eq!(call(&mut replica, 0, "client/bob", with_key("a", FAILING)), Some(14));
}

#[test]
fn a_snapshot_keeps_the_drops_and_the_end_of_the_refusal() {
    let mut replica = after_drop_of(in_session(1, FAILING));
    apply_verdict(&mut replica, 10);
    let mut restored = Replica::<Sum>::restore(&replica.snapshot()).unwrap();
    assert_eq!(restored.drop_history(), replica.drop_history());
    assert_eq!(restored.snapshot(), replica.snapshot());
    assert_eq!(call(&mut restored, 69, ADA, in_session(2, FAILING)), None);
    assert_eq!(call(&mut restored, 70, ADA, in_session(3, FAILING)), Some(13));
}

#[test]
fn a_restored_cluster_does_not_wait_for_a_verdict_of_the_old_one() {
    let mut begun = after_drop_of(with_key("a", FAILING));
    let (_, converted) = snapshot_for_new_cluster(&begun.snapshot(), genesis()).unwrap();
    begun.begin_cluster(genesis(), 1000);
    for mut replica in [begun, Replica::restore(&converted).unwrap()] {
        assert_eq!(call(&mut replica, 0, ADA, with_key("a", FAILING)), None);
        assert_eq!(call(&mut replica, 0, ADA, with_key("b", FAILING)), Some(13));
    }
}

#[test]
fn all_drops_keep_their_place_and_the_last_64_their_record() {
    let mut replica = replica();
    replica.plan_drops((3..73).map(|slot| place(slot, 0)));
    for amount in 1..=70 {
        assert_eq!(call(&mut replica, 0, ADA, in_session(amount.into(), amount)), None);
    }
    let history = replica.drop_history();
    assert_eq!((history.places().len(), history.recent().len()), (70, 64));
    assert_eq!(history.recent()[0].place, place(9, 0));
}
