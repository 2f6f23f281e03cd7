//! The calls of fjall that write the files of the tree.
//!
//! Invariant: the tree gets the changes since its last applied position together with the next
//! one, in one atomic ingestion. So it has the data of exactly one commit after any crash.
//!
//! fjall's own threads do not run. They end at the first error, and a full disk must be survivable.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, SeqNo, Slice};
use lsm_tree::AbstractTree;
use parking_lot::{Mutex, RwLock};

use crate::changes::{Changes, read_ahead};
use crate::interruption::Interruption;
use crate::layers::{Layers, failed};
use crate::pacing::CompactionPace;
use crate::stored_keys::{APPLIED_POSITION, are_unordered, stored_key, stored_value};
use crate::system;

/// A compaction begins at this many tables in the first level.
const FIRST_LEVEL_TABLES: u8 = 12;

const TABLE_BYTES: u64 = 64 << 20;

/// About what a table needs for an entry, besides its key and its value.
const ENTRY_BYTES: u64 = 16;

/// A usual compaction writes less than this, and less than the size of the tree.
const COMPACTION_BYTES_MAX: u64 = 4 << 30;

/// A compaction leaves this much of the disk to the log, or 3 % if that is less.
const RESERVE_BYTES: u64 = 160 << 20;

/// Changes for one table.
#[derive(Clone)]
pub(crate) struct ChangeBatch {
    pub(crate) changes: Changes,
    pub(crate) bytes: usize,
    /// `None` within an import.
    pub(crate) applied_position: Option<Slice>,
}

/// Reading these figures may wait for the sync of a new version of the tree.
#[derive(Clone, Copy, Default)]
pub(crate) struct TreeShape {
    pub(crate) bytes: u64,
    /// The runs of the first level. Each costs every read a little.
    pub(crate) runs: usize,
    /// The entries, with those that are deleted or replaced, and with the deletions.
    pub(crate) entries: u64,
    pub(crate) deletions: u64,
}

/// Its writes return false if the disk has no room for them, or if they are interrupted.
pub(crate) struct TreeFiles {
    /// Each write holds a read lock, so that none runs while the files of a failed one are removed.
    writing: RwLock<()>,
    /// The tables that belong to a version of the tree.
    complete: Mutex<BTreeSet<u64>>,
    /// Only the thread of the compactions takes this lock.
    replaced: Mutex<Vec<ReplacedTable>>,
    interruption: Interruption,
    keyspace: Keyspace,
    database: Database,
}

/// Keeps a file that a compaction has replaced. fjall would remove gigabytes of them at once, under
/// a lock that every read needs.
struct ReplacedTable {
    bytes: u64,
    /// No reader from this number on needs it.
    unread_from: SeqNo,
    /// fjall does not export its type.
    _table: Box<dyn Send>,
}

impl TreeShape {
    /// An estimate of the size after a rewrite, if this many further entries are deleted.
    fn live_bytes(&self, deletions: u64) -> u64 {
        let values = self.entries - self.deletions;
        let live = values.saturating_sub(self.deletions + deletions);
        (u128::from(self.bytes) * u128::from(live) / u128::from(values.max(1))) as u64
    }
}

impl TreeFiles {
    pub(crate) fn open(folder: &Path, cache_bytes: u64) -> io::Result<Self> {
        let interruption = Interruption::default();
        let filter = Arc::new(interruption.clone());
        let database = Database::builder(folder)
            .cache_size(cache_bytes)
            .worker_threads_unchecked(0)
            .with_compaction_filter_factories(Arc::new(move |_| Some(filter.clone())))
            .open()
            .map_err(failed)?;
        let keyspace = database.keyspace("entries", keyspace_options).map_err(failed)?;
        sync_folders(folder)?;
        let files = TreeFiles {
            writing: RwLock::new(()),
            complete: Mutex::default(),
            replaced: Mutex::default(),
            interruption,
            keyspace,
            database,
        };
        files.note_complete_tables();
        Ok(files)
    }

    /// The present tables, below these changes.
    pub(crate) fn layers(&self, frozen: Vec<Changes>) -> Layers {
        Layers { frozen, snapshot: self.database.snapshot(), keyspace: self.keyspace.clone() }
    }

    /// It rises with each change of the tables.
    pub(crate) fn sequence(&self) -> SeqNo {
        self.database.seqno()
    }

    pub(crate) fn shape(&self) -> TreeShape {
        let version = self.keyspace.tree.current_version();
        let mut shape = TreeShape { runs: version.l0().run_count(), ..TreeShape::default() };
        for table in version.iter_tables() {
            shape.bytes += table.metadata.file_size;
            shape.entries += table.metadata.item_count;
            shape.deletions += table.tombstone_count();
        }
        shape
    }

    pub(crate) fn ingest(&self, batch: &ChangeBatch) -> io::Result<bool> {
        Ok(self.has_room(batch.bytes as u64, false)
            && self.write(None, || self.write_table(batch))?)
    }

    /// Runs the next usual compaction, if one is due.
    pub(crate) fn compact(&self, shape: &TreeShape, oldest_read: SeqNo) -> io::Result<bool> {
        let leveled = Leveled::default().with_l0_threshold(FIRST_LEVEL_TABLES);
        let strategy = Arc::new(leveled.with_table_target_size(TABLE_BYTES));
        let compact = || Ok(self.keyspace.tree.compact(strategy, oldest_read)?);
        Ok(self.has_room(shape.bytes.min(COMPACTION_BYTES_MAX), true) && self.merge(compact)?)
    }

    /// Merges all tables, which frees the space of all deleted and replaced values. At most about
    /// `deleted` bytes are such values.
    pub(crate) fn rewrite(
        &self,
        shape: &TreeShape,
        deleted: u64,
        oldest_read: SeqNo,
    ) -> io::Result<bool> {
        let rewrite = || Ok(self.keyspace.tree.major_compact(TABLE_BYTES, oldest_read)?);
        let fits = self.can_rewrite(shape, 0)
            || self.has_room(shape.bytes.saturating_sub(deleted), true)
                && self.has_room_for_values()?;
        Ok(fits && self.merge(rewrite)?)
    }

    pub(crate) fn pace(&self) -> &CompactionPace {
        &self.interruption.pace
    }

    /// Ends the running compaction or rewrite at its next value, and all later ones.
    pub(crate) fn interrupt_compactions(&self) {
        self.interruption.request();
    }

    /// Whether a rewrite would fit on the disk after this many further deletions.
    pub(crate) fn can_rewrite(&self, shape: &TreeShape, deletions: u64) -> bool {
        self.has_room(shape.live_bytes(deletions), true)
    }

    /// Removes the tables that only versions from before this number have.
    pub(crate) fn remove_unread(&self, oldest_read: SeqNo) -> io::Result<()> {
        let mut versions = self.keyspace.tree.get_version_history_lock();
        versions.maintenance(self.keyspace.path(), oldest_read).map_err(failed)?;
        drop(versions);
        let mut replaced = self.replaced.lock();
        for table in replaced.extract_if(.., |table| table.unread_from <= oldest_read) {
            let pause = self.pace().pause_after_removal(table.bytes);
            drop(table);
            if !self.interruption.is_requested() {
                thread::sleep(pause);
            }
        }
        Ok(())
    }

    /// Fails if another program has removed a table, or has copied an older tree over this one.
    /// Reads would continue from the open files.
    pub(crate) fn check_tables(&self) -> io::Result<()> {
        // The files of a version stay while it is held.
        let version = self.keyspace.tree.current_version();
        // This file begins with the number of a version, and gets it before the tree in memory.
        let current = self.keyspace.path().join("current");
        let stored = fs::read(&current).unwrap_or_default();
        if stored.first_chunk().is_some_and(|number| u64::from_le_bytes(*number) < version.id()) {
            return Err(io::Error::other(format!("{} was overwritten", current.display())));
        }
        let mut paths =
            version.iter_tables().map(|table| self.tables().join(table.id().to_string()));
        paths.find(|path| matches!(path.try_exists(), Ok(false))).map_or(Ok(()), |path| {
            let text = format!("{} was deleted or moved", path.display());
            Err(io::Error::new(ErrorKind::NotFound, text))
        })
    }

    fn write_table(&self, batch: &ChangeBatch) -> fjall::Result<()> {
        let mut ingestion = self.keyspace.start_ingestion()?;
        let mut write = |key: Slice, value: Option<Slice>| match value {
            Some(value) => ingestion.write(key, value),
            None => ingestion.write_tombstone(key),
        };
        if let Some(applied_position) = &batch.applied_position {
            write(APPLIED_POSITION.into(), Some(applied_position.clone()))?;
        }
        let mut entries = read_ahead(&batch.changes).peekable();
        let mut neighbours = Vec::new();
        while let Some((key, value)) = entries.next() {
            neighbours.push((stored_key(key), value.map(|value| stored_value(key, value))));
            if entries.peek().is_none_or(|(next, _)| !are_unordered(key, next)) {
                neighbours.sort_unstable();
                neighbours.drain(..).try_for_each(|(key, value)| write(key, value))?;
            }
        }
        ingestion.finish()
    }

    /// Reads the whole tree, because compactions may have freed the deleted bytes already.
    fn has_room_for_values(&self) -> io::Result<bool> {
        let mut bytes = 0;
        for entry in self.keyspace.iter() {
            if self.interruption.is_requested() {
                return Ok(false);
            }
            let (key, value) = entry.into_inner().map_err(failed)?;
            bytes += ENTRY_BYTES + (key.len() + value.len()) as u64;
        }
        Ok(self.has_room(bytes, true))
    }

    fn has_room(&self, bytes: u64, keeps_reserve: bool) -> bool {
        rustix::fs::statvfs(self.keyspace.path()).map_or(true, |disk| {
            let reserve = RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 33);
            let rest = if keeps_reserve { reserve } else { 256 << 10 };
            disk.f_bavail.saturating_mul(disk.f_frsize) >= bytes + bytes / 16 + rest
        })
    }

    /// Runs a write that replaces tables. [`TreeFiles::remove_unread`] removes them later.
    fn merge(&self, write: impl FnOnce() -> fjall::Result<()>) -> io::Result<bool> {
        let before = self.keyspace.tree.current_version();
        let is_written = self.write(Some(self.pace()), write)?;
        let after = self.keyspace.tree.current_version();
        let kept: BTreeSet<u64> = after.iter_tables().map(|table| table.id()).collect();
        let unread_from = self.database.visible_seqno();
        let replaced = before.iter_tables().filter(|table| !kept.contains(&table.id()));
        self.replaced.lock().extend(replaced.map(|table| ReplacedTable {
            bytes: table.metadata.file_size,
            unread_from,
            _table: Box::new(table.clone()),
        }));
        Ok(is_written)
    }

    fn write(
        &self,
        pace: Option<&CompactionPace>,
        write: impl FnOnce() -> fjall::Result<()>,
    ) -> io::Result<bool> {
        let writing = self.writing.read();
        let written = system::with_frequent_syncs(&self.tables(), pace, || write().map_err(failed));
        self.note_complete_tables();
        drop(writing);
        match written {
            Err(error) if self.interruption.has_caused(&error) => Ok(false),
            Err(error)
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
            {
                tracing::warn!(%error, "no space for a table of the database, retrying");
                self.remove_incomplete().map(|()| false)
            }
            written => written.map(|()| true),
        }
    }

    fn note_complete_tables(&self) {
        let version = self.keyspace.tree.current_version();
        let mut complete = self.complete.lock();
        complete.extend(version.iter_tables().map(|table| table.id()));
        // The others only matter while a reader keeps their files.
        if complete.len() > 2 * version.table_count() + 1000 {
            complete.retain(|table| self.tables().join(table.to_string()).exists());
        }
    }

    /// fjall would leave them until its next start.
    fn remove_incomplete(&self) -> io::Result<()> {
        let _alone = self.writing.write();
        let complete = self.complete.lock();
        let incomplete = system::numbers_in(&self.tables())?
            .into_iter()
            .filter(|number| !complete.contains(number));
        incomplete.map(|table| self.tables().join(table.to_string())).try_for_each(fs::remove_file)
    }

    fn tables(&self) -> PathBuf {
        self.keyspace.path().join("tables")
    }
}

/// Filters and indexes are read in small parts, so that the cache holds those in use.
fn keyspace_options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
}

/// A process may have been killed between the rename of a file and the sync of its folder.
fn sync_folders(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_folders(&entry.path())?;
        }
    }
    File::open(folder)?.sync_all()
}
