//! Memberships form one chain, which is computed from the chosen values on the disks, not from the
//! state of a node. Every membership that a node uses must be part of the chain.

use std::collections::BTreeMap;

use paxos_core::internal::{Life, Quorums, Reconfigure};
use paxos_core::{Configurations, Membership, NodeId, Slot, Value};

/// An id of its own for each life. With it, the checkers treat a rejoin like any replacement.
pub fn member_id(node: NodeId, life: Life) -> NodeId {
    NodeId(node.0 + life.initial_incarnation())
}

/// All memberships so far, by the first slot that they govern.
#[derive(Debug)]
pub struct Memberships {
    newest: Configurations,
    all: BTreeMap<Slot, Membership>,
    /// Their quorums, with each acceptor under its [`member_id`].
    quorums: BTreeMap<Slot, Quorums>,
    /// The newest life of each node that has rejoined.
    lives: BTreeMap<NodeId, Life>,
    /// Chosen values after the first slot that is not known to be chosen.
    waiting: BTreeMap<Slot, Option<Value>>,
    next: Slot,
}

impl Memberships {
    /// A checker for a cluster that starts with this membership.
    pub fn new(genesis: Membership) -> Self {
        Memberships {
            newest: Configurations::genesis(genesis.clone()),
            quorums: BTreeMap::from([(Slot::FIRST, genesis.quorums.clone())]),
            lives: BTreeMap::new(),
            all: BTreeMap::from([(Slot::FIRST, genesis)]),
            waiting: BTreeMap::new(),
            next: Slot::FIRST,
        }
    }

    /// The membership that governs a slot, which must lie in the window of what is chosen.
    pub fn at(&self, slot: Slot) -> &Membership {
        let governing = self.all.range(..=slot).next_back();
        governing.unwrap_or_else(|| self.newest()).1
    }

    /// The quorums of that membership, with each acceptor under its [`member_id`].
    pub fn quorums_at(&self, slot: Slot) -> &Quorums {
        let governing = self.quorums.range(..=slot.max(Slot::FIRST)).next_back();
        governing.expect("the first membership is never removed").1
    }

    /// The newest membership, in effect or not, and the first slot that it governs.
    pub fn newest(&self) -> (&Slot, &Membership) {
        self.all.last_key_value().expect("the first membership is never removed")
    }

    /// The membership that governs a slot, and all later ones.
    pub fn since(&self, slot: Slot) -> impl Iterator<Item = &Membership> {
        let first = self.all.range(..=slot).next_back().map_or(slot, |(from, _)| *from);
        self.all.range(first..).map(|(_, membership)| membership)
    }

    /// The number of membership changes.
    pub fn changes(&self) -> usize {
        self.all.len() - 1
    }

    /// A slot is chosen.
    pub fn chosen(&mut self, slot: Slot, value: &Value) {
        let change = matches!(value, Value::Reconfigure(_)).then(|| value.clone());
        self.waiting.insert(slot, change);
        while let Some(value) = self.waiting.remove(&self.next) {
            if let Some(Value::Reconfigure(change)) = value
                && let Ok(changed) = self.newest.changed(self.next, &change)
            {
                let (from, membership) = changed.newest().clone();
                self.add_quorums(from, &change);
                self.all.insert(from, membership);
                self.newest = changed;
            }
            self.next = self.next.next();
        }
    }

    fn add_quorums(&mut self, from: Slot, change: &Reconfigure) {
        if let Some(node) = Reconfigure::rejoining_node(&change.by) {
            let life = self.lives.entry(node).or_default();
            *life = life.next().expect("a run has few rejoins");
        }
        let quorums = &change.membership.quorums;
        let id = |node| member_id(node, self.lives.get(&node).copied().unwrap_or_default());
        let weights = quorums.acceptors().map(|node| (id(node), quorums.weight([&node])));
        let renamed = Quorums::weighted(weights.collect(), quorums.phase1(), quorums.phase2());
        self.quorums.insert(from, renamed.expect("other ids do not change the intersections"));
    }

    /// A node uses these memberships.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_known(&self, configurations: &Configurations) -> Result<(), String> {
        let (from, membership) = configurations.newest();
        match self.all.get(from) {
            Some(known) if known == membership => Ok(()),
            Some(_) => Err(format!("memberships: two different ones govern from {from} on")),
            None => {
                Err(format!("memberships: the one that governs from {from} on was never chosen"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::NodeId;
    use paxos_core::internal::{Origin, Reconfigure};

    fn genesis() -> Membership {
        let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
        Membership::of_voters(voters).unwrap().with_alpha(4).unwrap()
    }

    fn without(node: u64, base: Slot) -> Value {
        let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
        let membership = genesis().without(NodeId(node)).unwrap();
        let change = Reconfigure { base, membership, origin, by: "admin/ada".to_owned() };
        Value::Reconfigure(Box::new(change))
    }

    #[test]
    fn a_change_is_valid_after_all_earlier_slots_and_only_the_first_of_two_is() {
        let mut memberships = Memberships::new(genesis());
        memberships.chosen(Slot(3), &without(3, Slot(1)));
        memberships.chosen(Slot(2), &without(2, Slot(1)));
        assert_eq!(memberships.changes(), 0, "slot 1 is not chosen yet");
        memberships.chosen(Slot(1), &Value::Noop);
        assert_eq!(memberships.changes(), 1, "the second change has an old base");
        assert_eq!(memberships.newest().0, &Slot(6));
        assert!(memberships.at(Slot(5)).members.contains_key(&NodeId(2)));
        assert!(!memberships.at(Slot(6)).members.contains_key(&NodeId(2)));
    }

    #[test]
    fn a_membership_that_was_never_chosen_is_detected() {
        let mut memberships = Memberships::new(genesis());
        let Value::Reconfigure(change) = without(3, Slot(1)) else { unreachable!() };
        let check_known = Configurations::genesis(genesis()).changed(Slot(2), &change).unwrap();
        assert!(memberships.check_known(&check_known).is_err());
        memberships.chosen(Slot(1), &Value::Noop);
        memberships.chosen(Slot(2), &without(2, Slot(1)));
        assert!(memberships.check_known(&check_known).is_err(), "another membership was chosen");
        memberships.newest = check_known;
        assert!(memberships.check_known(&Configurations::genesis(genesis())).is_ok());
    }
}
