//! `restore` reads a SQLite database in any condition, and leaves it as it has found it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::SystemTime;

use paxos_app::internal::free_addresses;
use paxos_sqlite::rusqlite::Connection;
use paxos_tests::processes::binary::app;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::{CommandOutput, until};
use rustix::fs::{Mode, OFlags, open};
use serde_json::Value;
use tempfile::{TempDir, tempdir};

/// It has characters with a meaning in the URIs of SQLite.
const NAME: &str = "shop?a=%20#.db";

const ORDERS: &str = "CREATE TABLE orders (item); INSERT INTO orders VALUES (1), (2), (3);";

/// A database with three rows and an open connection.
struct Shop {
    connection: Connection,
    folder: TempDir,
}

impl Shop {
    fn open(journal_mode: &str) -> Shop {
        paxos_sqlite::initialize().unwrap();
        let folder = tempdir().unwrap();
        let connection = Connection::open(folder.path().join(NAME)).unwrap();
        let settings = format!("PRAGMA synchronous = OFF; PRAGMA journal_mode = {journal_mode}");
        connection.execute_batch(&format!("{settings}; {ORDERS}")).unwrap();
        Shop { connection, folder }
    }

    /// Writes pages of a transaction that is never committed.
    fn spill(&self) {
        let rows = "INSERT INTO orders SELECT zeroblob(9000) FROM orders;".repeat(5);
        self.connection.execute_batch(&format!("PRAGMA cache_size = 2; BEGIN; {rows}")).unwrap();
    }

    /// The files with these suffixes, as a kill of the program leaves them.
    fn killed(&self, suffixes: &[&str]) -> TempDir {
        let copy = tempdir().unwrap();
        for name in suffixes.iter().map(|suffix| format!("{NAME}{suffix}")) {
            fs::copy(self.folder.path().join(&name), copy.path().join(&name)).unwrap();
        }
        copy
    }

    fn close(self) -> TempDir {
        self.connection.close().unwrap();
        self.folder
    }
}

/// Runs `restore` with an argument for bash, in which `$1` is `source`.
fn restore(argument: &str, source: &Path) -> CommandOutput {
    let new = tempdir().unwrap();
    let mut bash = Command::new("bash");
    bash.arg("-c").arg(format!(r#"exec "$0" restore {argument} --dir "$2" --nodes "$3" -o json"#));
    bash.args([&app("sql"), source, new.path()]).args(free_addresses(1).unwrap());
    run_command(bash)
}

#[track_caller]
fn assert_has_orders(output: &CommandOutput) {
    let report: Value = serde_json::from_str(output.assert_ok()).unwrap();
    assert_eq!((&report["tables"], &report["rows"]), (&1.into(), &3.into()), "{output:?}");
    assert!(output.stderr.contains("1 table with 3 rows"), "{output:?}");
}

/// When a file was last created or removed, and the content of each one.
fn contents(folder: &Path) -> (SystemTime, BTreeMap<OsString, Vec<u8>>) {
    let file = |path: PathBuf| (path.file_name().unwrap().to_owned(), fs::read(&path).unwrap());
    let files = folder.read_dir().unwrap().map(|entry| file(entry.unwrap().path())).collect();
    (folder.metadata().unwrap().modified().unwrap(), files)
}

#[test]
fn the_committed_rows_are_restored_and_no_file_changes() {
    let [with_wal, with_journal] = ["WAL", "DELETE"].map(Shop::open);
    with_wal.spill();
    with_journal.spill();
    let checkpointed = Shop::open("WAL");
    checkpointed.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
    checkpointed.spill();
    let only_header = checkpointed.killed(&["", "-wal", "-shm"]);
    let wal = only_header.path().join(format!("{NAME}-wal"));
    fs::write(&wal, &fs::read(&wal).unwrap()[..32]).unwrap();
    let sources = [
        ("closed", Shop::open("WAL").close()),
        ("killed in WAL mode", with_wal.killed(&["", "-wal", "-shm"])),
        ("killed after the header of -wal", only_header),
        ("copied without -shm", with_wal.killed(&["", "-wal"])),
        ("killed with a journal", with_journal.killed(&["", "-journal"])),
    ];
    let links = tempdir().unwrap();
    for (condition, folder) in sources {
        let before = contents(folder.path());
        let link = links.path().join(condition);
        symlink(folder.path().join(NAME), &link).unwrap();
        let output = restore(r#""$1""#, &link);
        assert!(contents(folder.path()) == before, "{condition}: the source has changed");
        assert_has_orders(&output);
    }
}

#[test]
fn a_running_program_keeps_its_open_transaction() {
    for journal_mode in ["WAL", "DELETE"] {
        let shop = Shop::open(journal_mode);
        shop.connection.execute_batch("BEGIN; INSERT INTO orders VALUES (4)").unwrap();
        assert_has_orders(&restore(r#""$1""#, &shop.folder.path().join(NAME)));
        shop.connection.execute_batch("COMMIT").unwrap();
        assert_eq!(contents(shop.close().path()).1.len(), 1);
    }
}

/// `restore` copies the journal after the database. A named pipe in its place pauses the copy.
#[test]
fn a_write_during_the_copy_is_noticed() {
    let shop = Shop::open("WAL");
    shop.connection.execute_batch("DELETE FROM orders WHERE item = 3").unwrap();
    let folder = shop.close();
    let database = folder.path().join(NAME);
    let journal = folder.path().join(format!("{NAME}-journal"));
    let mut mkfifo = Command::new("mkfifo");
    mkfifo.arg(&journal);
    run_command(mkfifo).assert_ok();
    thread::scope(|scope| {
        let restored = scope.spawn(|| restore(r#""$1""#, &database));
        // Without a reader, this fails at once.
        let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let pause =
            until("restore reads the journal", || open(&journal, flags, Mode::empty()).ok());
        fs::remove_file(&journal).unwrap();
        let write = "INSERT INTO orders VALUES (3); PRAGMA wal_checkpoint(TRUNCATE)";
        Connection::open(&database).unwrap().execute_batch(write).unwrap();
        drop(pause);
        assert_has_orders(&restored.join().unwrap());
    });
}

#[test]
fn a_pipe_is_read_like_a_file() {
    let folder = Shop::open("DELETE").close();
    let piped = r#"<(cat "$1")"#;
    assert_has_orders(&restore(piped, &folder.path().join(NAME)));

    let dump = folder.path().join("dump.sql");
    fs::write(&dump, format!("BEGIN TRANSACTION; {ORDERS} COMMIT;")).unwrap();
    assert_has_orders(&restore(piped, &dump));
    let archive = r#"<(tar -cf - -C "$1" dump.sql)"#;
    restore(archive, folder.path()).assert_error(74, &["/dev/fd/", "has no files of a backup"]);

    // The dump of a file that does not exist.
    fs::write(&dump, "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCOMMIT;\n").unwrap();
    restore(r#"- <"$1""#, &dump).assert_error(64, &["stdin has no table"]);

    let database = folder.path().join("wal.db");
    paxos_sqlite::initialize().unwrap();
    let writer = paxos_sqlite::rusqlite::Connection::open(&database).unwrap();
    writer.execute_batch("CREATE TABLE t (n); PRAGMA journal_mode = WAL").unwrap();
    writer.execute_batch("INSERT INTO t VALUES (1)").unwrap();
    restore(r#"- <"$1""#, &database).assert_error(64, &["WAL mode"]);
}
