//! Scripts, parameters by name, cursors, and large changes of the schema.

use std::time::Duration;

use paxos_sqlite::{PAGE_BYTES, SqlService};
use sql::{SqlText, SqlValue};

use crate::bare_store::{BareSql, command, numbers, query, shown};

#[test]
fn each_statement_finds_its_parameters_by_name() {
    let mut store = BareSql::new();
    let mut run = |sql: &str, names: &[&str]| {
        let mut command = command(sql);
        command.params = vec![SqlValue::Integer(7)];
        command
            .named
            .extend(names.iter().map(|name| (name.to_string(), SqlValue::Text(name.to_string()))));
        assert_eq!(SqlText::introduced_in(&command), if names.is_empty() { 1 } else { 2 });
        store.apply(command).map(|reply| shown(&reply.rows))
    };
    let script = "CREATE TABLE t (x); INSERT INTO t VALUES (:a); SELECT @b, x, ?, $a FROM t";
    assert_eq!(run(script, &["a", "@b"]).unwrap(), "@b a 7 a");
    assert_eq!(run("SELECT :a", &[]).unwrap(), "7");
    assert_eq!(run("SELECT ?, :a", &["b"]).unwrap_err(), "the parameter :a has no value");
    assert!(run("SELECT ?, :a", &["a", "b"]).unwrap_err().contains("b has no place"));
}

#[test]
fn a_text_may_be_wrapped_in_one_transaction() {
    let mut store = BareSql::new();
    store.ok("-- up\r\nbegin immediate transaction;\r\nCREATE TABLE t (x UNIQUE);
              CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END;\r\nCOMMIT; -- done");
    assert_eq!(store.ok("BEGIN; INSERT INTO t VALUES (1) RETURNING x; END"), "1");
    store.ok("BEGIN; COMMIT");
    for sql in [
        "BEGIN; DELETE FROM t",
        "BEGIN; DELETE FROM t; ROLLBACK",
        "BEGIN; DELETE FROM t; COMMIT; SELECT 1",
        "BEGIN; DELETE FROM t; COMMIT; BEGIN; COMMIT",
    ] {
        store.refuses(sql, "each command is one transaction");
    }
    store.refuses("DELETE FROM t \0 WHERE 0", "zero byte");
    assert!(store.query(query("SELECT 1 \0")).unwrap_err().contains("zero byte"));
    assert_eq!(store.ok("SELECT x FROM t"), "1");
    assert!(store.exec("ALTER TABLE t ALTER x SET NOT NULL").unwrap().columns.is_empty());
}

#[test]
fn an_error_names_its_statement_within_a_script() {
    let mut store = BareSql::new();
    let start = "\nBEGIN;\nCREATE TABLE t (x NOT NULL); ; -- a; b\n";
    for (wrong, reason) in [
        ("INSERT INTO t VALUES (NULL)", "NOT NULL constraint failed: t.x"),
        ("SELEC 1", "near \"SELEC\": syntax error"),
        ("ANALYZE", "ANALYZE is not allowed: statistics would differ between nodes"),
    ] {
        let error = store.exec(&format!("{start}{wrong};\nSELECT 1; COMMIT;")).unwrap_err();
        assert_eq!(error, format!("{reason} (in statement 3, line 4: {wrong})"));
    }
    assert_eq!(store.exec("SELECT y;").unwrap_err(), "no such column: y");
}

#[test]
fn a_cursor_reads_its_statement_once_and_only_for_its_caller() {
    let mut store = BareSql::new();
    store.ok(&format!(
        "CREATE TABLE t AS {} SELECT i, zeroblob({}) FROM n",
        numbers(7),
        PAGE_BYTES / 3
    ));
    let mut other_node = store.imported();
    let page = |store: &mut BareSql, cursor, after| {
        let mut query = query("SELECT * FROM t");
        query.cursor = cursor;
        query.after = after;
        store.read_within(Duration::MAX, query)
    };
    let first = page(&mut store, Some(1), None).unwrap();
    store.ok("DELETE FROM t");
    store.commit();
    assert!(page(&mut store, Some(2), first.next).unwrap_err().contains("begin again"));
    store.identity = "client/bo";
    assert!(page(&mut store, Some(1), first.next).unwrap_err().contains("begin again"));
    store.identity = "client/ada";
    let mut after = first.next;
    for rows in [2, 2, 1] {
        let expected = page(&mut other_node, None, after).unwrap();
        assert_eq!(expected.rows.len(), rows);
        assert!(page(&mut store, Some(1), after).unwrap() == expected);
        assert!(page(&mut other_node, Some(1), after).unwrap() == expected);
        after = expected.next;
    }
    assert!(after.is_none() && page(&mut store, Some(1), first.next).is_err());
}

#[test]
#[ignore = "slow"]
fn only_an_administrator_changes_a_large_schema() {
    let mut store = BareSql::new();
    store.ok(&format!("CREATE TABLE t AS {} SELECT i, i AS j FROM n", numbers(5000)));
    // This definition leaves 7,812 steps to each command.
    store.ok(&format!("CREATE VIEW terms AS SELECT '{}'", "x".repeat(70_000)));
    let tables = (0..80).map(|index| format!("CREATE TABLE t{index} (x UNIQUE);"));
    let changes = [
        "CREATE INDEX by_i ON t (-i)",
        "ALTER TABLE t ALTER i SET NOT NULL",
        "ALTER TABLE t DROP COLUMN j",
        &(tables.collect::<String>() + "INSERT INTO t0 VALUES (1)"),
        "DROP VIEW terms",
    ];
    let mut admin = store.into_admin();
    for sql in changes {
        admin.identity = "client/ada";
        admin.refuses(sql, "let an administrator");
        admin.identity = "admin/ada";
        admin.ok(sql);
        admin.commit();
    }
    let endless = format!("{} SELECT i FROM n", numbers(1 << 40));
    admin.refuses(&format!("CREATE TABLE u AS {endless}"), "more than 500000 steps");
    admin.refuses(&format!("DROP INDEX by_i; INSERT INTO t {endless}"), "more than 500000 steps");
    assert_eq!(admin.imported().ok("SELECT * FROM t INDEXED BY by_i WHERE -i = -7"), "7");
}
