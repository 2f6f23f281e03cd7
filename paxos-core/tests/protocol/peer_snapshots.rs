//! What a learner concludes from the snapshots of its peers.

use paxos_core::internal::{ElectionMessage, Heartbeat, Origin, Reconfigure};
use paxos_core::{
    Ballot, Configurations, Effect, Learner, LearnerMessage, LocalMessage, Message, NodeId, Slot,
    Value,
};

use crate::support::{receive, voters};

const ME: NodeId = NodeId(1);
const BALLOT: Ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
const SNAPSHOT_END: Slot = Slot(5);

/// An empty learner with a window of 4 slots. Its three peers have snapshots.
fn lagging_learner() -> Learner {
    let mut learner = Learner::new(ME, Configurations::genesis(voters(4).with_alpha(4).unwrap()));
    for peer in 2..=4 {
        let heartbeat = Heartbeat { snapshot_end: SNAPSHOT_END, ..Heartbeat::default() };
        receive(&mut learner, 0, peer, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
    }
    learner
}

fn reports(learner: &mut Learner, message: LearnerMessage, report: LocalMessage) -> bool {
    let report = Message::Local(report);
    let effects = receive(learner, 0, BALLOT.node.0, Message::Learner(message));
    effects.iter().any(|effect| matches!(effect, Effect::Send(sent) if sent.message == report))
}

#[test]
fn a_membership_with_enough_snapshots_settles_when_the_log_reaches_it() {
    let mut learner = lagging_learner();
    let (base, members) = learner.configurations().newest().clone();
    let membership = members.without(NodeId(4)).unwrap();
    let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
    let change = Reconfigure { base, membership, origin, by: "admin/ada".to_owned() };
    let values = [Value::Reconfigure(change.into()), Value::Noop, Value::Noop, Value::Noop];
    for (slot, value) in (1..).map(Slot).zip(values) {
        let chosen = LearnerMessage::Chosen { ballot: BALLOT, slot, value: Some(value) };
        let settles = reports(&mut learner, chosen, LocalMessage::Settled { from: SNAPSHOT_END });
        assert_eq!(settles, slot.next() == SNAPSHOT_END, "{slot}");
    }
}

#[test]
fn slots_are_missing_until_the_fetched_log_reaches_the_snapshot_of_its_sender() {
    let mut learner = lagging_learner().with_log_on_disk(true);
    for first in (1..=5).map(Slot) {
        let chosen = vec![(BALLOT, Value::Noop)];
        let fill = LearnerMessage::Fill { first, chosen, end: Slot(9), snapshot: None };
        let missing = LocalMessage::MissingSlots { peer: ME, end: SNAPSHOT_END };
        assert_eq!(reports(&mut learner, fill, missing), first.next() < SNAPSHOT_END, "{first}");
    }
}
