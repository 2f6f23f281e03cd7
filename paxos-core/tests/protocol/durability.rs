//! Tests that an acceptor writes before it sends: promises and votes are only sent by a `Persist`,
//! after the record that they depend on. At every moment, the log restores the same acceptor.

use paxos_core::internal::{AcceptorOptions, AcceptorReply, Record, Recovered};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Effect, Input, LearnerMessage, Message, NodeId,
    ProposerMessage, Role, Slot, Time, Value,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::repetitions::short_or_full;
use crate::values::batch;

const ME: NodeId = NodeId(2);
const SLOTS: u64 = 4;

#[derive(Clone, Debug)]
enum Step {
    Receive(NodeId, AcceptorMessage),
    /// The process crashes. This percentage of the records that are not synced remains.
    Crash(usize),
    Sync,
}

fn value(letter: u8) -> Value {
    match letter {
        0 => Value::Noop,
        letter => batch(0, vec![letter]),
    }
}

fn message() -> impl Strategy<Value = Step> {
    (1..5u64, 1..=3u64, 1..=2u64, 1..=SLOTS, 0..3u8, 0..3).prop_map(
        |(round, node, incarnation, slot, letter, kind)| {
            let (from, slot) = (NodeId(node), Slot(slot));
            let ballot = Ballot { round, node: from, incarnation };
            let message = match kind {
                0 => AcceptorMessage::Prepare { ballot, first: slot, given_up: None },
                1 => AcceptorMessage::Accept { ballot, slot, value: value(letter) },
                _ => AcceptorMessage::Confirm { ballot, round },
            };
            Step::Receive(from, message)
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => message(),
        1 => (0..=100usize).prop_map(Step::Crash),
        3 => Just(Step::Sync),
    ]
}

fn fold(records: &[Record]) -> Recovered {
    let mut recovered = Recovered::default();
    records.iter().for_each(|record| recovered.absorb(record.clone()));
    recovered
}

/// Whether the log contains everything that the message states about the acceptor.
fn is_covered(message: &Message, log: &Recovered) -> bool {
    match message {
        Message::Proposer(ProposerMessage::Promise(page)) => {
            let held = |slot| log.accepted.get(&slot).map(|(ballot, value)| (*ballot, value));
            let reported = |slot| page.accepted.iter().find(|accepted| accepted.slot == slot);
            log.promised >= page.ballot
                && (page.first.0..=SLOTS).map(Slot).all(|slot| {
                    // The promise must also report everything in the log.
                    reported(slot).map(|found| (found.ballot, &found.value)) == held(slot)
                })
        }
        Message::Learner(LearnerMessage::Accepted { ballot, slot }) => {
            log.promised >= *ballot && log.accepted.get(slot).is_some_and(|held| held.0 >= *ballot)
        }
        _ => true,
    }
}

/// Whether the message states something about the acceptor that must be durable.
fn needs_record(message: &Message) -> bool {
    matches!(message, Message::Proposer(ProposerMessage::Promise(_)) | Message::Learner(_))
}

fn cases() -> ProptestConfig {
    ProptestConfig {
        cases: short_or_full(500, 5000),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn a1_promises_and_votes_are_sent_after_their_records(steps in vec(step(), 1..60)) {
        let mut acceptor = Acceptor::new(ME);
        let (mut log, mut synced): (Vec<Record>, usize) = (Vec::new(), 0);
        for step in steps {
            match step {
                Step::Sync => synced = log.len(),
                Step::Crash(percent) => {
                    log.truncate(synced + (log.len() - synced) * percent / 100);
                    // A restart syncs the records that it has read.
                    synced = log.len();
                    let (log, now) = (fold(&log), Time(0));
                    acceptor = Acceptor::recover(ME, AcceptorOptions::default(), &log, now);
                }
                Step::Receive(from, message) => {
                    let mut effects = Vec::new();
                    let input = Input::Message(from, Message::Acceptor(message));
                    acceptor.handle(Time(0), input, &mut effects);
                    for effect in effects {
                        match effect {
                            Effect::Persist(persist) => {
                                log.extend(persist.records);
                                for envelope in persist.then {
                                    let covered = is_covered(&envelope.message, &fold(&log));
                                    prop_assert!(covered, "{envelope} has no record");
                                }
                            }
                            Effect::Send(envelope) => {
                                prop_assert!(!needs_record(&envelope.message), "{envelope}");
                            }
                            other => prop_assert!(false, "an acceptor returned the effect {other}"),
                        }
                    }
                }
            }
            let log = fold(&log);
            prop_assert_eq!(acceptor.promised(), log.promised, "memory and log differ");
            for slot in (1..=SLOTS).map(Slot) {
                let held = log.accepted.get(&slot).map(|(ballot, value)| (*ballot, value));
                prop_assert_eq!(acceptor.accepted(slot), held, "memory and log differ");
            }
        }
    }

    #[test]
    fn the_type_of_an_answer_tells_whether_it_needs_a_sync(steps in vec(message(), 1..60)) {
        let mut acceptor = Acceptor::new(ME);
        for step in steps {
            let Step::Receive(from, message) = step else { continue };
            let (needs_sync, highest) = match &message {
                AcceptorMessage::Confirm { .. } | AcceptorMessage::Trim { .. } => {
                    (false, acceptor.promised())
                }
                AcceptorMessage::Prepare { ballot, .. }
                | AcceptorMessage::Accept { ballot, .. } => {
                    (*ballot >= acceptor.promised(), *ballot.max(&acceptor.promised()))
                }
            };
            match acceptor.step(Time(0), from, message.clone()) {
                AcceptorReply::After(persist) => {
                    prop_assert!(needs_sync && !persist.then.is_empty(), "{message}: {persist}");
                    prop_assert_eq!(acceptor.promised(), highest);
                }
                AcceptorReply::Now(_) => {
                    prop_assert!(!needs_sync, "{message} was answered before a sync");
                }
                // Two values of one ballot. All other messages in this test are valid.
                AcceptorReply::Dropped => {
                    prop_assert!(matches!(message, AcceptorMessage::Accept { .. }), "{message}");
                }
            }
        }
    }
}
