//! Collects the records of consecutive slots from a log, in limited memory.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::base::ids::{Ballot, Slot};
use crate::protocol::record::{Record, Recovered};
use crate::protocol::value::Value;

/// The records of a range of slots. A log is not ordered by slot: the highest vote of a slot can
/// follow any number of later slots. So a full page gives up its last slots, and stays open.
///
/// Invariant: it has every added record of [`LoggedPage::slots`], and never gives up its only slot.
#[derive(Clone, Debug)]
pub struct LoggedPage {
    slots: Range<Slot>,
    values_max: usize,
    bytes_max: usize,
    /// If set, only the votes for lower ballots count.
    votes_below: Option<Ballot>,
    records: BTreeMap<Slot, Vec<Record>>,
    bytes: usize,
}

impl LoggedPage {
    /// A page that ends after `values_max` slots with records, or with the one that reaches
    /// `bytes_max`.
    pub fn new(slots: Range<Slot>, values_max: usize, bytes_max: usize) -> Self {
        let records = BTreeMap::new();
        LoggedPage { slots, values_max, bytes_max, votes_below: None, records, bytes: 0 }
    }

    /// The slots of which the page needs all records. The end can only decrease.
    pub fn slots(&self) -> Range<Slot> {
        self.slots.clone()
    }

    /// Adds the next record of the log, if it belongs to the page.
    pub fn add(&mut self, record: Record) {
        let slot = match (&record, self.votes_below) {
            (Record::Accepted { slot, .. } | Record::Chosen { slot, .. }, None) => *slot,
            (Record::Accepted { slot, ballot, .. }, Some(limit)) if *ballot < limit => *slot,
            _ => return,
        };
        if self.slots.contains(&slot) {
            self.bytes += size_of_value(&record);
            self.records.entry(slot).or_default().push(record);
            self.shorten();
        }
    }

    /// Adds the records to a state.
    pub fn restore(self, mut recovered: Recovered) -> Recovered {
        for record in self.records.into_values().flatten() {
            recovered.absorb(record);
        }
        recovered
    }

    pub(crate) fn of_votes_below(self, ballot: Ballot) -> Self {
        LoggedPage { votes_below: Some(ballot), ..self }
    }

    fn shorten(&mut self) {
        while let count @ 2.. = self.records.len()
            && let Some(last) = self.records.last_entry()
        {
            let before_last = self.bytes - last.get().iter().map(size_of_value).sum::<usize>();
            if count <= self.values_max && before_last < self.bytes_max {
                return;
            }
            self.bytes = before_last;
            self.slots.end = last.remove_entry().0;
        }
    }
}

fn size_of_value(record: &Record) -> usize {
    value_of(record).map_or(0, Value::size)
}

/// The value in a record, if it has one.
pub fn value_of(record: &Record) -> Option<&Value> {
    match record {
        Record::Accepted { value, .. } => Some(value),
        Record::Chosen { value, .. } => value.as_ref(),
        _ => None,
    }
}
