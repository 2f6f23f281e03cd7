//! Decides which votes of an acceptor stay in memory.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Slot};
use crate::protocol::logged_slots::memory_of;
use crate::protocol::value::Value;
use crate::roles::invariants::check_invariant;

type Votes = BTreeMap<Slot, (Ballot, Value)>;

/// Evicts votes in the order of their arrival, not of their slots. So the acceptor still recognises
/// a repeated `Accept` while a lagging leader proposes old slots again.
///
/// Invariant: with a limit, `arrivals` has one entry for each vote in memory, and the votes fit
/// into the limit. Checked by `votes-within-limit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct VoteEviction {
    /// `None`: all votes stay in memory.
    bytes_max: Option<usize>,
    bytes: usize,
    /// The slots of the votes in memory, oldest first.
    arrivals: VecDeque<Slot>,
    end: Slot,
}

impl VoteEviction {
    /// For an acceptor that starts without its votes below `end`.
    pub(super) fn after(end: Slot) -> Self {
        VoteEviction { end, ..Self::default() }
    }

    /// The slot after the highest evicted vote. Memory has every vote from this slot on.
    pub(super) fn end(&self) -> Slot {
        self.end
    }

    pub(super) fn set_limit(&mut self, votes: &mut Votes, bytes_max: usize) {
        self.bytes_max = Some(bytes_max);
        self.bytes = votes.values().map(|(_, value)| memory_of(value)).sum();
        self.arrivals = votes.keys().copied().collect();
        self.evict(votes, bytes_max);
    }

    pub(super) fn insert(&mut self, votes: &mut Votes, slot: Slot, ballot: Ballot, value: Value) {
        let bytes = memory_of(&value);
        let replaced = votes.insert(slot, (ballot, value));
        let Some(bytes_max) = self.bytes_max else { return };
        self.bytes += bytes;
        match replaced {
            Some((_, value)) => self.bytes -= memory_of(&value),
            None => self.arrivals.push_back(slot),
        }
        self.evict(votes, bytes_max);
    }

    pub(super) fn trim(&mut self, votes: &mut Votes, below: Slot) {
        let kept = votes.split_off(&below);
        let trimmed = std::mem::replace(votes, kept);
        if self.bytes_max.is_some() {
            self.bytes -= trimmed.into_values().map(|(_, value)| memory_of(&value)).sum::<usize>();
            self.arrivals.retain(|slot| *slot >= below);
        }
    }

    pub(super) fn check_invariants(&self, votes: &Votes) -> Result<(), &'static str> {
        let fits = |bytes_max| self.arrivals.len() == votes.len() && self.bytes <= bytes_max;
        check_invariant("votes-within-limit", self.bytes_max.is_none_or(fits))
    }

    fn evict(&mut self, votes: &mut Votes, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(slot) = self.arrivals.pop_front()
            && let Some((_, value)) = votes.remove(&slot)
        {
            self.bytes -= memory_of(&value);
            self.end = self.end.max(slot.next());
        }
    }
}
