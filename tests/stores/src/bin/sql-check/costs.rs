//! Measures for how long one command or query can occupy a node with each function, module and
//! pragma. Each statement repeats its call until a limit ends it.
//!
//! A function without a known worst input gets several hard ones, and the slowest counts.

use std::time::{Duration, Instant};

use paxos_sqlite::internal::{FUNCTIONS, FunctionClass, MODULES, PRAGMAS};
use paxos_test_stores::bare_store::{BareSql, list, numbers};
use sql::{SqlCommand, SqlQuery, SqlValue};

/// The bytes of an input. The first size gets all steps of a command, and the second 1 in 256.
const SIZES: [usize; 2] = [4000, 1_000_000];

/// A command may take this many times as long as one that parses JSON with all of its steps.
const COMMAND_RATIO_MAX: f64 = 8.0;

/// A query may take this many times its limit.
const QUERY_TIME: Duration = Duration::from_millis(100);
const QUERY_RATIO_MAX: f64 = 5.0;

/// These stand for the two inputs. They depend on the row, so that SQLite caches no result.
const X: &str = "iif(i, ?1, ?2)";
const Y: &str = "iif(i, ?2, ?1)";

struct Case {
    /// It may use the first input as `?1`.
    setup: String,
    statement: String,
    inputs: [String; 2],
}

/// Prints a table, and returns whether all are within the limits.
pub(super) fn measure(only: &str) -> bool {
    let reference = Case::of(&format!("json({X})"), array(SIZES[0]), String::new());
    let reference = reference.command_seconds(&mut reference.store());
    println!("a command that parses JSON with all of its steps takes {reference:.2} s");
    println!("ratios to that, and to a query's limit, with inputs of {SIZES:?} bytes");
    println!("{:<26}{:>16}{:>16}", "", "command", "query");
    let functions = FUNCTIONS.iter().flat_map(|(_, names)| names.split(' '));
    let modules = MODULES.iter().filter_map(|name| name.to_str().ok());
    let tables =
        modules.chain(["json_each", "json_tree", "jsonb_each", "jsonb_tree"]).chain(PRAGMAS);
    let entries = functions.map(|name| (name, true)).chain(tables.map(|name| (name, false)));
    let mut has_passed = true;
    for (name, is_function) in entries.filter(|(name, _)| name.contains(only)) {
        let cases = if is_function { cases_of_function } else { cases_of_table };
        let [small, large] = SIZES.map(|size| slowest(cases(name, size)));
        let commands = [small.0 / reference, large.0 / reference];
        let queries = [small.1, large.1].map(|seconds| seconds / QUERY_TIME.as_secs_f64());
        let is_bounded = commands.iter().all(|ratio| *ratio <= COMMAND_RATIO_MAX)
            && queries.iter().all(|ratio| *ratio <= QUERY_RATIO_MAX);
        let ratios: String =
            commands.iter().chain(&queries).map(|ratio| format!("{ratio:8.2}")).collect();
        println!("{name:<26}{ratios}{}", if is_bounded { "" } else { "  TOO SLOW" });
        has_passed &= is_bounded;
    }
    has_passed
}

/// The seconds of the slowest command, and of the slowest query.
fn slowest(cases: Vec<Case>) -> (f64, f64) {
    let mut command: f64 = 0.0;
    let mut query: f64 = 0.0;
    for case in cases {
        let mut store = case.store();
        command = command.max(case.command_seconds(&mut store));
        query = query.max(case.query_seconds(&mut store));
    }
    (command, query)
}

fn cases_of_function(name: &str, size: usize) -> Vec<Case> {
    let call =
        |arguments: &str, x: String, y: String| Case::of(&format!("\"{name}\"({arguments})"), x, y);
    let pair = &format!("{X}, {Y}");
    let many = |argument: &str, count| format!("{X}, {}", list(count, |_| argument.to_owned()));
    let letters = || "a".repeat(size);
    let class = FunctionClass::of(name).expect("the name is from the list");
    match class {
        FunctionClass::Pattern => {
            ["%", "*"].map(|any| call(pair, format!("{any}{}b", "a".repeat(400)), letters())).into()
        }
        FunctionClass::Quadratic => vec![
            call(pair, letters(), "a".repeat(200) + "b"),
            call(pair, "z".repeat(size), "y".repeat(200) + "z"),
            call(&format!("{pair}, ''"), letters(), "a".repeat(size / 2) + "b"),
        ],
        FunctionClass::JsonPatch => vec![
            call(pair, object("a", size / 2), object("b", size / 2)),
            call(pair, object("a", size / 2), object("b", 1000)),
            call(pair, object(&"\\n".repeat(200), size / 2), object(&"\\n".repeat(201), size / 16)),
        ],
        FunctionClass::JsonPaths => [6, 50, 900]
            .map(|count| call(&many("?2", count), array(size - 200), "$[#-1].a".to_owned()))
            .into(),
        FunctionClass::FullText => {
            let arguments = match name {
                "snippet" => ", 0, '[', ']', '', 9",
                "highlight" => ", 0, '[', ']'",
                _ => "",
            };
            searches(&format!("{name}(f{arguments})"), size)
        }
        FunctionClass::Expanding => vec![
            call(X, "%.0f".repeat(size / 4), String::new()),
            call(&format!("{X}, 2000000000, 1e300"), "%.*c".to_owned(), String::new()),
            call(&format!("{X}, 2000000000, 1e300"), "%.*g".to_owned(), String::new()),
            call(pair, nested(size), String::new()),
        ],
        _ if name.starts_with("json") || name.starts_with("->") => vec![
            call(X, array(size), String::new()),
            call(X, nested(size), String::new()),
            call(pair, array(size), "$[#-1]".to_owned()),
            call(&many("'a'", 899), "a".to_owned(), String::new()),
            Case::window(name, pair, size),
            Case::window(name, X, size),
        ],
        _ => vec![
            call("", String::new(), String::new()),
            call(X, "1".repeat(size), String::new()),
            call(X, size.to_string(), String::new()),
            call(&format!("{X}, 1"), "%J".repeat(size / 16), String::new()),
            call(&format!("{X}, -1"), "é".repeat(size / 2), String::new()),
            call(&many("?2", 900), "2000-01-01".to_owned(), "+1 month".to_owned()),
            call(&many("?1", 7), "1".repeat(size), String::new()),
            Case::window(name, "", size),
            Case::window(name, X, size),
            Case::window(name, &format!("{X}, 1"), size),
        ],
    }
}

fn cases_of_table(name: &str, size: usize) -> Vec<Case> {
    let scan = |setup: String, select: &str, x: String| Case {
        setup,
        ..Case::of(&format!("(SELECT {select})"), x, String::new())
    };
    match name {
        "fts5" => {
            let mut cases = searches("rowid", size);
            for options in ["tokenize = porter", "tokenize = trigram, prefix = '1 2'"] {
                cases.push(Case {
                    setup: format!("CREATE VIRTUAL TABLE f USING fts5(x, content = '', {options})"),
                    statement: format!("INSERT INTO f SELECT {X} FROM n"),
                    inputs: [object("a", size), String::new()],
                });
            }
            cases
        }
        "fts5vocab" => {
            let setup =
                format!("{}; CREATE VIRTUAL TABLE v USING fts5vocab(f, col)", text_table("full"));
            vec![scan(setup, "sum(cnt + i) FROM v", "a ".repeat(size / 2))]
        }
        "rtree" | "rtree_i32" => {
            let rows = numbers(size / 100);
            let setup = format!(
                "CREATE VIRTUAL TABLE r USING {name}(id, a, b); \
                 {rows} INSERT INTO r SELECT i, i % 2, i % 2 FROM n"
            );
            vec![scan(setup, "count(*) FROM r WHERE a > 0.5 + 0 * i AND b < 0.5", String::new())]
        }
        _ if name.starts_with("json") => [array(size), nested(size)]
            .map(|json| scan(String::new(), &format!("max(path || value) FROM {name}({X})"), json))
            .into(),
        pragma => {
            let count = (size / 25).min(1999);
            let columns = list(count, |index| format!("c{index} REFERENCES t"));
            let keys = list(count, |index| format!("c{index}"));
            let setup = format!("CREATE TABLE t ({columns}, PRIMARY KEY ({keys})) WITHOUT ROWID");
            vec![scan(setup, &format!("1 FROM pragma_{pragma}({X})"), "t".to_owned())]
        }
    }
}

/// Searches in one row that repeats one word.
fn searches(result: &str, size: usize) -> Vec<Case> {
    let search = |detail: &str, words: usize, text: String| Case {
        setup: text_table(detail),
        ..Case::of(&format!("(SELECT {result} FROM f({Y}))"), "a. ".repeat(words), text)
    };
    let words = size / 3;
    vec![
        search("full", words, "a".to_owned()),
        search("full", words / 50, "a".to_owned()),
        search("full", words, "a+".repeat(200) + "a"),
        search("full", words, format!("NEAR({})", "a ".repeat(64))),
        search("full", 1, "a ".repeat(size / 2)),
        search("full", 1, "a ".repeat(size / 100)),
        search("none", words, "b OR ".repeat(15) + "a"),
        search("none", words, "b OR ".repeat(500) + "a"),
    ]
}

fn text_table(detail: &str) -> String {
    format!("CREATE VIRTUAL TABLE f USING fts5(x, detail = {detail}); INSERT INTO f VALUES (?1)")
}

fn array(size: usize) -> String {
    format!("[{}1]", "1,".repeat(size / 2 - 2))
}

fn nested(size: usize) -> String {
    format!("{}{}{}", "[".repeat(900), array(size - 1800), "]".repeat(900))
}

fn object(prefix: &str, size: usize) -> String {
    format!("{{{}}}", list(size / (prefix.len() + 10), |index| format!("\"{prefix}{index}\":0")))
}

impl Case {
    fn of(expression: &str, x: String, y: String) -> Self {
        let statement = format!("SELECT count(typeof({expression})), typeof(?2) FROM n");
        Case { setup: String::new(), statement, inputs: [x, y] }
    }

    fn window(name: &str, arguments: &str, size: usize) -> Self {
        let rows = format!("SELECT \"{name}\"({arguments}) OVER (ROWS 3 PRECEDING) AS x FROM n");
        let statement = format!("SELECT count(x), typeof(?2) FROM ({rows})");
        Case { setup: String::new(), statement, inputs: ["1".repeat(size / 8), String::new()] }
    }

    /// The setup has no limit, like a migration.
    fn store(&self) -> BareSql {
        let mut store = BareSql::new();
        let input = paxos_sqlite::params![self.inputs[0]];
        let parameters = if self.setup.contains("?1") { input } else { &[] };
        let filled = store.store().fill([&self.setup], |database, sql| {
            database.execute(sql, parameters)?;
            Ok(())
        });
        filled.expect("the setup is valid");
        store
    }

    fn command_seconds(&self, store: &mut BareSql) -> f64 {
        let began = Instant::now();
        store.apply(SqlCommand::new(self.sql(), self.parameters())).expect_err("it has no end");
        began.elapsed().as_secs_f64()
    }

    fn query_seconds(&self, store: &mut BareSql) -> f64 {
        let began = Instant::now();
        let query = SqlQuery::new(self.sql(), self.parameters(), None);
        store.read_within(QUERY_TIME, query).expect_err("it has no end");
        began.elapsed().as_secs_f64()
    }

    fn sql(&self) -> String {
        format!("{} {}", numbers(1 << 40), self.statement)
    }

    fn parameters(&self) -> Vec<SqlValue> {
        self.inputs.iter().cloned().map(SqlValue::Text).collect()
    }
}
