//! The entries as a *journal*: a series of changes. With it, the commit of a database need not
//! store a large table again.
//!
//! A change is an id with its new entry, or with none. The layout is frozen.

use std::collections::{BTreeMap, BTreeSet};

use super::{PendingTable, StoredPending};
use crate::service::batch::encode;
use crate::service::pending::entry::PendingEntry;

/// What the journal of a table lacks.
#[derive(Debug, Default)]
pub(super) struct ChangedEntries {
    /// It has no entry with this id or a higher one. `None` if there is no journal.
    end: Option<u64>,
    /// The ids of changed entries below `end`. An entry that is added and removed between two
    /// commits is never written.
    ids: BTreeSet<u64>,
}

impl ChangedEntries {
    pub(super) fn add(&mut self, id: u64) {
        if Some(id) < self.end {
            self.ids.insert(id);
        }
    }
}

impl PendingTable {
    /// The first changes of a new journal.
    pub(crate) fn begin_journal(&mut self) -> Vec<u8> {
        self.changed = ChangedEntries::default();
        self.take_changes(0)
    }

    /// The changes since the last call of either method. `None` if no journal has begun.
    pub(crate) fn continue_journal(&mut self) -> Option<Vec<u8>> {
        self.changed.end.map(|end| self.take_changes(end))
    }

    fn take_changes(&mut self, end: u64) -> Vec<u8> {
        self.changed.end = Some(self.stored.next_id);
        let old = std::mem::take(&mut self.changed.ids).into_iter().map(|id| (id, self.get(id)));
        let new = self.stored.entries.range(end..).map(|(id, entry)| (*id, Some(entry)));
        let mut bytes = Vec::new();
        for change in old.chain(new) {
            bytes.extend_from_slice(&encode(&change));
        }
        bytes
    }
}

impl StoredPending {
    pub(crate) fn without_entries(&self) -> Self {
        let suspended = self.suspended.clone();
        StoredPending { suspended, entries: BTreeMap::new(), ..*self }
    }

    pub(crate) fn apply_journal(&mut self, mut journal: &[u8]) -> postcard::Result<()> {
        while !journal.is_empty() {
            let ((id, entry), rest) =
                postcard::take_from_bytes::<(u64, Option<PendingEntry>)>(journal)?;
            match entry {
                Some(entry) => self.entries.insert(id, entry),
                None => self.entries.remove(&id),
            };
            journal = rest;
        }
        Ok(())
    }
}
