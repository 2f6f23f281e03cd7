//! Reads the untrimmed votes and values that have left memory.

use std::io;
use std::ops::Range;

use paxos_core::internal::{LoggedPage, LoggedSlots, Recovered, SnapshotSchedule, VoteFetch};
use paxos_core::{Envelope, Learner, Slot, Value};

use super::checksum::Checksum;
use super::chosen_reader::is_temporary;
use super::disk::{Disk, DiskError, DiskOperation};
use super::frame::{self, FrameError, HEADER};
use super::retained::RetainedLog;
use super::segment;
use super::slot_index::{FramePlace, SlotIndex};

/// Chosen values are read in pages with these limits.
const PAGE_VALUES: usize = 32 << 10;
const PAGE_BYTES: usize = 8 << 20;

/// A start keeps about this many bytes of the values that it has replayed.
const REPLAYED_BYTES: usize = 1 << 20;

/// The part of a log that the roles have evicted. It can be read on any thread, beside the writer.
///
/// Invariant: a read has seen every record of its slots that was written before it began, or it has
/// no result. Unlike for a [`ChosenReader`](super::ChosenReader), damage never looks like a gap.
#[derive(Debug)]
pub struct EvictedLog {
    pub(super) disk: Box<dyn Disk + Send>,
    pub(super) checksum: Checksum,
    pub(super) log: RetainedLog,
    pub(super) memory_bytes: usize,
}

impl EvictedLog {
    /// The bytes of values that a role keeps in memory.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The slots for which the log has the chosen value.
    pub fn logged(&self) -> LoggedSlots {
        self.log.with_slots(|index| index.logged()).unwrap_or_default()
    }

    /// The same for the learner, if enough was written since the last time.
    pub fn take_report(&self) -> Option<LoggedSlots> {
        self.log.with_slots(SlotIndex::take_report)?
    }

    /// Removes old values from a schedule. Call it after each slot.
    pub fn evict_from(&self, schedule: &mut SnapshotSchedule) {
        schedule.evict(self.memory_bytes, || self.logged());
    }

    /// Removes nearly all values from the schedule of a starting node. A running node shares these
    /// values with its roles. A start reads them from the disk, so they would take further memory.
    pub(crate) fn evict_replayed(&self, schedule: &mut SnapshotSchedule) {
        schedule.evict(REPLAYED_BYTES, || self.logged().with_memory_up_to(REPLAYED_BYTES));
    }

    /// Removes those values of a due snapshot that are in the log. They would otherwise stay in
    /// memory beside the newer ones. The last value stays, because it marks the snapshot's end.
    pub(crate) fn evict_due(&self, values: &mut Vec<(Slot, Value)>) {
        let logged = self.logged();
        let last = values.pop();
        values.retain(|(slot, _)| logged.around(*slot).is_none());
        values.extend(last);
    }

    /// A page of a promise that is synced. `None`: the proposer has to ask again, because of a trim
    /// or a lack of file descriptors.
    ///
    /// # Errors
    /// Disk errors, and damage.
    pub fn promise(&mut self, fetch: VoteFetch) -> Result<Option<Envelope>, DiskError> {
        match self.fill(fetch.page()) {
            Err(error) if is_temporary(&error) => Ok(None),
            page => Ok(page?.map(|page| fetch.answer(page))),
        }
    }

    /// Lets a learner that was recovered without values pass the next page of chosen slots. Returns
    /// their values, or none at the end.
    ///
    /// # Errors
    /// Disk errors, and damage.
    pub fn advance(&mut self, learner: &mut Learner) -> Result<Vec<(Slot, Value)>, DiskError> {
        let values = self.consecutive(learner.next()..Slot(u64::MAX))?;
        for (_, value) in &values {
            learner.pass_logged(value);
        }
        Ok(values)
    }

    /// The chosen values of the first of these slots, at least one. They come from `in_memory`,
    /// which is in ascending order, or from the disk if it has a gap there.
    ///
    /// # Errors
    /// Disk errors, damage, and a slot that both lack.
    pub fn chosen(
        &mut self,
        slots: Range<Slot>,
        in_memory: &[(Slot, Value)],
    ) -> Result<Vec<(Slot, Value)>, DiskError> {
        let later = &in_memory[in_memory.partition_point(|(slot, _)| *slot < slots.start)..];
        let gap = slots.start..later.first().map_or(slots.end, |(slot, _)| slots.end.min(*slot));
        let values = if gap.is_empty() {
            let numbered = later.iter().zip(slots.start.0..slots.end.0).take(PAGE_VALUES);
            let consecutive = numbered.take_while(|((slot, _), number)| slot.0 == *number);
            consecutive.map(|(entry, _)| entry.clone()).collect()
        } else {
            self.consecutive(gap)?
        };
        if values.is_empty() {
            let source = io::Error::other(format!("the log lacks slot {}", slots.start.0));
            return Err(DiskError::new(DiskOperation::Read, self.disk.path(), source));
        }
        Ok(values)
    }

    /// The chosen values of the first of these slots, at least one, from the disk. `None`: the
    /// first slot is trimmed.
    ///
    /// # Errors
    /// Disk errors, damage, and an untrimmed slot that the log lacks.
    pub(crate) fn untrimmed(
        &mut self,
        slots: Range<Slot>,
    ) -> Result<Option<Vec<(Slot, Value)>>, DiskError> {
        let first = slots.start;
        match self.chosen(slots, &[]) {
            Err(_) if self.has_trimmed(first) => Ok(None),
            page => page.map(Some),
        }
    }

    /// Adds all records of its slots to a page. `None`: the first slot is trimmed.
    ///
    /// # Errors
    /// Disk errors, and damage.
    pub fn fill(&mut self, mut page: LoggedPage) -> Result<Option<LoggedPage>, DiskError> {
        let read = self.read_spans(&mut page);
        // This check comes last: a trim can remove spans and their files during the read.
        if self.has_trimmed(page.slots().start) {
            return Ok(None);
        }
        read.map(|()| Some(page))
    }

    fn has_trimmed(&self, slot: Slot) -> bool {
        self.log.with_slots(|index| slot < index.trimmed()).unwrap_or(true)
    }

    /// One page of chosen values, up to the first slot that the log lacks.
    fn consecutive(&mut self, slots: Range<Slot>) -> Result<Vec<(Slot, Value)>, DiskError> {
        let first = slots.start;
        let Some(page) = self.fill(LoggedPage::new(slots, PAGE_VALUES, PAGE_BYTES))? else {
            return Ok(Vec::new());
        };
        let chosen = page.restore(Recovered::default()).chosen(first);
        Ok(chosen.into_iter().map(|(slot, (_, value))| (slot, value)).collect())
    }

    fn read_spans(&mut self, page: &mut LoggedPage) -> Result<(), DiskError> {
        let mut after = FramePlace::default();
        while let Some((place, length)) =
            self.log.with_slots(|index| index.find(&page.slots(), after)).flatten()
        {
            self.read_span(place, length as usize, page)?;
            after = place;
        }
        Ok(())
    }

    fn read_span(
        &mut self,
        (number, start): FramePlace,
        length: usize,
        page: &mut LoggedPage,
    ) -> Result<(), DiskError> {
        let name = segment::name(number);
        let bytes = self.disk.read_at(&name, start, length)?;
        let mut done = 0;
        while done < length {
            let offset = start as usize + done;
            let damage = |trouble: FrameError| {
                let source = io::Error::other(format!("it has {trouble} at byte {offset}"));
                DiskError::new(DiskOperation::Read, self.disk.path().join(&name), source)
            };
            let frame = frame::parse_start(&self.checksum, number, &bytes[done..], offset);
            let (_, body) = frame.map_err(damage)?;
            for record in frame::decode(body).map_err(damage)? {
                page.add(record);
            }
            done += HEADER + body.len();
        }
        Ok(())
    }
}
