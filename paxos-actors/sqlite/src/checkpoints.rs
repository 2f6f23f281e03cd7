//! A thread that syncs the write-ahead log, and copies it into the database.
//!
//! SQLite begins the log anew only if all of it is copied when a transaction starts. Under load
//! that never happens by itself, so the writer copies the last few pages from time to time.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::database::SyncCallback;
use paxos_actors::internal::StoreDiskError;
use rusqlite::{Connection, ErrorCode};

use crate::connection::{GuardedConnection, SyncMode};
use crate::errors::failed;
use crate::logged_commit::{FRAME_BYTES, HEADER_BYTES, LoggedCommit};

/// The log should begin anew at this size, which is 64 MiB, or at a 32nd of a small disk.
const USUAL_PAGES: u64 = 16 << 10;

/// The thread copies this many times until the log has its usual size.
const COPIES: u32 = 8;

/// At this many times its usual size, long queries end so that the log can begin anew.
const CROWDED_FACTOR: u32 = 8;

/// How long the writer waits for readers, when it lets the log begin anew.
const READER_WAIT: Duration = Duration::from_millis(10);

/// The thread checks the file of the log before each job, and after this time without one.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Checkpointer {
    shared: Arc<SharedLog>,
    /// The size of the log after the last commit, and at the last request for a copy.
    pages: Arc<AtomicU32>,
    requested: u32,
    usual: u32,
    /// Each of these commits ends the long queries that run at its time. A flag would also end all
    /// later ones, once the commits stop.
    pub(crate) crowded_commits: Arc<AtomicU64>,
    jobs: Option<mpsc::Sender<LogJob>>,
    thread: Option<JoinHandle<()>>,
}

struct SharedLog {
    path: PathBuf,
    syncs: SyncMode,
    connection: Mutex<GuardedConnection>,
    /// How many pages of the log are in the database.
    copied: AtomicU32,
    is_copying: AtomicBool,
    /// After an error of a sync, the system may have dropped pages. No later sync counts.
    fault: Mutex<Option<String>>,
}

enum LogJob {
    Copy,
    Sync(SyncCallback),
}

impl Checkpointer {
    /// Takes over the checkpoints of the writer, and syncs what an earlier process has left.
    pub(crate) fn start(file: &Path, writer: &mut Connection, syncs: SyncMode) -> io::Result<Self> {
        let pages = Arc::new(AtomicU32::new(0));
        let size = pages.clone();
        let on_commit = move |_: &mut _, pages: i32| {
            size.store(pages as u32, Ordering::Relaxed);
            Ok(())
        };
        writer.wal_hook(Some(on_commit)).map_err(failed)?;
        let disk = rustix::fs::statvfs(file)?;
        let usual =
            (disk.f_blocks.saturating_mul(disk.f_frsize) >> 17).clamp(64, USUAL_PAGES) as u32;
        writer.pragma_update(None, "journal_size_limit", usual << 12).map_err(failed)?;
        let connection = GuardedConnection::open_for_writes(file, syncs)?;
        connection.raw.busy_timeout(READER_WAIT).map_err(failed)?;
        let (copied, is_copying, fault, crowded_commits) = Default::default();
        let path = log_of(file);
        let shared =
            SharedLog { path, syncs, connection: connection.into(), copied, is_copying, fault };
        shared.sync()?;
        let shared = Arc::new(shared);
        let (jobs, queue) = mpsc::channel();
        let log = shared.clone();
        let size = pages.clone();
        let work = move || {
            if catch_unwind(AssertUnwindSafe(|| log.run_all(&queue, &size))).is_err() {
                log.fault
                    .lock()
                    .get_or_insert("the thread for checkpoints has panicked".to_owned());
            }
        };
        let thread = Some(thread::Builder::new().name("checkpoints".to_owned()).spawn(work)?);
        Ok(Checkpointer {
            shared,
            pages,
            requested: 0,
            usual,
            crowded_commits,
            jobs: Some(jobs),
            thread,
        })
    }

    /// Call it before the next transaction begins. An export holds the log as long as it runs.
    pub(crate) fn on_commit(&mut self, has_export: bool) -> io::Result<()> {
        let pages = self.pages.load(Ordering::Relaxed);
        if pages < self.requested {
            self.requested = 0;
            self.shared.copied.store(0, Ordering::Relaxed);
        }
        let mut is_crowded = pages >= CROWDED_FACTOR * self.usual && !has_export;
        let step = self.usual / COPIES;
        if pages >= self.requested + step {
            self.requested = pages;
            let is_nearly_copied = pages <= self.shared.copied.load(Ordering::Relaxed) + 3 * step;
            if is_crowded || (pages >= self.usual && is_nearly_copied) {
                is_crowded &= !self.shared.copy("RESTART");
            } else {
                self.copy_later();
            }
        } else if is_crowded {
            // With few writes, the next step may be hours away.
            self.copy_later();
        }
        self.crowded_commits.fetch_add(is_crowded.into(), Ordering::Relaxed);
        self.shared.check()
    }

    /// Frees the space of the log, and of deleted rows. Call it outside of a transaction.
    pub(crate) fn truncate(&self) {
        if self.pages.load(Ordering::Relaxed) > 0 && self.shared.copy("TRUNCATE") {
            self.pages.store(0, Ordering::Relaxed);
        }
    }

    /// Like [`Self::truncate`], but leaves a long copy to the thread. Returns whether it is done.
    pub(crate) fn truncate_if_quick(&self) -> bool {
        let copied = self.shared.copied.load(Ordering::Relaxed);
        let is_quick = self.pages.load(Ordering::Relaxed) <= copied + self.usual / COPIES;
        if is_quick && !self.shared.is_copying.load(Ordering::Relaxed) {
            self.truncate();
        } else {
            self.copy_later();
        }
        self.pages.load(Ordering::Relaxed) == 0
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.shared.sync()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.shared.check().is_err()
    }

    pub(crate) fn sync_later(&self, done: SyncCallback) {
        self.send(LogJob::Sync(done));
    }

    fn copy_later(&self) {
        if !self.shared.is_copying.swap(true, Ordering::Relaxed) {
            self.send(LogJob::Copy);
        }
    }

    fn send(&self, job: LogJob) {
        self.jobs.as_ref().and_then(|jobs| jobs.send(job).ok());
    }
}

/// Frees the end of the write-ahead log, where a transaction has written before its rollback.
/// SQLite would do that only after a checkpoint, which may need the space itself.
///
/// Call it with the only connection that writes, outside of a transaction.
pub(crate) fn remove_uncommitted(writer: &Connection, file: &Path) -> io::Result<()> {
    let pages = writer.query_row("PRAGMA wal_checkpoint(NOOP)", [], |row| row.get::<_, i64>(1));
    let Ok(pages) = u64::try_from(pages.map_err(failed)?) else { return Ok(()) };
    let log = File::options().write(true).open(log_of(file))?;
    log.set_len(log.metadata()?.len().min(HEADER_BYTES + pages * FRAME_BYTES))
}

fn log_of(file: &Path) -> PathBuf {
    file.with_extension("sqlite-wal")
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.jobs = None;
        self.thread.take().and_then(|thread| thread.join().ok());
    }
}

impl SharedLog {
    fn run_all(&self, jobs: &mpsc::Receiver<LogJob>, pages: &AtomicU32) {
        let mut last = None::<LoggedCommit>;
        loop {
            let job = jobs.recv_timeout(CHECK_INTERVAL);
            if let Ok(log) = File::open(&self.path) {
                if last.as_ref().is_some_and(|commit| commit.is_lost(&log)) {
                    self.fault
                        .lock()
                        .get_or_insert(format!("{} was overwritten", self.path.display()));
                }
                last = LoggedCommit::read(&log, pages.load(Ordering::Relaxed)).or(last);
            }
            match job {
                Ok(job) => self.run(job),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn run(&self, job: LogJob) {
        match job {
            LogJob::Copy => {
                self.copy("PASSIVE");
                self.is_copying.store(false, Ordering::Relaxed);
            }
            LogJob::Sync(done) => done(self.sync()),
        }
    }

    /// Whether no reader was in the way. Without space, the pages just stay in the log.
    fn copy(&self, mode: &str) -> bool {
        let checkpoint = format!("PRAGMA wal_checkpoint({mode})");
        let result = |row: &rusqlite::Row<'_>| <(bool, i32, i32)>::try_from(row);
        match self.connection.lock().raw.query_row(&checkpoint, [], result) {
            Ok((is_blocked, _, copied)) => {
                self.copied.store(copied.max(0) as u32, Ordering::Relaxed);
                return !is_blocked;
            }
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::DiskFull) => {}
            Err(error) => drop(self.fault.lock().get_or_insert(error.to_string())),
        }
        false
    }

    /// SQLite syncs the database before it overwrites the log. It holds no lock on the file of the
    /// log, so closing that here is harmless.
    fn sync(&self) -> io::Result<()> {
        if self.syncs == SyncMode::Durable
            && let Err(error) = File::open(&self.path).and_then(|log| log.sync_all())
        {
            self.fault.lock().get_or_insert(error.to_string());
        }
        self.check()
    }

    fn check(&self) -> io::Result<()> {
        let fault = self.fault.lock().clone();
        fault.map_or(Ok(()), |fault| Err(io::Error::other(StoreDiskError(fault))))
    }
}

#[cfg(test)]
mod tests {
    use paxos_actors::Time;
    use paxos_actors::database::QueryContext;

    use super::*;
    use crate::query_budget::QueryBudget;

    #[test]
    fn only_a_scratch_database_skips_the_syncs_of_its_log() {
        for (syncs, level) in [(SyncMode::Durable, 2), (SyncMode::Scratch, 0)] {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("data.sqlite");
            let mut writer = GuardedConnection::open(&file).unwrap().raw;
            writer.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE t (x)").unwrap();
            let checkpointer = Checkpointer::start(&file, &mut writer, syncs).unwrap();
            let copier = checkpointer.shared.connection.lock();
            let found = copier.raw.query_row("PRAGMA synchronous", [], |row| row.get::<_, u8>(0));
            assert_eq!(found.unwrap(), level);
            let flushes_drive = copier.raw.query_row("PRAGMA fullfsync", [], |row| row.get(0));
            assert_eq!(flushes_drive, Ok(true));
            // A real sync needs the file.
            std::fs::remove_file(log_of(&file)).unwrap();
            assert_eq!(checkpointer.sync().is_err(), syncs == SyncMode::Durable);
        }
    }

    #[test]
    fn a_crowded_log_ends_only_the_long_queries_of_its_time() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("data.sqlite");
        let [mut writer, reader] = [(); 2].map(|()| GuardedConnection::open(&file).unwrap().raw);
        writer.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE t (x)").unwrap();
        let mut checkpointer = Checkpointer::start(&file, &mut writer, SyncMode::Durable).unwrap();
        checkpointer.usual = 64;
        let commits = checkpointer.crowded_commits.clone();
        let mut write = |bytes: u32| {
            writer.execute("INSERT INTO t VALUES (zeroblob(?))", [bytes]).unwrap();
            checkpointer.on_commit(false).unwrap();
            // A sync waits for the copies before it.
            let (sender, receiver) = mpsc::channel();
            checkpointer.sync_later(Box::new(move |synced| sender.send(synced).unwrap()));
            receiver.recv().unwrap().unwrap();
        };
        // With one context, all queries are long once the first one is.
        let context = QueryContext::new(Time(0), Duration::from_secs(600));
        let begin_query = || QueryBudget::new(context.clone(), 0, commits.clone());

        let holding = begin_query();
        reader.execute_batch("BEGIN").unwrap();
        reader.query_row("SELECT count(*) FROM t", [], |_| Ok(())).unwrap();
        write(3_000_000);
        assert_eq!(commits.load(Ordering::Relaxed), 1);
        let refusal = std::iter::repeat_with(|| holding.check()).find_map(Result::err).unwrap();
        assert!(refusal.contains("too much was written"), "{refusal}");
        reader.execute_batch("ROLLBACK").unwrap();
        assert_eq!(begin_query().check(), Ok(()), "without further commits");

        write(1);
        let later = begin_query();
        write(1);
        assert_eq!(later.check(), Ok(()), "beside small commits");
        write(3_000_000);
        assert_eq!(later.check(), Ok(()), "beside a large commit that no reader holds");
    }
}
