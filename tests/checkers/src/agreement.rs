//! Agreement: at most one value is chosen for each slot, and nodes apply only chosen values.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::Record;
use paxos_core::{Ballot, Membership, NodeId, Slot, Value};

use crate::memberships::Memberships;

/// Checks synced records and applied values.
#[derive(Debug)]
pub struct Agreement {
    memberships: Memberships,
    votes: BTreeMap<(Slot, Ballot), (Value, BTreeSet<NodeId>)>,
    chosen: BTreeMap<Slot, Value>,
}

impl Agreement {
    /// A checker for a cluster that starts with this membership.
    pub fn new(genesis: Membership) -> Self {
        let memberships = Memberships::new(genesis);
        Agreement { memberships, votes: BTreeMap::new(), chosen: BTreeMap::new() }
    }

    /// The chain of chosen memberships.
    pub fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    /// The life with this [`member_id`](crate::memberships::member_id) has synced a record.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn synced(&mut self, node: NodeId, record: &Record) -> Result<(), String> {
        let Record::Accepted { slot, ballot, value } = record else { return Ok(()) };
        let empty = || (value.clone(), BTreeSet::new());
        let (known, voters) = self.votes.entry((*slot, *ballot)).or_insert_with(empty);
        if known != value {
            return Err(format!(
                "agreement: {ballot} proposed two values for {slot}: {known} and {value}"
            ));
        }
        voters.insert(node);
        if !self.memberships.quorums_at(*slot).is_phase2(voters.iter()) {
            return Ok(());
        }
        match self.chosen.get(slot) {
            Some(first) if first != value => {
                Err(format!("agreement: {slot} has two chosen values: {first} and {value}"))
            }
            Some(_) => Ok(()),
            None => {
                self.chosen.insert(*slot, value.clone());
                self.memberships.chosen(*slot, value);
                Ok(())
            }
        }
    }

    /// A node applies a value.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(&self, node: NodeId, slot: Slot, value: &Value) -> Result<(), String> {
        match self.chosen.get(&slot) {
            Some(chosen) if chosen == value => Ok(()),
            Some(chosen) => {
                Err(format!("agreement: {node} applies {value} in {slot}, not {chosen}"))
            }
            None => Err(format!("agreement: {node} applies {slot}, which no quorum has synced")),
        }
    }

    /// The value that a quorum has synced for a slot.
    pub fn value(&self, slot: Slot) -> Option<&Value> {
        self.chosen.get(&slot)
    }

    /// The first slot after all chosen ones.
    pub fn next_slot(&self) -> Slot {
        self.chosen.last_key_value().map_or(Slot(1), |(slot, _)| slot.next())
    }

    /// The number of chosen slots.
    pub fn chosen(&self) -> usize {
        self.chosen.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(round: u64, value: &'static [u8]) -> Record {
        let batch = paxos_core::internal::Batch {
            stamp: paxos_core::Time(0),
            by: Ballot::ZERO,
            bytes: value.into(),
        };
        let ballot = Ballot { round, node: NodeId(1), incarnation: 1 };
        Record::Accepted { slot: Slot(1), ballot, value: Value::Commands(batch) }
    }

    fn checker() -> Agreement {
        let voters = (1..=3).map(|id| (NodeId(id), String::new()));
        Agreement::new(Membership::of_voters(voters).unwrap())
    }

    #[test]
    fn two_chosen_values_are_detected() {
        let mut checker = checker();
        for (node, round, value) in [(1, 1, b"x"), (2, 1, b"x"), (2, 2, b"y")] {
            checker.synced(NodeId(node), &accepted(round, value)).unwrap();
        }
        assert!(checker.synced(NodeId(3), &accepted(2, b"y")).is_err());
    }

    #[test]
    fn two_values_of_one_ballot_are_detected() {
        let mut checker = checker();
        checker.synced(NodeId(1), &accepted(1, b"x")).unwrap();
        assert!(checker.synced(NodeId(2), &accepted(1, b"y")).is_err());
    }

    #[test]
    fn a_value_on_only_one_disk_must_not_be_applied() {
        let mut checker = checker();
        checker.synced(NodeId(1), &accepted(1, b"x")).unwrap();
        let Record::Accepted { value, .. } = accepted(1, b"x") else { unreachable!() };
        assert!(checker.applied(NodeId(1), Slot(1), &value).is_err());
        checker.synced(NodeId(2), &accepted(1, b"x")).unwrap();
        assert!(checker.applied(NodeId(1), Slot(1), &value).is_ok());
    }
}
