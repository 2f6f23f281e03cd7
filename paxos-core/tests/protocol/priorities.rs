//! How priorities decide the successor of a leader.

use std::time::Duration;

use paxos_core::internal::{ElectionMessage, Heartbeat};
use paxos_core::{
    Ballot, Effect, Election, ElectionOptions, Input, LocalMessage, Message, NodeId, Role, Slot,
    Time,
};

use crate::support::{genesis, receive};

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const PREFERRED: NodeId = NodeId(3);
const BALLOT: Ballot = Ballot { round: 1, node: ME, incarnation: 1 };

/// The election role of a leader, with the messages that it has sent to its proposer.
struct Leader {
    role: Election,
    now: Time,
    sent: Vec<LocalMessage>,
}

impl Leader {
    fn new() -> Self {
        let mut role = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
        let priority = Input::Priority { node: PREFERRED, priority: 1, reaches_quorum: true };
        role.handle(Time(0), priority, &mut Vec::new());
        let mut leader = Leader { role, now: Time(0), sent: Vec::new() };
        leader.receive(ME, Message::Local(LocalMessage::Elected { ballot: BALLOT }));
        leader
    }

    fn receive(&mut self, from: NodeId, message: Message) {
        for effect in receive(&mut self.role, self.now.0, from.0, message) {
            if let Effect::Send(envelope) = effect
                && let Message::Local(message) = envelope.message
            {
                self.sent.push(message);
            }
        }
    }

    /// Lets time pass, while these nodes send a heartbeat every 50 ms.
    fn run(&mut self, millis: u32, followers: &[NodeId]) {
        for _ in 0..millis / 50 {
            self.now = self.now.after(Duration::from_millis(50));
            for follower in followers {
                let heartbeat = Heartbeat {
                    sequence: self.now.0,
                    sent: self.now,
                    leader: Some(BALLOT),
                    next: Slot::FIRST,
                    can_lead: true,
                    ..Heartbeat::default()
                };
                self.receive(*follower, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
            }
        }
    }

    fn has_begun_a_transfer(&self) -> bool {
        self.sent.iter().any(|message| matches!(message, LocalMessage::PauseProposals { .. }))
    }

    /// The node that takes over if the other node catches up before the preferred one.
    fn successor(mut self, to: Option<NodeId>) -> Option<NodeId> {
        self.run(1000, &[OTHER, PREFERRED]);
        self.receive(ME, Message::Local(LocalMessage::Transfer { to }));
        let chosen = LocalMessage::ProposalsChosen { ballot: BALLOT, next: Slot::FIRST };
        self.receive(ME, Message::Local(chosen));
        self.run(50, &[OTHER, PREFERRED]);
        self.sent.iter().find_map(|message| match message {
            LocalMessage::TransferTo { to, .. } => Some(*to),
            _ => None,
        })
    }
}

#[test]
fn a_leader_hands_back_after_the_preferred_node_was_steady_for_five_seconds() {
    let mut leader = Leader::new();
    leader.run(4900, &[OTHER, PREFERRED]);
    assert!(!leader.has_begun_a_transfer());
    leader.run(200, &[OTHER, PREFERRED]);
    assert!(leader.has_begun_a_transfer());
}

#[test]
fn a_leader_does_not_hand_back_to_a_node_that_has_become_silent() {
    let mut leader = Leader::new();
    leader.run(3000, &[OTHER, PREFERRED]);
    leader.run(10_000, &[OTHER]);
    assert!(!leader.has_begun_a_transfer());
}

#[test]
fn a_transfer_waits_for_the_preferred_node_unless_it_names_another_one() {
    assert_eq!(Leader::new().successor(None), Some(PREFERRED));
    assert_eq!(Leader::new().successor(Some(OTHER)), Some(OTHER));
}

#[test]
fn a_leader_does_not_hand_back_to_a_node_with_equal_priority() {
    let mut leader = Leader::new();
    let priority = Input::Priority { node: ME, priority: 1, reaches_quorum: true };
    leader.role.handle(Time(0), priority, &mut Vec::new());
    leader.run(10_000, &[OTHER, PREFERRED]);
    assert!(!leader.has_begun_a_transfer());
}
