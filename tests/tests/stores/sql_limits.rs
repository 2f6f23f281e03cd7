//! No SQL text stops a node, and all nodes agree at the edge of a limit.

use std::time::Duration;

use paxos_actors::database::QueryContext;
use paxos_actors::{AccessContext, Context, DiskStateMachine, ServiceRefusal, Time};
use paxos_sqlite::{SqlConfig, SqlReader, SqlService, SqlStore, SqlTransaction, params};
use paxos_tests::repetitions;
use sql::{SqlCommand, SqlQuery, SqlReply, SqlText};

use crate::bare_store::{BareSql, BareStore, query, refusal};

const ENDLESS: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n)";

/// The example with a low limit, and a migration that exceeds it.
struct Limited;

type BareLimited = BareStore<SqlStore<Limited>>;

impl SqlService for Limited {
    const NAME: &'static str = "limited";
    type Command = SqlCommand;
    type Reply = SqlReply;
    type Query = SqlQuery;
    type Answer = <SqlText as SqlService>::Answer;

    fn migrate(database: &SqlTransaction, _: u32) -> Result<(), ServiceRefusal> {
        let numbers = format!("CREATE TABLE numbers AS {ENDLESS} SELECT x FROM n LIMIT 10000");
        database.execute(&numbers, params![])?;
        Ok(())
    }

    fn steps_max(_: u32) -> u64 {
        20_000
    }

    fn schema_steps_max(caller: AccessContext) -> u64 {
        if caller.is_admin() { 200_000 } else { 0 }
    }

    fn apply(
        database: &SqlTransaction,
        context: &mut Context,
        command: SqlCommand,
    ) -> Result<SqlReply, ServiceRefusal> {
        context.publish("commands", &());
        SqlText::apply(database, context, command)
    }

    fn query(
        database: &SqlReader,
        context: &QueryContext,
        query: SqlQuery,
    ) -> Result<Self::Answer, ServiceRefusal> {
        SqlText::query(database, context, query)
    }
}

#[test]
fn endless_and_growing_statements_are_refused() {
    let mut store = BareLimited::new();
    store.ok("CREATE TABLE t (x); INSERT INTO t VALUES (1)");
    store.events.clear();
    let (a, b) = ("printf('%.*c', 4000, 'a')", "printf('%.*c', 900, 'b')");
    let doubling = "WITH RECURSIVE n(x) AS (SELECT 'a' UNION ALL SELECT x || x FROM n)";
    for (sql, reason) in [
        (format!("{ENDLESS} SELECT count(*) FROM n"), "more than 20000 steps"),
        (format!("{ENDLESS} INSERT INTO t SELECT x FROM n"), "more than 20000 steps"),
        (
            format!("{ENDLESS} INSERT INTO t SELECT randomblob(1000) FROM n"),
            "more than 20000 steps",
        ),
        (format!("{ENDLESS} INSERT INTO t SELECT zeroblob(100000) FROM n"), "with rows of up to"),
        (
            format!("{ENDLESS} SELECT printf('%.*c', 100000, 'a') || x FROM n ORDER BY 1"),
            "with rows of up to",
        ),
        (format!("{doubling} SELECT max(length(x)) FROM n"), "with rows of up to"),
        ("INSERT INTO t VALUES (zeroblob(2000000000))".to_owned(), "2097152 bytes"),
        ("INSERT INTO t VALUES (randomblob(1e18))".to_owned(), "2097152 bytes"),
        (
            format!("SELECT count(*) FROM numbers WHERE rowid < 9 AND ltrim({a} || x, {b})"),
            "20000 steps",
        ),
        (
            format!("SELECT count(*) FROM numbers WHERE rowid < 9 AND {a} || x LIKE {b}"),
            "20000 steps",
        ),
        ("UPDATE numbers SET x = 0".to_owned(), "more than 20000 steps"),
        ("CREATE TABLE u (x); DROP TABLE u;".repeat(1000), "more than 20000 steps"),
        ("SELECT 1;".repeat(100_000), "more than 20000 steps"),
        (
            format!(
                "CREATE VIEW v AS {ENDLESS} SELECT x FROM n; CREATE VIRTUAL TABLE f USING \
                     fts5(x, content = v, content_rowid = x); SELECT * FROM f"
            ),
            "may not use a view",
        ),
    ] {
        store.refuses(&sql, reason);
    }
    assert!(store.events.is_empty());
    store.restart();
    assert_eq!(store.ok("SELECT count(*), (SELECT count(*) FROM numbers) FROM t"), "1 10000");
}

#[test]
fn the_further_steps_for_a_schema_end_and_their_command_survives_a_rollback() {
    let mut store = BareLimited::new();
    store.identity = "admin/ada";
    let index = |name| format!("CREATE UNIQUE INDEX {name} ON numbers (x);");
    store.refuses(&["a", "b", "c"].map(index).concat(), "more than 200000 steps");
    store.refuses("CREATE INDEX i ON numbers (x DESC, zeroblob(x * 9)) WHERE x > 0", "4 times");
    store.ok(&index("a"));
    for _ in 0..2 {
        store.refuses("INSERT OR ROLLBACK INTO numbers VALUES (1)", "UNIQUE");
    }
}

#[test]
fn a_script_pays_for_large_programs_that_it_hardly_runs() {
    let mut store = BareLimited::new();
    store.ok("CREATE TABLE v0 (a)");
    for level in 0..10 {
        store.ok(&format!("CREATE VIEW v{} AS SELECT a + a AS a FROM v{level}", level + 1));
    }
    store.ok(&"SELECT a FROM v1;".repeat(200));
    store.refuses(&"SELECT a FROM v10;".repeat(200), "more than 20000 steps");
}

#[test]
fn a_command_writes_a_limited_number_of_bytes() {
    let mut store = BareLimited::new();
    store.ok("CREATE TABLE t (x, y); CREATE TABLE w (x PRIMARY KEY, y) WITHOUT ROWID");
    // Each value counts 16 bytes besides its length, so 400 of these rows are exactly the limit.
    let rows = |count| format!("SELECT x, zeroblob(3968) FROM numbers LIMIT {count}");
    for write in ["INSERT INTO t", "INSERT INTO w", "CREATE TABLE c AS"] {
        let mut imported = store.imported();
        for store in [&mut store, &mut imported] {
            store.refuses(&format!("{write} {}", rows(401)), "more than 1600000 bytes");
            store.ok(&format!("{write} {}", rows(400)));
        }
    }
    store.refuses("UPDATE t SET x = -x; UPDATE c SET x = -x", "more than 1600000 bytes");
    store.ok("DELETE FROM t; DELETE FROM w; DELETE FROM c; INSERT INTO t VALUES (1, 1)");
}

#[test]
#[ignore = "slow"]
fn index_entries_count_as_written_bytes() {
    // Each value counts 2,000 bytes, and a computed key 4,096.
    let insert = "INSERT INTO t SELECT printf('%1984d', x) FROM numbers LIMIT";
    for (table, index, edge) in [
        ("(x UNIQUE)", "(x, x)", 200),
        ("(x PRIMARY KEY) WITHOUT ROWID", "(x COLLATE NOCASE)", 266),
        ("(x PRIMARY KEY) WITHOUT ROWID", "(lower(x))", 197),
        ("(y AS (x), x)", "(y, x)", 197),
    ] {
        let index = format!("CREATE INDEX i ON t {index}");
        for (before, after) in [(&*index, ""), ("", &*index)] {
            let mut used = BareLimited::new();
            used.ok(&format!("CREATE TABLE t {table}; {before}"));
            let mut imported = used.imported();
            for store in [&mut used, &mut imported] {
                store.refuses(&format!("{insert} {}; {after}", edge + 1), "1600000 bytes");
                store.ok(&format!("{insert} {edge}; {after}"));
            }
            assert_eq!(used.digest, imported.digest);
        }
    }
}

#[test]
fn a_copy_of_a_table_with_long_rows_gets_few_steps() {
    let mut used = BareLimited::new();
    used.ok("CREATE TABLE t (x TEXT); CREATE TABLE copy (y VARCHAR)");
    (0..150).for_each(|_| drop(used.ok("INSERT INTO t VALUES (zeroblob(70000))")));
    for mut store in [used.imported(), used] {
        store.refuses("INSERT INTO copy SELECT * FROM t", "more than 312 steps");
    }
}

#[test]
fn a_statement_without_a_loop_holds_a_limited_number_of_long_values() {
    let select = |count: usize| {
        let values = Vec::from_iter((0..count).map(|it| format!("zeroblob(20000) || {it}")));
        format!("SELECT length(max({}))", values.join(","))
    };
    let mut used = BareLimited::new();
    let counts = Vec::from_iter(2..500);
    let edge = 1 + counts.partition_point(|count| used.exec(&select(*count)).is_ok());
    for mut store in [used.imported(), used] {
        store.ok(&select(edge));
        store.refuses(&select(edge + 1), "more than 625 instructions");
        let mut as_second = |count| {
            let sql = format!("SELECT 1=?AND 1; /* empty */; {}", select(count));
            store.apply(SqlCommand::new(sql, vec![sql::SqlValue::Integer(1)]))
        };
        as_second(edge).unwrap();
        assert!(as_second(edge + 1).unwrap_err().contains("more than 625 instructions"));
    }
}

#[test]
fn an_endless_insert_takes_little_space_with_the_default_limit() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (x)");
    store.refuses(&format!("{ENDLESS} INSERT INTO t SELECT zeroblob(4000) FROM n"), "steps");
    assert!(store.bytes() < 100 << 20, "{}", store.bytes());
}

#[test]
#[ignore = "slow"]
fn statements_that_explode_in_the_compiler_are_refused() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (a)");
    let nested = |depth, wrap: &dyn Fn(String) -> String| {
        (0..depth).fold("SELECT a FROM t".to_owned(), |inner, _| wrap(inner))
    };
    let multiplied =
        nested(12, &|inner| format!("SELECT max({}) AS a FROM ({inner})", ["a"; 9].join(",")));
    store.refuses(&multiplied, "too complex");
    let tables = (1..40).map(|it| format!(", c{it} AS (SELECT x.a FROM c{0} x, c{0} y)", it - 1));
    store.refuses(
        &format!("WITH c0 AS (SELECT 1 a){} SELECT * FROM c39", tables.collect::<String>()),
        "too many",
    );
    store.refuses(&format!("SELECT {}", ["1"; 100_000].join("+")), "too large");
    store.refuses(&format!("SELECT {}", ["zeroblob(1000000)"; 100].join(",")), "a row may have");
    // A thread of a test has 2 MiB of stack.
    let deep =
        nested(100, &|inner| format!("SELECT a FROM ({inner}){}", " UNION SELECT 1".repeat(98)));
    assert_eq!(
        store.exec(&deep).map(|it| it.rows.len()),
        store.imported().exec(&deep).map(|it| it.rows.len())
    );
}

#[test]
fn a_trigger_that_explodes_in_a_rename_is_refused() {
    let mut store = BareSql::new();
    store.ok("CREATE TABLE t (a)");
    // Each use of an alias copies its expression.
    let multiplied = (0..4).fold(format!("'{}'", "x".repeat(100_000)), |inner, _| {
        format!("(SELECT {inner} AS b WHERE max(b, b, b, b, b, b, b, b, b))")
    });
    store.ok(&format!("CREATE TRIGGER big AFTER INSERT ON t BEGIN SELECT {multiplied}; END"));
    store.refuses("ALTER TABLE t RENAME TO u", "too complex");
    store.refuses("ALTER TABLE t RENAME a TO c", "too complex");
    store.ok("DROP TRIGGER big; ALTER TABLE t RENAME TO u");
}

#[test]
fn a_query_has_limits_of_time_and_memory() {
    let mut store = BareSql::new();
    store.commit();
    let read = |store: &mut BareSql, sql: &str, time| store.read_within(time, query(sql));
    let count = format!("{ENDLESS} SELECT count(*) FROM n");
    assert!(
        read(&mut store, &count, Duration::from_millis(20)).unwrap_err().contains("time limit")
    );
    let wide = format!(
        "SELECT {}",
        (0..100).map(|it| format!("zeroblob(9000000) || {it}")).collect::<Vec<_>>().join(",")
    );
    assert!(read(&mut store, &wide, Duration::MAX).unwrap_err().contains("too much memory"));
    let trim = "SELECT trim(hex(zeroblob(1000000)), printf('%.*c', 100000, 'b') || '0')";
    assert!(read(&mut store, trim, Duration::MAX).unwrap_err().contains("too long"));
    assert!(read(&mut store, "SELECT 1", Duration::MAX).is_ok());
}

#[test]
fn a_query_has_a_limit_of_temporary_files() {
    let mut created = BareSql::new();
    created.sync();
    let mut config = SqlConfig::default();
    config.temporary_bytes = 20_000_000;
    let (store, _) = SqlStore::<SqlText>::open(&config, created.folder.path()).unwrap();
    let reader = store.reader().unwrap();
    for select in ["x FROM long ORDER BY x", "count(DISTINCT x) FROM long"] {
        let read = |count: u32| {
            let sql = format!(
                "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT {count}),
                 long(x) AS (SELECT x || zeroblob(100000) FROM n) SELECT {select}"
            );
            let mut context = QueryContext::new(Time(0), Duration::MAX);
            reader.answer(&mut context, query(&sql)).map(drop).map_err(refusal)
        };
        assert!(read(1000).unwrap_err().contains("20000000 bytes of temporary files"), "{select}");
        assert_eq!(read(90), Ok(()), "{select}");
    }
}

/// For each statement, finds the highest number with which it passes. Stores with other caches and
/// other files must draw the same line.
#[test]
#[ignore = "slow"]
fn the_edge_of_a_limit_is_the_same_after_a_restart_and_an_import() {
    let long = "x".repeat(6000);
    let statements = [
        "UPDATE numbers SET x = x WHERE rowid <= ?".to_owned(),
        "SELECT count(*) FROM (SELECT 1 FROM numbers, words('red') LIMIT ?)".to_owned(),
        "INSERT INTO inbox SELECT x FROM numbers LIMIT ?".to_owned(),
        format!(
            "SELECT max(CASE WHEN rowid = ?1 THEN length(x || '{long}') END) FROM numbers
                WHERE rowid <= ?1"
        ),
    ];
    std::thread::scope(|scope| {
        for sql in repetitions(&statements) {
            scope.spawn(move || assert_same_edge(sql));
        }
    });
}

fn assert_same_edge(sql: &str) {
    let mut warm = BareLimited::new();
    warm.ok("CREATE VIRTUAL TABLE words USING fts5(text);
        CREATE VIRTUAL TABLE boxes USING rtree(id, a, b);
             CREATE VIEW inbox AS SELECT 1 AS x; INSERT INTO words VALUES ('red'), ('red red');
             CREATE TRIGGER copy INSTEAD OF INSERT ON inbox BEGIN
                 INSERT INTO words VALUES (new.x); INSERT INTO boxes
                     VALUES (NULL, new.x, new.x); END");
    let command = |count| SqlCommand::new(sql, vec![sql::SqlValue::Integer(count)]);
    let counts: Vec<i64> = (1..10_000).collect();
    let edge =
        counts.partition_point(|count| warm.imported().apply(command(*count)).is_ok()) as i64;
    assert!((2..9_000).contains(&edge), "{sql:.80}: {edge}");
    for count in [edge + 1, edge] {
        let (mut used, mut restarted, mut imported) =
            (warm.imported(), warm.imported(), warm.imported());
        for store in [&mut used, &mut restarted, &mut imported] {
            (0..3).for_each(|_| drop(store.apply(command(0)).unwrap()));
        }
        restarted.restart();
        let mut imported = imported.imported();
        let expected = used.apply(command(count));
        assert_eq!(expected.is_ok(), count == edge, "{sql:.80}: {count}");
        for other in [&mut restarted, &mut imported] {
            assert_eq!(other.apply(command(count)), expected, "{sql:.80}: {count}");
            assert!(other.digest == used.digest, "{sql:.80}: {count}");
            assert!(other.export() == used.export(), "{sql:.80}: {count}");
        }
    }
}
