//! A SQLite file or a dump moves into a store, and a store moves out.

use std::fs;
use std::path::{Path, PathBuf};

use paxos_actors::DiskStateMachine;
use paxos_actors::internal::{Directory, Snapshots};
use paxos_sqlite::SqlStore;
use paxos_sqlite::rusqlite::Connection;
use paxos_tests::processes::Cluster;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::{run_app, run_command};
use paxos_tests::processes::process::app_command;
use sql::SqlValue;

use crate::bare_store::{BareSql, BareStore, shown};
use crate::sql_services::Notes;

const LIBRARY: &str = "
    CREATE TABLE books (id INTEGER PRIMARY KEY AUTOINCREMENT, shelf REFERENCES shelves,
        title UNIQUE);
    CREATE TABLE shelves (name TEXT COLLATE NOCASE PRIMARY KEY, size AS (length(name)) STORED)
        WITHOUT ROWID;
    CREATE TABLE log (what REAL); CREATE INDEX late ON log (what + 1) WHERE what > 1;
    CREATE VIRTUAL TABLE words USING fts5(title, content = '');
    CREATE VIRTUAL TABLE boxes USING rtree(id, low, high); INSERT INTO boxes VALUES (1, 2, 3);
    CREATE VIEW titles AS SELECT title FROM books;
    CREATE TRIGGER added AFTER INSERT ON books BEGIN
        INSERT INTO words (rowid, title) VALUES (new.id, new.title);
        INSERT INTO log VALUES (new.id);
    END;
    INSERT INTO shelves VALUES ('top');
    INSERT INTO books (shelf, title) VALUES ('top', 'red fox'), ('TOP', x'00ff'), (NULL, 'gone');
    DELETE FROM books WHERE id = 3; DELETE FROM log WHERE what = 1; ANALYZE;
    PRAGMA user_version = 7; PRAGMA application_id = -9";

const CONTENTS: [&str; 8] = [
    "SELECT name, sql FROM sqlite_master WHERE name NOT LIKE 'sqlite_stat%' ORDER BY name",
    "SELECT * FROM books, shelves, sqlite_sequence",
    "SELECT rowid, * FROM log",
    "SELECT rowid FROM words('red')",
    "SELECT * FROM boxes WHERE low < 5",
    "PRAGMA integrity_check",
    "PRAGMA user_version",
    "PRAGMA application_id",
];

fn open(file: &Path) -> Connection {
    paxos_sqlite::initialize().unwrap();
    Connection::open(file).unwrap()
}

fn file_with(folder: &Path, sql: &str) -> PathBuf {
    let file = folder.join("source.db");
    open(&file).execute_batch(&format!("PRAGMA foreign_keys = OFF; BEGIN; {sql}; COMMIT")).unwrap();
    file
}

fn contents(file: &Path) -> [String; 8] {
    let plain = open(file);
    CONTENTS.map(|sql| {
        let mut select = plain.prepare(sql).unwrap();
        shown(&Vec::from_iter(select.query_map([], SqlValue::all_of).unwrap().map(Result::unwrap)))
    })
}

fn of_dump(text: impl AsRef<[u8]>) -> Result<BareSql, String> {
    let mut store = BareSql::empty();
    let file = store.folder.path().join("dump.sql");
    fs::write(&file, text).unwrap();
    store.store().read_plain_file(&file, None).map_err(|error| error.to_string())?;
    Ok(store.imported())
}

#[test]
fn a_file_moves_in_and_out_with_each_acknowledged_command() {
    let home = tempfile::tempdir().unwrap();
    let source = file_with(home.path(), LIBRARY);
    let cluster = Cluster::started_with_http("sql", &["restore", path_text(&source)]);
    let insert = "INSERT INTO books (title) VALUES (:title)";
    cluster.run(&["exec", insert, "--param", r#"title="red=hen""#, "--timeout", "60s"]).assert_ok();
    open(&source).execute(insert, ["red=hen"]).unwrap();

    let [live, backup, stored] =
        ["live.db", "backup", "stored.db"].map(|name| home.path().join(name));
    cluster.run_as_admin(&["export", path_text(&live)]).assert_ok();
    assert_eq!(contents(&live), contents(&source));
    cluster.run_as_admin(&["export", path_text(&live)]).assert_error(64, &["exists already"]);
    cluster.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    let id = cluster.client_config().cluster;
    drop(cluster);
    run_app("sql", ["export", path_text(&stored), "--from", path_text(&backup)]).assert_ok();
    assert_eq!(contents(&stored), contents(&source));
    assert_eq!(home.path().read_dir().unwrap().count(), 5, "four entries and .gitignore");

    // An export that lacks its end, with a correct checksum.
    let verify = ["backup", "--verify", path_text(&backup)];
    assert!(!run_app("sql", verify).assert_ok().contains("warning"));
    let file = backup.join("state.snap");
    let (end, state) = Snapshots::state_of(id, fs::read(&file).unwrap()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut snapshots = Snapshots::open(Box::new(Directory::new(folder.path())), id, 1).unwrap();
    snapshots.save(end, &state[..state.len() - 1]).unwrap();
    fs::copy(folder.path().join(format!("snapshot-{:020}.snap", end.0)), file).unwrap();
    run_app("sql", verify).assert_error(74, &["cannot be imported"]);
    let new = home.path().join("new");
    let address = paxos_app::internal::free_addresses(1).unwrap().remove(0);
    run_app("sql", ["restore", path_text(&backup), "--nodes", &address, "--dir", path_text(&new)])
        .assert_error(74, &["cannot be imported"]);
    assert!(!new.exists());
    let mut without_room = app_command("sql", verify);
    without_room.env("TMPDIR", new);
    assert!(run_command(without_room).assert_ok().contains("warning: the import of the database"));
}

#[test]
fn all_problems_of_a_file_are_listed_at_once() {
    let home = tempfile::tempdir().unwrap();
    let source = file_with(
        home.path(),
        r#"CREATE VIRTUAL TABLE old USING fts4(x);
        CREATE TABLE parents (id INTEGER PRIMARY KEY); CREATE TABLE children (x REFERENCES parents);
        INSERT INTO children VALUES (1), (2); INSERT INTO parents VALUES (9223372036854775807);
        CREATE TABLE visits (at DEFAULT (datetime('now', 'localtime')), zone DEFAULT 'UTC');
        CREATE INDEX quoted ON visits (json_quote(at));
        CREATE TRIGGER own AFTER DELETE ON visits BEGIN SELECT uuid(); END;
        CREATE VIEW loose AS SELECT "text"; CREATE VIEW counted AS SELECT changes();
        CREATE TABLE changes (x); CREATE VIEW broken AS SELECT * FROM missing"#,
    );
    let new = home.path().join("new");
    let line = ["restore", path_text(&source), "--nodes", "127.0.0.1:1", "--dir", path_text(&new)];
    let problems = [
        "table old: no such module: fts4",
        "table children: rows without their parent in parents: 2",
        "table parents: the row id",
        "table visits: 'localtime'",
        "index quoted: json_quote()",
        "no such function: uuid",
        "no such column: \"text\"",
        "view counted: changes()",
    ];
    let output = run_app("sql", line);
    output.assert_error(64, &problems);
    assert_eq!(output.stderr.matches("\n  ").count(), problems.len(), "{}", output.stderr);
    assert!(!new.exists());
}

#[test]
fn a_dump_moves_in_whole_or_not_at_all() {
    // Its texts cross the reads of the dump.
    let row = format!("INSERT INTO c VALUES(1,'{}');\r\n", "é;\n".repeat(100_000));
    let start = "\u{feff}PRAGMA foreign_keys=OFF;\r\nBEGIN TRANSACTION;\r\n";
    let tables = "CREATE TABLE c (p REFERENCES p, x); CREATE TABLE p (id INTEGER PRIMARY KEY);";
    let end = "INSERT INTO p VALUES(1); DELETE FROM sqlite_sequence; ANALYZE sqlite_schema;
               INSERT INTO sqlite_stat1 VALUES('p',NULL,'1');\nCOMMIT;\n";
    let mut store = of_dump(format!("{start}{tables}{}{end}", row.repeat(3))).unwrap();
    assert_eq!(store.ok("SELECT sum(length(x)) FROM c, p"), "900000");

    let other = store.folder.path().join("other");
    for (text, reason) in [
        (format!("{start}{tables}"), "has no COMMIT"),
        (format!("{start}{tables}\nROLLBACK; -- due to errors"), "line 4: sqlite3 ends"),
        (format!("{start}CREATE TABLE t (x COLLATE own);COMMIT;"), "line 3: no such collation"),
        (format!("{tables}ATTACH '{}' AS o", other.display()), "attached"),
        (format!("{tables}\nDELETE FROM c \0 WHERE 0;"), "line 2 has other bytes"),
        ("PRAGMA foreign_keys=OFF;".to_owned(), "a complete dump"),
        ("name,age\nAda,36\n".to_owned(), "neither a backup"),
    ] {
        let error = of_dump(text).err().unwrap();
        assert!(error.contains(reason), "{error}");
    }
    assert!(!other.exists());
}

#[test]
fn the_file_of_a_service_names_its_version_and_gets_the_later_migrations() {
    let home = tempfile::tempdir().unwrap();
    let source = file_with(home.path(), "CREATE TABLE notes AS SELECT 'a' AS text, NULL AS until");
    let mut store = BareStore::<SqlStore<Notes<2>>>::empty();
    for version in [None, Some(0), Some(3)] {
        let error = store.store().read_plain_file(&source, version).unwrap_err();
        assert!(error.to_string().contains("--schema-version, from 1 to 2"), "{error}");
    }
    let error = BareStore::<SqlStore<Notes<2>>>::empty().store().read_plain_file(&source, Some(2));
    assert!(error.unwrap_err().to_string().contains("that version has \"loud\""));
    store.store().read_plain_file(&source, Some(1)).unwrap();
    assert_eq!(store.imported().query("loud".into()).unwrap(), ["A"]);
}

#[test]
fn a_table_with_the_name_of_an_inner_one_is_not_left_out() {
    let clash =
        "CREATE TABLE notes_content (x); CREATE VIRTUAL TABLE notes USING fts5(x, content='')";
    assert!(of_dump(clash).err().unwrap().contains("table notes_content: a virtual table"));
    let mut store = of_dump(
        "CREATE VIRTUAL TABLE post USING fts5(post_content); INSERT INTO post VALUES ('red');
         CREATE VIEW v AS WITH a AS (SELECT 1), changes(y) AS (SELECT 2) SELECT y FROM changes;",
    )
    .unwrap();
    assert_eq!(store.ok("SELECT * FROM post('red'), v"), "red 2");
}

#[test]
fn a_file_without_its_end_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let bytes = fs::read(file_with(home.path(), "CREATE TABLE t AS SELECT 1000351")).unwrap();
    for length in [16, 4096, bytes.len() - 1] {
        let error = of_dump(&bytes[..length]).err().unwrap();
        assert!(error.contains("incomplete"), "{error}");
    }
}
