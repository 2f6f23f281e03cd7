//! The files of the store, and the two threads that write them.
//!
//! Invariant: the tree gets the changes since its last mark together with the next mark, in one
//! atomic ingestion. So it has the data of exactly one commit after any crash.
//!
//! fjall's own threads do not run. They end at the first error, and a full disk must be survivable.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, Readable, SeqNo, Slice};
use parking_lot::{Condvar, Mutex, MutexGuard};
use paxos_actors::database::Synced;

use crate::layers::{Changes, Layers, failed};
use crate::stored_keys::{MARK, are_unordered, stored_key, stored_value};
use crate::system;

/// Commands wait while more changes than this are on their way to the tree.
const FROZEN_MAX: usize = 2;

/// A compaction begins at this many tables in the first level.
const FIRST_LEVEL_TABLES: u8 = 12;

/// For each run of the first level beyond this many, a new table waits a little longer. So commands
/// slow down to the speed of compactions, and never wait for a whole one.
const USUAL_RUNS: usize = 24;
const DELAY_PER_RUN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(3);

/// With this many runs, new tables wait for a compaction. The format of the tree allows 255.
const RUNS_MAX: usize = 200;

const TABLE_BYTES: u64 = 64 << 20;

/// A usual compaction writes less than this, and less than the size of the tree.
const COMPACTION_BYTES_MAX: u64 = 4 << 30;

/// Up to this size, the tree is rewritten once a quarter of its entries are deletions.
const SMALL_TREE_BYTES: u64 = 1 << 30;

/// After a rewrite of the tree, the next one waits this many times as long as it took.
const REWRITE_PAUSE: u32 = 4;

/// How often the threads look for space, and for files that no reader needs any more.
const RETRY: Duration = Duration::from_secs(1);

/// An LSM tree with its threads. A drop loses the changes that they have not written.
pub(crate) struct Tree {
    shared: Arc<SharedTree>,
    threads: Vec<JoinHandle<()>>,
}

/// Changes for one table.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(crate) changes: Changes,
    pub(crate) bytes: usize,
    /// `None` within an import.
    pub(crate) mark: Option<Slice>,
}

struct SharedTree {
    work: Mutex<TreeWork>,
    changed: Condvar,
    keyspace: Keyspace,
    database: Database,
}

struct TreeWork {
    /// Oldest first, each with the callers that wait for it.
    batches: VecDeque<(Batch, Vec<Synced>)>,
    layers: Arc<Layers>,
    /// Earlier layers, whose files must stay while a reader has them.
    earlier: Vec<Weak<Layers>>,
    /// Whether the oldest batch waits for disk space.
    lacks_space: bool,
    has_new_table: bool,
    wants_rewrite: bool,
    fault: Option<Arc<io::Error>>,
    is_closing: bool,
}

impl Tree {
    /// Also returns the mark.
    pub(crate) fn open(folder: &Path, cache_bytes: u64) -> io::Result<(Self, Option<Vec<u8>>)> {
        let builder = Database::builder(folder).cache_size(cache_bytes).worker_threads_unchecked(0);
        let database = builder.open().map_err(failed)?;
        let keyspace = database.keyspace("entries", keyspace_options).map_err(failed)?;
        sync_folders(folder)?;
        let snapshot = database.snapshot();
        let mark = snapshot.get(&keyspace, MARK).map_err(failed)?;
        let work = TreeWork {
            batches: VecDeque::new(),
            layers: Arc::new(Layers { frozen: Vec::new(), snapshot, keyspace: keyspace.clone() }),
            earlier: Vec::new(),
            lacks_space: false,
            has_new_table: true,
            wants_rewrite: false,
            fault: None,
            is_closing: false,
        };
        let shared = SharedTree { work: work.into(), changed: Condvar::new(), keyspace, database };
        let mut tree = Tree { shared: Arc::new(shared), threads: Vec::new() };
        tree.spawn("tables", SharedTree::write_batches)?;
        tree.spawn("compactions", SharedTree::run_compactions)?;
        Ok((tree, mark.map(|mark| mark.to_vec())))
    }

    /// All batches so far, over the tree.
    pub(crate) fn layers(&self) -> Arc<Layers> {
        self.shared.work.lock().layers.clone()
    }

    /// Adds a batch. It waits only if the disk cannot keep up.
    pub(crate) fn add(&self, batch: Batch) -> io::Result<()> {
        let mut work = self.shared.wait_for_batches(FROZEN_MAX - 1)?;
        work.batches.push_back((batch, Vec::new()));
        self.shared.publish(&mut work);
        Ok(())
    }

    /// Calls `done` once all batches so far are durable.
    pub(crate) fn when_durable(&self, done: Synced) {
        let mut work = self.shared.work.lock();
        let checked = work.check();
        match work.batches.back_mut() {
            Some((_, waiting)) if checked.is_ok() => waiting.push(done),
            _ => MutexGuard::unlocked(&mut work, || done(checked)),
        }
    }

    /// Waits until all batches are durable. Fails if the disk is full.
    pub(crate) fn await_durable(&self) -> io::Result<()> {
        match self.shared.wait_for_batches(0)?.batches.is_empty() {
            true => Ok(()),
            false => Err(ErrorKind::StorageFull.into()),
        }
    }

    /// Fails if a thread has failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.shared.work.lock().check()
    }

    /// Asks for a rewrite of the tree, which frees the space of deleted and replaced values.
    pub(crate) fn request_rewrite(&self) {
        self.shared.work.lock().wants_rewrite = true;
        self.shared.changed.notify_all();
    }

    fn spawn(&mut self, name: &str, run: fn(&SharedTree) -> io::Result<()>) -> io::Result<()> {
        let shared = self.shared.clone();
        let run = move || {
            system::lower_priority();
            run(&shared).unwrap_or_else(|error| shared.fail(error));
        };
        self.threads.push(thread::Builder::new().name(name.to_owned()).spawn(run)?);
        Ok(())
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        self.shared.work.lock().is_closing = true;
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
    }
}

impl TreeWork {
    fn check(&self) -> io::Result<()> {
        self.fault.as_ref().map_or(Ok(()), |fault| Err(io::Error::new(fault.kind(), fault.clone())))
    }

    /// No reader needs a version of the tree from before this number.
    fn oldest_read(&mut self) -> SeqNo {
        self.earlier.retain(|layers| layers.strong_count() > 0);
        let oldest = self.earlier.iter().find_map(Weak::upgrade);
        oldest.as_ref().unwrap_or(&self.layers).snapshot.seqno()
    }
}

impl SharedTree {
    /// Waits until at most this many batches are left, or the disk is full.
    fn wait_for_batches(&self, count: usize) -> io::Result<MutexGuard<'_, TreeWork>> {
        let mut work = self.work.lock();
        self.changed.wait_while(&mut work, |work| {
            work.batches.len() > count && !work.lacks_space && work.fault.is_none()
        });
        work.check().map(|()| work)
    }

    /// Lets later readers see the present batches and tables.
    fn publish(&self, work: &mut TreeWork) {
        let frozen = work.batches.iter().map(|(batch, _)| batch.changes.clone()).collect();
        let layers =
            Layers { frozen, snapshot: self.database.snapshot(), keyspace: self.keyspace.clone() };
        work.earlier.push(Arc::downgrade(&std::mem::replace(&mut work.layers, Arc::new(layers))));
        self.changed.notify_all();
    }

    fn fail(&self, error: io::Error) {
        let mut work = self.work.lock();
        work.fault.get_or_insert(Arc::new(error));
        let waiting: Vec<_> = work.batches.iter_mut().flat_map(|it| it.1.drain(..)).collect();
        drop(work);
        self.changed.notify_all();
        waiting.into_iter().for_each(|done| done(self.work.lock().check()));
    }

    fn write_batches(&self) -> io::Result<()> {
        let mut work = self.work.lock();
        while !work.is_closing && work.fault.is_none() {
            let runs = self.keyspace.tree.l0_run_count();
            let Some((batch, _)) = work.batches.front() else {
                self.changed.wait(&mut work);
                continue;
            };
            let batch = batch.clone();
            let delay = DELAY_MAX.min(DELAY_PER_RUN * runs.saturating_sub(USUAL_RUNS) as u32);
            self.changed.wait_while_for(&mut work, |work| !work.is_closing, delay);
            let write = || match runs < RUNS_MAX {
                true => self.if_space(batch.bytes as u64, || self.ingest(&batch)),
                false => Ok(false),
            };
            work.lacks_space = !MutexGuard::unlocked(&mut work, write)?;
            if work.lacks_space {
                self.changed.notify_all();
                self.changed.wait_for(&mut work, RETRY);
                continue;
            }
            let waiting = work.batches.pop_front().map(|(_, waiting)| waiting);
            work.has_new_table = true;
            self.publish(&mut work);
            MutexGuard::unlocked(&mut work, || {
                waiting.into_iter().flatten().for_each(|done| done(Ok(())));
                drop(batch);
            });
        }
        Ok(())
    }

    fn ingest(&self, batch: &Batch) -> fjall::Result<()> {
        let mut ingestion = self.keyspace.start_ingestion()?;
        let mut write = |key: Slice, value: Option<Slice>| match value {
            Some(value) => ingestion.write(key, value),
            None => ingestion.write_tombstone(key),
        };
        batch.mark.iter().try_for_each(|mark| write(MARK.into(), Some(mark.clone())))?;
        let (mut entries, mut neighbours) = (batch.changes.iter().peekable(), Vec::new());
        while let Some((key, value)) = entries.next() {
            neighbours.push((stored_key(key), value.as_ref().map(|it| stored_value(key, it))));
            if entries.peek().is_none_or(|(next, _)| !are_unordered(key, next)) {
                neighbours.sort_unstable();
                neighbours.drain(..).try_for_each(|(key, value)| write(key, value))?;
            }
        }
        ingestion.finish()
    }

    fn run_compactions(&self) -> io::Result<()> {
        let (tree, mut rewrite_at) = (&self.keyspace.tree, Instant::now());
        let leveled = Leveled::default().with_l0_threshold(FIRST_LEVEL_TABLES);
        let strategy = Arc::new(leveled.with_table_target_size(TABLE_BYTES));
        let mut work = self.work.lock();
        while !work.is_closing {
            let (oldest_read, bytes) = (work.oldest_read(), tree.disk_space());
            let has_many_deletions = 4 * tree.tombstone_count() > tree.approximate_len() as u64;
            let rewrites = work.wants_rewrite || (has_many_deletions && bytes <= SMALL_TREE_BYTES);
            let (before, mut lacks_space) = (self.database.seqno(), false);
            if rewrites && work.batches.is_empty() && Instant::now() >= rewrite_at {
                work.wants_rewrite = false;
                let began = Instant::now();
                let rewrite = || Ok(tree.major_compact(TABLE_BYTES, oldest_read)?);
                let is_done = MutexGuard::unlocked(&mut work, || self.if_space(bytes, rewrite))?;
                work.wants_rewrite |= !is_done;
                rewrite_at = Instant::now() + RETRY.max(began.elapsed() * REWRITE_PAUSE);
            } else if std::mem::take(&mut work.has_new_table) {
                let compact = || Ok(tree.compact(strategy.clone(), oldest_read)?);
                let compact = || self.if_space(bytes.min(COMPACTION_BYTES_MAX), compact);
                lacks_space = !MutexGuard::unlocked(&mut work, compact)?;
                work.has_new_table |= lacks_space;
            }
            let has_changed = self.database.seqno() != before;
            if has_changed {
                work.has_new_table = true;
                self.publish(&mut work);
            }
            let oldest_read = work.oldest_read();
            MutexGuard::unlocked(&mut work, || self.remove_unread_files(oldest_read))?;
            if lacks_space {
                self.changed.wait_while_for(&mut work, |work| !work.is_closing, RETRY);
            } else if !work.has_new_table && !work.is_closing {
                self.changed.wait_for(&mut work, RETRY);
            }
        }
        Ok(())
    }

    fn remove_unread_files(&self, oldest_read: SeqNo) -> io::Result<()> {
        let mut versions = self.keyspace.tree.get_version_history_lock();
        versions.maintenance(self.keyspace.path(), oldest_read).map_err(failed)
    }

    /// Whether the disk had room for a write of about this size. A failed write leaves its files
    /// until the next start, so it does not begin without room.
    fn if_space(&self, bytes: u64, write: impl FnOnce() -> fjall::Result<()>) -> io::Result<bool> {
        let disk = rustix::fs::statvfs(self.keyspace.path())?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < bytes + bytes / 16 + (256 << 10) {
            return Ok(false);
        }
        let tables = self.keyspace.path().join("tables");
        match system::with_frequent_syncs(&tables, || write().map_err(failed)) {
            Err(error)
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
            {
                tracing::warn!(%error, "no space for a table of the database, retrying");
                Ok(false)
            }
            written => written.map(|()| true),
        }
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
