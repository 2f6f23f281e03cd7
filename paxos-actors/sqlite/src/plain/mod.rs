//! Moves a database of another program into a new store, and a store into a plain file.

mod checks;
mod dump;
mod problems;
mod source;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use paxos_actors::internal::PlainFileCounts;
use paxos_core::internal::printable;
use rusqlite::limits::Limit;
use rusqlite::{Connection, ErrorCode, OpenFlags, Result};

use self::problems::FileProblems;
pub(crate) use self::problems::invalid;
use self::source::SourceDatabase;
use crate::connection::{STACK_BYTES, SyncMode};
use crate::errors::failed;
use crate::ffi::LongWork;
use crate::file_labels::FileLabels;
use crate::loader::RowLoader;
use crate::math;
use crate::schema::{Schema, all, inner_tables, quoted};
use crate::tokens::tokens;
use crate::values::values_of;
use crate::writer::Writer;

const MAGIC: &[u8] = b"SQLite format 3\0";

/// A table, an index, a view or a trigger of the source.
struct SourceObject {
    kind: String,
    name: String,
    /// The table of an index or a trigger.
    table: String,
    sql: String,
}

/// Copies a SQLite file or a dump into the new store of `writer`, whose database is `store`. It
/// must have the tables and columns of `expected`.
pub(crate) fn read(
    file: &Path,
    expected: &Schema,
    writer: &mut Writer,
    store: &Path,
) -> io::Result<PlainFileCounts> {
    let _work = LongWork::on(store);
    let mut problems = FileProblems::default();
    let mut start = Vec::new();
    File::open(file)?.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    let folder = tempfile::tempdir_in(store.with_file_name(""))?;
    let counts = stacker::grow(STACK_BYTES, || {
        let mut path = file.to_owned();
        if start != MAGIC {
            path = folder.path().join("dump.sqlite");
            let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE;
            dump::run(file, &open(&path, flags).map_err(failed)?, &mut problems)?;
        }
        let database = SourceDatabase::open(&path, folder.path())?;
        let source = database.connection();
        let objects = objects_of(source).map_err(unreadable)?;
        let created = create_schema(&objects, writer, &mut problems)?;
        checks::check_use(source, &created, writer, &mut problems)?;
        checks::check_rows(source, &objects, &mut problems);
        checks::check_version(source, expected, &mut problems);
        problems.into_result()?;
        copy_rows(source, store)?;
        count(source, &objects).map_err(failed)
    })?;
    writer.load_schema()?;
    Ok(counts)
}

/// Turns the closed database of a store into a plain file with another name.
pub(crate) fn write(store: &Path, file: &Path) -> io::Result<()> {
    let connection = open(store, OpenFlags::SQLITE_OPEN_READ_WRITE).map_err(failed)?;
    let plain = "DROP TABLE paxos_store; DROP TABLE paxos_store_mark; PRAGMA journal_mode = DELETE";
    connection.execute_batch(plain).map_err(failed)?;
    connection.close().map_err(|(_, error)| failed(error))?;
    fs::rename(store, file)
}

fn unreadable(error: rusqlite::Error) -> io::Error {
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
            invalid(format_args!("the file is damaged or incomplete: {}", printable(error)))
        }
        _ => failed(error),
    }
}

/// A connection without the rules of the store. It can reach no other file.
fn open(file: &Path, flags: OpenFlags) -> Result<Connection> {
    let connection = Connection::open_with_flags(file, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    math::install(&connection)?;
    connection.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA cache_size = -65536")?;
    Ok(connection)
}

/// In the order of their creation, without those that SQLite creates by itself.
fn objects_of(source: &Connection) -> Result<Vec<SourceObject>> {
    let select = r"SELECT type, name, tbl_name, sql FROM sqlite_master
                   WHERE name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY rowid";
    let mut objects = all(source, select, |row| {
        let (kind, name, table, sql) = row.try_into()?;
        Ok(SourceObject { kind, name, table, sql })
    })?;
    // A virtual table that cannot be created is reported later.
    let inner: Vec<_> = objects
        .iter()
        .filter(|object| object.is_virtual_table())
        .flat_map(|object| inner_tables(&object.name, &object.sql).unwrap_or_default())
        .collect();
    let is_inner = |name: &str| inner.iter().any(|inner| inner.eq_ignore_ascii_case(name));
    objects.retain(|object| object.kind != "table" || !is_inner(&object.name));
    Ok(objects)
}

/// Returns the objects that the rules of the store allow.
fn create_schema<'a>(
    objects: &'a [SourceObject],
    writer: &mut Writer,
    problems: &mut FileProblems,
) -> io::Result<Vec<&'a SourceObject>> {
    let mut create = |objects: &[SourceObject]| {
        writer.run_offline(None, |database| {
            for object in objects {
                database.execute(&object.sql, &[])?;
            }
            Ok(())
        })
    };
    // Each call reads the whole schema again, so one for all objects is much faster.
    if create(objects)?.is_ok() {
        return Ok(objects.iter().collect());
    }
    let mut created: Vec<&SourceObject> = Vec::new();
    for object in objects {
        let has_table = matches!(object.kind.as_str(), "table" | "view")
            || created.iter().any(|other| other.name.eq_ignore_ascii_case(&object.table));
        match create(std::slice::from_ref(object))? {
            Ok(()) => created.push(object),
            Err(reason) if has_table || problems.is_empty() => problems.add(object, reason),
            Err(_) => {}
        }
    }
    Ok(created)
}

fn copy_rows(source: &Connection, store: &Path) -> io::Result<()> {
    let loader = RowLoader::open(store, SyncMode::Durable)?;
    FileLabels::read(source).map_err(unreadable)?.write(loader.connection()).map_err(failed)?;
    loader.load(|table, insert| {
        let mut select = source.prepare(&table.select_all()).map_err(failed)?;
        let mut rows = select.query([]).map_err(failed)?;
        while let Some(row) = rows.next().map_err(failed)? {
            insert(&Vec::from_iter(values_of(row)))?;
        }
        Ok(())
    })
}

fn count(source: &Connection, objects: &[SourceObject]) -> Result<PlainFileCounts> {
    let mut counts = PlainFileCounts::default();
    for table in objects.iter().filter(|object| object.kind == "table") {
        let select = format!("SELECT count(*) FROM main.{}", quoted(&table.name));
        let rows: i64 = source.query_row(&select, [], |row| row.get(0))?;
        counts.tables += 1;
        counts.rows += rows.unsigned_abs();
    }
    Ok(counts)
}

impl SourceObject {
    fn is_virtual_table(&self) -> bool {
        tokens(&self.sql).nth(1).is_some_and(|token| token.is("VIRTUAL"))
    }
}

impl std::fmt::Display for SourceObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}
