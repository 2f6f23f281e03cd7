//! Applies the entries that the cluster itself adds to its log.

use super::{Applied, Replica};
use crate::base::ids::Slot;
use crate::protocol::announcement::Announcement;
use crate::protocol::drops::{CommandPlace, DropEntry};
use crate::protocol::entry::ClusterEntry;
use crate::protocol::value::Batch;
use crate::service::batch::Undecodable;
use crate::service::state_machine::StateMachine;

impl<S: StateMachine> Replica<S> {
    pub(super) fn run_entry(
        &mut self,
        slot: Slot,
        batch: &Batch,
        entry: ClusterEntry,
    ) -> Result<Applied, Undecodable> {
        let since = entry.since();
        match entry {
            ClusterEntry::Migrated(migrated) => self.run_migrated(slot, batch, &migrated),
            ClusterEntry::Announce(announcement) => {
                self.framework = self.framework.max(since);
                Ok(self.run_announcement(slot, batch, announcement))
            }
            ClusterEntry::AnnounceWithSeed(announcement, seed) => {
                self.framework = self.framework.max(since);
                self.seed = Some(seed);
                let applied = self.run_announcement(slot, batch, announcement);
                self.fencing.on_announcement(batch.by, slot, self.date());
                Ok(applied)
            }
            ClusterEntry::Lease(change) => {
                self.extension.lease = self.extension.lease.changed(change);
                self.run_entry(slot, batch, ClusterEntry::Upgrade(since))
            }
            ClusterEntry::KeyLimits(change) => {
                self.keys.change_limits(change);
                self.run_entry(slot, batch, ClusterEntry::Upgrade(since))
            }
            ClusterEntry::Compare => self.run_entry(slot, batch, ClusterEntry::Upgrade(since)),
            ClusterEntry::Drops(entry) => {
                let applied = self.run_hooks(slot, batch);
                if let DropEntry::Verdict { slot, drops: Some(index), .. } = entry {
                    self.drops.on_verdict(CommandPlace { slot, index }, self.time());
                }
                Ok(applied)
            }
            ClusterEntry::Upgrade(version) => {
                let applied = self.run_hooks(slot, batch);
                self.framework = self.framework.max(version);
                Ok(applied)
            }
        }
    }

    /// An entry runs no scheduled message, so that no message can fail in the slot of a verdict.
    fn run_hooks(&mut self, slot: Slot, batch: &Batch) -> Applied {
        let mut events = Vec::new();
        self.advance_time(self.context(slot, "", &mut events), batch);
        Applied { events, ..Applied::default() }
    }

    fn run_announcement(&mut self, slot: Slot, batch: &Batch, announced: Announcement) -> Applied {
        if let Some(types) = announced.types
            && !self.extension.offsets.is_late(batch)
        {
            self.adopt_types(types);
        }
        let mut events = Vec::new();
        self.advance_clock(batch, Some(announced.date));
        self.run_timers(self.context(slot, "", &mut events), batch);
        Applied { events, ..Applied::default() }
    }
}
