//! The rules and goals of searches with snapshots.

use paxos_core::internal::SnapshotMessage;
use paxos_core::{Membership, Message, NodeId, Proposer, ProposerMessage, Slot, Value};

use super::store::{Snapshot, Store};
use crate::change::Chain;
use crate::node::{NodeFacts, Vote};
use crate::properties::is_sent;
use crate::system::{State, System};

/// Whether the state and every snapshot of each replica consist of the chosen values, without a
/// gap, and whether its learner continues at the next slot with the right membership.
pub(crate) fn states(chain: &Chain<'_>, nodes: &[&NodeFacts]) -> bool {
    let is_log = |values: &[(Slot, Value)], end: Slot| {
        values.iter().map(|(slot, _)| slot.0).eq(Slot::FIRST.0..end.0)
            && values.iter().all(|(slot, value)| chain.has_chosen(*slot, value))
    };
    nodes.iter().all(|NodeFacts { node, .. }| {
        let (Some(store), Some(learner)) = (&node.store, &node.learner) else { return true };
        let next = learner.next();
        is_log(&store.applied, next)
            && store
                .snapshots
                .iter()
                .all(|snapshot| is_log(&snapshot.values, snapshot.manifest.end))
            && learner.configurations().at(next) == chain.at(next)
    })
}

/// Whether each replica has a snapshot of all slots that it has trimmed. Otherwise it cannot start.
pub(crate) fn restartable(nodes: &[&NodeFacts]) -> bool {
    nodes.iter().all(|known| {
        known.node.store.as_ref().is_none_or(|store| known.durable.trimmed <= store.snapshot_end())
    })
}

/// Whether each chosen value is safe in the membership of its slot or in a later one.
pub(crate) fn survival(chain: &Chain<'_>, nodes: &[&NodeFacts]) -> bool {
    chain.chosen.iter().all(|vote| {
        let later = chain.links.iter().filter(|(from, _)| *from > vote.slot);
        is_safe(vote, chain.at(vote.slot), true, nodes)
            || later.into_iter().any(|(_, membership)| is_safe(vote, membership, false, nodes))
    })
}

/// Whether a chosen value survives every loss of disks that a membership tolerates: each phase 1
/// quorum has it in a vote or in a snapshot. Votes count only if the membership governs the slot.
/// A membership with a wiped member tolerates less than it should, and does not count at all.
fn is_safe(vote: &Vote, membership: &Membership, governs: bool, nodes: &[&NodeFacts]) -> bool {
    let members = || nodes.iter().filter(|known| membership.members.contains_key(&known.node.me));
    if members().any(|known| known.node.is_wiped) {
        return false;
    }
    let has_vote = |known: &NodeFacts| {
        governs
            && known.durable.accepted.get(&vote.slot).is_some_and(|(_, value)| *value == vote.value)
    };
    let has_snapshot = |known: &NodeFacts| {
        let mut values = snapshots(known).flat_map(|snapshot| &snapshot.values);
        values.any(|(slot, value)| *slot == vote.slot && *value == vote.value)
    };
    let is_quorum = |select: &dyn Fn(&NodeFacts) -> bool| {
        membership
            .quorums
            .is_phase1(members().filter(|known| select(known)).map(|known| &known.node.me))
    };
    if !is_quorum(&|known| !has_vote(known) && !has_snapshot(known)) {
        return true;
    }
    // If witnesses alone form a quorum, as many replicas as acceptors can be lost besides.
    let losses = membership.quorums.acceptors().count() - membership.quorums.phase1() as usize;
    is_quorum(&|known| known.node.store.is_none())
        && members().filter(|known| has_snapshot(known)).count() > losses
}

/// Whether a node has trimmed a slot.
pub(crate) fn has_trimmed(known: &NodeFacts) -> bool {
    known.durable.trimmed > Slot::FIRST && !known.node.is_wiped
}

/// Whether a node leads, and a promise of its ballot reports trimmed slots that it lacks.
pub(crate) fn leads_behind_trim(system: &System, state: &State, known: &NodeFacts) -> bool {
    let node = &known.node;
    node.proposer.as_ref().is_some_and(Proposer::leads)
        && is_sent(system, state, |envelope| {
            matches!(&envelope.message, Message::Proposer(ProposerMessage::Promise(page))
                if Some(page.ballot) == node.ballot() && page.trimmed > node.next())
        })
}

/// Whether a replica has a fetched snapshot that satisfies the condition.
pub(crate) fn has_fetched(known: &NodeFacts, condition: fn(&Store, &Snapshot) -> bool) -> bool {
    let Some(store) = &known.node.store else { return false };
    store.snapshots.iter().any(|snapshot| snapshot.is_fetched && condition(store, snapshot))
}

/// Whether a replica has completed a snapshot, and asked some peer only for the rest of it.
pub(crate) fn has_resumed(system: &System, state: &State, known: &NodeFacts) -> bool {
    let has_asked = |peer: NodeId, for_rest: bool| {
        is_sent(system, state, |envelope| {
            (envelope.from, envelope.to) == (known.node.me, peer)
                && matches!(envelope.message, Message::Snapshot(SnapshotMessage::FetchChunk {
                    offset, ..
                }) if (offset > 0) == for_rest)
        })
    };
    has_fetched(known, |_, _| true)
        && system.configuration.nodes().any(|peer| has_asked(peer, true) && !has_asked(peer, false))
}

fn snapshots(known: &NodeFacts) -> impl Iterator<Item = &Snapshot> {
    known.node.store.iter().flat_map(|store| &store.snapshots)
}
