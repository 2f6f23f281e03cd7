//! Every node applies the slots in order and without gaps, applies only values that clients sent,
//! and reaches the same states.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use paxos_core::{NodeId, Proposal, Slot, Value};
use rustc_hash::FxHasher;

/// Checks the values that nodes apply.
#[derive(Debug, Default)]
pub struct Replication {
    submitted: BTreeSet<u64>,
    /// For each node: the first slot that it has not applied.
    next: BTreeMap<NodeId, Slot>,
    states: BTreeMap<Slot, (NodeId, u64)>,
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = FxHasher::default();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Replication {
    /// A client has sent this proposal.
    pub fn submitted(&mut self, proposal: &Proposal) {
        self.submitted.insert(match proposal {
            Proposal::Commands(bytes) => hash(&&bytes[..]),
            Proposal::Reconfigure(change) => hash(change),
        });
    }

    /// A node starts a run in which it has already applied every slot below `next`.
    pub fn started(&mut self, node: NodeId, next: Slot) {
        self.next.insert(node, next);
    }

    /// A node restores a snapshot of every slot below `next`.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn restored(&mut self, node: NodeId, next: Slot) -> Result<(), String> {
        let known = self.next.entry(node).or_insert(Slot::FIRST);
        if next < *known {
            return Err(format!("replication: {node} goes back from {known} to {next}"));
        }
        *known = next;
        Ok(())
    }

    /// The first slot that a node has not applied.
    pub fn next(&self, node: NodeId) -> Slot {
        self.next.get(&node).copied().unwrap_or(Slot::FIRST)
    }

    /// A node applies the value of a slot.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applies(&mut self, node: NodeId, slot: Slot, value: &Value) -> Result<(), String> {
        let next = self.next.entry(node).or_insert(Slot::FIRST);
        if slot != *next {
            return Err(format!("replication: {node} applies {slot} instead of {next}"));
        }
        *next = slot.next();
        let sent = match value {
            // A leader creates empty batches itself, to advance the time.
            Value::Commands(batch) if batch.bytes.is_empty() => return Ok(()),
            Value::Commands(batch) => hash(&&batch.bytes[..]),
            Value::Reconfigure(change) => hash(change),
            Value::Noop => return Ok(()),
        };
        if self.submitted.contains(&sent) {
            return Ok(());
        }
        Err(format!("replication: {node} applies a value in {slot} that no client sent"))
    }

    /// The state of a node after a slot.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn state(&mut self, node: NodeId, slot: Slot, snapshot: &[u8]) -> Result<(), String> {
        let mine = hash(&snapshot);
        let (first, known) = self.states.entry(slot).or_insert((node, mine));
        if *known == mine {
            return Ok(());
        }
        Err(format!("replication: after {slot} the states of {node} and {first} differ"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::{Batch, Time};

    const N: NodeId = NodeId(1);

    #[test]
    fn gaps_repeats_and_unknown_values_are_detected() {
        let mut checker = Replication::default();
        assert!(checker.applies(N, Slot(1), &Value::Noop).is_ok());
        assert!(checker.applies(N, Slot(3), &Value::Noop).is_err());
        let mut checker = Replication::default();
        checker.submitted(&Proposal::Commands(b"x".as_slice().into()));
        let batch = |bytes: &'static [u8]| {
            Value::Commands(Batch {
                stamp: Time(0),
                by: paxos_core::Ballot::ZERO,
                bytes: bytes.into(),
            })
        };
        assert!(checker.applies(N, Slot(1), &batch(b"x")).is_ok());
        assert!(checker.applies(N, Slot(1), &batch(b"x")).is_err(), "twice");
        assert!(checker.applies(N, Slot(2), &batch(b"y")).is_err(), "never sent");
    }

    #[test]
    fn states_that_differ_are_detected() {
        let mut checker = Replication::default();
        assert!(checker.state(N, Slot(4), b"a").is_ok());
        assert!(checker.state(NodeId(2), Slot(4), b"a").is_ok());
        assert!(checker.state(NodeId(3), Slot(4), b"b").is_err());
    }
}
