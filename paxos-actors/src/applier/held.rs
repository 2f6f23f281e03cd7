//! The effects of the learner that a replica cannot perform yet.
//!
//! A verdict or a seal follows all slots that were chosen before it, so a waiting replica must
//! learn any number of them. A start uses the same queue.
//!
//! - While the replica awaits a verdict or a seal, its waiting values do not count towards
//!   `QueueLimits::apply_queue`. In any other wait, and while it works through them, they count.
//!   Otherwise a slow replica would let its log fill the disk.
//! - Values that the log lacks stay in memory. With a full disk, they count towards
//!   `QueueLimits::unsaved`, and the node learns on once it has space.
//! - A fetched snapshot lets the log trim waiting slots. The replica then continues with that
//!   snapshot, even if its learner has passed it.
//! - With a custom `Disk` that lacks `for_reading`, all waiting values stay in memory, like the
//!   rest of its untrimmed log.

use std::collections::VecDeque;
use std::ops::Range;

use paxos_core::internal::{LoggedSlots, memory_of};
use paxos_core::{Effect, Slot, Value};

use crate::log::DiskError;
use crate::log::evicted::EvictedLog;
use crate::runtime::messages::effect_size;

/// An empty queue keeps room for this many entries. A start or a page can need far more.
const SPARE_ENTRIES: usize = 64;

/// The chosen values that wait for the replica, and a fetched state before them.
///
/// A verdict or a seal follows all values that wait for it, so the node must learn any number of
/// them. The [gate](paxos_core::internal::DropGate) needs each value only once. So this queue
/// *evicts* the values that the log has, and reads them again when the replica reaches them.
#[derive(Debug)]
pub struct HeldEffects {
    /// In the order of their slots. Only the first one can be an [`Effect::Restore`].
    entries: VecDeque<HeldEntry>,
    /// `None` if all values must stay in memory.
    log: Option<EvictedLog>,
    memory_bytes: usize,
    evicted_bytes: usize,
    /// The memory of the values that were added since the last eviction.
    new_memory: usize,
}

#[derive(Debug)]
enum HeldEntry {
    InMemory(Effect),
    /// `bytes` is too high after [`HeldEffects::skip_to`] has removed some of the slots.
    Evicted {
        slots: Range<Slot>,
        bytes: usize,
    },
}

impl HeldEffects {
    /// An empty queue.
    pub fn new(log: Option<EvictedLog>) -> Self {
        let entries = VecDeque::new();
        HeldEffects { entries, log, memory_bytes: 0, evicted_bytes: 0, new_memory: 0 }
    }

    /// Adds the next effect of the learner. A fetched state replaces all that waits before it.
    pub fn push(&mut self, effect: Effect) {
        match &effect {
            Effect::Apply { value, .. } => {
                self.new_memory = self.new_memory.saturating_add(memory_of(value));
            }
            Effect::Restore { .. } => while self.remove_first().is_some() {},
            _ => return,
        }
        self.memory_bytes += effect_size(&effect);
        self.entries.push_back(HeldEntry::InMemory(effect));
    }

    /// Adds the next slot without its value, which a start has just read from the log.
    pub fn push_logged(&mut self, slot: Slot, value: Value) {
        self.push_evicted(slot..slot.next(), effect_size(&Effect::Apply { slot, value }));
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The next effect; `None` also if it [needs a page](Self::needs_page).
    pub fn first(&self) -> Option<&Effect> {
        match self.entries.front()? {
            HeldEntry::InMemory(effect) => Some(effect),
            HeldEntry::Evicted { .. } => None,
        }
    }

    /// Removes the effect that [`first`](Self::first) returns.
    pub fn pop(&mut self) -> Option<Effect> {
        self.first()?;
        match self.remove_first()? {
            HeldEntry::InMemory(effect) => Some(effect),
            HeldEntry::Evicted { .. } => unreachable!("the first entry is in memory"),
        }
    }

    /// The slots of the waiting values; `None` also if a fetched state precedes them.
    pub fn slots(&self) -> Option<Range<Slot>> {
        Some(self.entries.front()?.slots()?.start..self.entries.back()?.slots()?.end)
    }

    /// The size of the effects, including the evicted ones.
    pub fn bytes(&self) -> usize {
        self.memory_bytes + self.evicted_bytes
    }

    /// The size of the effects in memory.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Removes the values that the log has from memory, if enough new ones have arrived. The first
    /// effect stays, because the replica asks for its admission again and again.
    ///
    /// The learner sends a value before the log writes it, and a full disk leaves gaps in the log.
    pub fn evict(&mut self) {
        let Some(log) = &self.log else { return };
        if !LoggedSlots::is_eviction_due(self.new_memory, log.memory_bytes()) {
            return;
        }
        self.new_memory = 0;
        let logged = log.logged();
        self.memory_bytes = 0;
        self.evicted_bytes = 0;
        for entry in std::mem::take(&mut self.entries) {
            match entry {
                HeldEntry::Evicted { slots, bytes } => self.push_evicted(slots, bytes),
                HeldEntry::InMemory(Effect::Apply { slot, value })
                    if !self.is_empty() && logged.around(slot).is_some() =>
                {
                    self.push_logged(slot, value);
                }
                HeldEntry::InMemory(effect) => {
                    self.memory_bytes += effect_size(&effect);
                    self.entries.push_back(HeldEntry::InMemory(effect));
                }
            }
        }
    }

    /// Whether the next value is evicted.
    pub fn needs_page(&self) -> bool {
        matches!(self.entries.front(), Some(HeldEntry::Evicted { .. }))
    }

    /// Reads the next page of values, if the first one is evicted.
    ///
    /// It stays evicted if the log has trimmed it. Only a fetched state allows that trim, and the
    /// caller is about to get that state: see [`skip_to`](Self::skip_to).
    ///
    /// # Errors
    /// Disk errors, and damage. The queue is unchanged then.
    pub fn read_page(&mut self) -> Result<(), DiskError> {
        let (Some(HeldEntry::Evicted { slots, bytes }), Some(log)) =
            (self.entries.front(), &mut self.log)
        else {
            return Ok(());
        };
        let Some(page) = log.untrimmed(slots.clone())? else { return Ok(()) };
        let page: Vec<_> =
            page.into_iter().map(|(slot, value)| Effect::Apply { slot, value }).collect();
        let rest = slots.start.plus(page.len() as u64)..slots.end;
        let rest_bytes = bytes.saturating_sub(page.iter().map(effect_size).sum());
        self.remove_first();
        if !rest.is_empty() {
            self.evicted_bytes += rest_bytes;
            self.entries.push_front(HeldEntry::Evicted { slots: rest, bytes: rest_bytes });
        }
        for effect in page.into_iter().rev() {
            self.push_first(effect);
        }
        Ok(())
    }

    /// Replaces the values below `next` by a fetched state that ends there. Returns false if the
    /// replica does not need that state, or if the learner has not passed it.
    ///
    /// The learner restores no state that it has passed. But that state is stored, and so lets the
    /// log trim the slots that this queue has evicted, or will evict.
    pub fn skip_to(&mut self, next: Slot) -> bool {
        self.log.is_some() && self.replace_below(next)
    }

    /// Like [`skip_to`](Self::skip_to), for a replica that needs the state in any case.
    pub(super) fn replace_below(&mut self, next: Slot) -> bool {
        if !self.slots().is_some_and(|slots| slots.start < next && next <= slots.end) {
            return false;
        }
        let is_covered = |entry: &HeldEntry| entry.slots().is_some_and(|slots| slots.end <= next);
        while self.entries.front().is_some_and(is_covered) {
            self.remove_first();
        }
        if let Some(HeldEntry::Evicted { slots, .. }) = self.entries.front_mut() {
            slots.start = slots.start.max(next);
        }
        self.push_first(Effect::Restore { next });
        true
    }

    fn push_first(&mut self, effect: Effect) {
        self.memory_bytes += effect_size(&effect);
        self.entries.push_front(HeldEntry::InMemory(effect));
    }

    fn push_evicted(&mut self, new_slots: Range<Slot>, new_bytes: usize) {
        self.evicted_bytes += new_bytes;
        match self.entries.back_mut() {
            Some(HeldEntry::Evicted { slots, bytes }) if slots.end == new_slots.start => {
                slots.end = new_slots.end;
                *bytes += new_bytes;
            }
            _ => self.entries.push_back(HeldEntry::Evicted { slots: new_slots, bytes: new_bytes }),
        }
    }

    fn remove_first(&mut self) -> Option<HeldEntry> {
        let entry = self.entries.pop_front()?;
        match &entry {
            HeldEntry::InMemory(effect) => self.memory_bytes -= effect_size(effect),
            HeldEntry::Evicted { bytes, .. } => self.evicted_bytes -= bytes,
        }
        if self.is_empty() {
            self.entries.shrink_to(SPARE_ENTRIES);
            self.new_memory = 0;
        }
        Some(entry)
    }
}

impl HeldEntry {
    /// `None` for a fetched state.
    fn slots(&self) -> Option<Range<Slot>> {
        match self {
            HeldEntry::InMemory(Effect::Apply { slot, .. }) => Some(*slot..slot.next()),
            HeldEntry::InMemory(_) => None,
            HeldEntry::Evicted { slots, .. } => Some(slots.clone()),
        }
    }
}
