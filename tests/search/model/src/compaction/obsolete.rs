//! Messages that their receiver has moved beyond. Larger searches lose them, so that histories
//! which differ only in such messages end in the same state.

use paxos_core::internal::SnapshotMessage;
use paxos_core::{AcceptorMessage, LearnerMessage, Message, ProposerMessage, Slot};

use crate::configuration::Configuration;
use crate::node::{Node, NodeFacts};

/// Whether a message is of no more use, now and in every later state.
pub(crate) fn is_obsolete(
    message: &Message,
    sender: &Node,
    receiver: &NodeFacts,
    bounds: &Configuration,
) -> bool {
    let NodeFacts { node, durable, .. } = receiver;
    // A crash can lose every chosen slot that no snapshot covers.
    let learned = |node: &Node| match &node.store {
        Some(store) if bounds.crashes(node.me, node.incarnation) => store.snapshot_end(),
        Some(store) => store.next(),
        None => Slot(u64::MAX),
    };
    let is_rejected = |ballot| ballot < durable.promised && !bounds.nacks;
    match message {
        _ if node.is_wiped => true,
        Message::Acceptor(AcceptorMessage::Prepare { ballot, .. }) => {
            is_rejected(*ballot)
                || (*ballot == durable.promised && sender.ballot() != Some(*ballot))
        }
        Message::Acceptor(AcceptorMessage::Accept { ballot, slot, .. }) => {
            (is_rejected(*ballot) || *slot < durable.trimmed) && *slot < learned(node)
        }
        Message::Acceptor(AcceptorMessage::Trim { below }) => *below <= durable.trimmed,
        Message::Proposer(ProposerMessage::Promise(page)) => {
            node.ballot() != Some(page.ballot) || learned(node) > Slot(bounds.slots)
        }
        Message::Learner(
            LearnerMessage::Accepted { slot, .. } | LearnerMessage::Chosen { slot, .. },
        ) => *slot < learned(node),
        Message::Learner(LearnerMessage::Fetch { first }) => *first < learned(sender),
        Message::Learner(LearnerMessage::Fill { first, chosen, snapshot, .. }) => {
            snapshot.unwrap_or(first.plus(chosen.len() as u64)) <= learned(node)
        }
        Message::Snapshot(SnapshotMessage::FetchChunk { end, .. }) => *end <= learned(sender),
        Message::Snapshot(SnapshotMessage::Chunk { snapshot, .. }) => snapshot.end <= learned(node),
        _ => false,
    }
}
