//! When a replica may run a slot. Nodes 1 to 3 are the deciders.

use paxos_core::internal::GateDecision::{Run, RunWatched, Wait};
use paxos_core::internal::{
    ClusterEntry, CommandPlace, DropEntry, DropGate, DropLedger, DropMessage, DropOutput,
    FoundNote, GateDecision, GateOptions, Life, SlotHold, SlotNote,
};
use paxos_core::{FrameworkVersion, NodeId, Slot, Value};

use super::{place, second, verdict};
use crate::support::genesis;
use crate::values::batch;

const HOLD: SlotHold = SlotHold { life: Life::FIRST, round: 0, blamed: 0 };

struct Node {
    options: GateOptions,
    gate: DropGate,
    stored: DropLedger,
}

impl Node {
    fn new(id: u64) -> Self {
        let options = GateOptions::new(NodeId(id), 1);
        let stored = DropLedger::default();
        let gate = DropGate::new(options, FoundNote::Closed(SlotNote::FIRST), stored.clone());
        Node { options, gate, stored }
    }

    /// Node 1, after two failures in the first command of slot 1.
    fn holder() -> Self {
        let mut node = Node::new(1);
        assert_eq!(node.fail_in(1), RunWatched);
        assert_eq!(node.fail_in(1), Wait);
        node
    }

    fn restart(&mut self, found: fn(SlotNote) -> FoundNote) {
        if self.gate.take_changed() {
            self.stored = self.gate.ledger().clone();
        }
        self.options.incarnation += 1;
        self.gate = DropGate::new(self.options, found(self.gate.note()), self.stored.clone());
    }

    fn lose_power(&mut self) {
        self.restart(|_| FoundNote::Stale(SlotNote::FIRST));
    }

    fn admit(&mut self, slot: u64) -> GateDecision {
        self.gate.admit(Slot(slot), FrameworkVersion::V4, &genesis())
    }

    fn complete(&mut self, slot: u64) {
        assert_ne!(self.admit(slot), Wait);
        self.gate.on_completed(Slot(slot));
    }

    /// Fails in the first command of a slot, and returns the decision of the next run.
    fn fail_in(&mut self, slot: u64) -> GateDecision {
        match self.admit(slot) {
            Wait => panic!("the slot does not run"),
            RunWatched => self.gate.on_command(Some(0)),
            Run => {}
        }
        self.restart(FoundNote::Interrupted);
        self.admit(slot)
    }

    fn learn(&mut self, slot: u64, entry: DropEntry) {
        self.gate.on_chosen(Slot(slot), &batch(0, ClusterEntry::Drops(entry).encode()));
    }

    fn receive_hold(&mut self, from: u64, slot: u64, hold: SlotHold) {
        let message = DropMessage::Waiting { slot: Slot(slot), hold: Some(hold) };
        assert_eq!(self.gate.on_message(NodeId(from), message), None);
    }

    fn poll(&mut self, seconds: u64) -> Vec<DropOutput> {
        self.gate.poll(second(seconds), FrameworkVersion::V4, true)
    }

    fn proposal(&mut self, seconds: u64) -> Option<DropEntry> {
        self.poll(seconds).into_iter().find_map(|output| match output {
            DropOutput::Propose(entry) => Some(entry),
            _ => None,
        })
    }

    /// The next proposal, and the seconds until it.
    fn await_proposal(&mut self) -> (DropEntry, u64) {
        (0..3600).find_map(|seconds| Some((self.proposal(seconds)?, seconds))).unwrap()
    }

    fn ask(&mut self, peer: &mut Node) {
        let DropOutput::Broadcast(question) = self.poll(0).remove(0) else { panic!("no question") };
        if let Some(DropOutput::Send(to, answer)) = peer.gate.on_message(self.options.me, question)
        {
            assert_eq!(to, self.options.me);
            self.gate.on_message(peer.options.me, answer);
        }
    }

    fn drops(&self) -> Vec<CommandPlace> {
        self.gate.ledger().drops.iter().copied().collect()
    }
}

#[test]
fn the_holds_of_all_deciders_drop_the_last_blamed_command() {
    let mut node = Node::holder();
    node.receive_hold(2, 1, SlotHold { blamed: 2, ..HOLD });
    assert_eq!(node.proposal(0), None);
    node.receive_hold(3, 1, HOLD);
    assert_eq!(node.proposal(0), Some(verdict(1, 0, Some(2))));
    assert_eq!(node.admit(1), Wait);
    node.learn(2, verdict(1, 0, Some(2)));
    assert_eq!(node.admit(1), RunWatched);
    node.lose_power();
    assert_eq!(node.drops(), [place(1, 2)]);
}

#[test]
fn a_hold_of_another_slot_round_life_or_node_does_not_count() {
    let mut node = Node::holder();
    node.receive_hold(2, 1, HOLD);
    node.receive_hold(3, 2, HOLD);
    node.receive_hold(3, 1, SlotHold { round: 1, ..HOLD });
    node.receive_hold(3, 1, SlotHold { life: Life::FIRST.next().unwrap(), ..HOLD });
    node.receive_hold(4, 1, HOLD);
    assert_eq!(node.proposal(0), None);
    assert_eq!(node.gate.wait(second(0)).unwrap().missing, [NodeId(3)]);
}

#[test]
fn retries_become_rarer_until_the_node_restarts_during_its_hold() {
    let mut node = Node::holder();
    for (round, seconds) in (0..).zip([30, 60, 120, 240, 480, 960, 960]) {
        assert_eq!(node.await_proposal(), (verdict(1, round, None), seconds));
        for (slot, logged) in (2..).zip(0..=round) {
            node.learn(slot, verdict(1, logged, None));
        }
        assert_eq!(node.fail_in(1), Wait);
    }
    node.restart(FoundNote::Closed);
    assert_eq!(node.admit(1), Wait);
    assert_eq!(node.await_proposal(), (verdict(1, 7, None), 10));
}

#[test]
fn the_verdicts_of_an_ended_round_neither_drop_a_command_nor_end_a_hold() {
    let mut node = Node::holder();
    node.learn(2, verdict(1, 0, None));
    node.fail_in(1);
    node.lose_power();
    node.learn(2, verdict(1, 0, None));
    node.learn(3, verdict(1, 0, Some(0)));
    assert_eq!(node.admit(1), Wait);
    assert_eq!(node.drops(), []);
}

#[test]
fn a_replay_with_a_stale_note_keeps_the_round_of_a_later_slot() {
    let mut node = Node::new(1);
    node.learn(3, verdict(1, 0, None));
    node.learn(4, verdict(2, 0, None));
    node.complete(1);
    node.admit(2);
    node.lose_power();
    node.learn(3, verdict(1, 0, None));
    node.complete(1);
    let attempt = node.gate.ledger().attempt.unwrap();
    assert_eq!((attempt.slot, attempt.round), (Slot(2), 1));
}

#[test]
fn a_failure_in_the_replay_or_between_commands_begins_no_hold() {
    let mut node = Node::new(1);
    node.complete(1);
    assert_eq!(node.fail_in(1), Run);
    assert_eq!(node.admit(2), RunWatched);
    node.gate.on_command(Some(0));
    node.gate.on_command(None);
    node.restart(FoundNote::Interrupted);
    assert_eq!(node.admit(2), RunWatched);
}

#[test]
fn after_a_power_loss_a_node_holds_only_slots_after_its_own_started_entry() {
    let started = |id, incarnation| DropEntry::Started { node: NodeId(id), incarnation };
    let mut node = Node::new(1);
    node.lose_power();
    assert_eq!(node.proposal(0), Some(started(1, 2)));
    assert_eq!(node.await_proposal(), (started(1, 2), 1));
    node.learn(1, started(1, 1));
    node.learn(2, started(2, 2));
    node.learn(4, started(1, 2));
    assert!(!node.gate.needs_polls(FrameworkVersion::V4));
    for slot in 1..=3 {
        assert_eq!(node.fail_in(slot), Run);
        node.complete(slot);
    }
    node.complete(4);
    assert_eq!(node.fail_in(5), RunWatched);
    assert_eq!(node.fail_in(5), Wait);
}

#[test]
fn a_node_that_withdraws_its_consent_keeps_its_hold_until_a_retry() {
    let mut node = Node::holder();
    node.options.consents = false;
    node.restart(FoundNote::Closed);
    assert_eq!(node.admit(1), Wait);
    node.receive_hold(2, 1, HOLD);
    node.receive_hold(3, 1, HOLD);
    let question = DropMessage::Waiting { slot: Slot(1), hold: None };
    assert_eq!(node.poll(0), [DropOutput::Broadcast(question)]);
    assert_eq!(node.await_proposal(), (verdict(1, 0, None), 10));
    node.learn(2, verdict(1, 0, None));
    assert_eq!(node.fail_in(1), Run);
}

#[test]
fn a_peer_that_has_completed_the_slot_ends_a_hold_for_good() {
    let mut node = Node::holder();
    let mut peer = Node::new(2);
    node.ask(&mut peer);
    assert_eq!(node.admit(1), Wait);
    peer.complete(1);
    node.ask(&mut peer);
    assert!(!node.gate.holds());
    assert_eq!(node.fail_in(1), Run);
}

#[test]
fn a_new_replica_gets_the_drops_in_pages_without_a_gap() {
    let mut peer = Node::new(1);
    peer.gate.on_state(Slot(400), (1..=300).map(|slot| place(slot, 0)));
    let mut node = Node::new(4);
    let later = DropMessage::Completed { first: Slot(301), end: Slot(400), drops: Vec::new() };
    node.gate.on_message(NodeId(1), later);
    for slot in [1, 258] {
        assert_eq!(node.admit(slot), Wait);
        node.ask(&mut peer);
        assert_eq!(node.admit(slot), Run);
    }
    assert_eq!(node.drops(), peer.drops());
    assert_eq!(node.admit(400), Wait);
}

#[test]
fn a_new_replica_seals_the_log_after_a_minute_without_a_hold() {
    let seal = DropEntry::Seal { end: Slot(3) };
    let mut node = Node::new(4);
    node.gate.on_chosen(Slot(1), &Value::Noop);
    node.learn(2, verdict(1, 0, Some(0)));
    assert_eq!(node.admit(1), Wait);
    assert_eq!(node.proposal(0), None);
    node.receive_hold(1, 1, HOLD);
    assert_eq!([50, 109, 110].map(|seconds| node.proposal(seconds)), [None, None, Some(seal)]);
    node.learn(3, seal);
    node.learn(4, verdict(1, 1, Some(1)));
    node.complete(1);
    node.complete(2);
    assert_eq!(node.drops(), [place(1, 0)]);
    assert_eq!(node.admit(3), Wait);
}

#[test]
fn no_replica_waits_before_the_fourth_version() {
    let mut node = Node::new(4);
    node.lose_power();
    assert_eq!(node.gate.admit(Slot(1), FrameworkVersion::V3, &genesis()), Run);
    assert_eq!(node.gate.poll(second(0), FrameworkVersion::V3, true), []);
}
