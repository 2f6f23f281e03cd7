//! No statement stops a node, spoils an import, or lets replicas differ.

use paxos_core::FrameworkVersion;
use paxos_test_stores::sql_replicas::check_seed;
use paxos_tests::repetitions;

use crate::bare_store::{BareSql, list, numbers, query, shown};

/// `sql-check seeds` runs more of them.
#[test]
#[ignore = "slow"]
fn warm_restarted_and_importing_stores_agree_on_odd_sql() {
    for seed in repetitions(0..2) {
        assert!(check_seed(seed, |text| println!("{text:.300}")) > 3);
    }
}

#[test]
fn a_long_text_of_sqlite_itself_stops_no_node() {
    for mut store in [BareSql::before_switch(), BareSql::new()] {
        let columns = list(750, |index| format!("x{index}"));
        store.ok(&format!("CREATE VIRTUAL TABLE f USING fts5({columns})"));
        store.ok("INSERT INTO f (x749) VALUES ('red')");
        assert_eq!(store.imported().ok("SELECT rowid FROM f('red')"), "1");
    }
}

#[test]
fn rows_that_sqlite_would_not_insert_are_imported() {
    let pattern = format!("INSERT INTO t (a) VALUES ('{}')", "/a".repeat(600));
    for (table, change) in [
        ("(a, total AS (a + total) STORED UNIQUE)", ""),
        ("(a, b AS ('/' GLOB a) STORED)", &pattern),
        ("(a); CREATE INDEX i ON t ('/' LIKE a)", &pattern),
    ] {
        let mut store = BareSql::before_switch();
        store.ok(&format!("CREATE TABLE t {table}; {change}"));
        let delete = "DELETE FROM t WHERE a NOTNULL RETURNING *";
        assert_eq!(store.imported().ok(delete), store.ok(delete), "{table}");
    }
}

#[test]
fn a_full_text_table_shows_no_history_of_its_connection() {
    let mut store = BareSql::new();
    store.ok("CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES ('red')");
    for sql in ["SELECT f FROM f", "SELECT f FROM f('*id')", "SELECT bm25(x) + f FROM f('red')"] {
        store.ok("SELECT * FROM f");
        assert_eq!(store.imported().exec(sql), store.exec(sql));
    }
    store.refuses("SELECT f FROM f('* READS')", "could differ");
}

/// With 76 of 331 rows, the logarithm of glibc depends on the processor.
#[test]
fn the_rank_in_a_command_does_not_depend_on_the_c_library() {
    let mut store = BareSql::new();
    store.ok("CREATE VIRTUAL TABLE f USING fts5(x, y)");
    let rank = |rows: Vec<Vec<_>>| shown(&rows).parse::<f64>().unwrap();
    store.ok(&format!("{} INSERT INTO f (x) SELECT 'hen' FROM n", numbers(331)));
    for hits in 1..=100 {
        let select = "SELECT rank FROM f('fox') LIMIT 1";
        let reply = store.exec(&format!("UPDATE f SET x = 'fox' WHERE rowid = {hits}; {select}"));
        let rarity = store.exec(&format!("SELECT -ln((331.5 - {hits}) / {hits}.5)"));
        assert_eq!(rank(reply.unwrap().rows), rank(rarity.unwrap().rows), "{hits}");
    }
    store.ok("INSERT INTO f VALUES ('red red hen', 'a red fox')");
    let weighted = "SELECT bm25(f, 2, 0.5) FROM f('red hen fox')";
    let original = rank(store.query(query(weighted)).unwrap().rows);
    assert!((rank(store.exec(weighted).unwrap().rows) / original - 1.0).abs() < 1e-14);
}

#[test]
fn no_command_sees_the_random_names_of_a_view() {
    let mut store = BareSql::before_switch();
    store.ok("CREATE TABLE t (x); CREATE VIEW plain AS SELECT x, x FROM t;
              CREATE VIEW odd AS SELECT x, x, x, x, x, x FROM t");
    store.framework = FrameworkVersion::LATEST;
    for sql in ["PRAGMA table_info(Odd)", "SELECT name FROM pragma_table_xinfo('o' || 'dd')"] {
        store.query(query(sql)).unwrap();
        store.refuses(sql, "too many columns with one name");
    }
    store.ok("CREATE VIEW names AS SELECT name FROM pragma_table_info('odd')");
    store.refuses("SELECT * FROM names", "too many columns with one name");
    assert_eq!(store.ok("SELECT name FROM pragma_table_info('plain')"), "x, x:1");
    store.ok("SELECT x FROM odd; ALTER TABLE t ADD y; DROP VIEW odd");
}

#[test]
fn the_table_of_sequences_gets_no_random_row_ids() {
    const NEAR_END: &str =
        "INSERT INTO sqlite_sequence (rowid, name, seq) VALUES (9223372036854775806, 'gone', 1)";
    let in_statements = format!(
        "{NEAR_END}; INSERT INTO a VALUES (5); INSERT INTO b VALUES (6); INSERT INTO c VALUES (7)"
    );
    let in_triggers = format!(
        "CREATE TRIGGER to_b AFTER INSERT ON a BEGIN {NEAR_END}; INSERT INTO b VALUES (6); END;
         CREATE TRIGGER to_c AFTER INSERT ON b BEGIN INSERT INTO c VALUES (7); END;
         INSERT INTO a VALUES (5)"
    );
    for inserts in [in_statements, in_triggers] {
        let mut store = BareSql::new();
        for table in ["a", "b", "c"] {
            store.ok(&format!("CREATE TABLE {table} (id INTEGER PRIMARY KEY AUTOINCREMENT)"));
        }
        let mut other = store.imported();
        let text = format!("{inserts}; SELECT rowid FROM sqlite_sequence");
        assert_eq!(store.ok(&text), "1, 2, 9223372036854775806, 9223372036854775807");
        other.ok(&text);
        assert!(other.export() == store.export(), "{inserts}");
        assert_eq!(store.ok("DELETE FROM c; INSERT INTO c VALUES (NULL) RETURNING id"), "8");

        store.refuses("INSERT INTO sqlite_sequence VALUES ('d', 1) RETURNING rowid", "be random");
        store.ok("INSERT INTO sqlite_sequence (rowid, name, seq) VALUES (3, 'd', 1)");
    }
}

#[test]
fn slots_before_the_switch_have_the_results_of_release_0_3() {
    let mut store = BareSql::before_switch();
    store.identity = "admin/ada";
    assert_eq!(store.ok("CREATE TABLE t (x); SELECT 1"), "1");
    assert_eq!(store.ok("SELECT 1 \0 + 1"), "1");
    assert_eq!(store.exec("ALTER TABLE t ALTER x SET NOT NULL").unwrap().columns.len(), 1);
    store.refuses("BEGIN; SELECT 1; COMMIT", "each command is one transaction");
    for _ in 0..2 {
        assert_eq!(store.exec("SELECT 1; SELECT Sqrt(4)").unwrap_err(), "no such function: Sqrt");
        assert_eq!(shown(&store.query(query("SELECT sqrt(4)")).unwrap().rows), "2.0");
    }
    let patch = format!("SELECT json_patch('{{}}', '{{{}}}')", ["a:null"; 20_000].join(","));
    store.ok(&patch);
    store.framework = FrameworkVersion::LATEST;
    store.refuses(&patch, "shorter arguments");
    assert_eq!(store.ok("SELECT sqrt(4)"), "2.0");
}

#[test]
fn a_table_that_sqlite_cannot_use_can_be_dropped() {
    let mut store = BareSql::before_switch();
    store.ok("CREATE VIRTUAL TABLE f USING fts5(x); ALTER TABLE f RENAME TO rank");
    store.ok("CREATE TABLE p (id PRIMARY KEY); CREATE TABLE c (x REFERENCES p ON DELETE CASCADE);
              CREATE TABLE d (x REFERENCES c)");
    store.refuses("DROP TABLE rank", "reserved fts5 table name");
    store.refuses("DROP TABLE p", "foreign key mismatch");
    store.framework = FrameworkVersion::LATEST;
    let before = store.export();
    store.refuses("DROP TABLE rank; SELECT wrong", "no such column");
    assert!(store.export() == before);
    store.ok("DROP TABLE main.[Rank]");
    store.ok("CREATE TABLE f_content (x); CREATE VIRTUAL TABLE f USING fts5(x, content = '')");
    let around = "CREATE VIRTUAL TABLE g USING fts5(x); INSERT INTO g VALUES ('red');
                  DROP TABLE f; DROP TABLE f_content; INSERT INTO g VALUES ('red hen');
                  SELECT count(*) FROM g('red')";
    assert_eq!(store.ok(around), "2");
    store.ok("INSERT INTO g (g) VALUES ('integrity-check'); DROP TABLE g");
    store.ok("DROP TABLE p; DROP TABLE c");
    assert_eq!(
        store.imported().ok("SELECT name FROM sqlite_master WHERE name NOT LIKE 'pax%'"),
        "d"
    );
}

#[test]
fn the_triggers_of_the_store_show_no_history() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE d (x); CREATE TABLE c (x); CREATE TABLE b (x); CREATE TABLE a (x)");
    store.ok("DROP TABLE c");
    let select = "SELECT rowid, * FROM sqlite_temp_master";
    assert_eq!(store.imported().ok(select), store.ok(select));
}
