use std::assert_matches;

use super::snapshot::snapshot_for_new_cluster;
use super::*;
use crate::RestoreError;
use crate::base::ids::IdempotencyKey;
use crate::base::ids::NodeId;
use crate::cluster::membership::{ChangeError, MemberRole, Membership};
use crate::legacy::keyed_replies::KEY_LIFETIME;
use crate::protocol::announcement::Announcement;
use crate::protocol::entry::ClusterEntry;
use crate::service::batch::{Entry, Operation};

fn new() -> Replica<Sum> {
    Replica::new(genesis())
}

fn genesis() -> Configurations {
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    Configurations::genesis(Membership::of_voters(voters).unwrap())
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    const NAME: &'static str = "sum";
    const ENCODING: crate::Encoding = crate::Encoding::Compact;
    type Command = u64;
    type Reply = u64;
    type Query = u64;
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, by: u64) -> u64 {
        self.0 += by;
        self.0
    }

    fn query(&self, more: u64) -> u64 {
        self.0 + more
    }
}

fn encode<T: Serialize>(value: &T) -> Bytes {
    crate::service::batch::encode(value).into()
}

fn batch(number: u64, operations: Vec<Operation>) -> Value {
    let entries =
        operations.into_iter().map(|operation| Entry { identity: 0, operation }).collect();
    let origin = Origin { node: NodeId(1), incarnation: 1, number };
    let commands = Commands { origin, identities: vec!["client/ada".to_owned()], entries };
    let stamp = Time(number);
    Value::Commands(Batch { stamp, by: Ballot::ZERO, bytes: commands.encode() })
}

fn add(sequence: u64, by: u64) -> Operation {
    Operation::Run { session: SessionId(1), sequence, command: encode(&by) }
}

#[derive(Default, Serialize, Deserialize)]
struct Zeros;

impl StateMachine for Zeros {
    const NAME: &'static str = "zeros";
    const ENCODING: crate::Encoding = crate::Encoding::Compact;
    type Command = u64;
    type Reply = Bytes;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, size: u64) -> Bytes {
        vec![0; size as usize].into()
    }

    fn query(&self, (): ()) {}
}

#[test]
fn an_oversized_reply_is_stored_only_before_the_switch() {
    let failure = oversized_reply(RESULT_MAX + 1, RESULT_MAX);
    for (framework, size, stored) in [
        (FrameworkVersion::V2, RESULT_MAX + 1, RESULT_MAX + 1),
        (FrameworkVersion::V3, RESULT_MAX, RESULT_MAX),
        (FrameworkVersion::V3, RESULT_MAX + 1, failure.len()),
    ] {
        let mut replica = Replica::<Zeros> { framework, ..Replica::new(genesis()) };
        // The length takes 4 bytes.
        let command = add(1, size as u64 - 4);
        let twice = batch(1, vec![Operation::Open, command.clone(), command]);
        for outcome in &replica.apply(Slot(1), &twice).unwrap().outcomes[1..] {
            assert_matches!(outcome, Outcome::Replied(reply) if reply.len() == stored);
        }
    }
}

#[test]
fn a_command_in_two_slots_runs_once_and_is_answered_twice() {
    let mut replica = new();
    replica.apply(Slot(1), &batch(1, vec![Operation::Open, add(1, 5)])).unwrap();
    let again = replica.apply(Slot(2), &batch(2, vec![add(1, 5), add(2, 1)])).unwrap();
    assert_eq!(again.outcomes, [Outcome::Replied(encode(&5u64)), Outcome::Replied(encode(&6u64))]);
    assert_eq!(replica.machine(), &Sum(6));
}

#[test]
fn d5_a_snapshot_contains_sessions_and_replicated_time() {
    let mut replica = new();
    replica.apply(Slot(1), &batch(9, vec![Operation::Open, add(1, 5)])).unwrap();
    let mut restored = Replica::<Sum>::restore(&replica.snapshot()).unwrap();
    assert_eq!(restored.time(), Time(9));
    let again = restored.apply(Slot(2), &batch(2, vec![add(1, 5)])).unwrap();
    assert_eq!(again.outcomes, [Outcome::Replied(encode(&5u64))]);
    assert_eq!(restored.machine(), &Sum(5));
}

#[test]
fn a_command_with_a_key_runs_once_across_a_snapshot_until_the_key_expires() {
    let add_once = |at: u64| {
        let key = IdempotencyKey::new("k1", b"add 5");
        batch(at, vec![Operation::RunOnce { key, command: encode(&5u64) }])
    };
    let mut replica = new();
    replica.apply(Slot(1), &add_once(1)).unwrap();
    let mut restored = Replica::<Sum>::restore(&replica.snapshot()).unwrap();
    let expiry = Time(1).after(KEY_LIFETIME).0;
    let again = restored.apply(Slot(2), &add_once(expiry - 1)).unwrap();
    assert_eq!(again.outcomes, [Outcome::Replied(encode(&5u64))]);
    restored.apply(Slot(3), &add_once(expiry)).unwrap();
    assert_eq!(restored.machine(), &Sum(10));
}

#[test]
fn keys_from_before_and_after_the_switch_run_once_for_the_lifetime_that_is_set() {
    let entry = |at, entry: ClusterEntry| {
        Value::Commands(Batch { stamp: Time(at), by: Ballot::ZERO, bytes: entry.encode() })
    };
    let add_once = |at, keys: &[&str]| {
        let key = |key: &&str| IdempotencyKey::new(key, b"add 1");
        let operation = |name| Operation::RunOnce { key: key(name), command: encode(&1u64) };
        batch(at, keys.iter().map(operation).collect())
    };
    let lifetime = 2 * KEY_LIFETIME;
    let change =
        crate::protocol::key_limits::KeyLimitsChange { lifetime: Some(lifetime), bytes: None };
    let mut replica = new();
    for (value, sum) in [
        (add_once(1, &["old"]), 1),
        (entry(2, ClusterEntry::Upgrade(FrameworkVersion::V2)), 1),
        (add_once(3, &["old", "new"]), 2),
        (entry(4, ClusterEntry::KeyLimits(change)), 2),
        (add_once(5, &["old", "new"]), 2),
        (add_once(Time(0).after(lifetime).0, &["old"]), 2),
        (add_once(Time(2).after(lifetime).0, &["new"]), 2),
        (add_once(Time(3).after(lifetime).0, &["new"]), 3),
    ] {
        replica.apply(replica.next(), &value).unwrap();
        replica = Replica::restore(&replica.snapshot()).unwrap();
        assert_eq!(replica.machine(), &Sum(sum));
    }
}

fn without_three(base: Slot, number: u64) -> Value {
    let membership = genesis().newest().1.without(NodeId(3)).unwrap();
    let origin = Origin { node: NodeId(1), incarnation: 1, number };
    let by = "admin/ada".to_owned();
    Value::Reconfigure(Box::new(Reconfigure { base, membership, origin, by }))
}

#[test]
fn d6_a_snapshot_contains_memberships_that_are_not_in_effect_yet() {
    let mut replica = new();
    let applied = replica.apply(Slot(1), &without_three(Slot(1), 7)).unwrap();
    let governs = Slot(1 + Membership::ALPHA);
    assert_eq!(applied.outcomes, [Outcome::Reconfigured(governs)]);
    assert_eq!(applied.origin.map(|origin| origin.number), Some(7));
    let mut restored = Replica::<Sum>::restore(&replica.snapshot()).unwrap();
    assert_eq!(restored.configurations(), replica.configurations());
    assert_eq!(restored.configurations().newest().0, governs);
    let twice = Replica::<Sum>::restore(&restored.snapshot()).unwrap();
    assert_eq!(twice.restored(), replica.restored());
    let rejected = Rejection::MembershipChange(ChangeError::InProgress { newest: governs });
    let again = restored.apply(Slot(2), &without_three(Slot(1), 8)).unwrap();
    assert_eq!(again.outcomes, [Outcome::Rejected(rejected)]);
}

#[test]
fn clus10_a_snapshot_starts_another_cluster_with_a_new_membership() {
    let mut replica = new();
    replica.apply(Slot(1), &batch(9, vec![Operation::Open, add(1, 5)])).unwrap();
    let alone = Membership::of_voters([(NodeId(1), "m1:1".to_owned())]).unwrap();
    let other = Configurations::genesis(alone);
    let (next, bytes) = snapshot_for_new_cluster(&replica.snapshot(), other.clone()).unwrap();
    assert_eq!(next, Slot(2));
    let mut again = Replica::<Sum>::restore(&bytes).unwrap();
    assert_eq!((again.configurations(), again.time()), (&other, Time(9)));
    let repeated = again.apply(Slot(2), &batch(2, vec![add(1, 5)])).unwrap();
    assert_eq!(repeated.outcomes, [Outcome::Replied(encode(&5u64))]);
    assert_eq!(again.machine(), &Sum(5));
    assert!(snapshot_for_new_cluster(b"invalid", other).is_err());
}

#[test]
fn a_replica_stops_before_a_slot_that_it_cannot_decode() {
    let mut replica = new();
    replica.apply(Slot(1), &batch(1, vec![Operation::Open, add(1, 5)])).unwrap();
    let before = replica.snapshot();
    let run = |bytes: &[u8]| {
        let command = Bytes::copy_from_slice(bytes);
        batch(9, vec![add(2, 1), Operation::Run { session: SessionId(1), sequence: 3, command }])
    };
    let stamp = Time(9);
    let by = Ballot::ZERO;
    let garbage = Value::Commands(Batch { stamp, by, bytes: Bytes::from_static(b"\xff\xff") });
    for value in [garbage, run(b""), run(b"\x05\x01")] {
        let stopped = replica.apply(Slot(2), &value);
        assert_eq!(stopped, Err(Undecodable { slot: Slot(2) }), "{value:?}");
        assert_eq!(replica.snapshot(), before, "{value:?} was partly applied");
    }
    replica.apply(Slot(2), &run(b"\x05")).unwrap();
    assert_eq!(replica.machine(), &Sum(11));
    let empty = Value::Commands(Batch { stamp: Time(12), by, bytes: Bytes::new() });
    assert_eq!(replica.apply(Slot(3), &empty), Ok(Applied::default()));
    assert_eq!(replica.time(), Time(12));
}

#[test]
fn an_old_program_stops_before_the_last_slot_of_its_version() {
    for alpha in [1, 3] {
        let genesis = genesis().newest().1.clone().with_alpha(alpha).unwrap();
        let mut replica = Replica::<Sum>::new(Configurations::genesis(genesis.clone()));
        let origin = Origin { node: NodeId(1), incarnation: 1, number: 0 };
        let membership = Membership { service_version: Sum::VERSION + 1, ..genesis };
        let by = Reconfigure::BY_CLUSTER.to_owned();
        let change = Reconfigure { base: Slot::FIRST, membership, origin, by };
        let change = Value::Reconfigure(Box::new(change));
        for slot in 1..alpha {
            let value = if slot == 1 { &change } else { &Value::Noop };
            replica.apply(Slot(slot), value).unwrap();
        }
        let last = if alpha == 1 { change } else { Value::Noop };
        let before = replica.snapshot();
        assert_eq!(replica.apply(Slot(alpha), &last), Err(Undecodable { slot: Slot(alpha) }));
        assert_eq!(replica.snapshot(), before);
    }
}

#[test]
#[should_panic(expected = "in order and without gaps")]
fn applying_a_slot_out_of_order_panics() {
    new().apply(Slot(2), &Value::Noop).unwrap();
}

#[test]
fn a_query_reads_the_state_and_an_invalid_one_is_rejected() {
    let mut replica = new();
    replica.apply(Slot(1), &batch(1, vec![Operation::Open, add(1, 5)])).unwrap();
    assert_eq!(replica.query(&encode(&3u64)), Ok(encode(&8u64)));
    for bytes in [&b""[..], b"\x03\x01"] {
        assert_eq!(replica.query(bytes), Err(Rejection::NotACommand));
    }
}

/// A replica that has applied this many slots, and the values of these slots.
fn applied(slots: u64) -> (Replica<Sum>, Vec<(Slot, Value)>) {
    let mut replica = new();
    let values: Vec<_> = (1..=slots)
        .map(|slot| (Slot(slot), batch(slot, vec![Operation::Open, add(slot, slot)])))
        .collect();
    values.iter().for_each(|(slot, value)| drop(replica.apply(*slot, value).unwrap()));
    (replica, values)
}

fn next_snapshot(
    previous: Option<&[u8]>,
    values: &[(Slot, Value)],
) -> Result<(Slot, Bytes), RestoreError> {
    let mut replica = Replica::<Sum>::from_snapshot(previous, genesis())?;
    replica.apply_missing(values)?;
    Ok((replica.next(), replica.snapshot()))
}

#[test]
fn a_snapshot_made_from_the_previous_one_equals_that_of_the_state() {
    let (replica, values) = applied(4);
    assert_eq!((replica.next(), replica.machine()), (Slot(5), &Sum(10)));
    let first = next_snapshot(None, &values[..2]).unwrap();
    assert_eq!(first, (Slot(3), applied(2).0.snapshot()));
    let whole = (Slot(5), replica.snapshot());
    assert_eq!(next_snapshot(Some(&first.1), &values[2..]).unwrap(), whole);
    let again = next_snapshot(Some(&first.1), &values).unwrap();
    assert_eq!(again, whole, "values that it contains are skipped");
}

#[test]
fn a_snapshot_needs_a_valid_previous_one_and_every_value_after_it() {
    let (_, values) = applied(4);
    let (_, first) = next_snapshot(None, &values[..1]).unwrap();
    assert!(next_snapshot(Some(&first), &values[2..]).is_err(), "a slot is missing");
    assert!(next_snapshot(Some(b"invalid"), &values[1..]).is_err());
}

proptest::proptest! {
    #[test]
    fn a_cursor_has_the_date_and_the_hash_of_a_replica(steps: Vec<(u8, u8, u16)>) {
        let genesis = genesis().newest().1.clone().with_alpha(2).unwrap();
        let mut replica = Replica::<Sum>::new(Configurations::genesis(genesis));
        let mut cursor = LogCursor::after_snapshot(&replica.snapshot()).unwrap();
        for (kind, round, time) in steps {
            let date = Duration::from_micros(time.into());
            let bytes = match kind % 8 {
                0 => ClusterEntry::Announce(Announcement { date, types: None }).encode(),
                1 => ClusterEntry::Upgrade(FrameworkVersion::V3).encode(),
                _ => Bytes::new(),
            };
            let by = Ballot { round: (round % 3).into(), ..Ballot::ZERO };
            let batch = Value::Commands(Batch { stamp: Time(time.into()), by, bytes });
            let (base, newest) = replica.configurations().newest().clone();
            let change = |membership, by| {
                let origin = Origin { node: NodeId(1), incarnation: 1, number: 0 };
                Value::Reconfigure(Box::new(Reconfigure { base, membership, origin, by }))
            };
            let role = [MemberRole::Voter, MemberRole::Learner][usize::from(round % 2)];
            let value = match kind % 8 {
                2 => Value::Noop,
                3 => change(newest.with_role(NodeId(3), role).unwrap_or(newest), "admin/a".into()),
                4 if replica.framework_version() >= FrameworkVersion::V3 => {
                    change(newest, Reconfigure::by_rejoin_of(NodeId(2)))
                }
                _ => batch,
            };
            replica.apply(replica.next(), &value).unwrap();
            cursor.advance(&value);
            assert_eq!(cursor.date(), replica.date());
            assert_eq!(cursor.values_hash(), replica.log_digest().values());
            if kind > 240 {
                cursor = LogCursor::after_snapshot(&replica.snapshot()).unwrap();
            }
        }
    }
}
