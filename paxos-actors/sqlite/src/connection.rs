//! A connection that runs the statements of a service within the rules of the store.

mod compiler;
mod drops;
mod programs;
mod schema_changes;
mod sequences;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Batch, Connection, Error, OpenFlags, Result, Row, Statement};

use crate::authorizer::{self, StatementKind};
use crate::budget::{STEPS_PER_TICK, StepPurpose, VALUE_MAX, VALUE_MIN};
use crate::errors::{self, failed, violation};
use crate::ffi::WorkMeter;
use crate::guard::{CallGuard, CallLimit, CallOutcome, CallPhase, SharedGuard};
use crate::schema::Schema;
use crate::script::SqlScript;
use crate::values::{hash_value, size_of_value, values_of};
use crate::{ffi, functions, math};

/// They bound the recursion of SQLite's compiler, and the size of its programs.
pub(crate) const LIMITS: [(Limit, i32); 6] = [
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 250),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 100),
    (Limit::SQLITE_LIMIT_TRIGGER_DEPTH, 250),
    (Limit::SQLITE_LIMIT_CTES, 2000),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 1000),
    (Limit::SQLITE_LIMIT_VDBE_OP, 250_000),
];

/// Enough for the deepest recursion within [`LIMITS`]. Only the used part takes memory.
pub(crate) const STACK_BYTES: usize = 256 << 20;

/// The memory for running a statement of a query.
const QUERY_BYTES: i64 = 256 << 20;

/// Compiled statements are dropped when there are more.
const CACHED_MAX: usize = 256;

/// What each statement counts besides its instructions.
const STATEMENT_STEPS: u64 = 10;

/// Receives the result of a statement.
pub(crate) trait ResultSink {
    /// Called before the rows of each statement.
    fn begin(&mut self, columns: &mut dyn Iterator<Item = &str>) {
        let _ = columns;
    }

    /// Returns whether it wants more rows.
    fn row(&mut self, row: &Row<'_>) -> Result<bool>;
}

/// Whether a database must survive a loss of power.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncMode {
    Durable,
    /// Only for a database in a `ScratchSpace`.
    Scratch,
}

pub(crate) struct GuardedConnection {
    pub(crate) raw: Connection,
    pub(crate) guard: SharedGuard,
    /// Empty on a connection that only reads.
    pub(crate) schema: RefCell<Schema>,
    /// The statements of the service that rusqlite has cached.
    cached: RefCell<BTreeSet<String>>,
    /// Passes the work of functions to the guard.
    meter: WorkMeter,
}

impl SyncMode {
    /// The value of `PRAGMA synchronous` for a connection that commits.
    pub(crate) fn level(self) -> &'static str {
        match self {
            SyncMode::Durable => "NORMAL",
            SyncMode::Scratch => "OFF",
        }
    }
}

impl GuardedConnection {
    pub(crate) fn open(file: &Path) -> io::Result<Self> {
        ffi::initialize()?;
        let flags = OpenFlags::default().difference(OpenFlags::SQLITE_OPEN_URI);
        let raw = Connection::open_with_flags_and_vfs(file, flags, ffi::VFS).map_err(failed)?;
        // On macOS, a plain `fsync` leaves the data in the cache of the drive.
        raw.execute_batch("PRAGMA fullfsync = ON").map_err(failed)?;
        let guard = SharedGuard::default();
        let payer = guard.clone();
        let mut connection = GuardedConnection {
            raw,
            guard,
            schema: RefCell::default(),
            cached: RefCell::default(),
            meter: Arc::new(move |charge| payer.lock().pay(charge)),
        };
        connection.configure().map_err(failed)?;
        Ok(connection)
    }

    /// Opens a connection that writes the file. A durable one has SQLite's default, `FULL`.
    pub(crate) fn open_for_writes(file: &Path, syncs: SyncMode) -> io::Result<Self> {
        let connection = Self::open(file)?;
        if syncs == SyncMode::Scratch {
            connection.raw.execute_batch("PRAGMA synchronous = OFF").map_err(failed)?;
        }
        Ok(connection)
    }

    /// Runs a call of the service under a guard.
    pub(crate) fn call<T>(&self, guard: CallGuard, call: impl FnOnce() -> T) -> (T, CallOutcome) {
        ffi::count_file_growth(guard.is_query());
        let cursors = (!guard.has_old_rules).then(|| ffi::replace_cursor_count(&self.raw, 0));
        *self.guard.lock() = guard;
        ffi::forget_last_insert(&self.raw);
        ffi::take_failed_write();
        ffi::take_failed_allocation();
        let result = call();
        if let Some(count) = cursors {
            ffi::replace_cursor_count(&self.raw, count);
        }
        ffi::count_file_growth(false);
        (result, std::mem::take(&mut *self.guard.lock()).outcome)
    }

    /// Runs statements of the service. Returns the number of rows that they have changed.
    pub(crate) fn run(&self, mut script: SqlScript<'_>, sink: &mut dyn ResultSink) -> Result<u64> {
        self.check()?;
        if self.cached.borrow().contains(script.sql) {
            self.run_cached(&mut script, sink)?;
        } else {
            self.check_text(script.sql).map_err(|reason| self.refuse(reason))?;
            stacker::grow(STACK_BYTES, || self.run_new(&mut script, sink))
                .map_err(|error| self.with_place(error, &script))?;
        }
        script.check_all_parameters_used().map_err(|reason| self.refuse(reason))?;
        Ok(script.changes)
    }

    /// Runs a statement of the store, which must contain the reserved name.
    pub(crate) fn run_own(&self, sql: &str) -> Result<()> {
        self.raw.prepare_cached(sql)?.execute([]).map(drop)
    }

    /// A savepoint makes each full-text table write its index.
    pub(crate) fn flush_full_text(&self) -> Result<()> {
        self.run_own("SAVEPOINT paxos_store_flush")?;
        self.run_own("RELEASE paxos_store_flush")
    }

    pub(crate) fn forget_statements(&self) {
        self.cached.borrow_mut().clear();
        self.raw.flush_prepared_statement_cache();
    }

    /// Drops all that SQLite has derived from the schema, as a restart would.
    pub(crate) fn empty_caches(&self) -> Result<()> {
        self.forget_statements();
        stacker::grow(STACK_BYTES, || {
            self.raw.execute_batch("PRAGMA writable_schema = RESET")?;
            self.reload_schema().map(drop)
        })
    }

    /// Ends the call with this reason, whatever the service does with the error.
    pub(crate) fn refuse(&self, reason: String) -> Error {
        let mut guard = self.guard.lock();
        violation(guard.outcome.violation.get_or_insert(reason))
    }

    /// Notes what an error of SQLite means for the call. Returns the error for the service.
    pub(crate) fn classify(&self, error: Error, changes_schema: bool) -> Error {
        errors::classify(error, &mut self.guard.lock(), changes_schema, self.raw.is_autocommit())
    }

    fn configure(&mut self) -> Result<()> {
        ffi::disable_lookaside(&self.raw)?;
        self.raw.busy_timeout(Duration::from_secs(60))?;
        self.raw.set_prepared_statement_cache_capacity(usize::MAX);
        self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        // Otherwise the values of parameters would change plans.
        self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
        // Otherwise a new column could turn the text "c" of an index into a name.
        self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
        self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
        for (limit, value) in LIMITS {
            self.raw.set_limit(limit, value)?;
        }
        functions::install(&self.raw, &self.guard)?;
        math::install(&self.raw)?;
        let guard = self.guard.clone();
        self.raw
            .progress_handler(STEPS_PER_TICK as i32, Some(move || !guard.lock().on_progress()))?;
        let guard = self.guard.clone();
        ffi::set_authorizer(&self.raw, Box::new(move |action| guard.lock().allows(action)));
        let guard = self.guard.clone();
        self.raw.update_hook(Some(move |action, _: &str, table: &str, row| {
            guard.lock().on_row_change(action, table, row);
        }))
    }

    /// Fails if the call has ended.
    fn check(&self) -> Result<()> {
        let mut guard = self.guard.lock();
        guard.spend(0);
        let fault = guard.outcome.fault.as_ref().map(ToString::to_string);
        fault
            .as_ref()
            .or(guard.outcome.violation.as_ref())
            .map_or(Ok(()), |reason| Err(violation(reason)))
    }

    /// Returns the previous schema.
    fn reload_schema(&self) -> Result<Schema> {
        let present = self.schema.borrow().reload(&self.raw)?;
        Ok(self.schema.replace(present))
    }

    fn check_text(&self, sql: &str) -> std::result::Result<(), String> {
        // SQLite would ignore the rest of the text.
        if !self.guard.lock().has_old_rules && sql.contains('\0') {
            return Err("SQL may not contain a zero byte: pass the value as a parameter".to_owned());
        }
        authorizer::check_text(sql)
    }

    /// Lets an error of SQLite or of a rule name its statement.
    fn with_place(&self, error: Error, script: &SqlScript<'_>) -> Error {
        let mut guard = self.guard.lock();
        if guard.has_additions()
            && let Error::SqliteFailure(code, _) = error
            && let Some(place) = script.place()
        {
            if let Some(reason) = &mut guard.outcome.violation {
                *reason = format!("{reason} ({place})");
            }
            return Error::SqliteFailure(code, Some(format!("{error} ({place})")));
        }
        error
    }

    fn run_cached(&self, script: &mut SqlScript<'_>, sink: &mut dyn ResultSink) -> Result<()> {
        let rehearse = || {
            let is_compiled = self.cached.borrow().contains(script.sql);
            if is_compiled { Ok(()) } else { self.raw.prepare(script.sql).map(drop) }
        };
        let (mut statement, kind) =
            self.compile_next(script, rehearse, || self.raw.prepare_cached(script.sql))?;
        let ran = self.run_statement(&mut statement, &kind, script, sink);
        // The authorizer must see such a statement each time.
        if kind.changes_schema {
            statement.discard();
        } else if !self.cached.borrow().contains(script.sql) {
            self.cached.borrow_mut().insert(script.sql.to_owned());
        }
        ran
    }

    fn run_new(&self, script: &mut SqlScript<'_>, sink: &mut dyn ResultSink) -> Result<()> {
        let guard = self.guard.lock();
        let checks_views = !guard.has_old_rules && !guard.is_query();
        if guard.has_additions() {
            script.unwrap_transaction();
        }
        drop(guard);
        let names_pragma = authorizer::may_list_columns(script.sql);
        let may_list_view = || {
            let schema = self.schema.borrow();
            !schema.views.is_empty() && (names_pragma || schema.may_list_columns)
        };
        // SQLite checks the length of a literal only at the first run of its statement.
        if !script.sql.contains(';') && script.sql.len() <= VALUE_MIN && !may_list_view() {
            if self.cached.borrow().len() >= CACHED_MAX {
                self.forget_statements();
            }
            return self.run_cached(script, sink).or_else(|error| match error {
                Error::Empty => Ok(()),
                error => Err(error),
            });
        }
        let mut rehearsals = Batch::new(&self.raw, script.sql);
        let mut statements = Batch::new(&self.raw, script.sql);
        loop {
            if checks_views && may_list_view() {
                self.check_views()?;
            }
            let rehearse = || rehearsals.next().map(drop);
            let (Some(mut statement), kind) =
                self.compile_next(script, rehearse, || statements.next())?
            else {
                return Ok(());
            };
            // One statement has limits of its own.
            if script.ended > 0 && !kind.is_schema_work() {
                self.charge_compilation(&statement)?;
            }
            self.run_statement(&mut statement, &kind, script, sink)?;
            script.ended += 1;
        }
    }

    fn run_statement(
        &self,
        statement: &mut Statement<'_>,
        kind: &StatementKind,
        script: &mut SqlScript<'_>,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        self.with_purpose(kind.is_schema_work(), || self.execute(statement, kind, script, sink))
    }

    fn with_purpose<T>(&self, is_schema_work: bool, work: impl FnOnce() -> T) -> T {
        if !is_schema_work || self.guard.lock().has_old_rules {
            return work();
        }
        self.guard.lock().purpose = StepPurpose::Schema;
        let result = work();
        self.guard.lock().purpose = StepPurpose::General;
        result
    }

    fn execute(
        &self,
        statement: &mut Statement<'_>,
        kind: &StatementKind,
        script: &mut SqlScript<'_>,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        let writes = !statement.readonly();
        self.admit(statement, kind, script).map_err(|reason| self.refuse(reason))?;
        self.check()?;
        if kind.dropped_table.is_some() && !self.guard.lock().has_old_rules {
            self.without(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, || {
                self.check_program(statement, script)
            })?;
        } else {
            self.check_program(statement, script)?;
        }
        let parameters = script.take_parameters(statement).map_err(|reason| self.refuse(reason))?;
        if let Some(table) = &kind.altered_table {
            self.prepare_to_alter(table)?;
        }
        if let Some(table) = &kind.indexed_table {
            self.check_index_size(statement, table)?;
        }
        // Otherwise SQLite would delete the rows that refer to a table which is only being rebuilt.
        if let Some(table) = &kind.dropped_table {
            self.guard.lock().outcome.dropped_tables.insert(table.clone());
            self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
        }
        if writes {
            let has_last_sequence_id = self.has_last_sequence_id()?;
            self.guard.lock().has_last_sequence_id = has_last_sequence_id;
        }
        let before = self.raw.total_changes();
        // SQLite gives some forms of `ALTER TABLE` a column for its own check.
        if kind.altered_table.is_some() && !self.guard.lock().has_old_rules {
            sink.begin(&mut std::iter::empty());
        } else {
            sink.begin(&mut statement.column_names());
        }
        let outer_search = std::mem::take(&mut self.guard.lock().search);
        let ran = self.in_phase(CallPhase::Running, kind.changes_schema, || {
            let mut rows = statement.query(&*parameters)?;
            while let Some(row) = rows.next()? {
                self.check_size(row)?;
                // A statement that writes must run to its end.
                if !sink.row(row)? && !writes {
                    break;
                }
            }
            Ok(())
        });
        self.guard.lock().search = outer_search;
        if kind.dropped_table.is_some() {
            self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
        }
        if writes && self.check().is_ok() {
            let has_changes = !kind.changes_schema && self.raw.total_changes() != before;
            let changes = if has_changes { self.raw.changes() } else { 0 };
            script.changes += changes;
            if kind.changes_schema {
                self.adopt_schema(kind, script.sql)?;
            }
            self.in_phase(CallPhase::Store, false, || self.digest_rows(changes))?;
            // A statement can fail and keep its changes, unless it has ended the transaction.
            if !self.raw.is_autocommit() {
                self.replace_random_sequence_ids()?;
            }
        }
        ran.and_then(|()| self.check())
    }

    /// The rules that the authorizer cannot check.
    fn admit(
        &self,
        statement: &Statement<'_>,
        kind: &StatementKind,
        script: &SqlScript<'_>,
    ) -> std::result::Result<(), String> {
        let mut guard = self.guard.lock();
        if !statement.readonly() && !script.may_write {
            return Err("a query may not change the database: send a command".to_owned());
        }
        if !guard.is_query() {
            if statement.is_explain() != 0 {
                return Err("EXPLAIN is only allowed in a query".to_owned());
            }
            statement.column_names().try_for_each(authorizer::check_column_name)?;
        }
        // SQLite checks the length of a new default only in the rows that an import has written.
        if kind.altered_table.is_some()
            && statement.expanded_sql().is_some_and(|sql| sql.len() > VALUE_MIN)
        {
            return Err(format!("ALTER TABLE may have at most {VALUE_MIN} bytes"));
        }
        // SQLite reports no progress for a short statement.
        guard.spend(STATEMENT_STEPS);
        guard.outcome.has_written |= !statement.readonly();
        guard.outcome.has_changed_schema |= kind.changes_schema;
        Ok(())
    }

    /// SQLite limits the rows that it stores, but not those that it returns.
    fn check_size(&self, row: &Row<'_>) -> Result<()> {
        let max = match self.guard.lock().limit {
            CallLimit::Unlimited => return Ok(()),
            CallLimit::Steps(_) => VALUE_MAX,
            CallLimit::Time(..) => 8 * VALUE_MAX,
        };
        let rest =
            values_of(row).try_fold(max, |rest, value| rest.checked_sub(size_of_value(value)));
        rest.map(drop).ok_or_else(|| self.refuse(format!("a row may have at most {max} bytes")))
    }

    /// Adds the rows that a statement has written to the digest, and counts their bytes.
    fn digest_rows(&self, changes: u64) -> Result<()> {
        let changed = std::mem::take(&mut self.guard.lock().changed);
        let schema = self.schema.borrow();
        let mut sum = changes;
        for (name, ids) in changed {
            let Some(table) = schema.tables.get(&name) else { continue };
            let mut lookup = self.raw.prepare_cached(&table.lookup)?;
            let start = hash_value(0, name.as_str().into());
            for id in ids {
                let mut hash = hash_value(start, ValueRef::Integer(id));
                if let Some(row) = lookup.query([id])?.next()? {
                    hash = values_of(row).fold(hash, hash_value);
                    let indexed =
                        table.indexed_columns().filter_map(|column| row.get_ref(column).ok());
                    let bytes = values_of(row).chain(indexed).map(size_of_value).sum();
                    if !self.guard.lock().on_written(bytes, table.computed_keys()) {
                        return Ok(());
                    }
                }
                sum = sum.wrapping_add(hash);
            }
        }
        self.guard.lock().add_to_digest(sum);
        Ok(())
    }

    /// Sets the clock and the limits for a part of the work. Such parts can be nested.
    fn in_phase<T>(
        &self,
        phase: CallPhase,
        changes_schema: bool,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let mut guard = self.guard.lock();
        let outer = std::mem::replace(&mut guard.phase, phase);
        let heap_bytes = (phase == CallPhase::Running && guard.is_query()).then_some(QUERY_BYTES);
        let meter =
            (phase == CallPhase::Running && !guard.has_old_rules).then(|| self.meter.clone());
        let _thread = ffi::ThreadSettings::enter(guard.clock(), heap_bytes, meter);
        self.raw.set_limit(Limit::SQLITE_LIMIT_LENGTH, guard.length_max())?;
        drop(guard);
        let done = work().map_err(|error| self.classify(error, changes_schema));
        let mut guard = self.guard.lock();
        if let CallPhase::Compiling(ticks) = std::mem::replace(&mut guard.phase, outer) {
            guard.compile_ticks = ticks;
        }
        self.raw.set_limit(Limit::SQLITE_LIMIT_LENGTH, guard.length_max())?;
        done
    }
}
