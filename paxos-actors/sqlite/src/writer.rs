//! The connection that runs commands, each as a whole or not at all.
//!
//! One transaction has all calls since the last commit, each within a savepoint. `OR ROLLBACK`,
//! `RAISE(ROLLBACK)` and an interrupt end the whole transaction. The writer therefore remembers the
//! calls that have succeeded, and runs them again.
//!
//! The result of a call must not depend on the free space of a node. So if a transaction fills the
//! disk, it runs again in memory. The migration of a large database waits for space instead, and so
//! does a change of the schema with an extended budget.
//!
//! Changed rows are read back for the digest: SQLite's hook with their values would need libclang
//! to build.
//!
//! A commit for each command would avoid the repeats after a rollback, but would store all sessions
//! and idempotency keys each time.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use paxos_actors::{Context, ServiceRefusal};
use paxos_core::internal::SavedContext;
use paxos_core::{FrameworkVersion, SessionId, Slot, Time};
use rusqlite::Connection;
use rustix::fs::{Access, access};

use crate::budget::StepBudget;
use crate::connection::{GuardedConnection, SyncMode};
use crate::errors::failed;
use crate::ffi::LongWork;
use crate::guard::{CallGuard, CallLimit, CallOutcome};
use crate::legacy::has_old_rules;
use crate::position::{self, CommitPosition};
use crate::random::RandomSource;
use crate::sql::{SqlReader, SqlTransaction};
use crate::{checkpoints, ffi, functions, math, triggers};

/// A commit is due when a repeat of the calls would take this many ticks.
const REPEAT_TICKS_MAX: u64 = 2500;

/// A migration may run in memory if the database has at most this many times the size of the cache.
const CACHES_PER_MIGRATION: u64 = 8;

/// The pause before another try of a migration doubles, because each try fills the disk again.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A sort reports no progress until it has filled as much memory as the cache has.
const LONG_CALL_CACHE_BYTES: u64 = 8 << 20;

/// A virtual table builds statements of its own with up to this many times its definition.
const VIRTUAL_TEXT_FACTOR: usize = 4;

/// How much work a call may do.
#[derive(Clone, Copy)]
pub(crate) enum CallSize {
    Migration,
    Limited { steps_max: u64, schema_steps_max: u64 },
}

/// The run of a call that counts.
struct Decision<T> {
    result: Result<T, ServiceRefusal>,
    outcome: CallOutcome,
    budget: Option<StepBudget>,
}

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
    /// Whether the last call had the rules of release 0.3.0.
    had_old_rules: bool,
    has_math: bool,
    /// Whether a call since the last commit had no ordinary budget.
    pub(crate) has_long_call: bool,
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
    /// Also returns the applied position.
    pub(crate) fn open(
        file: &Path,
        cache_bytes: u64,
        syncs: SyncMode,
    ) -> io::Result<(Self, Option<Vec<u8>>)> {
        let connection = GuardedConnection::open_for_writes(file, syncs)?;
        functions::count_patterns(&connection.raw, &connection.guard).map_err(failed)?;
        let raw = &connection.raw;
        let cache_kib = cache_bytes >> 10;
        provide_temporary_folder(raw, file).map_err(failed)?;
        let is_new = file.metadata()?.len() == 0;
        // With `auto_vacuum`, deletions shrink the file, and an import can restore the root pages.
        let format =
            "PRAGMA page_size = 4096; PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = WAL;";
        raw.execute_batch(&format!(
            "{} PRAGMA synchronous = {}; PRAGMA cache_size = -{cache_kib}",
            if is_new { format } else { "PRAGMA journal_mode = WAL;" },
            syncs.level()
        ))
        .map_err(failed)?;
        let applied_position = position::read_applied_position(raw).map_err(failed)?;
        let position = CommitPosition::read(raw).map_err(failed)?;
        position.check_engine()?;
        ffi::meter_full_text(raw).map_err(failed)?;
        let mut writer = Writer {
            connection,
            position,
            uncommitted: Vec::new(),
            ticks: 0,
            has_repeated: false,
            has_changed_schema: false,
            must_empty_caches: false,
            is_in_memory: false,
            had_old_rules: false,
            has_math: true,
            has_long_call: false,
            cache_bytes,
            file: file.to_owned(),
        };
        writer.load_schema()?;
        Ok((writer, applied_position))
    }

    /// Call it outside of a transaction.
    pub(crate) fn load_schema(&mut self) -> io::Result<()> {
        let connection = &self.connection;
        self.must_empty_caches = true;
        self.has_changed_schema = true;
        connection.empty_caches().map_err(failed)?;
        triggers::rebuild(&connection.raw, &connection.schema.borrow()).map_err(failed)
    }

    /// Runs a call as a whole or not at all.
    pub(crate) fn run<T>(
        &mut self,
        context: &mut Context<'_>,
        size: CallSize,
        call: impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>
        + Send
        + 'static,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        let start = context.savepoint();
        let Decision { result, outcome, budget } = match size {
            CallSize::Migration => self.decide_with_space(context, size, &call)?,
            CallSize::Limited { steps_max, schema_steps_max } => {
                let ordinary = CallSize::Limited { steps_max, schema_steps_max: 0 };
                let first = self.decide_with_space(context, ordinary, &call)?;
                let may_extend = schema_steps_max > 0 && !has_old_rules(context);
                if may_extend && first.outcome.is_at_limit && first.outcome.has_changed_schema {
                    self.decide_with_space(context, size, &call)?
                } else {
                    first
                }
            }
        };
        self.must_empty_caches |= budget.is_none();
        if result.is_ok() && outcome.has_written {
            let CallOutcome { digest, ticks, .. } = outcome;
            context
                .add_to_digest(&[&digest.to_le_bytes(), &rusqlite::version_number().to_le_bytes()]);
            let repeat: Repeat =
                Box::new(move |transaction, context| call(transaction, context).map(drop));
            self.uncommitted.push(UncommittedCall {
                context: context.save(start),
                version: self.position.version,
                budget: budget.map(StepBudget::without_end),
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

    /// Runs a call exactly once and commits, in a new database that no node uses.
    pub(crate) fn run_offline<T>(
        &mut self,
        budget: Option<StepBudget>,
        call: impl FnOnce(&SqlTransaction<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        let mut events = Vec::new();
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(io::Error::other)?;
        let mut context = Context::new(Slot(0), Time(0), SessionId(0), "", &mut events)
            .with_framework_version(FrameworkVersion::LATEST)
            .with_seed(seed)
            .with_date(UNIX_EPOCH.elapsed().unwrap_or_default());
        self.begin()?;
        let (result, _) = self.attempt(&mut context, budget, |transaction, _| call(transaction))?;
        if self.commit(&[])? { Ok(result) } else { Err(ErrorKind::StorageFull.into()) }
    }

    /// Reads the state with all calls so far.
    pub(crate) fn read<T>(
        &mut self,
        guard: CallGuard,
        read: impl FnOnce(&SqlReader<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        self.restore_uncommitted()?;
        self.set_math(true)?;
        let (result, mut outcome) = self.call_reader(guard, read);
        outcome.verdict(result)
    }

    /// Like [`Self::read`], for a result that must not depend on the free space.
    pub(crate) fn read_for_hook<T>(
        &mut self,
        guard: impl Fn() -> CallGuard,
        read: impl Fn(&SqlReader<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        self.restore_uncommitted()?;
        // Adding the functions empties the caches, so only a hook that needs them gets them.
        let (result, mut outcome) = self.call_reader(guard(), &read);
        let result = if outcome.lacks_function && !self.has_math {
            self.read(guard(), &read)
        } else {
            outcome.verdict(result)
        };
        match result {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.move_to_memory().and_then(|()| self.read(guard(), read))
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
    pub(crate) fn commit(&mut self, applied_position: &[u8]) -> io::Result<bool> {
        self.position.check_engine()?;
        match self.write_commit(applied_position) {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                return self.move_to_memory().map(|()| false);
            }
            written => written?,
        }
        self.uncommitted.clear();
        self.ticks = 0;
        self.has_repeated = false;
        self.has_changed_schema = false;
        self.has_long_call = false;
        if self.is_in_memory {
            self.set_in_memory(false)?;
        }
        Ok(true)
    }

    /// Repeats the calls that a rollback has removed, before a read.
    fn restore_uncommitted(&mut self) -> io::Result<()> {
        if !self.has_uncommitted() {
            return Ok(());
        }
        match self.begin() {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.move_to_memory().and_then(|()| self.begin())
            }
            begun => begun,
        }
    }

    fn call_reader<T>(
        &self,
        guard: CallGuard,
        read: impl FnOnce(&SqlReader<'_>) -> T,
    ) -> (T, CallOutcome) {
        let guard = CallGuard { version: self.position.version, ..guard };
        self.connection.call(guard, || read(&SqlReader::new(&self.connection)))
    }

    fn set_math(&mut self, has_math: bool) -> io::Result<()> {
        if std::mem::replace(&mut self.has_math, has_math) == has_math {
            return Ok(());
        }
        let change = if has_math { math::install } else { math::remove };
        change(&self.connection.raw).and_then(|()| self.connection.empty_caches()).map_err(failed)
    }

    fn set_cache(&self, bytes: u64) -> io::Result<()> {
        let pragma = format!("PRAGMA cache_size = -{}", bytes >> 10);
        self.connection.raw.execute_batch(&pragma).map_err(failed)
    }

    fn write_commit(&mut self, applied_position: &[u8]) -> io::Result<()> {
        self.begin()?;
        self.position.engine = rusqlite::version_number();
        self.position.schema_changes += i64::from(self.has_changed_schema);
        self.position.write(&self.connection.raw, applied_position).map_err(failed)?;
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
        let settings = if is_in_memory {
            "PRAGMA cache_spill = OFF; PRAGMA temp_store = MEMORY"
        } else {
            "PRAGMA cache_spill = ON; PRAGMA temp_store = DEFAULT"
        };
        self.connection.raw.execute_batch(settings).map_err(failed)?;
        self.is_in_memory = is_in_memory;
        self.load_schema()
    }

    /// Like [`Self::decide`], with a result that does not depend on the free space.
    fn decide_with_space<T>(
        &mut self,
        context: &mut Context<'_>,
        size: CallSize,
        call: &impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Decision<T>> {
        let events = context.savepoint();
        let mut pause = PAUSE_MIN;
        loop {
            match self.decide(context, size, call) {
                Err(error) if error.kind() == ErrorKind::StorageFull => context.roll_back(events),
                decided => return decided,
            }
            self.move_to_memory()?;
            if matches!(size, CallSize::Limited { schema_steps_max: 0, .. })
                || self.bytes().map_err(failed)? / CACHES_PER_MIGRATION <= self.cache_bytes
            {
                tracing::warn!("a call has filled the disk, and runs again in memory");
                return self.decide(context, size, call);
            }
            tracing::warn!("a migration has filled the disk: add space; next try in {pause:?}");
            self.set_in_memory(false)?;
            std::thread::sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// Runs a call until its result depends on no cache.
    fn decide<T>(
        &mut self,
        context: &mut Context<'_>,
        size: CallSize,
        call: &impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Decision<T>> {
        self.begin()?;
        self.refresh_caches()?;
        let schema = self.connection.schema.borrow();
        let mut longest_text = schema.longest_text;
        if !has_old_rules(context) {
            longest_text = longest_text.max(VIRTUAL_TEXT_FACTOR * schema.longest_virtual_text);
        }
        let deciding = match size {
            CallSize::Migration => None,
            CallSize::Limited { steps_max, schema_steps_max } => {
                Some(StepBudget::deciding(steps_max, longest_text).extended(schema_steps_max))
            }
        };
        let mut budget = match deciding {
            Some(budget) if !budget.is_extended() => {
                Some(budget.as_trial(schema.virtual_tables.len()))
            }
            long => long,
        };
        drop(schema);
        loop {
            let is_deciding = budget.is_some_and(|budget| !budget.is_trial());
            self.must_empty_caches |= is_deciding;
            let (result, outcome) = self.attempt(context, budget, call)?;
            self.must_empty_caches |= is_deciding;
            budget = match budget.and_then(|budget| budget.with_longer_values()) {
                Some(longer) if outcome.has_long_value => Some(longer),
                _ if outcome.is_at_limit && budget.is_some() && !is_deciding => deciding,
                _ => return Ok(Decision { result, outcome, budget }),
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
        self.uncommitted = calls;
        self.position.version = present_version;
        repeated
    }

    fn repeat(&mut self, call: &UncommittedCall) -> io::Result<()> {
        let UncommittedCall { context, version, budget, repeat, digest } = call;
        self.position.version = *version;
        let (result, outcome) = context.repeat(|context| self.attempt(context, *budget, repeat))?;
        if result.is_ok() && outcome.digest == *digest {
            Ok(())
        } else {
            Err(io::Error::other(
                "an earlier call has another effect when it is repeated after a rollback: the \
                 service is not deterministic",
            ))
        }
    }

    fn refresh_caches(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.must_empty_caches) {
            self.connection.empty_caches().map_err(failed)
        } else {
            Ok(())
        }
    }

    /// One run of a call. Its changes stay only if it has succeeded.
    fn attempt<T>(
        &mut self,
        context: &mut Context<'_>,
        budget: Option<StepBudget>,
        call: impl FnOnce(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<(Result<T, ServiceRefusal>, CallOutcome)> {
        let guard = CallGuard {
            limit: budget.map_or(CallLimit::Unlimited, CallLimit::Steps),
            has_old_rules: has_old_rules(context),
            reports_progress: true,
            version: self.position.version,
            date: context.date(),
            ..CallGuard::default()
        };
        self.must_empty_caches |= self.had_old_rules != guard.has_old_rules;
        self.had_old_rules = guard.has_old_rules;
        self.set_math(guard.has_additions())?;
        self.refresh_caches()?;
        if !guard.allows_large_schema() {
            return self.in_savepoint(context, guard, call);
        }
        self.has_long_call = true;
        let _work = LongWork::on(&self.file);
        self.set_cache(self.cache_bytes.min(LONG_CALL_CACHE_BYTES))?;
        let attempted = self.in_savepoint(context, guard, call);
        let restored = self.set_cache(self.cache_bytes);
        attempted.and_then(|attempt| restored.map(|()| attempt))
    }

    fn in_savepoint<T>(
        &mut self,
        context: &mut Context<'_>,
        guard: CallGuard,
        call: impl FnOnce(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<(Result<T, ServiceRefusal>, CallOutcome)> {
        let connection = &self.connection;
        let events = context.savepoint();
        // After the savepoint, so that another attempt draws the same bytes.
        let guard = CallGuard { random: RandomSource::of_call(context), ..guard };
        connection.run_own("SAVEPOINT paxos_store").map_err(failed)?;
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
    connection.order_triggers()?;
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
        connection.flush_full_text().map_err(|error| connection.classify(error, false))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
