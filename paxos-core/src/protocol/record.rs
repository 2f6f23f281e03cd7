//! The records of the log on disk, and the state that they restore.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot};
use crate::base::life::Life;
use crate::protocol::value::Value;

/// One record of the log on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Record {
    /// The first record of every segment and of every run. It repeats the state that would be lost
    /// with the earlier segments.
    Head {
        /// The highest promised ballot.
        promised: Ballot,
        /// Slots below are trimmed.
        trimmed: Slot,
        /// How many times the node has started.
        incarnation: u64,
        /// The newest known run of each peer.
        peers: BTreeMap<NodeId, PeerRun>,
    },
    /// The acceptor has promised this ballot.
    Promised(Ballot),
    /// The acceptor has accepted a value, which implies the promise of its ballot. Both are in one
    /// record, so a crash cannot lose only one of them.
    Accepted {
        /// The slot.
        slot: Slot,
        /// The ballot.
        ballot: Ballot,
        /// The value.
        value: Value,
    },
    /// A slot is chosen. This record needs no sync: if it is lost, the learner learns the slot
    /// again.
    Chosen {
        /// The slot.
        slot: Slot,
        /// The slot was chosen under this ballot or a lower one.
        ballot: Ballot,
        /// The value. `None`: the leader sent it to the acceptor of this node too, so the log
        /// normally contains it already. If it does not, the learner fetches it after a restart.
        value: Option<Value>,
    },
    /// Slots below are trimmed.
    Trimmed(Slot),
    /// This node has connected to a new run of a peer.
    Peer {
        /// The peer.
        node: NodeId,
        /// The run.
        run: PeerRun,
    },
}

impl Record {
    /// Whether messages can wait for the sync of this record.
    pub fn needs_sync(&self) -> bool {
        !matches!(self, Record::Chosen { .. })
    }
}

/// One run of a peer, from the start to the end of its process.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerRun {
    /// How many times the peer had started.
    pub incarnation: u64,
    /// A random number for this run. Two runs with the same incarnation and different numbers are
    /// two processes with the same identity.
    pub nonce: u64,
    /// The highest synced state that the peer has reported, in this run or an earlier one of the
    /// same [`Life`].
    pub synced: Synced,
    /// The address from which the peer connected last, as `ip:port`; empty if it is unknown.
    pub address: String,
}

/// How far the log of an acceptor is synced. Both values only increase. If a node returns with
/// lower values, it runs on an old copy of its disk and has lost promises or votes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Synced {
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The slot after the last accepted one.
    pub next: Slot,
}

impl Synced {
    /// The synced state of a log with this promise and these votes. The trimmed and the evicted
    /// slots end before `removed`.
    pub(crate) fn of<V>(promised: Ballot, accepted: &BTreeMap<Slot, V>, removed: Slot) -> Self {
        let next = accepted.last_key_value().map_or(Slot(0), |(slot, _)| slot.next());
        Synced { promised, next: next.max(removed) }
    }

    /// Whether a log with this state contains everything that was reported earlier.
    pub fn covers(&self, reported: &Synced) -> bool {
        self.promised >= reported.promised && self.next >= reported.next
    }

    /// The higher value of each field.
    #[must_use]
    pub fn raised(self, other: Synced) -> Synced {
        let promised = self.promised.max(other.promised);
        Synced { promised, next: self.next.max(other.next) }
    }
}

/// The state that the records of a log restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The highest ballot promised or accepted.
    pub promised: Ballot,
    /// Slots below are trimmed.
    pub trimmed: Slot,
    /// How many times the node had started.
    pub incarnation: u64,
    /// The newest known run of each peer.
    pub peers: BTreeMap<NodeId, PeerRun>,
    /// For each slot that is not trimmed: the accepted value with the highest ballot.
    pub accepted: BTreeMap<Slot, (Ballot, Value)>,
    chosen_records: BTreeMap<Slot, (Ballot, Option<Value>)>,
    /// After [`Self::evict`]: the slot after the last vote.
    pub(crate) evicted: Option<Slot>,
}

impl Recovered {
    /// Adds the next record.
    ///
    /// Invariant: no slot below the trim point is kept, whether its record comes before or after
    /// the `Trimmed` record. Log segments that are kept for later slots can still contain such
    /// records.
    pub fn absorb(&mut self, record: Record) {
        match record {
            Record::Head { promised, trimmed, incarnation, peers } => {
                self.promised = self.promised.max(promised);
                self.trim(trimmed);
                self.incarnation = self.incarnation.max(incarnation);
                for (node, run) in peers {
                    self.add_run(node, run);
                }
            }
            Record::Promised(ballot) => self.promised = self.promised.max(ballot),
            Record::Accepted { slot, ballot, value } => {
                self.promised = self.promised.max(ballot);
                let held = self.accepted.get(&slot).map(|(held, _)| *held);
                if slot >= self.trimmed && held.is_none_or(|held| ballot >= held) {
                    self.keep_chosen(slot);
                    self.accepted.insert(slot, (ballot, value));
                }
            }
            Record::Chosen { slot, .. } if slot < self.trimmed => {}
            Record::Chosen { slot, ballot, value } => {
                let known = self.chosen_records.entry(slot).or_insert((ballot, None));
                if known.1.is_none() && value.is_some() {
                    *known = (ballot, value);
                }
            }
            Record::Trimmed(slot) => self.trim(slot),
            Record::Peer { node, run } => self.add_run(node, run),
        }
    }

    /// Removes all votes and chosen values from memory. The roles then need the log on disk for
    /// them.
    pub fn evict(&mut self) {
        self.evicted = Some(self.synced().next);
        self.accepted.clear();
        self.chosen_records.clear();
    }

    /// Whether [`Self::evict`] has removed the values.
    pub fn is_evicted(&self) -> bool {
        self.evicted.is_some()
    }

    /// A later vote replaces the one to which the record of a chosen slot refers. It has the same
    /// value, unless an acceptor has returned on an old disk. The applied value stays in any case.
    fn keep_chosen(&mut self, slot: Slot) {
        if let Some((ballot, value)) = self.chosen_at(slot) {
            self.chosen_records.insert(slot, (ballot, Some(value)));
        }
    }

    fn trim(&mut self, below: Slot) {
        if below > self.trimmed {
            self.trimmed = below;
            self.accepted = self.accepted.split_off(&below);
            self.chosen_records = self.chosen_records.split_off(&below);
        }
    }

    fn add_run(&mut self, node: NodeId, run: PeerRun) {
        let Some(known) = self.peers.get_mut(&node) else {
            self.peers.insert(node, run);
            return;
        };
        let synced = match Life::of(run.incarnation).cmp(&Life::of(known.incarnation)) {
            Ordering::Less => known.synced,
            Ordering::Equal => known.synced.raised(run.synced),
            Ordering::Greater => run.synced,
        };
        let is_same_run = (run.incarnation, run.nonce) == (known.incarnation, known.nonce);
        if is_same_run || run.incarnation > known.incarnation {
            *known = run;
        }
        known.synced = synced;
    }

    /// How far the log is synced.
    pub fn synced(&self) -> Synced {
        let removed = self.trimmed.max(self.evicted.unwrap_or(Slot(0)));
        Synced::of(self.promised, &self.accepted, removed)
    }

    /// The chosen values of consecutive slots, starting at `first`. They end before the first slot
    /// without a value in the log. The learner fetches the rest.
    pub fn chosen(&self, first: Slot) -> BTreeMap<Slot, (Ballot, Value)> {
        let mut chosen = BTreeMap::new();
        let mut slot = first;
        while let Some(found) = self.chosen_at(slot) {
            chosen.insert(slot, found);
            slot = slot.next();
        }
        chosen
    }

    fn chosen_at(&self, slot: Slot) -> Option<(Ballot, Value)> {
        let (ballot, value) = self.chosen_records.get(&slot)?;
        if let Some(value) = value {
            return Some((*ballot, value.clone()));
        }
        self.accepted.get(&slot).filter(|(accepted, _)| accepted >= ballot).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot(round: u64) -> Ballot {
        Ballot { round, node: NodeId(1), incarnation: 1 }
    }

    fn accepted(slot: u64, round: u64) -> Record {
        Record::Accepted { slot: Slot(slot), ballot: ballot(round), value: Value::Noop }
    }

    fn chosen(slot: u64, round: u64) -> Record {
        Record::Chosen { slot: Slot(slot), ballot: ballot(round), value: None }
    }

    fn recovered(records: impl IntoIterator<Item = Record>) -> Recovered {
        let mut recovered = Recovered::default();
        records.into_iter().for_each(|record| recovered.absorb(record));
        recovered
    }

    #[test]
    fn an_acceptance_implies_its_promise() {
        assert_eq!(recovered([accepted(1, 7), Record::Promised(ballot(3))]).promised, ballot(7));
    }

    #[test]
    fn the_chosen_prefix_ends_where_a_value_is_missing() {
        let log = [accepted(1, 1), accepted(2, 1), accepted(3, 1)];
        let chosen_records = [chosen(1, 1), chosen(2, 2), chosen(3, 1)];
        let recovered = recovered(log.into_iter().chain(chosen_records));
        assert_eq!(recovered.chosen(Slot(1)).keys().copied().collect::<Vec<_>>(), [Slot(1)]);
    }

    #[test]
    fn a_later_vote_does_not_replace_a_chosen_value() {
        let batch = crate::protocol::value::Batch {
            stamp: crate::Time(0),
            by: ballot(2),
            bytes: vec![7].into(),
        };
        let other =
            Record::Accepted { slot: Slot(1), ballot: ballot(2), value: Value::Commands(batch) };
        for log in [[accepted(1, 1), chosen(1, 1)], [chosen(1, 1), accepted(1, 1)]] {
            let recovered = recovered(log.into_iter().chain([other.clone()]));
            assert_eq!(recovered.chosen(Slot(1))[&Slot(1)].1, Value::Noop);
        }
    }

    #[test]
    fn trimmed_slots_are_dropped_but_their_promises_count() {
        let log = [accepted(1, 1), accepted(2, 1), accepted(3, 1), chosen(1, 1), chosen(2, 1)];
        let trimmed = Record::Trimmed(Slot(3));
        let later = [chosen(3, 1), accepted(2, 9), chosen(2, 9)];
        let recovered = recovered(log.into_iter().chain([trimmed]).chain(later));
        assert_eq!(recovered.promised, ballot(9));
        assert_eq!(recovered.accepted.keys().copied().collect::<Vec<_>>(), [Slot(3)]);
        assert_eq!(recovered.chosen(Slot(3)).keys().copied().collect::<Vec<_>>(), [Slot(3)]);
    }

    #[test]
    fn a_chosen_record_below_the_trim_point_is_ignored() {
        let slot = Slot(2);
        let value = Some(Value::Noop);
        let record = Record::Chosen { slot, ballot: ballot(1), value };
        assert!(recovered([Record::Trimmed(Slot(3)), record.clone()]).chosen(slot).is_empty());
        assert_eq!(recovered([Record::Trimmed(slot), record]).chosen(slot).len(), 1);
    }

    #[test]
    fn only_the_newest_run_of_a_peer_is_kept() {
        let run = |incarnation, nonce, next| PeerRun {
            incarnation,
            nonce,
            synced: Synced { promised: ballot(1), next: Slot(next) },
            address: String::new(),
        };
        let add_run = |run| Record::Peer { node: NodeId(2), run };
        let runs = [run(3, 1, 7), run(2, 9, 5), run(3, 1, 9), run(3, 8, 0)];
        assert_eq!(recovered(runs.map(add_run)).peers[&NodeId(2)], run(3, 1, 9));
    }

    #[test]
    fn the_synced_state_covers_all_accepted_and_trimmed_slots() {
        let log = || [accepted(1, 2), accepted(2, 1)];
        let state = |next, round| Synced { promised: ballot(round), next: Slot(next) };
        assert_eq!(recovered(log()).synced(), state(3, 2));
        let trimmed = recovered(log().into_iter().chain([Record::Trimmed(Slot(9))])).synced();
        assert_eq!(trimmed, state(9, 2));
        assert!(trimmed.covers(&state(3, 2)) && !state(3, 2).covers(&trimmed));
        assert!(!state(9, 1).covers(&trimmed), "a promise was lost");
    }

    #[test]
    fn every_record_needs_a_sync_except_chosen() {
        let run = PeerRun { incarnation: 1, nonce: 1, ..PeerRun::default() };
        let promised = ballot(1);
        for record in [
            Record::Head { promised, trimmed: Slot(1), incarnation: 1, peers: BTreeMap::new() },
            Record::Promised(ballot(1)),
            accepted(1, 1),
            Record::Trimmed(Slot(1)),
            Record::Peer { node: NodeId(2), run },
        ] {
            assert!(record.needs_sync(), "{record}");
        }
        assert!(!chosen(1, 1).needs_sync());
    }

    #[test]
    fn a_second_chosen_record_changes_nothing() {
        let recovered = recovered([accepted(1, 1), chosen(1, 1), chosen(1, 2)]);
        assert_eq!(recovered.chosen(Slot(1)).keys().copied().collect::<Vec<_>>(), [Slot(1)]);
    }
}
