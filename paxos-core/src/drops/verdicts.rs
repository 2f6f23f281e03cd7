//! Finds the valid verdicts in the chosen values after a slot.

use std::collections::BTreeMap;

use crate::base::ids::Slot;
use crate::protocol::drops::{CommandPlace, DropEntry};
use crate::protocol::entry::{BatchContent, ClusterEntry};
use crate::protocol::value::Value;

/// The valid verdicts of each slot. They are right for a slot if no value after it was left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LoggedVerdicts {
    by_slot: BTreeMap<Slot, Vec<Option<u32>>>,
    sealed_below: Option<Slot>,
}

impl LoggedVerdicts {
    /// Takes the next chosen value. Returns its entry if it is about drops.
    pub fn add(&mut self, value: &Value) -> Option<DropEntry> {
        let Value::Commands(batch) = value else { return None };
        let BatchContent::Entry(ClusterEntry::Drops(entry)) = batch.content() else { return None };
        match entry {
            DropEntry::Verdict { slot, round, drops } if round == self.round(slot) => {
                let drops = if self.is_sealed(slot) { None } else { drops };
                self.by_slot.entry(slot).or_default().push(drops);
            }
            DropEntry::Seal { end } => self.sealed_below = self.sealed_below.max(Some(end)),
            DropEntry::Verdict { .. } | DropEntry::Started { .. } => {}
        }
        Some(entry)
    }

    /// The number of valid verdicts for a slot.
    pub fn round(&self, slot: Slot) -> u32 {
        self.by_slot.get(&slot).map_or(0, |verdicts| verdicts.len() as u32)
    }

    /// The commands that they drop.
    pub fn drops_in(&self, slot: Slot) -> impl Iterator<Item = CommandPlace> + '_ {
        let indexes = self.by_slot.get(&slot).into_iter().flatten().flatten();
        indexes.map(move |&index| CommandPlace { slot, index })
    }

    pub(super) fn is_sealed(&self, slot: Slot) -> bool {
        self.sealed_below.is_some_and(|end| slot < end)
    }

    pub(super) fn remove_below(&mut self, end: Slot) {
        if !self.by_slot.is_empty() {
            self.by_slot = self.by_slot.split_off(&end);
        }
    }
}
