//! Exports and imports. An export does not depend on the layout of the file.
//!
//! It has a header, the rows of `sqlite_master`, and the rows of each table in the order of their
//! names. Each list ends with an empty row.
//!
//! An import runs no statement of the schema. It creates empty trees at the same root pages, and
//! writes `sqlite_master` itself. So all that SQL can see is restored: row ids, sequences, the
//! order of indexes and triggers, and the inner tables of full-text indexes.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::Arc;

use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, params_from_iter};

use crate::authorizer::RESERVED;
use crate::connection::GuardedConnection;
use crate::errors::failed;
use crate::position::CommitPosition;
use crate::rows::{next_row, read_row, write_row};
use crate::schema::{Schema, StoredTable, TableKey};
use crate::values::{StoredValue, size_of_value, values_of};

const FORMAT: i64 = 1;

/// An import commits after this many bytes, so that the write-ahead log stays small.
const IMPORT_BYTES: usize = 16 << 20;

/// The data of one commit.
pub struct SqlView {
    connection: GuardedConnection,
    position: CommitPosition,
    _counted: Arc<()>,
}

impl SqlView {
    pub(crate) fn open(file: &Path, counted: Arc<()>) -> io::Result<Self> {
        let connection = GuardedConnection::open(file)?;
        connection.raw.execute_batch("BEGIN").map_err(failed)?;
        let position = CommitPosition::read(&connection.raw).map_err(failed)?;
        Ok(SqlView { connection, position, _counted: counted })
    }

    pub(crate) fn export(&self, to: &mut dyn Write) -> io::Result<()> {
        let (raw, CommitPosition { version, engine, .. }) = (&self.connection.raw, self.position);
        write_row(to, &[FORMAT, engine.into(), version.into()].map(ValueRef::Integer))?;
        let schema = Schema::load(raw).map_err(failed)?;
        let objects = format!(
            "SELECT rowid, type, name, tbl_name, rootpage, sql FROM sqlite_master \
             WHERE name NOT GLOB '{RESERVED}*' ORDER BY rootpage, rowid"
        );
        each_row(raw, &objects, to, |row| {
            let table = row[2].as_str().ok().and_then(|name| schema.tables.get(name));
            let has_row_ids = row[1] == "table".into()
                && table.is_some_and(|table| table.key != TableKey::WithoutRowId);
            row.push(ValueRef::Integer(has_row_ids.into()));
        })?;
        tables_of(&schema).try_for_each(|table| {
            let rows = format!("SELECT {} FROM main.{} NOT INDEXED", columns_of(table), table.name);
            each_row(raw, &rows, to, |_| ())
        })
    }
}

/// Reads an export into a new database, and commits it. Returns the version and the engine.
pub(crate) fn import(file: &Path, from: &mut dyn BufRead) -> io::Result<(u32, i32)> {
    use StoredValue::Integer;
    let [Integer(FORMAT), Integer(engine), Integer(version)] = read_row(from)?[..] else {
        return Err(io::Error::other("this is no export of SQLite that this program can read"));
    };
    let raw = &GuardedConnection::open(file)?.raw;
    let mut objects = Vec::new();
    while let Some(row) = next_row(from)? {
        objects.push(row);
    }
    restore_schema(raw, &objects).map_err(failed)?;
    let mut bytes = 0;
    for table in tables_of(&Schema::load(raw).map_err(failed)?) {
        let places =
            vec!["?"; table.stored.len() + usize::from(table.key != TableKey::WithoutRowId)];
        let (name, columns, places) = (&table.name, columns_of(table), places.join(","));
        // The inserts so far have filled `sqlite_sequence`.
        raw.execute(&format!("DELETE FROM main.{name}"), []).map_err(failed)?;
        let insert = format!("INSERT INTO main.{name} ({columns}) VALUES ({places})");
        let mut insert = raw.prepare(&insert).map_err(failed)?;
        while let Some(row) = next_row(from)? {
            insert.execute(params_from_iter(&row)).map_err(failed)?;
            bytes += row.iter().map(|value| size_of_value(value.borrow())).sum::<usize>();
            if bytes > IMPORT_BYTES {
                bytes = 0;
                raw.execute_batch("COMMIT; BEGIN").map_err(failed)?;
            }
        }
    }
    raw.execute_batch("COMMIT").map_err(failed)?;
    Ok((version as u32, engine as i32))
}

/// Leaves a transaction open, without triggers and checks.
fn restore_schema(raw: &Connection, objects: &[Vec<StoredValue>]) -> rusqlite::Result<()> {
    raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
    raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
    raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
    raw.execute_batch(
        "PRAGMA synchronous = NORMAL; PRAGMA cache_size = -65536; \
         PRAGMA ignore_check_constraints = ON; BEGIN",
    )?;
    for object in objects {
        let [_, _, _, _, StoredValue::Integer(root), _, StoredValue::Integer(has_row_ids)] =
            object[..]
        else {
            return Err(rusqlite::Error::InvalidQuery);
        };
        if root != 0 {
            let form = if has_row_ids == 1 { "(x)" } else { "(x PRIMARY KEY) WITHOUT ROWID" };
            raw.execute_batch(&format!("CREATE TABLE {RESERVED}_tree_{root} {form}"))?;
            let created =
                format!("SELECT 1 FROM sqlite_master WHERE name = '{RESERVED}_tree_{root}'");
            raw.query_row(&format!("{created} AND rootpage = {root}"), [], |_| Ok(()))?;
        }
    }
    raw.execute_batch(&format!(
        "PRAGMA writable_schema = ON; DELETE FROM sqlite_master WHERE name GLOB '{RESERVED}_tree_*'"
    ))?;
    let insert = "INSERT INTO sqlite_master (rowid, type, name, tbl_name, rootpage, sql) \
                  VALUES (?, ?, ?, ?, ?, ?)";
    for object in objects {
        raw.execute(insert, params_from_iter(&object[..6]))?;
    }
    raw.execute_batch("COMMIT; PRAGMA writable_schema = RESET; BEGIN")
}

/// `sqlite_sequence` comes last, because inserts change it.
fn tables_of(schema: &Schema) -> impl Iterator<Item = &StoredTable> {
    let others = schema.tables.iter().filter(|(name, _)| *name != "sqlite_sequence");
    others.map(|(_, table)| table).chain(schema.tables.get("sqlite_sequence"))
}

fn columns_of(table: &StoredTable) -> String {
    match table.key {
        TableKey::RowId(alias) => format!("{alias},{}", table.stored.join(",")),
        _ => table.stored.join(","),
    }
}

/// Writes the rows of a statement, and an empty one.
fn each_row(
    raw: &Connection,
    sql: &str,
    to: &mut dyn Write,
    extend: impl Fn(&mut Vec<ValueRef<'_>>),
) -> io::Result<()> {
    let mut statement = raw.prepare(sql).map_err(failed)?;
    let mut rows = statement.query([]).map_err(failed)?;
    while let Some(row) = rows.next().map_err(failed)? {
        let mut values = values_of(row).collect();
        extend(&mut values);
        write_row(to, &values)?;
    }
    write_row(to, &[])
}
