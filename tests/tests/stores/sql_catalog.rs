//! Each function, module and pragma of SQLite is classified, and costly calls count their work.

use std::collections::BTreeSet;
use std::time::Duration;

use paxos_sqlite::internal::{FUNCTIONS, FunctionClass, MODULES, PRAGMAS};
use paxos_sqlite::rusqlite::Connection;

use crate::bare_store::{BareSql, list, numbers, query};

const REFUSED_MODULES: &str = "dbstat fts3 fts3tokenize fts4 fts4aux";

/// They have the same value on every node, and cannot be set.
const CONSTANT_PRAGMAS: &str = "encoding page_size";

const REFUSED_PRAGMAS: &str = "
    analysis_limit application_id auto_vacuum automatic_index busy_timeout cache_size cache_spill
    case_sensitive_like cell_size_check checkpoint_fullfsync collation_list compile_options
    count_changes data_version database_list default_cache_size defer_foreign_keys
    empty_result_callbacks foreign_key_check foreign_keys freelist_count full_column_names fullfsync
    function_list hard_heap_limit ignore_check_constraints incremental_vacuum integrity_check
    journal_mode journal_size_limit legacy_alter_table lock_proxy_file locking_mode max_page_count
    mmap_size module_list optimize page_count pragma_list query_only quick_check read_uncommitted
    recursive_triggers reverse_unordered_selects schema_version secure_delete short_column_names
    shrink_memory soft_heap_limit synchronous table_list temp_store temp_store_directory threads
    trusted_schema user_version wal_autocheckpoint wal_checkpoint writable_schema";

fn listed_by_sqlite(sql: &str) -> BTreeSet<String> {
    paxos_sqlite::initialize().unwrap();
    let plain = Connection::open_in_memory().unwrap();
    let mut statement = plain.prepare(sql).unwrap();
    statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

fn is_among(name: &str, names: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

#[test]
fn every_function_is_classified() {
    let built_in = FUNCTIONS.iter().filter(|(class, _)| *class != FunctionClass::Mathematical);
    let mut classified = Vec::from_iter(built_in.flat_map(|(_, names)| names.split(' ')));
    classified.sort();
    assert_eq!(Vec::from_iter(listed_by_sqlite("PRAGMA function_list")), classified);

    let mut store = BareSql::new();
    let calls = "SELECT name || '(' || substr('0,0,0', 1, max(2 * narg - 1, 0)) || ')'";
    for call in listed_by_sqlite(&format!("{calls} FROM pragma_function_list")) {
        let sql = format!("SELECT {call}");
        match FunctionClass::of(call.split('(').next().unwrap()).unwrap() {
            FunctionClass::Refused => store.refuses(&sql, "not a"),
            FunctionClass::Placeholder => store.refuses(&sql, "unable to use"),
            FunctionClass::WithoutEffect => assert_eq!(store.ok(&sql), "NULL"),
            _ => {}
        }
    }
}

#[test]
fn every_module_and_pragma_is_classified() {
    let mut store = BareSql::new();
    for name in listed_by_sqlite("PRAGMA module_list") {
        if is_among(&name, REFUSED_MODULES) {
            store.refuses(&format!("CREATE VIRTUAL TABLE t USING {name}"), "no such module");
        } else {
            assert!(MODULES.iter().any(|module| module.to_str() == Ok(&name)), "{name}");
        }
    }
    for name in listed_by_sqlite("PRAGMA pragma_list") {
        if is_among(&name, REFUSED_PRAGMAS) {
            store.refuses(&format!("PRAGMA {name}"), "not allowed");
            store.exec(&format!("SELECT * FROM pragma_{name}")).unwrap_err();
        } else if is_among(&name, CONSTANT_PRAGMAS) {
            store.refuses(&format!("PRAGMA {name} = 1"), "not allowed");
        } else {
            assert!(PRAGMAS.contains(&name.as_str()), "{name}");
        }
    }
}

#[test]
fn a_call_that_could_take_too_long_is_refused_before_it_runs() {
    let mut store = BareSql::new();
    store.ok(&format!(
        "CREATE TABLE t AS SELECT '{{{}}}' AS x;
         CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES ('{}')",
        list(60_000, |key| format!("k{key}:0")),
        "ok ".repeat(100_000)
    ));
    store.commit();
    for select in [
        "json_patch(x, x) FROM t".to_owned(),
        "jsonb_patch('{}', jsonb(x)) FROM t".to_owned(),
        format!("json_extract(x, {}) FROM t", ["'$.z'"; 900].join(",")),
        format!("x || x || x LIKE '%{}' FROM t", "_".repeat(990)),
        "snippet(f, 0, '[', ']', '', 8) FROM f('ok')".to_owned(),
        "highlight(f, 0, '[', ']') FROM f('ok')".to_owned(),
        format!("1 FROM f('NEAR({})')", "ok ".repeat(64)),
        format!("1 FROM f('{}')", "no ".repeat(50_000)),
    ] {
        let sql = format!("SELECT {select}");
        store.refuses(&sql, "shorter arguments");
        let reason = store.read_within(Duration::from_secs(2), query(&sql)).unwrap_err();
        assert!(
            reason.contains("too long") || reason.contains("time limit"),
            "{sql:.60}: {reason}"
        );
    }
    store.refuses(&format!("SELECT 1 FROM f('NEAR({})')", "\")\" a ".repeat(33)), "64 phrases");
    assert_eq!(store.ok(r#"SELECT json_patch(x, '{"k7":1}') ->> 'k7' FROM t"#), "1");
    store.ok("INSERT INTO f VALUES ('a red hen')");
    assert_eq!(store.ok("SELECT count(*) FROM f('NEAR(a red hen red hen)')"), "1");
    assert_eq!(store.ok("SELECT snippet(f, 0, '[', ']', '', 8) FROM f('red')"), "a [red] hen");
}

#[test]
fn a_result_of_jsonb_is_refused_while_it_grows() {
    let mut store = BareSql::new();
    let value = "printf('%.300000c', char(1))";
    for call in [format!("jsonb_group_array({value})"), format!("jsonb_group_object(i, {value})")] {
        store.refuses(&format!("{} SELECT {call} FROM n", numbers(1000)), "too big");
    }
    let sql = format!("{} SELECT json_array_length(jsonb_group_array(i)) FROM n", numbers(2000));
    assert_eq!(store.ok(&sql), "2000");
}

#[test]
fn mathematical_functions_work_in_commands_and_indexes() {
    let mut store = BareSql::new();
    let calls = "sqrt(2), pow(2, 10), log(100), log(2, 8), ln(0), sqrt(-1), ceil(1.2), floor(7),
                 trunc(' -2.7'), ceil('3'), exp('inf'), sin(x'31'), mod(7, 4), degrees(pi())";
    assert_eq!(
        store.ok(&format!("SELECT {calls}")),
        "1.4142135623730951 1024.0 2.0 3.0 NULL NULL 2.0 7 -2.0 3 NULL NULL 3.0 180.0"
    );
    store.ok("CREATE TABLE t (x); CREATE INDEX i ON t (cos(x)); INSERT INTO t VALUES (0)");
    assert_eq!(store.imported().ok("SELECT x FROM t INDEXED BY i WHERE cos(x) = 1"), "0");
}
