//! Stores the head of a replica with each commit. A large table of pending entries goes into a
//! journal, so that a commit costs only as much as its changes.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use paxos_core::internal::ClusterId;

use super::folder::{FreeSpace, database_of};
use crate::database::journal::PendingJournal;
use crate::database::{applied_position_beside, applied_position_of};
use crate::runtime::service::AnyReplica;

pub(super) struct HeadWriter {
    /// A table of up to this many bytes stays in the head. So does one without room for a journal.
    small_bytes: u64,
    journal: Option<PendingJournal>,
    /// No number is used twice in one run, because the removal of its first file may still wait.
    last_number: u64,
    /// The journal of the last commit, once this run has made one.
    committed: Option<Option<u64>>,
    /// The files that only earlier commits need. Remove them when the last one is durable.
    pub(super) old_journals: Vec<PathBuf>,
}

impl HeadWriter {
    pub(super) fn new(small_bytes: u64) -> Self {
        HeadWriter {
            small_bytes,
            journal: None,
            last_number: 0,
            committed: None,
            old_journals: Vec::new(),
        }
    }

    pub(super) fn journal_bytes(&self) -> u64 {
        self.journal.as_ref().map_or(0, |journal| journal.end().bytes)
    }

    /// Returns the size of the applied position, or `None` if the disk has no room for the commit.
    pub(super) fn commit(
        &mut self,
        replica: &mut dyn AnyReplica,
        cluster: ClusterId,
        folder: &Path,
    ) -> io::Result<Option<u64>> {
        use ErrorKind::{QuotaExceeded, StorageFull};
        let last = self.journal.take();
        self.journal = match self.updated_journal(last, replica, folder) {
            Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => None,
            updated => updated?,
        };
        let end = self.journal.as_ref().map(PendingJournal::end);
        let position = match end {
            Some(end) => applied_position_beside(end, cluster, &replica.snapshot_beside_journal()),
            None => applied_position_of(cluster, &replica.snapshot()),
        };
        let next = replica.next();
        if !database_of(replica).usable()?.commit_unsynced(next, &position)? {
            return Ok(None);
        }
        let number = end.map(|end| end.number);
        if self.committed.replace(number) != Some(number) {
            let numbers = PendingJournal::numbers_in(folder)?;
            self.last_number = numbers.iter().copied().fold(self.last_number, u64::max);
            let old = numbers.into_iter().filter(|other| Some(*other) != number);
            self.old_journals = old.map(|old| PendingJournal::path(folder, old)).collect();
        }
        Ok(Some(position.len() as u64))
    }

    /// Appends to the last journal, or begins a new one if most of that is outdated.
    fn updated_journal(
        &mut self,
        last: Option<PendingJournal>,
        replica: &mut dyn AnyReplica,
        folder: &Path,
    ) -> io::Result<Option<PendingJournal>> {
        let table_bytes = replica.summary().pending.bytes;
        let lacks_room = || FreeSpace::of(folder).is_some_and(|space| space.lacks(table_bytes));
        if let Some(mut journal) = last
            && journal.has_name()?
            && (journal.end().bytes <= 2 * table_bytes + self.small_bytes
                || table_bytes > self.small_bytes && lacks_room())
            && let Some(changes) = replica.continue_journal()
        {
            return journal.append(&changes).map(|()| Some(journal));
        }
        if table_bytes <= self.small_bytes || lacks_room() {
            return Ok(None);
        }
        let numbers = PendingJournal::numbers_in(folder)?;
        self.last_number = numbers.into_iter().fold(self.last_number, u64::max) + 1;
        PendingJournal::create(folder, self.last_number, &replica.begin_journal()).map(Some)
    }
}
