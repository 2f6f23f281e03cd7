//! Tests of the timestamps that a leader gives to batches, and of replicated time.

use paxos_core::{
    AcceptorMessage, Ballot, Effect, ExtendedEntry, FrameworkVersion, Learner, LearnerMessage,
    LearnerOptions, LocalMessage, Message, NodeId, Promise, Proposal, Proposer, ProposerMessage,
    ProposerOptions, Record, Recovered, Refusal, Restored, Slot, Time,
};

use crate::support::{genesis, receive};
use crate::values::batch;

const ME: NodeId = NodeId(1);

/// Tells the leader the first slot not known to be chosen, and replicated time there.
fn advance(leader: &mut Proposer, now: u64, next: u64, clock: u64) -> Vec<Effect> {
    let (next, configurations, clock) = (Slot(next), genesis(), Time(clock));
    let advanced = LocalMessage::Advanced { next, configurations, clock };
    receive(leader, now, 1, Message::Local(advanced))
}

/// Proposes a batch and returns its timestamp.
fn stamp(leader: &mut Proposer, now: u64) -> Option<Time> {
    let propose =
        LocalMessage::Propose { ticket: now, proposal: Proposal::Commands(b"x".as_slice().into()) };
    let effects = receive(leader, now, 1, Message::Local(propose));
    effects.iter().find_map(|effect| match effect {
        Effect::Send(envelope) => match &envelope.message {
            Message::Acceptor(AcceptorMessage::Accept { value, .. }) => value.stamp(),
            _ => None,
        },
        _ => None,
    })
}

/// A leader that was elected at the time 30, and continues in slot 2.
fn leader(options: ProposerOptions) -> Proposer {
    let mut leader = Proposer::new(ME, 1, options, genesis());
    advance(&mut leader, 10, 2, 500);
    receive(&mut leader, 20, 1, Message::Local(LocalMessage::Campaign { given_up: None }));
    for node in [1, 2] {
        let ballot = Ballot { round: 1, node: ME, incarnation: 1 };
        let (first, next, trimmed, accepted) = (Slot(2), None, Slot(0), Vec::new());
        let page = Promise { ballot, first, next, trimmed, accepted };
        receive(&mut leader, 30, node, Message::Proposer(ProposerMessage::Promise(page)));
    }
    assert!(leader.leads());
    leader
}

/// Its keys may have expired while the process was suspended, and a new stamp would hide that.
#[test]
fn commands_that_have_waited_a_second_for_a_slot_are_refused() {
    let mut leader = leader(ProposerOptions { in_flight_max: 1, ..ProposerOptions::default() });
    assert_eq!(stamp(&mut leader, 40), None, "the first slot of the leadership is in flight");
    let entry = Proposal::Commands(ExtendedEntry::Upgrade(FrameworkVersion::V3).encode());
    let propose = LocalMessage::Propose { ticket: 0, proposal: entry };
    receive(&mut leader, 40, 1, Message::Local(propose));
    assert_eq!(stamp(&mut leader, 41), None);

    let mut dequeued = advance(&mut leader, 1_000_040, 3, 500);
    dequeued.extend(advance(&mut leader, 1_000_040, 4, 500));
    dequeued.retain(|effect| !matches!(effect, Effect::Send(_)));
    let expected = [
        Effect::Refuse { ticket: 40, refusal: Refusal::Busy },
        Effect::Proposed { ticket: 0, slot: Slot(3) },
        Effect::Proposed { ticket: 41, slot: Slot(4) },
    ];
    assert_eq!(dequeued, expected);
}

#[test]
fn timestamps_continue_from_replicated_time_and_never_decrease() {
    let mut leader = leader(ProposerOptions::default());
    assert_eq!(stamp(&mut leader, 37), Some(Time(507)), "500 at the election, plus 7");
    advance(&mut leader, 40, 3, 600);
    assert_eq!(stamp(&mut leader, 45), Some(Time(605)), "the clock of another leader was ahead");
    advance(&mut leader, 60, 4, 605);
    assert_eq!(stamp(&mut leader, 61), Some(Time(621)), "its own batch was applied");
}

#[test]
fn replicated_time_is_the_latest_timestamp_and_survives_a_restart() {
    let ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
    let clock = |learner: &Learner| match learner.advanced() {
        LocalMessage::Advanced { clock, .. } => clock,
        other => panic!("{other}"),
    };
    let mut learner = Learner::new(ME, genesis());
    let mut log = Recovered::default();
    for (slot, stamp) in [(1, 5), (2, 9), (3, 3)] {
        let value = batch(stamp, "x");
        let (slot, value) = (Slot(slot), Some(value));
        log.absorb(Record::Chosen { slot, ballot, value: value.clone() });
        let chosen = LearnerMessage::Chosen { ballot, slot, value };
        receive(&mut learner, 0, 2, Message::Learner(chosen));
    }
    assert_eq!((learner.next(), clock(&learner)), (Slot(4), Time(9)));
    let again = |restored| Learner::recover(ME, LearnerOptions::default(), restored, &log);
    assert_eq!(clock(&again(Restored::nothing(genesis()))), Time(9));
    let snapshot = Restored { clock: Time(11), ..Restored::nothing(genesis()) };
    assert_eq!(clock(&again(snapshot)), Time(11), "the snapshot has a later time");
}
