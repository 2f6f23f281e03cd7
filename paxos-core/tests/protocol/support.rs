//! What the tests of single roles share.

use paxos_core::{Configurations, Effect, Input, Membership, Message, NodeId, Role, Time};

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
