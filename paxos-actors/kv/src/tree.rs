//! The two threads that write the tree, and the changes that wait for them.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fjall::{Readable, SeqNo};
use parking_lot::{Condvar, Mutex, MutexGuard};
use paxos_actors::database::SyncCallback;
use paxos_actors::internal::StoreDiskError;

use crate::changes::Changes;
use crate::deleted_bytes::{DeletedBytes, NOTABLE_BYTES, deleted_by};
use crate::files::{ChangeBatch, TreeFiles, TreeShape};
use crate::layers::{Layers, OlderEntries, failed};
use crate::stored_keys::APPLIED_POSITION;
use crate::system;

/// Commands wait while more changes than this are on their way to the tree.
const FROZEN_MAX: usize = 2;

/// For each run of the first level beyond this many, a new table waits a little longer. So commands
/// slow down to the speed of compactions, and never wait for a whole one.
const USUAL_RUNS: usize = 24;
const DELAY_PER_RUN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(3);

/// With this many runs, new tables wait for a compaction. The format of the tree allows 255.
const RUNS_MAX: usize = 200;

/// After a rewrite of the tree, the next one waits this many times as long as it took.
const REWRITE_PAUSE: u32 = 4;

/// How often the threads look for space, and for files that no reader needs any more.
const RETRY: Duration = Duration::from_secs(1);

/// Stores the batches: on the disk for a node, and in memory for the test kit.
pub(crate) trait AnyTree: Send + Sync {
    /// All batches so far, over the tree.
    fn layers(&self) -> OlderEntries;

    /// Adds a batch. It waits only if the disk cannot keep up.
    fn add(&self, batch: ChangeBatch) -> io::Result<()>;

    /// Calls `done` once all batches so far are durable.
    fn when_durable(&self, done: SyncCallback);

    /// Waits until all batches are durable. Fails if the disk is full.
    fn await_durable(&self) -> io::Result<()>;

    /// Fails if a thread has failed.
    fn check(&self) -> io::Result<()>;

    /// The size of the tables and the batches.
    fn bytes(&self) -> u64;

    /// Whether to write a table only to free the space of this many deletions. Such tables must
    /// not pile up while no compaction has room.
    fn takes_deletions(&self, count: u64) -> bool;

    /// Finds out in the background whether a batch of these changes would free space.
    fn preview(&self, changes: Changes);

    /// The result of the last [`AnyTree::preview`].
    fn wants_batch(&self) -> bool;

    /// Asks for a rewrite of the tree, which frees the space of deleted and replaced values.
    fn request_rewrite(&self);
}

/// An LSM tree with its threads. A drop loses the changes that they have not written, and the work
/// of a running compaction.
pub(crate) struct Tree {
    shared: Arc<SharedTree>,
    threads: Vec<JoinHandle<()>>,
}

struct SharedTree {
    work: Mutex<TreeWork>,
    changed: Condvar,
    files: TreeFiles,
    /// Only the two threads take this lock, because it covers the write of a file.
    deleted: Mutex<DeletedBytes>,
}

struct TreeWork {
    /// Oldest first, each with the callers that wait for it.
    batches: VecDeque<(ChangeBatch, Vec<SyncCallback>)>,
    layers: Arc<Layers>,
    /// Earlier layers, whose files must stay while a reader has them.
    earlier: Vec<Weak<Layers>>,
    /// Whether the oldest batch waits for disk space.
    lacks_space: bool,
    shape: TreeShape,
    /// Whether a compaction waits for disk space. A delay of new tables would then not help.
    cannot_compact: bool,
    has_new_table: bool,
    wants_rewrite: bool,
    /// Changes that are no batch yet, and whether the last such ones would free space.
    preview: Option<Changes>,
    wants_batch: bool,
    fault: Option<io::Error>,
    is_closing: bool,
}

impl Tree {
    /// Also returns the applied position.
    pub(crate) fn open(folder: &Path, cache_bytes: u64) -> io::Result<(Self, Option<Vec<u8>>)> {
        let files = TreeFiles::open(folder, cache_bytes)?;
        let layers = files.layers(Vec::new());
        let applied_position =
            layers.snapshot.get(&layers.keyspace, APPLIED_POSITION).map_err(failed)?;
        let work = TreeWork {
            batches: VecDeque::new(),
            layers: Arc::new(layers),
            earlier: Vec::new(),
            lacks_space: false,
            shape: files.shape(),
            cannot_compact: false,
            has_new_table: true,
            wants_rewrite: false,
            preview: None,
            wants_batch: false,
            fault: None,
            is_closing: false,
        };
        let deleted = Mutex::new(DeletedBytes::open(folder));
        let shared = SharedTree { work: work.into(), changed: Condvar::new(), files, deleted };
        let mut tree = Tree { shared: Arc::new(shared), threads: Vec::new() };
        tree.spawn("tables", SharedTree::write_batches)?;
        tree.spawn("compactions", SharedTree::run_compactions)?;
        Ok((tree, applied_position.map(|bytes| bytes.to_vec())))
    }

    fn spawn(&mut self, name: &str, run: fn(&SharedTree) -> io::Result<()>) -> io::Result<()> {
        let shared = self.shared.clone();
        let run = move || {
            system::lower_priority();
            let panicked = |_| Err(io::Error::other("a thread of the store has panicked"));
            let ended = catch_unwind(AssertUnwindSafe(|| run(&shared))).unwrap_or_else(panicked);
            ended.unwrap_or_else(|error| shared.fail(error));
        };
        self.threads.push(thread::Builder::new().name(name.to_owned()).spawn(run)?);
        Ok(())
    }
}

impl AnyTree for Tree {
    fn layers(&self) -> OlderEntries {
        OlderEntries::OnDisk(self.shared.work.lock().layers.clone())
    }

    fn add(&self, batch: ChangeBatch) -> io::Result<()> {
        let mut work = self.shared.wait_for_batches(FROZEN_MAX - 1)?;
        work.preview = None;
        work.wants_batch = false;
        work.batches.push_back((batch, Vec::new()));
        self.shared.publish(&mut work);
        Ok(())
    }

    fn when_durable(&self, done: SyncCallback) {
        let mut work = self.shared.work.lock();
        let checked = work.check();
        match work.batches.back_mut() {
            Some((_, waiting)) if checked.is_ok() => waiting.push(done),
            _ => MutexGuard::unlocked(&mut work, || done(checked)),
        }
    }

    fn await_durable(&self) -> io::Result<()> {
        if self.shared.wait_for_batches(0)?.batches.is_empty() {
            Ok(())
        } else {
            Err(ErrorKind::StorageFull.into())
        }
    }

    fn check(&self) -> io::Result<()> {
        self.shared.work.lock().check()
    }

    fn bytes(&self) -> u64 {
        let work = self.shared.work.lock();
        work.shape.bytes + work.batches.iter().map(|(batch, _)| batch.bytes as u64).sum::<u64>()
    }

    fn takes_deletions(&self, count: u64) -> bool {
        let (shape, is_idle) = {
            let work = self.shared.work.lock();
            (work.shape, work.batches.is_empty())
        };
        is_idle && (shape.runs < USUAL_RUNS || self.shared.files.can_rewrite(&shape, count))
    }

    fn preview(&self, changes: Changes) {
        self.shared.work.lock().preview = Some(changes);
        self.shared.changed.notify_all();
    }

    fn wants_batch(&self) -> bool {
        self.shared.work.lock().wants_batch
    }

    fn request_rewrite(&self) {
        self.shared.work.lock().wants_rewrite = true;
        self.shared.changed.notify_all();
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        self.shared.work.lock().is_closing = true;
        self.shared.files.interrupt_compactions();
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
    }
}

impl TreeWork {
    fn check(&self) -> io::Result<()> {
        let Some(fault) = &self.fault else { return Ok(()) };
        Err(io::Error::new(fault.kind(), StoreDiskError(fault.to_string())))
    }

    fn table_delay(&self) -> Duration {
        DELAY_MAX.min(DELAY_PER_RUN * self.shape.runs.saturating_sub(USUAL_RUNS) as u32)
    }

    /// Whether commands wait for compactions, or a delay can no longer limit the runs.
    fn is_compaction_urgent(&self) -> bool {
        let holds_commands = self.shape.runs > USUAL_RUNS && self.batches.len() >= FROZEN_MAX;
        holds_commands || self.table_delay() == DELAY_MAX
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

    /// Lets later readers see the present batches and tables, and adapts the pace to them.
    fn publish(&self, work: &mut TreeWork) {
        self.files.pace().set_urgent(work.is_compaction_urgent());
        let frozen = work.batches.iter().map(|(batch, _)| batch.changes.clone()).collect();
        let layers = self.files.layers(frozen);
        work.earlier.push(Arc::downgrade(&std::mem::replace(&mut work.layers, Arc::new(layers))));
        self.changed.notify_all();
    }

    fn fail(&self, error: io::Error) {
        let mut work = self.work.lock();
        work.fault.get_or_insert(error);
        let waiting: Vec<_> = work.batches.iter_mut().flat_map(|batch| batch.1.drain(..)).collect();
        drop(work);
        self.changed.notify_all();
        for done in waiting {
            done(self.work.lock().check());
        }
    }

    fn write_batches(&self) -> io::Result<()> {
        let mut work = self.work.lock();
        while !work.is_closing && work.fault.is_none() {
            let Some((batch, _)) = work.batches.front() else {
                if let Some(changes) = work.preview.take() {
                    let deleted =
                        MutexGuard::unlocked(&mut work, move || self.deleted_by(&changes))?;
                    work.wants_batch = deleted >= NOTABLE_BYTES && work.batches.is_empty();
                } else {
                    self.changed.wait(&mut work);
                }
                continue;
            };
            let batch = batch.clone();
            let runs = work.shape.runs;
            let delay = work.table_delay();
            self.changed.wait_while_for(
                &mut work,
                |work| !work.is_closing && !work.cannot_compact,
                delay,
            );
            let write = || io::Result::Ok(runs < RUNS_MAX && self.ingest(&batch)?);
            work.lacks_space = !MutexGuard::unlocked(&mut work, write)?;
            if work.lacks_space {
                self.changed.notify_all();
                self.changed.wait_while_for(&mut work, |work| !work.is_closing, RETRY);
                continue;
            }
            work.shape = MutexGuard::unlocked(&mut work, || self.files.shape());
            let waiting = work.batches.pop_front().map(|(_, waiting)| waiting);
            work.has_new_table = true;
            self.publish(&mut work);
            MutexGuard::unlocked(&mut work, || {
                for done in waiting.into_iter().flatten() {
                    done(Ok(()));
                }
                drop(batch);
            });
        }
        Ok(())
    }

    fn ingest(&self, batch: &ChangeBatch) -> io::Result<bool> {
        let deleted = self.deleted_by(&batch.changes)?;
        let is_written = self.files.ingest(batch)?;
        if is_written {
            self.deleted.lock().on_table(batch.bytes, deleted);
        }
        Ok(is_written)
    }

    fn deleted_by(&self, changes: &Changes) -> io::Result<u64> {
        let layers = self.work.lock().layers.clone();
        deleted_by(changes, &layers)
    }

    fn run_compactions(&self) -> io::Result<()> {
        let files = &self.files;
        let mut rewrite_at = Instant::now();
        let mut work = self.work.lock();
        while !work.is_closing {
            let shape = work.shape;
            let (is_due, deleted) = MutexGuard::unlocked(&mut work, || {
                let deleted = self.deleted.lock();
                (deleted.is_rewrite_due(&shape), deleted.bytes())
            });
            let oldest_read = work.oldest_read();
            let before = files.sequence();
            // An earlier reader would keep the old tables beside the new ones.
            let is_quiet = work.batches.is_empty() && work.earlier.is_empty();
            if (work.wants_rewrite || is_due) && is_quiet && Instant::now() >= rewrite_at {
                let began = Instant::now();
                let is_wanted = std::mem::take(&mut work.wants_rewrite);
                let is_done = MutexGuard::unlocked(&mut work, || {
                    files.rewrite(&shape, deleted, oldest_read)
                })?;
                if is_done {
                    MutexGuard::unlocked(&mut work, || self.deleted.lock().on_rewrite(deleted));
                }
                work.wants_rewrite |= is_wanted && !is_done;
                rewrite_at = Instant::now() + RETRY.max(began.elapsed() * REWRITE_PAUSE);
            } else if std::mem::take(&mut work.has_new_table) || work.cannot_compact {
                let compact = || files.compact(&shape, oldest_read);
                work.cannot_compact = !MutexGuard::unlocked(&mut work, compact)?;
            }
            let has_changed = files.sequence() != before;
            if has_changed {
                work.shape = MutexGuard::unlocked(&mut work, || files.shape());
                self.publish(&mut work);
            }
            work.has_new_table |= has_changed;
            let oldest_read = work.oldest_read();
            MutexGuard::unlocked(&mut work, || files.remove_unread(oldest_read))?;
            MutexGuard::unlocked(&mut work, || files.check_tables())?;
            if !work.has_new_table && !work.is_closing {
                self.changed.wait_for(&mut work, RETRY);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgency_ends_with_the_backlog_and_needs_no_further_table() {
        let folder = tempfile::tempdir().unwrap();
        let (tree, _) = Tree::open(&folder.path().join("tree"), 1 << 20).unwrap();
        let batch = ChangeBatch { changes: Changes::new(), bytes: 0, applied_position: None };
        // The lock hides these figures from the threads.
        let mut work = tree.shared.work.lock();
        for (runs, batches, is_urgent) in [
            (USUAL_RUNS + 1, FROZEN_MAX, true),
            (USUAL_RUNS + 1, 0, false),
            (RUNS_MAX, 0, true),
            (0, 0, false),
        ] {
            work.shape.runs = runs;
            work.batches.resize_with(batches, || (batch.clone(), Vec::new()));
            tree.shared.publish(&mut work);
            let pause = tree.shared.files.pace().pause_after_removal(1 << 20);
            assert_eq!(pause.is_zero(), is_urgent, "{runs} runs, {batches} batches");
        }
    }
}
