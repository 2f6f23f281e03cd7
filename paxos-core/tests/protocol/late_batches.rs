//! A command runs at most once, however late a copy of it is chosen.

use std::assert_matches;
use std::time::Duration;

use paxos_core::internal::{
    Batch, ClusterEntry, Commands, Entry, Operation, Origin, Outcome, Reconfigure, Replica,
};
use paxos_core::{
    Ballot, Configurations, FrameworkVersion, IdempotencyKey, KeyLimits, KeyLimitsChange,
    Membership, NodeId, Rejection, SessionId, SessionLimits, Time, Value,
};

use crate::sum::Sum;
use crate::support::voters;

const ALPHA: u64 = 8;
const HOUR: u64 = 3600;
const OVERTAKEN: Outcome = Outcome::Rejected(Rejection::Overtaken);

/// A replica that is restored from its snapshot after every slot.
struct Log(Replica<Sum>);

/// The round of a leader, and its stamp in seconds.
type Stamp = (u64, u64);

impl Log {
    fn new(version: FrameworkVersion) -> Self {
        let membership = voters(3).with_alpha(ALPHA).unwrap();
        let sessions = SessionLimits { max: 1, ..membership.sessions };
        let genesis = Membership { sessions, ..membership.with_service("sum", 1) };
        let mut log = Log(Replica::new(Configurations::genesis(genesis)));
        log.entry((5, 0), ClusterEntry::Upgrade(version));
        log.skip(ALPHA);
        log
    }

    fn apply(&mut self, value: &Value) -> Option<Outcome> {
        let mut applied = self.0.apply(self.0.next(), value).unwrap();
        self.0 = Replica::restore(&self.0.snapshot()).unwrap();
        applied.outcomes.pop()
    }

    fn batch(&mut self, (round, seconds): Stamp, bytes: bytes::Bytes) -> Option<Outcome> {
        let by = Ballot { round, node: NodeId(1), incarnation: 1 };
        let stamp = Time(0).after(Duration::from_secs(seconds));
        self.apply(&Value::Commands(Batch { stamp, by, bytes }))
    }

    fn entry(&mut self, stamp: Stamp, entry: ClusterEntry) {
        self.batch(stamp, entry.encode());
    }

    fn operate(&mut self, stamp: Stamp, operation: Operation) -> Outcome {
        let entries = vec![Entry { identity: 0, operation }];
        let commands = Commands { origin: ORIGIN, identities: vec!["client/ada".into()], entries };
        self.batch(stamp, commands.encode()).unwrap()
    }

    fn add_once(&mut self, stamp: Stamp, key: &str) -> Outcome {
        let key = IdempotencyKey::new(key, b"add");
        self.operate(stamp, Operation::RunOnce { key, command: vec![1].into() })
    }

    fn tick(&mut self, stamp: Stamp) {
        self.batch(stamp, bytes::Bytes::new());
    }

    fn skip(&mut self, slots: u64) {
        (0..slots).for_each(|_| drop(self.apply(&Value::Noop)));
    }

    fn sum(&self) -> u64 {
        self.0.machine().0
    }
}

const ORIGIN: Origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };

/// A repeat runs at a successor, and its key expires.
fn after_expiry(version: FrameworkVersion) -> Log {
    let mut log = Log::new(version);
    log.add_once((6, 1), "pay");
    log.tick((6, 1 + HOUR));
    log
}

#[test]
fn cli12_a_copy_of_a_failed_leader_does_not_run_after_its_key_has_expired() {
    // The stamp of the old leader can contain idle time that its successor has not counted.
    for stamp in [0, 9 * HOUR] {
        let mut log = after_expiry(FrameworkVersion::V3);
        log.skip(ALPHA - 2);
        assert_eq!((log.add_once((5, stamp), "pay"), log.sum()), (OVERTAKEN, 1));
    }
    assert!(Rejection::Overtaken.may_have_run());
}

#[test]
fn slots_of_version_2_replay_by_its_rule() {
    let mut log = after_expiry(FrameworkVersion::V2);
    log.add_once((5, 0), "pay");
    assert_eq!(log.sum(), 2);
}

#[test]
fn a_key_that_expired_before_the_switch_does_not_run_after_it() {
    let mut log = after_expiry(FrameworkVersion::V2);
    log.entry((5, 0), ClusterEntry::Upgrade(FrameworkVersion::V3));
    assert_eq!(log.add_once((5, 9 * HOUR), "pay"), OVERTAKEN);
}

#[test]
fn a_copy_with_the_higher_ballot_does_not_run_after_the_stamp_of_a_suspended_leader() {
    let mut log = after_expiry(FrameworkVersion::V3);
    assert_eq!(log.add_once((7, 2), "pay"), OVERTAKEN);
}

#[test]
fn a_copy_does_not_run_after_a_lowered_lifetime() {
    let mut log = Log::new(FrameworkVersion::V3);
    log.add_once((6, 1), "pay");
    log.tick((6, 60));
    let mut change = KeyLimitsChange::default();
    change.lifetime = Some(*KeyLimits::LIFETIMES.start());
    log.entry((6, 60), ClusterEntry::KeyLimits(change));
    log.tick((6, 60));
    assert_eq!(log.add_once((5, 99), "pay"), OVERTAKEN);
}

#[test]
fn a_copy_does_not_run_under_new_quorums_although_ballots_begin_again() {
    let mut log = Log::new(FrameworkVersion::V3);
    let (base, members) = log.0.configurations().newest().clone();
    let membership = members.without(NodeId(3)).unwrap();
    let change = Reconfigure { base, membership, origin: ORIGIN, by: "admin/ada".to_owned() };
    log.apply(&Value::Reconfigure(Box::new(change)));
    log.skip(ALPHA - 3);
    log.add_once((6, 1), "pay");
    log.tick((6, HOUR));
    log.tick((5, 2 * HOUR));
    assert_eq!(log.add_once((5, 2 * HOUR + 1), "pay"), OVERTAKEN, "its own stamp expires the key");
}

#[test]
fn other_batches_run_new_keys() {
    let mut log = Log::new(FrameworkVersion::V3);
    log.tick((6, 1));
    log.add_once((5, 0), "late, but no key has expired");
    log.add_once((6, 1 + HOUR), "its own batch expires a key");
    log.add_once((7, 1 + HOUR), "a successor");
    log.skip(ALPHA - 1);
    log.add_once((1, 0), "its leader knew all of these slots");
    assert_eq!(log.sum(), 4);
}

#[test]
fn a_copy_in_a_session_that_has_expired_or_was_evicted_admits_that_it_may_have_run() {
    let ends: [fn(&mut Log); 2] =
        [|log| log.tick((6, 25 * HOUR)), |log| drop(log.operate((6, 2), Operation::Open))];
    for end in ends {
        let mut log = Log::new(FrameworkVersion::V3);
        log.operate((5, 0), Operation::Open);
        let add = Operation::Run { session: SessionId(1), sequence: 1, command: vec![1].into() };
        log.operate((6, 1), add.clone());
        end(&mut log);
        let outcome = log.operate((5, 0), add);
        assert_matches!(&outcome, Outcome::Rejected(why) if why.may_have_run());
        assert_eq!(log.sum(), 1);
    }
}
