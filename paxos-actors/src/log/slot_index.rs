//! Knows where the records of the untrimmed slots are, and which chosen values they contain.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use paxos_core::internal::{LoggedSlots, Record, memory_of, value_of};
use paxos_core::{Ballot, Slot};

/// A span ends with the frame that reaches this many bytes, or this fraction of a segment.
const SPAN_BYTES_MAX: u64 = 1 << 20;
const SPANS_PER_SEGMENT: u64 = 16;

/// A vote and the record that it is chosen are matched if they are fewer slots apart than this.
/// Otherwise the value stays in memory.
const UNMATCHED_MAX: u64 = 4096;

/// The number of a segment, and an offset in it.
pub(super) type FramePlace = (u32, u64);

/// It has one entry for each *span* of consecutive frames, so about 100 bytes for 1 MiB of log.
#[derive(Debug)]
pub(super) struct SlotIndex {
    memory_bytes: usize,
    span_bytes: u64,
    spans: BTreeMap<FramePlace, FrameSpan>,
    trimmed: Slot,
    logged: LoggedSlots,
    /// By the slot modulo [`UNMATCHED_MAX`].
    unmatched: BTreeMap<u64, UnmatchedSlot>,
    /// The memory of the values since the last report.
    new_memory: usize,
}

/// A voter that catches up has votes far ahead of its chosen slots, so each kind has a range.
#[derive(Debug, Default)]
struct FrameSpan {
    bytes: u64,
    votes: Range<Slot>,
    chosen: Range<Slot>,
}

#[derive(Debug, Default)]
struct UnmatchedSlot {
    slot: Slot,
    voted: Option<Ballot>,
    chosen: Option<Ballot>,
}

impl SlotIndex {
    pub(super) fn new(memory_bytes: usize, segment_bytes: u64) -> Self {
        SlotIndex {
            memory_bytes,
            span_bytes: SPAN_BYTES_MAX.min(segment_bytes / SPANS_PER_SEGMENT),
            spans: BTreeMap::new(),
            trimmed: Slot(0),
            logged: LoggedSlots::new(memory_bytes),
            unmatched: BTreeMap::new(),
            new_memory: 0,
        }
    }

    /// Adds the next frame of the log, after it was written.
    pub(super) fn add(&mut self, place: FramePlace, bytes: u64, records: &[Record]) {
        let open = self.spans.last_key_value().filter(|((segment, offset), span)| {
            (*segment, offset + span.bytes) == place && span.bytes < self.span_bytes
        });
        let start = open.map_or(place, |(start, _)| *start);
        let span = self.spans.entry(start).or_default();
        span.bytes += bytes;
        for record in records {
            match record {
                Record::Accepted { slot, .. } => widen(&mut span.votes, *slot),
                Record::Chosen { slot, .. } => widen(&mut span.chosen, *slot),
                _ => {}
            }
        }
        for record in records {
            self.note(record);
        }
    }

    /// The next span after `after` that can have a record of these slots, and its size.
    pub(super) fn find(&self, slots: &Range<Slot>, after: FramePlace) -> Option<(FramePlace, u64)> {
        let overlaps = |range: &Range<Slot>| range.start < slots.end && slots.start < range.end;
        self.spans
            .range((Bound::Excluded(after), Bound::Unbounded))
            .find(|(_, span)| overlaps(&span.votes) || overlaps(&span.chosen))
            .map(|(place, span)| (*place, span.bytes))
    }

    /// It rises before the log releases a segment.
    pub(super) fn trimmed(&self) -> Slot {
        self.trimmed
    }

    pub(super) fn logged(&self) -> LoggedSlots {
        self.logged.clone()
    }

    /// At a start: whether the values so far are too many for memory.
    pub(super) fn exceeds_memory(&self) -> bool {
        self.new_memory > self.memory_bytes
    }

    pub(super) fn take_report(&mut self) -> Option<LoggedSlots> {
        if !LoggedSlots::is_eviction_due(self.new_memory, self.memory_bytes) {
            return None;
        }
        self.new_memory = 0;
        Some(self.logged())
    }

    fn note(&mut self, record: &Record) {
        self.new_memory = self.new_memory.saturating_add(value_of(record).map_or(0, memory_of));
        match *record {
            Record::Accepted { slot, .. } | Record::Chosen { slot, .. } if slot < self.trimmed => {}
            Record::Accepted { slot, ballot, .. } => self.match_up(slot, Some(ballot), None),
            Record::Chosen { slot, ballot, value: None } => self.match_up(slot, None, Some(ballot)),
            Record::Chosen { slot, .. } => self.logged.insert(slot),
            Record::Trimmed(trimmed) | Record::Head { trimmed, .. } if trimmed > self.trimmed => {
                self.trimmed = trimmed;
                self.logged.trim(trimmed);
                self.spans.retain(|_, span| span.votes.end.max(span.chosen.end) > trimmed);
            }
            _ => {}
        }
    }

    /// Follows the rule of `Recovered::chosen`. The two records come from different roles, in any
    /// order.
    fn match_up(&mut self, slot: Slot, voted: Option<Ballot>, chosen: Option<Ballot>) {
        let key = slot.0 % UNMATCHED_MAX;
        let known = self.unmatched.remove(&key).filter(|known| known.slot == slot);
        let known = known.unwrap_or_default();
        let voted = known.voted.max(voted);
        let chosen = known.chosen.or(chosen);
        if chosen.is_some() && voted >= chosen {
            self.logged.insert(slot);
        } else {
            self.unmatched.insert(key, UnmatchedSlot { slot, voted, chosen });
        }
    }
}

fn widen(range: &mut Range<Slot>, slot: Slot) {
    range.start = if range.is_empty() { slot } else { range.start.min(slot) };
    range.end = range.end.max(slot.next());
}
