//! Fills the empty tables of a new database with rows that another database has stored.
//!
//! SQLite can hold a table for which no `INSERT` compiles, and rows that it would not insert. So
//! each table gets as few rules as possible while it is filled. Its indexes are built afterwards,
//! by sorting, which also keeps the time in proportion to the size.

use std::io;
use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Result, Row, params_from_iter};

use crate::connection::{GuardedConnection, LIMITS, STACK_BYTES, SyncMode};
use crate::errors::failed;
use crate::ffi::LongWork;
use crate::schema::{PLAIN, STORED, Schema, StoredTable, TableKey, affinity_of, all, quoted};
use crate::tokens::contains;
use crate::values::{StoredValue, size_of_value, values_of};

pub(crate) const WRITE_OBJECT: &str = "REPLACE INTO sqlite_master \
    (rowid, type, name, tbl_name, rootpage, sql) VALUES (?, ?, ?, ?, ?, ?)";

/// It commits after a 64th of the disk, within these limits. The write-ahead log must stay small,
/// because a full store has little room besides its copies.
const COMMIT_BYTES_MIN: u64 = 256 << 10;
const COMMIT_BYTES_MAX: u64 = 16 << 20;

/// Takes the [exported columns](StoredTable::exported_columns) of one row.
pub(crate) type InsertRow<'a> = &'a mut dyn FnMut(&[ValueRef<'_>]) -> io::Result<()>;

pub(crate) struct RowLoader {
    connection: GuardedConnection,
    commit_bytes: usize,
    _work: LongWork,
}

impl RowLoader {
    /// Opens a connection without triggers, checks and the limits of commands.
    pub(crate) fn open(file: &Path, syncs: SyncMode) -> io::Result<Self> {
        let connection = GuardedConnection::open(file)?;
        let disk = rustix::fs::statvfs(file)?;
        let disk_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
        let commit_bytes = (disk_bytes / 64).clamp(COMMIT_BYTES_MIN, COMMIT_BYTES_MAX) as usize;
        let loader = RowLoader { connection, commit_bytes, _work: LongWork::on(file) };
        loader.configure(syncs).map_err(failed)?;
        Ok(loader)
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection.raw
    }

    /// Calls `read_rows` for each table, in the order of an export, and commits.
    pub(crate) fn load(
        &self,
        mut read_rows: impl FnMut(&StoredTable, InsertRow<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        stacker::grow(STACK_BYTES, || {
            let raw = self.connection();
            let schema = Schema::load(raw).map_err(failed)?;
            let object = |row: &Row<'_>| Ok(values_of(row).map(StoredValue::from).collect());
            let objects = all(raw, "SELECT rowid, * FROM sqlite_master", object).map_err(failed)?;
            self.relax_schema(&schema).map_err(failed)?;
            let mut filled = Vec::new();
            for (_, table) in schema.exported_tables() {
                if self.fill(table, &mut read_rows)? {
                    filled.push(&**table);
                }
            }
            self.complete(&objects, &filled).map_err(failed)
        })
    }

    fn configure(&self, syncs: SyncMode) -> Result<()> {
        let raw = self.connection();
        raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
        raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
        raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
        for (limit, _) in LIMITS {
            raw.set_limit(limit, i32::MAX)?;
        }
        // A checkpoint follows each commit with a quarter of those bytes, in pages of 4 KiB.
        raw.pragma_update(None, "wal_autocheckpoint", (self.commit_bytes / 4 / 4096) as u32)?;
        raw.execute_batch(&format!(
            "PRAGMA synchronous = {}; PRAGMA cache_size = -16384; \
             PRAGMA ignore_check_constraints = ON",
            syncs.level()
        ))
    }

    fn relax_schema(&self, schema: &Schema) -> Result<()> {
        let raw = self.connection();
        raw.execute_batch("BEGIN; PRAGMA writable_schema = ON")?;
        let tables = "SELECT rowid, name, sql FROM sqlite_master WHERE type = 'table'";
        for (id, name, sql) in all(raw, tables, |row| <(i64, String, String)>::try_from(row))? {
            let Some(table) = schema.tables.get(&name) else { continue };
            // A new virtual table has rows of its own.
            if schema.belongs_to_virtual_table(&name) && self.has_rows(table)? {
                raw.execute(&format!("DELETE FROM main.{}", table.name), [])?;
            }
            let bare = bare_definition(raw, table)?;
            // An index without a definition belongs to a constraint of its table.
            let hide = "DELETE FROM sqlite_master \
                        WHERE type = 'index' AND tbl_name = ? COLLATE NOCASE \
                        AND (? OR sql NOTNULL)";
            raw.execute(hide, (&name, bare.is_some()))?;
            let sql = bare.unwrap_or(sql);
            raw.execute("UPDATE sqlite_master SET sql = ? WHERE rowid = ?", (sql, id))?;
        }
        raw.execute_batch("COMMIT; PRAGMA writable_schema = RESET")
    }

    fn has_rows(&self, table: &StoredTable) -> Result<bool> {
        self.connection().prepare(&table.select_all())?.exists([])
    }

    /// Returns whether the table has any row.
    fn fill(
        &self,
        table: &StoredTable,
        read_rows: &mut impl FnMut(&StoredTable, InsertRow<'_>) -> io::Result<()>,
    ) -> io::Result<bool> {
        let raw = self.connection();
        raw.execute_batch("BEGIN").map_err(failed)?;
        // The inserts so far may have filled it.
        if table.name == quoted("sqlite_sequence") {
            raw.execute("DELETE FROM main.sqlite_sequence", []).map_err(failed)?;
        }
        let mut insert = None;
        let mut bytes = 0;
        read_rows(table, &mut |row| {
            let insert = match &mut insert {
                Some(insert) => insert,
                none => {
                    let columns = table.exported_columns();
                    let places = vec!["?"; row.len()].join(",");
                    let sql =
                        format!("INSERT INTO main.{} ({columns}) VALUES ({places})", table.name);
                    none.insert(raw.prepare(&sql).map_err(failed)?)
                }
            };
            insert.execute(params_from_iter(row)).map_err(failed)?;
            bytes += row.iter().copied().map(size_of_value).sum::<usize>();
            if bytes > self.commit_bytes {
                bytes = 0;
                raw.execute_batch("COMMIT; BEGIN").map_err(failed)?;
            }
            Ok(())
        })?;
        raw.execute_batch("COMMIT").map_err(failed)?;
        Ok(insert.is_some())
    }

    /// Puts the definitions back, and builds the indexes.
    fn complete(&self, objects: &[Vec<StoredValue>], filled: &[&StoredTable]) -> Result<()> {
        let raw = self.connection();
        raw.execute_batch("BEGIN; PRAGMA writable_schema = ON")?;
        for object in objects {
            raw.execute(WRITE_OBJECT, params_from_iter(object))?;
        }
        raw.execute_batch("COMMIT; PRAGMA writable_schema = RESET")?;
        for index in filled.iter().flat_map(|table| table.indexes.keys()) {
            raw.execute(&format!("REINDEX main.{}", quoted(index)), [])?;
        }
        Ok(())
    }
}

/// A table with the same records and no constraint. `None` if the records depend on more of the
/// definition: on a primary key, or on the expression of a stored column.
fn bare_definition(raw: &Connection, table: &StoredTable) -> Result<Option<String>> {
    let column = |row: &Row<'_>| Ok((row.get("type")?, row.get("pk")?, row.get("hidden")?));
    let mut columns: Vec<(String, bool, u8)> =
        all(raw, &format!("PRAGMA main.table_xinfo({})", table.name), column)?;
    if table.key == TableKey::WithoutRowId || columns.iter().any(|(.., kind)| *kind == STORED) {
        return Ok(None);
    }
    columns.retain(|(.., kind)| *kind == PLAIN);
    let indexes = format!("PRAGMA main.index_list({})", table.name);
    let origins: Vec<String> = all(raw, &indexes, |row| row.get("origin"))?;
    let has_key_index = origins.iter().any(|origin| origin == "pk");
    let mut definitions = Vec::new();
    for (name, (declared, is_key, _)) in table.stored.iter().zip(columns) {
        // SQLite stores the values of these two kinds in a shorter form.
        definitions.push(if is_key && !has_key_index {
            format!("{name} INTEGER PRIMARY KEY")
        } else if is_real(&declared) {
            format!("{name} REAL")
        } else {
            name.clone()
        });
    }
    Ok(Some(format!("CREATE TABLE {} ({})", table.name, definitions.join(","))))
}

fn is_real(declared: &str) -> bool {
    affinity_of(declared).is_none()
        && !contains(declared, "BLOB")
        && ["REAL", "FLOA", "DOUB"].iter().any(|word| contains(declared, word))
}
