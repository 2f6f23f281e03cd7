//! Roles on top of the log, as in a node. Promises, accepted values, ballots and the state must
//! survive a power failure at any time.

use std::assert_matches;

use paxos_actors::internal::{Log, OpenError};
use paxos_core::internal::{
    AcceptorOptions, AcceptorReply, LearnerOptions, Operation, Promise, Record, Recovered, Replica,
    Restored,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Input, Learner, LearnerMessage,
    LocalMessage, Message, NodeId, Proposer, ProposerMessage, ProposerOptions, Random, Role,
    SessionId, Slot, Time, Value,
};

use crate::sum::Sum;
use crate::support::*;
use crate::values::{batch, batch_of};

/// A ballot of a given node.
fn ballot_of(node: u64, round: u64) -> Ballot {
    Ballot { round, node: NodeId(node), incarnation: 1 }
}

fn value(text: &'static str) -> Value {
    batch(1, text)
}

fn recover(recovered: &Recovered) -> Acceptor {
    Acceptor::recover(NODE, AcceptorOptions::default(), recovered, Time(0))
}

/// Passes a message to an acceptor and writes its records. The answer is sent only if the log
/// accepts them.
fn ask(acceptor: &mut Acceptor, log: &mut Log, ballot: Ballot, ask: AcceptorMessage) -> Outcome {
    match acceptor.step(Time(0), ballot.node, ask) {
        AcceptorReply::After(persist) => match log.append(&persist.records) {
            Ok(()) => Outcome::Answer(persist.then[0].message.clone()),
            Err(_) => Outcome::NoAnswer,
        },
        AcceptorReply::Now(_) => Outcome::Refused,
        AcceptorReply::Dropped => Outcome::NoAnswer,
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Answer(Message),
    Refused,
    NoAnswer,
}

fn accept(ballot: Ballot, slot: u64, value: Value) -> AcceptorMessage {
    AcceptorMessage::Accept { ballot, slot: Slot(slot), value }
}

fn prepare(ballot: Ballot) -> AcceptorMessage {
    AcceptorMessage::Prepare { ballot, first: Slot::FIRST, given_up: None }
}

fn promise(outcome: Outcome) -> Promise {
    match outcome {
        Outcome::Answer(Message::Proposer(ProposerMessage::Promise(promise))) => promise,
        other => panic!("{other:?} instead of a promise"),
    }
}

#[test]
fn a3_an_accepted_value_and_its_promise_are_written_atomically() {
    let machine = Machine::new();
    let (mut log, recovered) = machine.open().unwrap();
    let mut acceptor = recover(&recovered);
    promise(ask(&mut acceptor, &mut log, ballot_of(1, 1), prepare(ballot_of(1, 1))));
    let before = machine.bytes(FIRST);
    let vote =
        ask(&mut acceptor, &mut log, ballot_of(2, 5), accept(ballot_of(2, 5), 1, value("v")));
    assert_matches!(vote, Outcome::Answer(_));
    let after = machine.bytes(FIRST);
    let (mut without, mut with) = (0, 0);
    // The write is torn at every possible byte.
    let end = frames(&after)[frames(&after).len() - 1];
    for cut in frames(&before)[frames(&before).len() - 1]..=end {
        let torn = Machine::with(machine.copy());
        torn.at().overwrite(FIRST, [&after[..cut], &before[cut..]].concat());
        let (mut log, recovered) = torn.open().unwrap();
        let mut acceptor = recover(&recovered);
        let late =
            ask(&mut acceptor, &mut log, ballot_of(1, 1), accept(ballot_of(1, 1), 1, value("u")));
        if recovered.accepted.is_empty() {
            assert_matches!(late, Outcome::Answer(_), "cut at {cut}: node 2 must have no promise");
            without += 1;
        } else {
            assert_eq!(
                late,
                Outcome::Refused,
                "cut at {cut}: the acceptor has accepted a higher ballot"
            );
            assert_eq!(acceptor.promised(), ballot_of(2, 5));
            with += 1;
        }
    }
    assert!(without > 10 && with > 0, "{without} without, {with} with");
}

#[test]
fn a4_a_repeated_accept_loses_no_value_in_a_power_failure() {
    let machine = Machine::new();
    let (mut log, recovered) = machine.open().unwrap();
    let mut acceptor = recover(&recovered);
    for (slot, text) in [(1, "one"), (2, "two"), (3, "three")] {
        ask(&mut acceptor, &mut log, ballot_of(1, 1), accept(ballot_of(1, 1), slot, value(text)));
    }
    drop(log);
    // The same leader repeats its proposals, or the next leader proposes the adopted values.
    for round in [1, 2] {
        for count in 0..20 {
            for seed in 0..6 {
                let machine = Machine::with(machine.copy());
                let (mut log, recovered) = machine.open().unwrap();
                let mut acceptor = recover(&recovered);
                machine.at().faults.stop_after = Some(count);
                for (slot, text) in [(2, "two"), (3, "three")] {
                    let again = accept(ballot_of(1, round), slot, value(text));
                    ask(&mut acceptor, &mut log, ballot_of(1, round), again);
                }
                cut_power(&machine.disk, seed);
                let (mut log, recovered) = machine.open().unwrap();
                let mut acceptor = recover(&recovered);
                let next = promise(ask(
                    &mut acceptor,
                    &mut log,
                    ballot_of(2, 9),
                    prepare(ballot_of(2, 9)),
                ));
                let held: Vec<_> = next.accepted.into_iter().map(|held| held.value).collect();
                let all = ["one", "two", "three"].map(value);
                assert_eq!(held, all, "round {round}, after {count} operations, seed {seed}");
            }
        }
    }
}

#[test]
fn b6_no_two_runs_of_a_node_use_the_same_ballot() {
    let (machine, mut random) = (Machine::new(), Random::new(1));
    let genesis = || Configurations::genesis(identity().genesis);
    let (mut last, mut ballots, mut failed) = (None, 0, 0);
    for _ in 0..400 {
        // About every third start is interrupted during a random operation.
        let interrupted = random.below(3) == 0;
        machine.at().faults.stop_after = interrupted.then(|| random.below(8));
        if let Ok((log, _)) = machine.open() {
            let run = log.incarnation();
            let mut proposer = Proposer::new(NODE, run, ProposerOptions::default(), genesis());
            let campaign =
                Input::Message(NODE, Message::Local(LocalMessage::Campaign { given_up: None }));
            proposer.handle(Time(0), campaign, &mut Vec::new());
            let ballot = proposer.ballot().unwrap();
            // Every run starts with round 1. The incarnation makes the ballots distinct.
            assert_eq!(ballot.round, 1);
            assert!(Some(ballot) > last, "{ballot} after {last:?}");
            last = Some(ballot);
            ballots += 1;
        } else {
            failed += 1;
        }
        cut_power(&machine.disk, random.draw());
    }
    assert!(ballots > 200 && failed > 20, "{ballots} ballots, {failed} interrupted starts");
}

/// The command of a slot: slot 1 opens a session, every other slot adds its own number.
fn command(slot: u64) -> Value {
    let (session, sequence) = (SessionId(1), slot - 1);
    let command: bytes::Bytes = postcard::to_stdvec(&slot).unwrap().into();
    let operation = match slot {
        1 => Operation::Open,
        _ => Operation::Run { session, sequence, command },
    };
    batch_of(slot, "client/ada", operation)
}

/// Applies the effects of a learner.
fn apply(replica: &mut Replica<Sum>, effects: Vec<paxos_core::Effect>, log: Option<&mut Log>) {
    let mut records = Vec::new();
    for effect in effects {
        match effect {
            paxos_core::Effect::Apply { slot, value } => {
                replica.apply(slot, &value).unwrap();
            }
            paxos_core::Effect::Persist(persist) => records.extend(persist.records),
            _ => {}
        }
    }
    // A failure of the log here loses no promise: the learner fetches chosen slots again.
    log.into_iter().for_each(|log| drop(log.append(&records)));
}

#[test]
fn a19_d7_a_restart_applies_every_command_exactly_once() {
    const SLOTS: u64 = 12;
    let ballot = ballot_of(2, 1);
    let genesis = || Configurations::genesis(identity().genesis);
    let learn = |recovered: &Recovered| {
        Learner::recover(NODE, LearnerOptions::default(), Restored::nothing(genesis()), recovered)
    };
    let live = |machine: &Machine| {
        let Ok((mut log, recovered)) = machine.open() else { return };
        let (mut learner, mut replica) = (learn(&recovered), Replica::<Sum>::new(genesis()));
        for slot in (1..=SLOTS).map(Slot) {
            let value = command(slot.0);
            let vote = Record::Accepted { slot, ballot, value: value.clone() };
            if log.append(&[vote]).is_err() {
                return;
            }
            let mut effects = Vec::new();
            let accept = Message::Acceptor(AcceptorMessage::Accept { ballot, slot, value });
            let chosen = Message::Learner(LearnerMessage::Chosen { ballot, slot, value: None });
            for message in [accept, chosen] {
                learner.handle(Time(0), Input::Message(ballot.node, message), &mut effects);
            }
            apply(&mut replica, effects, Some(&mut log));
        }
        assert_eq!(replica.next(), Slot(SLOTS + 1));
    };
    let formatted = Machine::new().copy();
    let whole = Machine::with(formatted.clone());
    live(&whole);
    let operations = whole.at().changes() - formatted.changes();
    let mut prefixes = std::collections::BTreeSet::new();
    for count in 0..=operations {
        for seed in 0..3 {
            let machine = Machine::with(formatted.clone());
            machine.at().faults.stop_after = Some(count);
            live(&machine);
            cut_power(&machine.disk, seed);
            let what = format!("after {count} operations, seed {seed}");
            let recovered = machine.open().unwrap_or_else(|error| panic!("{what}: {error}")).1;
            // The state and the applied slot are computed from the same records.
            let (mut learner, mut replica) = (learn(&recovered), Replica::<Sum>::new(genesis()));
            for (slot, value) in learner.chosen(Slot::FIRST) {
                replica.apply(slot, value).unwrap();
            }
            let applied = replica.next().0 - 1;
            assert_eq!(learner.next(), Slot(applied + 1), "{what}");
            assert_eq!(replica.machine().0, (2..=applied).sum::<u64>(), "{what}");
            prefixes.insert(applied);
            // A peer sends all chosen values.
            let chosen = (1..=SLOTS).map(|slot| (ballot, command(slot))).collect();
            let (first, end) = (Slot::FIRST, Slot(SLOTS + 1));
            let fill = LearnerMessage::Fill { first, chosen, end, snapshot: None };
            let (mut effects, fill) = (Vec::new(), Message::Learner(fill));
            learner.handle(Time(0), Input::Message(ballot.node, fill), &mut effects);
            apply(&mut replica, effects, None);
            assert_eq!(replica.machine().0, (2..=SLOTS).sum::<u64>(), "{what}");
        }
    }
    assert!(prefixes.len() > 6, "the power failed at too few different times: {prefixes:?}");
}

/// A node that has lost a synced promise must not rejoin without it.
#[test]
fn s20_a_node_with_a_damaged_newest_record_does_not_rejoin() {
    let machine = Machine::new();
    let (mut log, recovered) = machine.open().unwrap();
    let mut acceptor = recover(&recovered);
    for round in [3, 7] {
        promise(ask(&mut acceptor, &mut log, ballot_of(2, round), prepare(ballot_of(2, round))));
    }
    assert!(log.idle().unwrap(), "an idle log marks its last group as synced");
    drop(log);
    let bytes = machine.bytes(FIRST);
    let offsets = frames(&bytes);
    // The mark follows the newest record.
    let newest = offsets[offsets.len() - 3]..offsets[offsets.len() - 2];
    for offset in newest.clone() {
        let rotted = Machine::with(machine.copy());
        rotted.at().flip(FIRST, offset, (offset % 8) as u32);
        match rotted.open() {
            Err(OpenError::Damaged { offset: at, .. }) => assert_eq!(at, newest.start as u64),
            Err(other) => panic!("byte {offset}: {other}"),
            Ok((_, recovered)) => {
                assert_eq!(recovered.promised, ballot_of(2, 7), "byte {offset} is lost silently");
            }
        }
    }
}

#[test]
fn s20_a_torn_new_directory_contains_no_promise() {
    // A node makes no promise before its directory is complete, so an incomplete directory can be
    // created again.
    let whole = Machine::new().copy();
    let names = whole.names();
    for name in &names {
        let bytes = whole.contents(name).unwrap().to_vec();
        for cut in 0..bytes.len().min(700) {
            let torn = Machine::with(whole.clone());
            torn.at().overwrite(name, bytes[..cut].to_vec());
            if let Ok((_, recovered)) = torn.open() {
                assert_eq!(recovered.promised, Ballot::ZERO, "{name} cut at {cut}");
                assert!(recovered.accepted.is_empty(), "{name} cut at {cut}");
            }
        }
    }
}
