//! A connection that runs the statements of a service within the rules of the store.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{
    Batch, Connection, Error, OpenFlags, Result, Row, Statement, StatementStatus, ToSql,
};

use crate::authorizer::{self, StatementKind};
use crate::budget::{STEPS_PER_TICK, VALUE_MAX, VALUE_MIN};
use crate::errors::{self, failed, violation};
use crate::guard::{CHANGED_ROWS_MAX, CallGuard, CallLimit, CallOutcome, CallPhase, SharedGuard};
use crate::schema::{self, IndexKey, Schema};
use crate::values::{hash_value, size_in_sql, size_of_value, values_of};
use crate::{ffi, functions, schema_rules};

/// They bound the recursion of SQLite's compiler, and the size of its programs.
const LIMITS: [(Limit, i32); 6] = [
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 250),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 100),
    (Limit::SQLITE_LIMIT_TRIGGER_DEPTH, 250),
    (Limit::SQLITE_LIMIT_CTES, 2000),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 1000),
    (Limit::SQLITE_LIMIT_VDBE_OP, 250_000),
];

/// Enough for the deepest recursion within [`LIMITS`]. Only the used part takes memory.
const STACK_BYTES: usize = 256 << 20;

/// The memory for compiling a statement, and for running one of a query. Nested subqueries can
/// multiply an expression without end. One that needs this much exceeds the size of a program too.
const HEAP_BYTES: i64 = 256 << 20;

/// Compiled statements are dropped when there are more.
const CACHED_MAX: usize = 256;

/// What each statement counts besides its instructions.
const STATEMENT_STEPS: u64 = 10;

/// Less than the memory of one instruction.
const INSTRUCTION_BYTES: u64 = 16;

/// Receives the result of a statement.
pub(crate) trait ResultSink {
    /// Called before the rows of each statement.
    fn begin(&mut self, statement: &Statement<'_>) {
        let _ = statement;
    }

    /// Returns whether it wants more rows.
    fn row(&mut self, row: &Row<'_>) -> Result<bool>;
}

pub(crate) struct GuardedConnection {
    pub(crate) raw: Connection,
    pub(crate) guard: SharedGuard,
    /// Empty on a connection that only reads.
    pub(crate) schema: RefCell<Schema>,
    /// The statements of the service that rusqlite has cached.
    cached: RefCell<BTreeSet<String>>,
}

/// One text with its parameters. Each of its statements takes as many as it has.
struct Script<'a> {
    sql: &'a str,
    /// The statements whose instructions are not counted yet.
    uncounted: &'a str,
    parameters: &'a [&'a dyn ToSql],
    may_write: bool,
    sink: &'a mut dyn ResultSink,
    changes: u64,
}

impl GuardedConnection {
    pub(crate) fn open(file: &Path) -> io::Result<Self> {
        ffi::initialize()?;
        let flags = OpenFlags::default().difference(OpenFlags::SQLITE_OPEN_URI);
        let raw = Connection::open_with_flags_and_vfs(file, flags, ffi::VFS).map_err(failed)?;
        let (guard, schema, cached) = Default::default();
        let mut connection = GuardedConnection { raw, guard, schema, cached };
        connection.configure().map_err(failed)?;
        Ok(connection)
    }

    /// Runs a call of the service under a guard.
    pub(crate) fn call<T>(&self, guard: CallGuard, call: impl FnOnce() -> T) -> (T, CallOutcome) {
        ffi::count_file_growth(guard.is_query());
        *self.guard.lock() = guard;
        ffi::forget_last_insert(&self.raw);
        ffi::take_failed_write();
        let result = call();
        ffi::count_file_growth(false);
        (result, std::mem::take(&mut *self.guard.lock()).outcome)
    }

    /// Runs statements of the service. Returns the number of rows that they have changed.
    pub(crate) fn run(
        &self,
        sql: &str,
        parameters: &[&dyn ToSql],
        may_write: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<u64> {
        self.check()?;
        let sql = sql.trim().trim_end_matches(';').trim_end();
        let mut script = Script { sql, uncounted: sql, parameters, may_write, sink, changes: 0 };
        let is_cached = self.cached.borrow().contains(sql);
        match is_cached {
            true => self.run_cached(&mut script)?,
            false => stacker::grow(STACK_BYTES, || self.run_new(&mut script))?,
        }
        match script.parameters.len() {
            0 => Ok(script.changes),
            rest => Err(self.refuse(format!("{rest} of the parameters have no place in the text"))),
        }
    }

    /// Whether a row has lost its parent, because this call has dropped a table.
    pub(crate) fn has_orphans(&self) -> Result<bool> {
        let dropped = std::mem::take(&mut self.guard.lock().outcome.dropped_tables);
        let schema = self.schema.borrow();
        for table in schema.tables.values().filter(|_| !dropped.is_empty()) {
            let parents = self.in_phase(CallPhase::Store, false, || table.parents(&self.raw))?;
            if parents.iter().any(|parent| dropped.contains(&parent.to_ascii_lowercase())) {
                let sql = format!("PRAGMA main.foreign_key_check({})", table.name);
                let mut check =
                    self.in_phase(CallPhase::Store, false, || self.raw.prepare(&sql))?;
                if self.in_phase(CallPhase::Running, false, || check.exists([]))? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Runs a statement of the store, which must contain the reserved name.
    pub(crate) fn run_own(&self, sql: &str) -> Result<()> {
        self.raw.prepare_cached(sql)?.execute([]).map(drop)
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
            Schema::load(&self.raw).map(|schema| drop(self.schema.replace(schema)))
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
        let guard = self.guard.clone();
        self.raw
            .progress_handler(STEPS_PER_TICK as i32, Some(move || !guard.lock().on_progress()))?;
        let guard = self.guard.clone();
        ffi::set_authorizer(&self.raw, Box::new(move |action| guard.lock().allows(action)));
        let guard = self.guard.clone();
        self.raw.update_hook(Some(move |_, _: &str, table: &str, row| {
            guard.lock().on_row_change(table, row);
        }))
    }

    /// Fails if the call has ended.
    fn check(&self) -> Result<()> {
        let mut guard = self.guard.lock();
        guard.spend(0);
        let fault = guard.outcome.fault.as_ref().map(ToString::to_string);
        fault.as_ref().or(guard.outcome.violation.as_ref()).map_or(Ok(()), |it| Err(violation(it)))
    }

    fn run_cached(&self, script: &mut Script<'_>) -> Result<()> {
        let (mut statement, kind) = self.compile(|| self.raw.prepare_cached(script.sql))?;
        let ran = self.run_statement(&mut statement, &kind, script);
        // The authorizer must see such a statement each time.
        if kind.changes_schema {
            statement.discard();
        } else if !self.cached.borrow().contains(script.sql) {
            self.cached.borrow_mut().insert(script.sql.to_owned());
        }
        ran
    }

    fn run_new(&self, script: &mut Script<'_>) -> Result<()> {
        authorizer::check_text(script.sql).map_err(|reason| self.refuse(reason))?;
        // SQLite checks the length of a literal only at the first run of its statement.
        if !script.sql.contains(';') && script.sql.len() <= VALUE_MIN {
            if self.cached.borrow().len() >= CACHED_MAX {
                self.forget_statements();
            }
            return self.run_cached(script).or_else(|error| match error {
                Error::Empty => Ok(()),
                error => Err(error),
            });
        }
        let mut statements = Batch::new(&self.raw, script.sql);
        while let (Some(mut statement), kind) = self.compile(|| statements.next())? {
            self.run_statement(&mut statement, &kind, script)?;
        }
        Ok(())
    }

    fn compile<T>(&self, prepare: impl FnOnce() -> Result<T>) -> Result<(T, StatementKind)> {
        self.guard.lock().kind = StatementKind::default();
        let compiled = self.in_phase(CallPhase::Compiling(0), false, prepare)?;
        Ok((compiled, self.guard.lock().kind.clone()))
    }

    fn run_statement(
        &self,
        statement: &mut Statement<'_>,
        kind: &StatementKind,
        script: &mut Script<'_>,
    ) -> Result<()> {
        let writes = !statement.readonly();
        self.admit(statement, kind, script).map_err(|reason| self.refuse(reason))?;
        self.check()?;
        self.check_program(statement, script)?;
        let count = statement.parameter_count();
        let (parameters, rest) = script.parameters.split_at_checked(count).ok_or_else(|| {
            self.refuse(format!("a statement needs {count} parameters, and has too few"))
        })?;
        script.parameters = rest;
        if kind.altered_table.is_some() {
            self.in_phase(CallPhase::Store, false, || schema::drop_triggers(&self.raw))?;
        }
        // Otherwise SQLite would delete the rows that refer to a table which is only being rebuilt.
        if let Some(table) = &kind.dropped_table {
            self.guard.lock().outcome.dropped_tables.insert(table.clone());
            self.raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
        }
        let before = self.raw.total_changes();
        script.sink.begin(statement);
        let ran = self.in_phase(CallPhase::Running, kind.changes_schema, || {
            let mut rows = statement.query(parameters)?;
            while let Some(row) = rows.next()? {
                self.check_size(row)?;
                // A statement that writes must run to its end.
                if !script.sink.row(row)? && !writes {
                    break;
                }
            }
            Ok(())
        });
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
        }
        ran.and_then(|()| self.check())
    }

    /// The rules that the authorizer cannot check.
    fn admit(
        &self,
        statement: &Statement<'_>,
        kind: &StatementKind,
        script: &Script<'_>,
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
            && statement.expanded_sql().is_some_and(|it| it.len() > VALUE_MIN)
        {
            return Err(format!("ALTER TABLE may have at most {VALUE_MIN} bytes"));
        }
        // SQLite reports no progress for a short statement.
        guard.spend(STATEMENT_STEPS);
        guard.outcome.has_written |= !statement.readonly();
        guard.outcome.has_changed_schema |= kind.changes_schema;
        Ok(())
    }

    /// Refuses a program that is too large for the length of its values.
    fn check_program(&self, statement: &Statement<'_>, script: &mut Script<'_>) -> Result<()> {
        let Some(budget) = self.guard.lock().budget().copied() else { return Ok(()) };
        let Some(max) = budget.program_max() else { return Ok(()) };
        // The memory may differ between nodes. It only saves counting a last program that must fit.
        let bytes = statement.get_status(StatementStatus::MemUsed) as u64;
        if bytes / INSTRUCTION_BYTES <= max && !script.uncounted.contains(';') {
            return Ok(());
        }
        let count = || ffi::count_instructions(&self.raw, script.uncounted);
        let (instructions, rest) =
            stacker::grow(STACK_BYTES, || self.in_phase(CallPhase::Store, false, count))?;
        script.uncounted = rest;
        if instructions > max {
            self.guard.lock().refuse_at_limit(format!(
                "a statement has more than {max} instructions, the limit with rows of up to {} \
                 bytes: split it",
                budget.length_max()
            ));
        }
        self.check()
    }

    /// SQLite limits the rows that it stores, but not those that it returns.
    fn check_size(&self, row: &Row<'_>) -> Result<()> {
        let max = match self.guard.lock().limit {
            CallLimit::Unlimited => return Ok(()),
            CallLimit::Steps(_) => VALUE_MAX,
            CallLimit::Time(..) => 8 * VALUE_MAX,
        };
        let rest = values_of(row).try_fold(max, |rest, it| rest.checked_sub(size_of_value(it)));
        rest.map(drop).ok_or_else(|| self.refuse(format!("a row may have at most {max} bytes")))
    }

    /// Adds the rows that a statement has written to the digest, and counts their bytes.
    fn digest_rows(&self, changes: u64) -> Result<()> {
        let changed = std::mem::take(&mut self.guard.lock().changed);
        let (schema, mut sum) = (self.schema.borrow(), changes);
        for (name, ids) in changed {
            let Some(table) = schema.tables.get(&name) else { continue };
            let mut lookup = self.raw.prepare_cached(&table.lookup)?;
            let start = hash_value(0, name.as_str().into());
            for id in ids {
                let mut hash = hash_value(start, ValueRef::Integer(id));
                if let Some(row) = lookup.query([id])?.next()? {
                    hash = values_of(row).fold(hash, hash_value);
                    let indexed = table.indexed_columns().filter_map(|it| row.get_ref(it).ok());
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

    /// Counts the entries that `CREATE INDEX` has written.
    fn count_new_indexes(&self, schema: &Schema, earlier: &Schema) -> Result<()> {
        if self.guard.lock().budget().is_none() {
            return Ok(());
        }
        for (name, table) in &schema.tables {
            let Some(earlier) = earlier.tables.get(name) else { continue };
            let new = table.indexes.iter().filter(|(name, _)| !earlier.indexes.contains_key(*name));
            for key in new.flat_map(|(_, keys)| keys) {
                let sums = match key {
                    IndexKey::Column(it) => {
                        format!("total({}), 0", size_in_sql(&table.stored[*it]))
                    }
                    IndexKey::Computed => "0, count(*)".to_owned(),
                };
                let sql = format!("SELECT {sums} FROM main.{}", table.name);
                let (bytes, keys): (f64, f64) = self.raw.query_row(&sql, [], |it| it.try_into())?;
                if !self.guard.lock().on_written(bytes as usize, keys as usize) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// SQLite's hook misses the rows of `CREATE TABLE AS`. Their ids begin with 1.
    fn note_rows_of_new_tables(&self, schema: &Schema, earlier: &Schema) -> Result<()> {
        for (name, table) in &schema.tables {
            if !earlier.tables.contains_key(name) && !schema.belongs_to_virtual_table(name) {
                let count = format!("SELECT count(*) FROM main.{}", table.name);
                let count: i64 = self.raw.query_row(&count, [], |row| row.get(0))?;
                let ids = (1..=count).take(CHANGED_ROWS_MAX);
                self.guard.lock().changed.entry(name.clone()).or_default().extend(ids);
            }
        }
        Ok(())
    }

    /// Checks the schema after a statement that may have changed it.
    fn adopt_schema(&self, kind: &StatementKind, sql: &str) -> Result<()> {
        let mut guard = self.guard.lock();
        guard.add_to_digest(hash_value(0, sql.into()));
        // The work below grows with the schema.
        guard.spend(STEPS_PER_TICK * (1 + self.schema.borrow().tables.len() as u64));
        drop(guard);
        let problem = self.in_phase(CallPhase::Store, true, || {
            let earlier = self.schema.replace(Schema::load(&self.raw)?);
            let schema = self.schema.borrow();
            let altered = kind.altered_table.is_some().then_some(&earlier);
            let problem = schema_rules::problem(&self.raw, &schema, altered)?;
            if altered.is_none() && problem.is_none() {
                self.note_rows_of_new_tables(&schema, &earlier)?;
                self.count_new_indexes(&schema, &earlier)?;
            }
            schema.create_triggers(&self.raw).map(|()| problem)
        });
        self.forget_statements();
        problem
            .unwrap_or_else(|error| Some(error.to_string()))
            .map_or(Ok(()), |it| Err(self.refuse(it)))?;
        // An import computes all generated columns, but `ADD COLUMN` does not.
        let schema = self.schema.borrow();
        let table = kind.altered_table.as_ref().and_then(|name| schema.tables.get(name));
        let Some(table) = table.filter(|table| !table.generated.is_empty()) else { return Ok(()) };
        let counts: Vec<_> = table.generated.iter().map(|it| format!("count({it})")).collect();
        let sql = format!("SELECT {} FROM main.{}", counts.join(","), table.name);
        let (mut statement, _) = self.compile(|| self.raw.prepare(&sql))?;
        self.in_phase(CallPhase::Running, false, || statement.exists([]).map(drop))
            .map_err(|error| self.refuse(error.to_string()))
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
        let limits_heap = match phase {
            CallPhase::Store => false,
            CallPhase::Compiling(_) => true,
            CallPhase::Running => guard.is_query(),
        };
        let _thread = ffi::ThreadSettings::enter(guard.clock(), limits_heap.then_some(HEAP_BYTES));
        self.raw.set_limit(Limit::SQLITE_LIMIT_LENGTH, guard.length_max())?;
        drop(guard);
        let done = work().map_err(|error| self.classify(error, changes_schema));
        let mut guard = self.guard.lock();
        guard.phase = outer;
        self.raw.set_limit(Limit::SQLITE_LIMIT_LENGTH, guard.length_max())?;
        done
    }
}
