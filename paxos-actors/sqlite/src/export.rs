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

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Row, params_from_iter};
use serde_json::{Map, Value};

use crate::authorizer::RESERVED;
use crate::connection::{GuardedConnection, SyncMode};
use crate::errors::failed;
use crate::file_labels::FileLabels;
use crate::loader::{RowLoader, WRITE_OBJECT};
use crate::position::CommitPosition;
use crate::rows::{next_row, read_row, write_row};
use crate::schema::{Schema, TableKey, all};
use crate::values::{StoredValue, values_of};

const FORMAT: i64 = 1;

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
        let raw = &self.connection.raw;
        let CommitPosition { version, engine, .. } = self.position;
        let mut header = vec![FORMAT, engine.into(), version.into()];
        // Release 0.5.0 can neither set labels nor read them, so an export of its data has none.
        let labels = FileLabels::read(raw).map_err(failed)?;
        if labels != FileLabels::default() {
            header.extend(labels.0);
        }
        write_row(to, &Vec::from_iter(header.into_iter().map(ValueRef::Integer)))?;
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
        for (_, table) in schema.exported_tables() {
            each_row(raw, &table.select_all(), to, |_| ())?;
        }
        Ok(())
    }

    /// Each table with its rows, for a person. It omits the inner tables of SQLite.
    pub(crate) fn to_json(&self) -> rusqlite::Result<Value> {
        let raw = &self.connection.raw;
        let schema = Schema::load(raw)?;
        let mut tables = Map::new();
        for (name, table) in &schema.tables {
            // A full-text table has its rows in the inner table with this ending.
            if !schema.is_inner(name) || name.ends_with("_content") {
                let rows = all(raw, &table.select_all(), |row| Ok(readable_row(row)))?;
                tables.insert(name.clone(), rows.into());
            }
        }
        Ok(tables.into())
    }
}

/// Reads an export into a new database, and commits it. Returns the version and the engine.
pub(crate) fn import(
    file: &Path,
    syncs: SyncMode,
    from: &mut dyn BufRead,
) -> io::Result<(u32, i32)> {
    use StoredValue::Integer;
    let unknown = || io::Error::other("this is no export of SQLite that this program can read");
    let header = read_row(from)?;
    let [Integer(FORMAT), Integer(engine), Integer(version), ref labels @ ..] = header[..] else {
        return Err(unknown());
    };
    let labels = match *labels {
        [] => FileLabels::default(),
        [Integer(first), Integer(second)] => FileLabels([first, second]),
        _ => return Err(unknown()),
    };
    let loader = RowLoader::open(file, syncs)?;
    labels.write(loader.connection()).map_err(failed)?;
    let mut objects = Vec::new();
    while let Some(row) = next_row(from)? {
        objects.push(row);
    }
    restore_schema(loader.connection(), &objects).map_err(failed)?;
    loader.load(|_, insert| {
        while let Some(row) = next_row(from)? {
            insert(&StoredValue::borrow_all(&row))?;
        }
        Ok(())
    })?;
    Ok((version as u32, engine as i32))
}

fn restore_schema(raw: &Connection, objects: &[Vec<StoredValue>]) -> rusqlite::Result<()> {
    raw.execute_batch("BEGIN")?;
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
    for object in objects {
        raw.execute(WRITE_OBJECT, params_from_iter(&object[..6]))?;
    }
    raw.execute_batch("COMMIT; PRAGMA writable_schema = RESET")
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

fn readable_row(row: &Row<'_>) -> Value {
    let values = values_of(row).map(|value| match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(bytes) => String::from_utf8_lossy(bytes).into(),
        ValueRef::Blob(bytes) => bytes.escape_ascii().to_string().into(),
    });
    row.as_ref().column_names().zip(values).collect()
}
