//! The table of scheduled messages and effects, with its indexes.

mod journal;
mod orders;
mod pages;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::journal::ChangedEntries;
use super::entry::{PendingDue, PendingEntry, PendingState};
use crate::base::ids::Time;

/// Beyond this many bytes in the table, the leader refuses commands that add data.
pub const PENDING_BYTES_MAX: u64 = 256 << 20;

/// One slot runs at most this many messages, so that other callers wait only briefly.
pub(crate) const MESSAGES_PER_SLOT: usize = 1024;

/// All pending entries of a replica.
///
/// Invariant: the index has each waiting entry once, and counts all entries.
#[derive(Debug, Default)]
pub(crate) struct PendingTable {
    stored: StoredPending,
    index: PendingIndex,
    changed: ChangedEntries,
}

/// The part of the table that a snapshot contains.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredPending {
    /// No entry has had this id or position, or a higher one.
    next_id: u64,
    /// Whether the outboxes wait for an operator, after a restore.
    is_paused: bool,
    /// The methods of dropped messages, until an operator resumes them.
    suspended: BTreeSet<String>,
    /// The delays of the messages from this id on count from this time, which may be hours old.
    /// They begin with the next batch.
    unstarted: Option<(u64, Time)>,
    entries: BTreeMap<u64, PendingEntry>,
}

#[derive(Debug, Default)]
struct PendingIndex {
    /// The deadlines and the ids of the waiting messages, for each of the two clocks.
    by_time: BTreeSet<(u64, u64)>,
    by_date: BTreeSet<(u64, u64)>,
    /// The ids of the waiting effects by their position. No outbox in it is empty.
    outboxes: BTreeMap<Cow<'static, str>, BTreeMap<u64, u64>>,
    suspended: u64,
    dead: u64,
    bytes: u64,
}

/// The figures of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingSummary {
    /// The messages that wait for their deadline.
    pub messages: u64,
    /// The effects that wait for their delivery.
    pub effects: u64,
    /// The messages that are due, but suspended.
    pub suspended: u64,
    /// The methods whose messages are suspended.
    pub suspended_methods: u64,
    /// The dead messages and effects.
    pub dead: u64,
    /// What all entries count towards [`PENDING_BYTES_MAX`].
    pub bytes: u64,
    /// Whether the outboxes wait for an operator.
    pub is_paused: bool,
    /// The earliest date since which an effect has waited, or a message has been due.
    pub waits_since: Option<Duration>,
    /// The highest position of an effect that may be delivered, or 0. It changes with each new one.
    pub outbox_end: u64,
}

impl PendingTable {
    pub(crate) fn new(stored: StoredPending) -> Self {
        let mut index = PendingIndex::default();
        for (id, entry) in &stored.entries {
            index.add(*id, entry);
        }
        PendingTable { stored, index, changed: ChangedEntries::default() }
    }

    pub(crate) fn stored(&self) -> &StoredPending {
        &self.stored
    }

    #[inline]
    pub(crate) fn next_id(&self) -> u64 {
        self.stored.next_id
    }

    pub(crate) fn get(&self, id: u64) -> Option<&PendingEntry> {
        self.stored.entries.get(&id)
    }

    /// The messages that can still run, also after a retry.
    pub(crate) fn messages(&self) -> impl Iterator<Item = &PendingEntry> {
        self.stored.entries.values().filter(|entry| !entry.is_effect() && !entry.has_lost_content())
    }

    pub(crate) fn insert(&mut self, id: u64, entry: PendingEntry) {
        self.stored.next_id = self.stored.next_id.max(id + 1);
        self.index.add(id, &entry);
        self.changed.add(id);
        let replaced = self.stored.entries.insert(id, entry);
        assert!(replaced.is_none(), "no two entries have the same id");
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<PendingEntry> {
        let entry = self.stored.entries.remove(&id)?;
        self.index.remove(id, &entry);
        self.changed.add(id);
        Some(entry)
    }

    /// Removes a message. An id from a caller must not remove an effect.
    pub(crate) fn cancel(&mut self, id: u64) {
        if self.get(id).is_some_and(|entry| !entry.is_effect()) {
            self.remove(id);
        }
    }

    /// The entries from this id on come from a call outside of a batch. Replicated time was that of
    /// the last batch, and jumps with the next one. Their delays must not count that jump.
    pub(crate) fn postpone_delays(&mut self, first_id: u64, time: Time) {
        if self.stored.next_id > first_id {
            self.stored.unstarted.get_or_insert((first_id, time));
        }
    }

    #[inline]
    pub(crate) fn has_postponed_delays(&self) -> bool {
        self.stored.unstarted.is_some()
    }

    /// A batch has this time, so the postponed delays begin.
    pub(crate) fn start_delays(&mut self, now: Time) {
        let Some((first_id, old)) = self.stored.unstarted.take() else { return };
        for (id, entry) in self.stored.entries.range_mut(first_id..) {
            if let PendingDue::Time(deadline) = entry.due {
                self.index.remove(*id, entry);
                entry.due = PendingDue::Time(deadline.after(now.since(old)));
                self.index.add(*id, entry);
                self.changed.add(*id);
            }
        }
    }

    pub(crate) fn pause_outboxes(&mut self) {
        self.stored.is_paused = true;
    }

    pub(crate) fn suspend(&mut self, method: &str) {
        self.stored.suspended.insert(method.to_owned());
    }

    pub(crate) fn is_suspended(&self, method: &str) -> bool {
        self.stored.suspended.contains(method)
    }

    /// Whether a message waits for replicated time, which only batches advance.
    pub(crate) fn waits_for_time(&self) -> bool {
        !self.index.by_time.is_empty()
    }

    /// Whether any message may run. A message can schedule others, and no leader refuses those. So
    /// none runs at twice the limit, until deliveries or an operator have made room.
    #[inline]
    pub(crate) fn runs_messages(&self) -> bool {
        let PendingIndex { by_time, by_date, bytes, .. } = &self.index;
        (!by_time.is_empty() || !by_date.is_empty()) && *bytes < 2 * PENDING_BYTES_MAX
    }

    /// The earliest time and the earliest date for which a message waits.
    pub(crate) fn first_deadlines(&self) -> (Option<Time>, Option<u64>) {
        let first = |messages: &BTreeSet<(u64, u64)>| messages.first().map(|(due, _)| *due);
        (first(&self.index.by_time).map(Time), first(&self.index.by_date))
    }

    /// The ids of the messages that a slot at this time and date runs, the most overdue first.
    pub(crate) fn due_messages(&self, time: Time, date: Option<u64>) -> Vec<u64> {
        if self.has_postponed_delays() {
            return Vec::new();
        }
        let mut due = Vec::new();
        for (messages, now) in [(&self.index.by_time, Some(time.0)), (&self.index.by_date, date)] {
            let Some(now) = now else { continue };
            let passed = messages.range(..=(now, u64::MAX)).take(MESSAGES_PER_SLOT);
            due.extend(passed.map(|(deadline, id)| (Reverse(now - deadline), *id)));
        }
        due.sort();
        due.into_iter().take(MESSAGES_PER_SLOT).map(|(_, id)| id).collect()
    }

    /// `time` and `date` are those of the last batch.
    pub(crate) fn summary(&self, time: Time, date: u64) -> PendingSummary {
        let PendingIndex { by_time, by_date, outboxes, suspended, dead, bytes } = &self.index;
        let (first_time, first_date) = self.first_deadlines();
        let overdue_by = first_time.and_then(|deadline| time.0.checked_sub(deadline.0));
        let of_messages = [
            overdue_by.map(|overdue| date.saturating_sub(overdue)),
            first_date.filter(|deadline| *deadline <= date),
        ];
        let first_effects = outboxes.values().filter_map(|effects| effects.values().next());
        let of_effects = first_effects.map(|id| match self.stored.entries[id].due {
            PendingDue::Delivery { since, .. } => Some(since),
            PendingDue::Time(_) | PendingDue::Date(_) => None,
        });
        let ends = outboxes.values().filter_map(|effects| effects.keys().next_back().copied());
        let is_paused = self.stored.is_paused;
        PendingSummary {
            messages: (by_time.len() + by_date.len()) as u64,
            effects: outboxes.values().map(|effects| effects.len() as u64).sum(),
            suspended: *suspended,
            suspended_methods: self.stored.suspended.len() as u64,
            dead: *dead,
            bytes: *bytes,
            is_paused,
            waits_since: of_effects.chain(of_messages).flatten().min().map(Duration::from_micros),
            outbox_end: if is_paused { 0 } else { ends.max().unwrap_or(0) },
        }
    }
}

impl PendingIndex {
    fn add(&mut self, id: u64, entry: &PendingEntry) {
        self.bytes += entry.size() as u64;
        match (&entry.state, entry.due) {
            (PendingState::Dead(_), _) => self.dead += 1,
            (PendingState::Suspended, _) => self.suspended += 1,
            (PendingState::Waiting, PendingDue::Time(time)) => {
                self.by_time.insert((time.0, id));
            }
            (PendingState::Waiting, PendingDue::Date(date)) => {
                self.by_date.insert((date, id));
            }
            (PendingState::Waiting, PendingDue::Delivery { position, .. }) => {
                self.outboxes.entry(entry.name.clone()).or_default().insert(position, id);
            }
        }
    }

    fn remove(&mut self, id: u64, entry: &PendingEntry) {
        self.bytes -= entry.size() as u64;
        match (&entry.state, entry.due) {
            (PendingState::Dead(_), _) => self.dead -= 1,
            (PendingState::Suspended, _) => self.suspended -= 1,
            (PendingState::Waiting, PendingDue::Time(time)) => {
                self.by_time.remove(&(time.0, id));
            }
            (PendingState::Waiting, PendingDue::Date(date)) => {
                self.by_date.remove(&(date, id));
            }
            (PendingState::Waiting, PendingDue::Delivery { position, .. }) => {
                let effects = self.outboxes.get_mut(&entry.name).expect("the index has the effect");
                effects.remove(&position);
                if effects.is_empty() {
                    self.outboxes.remove(&entry.name);
                }
            }
        }
    }
}
