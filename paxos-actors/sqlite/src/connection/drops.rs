//! Lets `DROP TABLE` succeed where SQLite would keep a broken table for good.

use rusqlite::Result;
use rusqlite::config::DbConfig;

use super::GuardedConnection;
use crate::authorizer::StatementKind;
use crate::guard::CallPhase;
use crate::schema::{inner_tables, quoted};
use crate::script::SqlScript;
use crate::tokens::tokens;

impl GuardedConnection {
    /// Compiles the next statement of a script.
    pub(super) fn compile_next<T>(
        &self,
        script: &SqlScript<'_>,
        mut rehearse: impl FnMut() -> Result<()>,
        mut prepare: impl FnMut() -> Result<T>,
    ) -> Result<(T, StatementKind)> {
        let compiled = self.compile(&mut rehearse, &mut prepare);
        if compiled.is_ok() || !script.may_write || self.guard.lock().has_old_rules {
            return compiled;
        }
        let Some(table) = script.next_statement().and_then(dropped_table) else { return compiled };
        self.check()?;
        let is_virtual = self.schema.borrow().virtual_tables.contains(&table);
        let repeat = || {
            if is_virtual {
                self.guard.lock().outcome.has_changed_schema = true;
                self.in_phase(CallPhase::Store, true, || self.replace_virtual_table(&table))?;
            }
            self.compile(rehearse, prepare)
        };
        // SQLite compiles the actions of foreign keys, although the store never runs them here.
        match self.without(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, repeat) {
            // The replacement must not stay.
            Err(error) if is_virtual => Err(self.refuse(error.to_string())),
            repeated => repeated,
        }
    }

    /// SQLite must open a virtual table to drop it. This drops the inner tables of one that does
    /// not open, and gives it a definition that always does.
    fn replace_virtual_table(&self, table: &str) -> Result<()> {
        self.flush_full_text()?;
        let find =
            "SELECT rowid, name, sql FROM sqlite_master WHERE type = 'table' AND lower(name) = ?";
        let (id, name, sql): (i64, String, String) =
            self.raw.query_row(find, [table], |row| row.try_into())?;
        self.without(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, || {
            for inner in inner_tables(&name, &sql)? {
                self.raw.execute(&format!("DROP TABLE IF EXISTS main.{}", quoted(&inner)), [])?;
            }
            let sql = format!("CREATE VIRTUAL TABLE {} USING fts5vocab(t, row)", quoted(&name));
            self.raw.execute_batch("PRAGMA writable_schema = ON")?;
            let replaced =
                self.raw.execute("UPDATE sqlite_master SET sql = ? WHERE rowid = ?", (sql, id));
            replaced.and(self.empty_caches())
        })
    }

    pub(super) fn without<T>(
        &self,
        option: DbConfig,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.raw.set_db_config(option, false)?;
        let result = work();
        self.raw.set_db_config(option, true).and(result)
    }
}

/// The table of a `DROP TABLE`, in lower case.
fn dropped_table(sql: &str) -> Option<String> {
    let tokens: Vec<_> = tokens(sql).filter(|token| !token.is(";")).collect();
    let [drop, table, rest @ ..] = &tokens[..] else { return None };
    if !drop.is("DROP") || !table.is("TABLE") {
        return None;
    }
    let name = rest.rsplit(|token| token.is_any(&[".", "EXISTS"])).next()?;
    let name = sql[name.first()?.start..name.last()?.end()].to_ascii_lowercase();
    Some(match name.split_at_checked(1) {
        Some(("[", rest)) => rest.strip_suffix(']')?.to_owned(),
        Some((quote @ ("\"" | "'" | "`"), rest)) => {
            rest.strip_suffix(quote)?.replace(&quote.repeat(2), quote)
        }
        _ => name,
    })
}
