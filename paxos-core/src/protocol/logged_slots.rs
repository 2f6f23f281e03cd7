//! Which chosen values may leave memory.

use std::ops::Range;

use crate::base::ids::Slot;
use crate::protocol::value::Value;

/// About the memory that a slot takes besides the payload of its value, in bytes.
const ENTRY_BYTES: usize = 256;

/// The bytes that a value counts towards a limit of memory.
pub fn memory_of(value: &Value) -> usize {
    value.size() + ENTRY_BYTES
}

/// The slots for which the log on disk has the chosen value. There can be gaps, because a node also
/// learns values that its acceptor has rejected, or has had no room for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LoggedSlots {
    /// In ascending order, with a gap between any two.
    ranges: Vec<Range<Slot>>,
    memory_bytes: usize,
}

impl LoggedSlots {
    /// No slots. The newest `memory_bytes` of values will stay in memory in any case.
    pub fn new(memory_bytes: usize) -> Self {
        LoggedSlots { ranges: Vec::new(), memory_bytes }
    }

    /// Returns these slots with a memory limit of at most `bytes`, so that more values are evicted.
    #[must_use]
    pub fn with_memory_up_to(self, bytes: usize) -> Self {
        LoggedSlots { memory_bytes: self.memory_bytes.min(bytes), ..self }
    }

    /// Whether this many bytes of new values are worth an eviction, which visits all values.
    pub fn is_eviction_due(new_bytes: usize, memory_bytes: usize) -> bool {
        new_bytes >= memory_bytes / 4
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: Slot) {
        let from = self.ranges.partition_point(|range| range.end < slot);
        let to = self.ranges.partition_point(|range| range.start <= slot.next());
        let joined = self.ranges.drain(from..to).fold(slot..slot.next(), |joined, range| {
            joined.start.min(range.start)..joined.end.max(range.end)
        });
        self.ranges.insert(from, joined);
    }

    /// Removes the slots below `below`.
    pub fn trim(&mut self, below: Slot) {
        self.ranges.retain(|range| range.end > below);
        if let Some(first) = self.ranges.first_mut() {
            first.start = first.start.max(below);
        }
    }

    /// The consecutive slots that include this one.
    pub fn around(&self, slot: Slot) -> Option<&Range<Slot>> {
        let index = self.ranges.partition_point(|range| range.end <= slot);
        self.ranges.get(index).filter(|range| range.contains(&slot))
    }

    /// The slots to evict from these values, which are in ascending order.
    pub(crate) fn surplus<'a>(
        &self,
        mut values: impl DoubleEndedIterator<Item = (&'a Slot, &'a Value)>,
    ) -> Option<LoggedSlots> {
        let mut bytes = 0;
        let (last, _) = values.rfind(|(_, value)| {
            bytes += memory_of(value);
            bytes > self.memory_bytes
        })?;
        let older = self.ranges.iter().filter(|range| range.start <= *last);
        let ranges = older.map(|range| range.start..range.end.min(last.next())).collect();
        Some(LoggedSlots { ranges, ..*self })
    }

    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.around(slot).is_some()
    }
}
