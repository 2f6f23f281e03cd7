//! The checks before and after a statement that changes the schema.

use std::collections::BTreeSet;

use rusqlite::{Result, Row, Statement};

use super::GuardedConnection;
use crate::authorizer::{StatementKind, check_column_name};
use crate::budget::{STEPS_PER_TICK, StepBudget};
use crate::guard::{CHANGED_ROWS_MAX, CallPhase};
use crate::schema::{IndexKey, Schema, quoted};
use crate::tokens::tokens;
use crate::values::{hash_value, size_in_sql};
use crate::{schema_rules, triggers};

/// A new index may have this many times the bytes of its table, and a fixed amount more.
const INDEX_FACTOR: f64 = 4.0;
const SMALL_INDEX_BYTES: f64 = 40e6;

impl GuardedConnection {
    /// Whether a row has lost its parent, because this call has dropped a table.
    pub(crate) fn has_orphans(&self) -> Result<bool> {
        let dropped = std::mem::take(&mut self.guard.lock().outcome.dropped_tables);
        if dropped.is_empty() {
            return Ok(false);
        }
        let schema = self.schema.borrow();
        for table in schema.tables.values() {
            if table.parents.iter().any(|parent| dropped.contains(&parent.to_ascii_lowercase())) {
                let sql = format!("PRAGMA main.foreign_key_check({})", table.name);
                let mut check =
                    self.in_phase(CallPhase::Store, false, || self.raw.prepare(&sql))?;
                let find = || self.in_phase(CallPhase::Running, false, || check.exists([]));
                if self.with_purpose(true, find)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Call it at the end of each call that has succeeded.
    pub(crate) fn order_triggers(&self) -> Result<()> {
        let guard = self.guard.lock();
        let is_due = guard.outcome.has_changed_schema && guard.has_additions();
        drop(guard);
        if !is_due {
            return Ok(());
        }
        self.check()?;
        self.in_phase(CallPhase::Store, true, || {
            triggers::rebuild(&self.raw, &self.schema.borrow())
        })
    }

    /// With an extended budget, only the table bounds the size of a new index. An expression can be
    /// far longer than its row, so this adds up the keys before SQLite writes them.
    pub(super) fn check_index_size(&self, statement: &Statement<'_>, table: &str) -> Result<()> {
        if !self.guard.lock().budget().is_some_and(StepBudget::is_extended) {
            return Ok(());
        }
        let Some(table) = self.schema.borrow().tables.get(table).cloned() else { return Ok(()) };
        let sql = self.text_of(statement)?;
        let (keys, condition) = index_keys(&sql);
        let total = |values: &[&str], condition: &str, phase| -> Result<f64> {
            let totals: Vec<_> =
                values.iter().map(|value| format!("total(8 + octet_length({value}))")).collect();
            let select =
                format!("SELECT {} FROM main.{} {condition}", totals.join(","), table.name);
            let mut select = self.compile_text(&select)?;
            let sum = |row: &Row<'_>| (0..values.len()).map(|index| row.get::<_, f64>(index)).sum();
            self.in_phase(phase, false, || select.query_row([], sum))
        };
        let excess = total(&keys, condition, CallPhase::Running)? - SMALL_INDEX_BYTES;
        let columns: Vec<_> = table.stored.iter().map(String::as_str).collect();
        if excess > 0.0 && excess > INDEX_FACTOR * total(&columns, "", CallPhase::Store)? {
            let reason =
                format!("an index may have at most {INDEX_FACTOR} times the size of its table");
            return Err(self.refuse(reason));
        }
        Ok(())
    }

    pub(super) fn prepare_to_alter(&self, table: &str) -> Result<()> {
        let guard = self.guard.lock();
        let is_bounded = !guard.has_old_rules && guard.budget().is_some();
        let only = guard.has_additions().then_some(table);
        drop(guard);
        if is_bounded {
            self.check_views()?;
        }
        self.in_phase(CallPhase::Store, false, || triggers::remove(&self.raw, only))
    }

    /// Compiles each view within the limits, and notes those whose columns get random names.
    /// `ALTER TABLE` and `pragma_table_info` expand views while they run, without these limits.
    pub(super) fn check_views(&self) -> Result<()> {
        let mut unlisted = BTreeSet::new();
        for view in &self.schema.borrow().views {
            self.guard.lock().spend(STEPS_PER_TICK);
            self.check()?;
            let sql = format!("SELECT * FROM main.{}", quoted(view));
            let compiled = self.compile_text(&sql);
            if let Some(reason) = &mut self.guard.lock().outcome.violation {
                *reason = format!("the view {view} cannot be used, so drop it first: {reason}");
            }
            if let Ok(select) = &compiled {
                self.charge_compilation(select)?;
            }
            self.check()?;
            let is_certain = |name: &str| check_column_name(name).is_ok();
            if !compiled.is_ok_and(|select| select.column_names().all(is_certain)) {
                unlisted.insert(view.to_ascii_lowercase());
            }
        }
        self.guard.lock().unlisted_views = unlisted;
        Ok(())
    }

    /// Counts the entries that `CREATE INDEX` has written.
    fn count_new_indexes(&self, schema: &Schema, earlier: &Schema) -> Result<()> {
        if self.guard.lock().allows_large_schema() {
            return Ok(());
        }
        for (name, table) in &schema.tables {
            let Some(earlier) = earlier.tables.get(name) else { continue };
            let new = table.indexes.iter().filter(|(name, _)| !earlier.indexes.contains_key(*name));
            for key in new.flat_map(|(_, keys)| keys) {
                let sums = match key {
                    IndexKey::Column(column) => {
                        format!("total({}), 0", size_in_sql(&table.stored[*column]))
                    }
                    IndexKey::Computed => "0, count(*)".to_owned(),
                };
                let sql = format!("SELECT {sums} FROM main.{}", table.name);
                let (bytes, keys): (f64, f64) =
                    self.raw.query_row(&sql, [], |row| row.try_into())?;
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
    pub(super) fn adopt_schema(&self, kind: &StatementKind, sql: &str) -> Result<()> {
        let mut guard = self.guard.lock();
        guard.add_to_digest(hash_value(0, sql.into()));
        // The work below grows with the schema.
        guard.spend(STEPS_PER_TICK * (1 + self.schema.borrow().tables.len() as u64));
        let has_old_rules = guard.has_old_rules;
        let has_old_count = !guard.has_additions();
        drop(guard);
        let problem = self.in_phase(CallPhase::Store, true, || {
            let earlier = self.reload_schema()?;
            // SQLite still reserves the names of the inner tables after the drop.
            let virtual_tables = self.schema.borrow().virtual_tables.len();
            if !has_old_rules && virtual_tables < earlier.virtual_tables.len() {
                self.flush_full_text()?;
                self.empty_caches()?;
            }
            let schema = self.schema.borrow();
            let altered = kind.altered_table.is_some().then_some(&earlier);
            let problem = schema_rules::problem(&self.raw, &schema, altered)?;
            if altered.is_none() && problem.is_none() {
                self.note_rows_of_new_tables(&schema, &earlier)?;
                self.count_new_indexes(&schema, &earlier)?;
            }
            // A rebuild expires the statements of virtual tables, which changes their steps.
            let adapt = if has_old_count { triggers::rebuild } else { triggers::update };
            adapt(&self.raw, &schema).map(|()| problem)
        });
        self.forget_statements();
        problem
            .unwrap_or_else(|error| Some(error.to_string()))
            .map_or(Ok(()), |reason| Err(self.refuse(reason)))?;
        // An import computes all generated columns, but `ADD COLUMN` does not.
        let schema = self.schema.borrow();
        let table = kind.altered_table.as_ref().and_then(|name| schema.tables.get(name));
        let Some(table) = table.filter(|table| !table.generated.is_empty()) else { return Ok(()) };
        let counts: Vec<_> =
            table.generated.iter().map(|column| format!("count({column})")).collect();
        let sql = format!("SELECT {} FROM main.{}", counts.join(","), table.name);
        let prepare = || self.raw.prepare(&sql);
        let (mut statement, _) = self.compile(|| prepare().map(drop), prepare)?;
        self.in_phase(CallPhase::Running, false, || statement.exists([]).map(drop))
            .map_err(|error| self.refuse(error.to_string()))
    }
}

/// The keys of a valid `CREATE INDEX` without their order, and the text after them.
fn index_keys(sql: &str) -> (Vec<&str>, &str) {
    let mut keys = Vec::new();
    let mut key = 0..0;
    let mut depth = 0;
    for token in tokens(sql) {
        if depth == 1 && token.is_any(&[",", ")"]) {
            keys.push(&sql[key]);
            key = token.end()..token.end();
            if token.is(")") {
                return (keys, &sql[token.end()..]);
            }
        } else if depth == 0 {
            key = token.end()..token.end();
        } else if key.is_empty() || !token.is_any(&["ASC", "DESC"]) {
            key.end = token.end();
        }
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
    }
    (keys, "")
}
