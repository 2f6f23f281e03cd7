//! Applies the orders of operators and of the delivery.

use super::PendingTable;
use crate::service::pending::entry::{PendingDue, PendingEntry, PendingState};
use crate::service::pending::requests::{PendingOrder, PendingSelection};

impl PendingTable {
    /// Applies an order at this date. Returns the number of entries that it has affected.
    pub(crate) fn obey(&mut self, order: PendingOrder, date: u64) -> u64 {
        match order {
            PendingOrder::Settle { delivered, dead } => self.settle(&delivered, &dead),
            PendingOrder::Retry(selection) => {
                let mut ids = self.select(&PendingSelection { is_dead: true, ..selection });
                ids.retain(|id| self.get(*id).is_some_and(|entry| !entry.has_lost_content()));
                for id in &ids {
                    self.revive(*id, date);
                }
                ids.len() as u64
            }
            PendingOrder::Discard(selection) => {
                let ids = self.select(&selection);
                for id in &ids {
                    self.remove(*id);
                }
                ids.len() as u64
            }
            PendingOrder::ResumeOutboxes => self.resume_outboxes(date),
            PendingOrder::ResumeMessages(method) => self.resume_messages(method.as_deref(), date),
        }
    }

    /// A former leader may report an effect that is gone by now.
    fn settle(&mut self, delivered: &[u64], dead: &[(u64, String)]) -> u64 {
        let delivered = delivered.iter().map(|id| (*id, None));
        let dead = dead.iter().map(|(id, reason)| (*id, Some(reason)));
        let mut count = 0;
        for (id, reason) in delivered.chain(dead) {
            if self.get(id).is_some_and(PendingEntry::is_effect)
                && let Some(entry) = self.remove(id)
            {
                count += 1;
                if let Some(reason) = reason {
                    self.insert(id, PendingEntry { state: PendingState::dead(reason), ..entry });
                }
            }
        }
        count
    }

    fn select(&self, selection: &PendingSelection) -> Vec<u64> {
        let selected = self.candidates(selection, 0).filter(|(_, entry)| selection.admits(entry));
        selected.map(|(id, _)| id).collect()
    }

    /// Lets an entry wait again.
    fn revive(&mut self, id: u64, date: u64) {
        let Some(mut entry) = self.remove(id) else { return };
        entry.state = PendingState::Waiting;
        if entry.is_effect() {
            entry.due = PendingDue::Delivery { position: self.stored.next_id, since: date };
            self.stored.next_id += 1;
        }
        self.insert(id, entry);
    }

    /// The age of each effect begins again. Otherwise one from an old backup would be dead after
    /// its first failure.
    fn resume_outboxes(&mut self, date: u64) -> u64 {
        if !std::mem::take(&mut self.stored.is_paused) {
            return 0;
        }
        let mut count = 0;
        for (id, entry) in self.stored.entries.iter_mut().filter(|(_, entry)| !entry.is_dead()) {
            if let PendingDue::Delivery { since, .. } = &mut entry.due {
                *since = date;
                self.changed.add(*id);
                count += 1;
            }
        }
        count
    }

    fn resume_messages(&mut self, method: Option<&str>, date: u64) -> u64 {
        let is_resumed = |name: &str| method.is_none_or(|method| method == name);
        self.stored.suspended.retain(|name| !is_resumed(name));
        let mut ids = Vec::new();
        for (id, entry) in &self.stored.entries {
            if entry.state == PendingState::Suspended && is_resumed(&entry.name) {
                ids.push(*id);
            }
        }
        for id in &ids {
            self.revive(*id, date);
        }
        ids.len() as u64
    }
}
