//! Under load, most rounds for reads ask only one quorum.

use std::time::Duration;

use paxos_core::internal::LinkMeasurement;
use paxos_core::{
    AcceptorMessage, Configurations, Effect, Input, LocalMessage, Message, NodeId, Proposer,
    ProposerMessage, ProposerOptions, ReadLevel, Role, Slot, Time,
};

use crate::support::{advance, leader, receive, voters};

const ALL: [u64; 3] = [1, 2, 3];

/// The leader of three voters, and its last round. Times are in microseconds.
struct Reader {
    leader: Proposer,
    round: u64,
}

impl Reader {
    fn without_measurements() -> Self {
        let mut leader = leader(ProposerOptions::default());
        advance(&mut leader, 35, 3, 500);
        Reader { leader, round: 0 }
    }

    fn new(round_trip: Duration) -> Self {
        let mut reader = Reader::without_measurements();
        let link = LinkMeasurement::of_round_trip(round_trip);
        let links = [2, 3].map(|node| (NodeId(node), link)).into_iter().collect();
        reader.leader.handle(Time(40), Input::Measured(links), &mut Vec::new());
        reader
    }

    /// A leader with near peers. Node 3 has completed its round at 1 ms.
    fn after_a_read() -> Self {
        let mut reader = Reader::new(Duration::from_micros(200));
        assert_eq!(reader.read(1000), ALL);
        assert!(reader.answer(1200, &[1, 3, 2]));
        reader
    }

    /// Returns the acceptors that are asked.
    fn read(&mut self, now: u64) -> Vec<u64> {
        let level = ReadLevel::Linearizable;
        let read = LocalMessage::ConfirmRead { ticket: now, next: Slot(3), level };
        let effects = receive(&mut self.leader, now, 1, Message::Local(read));
        self.asked(effects)
    }

    fn wait(&mut self, now: u64) -> Vec<u64> {
        let mut effects = Vec::new();
        self.leader.handle(Time(now), Input::Timeout, &mut effects);
        self.asked(effects)
    }

    fn asked(&mut self, effects: Vec<Effect>) -> Vec<u64> {
        let mut asked = Vec::new();
        for effect in effects {
            if let Effect::Send(envelope) = effect
                && let Message::Acceptor(AcceptorMessage::Confirm { round, .. }) = envelope.message
            {
                self.round = round;
                asked.push(envelope.to.0);
            }
        }
        asked
    }

    /// These acceptors answer the last round. Returns whether that confirms a read.
    fn answer(&mut self, now: u64, acceptors: &[u64]) -> bool {
        let ballot = self.leader.ballot().unwrap();
        let mut effects = Vec::new();
        for acceptor in acceptors {
            let answer = ProposerMessage::Confirmed { ballot, round: self.round, granted: true };
            effects.extend(receive(&mut self.leader, now, *acceptor, Message::Proposer(answer)));
        }
        effects.iter().any(|effect| matches!(effect, Effect::ReadReady { .. }))
    }
}

#[test]
fn frequent_rounds_ask_the_quorum_that_answered_first_and_all_acceptors_every_4_ms() {
    let mut reader = Reader::after_a_read();
    for now in [1300, 4700] {
        assert_eq!(reader.read(now), [1, 3]);
        assert!(!reader.answer(now + 100, &[1]));
        assert!(reader.answer(now + 200, &[3]));
    }
    assert_eq!(reader.read(5000), ALL);
    assert!(reader.answer(5200, &[1, 2, 3]));
    assert_eq!(reader.read(5300), [1, 2]);
}

#[test]
fn a_narrow_round_without_a_quorum_is_repeated_for_all_acceptors_after_4_ms() {
    let mut reader = Reader::after_a_read();
    assert_eq!(reader.read(1300), [1, 3]);
    assert!(!reader.answer(1400, &[1]));
    assert_eq!(reader.leader.next_deadline(), Some(Time(5300)));
    let narrow = reader.round;
    assert_eq!(reader.wait(5300), ALL);
    let wide = std::mem::replace(&mut reader.round, narrow);
    // The late answer confirms the read, but does not make its node one of the quickest.
    assert!(reader.answer(5350, &[3]));
    reader.round = wide;
    reader.answer(5400, &[1, 2, 3]);
    assert_eq!(reader.read(5500), [1, 2]);
}

#[test]
fn the_other_acceptor_can_complete_such_a_repeat() {
    let mut reader = Reader::after_a_read();
    assert_eq!(reader.read(1300), [1, 3]);
    assert_eq!(reader.wait(5300), ALL);
    assert!(reader.answer(5500, &[1, 2]));
}

#[test]
fn answered_rounds_cause_no_further_one_and_a_later_read_asks_all_acceptors() {
    let mut reader = Reader::after_a_read();
    assert_eq!(reader.read(1300), [1, 3]);
    assert!(reader.answer(1500, &[1, 3]));
    assert_eq!(reader.wait(20_000), [0; 0]);
    assert_eq!(reader.read(20_000), ALL);
}

#[test]
fn with_a_far_or_unmeasured_quorum_each_round_asks_all_acceptors() {
    for mut reader in [Reader::new(Duration::from_millis(200)), Reader::without_measurements()] {
        assert_eq!(reader.read(1000), ALL);
        assert!(reader.answer(1200, &[1, 3]));
        assert_eq!(reader.read(1300), ALL);
    }
}

#[test]
fn a_round_asks_all_acceptors_if_the_quickest_ones_are_no_quorum_of_a_new_membership() {
    let mut reader = Reader::after_a_read();
    let configurations = Configurations::genesis(voters(3).without(NodeId(3)).unwrap());
    let advanced = LocalMessage::Advanced { next: Slot(4), configurations, clock: Time(500) };
    receive(&mut reader.leader, 1250, 1, Message::Local(advanced));
    assert_eq!(reader.read(1300), [1, 2]);
    assert!(!reader.answer(1400, &[1, 3]));
    assert!(reader.answer(1500, &[2]));
}
