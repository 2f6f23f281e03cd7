//! What the tests of single roles share.

use paxos_core::internal::Promise;
use paxos_core::{
    Configurations, Effect, Input, LocalMessage, Membership, Message, NodeId, Proposer,
    ProposerMessage, ProposerOptions, Role, Slot, Time,
};

pub fn voters(count: u64) -> Membership {
    Membership::of_voters((1..=count).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
}

/// Three voters.
pub fn genesis() -> Configurations {
    Configurations::genesis(voters(3))
}

pub fn receive(role: &mut dyn Role, now: u64, from: u64, message: Message) -> Vec<Effect> {
    let mut effects = Vec::new();
    role.handle(Time(now), Input::Message(NodeId(from), message), &mut effects);
    effects
}

/// Tells the leader the first slot not known to be chosen, and replicated time there.
pub fn advance(leader: &mut Proposer, now: u64, next: u64, clock: u64) -> Vec<Effect> {
    let (next, configurations, clock) = (Slot(next), genesis(), Time(clock));
    let advanced = LocalMessage::Advanced { next, configurations, clock };
    receive(leader, now, 1, Message::Local(advanced))
}

pub fn campaign(proposer: &mut Proposer, now: u64) {
    receive(proposer, now, 1, Message::Local(LocalMessage::Campaign { given_up: None }));
}

/// Two empty acceptors promise the ballot of the campaign.
pub fn elect(candidate: &mut Proposer, now: u64) -> Vec<Effect> {
    let (ballot, mut effects) = (candidate.ballot().unwrap(), Vec::new());
    for node in [1, 2] {
        let (first, next, trimmed, accepted) = (Slot(2), None, Slot(0), Vec::new());
        let promise = ProposerMessage::Promise(Promise { ballot, first, next, trimmed, accepted });
        effects.extend(receive(candidate, now, node, Message::Proposer(promise)));
    }
    assert!(candidate.leads());
    effects
}

/// A leader that was elected at the time 30, and continues in slot 2.
pub fn leader(options: ProposerOptions) -> Proposer {
    let mut leader = Proposer::new(NodeId(1), 1, options, genesis());
    advance(&mut leader, 10, 2, 500);
    campaign(&mut leader, 20);
    elect(&mut leader, 30);
    leader
}
