//! Reads the table in pages, so that commands wait only briefly.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::PendingTable;
use crate::service::pending::entry::{PendingDue, PendingEntry, PendingState};
use crate::service::pending::requests::{PendingPage, PendingQuery, PendingSelection};

/// A page has up to this many entries, besides the repeats that the query names.
const PAGE_ENTRIES: usize = 1024;

/// A page ends with the entry that passes this many bytes.
const PAGE_BYTES: usize = 4 << 20;

/// A page of a list ends after this many entries, even if none of them is selected.
const VISITS_MAX: usize = 64 * PAGE_ENTRIES;

type Entries<'a> = Box<dyn Iterator<Item = (u64, &'a PendingEntry)> + 'a>;

impl PendingTable {
    /// The answer to a query, without the time and the date.
    pub(crate) fn page(&self, query: &PendingQuery) -> PendingPage {
        let mut page = PendingPage {
            suspended: self.stored.suspended.iter().cloned().collect(),
            is_paused: self.stored.is_paused,
            ..PendingPage::default()
        };
        match query {
            PendingQuery::Deliverable { repeats, .. } if page.is_paused => {
                page.gone.clone_from(repeats);
            }
            PendingQuery::Deliverable { outbox, after, repeats } => {
                self.add_deliverable(&mut page, outbox, *after, repeats);
            }
            PendingQuery::List { selection, from } => self.add_listed(&mut page, selection, *from),
        }
        page
    }

    /// The entries from an id on that the ids of a selection admit, in their order.
    pub(super) fn candidates(&self, selection: &PendingSelection, from: u64) -> Entries<'_> {
        if selection.ids.is_empty() {
            return Box::new(self.stored.entries.range(from..).map(|(id, entry)| (*id, entry)));
        }
        let ids: BTreeSet<_> = selection.ids.iter().copied().filter(|id| *id >= from).collect();
        Box::new(ids.into_iter().filter_map(|id| Some((id, self.get(id)?))))
    }

    /// New effects come first, so that those which keep failing delay no other.
    fn add_deliverable(&self, page: &mut PendingPage, outbox: &str, after: u64, repeats: &[u64]) {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let new = self.index.outboxes.get(outbox).into_iter().flat_map(|all| all.range(later));
        let mut bytes = 0;
        // An effect that an operator has retried has a new position. It must come in its turn, or
        // the leader would skip those before it.
        let is_passed = |entry: &&PendingEntry| match entry.due {
            PendingDue::Delivery { position, .. } => position <= after,
            PendingDue::Time(_) | PendingDue::Date(_) => false,
        };
        let new = new.take(PAGE_ENTRIES).map(|(_, id)| (id, self.get(*id)));
        for (id, entry) in new.chain(repeats.iter().map(|id| (id, self.get(*id).filter(is_passed))))
        {
            match entry.filter(|entry| entry.state == PendingState::Waiting) {
                Some(_) if bytes >= PAGE_BYTES => break,
                Some(entry) => {
                    bytes += entry.size();
                    page.entries.push((*id, entry.clone()));
                }
                None => page.gone.push(*id),
            }
        }
    }

    fn add_listed(&self, page: &mut PendingPage, selection: &PendingSelection, from: u64) {
        let mut bytes = 0;
        for (visits, (id, entry)) in self.candidates(selection, from).enumerate() {
            if visits == VISITS_MAX || page.entries.len() == PAGE_ENTRIES || bytes >= PAGE_BYTES {
                page.rest = Some(id);
                return;
            }
            if selection.admits(entry) {
                bytes += entry.size();
                page.entries.push((id, entry.clone()));
            }
        }
    }
}
