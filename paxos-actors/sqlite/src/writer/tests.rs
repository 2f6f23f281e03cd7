//! The writer on a machine that lacks space or memory, and with calls that ignore errors.

use std::cell::Cell;

use tempfile::TempDir;

use super::*;
use crate::ffi::{FULL_AT, LEAST_LEFT, NO_MEMORY_FROM};

const CACHE_BYTES: u64 = 64 << 10;

/// 4 MB, which exceed the caches of tables and of sorts.
const FILL: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 1000)
                    INSERT INTO t SELECT randomblob(4000) FROM n";

fn open(folder: &TempDir) -> Writer {
    Writer::open(&folder.path().join("data.sqlite"), CACHE_BYTES, SyncMode::Durable).unwrap().0
}

fn with_table() -> (TempDir, Writer) {
    let folder = tempfile::tempdir().unwrap();
    let mut writer = open(&folder);
    migrate(&mut writer, |transaction| transaction.execute("CREATE TABLE t (x)", &[]));
    assert!(writer.commit(b"").unwrap());
    (folder, writer)
}

fn migrate(
    writer: &mut Writer,
    call: impl Fn(&SqlTransaction<'_>) -> rusqlite::Result<u64> + Send + 'static,
) {
    let mut events = Vec::new();
    let mut context = Context::new(Slot(1), Time(1), SessionId(1), "", &mut events);
    writer
        .run(&mut context, CallSize::Migration, move |transaction, _| Ok(call(transaction)?))
        .unwrap()
        .unwrap();
}

/// It needs a temporary file.
fn distinct_rows(reader: &SqlReader<'_>) -> Result<u32, ServiceRefusal> {
    Ok(reader.query_row("SELECT count(DISTINCT x) FROM t", &[], |row| row.get(0))?)
}

#[test]
fn an_insert_whose_result_is_not_read_leaves_no_random_row_id() {
    let (_folder, mut writer) = with_table();
    migrate(&mut writer, |transaction| {
        let setup = "CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT);
                     CREATE TABLE b (id INTEGER PRIMARY KEY AUTOINCREMENT);
                     INSERT INTO sqlite_sequence (rowid) VALUES (9223372036854775806);
                     INSERT INTO a VALUES (NULL)";
        transaction.execute(setup, &[])?;
        let insert = "INSERT INTO b VALUES (NULL) RETURNING id";
        transaction.query_row(insert, &[], |row| row.get::<_, String>(0)).unwrap_err();
        let select = "SELECT rowid FROM sqlite_sequence WHERE name = 'b'";
        assert_eq!(transaction.query_row(select, &[], |row| row.get::<_, i64>(0))?, 1);
        Ok(0)
    });
}

#[test]
fn a_migration_that_fills_the_disk_stays_in_memory_until_there_is_room() {
    let (folder, mut writer) = with_table();
    FULL_AT.set(1 << 20);
    migrate(&mut writer, |transaction| transaction.execute(FILL, &[]));
    assert!(!writer.commit(b"").unwrap());
    assert_eq!(writer.read(CallGuard::default(), distinct_rows).unwrap().unwrap(), 1000);
    FULL_AT.set(i64::MAX);
    assert!(writer.commit(b"").unwrap());
    drop(writer);
    assert_eq!(
        open(&folder).read_for_hook(CallGuard::default, distinct_rows).unwrap().unwrap(),
        1000
    );
}

#[test]
fn the_migration_of_a_large_database_waits_for_room() {
    let (_folder, mut writer) = with_table();
    migrate(&mut writer, |transaction| transaction.execute(FILL, &[]));
    assert!(writer.commit(b"").unwrap());
    let is_first = Cell::new(true);
    migrate(&mut writer, move |transaction| {
        FULL_AT.set(if is_first.take() { 1 << 20 } else { i64::MAX });
        transaction.execute("INSERT INTO t SELECT hex(x) FROM t", &[])
    });
    assert!(FULL_AT.get() == i64::MAX && !writer.is_in_memory);
    assert!(writer.commit(b"").unwrap());
    assert_eq!(writer.read_for_hook(CallGuard::default, distinct_rows).unwrap().unwrap(), 2000);
}

#[test]
fn a_hook_reads_the_same_on_a_full_disk() {
    let (_folder, mut writer) = with_table();
    migrate(&mut writer, |transaction| transaction.execute(FILL, &[]));
    assert!(writer.commit(b"").unwrap());
    migrate(&mut writer, |transaction| {
        transaction.execute("INSERT INTO t VALUES ('uncommitted')", &[])
    });
    FULL_AT.set(1 << 20);
    let error = writer.read(CallGuard::default(), distinct_rows).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert_eq!(writer.read_for_hook(CallGuard::default, distinct_rows).unwrap().unwrap(), 1001);
    FULL_AT.set(i64::MAX);
    assert!(writer.wants_commit() && writer.commit(b"").unwrap() && !writer.is_in_memory);
}

#[test]
fn a_real_lack_of_memory_is_a_fault_in_the_compiler_and_in_a_run() {
    let literal = format!("SELECT '{}'", "x".repeat(500_000));
    for sql in [literal, "SELECT hex(zeroblob(500000))".to_owned()] {
        let (_folder, mut writer) = with_table();
        let budget = Some(StepBudget::deciding(500_000, usize::MAX));
        let mut run = || writer.run_offline(budget, |database| Ok(database.execute(&sql, &[])?));
        assert_eq!(run().unwrap(), Ok(0));
        NO_MEMORY_FROM.set(400_000);
        assert_eq!(run().unwrap_err().kind(), ErrorKind::OutOfMemory);
        NO_MEMORY_FROM.set(i32::MAX);
    }
}

#[test]
fn the_size_of_a_statement_does_not_depend_on_the_history_of_the_connection() {
    let search = "SELECT * FROM words('a'), boxes, json_each('[]'), pragma_table_info('t'), ones";
    let least_left = |writer: &mut Writer| {
        writer.connection.empty_caches().unwrap();
        let limit = CallLimit::Steps(StepBudget::deciding(1_000_000, 0));
        let guard = CallGuard { limit, ..CallGuard::default() };
        let count = format!("SELECT count(*) FROM ({search})");
        LEAST_LEFT.set(i64::MAX);
        let rows =
            writer.read(guard, |reader| Ok(reader.query_row(&count, &[], |row| row.get(0))?));
        assert_eq!(rows.unwrap().ok(), Some(0));
        LEAST_LEFT.get()
    };
    let (folder, mut writer) = with_table();
    let schema = "CREATE VIRTUAL TABLE words USING fts5(text); CREATE VIEW ones AS SELECT 1;
                  CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)";
    migrate(&mut writer, |transaction| transaction.execute(schema, &[]));
    assert!(writer.commit(b"").unwrap());
    let first = least_left(&mut writer);
    assert!(first < crate::ffi::TREE_BYTES_MAX);
    assert_eq!(least_left(&mut writer), first);
    drop(writer);
    assert_eq!(least_left(&mut open(&folder)), first);
}
