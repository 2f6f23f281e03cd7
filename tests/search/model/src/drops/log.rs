//! The chosen values, and the drops that follow from them.

use std::collections::BTreeSet;

use bytes::Bytes;
use paxos_core::internal::{Batch, ClusterEntry, CommandPlace, DropEntry};
use paxos_core::{Ballot, Slot, Time, Value};

/// The value of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Logged {
    Commands,
    Entry(DropEntry),
}

/// The values from the first slot on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Log(pub(super) Vec<Logged>);

impl Logged {
    pub(super) fn value(self) -> Value {
        let bytes = match self {
            Logged::Commands => Bytes::new(),
            Logged::Entry(entry) => ClusterEntry::Drops(entry).encode(),
        };
        Value::Commands(Batch { stamp: Time(0), by: Ballot::ZERO, bytes })
    }
}

impl Log {
    pub(super) fn first() -> Self {
        Log(vec![Logged::Commands])
    }

    pub(super) fn end(&self) -> Slot {
        Slot::FIRST.plus(self.0.len() as u64)
    }

    pub(super) fn at(&self, slot: Slot) -> Option<Logged> {
        self.0.get((slot.0 - Slot::FIRST.0) as usize).copied()
    }

    pub(super) fn batches(&self) -> usize {
        self.0.iter().filter(|value| **value == Logged::Commands).count()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = DropEntry> {
        self.0.iter().filter_map(|value| match value {
            Logged::Commands => None,
            Logged::Entry(entry) => Some(*entry),
        })
    }

    /// Computed independently of the production code: each drop that no verdict of its round and
    /// no seal of its slot precedes.
    pub(super) fn drops_below(&self, end: Slot) -> BTreeSet<CommandPlace> {
        let mut drops = BTreeSet::new();
        for (position, entry) in self.entries().enumerate() {
            let DropEntry::Verdict { slot, round, drops: Some(index) } = entry else { continue };
            let is_void = self.entries().take(position).any(|earlier| match earlier {
                DropEntry::Verdict { slot: judged, round: ended, .. } => {
                    judged == slot && ended == round
                }
                DropEntry::Seal { end } => slot < end,
                DropEntry::Started { .. } => false,
            });
            if slot < end && !is_void {
                drops.insert(CommandPlace { slot, index });
            }
        }
        drops
    }
}
