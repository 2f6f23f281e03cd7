//! The slots that a leader has in flight fit into the log queue of an acceptor.

use paxos_core::internal::{HostedRoles, RoleAssembly};
use paxos_core::{Effect, LocalMessage, Message, NodeId, Proposal, Proposer, ProposerOptions};

use crate::support::{advance, campaign, elect, receive, voters};

const QUEUE_BYTES: usize = 32_000;

/// A leader without slots in flight, which continues in slot 3.
fn idle_leader() -> Proposer {
    let roles = RoleAssembly {
        me: NodeId(1),
        incarnation: 1,
        hosted: HostedRoles { accepts: true, learns: true, leads: true },
        genesis: &voters(3),
        memory_bytes: None,
        log_queue_bytes: QUEUE_BYTES,
    };
    let mut leader = roles.proposer(ProposerOptions::default());
    advance(&mut leader, 10, 2, 500);
    campaign(&mut leader, 20);
    elect(&mut leader, 30);
    advance(&mut leader, 40, 3, 500);
    leader
}

/// Proposes 10 batches of this size, and returns how many of them get a slot at once.
fn propose_ten(leader: &mut Proposer, bytes: usize) -> usize {
    let mut effects = Vec::new();
    for ticket in 1..=10 {
        let proposal = Proposal::Commands(vec![1; bytes].into());
        let message = Message::Local(LocalMessage::Propose { ticket, proposal });
        effects.extend(receive(leader, 50, 1, message));
    }
    slots_in(&effects)
}

fn slots_in(effects: &[Effect]) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Proposed { .. })).count()
}

#[test]
fn batches_beyond_half_of_the_queue_wait_until_earlier_ones_are_chosen() {
    assert_eq!(propose_ten(&mut idle_leader(), 100), 10);
    let mut leader = idle_leader();
    assert_eq!(propose_ten(&mut leader, QUEUE_BYTES / 8), 4);
    assert_eq!(slots_in(&advance(&mut leader, 60, 5, 500)), 2);
}

#[test]
fn a_batch_that_exceeds_the_queue_is_proposed_alone() {
    let mut leader = idle_leader();
    assert_eq!(propose_ten(&mut leader, 2 * QUEUE_BYTES), 1);
    assert_eq!(slots_in(&advance(&mut leader, 60, 4, 500)), 1);
}
