//! Every node applies the slots in order and without gaps, applies only values that clients sent,
//! and reaches the same states.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use paxos_core::internal::{Announcement, Batch, ClusterEntry};
use paxos_core::{NodeId, Proposal, Slot, Time, Value};
use rustc_hash::FxHasher;

/// Checks the values that nodes apply.
#[derive(Debug, Default)]
pub struct Replication {
    submitted: BTreeSet<u64>,
    /// The announcements that each proposer has received, with the local time of their arrival.
    announcements: BTreeMap<NodeId, Vec<(Time, Announcement)>>,
    /// For each node: the first slot that it has not applied.
    next: BTreeMap<NodeId, Slot>,
    states: BTreeMap<Slot, (NodeId, u64)>,
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = FxHasher::default();
    value.hash(&mut hasher);
    hasher.finish()
}

fn announcement(bytes: &[u8]) -> Option<Announcement> {
    match ClusterEntry::decode(bytes)? {
        ClusterEntry::Announce(announcement) | ClusterEntry::AnnounceWithSeed(announcement, _) => {
            Some(announcement)
        }
        _ => None,
    }
}

impl Replication {
    /// A client has sent this proposal. An announcement counts only once it is
    /// [`stamped`](Self::stamped).
    pub fn submitted(&mut self, proposal: &Proposal) {
        self.submitted.insert(match proposal {
            Proposal::Commands(bytes) if announcement(bytes).is_some() => return,
            Proposal::Commands(bytes) => hash(&&bytes[..]),
            Proposal::Reconfigure(change) => hash(change),
        });
    }

    /// The proposer of a node receives a proposal, while its clock shows `now`.
    pub fn received(&mut self, node: NodeId, now: Time, proposal: &Proposal) {
        if let Proposal::Commands(bytes) = proposal
            && let Some(received) = announcement(bytes)
        {
            self.announcements.entry(node).or_default().push((now, received));
        }
    }

    /// A proposer gives a batch a slot. An announcement is valid if it differs from a received
    /// one only in its date, which must be later by exactly the time that it has waited.
    pub fn stamped(&mut self, node: NodeId, now: Time, batch: &Batch) {
        let Some(stamped) = announcement(&batch.bytes) else { return };
        let is_source = |(since, received): &(Time, Announcement)| {
            received.date + now.since(*since) == stamped.date && received.types == stamped.types
        };
        if self.announcements.get(&node).is_some_and(|received| received.iter().any(is_source)) {
            self.submitted.insert(hash(&&batch.bytes[..]));
        }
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
    use std::time::Duration;

    use paxos_core::internal::{Announcer, Replica};
    use paxos_core::{Ballot, LocalMessage};

    use super::*;
    use paxos_checkers::sum::Sum;

    const N: NodeId = NodeId(1);

    #[test]
    fn gaps_repeats_and_unknown_values_are_detected() {
        let mut checker = Replication::default();
        assert!(checker.applies(N, Slot(1), &Value::Noop).is_ok());
        assert!(checker.applies(N, Slot(3), &Value::Noop).is_err());
        let mut checker = Replication::default();
        checker.submitted(&Proposal::Commands(b"x".as_slice().into()));
        let batch = |bytes: &'static [u8]| {
            Value::Commands(Batch { stamp: Time(0), by: Ballot::ZERO, bytes: bytes.into() })
        };
        assert!(checker.applies(N, Slot(1), &batch(b"x")).is_ok());
        assert!(checker.applies(N, Slot(1), &batch(b"x")).is_err(), "twice");
        assert!(checker.applies(N, Slot(2), &batch(b"y")).is_err(), "never sent");
    }

    #[test]
    fn an_announced_date_must_advance_by_exactly_its_wait() {
        let announce = |seconds| {
            let mut announcer = Announcer::new(Replica::<Sum>::types());
            match announcer.propose(Time(0), Ballot::ZERO, Duration::from_secs(seconds), 1) {
                Some(LocalMessage::Propose { proposal, .. }) => proposal,
                other => panic!("{other:?}"),
            }
        };
        for seconds in 9..=12 {
            let mut checker = Replication::default();
            checker.submitted(&announce(9));
            checker.received(N, Time(1_000_000), &announce(9));
            let value = announce(seconds).stamped(Time(0), Ballot::ZERO);
            let Value::Commands(batch) = &value else { panic!("{value}") };
            checker.stamped(N, Time(3_000_000), batch);
            assert_eq!(checker.applies(N, Slot(1), &value).is_ok(), seconds == 11, "{seconds}");
        }
    }

    #[test]
    fn states_that_differ_are_detected() {
        let mut checker = Replication::default();
        assert!(checker.state(N, Slot(4), b"a").is_ok());
        assert!(checker.state(NodeId(2), Slot(4), b"a").is_ok());
        assert!(checker.state(NodeId(3), Slot(4), b"b").is_err());
    }
}
