//! How the upkeep of node 1 passes on the outputs of its gate.

use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::{
    ClusterEntry, DiskCondition, DivergenceCheck, DropEntry, DropMessage, DropOutput, DropStatus,
    LinkMeasurement, MembershipStatus, Readings, Replica, SlotWait, Upkeep, UpkeepEffect,
    UpkeepInput, UpkeepMessage, UpkeepOptions,
};
use paxos_core::{Ballot, LeaderChange, LocalMessage, NodeId, Proposal, Slot, Time};

use super::verdict;
use crate::sum::Sum;
use crate::support::genesis;

const ME: NodeId = NodeId(1);
const QUESTION: DropMessage = DropMessage::Waiting { slot: Slot(1), hold: None };

struct Node {
    upkeep: Upkeep,
    readings: Readings,
}

/// An effect that concerns drops.
#[derive(Debug, PartialEq)]
enum Relayed {
    Message(u64, DropMessage),
    Forwarded(u64, DropEntry),
    Proposed(DropEntry),
    Condition(DiskCondition),
}

impl Node {
    fn with_leader(leader: u64) -> Self {
        let upkeep = Upkeep::new(
            UpkeepOptions::new(ME, 1, Replica::<Sum>::types(), Default::default()),
            MembershipStatus { configurations: genesis(), settled: true },
            DivergenceCheck::new(ME, 1, 0),
            None,
        );
        let mut node = Node { upkeep, readings: Readings::default() };
        let links = [2, 3].map(|peer| (NodeId(peer), LinkMeasurement::default()));
        node.handle(UpkeepInput::Measured(links.into_iter().collect()));
        let leader = Some(Ballot { round: 1, node: NodeId(leader), incarnation: 1 });
        node.handle(UpkeepInput::Leader(LeaderChange { leader, why: String::new(), took: None }));
        node
    }

    fn relay(&mut self, output: DropOutput) -> Vec<Relayed> {
        self.handle(UpkeepInput::Drops(output))
    }

    fn receive(&mut self, entry: DropEntry) -> Vec<Relayed> {
        self.handle(UpkeepInput::Message(NodeId(3), UpkeepMessage::ProposeDrop(entry)))
    }

    fn handle(&mut self, input: UpkeepInput) -> Vec<Relayed> {
        let mut effects = Vec::new();
        self.upkeep.handle(self.readings, input, &mut effects);
        effects.into_iter().filter_map(relayed).collect()
    }
}

fn relayed(effect: UpkeepEffect) -> Option<Relayed> {
    Some(match effect {
        UpkeepEffect::Send(to, UpkeepMessage::Drops(message)) => Relayed::Message(to.0, message),
        UpkeepEffect::Send(to, UpkeepMessage::ProposeDrop(entry)) => {
            Relayed::Forwarded(to.0, entry)
        }
        UpkeepEffect::Local(LocalMessage::DiskCondition { condition }) => {
            Relayed::Condition(condition)
        }
        UpkeepEffect::Local(LocalMessage::Propose {
            proposal: Proposal::Commands(bytes), ..
        }) => {
            let ClusterEntry::Drops(entry) = ClusterEntry::decode(&bytes)? else { return None };
            Relayed::Proposed(entry)
        }
        _ => return None,
    })
}

#[test]
fn messages_reach_their_peers_until_the_node_stops_at_a_fork() {
    let mut node = Node::with_leader(2);
    let to = |peer| Relayed::Message(peer, QUESTION);
    assert_eq!(node.relay(DropOutput::Broadcast(QUESTION)), [to(2), to(3)]);
    assert_eq!(node.relay(DropOutput::Send(NodeId(3), QUESTION)), [to(3)]);
    node.readings.has_stopped = true;
    node.handle(UpkeepInput::Timeout);
    assert_eq!(node.relay(DropOutput::Broadcast(QUESTION)), []);
}

#[test]
fn a_follower_forwards_only_its_own_verdicts() {
    let mut node = Node::with_leader(2);
    let entry = verdict(1, 0, Some(0));
    assert_eq!(node.relay(DropOutput::Propose(entry)), [Relayed::Forwarded(2, entry)]);
    assert_eq!(node.receive(entry), []);
}

#[test]
fn only_a_leader_seals_the_log() {
    let seal = DropEntry::Seal { end: Slot(2) };
    assert_eq!(Node::with_leader(1).relay(DropOutput::Propose(seal)), [Relayed::Proposed(seal)]);
    assert_eq!(Node::with_leader(2).relay(DropOutput::Propose(seal)), []);
}

#[test]
fn a_leader_proposes_the_same_verdict_twice_a_second() {
    let mut node = Node::with_leader(1);
    let entry = verdict(1, 0, Some(0));
    for (ms, count) in [(0, 1), (499, 0), (500, 1)] {
        node.readings.now = Time(0).after(Duration::from_millis(ms));
        assert_eq!(node.receive(entry).len(), count, "{ms} ms");
    }
}

#[test]
fn a_leader_proposes_64_entries_at_once_and_none_with_a_full_log() {
    for (is_log_full, count) in [(false, 64), (true, 0)] {
        let mut node = Node::with_leader(1);
        node.readings.is_log_full = is_log_full;
        assert_eq!((1..100).flat_map(|slot| node.receive(verdict(slot, 0, None))).count(), count);
    }
}

#[test]
fn a_holding_leader_counts_as_stalled_and_still_proposes_the_verdict() {
    let mut node = Node::with_leader(1);
    let wait = Some(SlotWait { slot: Slot(1), blamed: Some(0), missing: Vec::new() });
    let holding = DropOutput::Status(Arc::new(DropStatus { wait, ..DropStatus::default() }));
    assert_eq!(node.relay(holding), [Relayed::Condition(DiskCondition::Stalled)]);
    let entry = verdict(1, 0, Some(0));
    assert_eq!(node.relay(DropOutput::Propose(entry)), [Relayed::Proposed(entry)]);
    let running = DropOutput::Status(Arc::default());
    assert_eq!(node.relay(running), [Relayed::Condition(DiskCondition::Healthy)]);
}
