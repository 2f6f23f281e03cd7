//! Finds the valid verdicts in the chosen values after a slot.

use std::collections::BTreeMap;

use crate::base::ids::Slot;
use crate::extension::ExtendedEntry;
use crate::extension::drops::{CommandPlace, DropEntry};
use crate::protocol::value::Value;

/// The valid verdicts of each slot. They are right for a slot if no value after it was left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LoggedVerdicts(BTreeMap<Slot, Vec<Option<u32>>>);

impl LoggedVerdicts {
    /// Takes the next chosen value. Returns its entry if it is about drops.
    pub fn add(&mut self, value: &Value) -> Option<DropEntry> {
        let Value::Commands(batch) = value else { return None };
        let ExtendedEntry::Drops(entry) = ExtendedEntry::decode(&batch.bytes)? else { return None };
        if let DropEntry::Verdict { slot, round, drops } = entry
            && round == self.round(slot)
        {
            self.0.entry(slot).or_default().push(drops);
        }
        Some(entry)
    }

    /// The number of valid verdicts for a slot.
    pub fn round(&self, slot: Slot) -> u32 {
        self.0.get(&slot).map_or(0, |verdicts| verdicts.len() as u32)
    }

    /// The commands that they drop.
    pub fn drops_in(&self, slot: Slot) -> impl Iterator<Item = CommandPlace> + '_ {
        let indexes = self.0.get(&slot).into_iter().flatten().flatten();
        indexes.map(move |&index| CommandPlace { slot, index })
    }

    pub(super) fn remove_below(&mut self, end: Slot) {
        if !self.0.is_empty() {
            self.0 = self.0.split_off(&end);
        }
    }
}
