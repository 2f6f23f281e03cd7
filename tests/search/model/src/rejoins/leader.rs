//! A node with a proposer and a learner. Messages between the two arrive at once.

use std::collections::VecDeque;

use paxos_core::{
    Configurations, Effect, Envelope, Input, Learner, Message, NodeId, Proposer, ProposerOptions,
    Role, RoleKind, Slot, Time, receivers,
};

/// The clock of all nodes. Acceptors have outwaited their start, and no lease ever expires.
pub(super) const NOW: Time = Time(10_000_000);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leader {
    me: NodeId,
    pub(super) proposer: Proposer,
    pub(super) learner: Learner,
    /// The first slot that its confirmed read does not contain.
    pub(super) read: Option<Slot>,
}

impl Leader {
    pub(super) fn new(me: NodeId, genesis: &Configurations) -> Self {
        let proposer = Proposer::new(me, 1, ProposerOptions::default(), genesis.clone());
        Leader { me, proposer, learner: Learner::new(me, genesis.clone()), read: None }
    }

    /// Handles a message, and appends the messages for other nodes to `sent`.
    pub(super) fn receive(&mut self, from: NodeId, message: Message, sent: &mut Vec<Envelope>) {
        let mut inbox = VecDeque::from([(from, message)]);
        while let Some((from, message)) = inbox.pop_front() {
            let mut effects = Vec::new();
            for kind in receivers(&message) {
                let input = Input::Message(from, message.clone());
                match kind {
                    RoleKind::Proposer => self.proposer.handle(NOW, input, &mut effects),
                    RoleKind::Learner => self.learner.handle(NOW, input, &mut effects),
                    _ => {}
                }
            }
            for effect in effects {
                match effect {
                    Effect::Send(own) if own.to == self.me => {
                        inbox.push_back((own.from, own.message))
                    }
                    Effect::Send(envelope) => sent.push(envelope),
                    Effect::ReadReady { next, .. } => self.read = Some(next),
                    _ => {}
                }
            }
        }
    }
}
