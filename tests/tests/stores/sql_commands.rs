//! Commands on SQLite are atomic, and have the same effect on every node.

use paxos_actors::DiskStateMachine;
use paxos_core::Random;
use paxos_sqlite::{PAGE_BYTES, SqlStore};
use sql::{SqlCommand, SqlQuery, SqlText, SqlValue};

use crate::bare_store::{BareSql, query, shown};

#[test]
fn a_rollback_of_the_whole_transaction_keeps_earlier_commands() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x UNIQUE, y DEFAULT (random()));
              CREATE TRIGGER no AFTER INSERT ON t WHEN new.x < 0 BEGIN
                  SELECT RAISE(ROLLBACK, 'negative'); END");
    (0..10).for_each(|x| drop(store.ok(&format!("INSERT INTO t (x) VALUES ({x})"))));
    let rows = store.ok("SELECT * FROM t");
    store.refuses(
        "INSERT INTO t (x) VALUES (20); INSERT OR ROLLBACK INTO t (x) VALUES (1)",
        "UNIQUE",
    );
    assert_eq!(shown(&store.query(query("SELECT * FROM t")).unwrap().rows), rows);
    store.refuses("INSERT INTO t (x) VALUES (21), (-1)", "negative");
    store.refuses("INSERT OR FAIL INTO t (x) VALUES (22), (1)", "UNIQUE");
    store.refuses("DROP TABLE t; SELECT nothing", "syntax error");
    store.restart();
    assert_eq!(store.ok("SELECT * FROM t"), rows);
}

#[test]
fn a_deferred_key_is_checked_at_the_end_of_its_command() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE p (id INTEGER PRIMARY KEY);
              CREATE TABLE c (p REFERENCES p DEFERRABLE INITIALLY DEFERRED)");
    store.refuses("INSERT INTO c VALUES (1)", "FOREIGN KEY constraint failed");
    store.ok("INSERT INTO c VALUES (2); INSERT INTO p VALUES (2)");
    store.refuses("DROP TABLE p", "FOREIGN KEY constraint failed");
    store.restart();
    assert_eq!(store.ok("SELECT * FROM c, p"), "2 2");
}

#[test]
fn a_rebuilt_table_keeps_the_rows_that_refer_to_it() {
    for action in ["ON DELETE CASCADE", "ON DELETE SET NULL", "DEFERRABLE INITIALLY DEFERRED"] {
        let mut store = BareSql::new();
        store.ok(&format!(
            "CREATE TABLE p (id); CREATE UNIQUE INDEX u ON p (id); INSERT INTO p VALUES (1);
             CREATE TABLE c (p REFERENCES P (id) {action}); INSERT INTO c VALUES (1), (1)"
        ));
        store.refuses("DROP TABLE p", "rows refer to a dropped table");
        store.refuses("DROP INDEX u; DROP TABLE p; CREATE TABLE p (id UNIQUE)", "FOREIGN KEY");
        store.ok("CREATE TABLE new (id PRIMARY KEY); INSERT INTO new SELECT * FROM p;
                  DROP TABLE p; ALTER TABLE new RENAME TO p");
        store.refuses("INSERT INTO c VALUES (2)", "FOREIGN KEY constraint failed");
        store.restart();
        assert_eq!(store.ok("SELECT * FROM c"), "1, 1");
        store.ok("DELETE FROM c; DROP TABLE p");
    }
}

#[test]
fn the_vocabulary_of_a_full_text_table_can_be_read() {
    let mut store = BareSql::new();
    store.ok("CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES ('red hen')");
    store.ok("CREATE VIRTUAL TABLE v USING fts5vocab(f, row)");
    assert_eq!(store.imported().ok("SELECT term FROM v"), "hen, red");
}

#[test]
fn replaced_text_functions_give_the_results_of_the_originals() {
    let mut store = BareSql::new();
    let select = r"SELECT instr('héllo', 'l'), instr(x'0102', x'02'), replace(12, 2, NULL),
                   trim('xax', 'x'),
                   hex(rtrim(CAST(x'ff61' AS TEXT), 'a')), 'a%' LIKE 'A\%' ESCAPE '\',
                       'ab' GLOB 'A*'";
    assert_eq!(store.ok(select), "3 2 NULL a FF 1 0");
    let long = "SELECT length(randomblob(1000000)), length(replace(hex(zeroblob(999)), 0, 12345))";
    assert_eq!(store.ok(long), "1000000 9990");
    store.refuses("SELECT 'a' LIKE 'a' ESCAPE 'long'", "single character");
    store.ok("CREATE TABLE t (x); CREATE INDEX i ON t (instr(x, '@')) WHERE x LIKE 'a%';
        INSERT INTO t VALUES ('a@')");
    assert_eq!(store.imported().ok("DELETE FROM t RETURNING x"), "a@");
}

#[test]
fn dates_and_random_numbers_come_from_the_log() {
    let run = || {
        let mut store = BareSql::new();
        store.ok(
            "CREATE TABLE t (at DEFAULT CURRENT_TIMESTAMP, id DEFAULT (hex(randomblob(9))), n);
                  CREATE INDEX by_day ON t (date(at))",
        );
        let insert = "INSERT INTO t (n) VALUES (random()), (random()) RETURNING *";
        let rows = [store.ok(insert), store.ok(insert)];
        assert_eq!(store.ok("SELECT count(DISTINCT id), count(DISTINCT n) FROM t"), "4 4");
        assert_eq!(
            store.ok("SELECT unixepoch('subsec'), date('n' || 'ow')"),
            "1893553445.678 2030-01-02"
        );
        store.refuses("CREATE INDEX wrong ON t (date('now'), n)", "non-deterministic");
        for modifier in ["localtime", "utc"] {
            store.refuses(&format!("SELECT time('12:00', '{modifier}')"), "local time unavailable");
        }
        assert!(store.query(query("SELECT datetime('now', 'localtime')")).is_ok());
        rows
    };
    assert!(run()[0].starts_with("2030-01-02 03:04:05 "));
    assert_eq!(run(), run());
}

#[test]
fn random_numbers_follow_the_seed_and_survive_a_rollback() {
    let draw = |seed| {
        let mut store = BareSql::new();
        store.seed = seed;
        store.ok("CREATE TABLE t (id UNIQUE, n)");
        let row = store.ok("INSERT INTO t VALUES (hex(randomblob(9)), random()) RETURNING *");
        // This ends the whole transaction, so the store runs the first insert again.
        store.refuses("INSERT OR ROLLBACK INTO t SELECT * FROM t", "UNIQUE");
        assert_eq!(store.ok("SELECT * FROM t"), row);
        row
    };
    assert_eq!(draw(Some([1; 32])), draw(Some([1; 32])));
    assert_ne!(draw(Some([1; 32])), draw(Some([2; 32])));
    assert_eq!(
        draw(None),
        "65C9B8EDCF4B49127B -8296375846105143633",
        "the numbers of release 0.5.0"
    );
}

#[test]
fn two_queries_get_different_random_numbers() {
    let mut store = BareSql::new();
    store.commit();
    let mut draw = || {
        let read = store
            .read_within(std::time::Duration::from_secs(60), query("SELECT hex(randomblob(16))"));
        read.unwrap().rows
    };
    assert_ne!(draw(), draw());
}

#[test]
fn statements_that_escape_the_store_or_differ_between_nodes_are_refused() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x); CREATE TABLE s (id INTEGER PRIMARY KEY AUTOINCREMENT);
              INSERT INTO s VALUES (1); CREATE TABLE d (x DEFAULT (total_changes()));
              CREATE TABLE j (text); INSERT INTO j VALUES ('no JSON')");
    let (before, columns) = (store.export(), Vec::from_iter((0..2000).map(|it| format!("c{it}"))));
    let file = store.folder.path().join("other").display().to_string();
    for (sql, reason) in [
        (&*format!("ATTACH '{file}' AS other"), "ATTACH is not allowed"),
        (&*format!("VACUUM INTO '{file}'"), "VACUUM"),
        ("VACUUM", "VACUUM"),
        ("COMMIT", "each command is one transaction"),
        ("INSERT INTO t VALUES (1); END", "each command is one transaction"),
        ("SAVEPOINT a", "each command is one transaction"),
        ("RELEASE paxos_store", "which the store uses"),
        ("SELECT * FROM [Paxos_Store_Mark]", "which the store uses"),
        ("PRAGMA foreign_keys = OFF", "PRAGMA is not allowed"),
        ("PRAGMA main.data_version", "PRAGMA is not allowed"),
        ("SELECT * FROM pragma_data_version", "PRAGMA is not allowed"),
        ("SELECT * FROM pragma_page_count", "PRAGMA is not allowed"),
        ("SELECT * FROM dbstat", "no such table"),
        ("ANALYZE", "ANALYZE is not allowed"),
        ("EXPLAIN SELECT 1", "only allowed in a query"),
        ("CREATE TEMP TABLE u (x)", "temporary"),
        ("CREATE TABLE temp.u (x)", "temporary"),
        ("CREATE TRIGGER temp.u AFTER INSERT ON t BEGIN SELECT 1; END", "temporary"),
        ("CREATE VIRTUAL TABLE temp.u USING fts5(x)", "temporary"),
        ("CREATE VIRTUAL TABLE u USING fts4(x)", "no such module"),
        ("SELECT changes()", "could differ"),
        ("INSERT INTO d DEFAULT VALUES", "could differ"),
        ("SELECT load_extension('x')", "could differ"),
        ("UPDATE sqlite_master SET sql = ''", "may not be modified"),
        ("INSERT INTO t (rowid) VALUES (9223372036854775807), (NULL)", "would be random"),
        ("INSERT INTO s VALUES (9223372036854775807), (NULL)", "would be random"),
        (
            "UPDATE sqlite_sequence SET seq = 1e99; INSERT INTO s VALUES (NULL)",
            "database or disk is full",
        ),
        (
            "CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT, x UNIQUE);
                INSERT OR IGNORE INTO u \
             VALUES (1, 1), (9223372036854775807, 1), (NULL, 2)",
            "database or disk is full",
        ),
        (r#"CREATE INDEX u ON t (x) WHERE "y" IS NULL"#, "no such column"),
        (r#"ALTER TABLE t ADD COLUMN "false""#, "may not add or remove"),
        (r#"ALTER TABLE t RENAME x TO "true""#, "may not add or remove"),
        ("CREATE INDEX u ON t (x) WHERE json_quote(x) LIKE 'a%'", "json_quote() is not allowed"),
        ("ALTER TABLE t ADD COLUMN y AS (JSONB_ARRAY(x))", "jsonb_array() is not allowed"),
        (
            "CREATE TABLE u (x REFERENCES f_data); CREATE VIRTUAL TABLE f USING fts5(x)",
            "inner table",
        ),
        ("CREATE VIEW pragma_quick_check AS SELECT 1", "may not begin with pragma_"),
        ("SELECT * FROM pragma_quick_check", "PRAGMA is not allowed"),
        ("ALTER TABLE j ADD COLUMN y DEFAULT 0 CHECK (y > 0)", "CHECK constraint failed"),
        (&*format!("CREATE TABLE u ({})", columns.join(",")), "at most 1999 columns"),
        ("CREATE TABLE u (rowid, oid, _rowid_)", "may not have the columns"),
        ("CREATE TABLE u AS SELECT x, x, x, x, x, x FROM t", "too many columns"),
        ("SELECT * FROM (SELECT x, x, x, x, x, x FROM t)", "too many columns"),
        ("ALTER TABLE j ADD COLUMN first AS (text ->> 0)", "malformed JSON"),
    ] {
        // The second time, SQLite may have cached the statement.
        (0..2).for_each(|_| store.refuses(sql, reason));
    }
    assert!(store.export() == before && !std::fs::exists(file).unwrap());
    assert_eq!(store.ok("SELECT name FROM pragma_table_info('t')"), "x");
    assert_eq!(store.ok("SELECT name FROM pragma_table_info(CAST(x'ff' AS TEXT))"), "");
    store.ok(
        "ALTER TABLE j ADD COLUMN y DEFAULT 1 CHECK (y > 0); ALTER TABLE j ADD z AS (y) NOT NULL",
    );
    for sql in ["DELETE FROM t", "CREATE TABLE u (x)", "SELECT 1; DROP TABLE t"] {
        assert!(store.query(query(sql)).unwrap_err().contains("may not change"), "{sql}");
    }
    assert!(store.query(query("EXPLAIN QUERY PLAN SELECT * FROM t")).is_ok());
}

#[test]
fn no_command_sees_the_last_insert_of_another_one() {
    let mut store = BareSql::new();
    let reply = store.exec("CREATE TABLE t (x); INSERT INTO t VALUES (1), (2)").unwrap();
    assert_eq!((reply.changes, reply.last_insert_rowid), (2, 2));
    let reply = store.exec("CREATE TABLE u (x); SELECT last_insert_rowid()").unwrap();
    assert_eq!((reply.changes, reply.last_insert_rowid, shown(&reply.rows)), (0, 0, "0".into()));
}

#[test]
fn an_import_has_all_that_sql_can_see() {
    let mut store = BareSql::new();
    store.ok(r#"
        CREATE TABLE gone (x UNIQUE); CREATE TABLE "odd ""name" (rowid, x,
            twice AS (x * 2), y AS (x) STORED);
        CREATE TABLE s (id INTEGER PRIMARY KEY AUTOINCREMENT, text UNIQUE CHECK (text != 'bad'));
        CREATE TABLE w (a, b, PRIMARY KEY (b DESC, a)) WITHOUT ROWID; CREATE TABLE log (what);
        CREATE INDEX part ON w (a + 1) WHERE b > 0; CREATE VIEW broken AS SELECT * FROM gone;
        CREATE VIRTUAL TABLE words USING fts5(text, content = s, content_rowid = id);
        CREATE VIRTUAL TABLE boxes USING rtree(id, low, high); INSERT INTO boxes VALUES (1, 2, 3);
        CREATE TRIGGER one AFTER INSERT ON s BEGIN INSERT INTO words (rowid, text)
            VALUES (new.id, new.text); INSERT INTO log VALUES (1); END;
        CREATE TRIGGER two AFTER INSERT ON s BEGIN INSERT INTO log VALUES (2); END;
        INSERT INTO s (text) VALUES ('red fox'), ('red hen'), (''); DELETE FROM s WHERE id = 3;
        INSERT INTO "odd ""name" (oid, rowid, x)
            VALUES (70, CAST(x'ff00' AS TEXT), -0.0), (-9223372036854775808, x'', 9e999);
        INSERT INTO w VALUES (1, 1), (2, 2); ALTER TABLE w ADD COLUMN c DEFAULT 5;
            DROP TABLE gone"#);
    let mut copy = store.imported();
    for sql in [
        "SELECT rowid, * FROM sqlite_master",
        "INSERT INTO s (text) VALUES ('red ant') RETURNING id",
        "SELECT rowid, * FROM log",
        "SELECT rowid, rank FROM words('red') ORDER BY rank, rowid",
        "INSERT INTO words (words) VALUES ('optimize'); SELECT * FROM words_data",
        r#"SELECT oid, *, typeof(rowid) FROM "odd ""name""#,
        "SELECT * FROM w INDEXED BY part WHERE a + 1 = 3 AND b > 0",
        "SELECT id FROM boxes WHERE low < 5",
        "DROP TABLE w; CREATE TABLE v (x); SELECT rowid, * FROM sqlite_master",
    ] {
        let rows = store.ok(sql);
        assert!(!rows.is_empty() && copy.ok(sql) == rows && copy.digest == store.digest, "{sql}");
    }
    assert_eq!(copy.ok("SELECT max(id) FROM s"), "4");
    copy.refuses("INSERT INTO s (text) VALUES ('red hen')", "UNIQUE");
    copy.refuses("INSERT INTO s (text) VALUES ('bad')", "CHECK");
    assert!(copy.export() == store.export());
}

#[test]
fn a_damaged_export_never_panics() {
    let (mut store, mut random) = (BareSql::new(), Random::new(1));
    store
        .ok("CREATE TABLE t (x UNIQUE, y); INSERT INTO t VALUES (1, 'a'), (2.5, x'00'), (NULL, 3)");
    let export = store.export();
    for _ in 0..20 {
        let (mut changed, place) = (export.clone(), random.below(export.len() as u64) as usize);
        assert!(BareSql::empty().store().import(1, &mut &export[..place]).is_err());
        changed[place] = random.draw() as u8;
        BareSql::empty().store().import(1, &mut &changed[..]).ok();
    }
}

#[test]
fn another_sqlite_takes_over_only_through_a_restore() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x)");
    let mut export = store.export();
    // The second value of the first row is the version of SQLite.
    export[5] ^= 2;
    let mut copy = BareSql::empty();
    copy.store().import(1, &mut &export[..]).unwrap();
    assert!(copy.store().commit(b"mark").unwrap_err().to_string().contains("restore a backup"));
    copy.store().on_restore(7).unwrap();
    assert!(copy.export() == store.export());
}

#[test]
fn the_digest_shows_the_changed_rows() {
    for table in [
        "TABLE t (x PRIMARY KEY, y)",
        "TABLE t (x PRIMARY KEY, y) WITHOUT ROWID",
        "VIRTUAL TABLE t USING fts5(x, y)",
    ] {
        let digest = |y: i64| {
            let mut store = BareSql::new();
            store.ok(&format!("CREATE {table}; INSERT INTO t VALUES (1, {y})"));
            store.restart();
            store.ok("UPDATE t SET x = 2");
            store.digest
        };
        assert!(digest(1) == digest(1) && digest(1) != digest(2), "{table}");
    }
    let digest_of_copy = |y: i64| {
        let mut store = BareSql::new();
        store.ok(&format!("CREATE TABLE t (y); INSERT INTO t VALUES ({y})"));
        store.ok("CREATE TABLE copy AS SELECT * FROM t");
        store.digest
    };
    assert!(digest_of_copy(1) != digest_of_copy(2));
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x PRIMARY KEY, y) WITHOUT ROWID; ALTER TABLE t DROP COLUMN y");
    store.ok("ALTER TABLE t RENAME TO u; INSERT INTO u VALUES (1); DROP TABLE u");
}

#[test]
fn each_statement_takes_its_parameters() {
    let mut store = BareSql::new();
    let mut run = |sql: &str, params: &[i64]| {
        let params = params.iter().copied().map(SqlValue::Integer).collect();
        store.apply(SqlCommand::new(sql, params)).map(|reply| shown(&reply.rows))
    };
    assert_eq!(
        run("CREATE TABLE t (x); INSERT INTO t VALUES (?); SELECT x, ? FROM t;", &[1, 2]).unwrap(),
        "1 2"
    );
    assert!(run("INSERT INTO t VALUES (?)", &[]).unwrap_err().contains("too few"));
    assert!(run("INSERT INTO t VALUES (?)", &[1, 2]).unwrap_err().contains("no place"));
    assert_eq!(run("SELECT count(*), ';' FROM t -- ; comment", &[]).unwrap(), "1 ;");
    assert_eq!(run(" -- nothing", &[]).unwrap(), "");
}

#[test]
fn pages_add_up_to_one_state_or_are_refused() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (text)");
    (0..5).for_each(|_| {
        drop(store.ok(&format!("INSERT INTO t VALUES (zeroblob({}))", PAGE_BYTES / 3)))
    });
    let page = |store: &mut BareSql, after| {
        store.query(SqlQuery::new("SELECT rowid, text FROM t", Vec::new(), after))
    };
    let first = page(&mut store, None).unwrap();
    store.ok("DELETE FROM t WHERE rowid = 3");
    let last = page(&mut store.imported(), first.next).unwrap();
    let ids: Vec<_> = first.rows.iter().chain(&last.rows).map(|row| row[0].to_string()).collect();
    assert_eq!((ids.concat(), last.next), ("1245".to_owned(), None));
    store.ok("DELETE FROM t WHERE rowid = 1");
    assert!(page(&mut store, first.next).unwrap_err().contains("begin again"));
    store.refuses("UPDATE t SET text = text RETURNING text, text", "may return at most");
}

#[test]
fn deletions_give_their_space_back() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x)");
    (0..40).for_each(|_| drop(store.ok("INSERT INTO t VALUES (zeroblob(100000))")));
    store.sync();
    assert!(store.bytes() > 4_000_000);
    store.ok("DELETE FROM t WHERE rowid > 10");
    store.sync();
    store.store().reclaim().unwrap();
    assert!(store.bytes() < 1_500_000);
    let adds = |sql| SqlStore::<SqlText>::adds_data(&crate::bare_store::command(sql));
    assert!(
        !adds(" delete FROM t; DROP TABLE t;") && adds("DELETE FROM t; INSERT INTO t VALUES (1)")
    );
}

#[test]
fn a_quiet_store_asks_for_the_commit_that_frees_deleted_rows() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x)");
    (0..40).for_each(|_| drop(store.ok("INSERT INTO t VALUES (zeroblob(100000))")));
    store.sync();
    store.ok("UPDATE t SET x = 1 WHERE rowid > 10");
    paxos_tests::processes::until("the files have shrunk", || {
        if store.store().wants_commit() {
            store.commit();
        }
        (store.bytes() < 1_500_000).then_some(())
    });
}

#[test]
fn the_write_ahead_log_stays_small_under_load() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x); INSERT INTO t VALUES (0)");
    for round in 0..200 {
        store.ok(&format!("UPDATE t SET x = zeroblob({})", 1_000_000 + round));
        // A sync waits for the copies before it, so the result does not depend on the disk's speed.
        store.sync();
        store.ok("UPDATE t SET x = 1");
    }
    assert!(store.bytes() < 100 << 20, "{}", store.bytes());
}
