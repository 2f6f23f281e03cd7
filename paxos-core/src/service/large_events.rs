//! The contents of large events. They have their own limit, so they displace no small events.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::base::ids::Slot;
use crate::service::events::Position;

/// The newest large contents of an event buffer. All watchers share one copy.
#[derive(Clone, Debug, Default)]
pub(super) struct LargeEvents {
    contents: BTreeMap<Position, Bytes>,
    bytes: usize,
    /// The events in the buffer that have lost their content.
    dropped: BTreeSet<Position>,
}

impl LargeEvents {
    /// Adds a content, and drops the oldest ones while all exceed `bytes_max`.
    pub(super) fn push(&mut self, position: Position, content: Bytes, bytes_max: usize) {
        self.bytes += content.len();
        self.contents.insert(position, content);
        while self.bytes > bytes_max
            && let Some((oldest, content)) = self.contents.pop_first()
        {
            self.bytes -= content.len();
            self.dropped.insert(oldest);
        }
    }

    /// Removes the events of the slots below `begin`.
    pub(super) fn trim(&mut self, begin: Slot) {
        while let Some(oldest) =
            self.contents.first_entry().filter(|entry| entry.key().slot < begin)
        {
            self.bytes -= oldest.remove().len();
        }
        while self.dropped.first().is_some_and(|oldest| oldest.slot < begin) {
            self.dropped.pop_first();
        }
    }

    /// Removes the events of the slots from `end` on.
    pub(super) fn truncate(&mut self, end: Slot) {
        self.contents.retain(|position, _| position.slot < end);
        self.dropped.retain(|position| position.slot < end);
        self.bytes = self.contents.values().map(Bytes::len).sum();
    }

    /// The content of an event; `None` if it is small. If it was dropped, the error is the slot
    /// with which its watchers continue.
    pub(super) fn content(&self, position: Position) -> Result<Option<&Bytes>, Slot> {
        if self.dropped.contains(&position) {
            return Err(position.slot.next());
        }
        Ok(self.contents.get(&position))
    }
}
