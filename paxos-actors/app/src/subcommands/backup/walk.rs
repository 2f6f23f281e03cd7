//! Reads the log of a folder slot by slot, from a base on. It never skips a slot.

use std::collections::{BTreeSet, VecDeque};

use paxos_core::internal::LogCursor;
use paxos_core::{Slot, Value};

use super::folder::BackupFolder;
use super::moment::DatedSlot;
use super::slot_file::SlotReceipt;

pub(super) struct LogWalk<'a> {
    folder: &'a BackupFolder,
    pub(super) cursor: LogCursor,
    /// Of the last value that was passed.
    pub(super) receipt: Option<SlotReceipt>,
    /// The first slots of the files that were read.
    pub(super) files: BTreeSet<Slot>,
    /// The remaining values of the last of them, and what is wrong after these.
    values: VecDeque<(Value, Option<SlotReceipt>)>,
    problem: Option<String>,
}

impl<'a> LogWalk<'a> {
    pub(super) fn new(folder: &'a BackupFolder, cursor: LogCursor) -> Self {
        LogWalk {
            folder,
            cursor,
            receipt: None,
            files: BTreeSet::new(),
            values: VecDeque::new(),
            problem: None,
        }
    }

    /// The last slot that was passed.
    pub(super) fn position(&self) -> DatedSlot {
        DatedSlot::of(&self.cursor)
    }

    /// Passes the next value; `None` at the end of the backup. An error names the file at fault.
    pub(super) fn advance(&mut self) -> Result<Option<Value>, String> {
        let folder = self.folder;
        let next = self.cursor.next_slot();
        if self.values.is_empty()
            && self.problem.is_none()
            && let Some((&first, end)) = folder.logs.range(..=next).next_back()
            && end.is_none_or(|end| end > next)
            && self.files.insert(first)
        {
            let file = folder.read_log(first);
            self.problem = folder.problem_of(first, &file);
            let values = file.values.into_iter().zip(file.receipts);
            self.values.extend(values.skip((next.0 - first.0) as usize));
        }
        if let Some((value, receipt)) = self.values.pop_front() {
            self.receipt = receipt;
            self.cursor.advance(&value);
            return Ok(Some(value));
        }
        let later = folder.logs.keys().chain(&folder.bases).find(|slot| **slot > next);
        let gap = later.map(|later| folder.gap_text(next..*later));
        self.problem.clone().or(gap).map_or(Ok(None), Err)
    }

    /// Passes all slots below `end`, or all that the backup has.
    pub(super) fn advance_to(&mut self, end: Slot) -> Result<(), String> {
        while self.cursor.next_slot() < end && self.advance()?.is_some() {}
        Ok(())
    }
}
