//! The calls of a state machine other than commands: `on_timer`, `on_session_end` and
//! `on_leader_change`. Tests that their order is fixed and the same on every node.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{
    Applied, Batch, ClusterEntry, Commands, Entry, Operation, Origin, Outcome, Replica,
    change_service,
};
use paxos_core::{
    Ballot, Configurations, Context, Encoding, FrameworkVersion, LocalMessage, Membership, NodeId,
    Position, Rejection, SessionId, SessionLimits, Slot, StateMachine, Time, Value,
};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::sum::Sum;

/// A lock. The holder loses it at its deadline or when its session ends. The lock publishes an
/// event for every call.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Lock {
    holder: Option<SessionId>,
    tokens: u64,
    /// When the holder loses the lock.
    until: Option<Time>,
    /// If set, `on_timer` does not move the deadline.
    keeps_deadline: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum LockCommand {
    /// Takes the lock for at most this many microseconds.
    Hold(u64),
    KeepDeadline,
}

impl StateMachine for Lock {
    const NAME: &'static str = "hooks";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = LockCommand;
    type Reply = Option<u64>;
    type Query = ();
    type Answer = Option<SessionId>;

    fn apply(&mut self, context: &mut Context<'_>, command: LockCommand) -> Option<u64> {
        context.publish("command", &(context.index, context.identity));
        let LockCommand::Hold(micros) = command else {
            self.keeps_deadline = true;
            return None;
        };
        if self.holder.is_some() {
            return None;
        }
        self.holder = Some(context.session);
        self.until = Some(context.time.after(Duration::from_micros(micros)));
        self.tokens += 1;
        Some(self.tokens)
    }

    fn query(&self, (): ()) -> Option<SessionId> {
        self.holder
    }

    fn next_deadline(&self) -> Option<Time> {
        self.until
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        let now = context.time;
        context.publish("timer", &now);
        if !self.keeps_deadline {
            (self.holder, self.until) = (None, None);
        }
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) {
        context.publish("session end", &session);
        if self.holder == Some(session) {
            (self.holder, self.until) = (None, None);
        }
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        let now = context.time;
        context.publish("leader change", &now);
        self.until = self.until.map(|until| until.after(Duration::from_micros(1)));
    }
}

const ADA: &str = "client/ada";
const IDLE: u64 = 100;
const SECOND: u64 = 1_000_000;

fn new() -> Replica<Lock> {
    let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    let sessions = SessionLimits { max: 3, idle: Duration::from_micros(IDLE) };
    Replica::new(Configurations::genesis(Membership { sessions, ..membership }))
}

fn batch(round: u64, stamp: u64, operations: Vec<Operation>) -> Value {
    let entries =
        operations.into_iter().map(|operation| Entry { identity: 0, operation }).collect();
    let origin = Origin { node: NodeId(1), incarnation: 1, number: stamp };
    let bytes = Commands { origin, identities: vec![ADA.to_owned()], entries }.encode();
    let by = Ballot { round, node: NodeId(1), incarnation: 1 };
    Value::Commands(Batch { stamp: Time(stamp), by, bytes })
}

/// The batch without commands that a leader proposes when a deadline has passed.
fn empty(round: u64, stamp: u64) -> Value {
    let by = Ballot { round, node: NodeId(1), incarnation: 1 };
    Value::Commands(Batch { stamp: Time(stamp), by, bytes: Default::default() })
}

fn upgrade() -> Value {
    let by = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
    let bytes = ClusterEntry::Upgrade(FrameworkVersion::V2).encode();
    Value::Commands(Batch { stamp: Time(5), by, bytes })
}

fn run(session: u64, sequence: u64, command: &LockCommand) -> Operation {
    let command = postcard::to_stdvec(command).unwrap().into();
    Operation::Run { session: SessionId(session), sequence, command }
}

fn apply(replica: &mut Replica<Lock>, value: &Value) -> Applied {
    replica.apply(replica.next(), value).unwrap()
}

fn topics(applied: &Applied) -> Vec<&str> {
    applied.events.iter().map(|event| event.topic.as_str()).collect()
}

fn token(applied: &Applied) -> Option<u64> {
    match applied.outcomes.last() {
        Some(Outcome::Replied(reply)) => postcard::from_bytes(reply).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_entry_of_the_framework_keeps_the_events_of_its_hooks() {
    let applied = apply(&mut new(), &upgrade());
    assert_eq!(topics(&applied), ["leader change"]);
}

#[test]
fn the_calls_for_a_batch_have_a_fixed_order() {
    let mut replica = new();
    let first =
        apply(&mut replica, &batch(1, 5, vec![Operation::Open, run(1, 1, &LockCommand::Hold(9))]));
    assert_eq!(topics(&first), ["leader change", "command"]);
    // A second session is open. Then another leader stamps a batch long after all deadlines.
    apply(&mut replica, &batch(1, 6, vec![Operation::Open]));
    apply(&mut replica, &batch(1, 7, vec![run(2, 1, &LockCommand::Hold(0))]));
    let late = batch(2, 10 + IDLE, vec![Operation::Open, run(3, 1, &LockCommand::Hold(1))]);
    let all = apply(&mut replica, &late);
    assert_eq!(
        topics(&all),
        ["leader change", "session end", "session end", "command"],
        "the machine is free after the end of the session, so no timer is left"
    );
    let positions: Vec<_> = all.events.iter().map(|event| event.position).collect();
    let at = |index| Position { slot: Slot(4), index };
    assert_eq!(positions, [at(1), at(2), at(3), at(4)]);
    let command: (u32, String) = postcard::from_bytes(&all.events[3].bytes).unwrap();
    assert_eq!(command, (1, ADA.to_owned()), "the second operation of its batch");
    let timer = apply(&mut replica, &batch(2, 11 + IDLE, vec![run(3, 2, &LockCommand::Hold(1))]));
    assert_eq!(topics(&timer), ["timer", "command"], "the timer runs before the command");
    assert_eq!(token(&timer), Some(3));
}

#[test]
fn a_late_batch_of_an_earlier_leader_causes_two_leader_changes() {
    let mut replica = new();
    assert_eq!(topics(&apply(&mut replica, &empty(3, 1))), ["leader change"]);
    assert_eq!(topics(&apply(&mut replica, &empty(2, 2))), ["leader change"]);
    assert_eq!(topics(&apply(&mut replica, &empty(2, 3))), Vec::<&str>::new());
    let mut restored = Replica::<Lock>::restore(&replica.snapshot()).unwrap();
    for replica in [&mut replica, &mut restored] {
        assert_eq!(topics(&apply(replica, &empty(2, 4))), Vec::<&str>::new());
        assert_eq!(topics(&apply(replica, &empty(3, 5))), ["leader change"]);
        assert_eq!(topics(&apply(replica, &empty(4, 6))), ["leader change"]);
    }
    assert_eq!(replica.snapshot(), restored.snapshot());
}

#[test]
fn a_deadline_that_stays_in_the_past_causes_one_timer_call_per_batch() {
    let mut replica = new();
    apply(
        &mut replica,
        &batch(
            1,
            5,
            vec![
                Operation::Open,
                run(1, 1, &LockCommand::Hold(2)),
                run(1, 2, &LockCommand::KeepDeadline),
            ],
        ),
    );
    assert_eq!(replica.next_deadline(), Some(Time(7)));
    for stamp in [7, 7, 8] {
        assert_eq!(topics(&apply(&mut replica, &empty(1, stamp))), ["timer"]);
        assert_eq!(replica.next_deadline(), Some(Time(7)));
    }
}

/// Counts the calls of its timer, and never moves the deadline.
#[derive(Default, Serialize, Deserialize)]
struct PortionedWork(u64);

impl StateMachine for PortionedWork {
    const NAME: &'static str = "portions";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (): ()) {}

    fn query(&self, (): ()) {}

    fn next_deadline(&self) -> Option<Time> {
        Some(Time(7))
    }

    fn on_timer(&mut self, _: &mut Context<'_>) {
        self.0 += 1;
    }
}

#[test]
fn an_overdue_timer_that_changes_the_state_keeps_its_pace() {
    let mut replica = Replica::<PortionedWork>::new(new().configurations().clone());
    for seconds in [1, 11, 12, 400, 100_000] {
        replica.apply(replica.next(), &empty(1, seconds * SECOND)).unwrap();
        let report = LocalMessage::ServiceDeadline { next: replica.next(), at: Some(Time(7)) };
        assert_eq!(replica.report_deadline(), Some(report));
    }
    assert_eq!(replica.machine().0, 5);
}

#[test]
fn an_overdue_timer_that_only_publishes_slows_down_after_ten_seconds() {
    let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    let sessions = SessionLimits { max: 3, idle: Duration::from_secs(3600) };
    let mut replica = Replica::new(Configurations::genesis(Membership { sessions, ..membership }));
    let hold = run(1, 1, &LockCommand::Hold(2));
    let keep = run(1, 2, &LockCommand::KeepDeadline);
    apply(&mut replica, &batch(1, 5, vec![Operation::Open, hold, keep]));
    for (seconds, wanted) in [(1, 7), (10, 7), (11, 12 * SECOND), (12, 13 * SECOND)] {
        assert_eq!(topics(&apply(&mut replica, &empty(1, seconds * SECOND))), ["timer"]);
        let report = LocalMessage::ServiceDeadline { next: replica.next(), at: Some(Time(wanted)) };
        assert_eq!(replica.report_deadline(), Some(report));
    }
}

#[test]
fn cli2_a_lock_of_an_expired_session_is_released_by_replicated_time() {
    let mut replica = new();
    apply(&mut replica, &batch(1, 5, vec![Operation::Open, Operation::Open]));
    let held = apply(&mut replica, &batch(1, 10, vec![run(1, 1, &LockCommand::Hold(u64::MAX))]));
    assert_eq!(token(&held), Some(1));
    // The second session stays in use. The first one is unused and will expire.
    let refused = apply(&mut replica, &batch(1, 60, vec![run(2, 1, &LockCommand::Hold(1))]));
    assert_eq!(token(&refused), None);
    assert_eq!(replica.next_deadline(), Some(Time(10 + IDLE)));
    // A no-op has no timestamp, so it does not advance replicated time and ends no session.
    assert_eq!(apply(&mut replica, &Value::Noop), Applied::default());
    let ended = apply(&mut replica, &empty(1, 10 + IDLE));
    assert_eq!(topics(&ended), ["session end"]);
    let next = apply(&mut replica, &batch(1, 111, vec![run(2, 2, &LockCommand::Hold(1))]));
    assert_eq!(token(&next), Some(2));
    let late = apply(&mut replica, &batch(1, 111, vec![run(1, 2, &LockCommand::Hold(1))]));
    let expired = Rejection::SessionExpired { session: SessionId(1) };
    assert_eq!(late.outcomes, [Outcome::Rejected(expired)]);
}

#[test]
fn cli5_a_new_session_replaces_the_one_that_was_unused_for_longest() {
    let mut replica = new();
    let three = vec![Operation::Open, Operation::Open, Operation::Open];
    apply(&mut replica, &batch(1, 5, three));
    let held = apply(&mut replica, &batch(1, 6, vec![run(2, 1, &LockCommand::Hold(90))]));
    assert_eq!(token(&held), Some(1));
    apply(
        &mut replica,
        &batch(1, 7, vec![run(1, 1, &LockCommand::Hold(1)), run(3, 1, &LockCommand::Hold(1))]),
    );
    let replaced = apply(&mut replica, &batch(1, 8, vec![Operation::Open]));
    assert_eq!(replaced.outcomes, [Outcome::Opened(SessionId(4))]);
    assert_eq!(topics(&replaced), ["session end"]);
    assert_eq!(replica.machine().holder, None, "the session has ended");
    // Its command is rejected when it is sent again, because it may have run already.
    let again = apply(&mut replica, &batch(1, 9, vec![run(2, 1, &LockCommand::Hold(90))]));
    let expired = Rejection::SessionExpired { session: SessionId(2) };
    assert_eq!(again.outcomes, [Outcome::Rejected(expired)]);
    assert_eq!(replica.machine().tokens, 1);
    let closed =
        apply(&mut replica, &batch(1, 9, vec![Operation::Close { session: SessionId(3) }]));
    assert_eq!(topics(&closed), ["session end"], "closing a session also calls `on_session_end`");
}

/// A batch: the time since the previous one, the round of its leader, and its operations.
fn any_batch() -> impl Strategy<Value = (u64, u64, Vec<(u8, u64, u64)>)> {
    let operation = (0u8..6, 1u64..8, 0u64..60);
    (0u64..60, 1u64..4, proptest::collection::vec(operation, 0..4))
}

proptest! {
    #[test]
    fn d12_every_replica_receives_the_same_calls_in_the_same_order(
        batches in proptest::collection::vec(any_batch(), 1..40),
        restarts in proptest::collection::btree_set(0usize..40, 0..4),
    ) {
        let (mut one, mut other) = (new(), new());
        let (mut stamp, mut sequences) = (0, BTreeMap::new());
        for (number, (later, round, operations)) in batches.into_iter().enumerate() {
            stamp += later;
            let operations = operations.into_iter().map(|(kind, session, micros)| match kind {
                0 => Operation::Open,
                1 => Operation::Close { session: SessionId(session) },
                2 => run(session, 1, &LockCommand::KeepDeadline),
                _ => {
                    let sequence = sequences.entry(session).or_insert(0u64);
                    *sequence += 1;
                    run(session, *sequence, &LockCommand::Hold(micros))
                }
            });
            let value = batch(round, stamp, operations.collect());
            if restarts.contains(&number) {
                other = Replica::restore(&other.snapshot()).unwrap();
            }
            prop_assert_eq!(apply(&mut one, &value), apply(&mut other, &value));
            prop_assert_eq!(one.next_deadline(), other.next_deadline());
            prop_assert_eq!(one.snapshot(), other.snapshot());
            let (machine, now) = (one.machine(), Some(one.time()));
            let waits = machine.next_deadline() > now || machine.until == now;
            prop_assert!(machine.keeps_deadline || machine.holder.is_none() || waits);
        }
    }
}

#[test]
fn changing_the_service_keeps_the_size_of_the_log() {
    let mut old = new();
    apply(&mut old, &upgrade());
    apply(&mut old, &batch(1, 6, vec![Operation::Open]));
    let log_bytes = old.log_bytes();
    assert!(log_bytes > Some(0));
    assert_eq!(change_service::<Lock, Sum>(old).1.log_bytes(), log_bytes);
}
