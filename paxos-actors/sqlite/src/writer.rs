//! The connection that runs commands, each as a whole or not at all.
//!
//! One transaction has all calls since the last commit, each within a savepoint. `OR ROLLBACK`,
//! `RAISE(ROLLBACK)` and an interrupt end the whole transaction. The writer therefore remembers the
//! calls that have succeeded, and runs them again.
//!
//! The result of a call must not depend on the free space of a node. So if a transaction fills the
//! disk, it runs again in memory. The migration of a large database waits for space instead.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use paxos_actors::{Context, ServiceRefusal};
use paxos_core::SavedContext;
use rusqlite::Connection;
use rustix::fs::{Access, access};
use twox_hash::XxHash3_64;

use crate::budget::StepBudget;
use crate::connection::GuardedConnection;
use crate::errors::failed;
use crate::guard::{CallGuard, CallLimit, CallOutcome};
use crate::position::{self, CommitPosition};
use crate::sql::{SqlReader, SqlTransaction};
use crate::{checkpoints, ffi, functions};

/// A commit is due when a repeat of the calls would take this many ticks.
const REPEAT_TICKS_MAX: u64 = 2500;

/// A migration may run in memory if the database has at most this many times the size of the cache.
const CACHES_PER_MIGRATION: u64 = 8;

/// The pause before another try of a migration doubles, because each try fills the disk again.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

type Repeat =
    Box<dyn Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<(), ServiceRefusal> + Send>;

pub(crate) struct Writer {
    pub(crate) connection: GuardedConnection,
    pub(crate) position: CommitPosition,
    /// The calls that have written since the last commit.
    uncommitted: Vec<UncommittedCall>,
    ticks: u64,
    has_repeated: bool,
    /// Whether a call has changed the schema since the last commit, or has tried to.
    has_changed_schema: bool,
    /// Whether the caches may differ from those after a restart in more than speed.
    must_empty_caches: bool,
    /// Whether calls write no file until the next commit.
    is_in_memory: bool,
    cache_bytes: u64,
    file: PathBuf,
}

struct UncommittedCall {
    context: SavedContext,
    version: u32,
    budget: Option<StepBudget>,
    repeat: Repeat,
    digest: u64,
}

impl Writer {
    /// Also returns the mark.
    pub(crate) fn open(file: &Path, cache_bytes: u64) -> io::Result<(Self, Option<Vec<u8>>)> {
        let connection = GuardedConnection::open(file)?;
        functions::count_patterns(&connection.raw, &connection.guard).map_err(failed)?;
        let (raw, cache_kib) = (&connection.raw, cache_bytes >> 10);
        provide_temporary_folder(raw, file).map_err(failed)?;
        let is_new = file.metadata()?.len() == 0;
        // With `auto_vacuum`, deletions shrink the file, and an import can restore the root pages.
        let format =
            "PRAGMA page_size = 4096; PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = WAL;";
        raw.execute_batch(&format!(
            "{} PRAGMA synchronous = NORMAL; PRAGMA cache_size = -{cache_kib}",
            if is_new { format } else { "PRAGMA journal_mode = WAL;" }
        ))
        .map_err(failed)?;
        let mark = position::read_mark(raw).map_err(failed)?;
        let position = CommitPosition::read(raw).map_err(failed)?;
        position.check_engine()?;
        let mut writer = Writer {
            connection,
            position,
            uncommitted: Vec::new(),
            ticks: 0,
            has_repeated: false,
            has_changed_schema: false,
            must_empty_caches: false,
            is_in_memory: false,
            cache_bytes,
            file: file.to_owned(),
        };
        writer.load_schema()?;
        Ok((writer, mark))
    }

    /// Call it outside of a transaction.
    pub(crate) fn load_schema(&mut self) -> io::Result<()> {
        let connection = &self.connection;
        (self.must_empty_caches, self.has_changed_schema) = (true, true);
        connection.empty_caches().map_err(failed)?;
        connection.schema.borrow().create_triggers(&connection.raw).map_err(failed)
    }

    /// Runs a call as a whole or not at all. `steps_max` is `None` for a migration.
    pub(crate) fn run<T>(
        &mut self,
        context: &mut Context<'_>,
        steps_max: Option<u64>,
        call: impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>
        + Send
        + 'static,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        let (events, mut pause) = (context.savepoint(), PAUSE_MIN);
        let (result, outcome, budget) = loop {
            match self.decide(context, steps_max, &call) {
                Err(error) if error.kind() == ErrorKind::StorageFull => context.roll_back(events),
                decided => break decided?,
            }
            self.move_to_memory()?;
            if steps_max.is_some()
                || self.bytes().map_err(failed)? / CACHES_PER_MIGRATION <= self.cache_bytes
            {
                tracing::warn!("a call has filled the disk, and runs again in memory");
                break self.decide(context, steps_max, &call)?;
            }
            tracing::warn!("a migration has filled the disk: add space; next try in {pause:?}");
            self.set_in_memory(false)?;
            std::thread::sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        };
        self.must_empty_caches |= steps_max.is_none();
        if result.is_ok() && outcome.has_written {
            let CallOutcome { digest, ticks, .. } = outcome;
            context
                .add_to_digest(&[&digest.to_le_bytes(), &rusqlite::version_number().to_le_bytes()]);
            let repeat: Repeat = Box::new(move |transaction, it| call(transaction, it).map(drop));
            let (context, budget) = (context.save(), budget.map(StepBudget::without_end));
            self.uncommitted.push(UncommittedCall {
                context,
                version: self.position.version,
                budget,
                repeat,
                digest,
            });
            self.ticks += ticks + 1;
        } else if self.uncommitted.is_empty() && !self.connection.raw.is_autocommit() {
            // An open transaction would keep the write-ahead log from shrinking.
            self.connection.run_own("ROLLBACK -- paxos_store").map_err(failed)?;
            self.must_empty_caches |= self.has_changed_schema;
        }
        Ok(result)
    }

    /// Reads the state with all calls so far.
    pub(crate) fn read<T>(
        &mut self,
        guard: CallGuard,
        read: impl FnOnce(&SqlReader<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        if self.has_uncommitted() {
            match self.begin() {
                Err(error) if error.kind() == ErrorKind::StorageFull => {
                    self.move_to_memory().and_then(|()| self.begin())?;
                }
                begun => begun?,
            }
        }
        let (connection, guard) =
            (&self.connection, CallGuard { version: self.position.version, ..guard });
        let (result, mut outcome) = connection.call(guard, || read(&SqlReader::new(connection)));
        outcome.verdict(result)
    }

    /// Like [`Self::read`], for a result that must not depend on the free space.
    pub(crate) fn read_for_hook<T>(
        &mut self,
        read: impl Fn(&SqlReader<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        match self.read(CallGuard::default(), &read) {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.move_to_memory().and_then(|()| self.read(CallGuard::default(), read))
            }
            result => result,
        }
    }

    pub(crate) fn bytes(&self) -> rusqlite::Result<u64> {
        let pages =
            self.connection.raw.query_row("PRAGMA page_count", [], |row| row.get::<_, u32>(0));
        pages.map(|pages| u64::from(pages) << 12)
    }

    pub(crate) fn has_uncommitted(&self) -> bool {
        !self.uncommitted.is_empty()
    }

    pub(crate) fn wants_commit(&self) -> bool {
        self.has_repeated || self.is_in_memory || self.ticks > REPEAT_TICKS_MAX
    }

    /// Returns false if the disk has no room. All calls then stay uncommitted.
    pub(crate) fn commit(&mut self, mark: &[u8]) -> io::Result<bool> {
        self.position.check_engine()?;
        match self.write_commit(mark) {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                return self.move_to_memory().map(|()| false);
            }
            written => written?,
        }
        self.uncommitted.clear();
        (self.ticks, self.has_repeated, self.has_changed_schema) = (0, false, false);
        if self.is_in_memory {
            self.set_in_memory(false)?;
        }
        Ok(true)
    }

    fn write_commit(&mut self, mark: &[u8]) -> io::Result<()> {
        self.begin()?;
        self.position.engine = rusqlite::version_number();
        self.position.schema_changes += i64::from(self.has_changed_schema);
        self.position.write(&self.connection.raw, mark).map_err(failed)?;
        self.connection.run_own("COMMIT -- paxos_store").map_err(failed)
    }

    /// Ends a transaction that has filled the disk, and frees its space.
    fn move_to_memory(&mut self) -> io::Result<()> {
        if !self.connection.raw.is_autocommit() {
            self.connection.run_own("ROLLBACK -- paxos_store").map_err(failed)?;
        }
        checkpoints::remove_uncommitted(&self.connection.raw, &self.file)?;
        self.set_in_memory(true)
    }

    /// Call it outside of a transaction. SQLite drops its temporary triggers here.
    fn set_in_memory(&mut self, is_in_memory: bool) -> io::Result<()> {
        let settings = match is_in_memory {
            true => "PRAGMA cache_spill = OFF; PRAGMA temp_store = MEMORY",
            false => "PRAGMA cache_spill = ON; PRAGMA temp_store = DEFAULT",
        };
        self.connection.raw.execute_batch(settings).map_err(failed)?;
        self.is_in_memory = is_in_memory;
        self.load_schema()
    }

    /// Runs a call until its result depends on no cache. Also returns the budget of that run.
    fn decide<T>(
        &mut self,
        context: &mut Context<'_>,
        steps_max: Option<u64>,
        call: &impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<(Result<T, ServiceRefusal>, CallOutcome, Option<StepBudget>)> {
        self.begin()?;
        self.refresh_caches()?;
        let schema = self.connection.schema.borrow();
        let deciding = steps_max.map(|steps| StepBudget::deciding(steps, schema.longest_text));
        let mut budget = deciding.map(|budget| budget.as_trial(schema.virtual_tables.len()));
        drop(schema);
        loop {
            let is_deciding = budget.is_some_and(|budget| !budget.is_trial());
            self.must_empty_caches |= is_deciding;
            let (result, outcome) = self.attempt(context, budget, call)?;
            self.must_empty_caches |= is_deciding;
            budget = match budget.and_then(|budget| budget.with_longer_values()) {
                Some(longer) if outcome.has_long_value => Some(longer),
                _ if outcome.is_at_limit && budget.is_some() && !is_deciding => deciding,
                _ => return Ok((result, outcome, budget)),
            };
            self.begin()?;
        }
    }

    /// Opens the transaction if there is none, with all uncommitted calls.
    fn begin(&mut self) -> io::Result<()> {
        if !self.connection.raw.is_autocommit() {
            return Ok(());
        }
        self.connection.run_own("BEGIN IMMEDIATE -- paxos_store").map_err(failed)?;
        let calls = std::mem::take(&mut self.uncommitted);
        self.has_repeated |= !calls.is_empty();
        self.must_empty_caches |= !calls.is_empty();
        let present_version = self.position.version;
        let repeated = calls.iter().try_for_each(|call| self.repeat(call));
        self.must_empty_caches |= !calls.is_empty();
        (self.uncommitted, self.position.version) = (calls, present_version);
        repeated
    }

    fn repeat(&mut self, call: &UncommittedCall) -> io::Result<()> {
        let UncommittedCall { context, version, budget, repeat, digest } = call;
        self.position.version = *version;
        let (result, outcome) = context.repeat(|context| self.attempt(context, *budget, repeat))?;
        match result.is_ok() && outcome.digest == *digest {
            true => Ok(()),
            false => Err(io::Error::other(
                "an earlier call has another effect when it is repeated after a rollback: the \
                 service is not deterministic",
            )),
        }
    }

    fn refresh_caches(&mut self) -> io::Result<()> {
        match std::mem::take(&mut self.must_empty_caches) {
            true => self.connection.empty_caches().map_err(failed),
            false => Ok(()),
        }
    }

    /// One run of a call. Its changes stay only if it has succeeded.
    fn attempt<T>(
        &mut self,
        context: &mut Context<'_>,
        budget: Option<StepBudget>,
        call: &impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<(Result<T, ServiceRefusal>, CallOutcome)> {
        self.refresh_caches()?;
        let (connection, events) = (&self.connection, context.savepoint());
        connection.run_own("SAVEPOINT paxos_store").map_err(failed)?;
        let limit = budget.map_or(CallLimit::Unlimited, CallLimit::Steps);
        let guard = CallGuard {
            limit,
            version: self.position.version,
            date: context.date(),
            random: seed(context),
            ..CallGuard::default()
        };
        let (result, mut outcome) = connection.call(guard, || {
            let result = call(&SqlTransaction::new(connection), context)?;
            complete(connection).map(|()| result)
        });
        let result = outcome.verdict(result)?;
        self.has_changed_schema |= outcome.has_changed_schema;
        self.must_empty_caches |= outcome.has_changed_schema;
        if result.is_err() {
            context.roll_back(events);
            // A rollback drops the compiled statements if the transaction has changed the schema.
            self.must_empty_caches |= self.has_changed_schema
                || outcome.has_written && !connection.schema.borrow().virtual_tables.is_empty();
            if connection.raw.is_autocommit() {
                return Ok((result, outcome));
            }
            connection.run_own("ROLLBACK TO paxos_store").map_err(failed)?;
        }
        connection.run_own("RELEASE paxos_store").map_err(failed)?;
        Ok((result, outcome))
    }
}

/// Sorts and savepoints need temporary files. In a container with a read-only root, only the data
/// directory can take them. The setting holds for the whole process.
fn provide_temporary_folder(connection: &Connection, file: &Path) -> rusqlite::Result<()> {
    let named = ["SQLITE_TMPDIR", "TMPDIR"].into_iter().filter_map(std::env::var_os);
    let mut usual = named.chain(["/var/tmp", "/tmp"].map(Into::into));
    // An import renames the folder of the file.
    match file.ancestors().nth(2).and_then(Path::to_str) {
        Some(data) if usual.all(|folder| access(folder, Access::WRITE_OK).is_err()) => {
            connection.pragma_update(None, "temp_store_directory", data)
        }
        _ => Ok(()),
    }
}

/// Does now what SQLite would leave to the commit, where an error would belong to no command.
fn complete(connection: &GuardedConnection) -> Result<(), ServiceRefusal> {
    if connection.has_orphans()? {
        return Err(ServiceRefusal::new(
            "FOREIGN KEY constraint failed: rows refer to a dropped table; delete them first",
        ));
    }
    if ffi::violates_deferred_key(&connection.raw) {
        return Err(ServiceRefusal::new("FOREIGN KEY constraint failed"));
    }
    if connection.schema.borrow().defers_keys {
        // A parent for rows that had none makes the count of violations negative. That would hide
        // a later one, and fail the commit. Compiling this resets it, without a run.
        let reset = connection.raw.prepare("PRAGMA defer_foreign_keys = OFF");
        reset.map_err(|error| connection.classify(error, false))?;
    }
    if !connection.schema.borrow().virtual_tables.is_empty() && !connection.raw.is_autocommit() {
        // A savepoint makes a full-text table write its index.
        connection
            .run_own("SAVEPOINT paxos_store_flush")
            .and_then(|()| connection.run_own("RELEASE paxos_store_flush"))
            .map_err(|error| connection.classify(error, false))?;
    }
    Ok(())
}

/// Invariant: this never changes, because old logs must give the same numbers.
fn seed(context: &Context<'_>) -> u64 {
    let date = context.date().unwrap_or_default().as_micros() as u64;
    let parts = [context.slot.0, context.index.into(), context.session.0, context.time.0, date];
    XxHash3_64::oneshot(parts.map(u64::to_le_bytes).as_flattened())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use paxos_actors::Time;
    use paxos_actors::service::{SessionId, Slot};
    use tempfile::TempDir;

    use super::*;
    use crate::ffi::FULL_AT;

    const CACHE_BYTES: u64 = 64 << 10;

    /// 4 MB, which exceed the caches of tables and of sorts.
    const FILL: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 1000)
                        INSERT INTO t SELECT randomblob(4000) FROM n";

    fn open(folder: &TempDir) -> Writer {
        Writer::open(&folder.path().join("data.sqlite"), CACHE_BYTES).unwrap().0
    }

    fn with_table() -> (TempDir, Writer) {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = open(&folder);
        migrate(&mut writer, |it| it.execute("CREATE TABLE t (x)", &[]));
        assert!(writer.commit(b"").unwrap());
        (folder, writer)
    }

    fn migrate(
        writer: &mut Writer,
        call: impl Fn(&SqlTransaction<'_>) -> rusqlite::Result<u64> + Send + 'static,
    ) {
        let mut events = Vec::new();
        let mut context = Context::new(Slot(1), Time(1), SessionId(1), "", &mut events);
        writer.run(&mut context, None, move |it, _| Ok(call(it)?)).unwrap().unwrap();
    }

    /// It needs a temporary file.
    fn distinct_rows(reader: &SqlReader<'_>) -> Result<u32, ServiceRefusal> {
        Ok(reader.query_row("SELECT count(DISTINCT x) FROM t", &[], |row| row.get(0))?)
    }

    #[test]
    fn a_migration_that_fills_the_disk_stays_in_memory_until_there_is_room() {
        let (folder, mut writer) = with_table();
        FULL_AT.set(1 << 20);
        migrate(&mut writer, |it| it.execute(FILL, &[]));
        assert!(!writer.commit(b"").unwrap());
        assert_eq!(writer.read(CallGuard::default(), distinct_rows).unwrap().unwrap(), 1000);
        FULL_AT.set(i64::MAX);
        assert!(writer.commit(b"").unwrap());
        drop(writer);
        assert_eq!(open(&folder).read_for_hook(distinct_rows).unwrap().unwrap(), 1000);
    }

    #[test]
    fn the_migration_of_a_large_database_waits_for_room() {
        let (_folder, mut writer) = with_table();
        migrate(&mut writer, |it| it.execute(FILL, &[]));
        assert!(writer.commit(b"").unwrap());
        let is_first = Cell::new(true);
        migrate(&mut writer, move |it| {
            FULL_AT.set(if is_first.take() { 1 << 20 } else { i64::MAX });
            it.execute("INSERT INTO t SELECT hex(x) FROM t", &[])
        });
        assert!(FULL_AT.get() == i64::MAX && !writer.is_in_memory);
        assert!(writer.commit(b"").unwrap());
        assert_eq!(writer.read_for_hook(distinct_rows).unwrap().unwrap(), 2000);
    }

    #[test]
    fn a_hook_reads_the_same_on_a_full_disk() {
        let (_folder, mut writer) = with_table();
        migrate(&mut writer, |it| it.execute(FILL, &[]));
        assert!(writer.commit(b"").unwrap());
        migrate(&mut writer, |it| it.execute("INSERT INTO t VALUES ('uncommitted')", &[]));
        FULL_AT.set(1 << 20);
        let error = writer.read(CallGuard::default(), distinct_rows).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        assert_eq!(writer.read_for_hook(distinct_rows).unwrap().unwrap(), 1001);
        FULL_AT.set(i64::MAX);
        assert!(writer.wants_commit() && writer.commit(b"").unwrap() && !writer.is_in_memory);
    }
}
