//! Membership changes: the changes that a search requests, and the memberships that result
//! according to the disks.
//!
//! The chain of memberships is computed without production code. A chosen change is valid if its
//! base is the newest membership and in effect. It takes effect alpha slots later.

use std::collections::BTreeSet;

use paxos_core::{Membership, Slot, Value};

use super::node::{NodeFacts, Vote};

/// The membership changes that are requested during a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// The ids of the first acceptors.
    pub before: &'static [u64],
    /// The new acceptors that a client requests from each proposer before it sends commands. If
    /// empty, the proposer receives only commands. Both changes are based on the first membership.
    pub into: [&'static [u64]; 2],
    /// The number of slots after which a change takes effect. It is also the size of the window.
    pub alpha: u64,
}

impl Change {
    /// The number of nodes that are acceptors in any of the memberships. All other nodes have
    /// higher ids.
    pub const fn acceptors(&self) -> u64 {
        let sets = [self.before, self.into[0], self.into[1]];
        let mut highest = 0;
        let mut set = 0;
        while set < sets.len() {
            let mut index = 0;
            while index < sets[set].len() {
                let node = sets[set][index];
                highest = if node > highest { node } else { highest };
                index += 1;
            }
            set += 1;
        }
        highest
    }
}

/// The chosen values and the memberships according to the disks. In each slot only the acceptors of
/// its own membership count. This is computed independently of the production code.
pub(super) struct Chain<'a> {
    /// Every membership and the first slot that it governs.
    pub(super) links: Vec<(Slot, &'a Membership)>,
    /// Every accepted value that a phase 2 quorum has accepted under the same ballot.
    pub(super) chosen: Vec<&'a Vote>,
    /// The first slot that is not chosen.
    pub(super) next: Slot,
}

impl<'a> Chain<'a> {
    pub(super) fn of(genesis: &'a Membership, nodes: &[&'a NodeFacts]) -> Self {
        let links = vec![(Slot::FIRST, genesis)];
        let mut chain = Chain { links, chosen: Vec::new(), next: Slot::FIRST };
        let votes = || nodes.iter().flat_map(|known| &known.votes);
        let slots: BTreeSet<Slot> = votes().map(|vote| vote.slot).collect();
        for slot in slots {
            let quorums = &chain.at(slot).quorums;
            let is_chosen = |vote: &&Vote| {
                let voters = nodes.iter().filter(|known| known.votes.contains(vote));
                vote.slot == slot && quorums.is_phase2(voters.map(|known| &known.node.me))
            };
            let chosen: Vec<_> = votes().filter(is_chosen).collect();
            if let Some(vote) = chosen.first().filter(|vote| vote.slot == chain.next) {
                chain.apply(vote);
            }
            chain.chosen.extend(chosen);
        }
        chain
    }

    /// Applies a chosen value. A membership change is valid if it is based on the newest membership
    /// and that one is in effect.
    fn apply(&mut self, vote: &'a Vote) {
        let (newest, membership) = self.newest();
        if let Value::Reconfigure(change) = &vote.value
            && change.base == newest
            && vote.slot >= newest
        {
            self.links.push((vote.slot.plus(membership.alpha), &change.membership));
        }
        self.next = vote.slot.next();
    }

    /// The membership that governs a slot.
    pub(super) fn at(&self, slot: Slot) -> &'a Membership {
        let governing = self.links.iter().rev().find(|(from, _)| *from <= slot);
        governing.unwrap_or(&self.links[0]).1
    }

    /// Whether this value is chosen for the slot.
    pub(super) fn has_chosen(&self, slot: Slot, value: &Value) -> bool {
        self.chosen.iter().any(|vote| vote.slot == slot && vote.value == *value)
    }

    /// The newest membership, in effect or not, and the first slot that it governs.
    pub(super) fn newest(&self) -> (Slot, &'a Membership) {
        self.links[self.links.len() - 1]
    }

    /// Whether a chosen membership change is void.
    pub(super) fn has_void(&self) -> bool {
        let mut changes = self.chosen.iter().filter_map(|vote| match &vote.value {
            Value::Reconfigure(change) => Some((vote.slot, &change.membership)),
            _ => None,
        });
        changes.any(|(slot, membership)| {
            slot < self.next
                && !self.links.iter().any(|(from, known)| {
                    *known == membership && *from == slot.plus(membership.alpha)
                })
        })
    }
}
