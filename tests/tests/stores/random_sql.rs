//! Random SQL has the same results in the store as in a plain SQLite.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use paxos_actors::OnDisk;
use paxos_core::{IdempotencyKey, Random, ReadLevel};
use paxos_net::{Client, ClientError};
use paxos_sqlite::SqlStore;
use paxos_sqlite::rusqlite::fallible_iterator::FallibleIterator;
use paxos_sqlite::rusqlite::{self, Batch, Connection};
use paxos_testkit::{check, cluster};
use paxos_tests::short_or_full;
use sql::{SqlReply, SqlText, SqlValue};

use crate::bare_store::{BareSql, command, query, shown};

type Service = OnDisk<SqlStore<SqlText>>;

/// The changed rows and the result, or SQLite's message.
type Outcome = Result<(u64, String), String>;

const SCHEMA: &str = "
    CREATE TABLE parents (id INTEGER PRIMARY KEY AUTOINCREMENT, name UNIQUE CHECK (name != 'w7'));
    CREATE TABLE children (n UNIQUE ON CONFLICT ROLLBACK, parent REFERENCES parents
        DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE tags (parent REFERENCES parents ON DELETE CASCADE, tag,
        PRIMARY KEY (tag, parent)) WITHOUT ROWID;
    CREATE TABLE log (what);
    CREATE VIRTUAL TABLE words USING fts5(text);
    CREATE TRIGGER indexed AFTER INSERT ON parents BEGIN INSERT INTO words
        VALUES (new.name || ' all'); END";

const CONTENTS: [&str; 7] = [
    "SELECT name, sql FROM sqlite_master WHERE name NOT LIKE 'paxos%'",
    "SELECT * FROM parents, sqlite_sequence",
    "SELECT rowid, * FROM children",
    "SELECT * FROM tags",
    "SELECT rowid, * FROM log",
    "SELECT rowid, text, rank FROM words('all')",
    "SELECT rowid, * FROM extra",
];

fn random_statement(random: &mut Random) -> String {
    let mut pick = |choices: &[&'static str]| choices[random.below(choices.len() as u64) as usize];
    let or = pick(&["", "", "OR ROLLBACK", "OR FAIL", "OR IGNORE", "OR REPLACE"]);
    let raise = pick(&["ROLLBACK, 'rolled back'", "ABORT, 'aborted'", "FAIL, 'failed'", "IGNORE"]);
    let (table, when) = (pick(&["parents", "children", "tags"]), pick(&["BEFORE", "AFTER"]));
    let event = pick(&["INSERT", "UPDATE", "DELETE"]);
    let (a, b) = (random.below(12), random.below(12));
    let parent = format!("(SELECT max(id) - {} FROM parents)", a % 4);
    match random.below(26) {
        0..4 => format!("INSERT {or} INTO parents (name) VALUES ('w{a}'), ('v{b}') RETURNING id"),
        4..7 => format!("INSERT {or} INTO children VALUES ({b}, {parent} + {})", a % 2),
        7..9 => format!("INSERT {or} INTO tags VALUES ({parent}, {b})"),
        9 => format!("UPDATE {or} parents SET name = 'w' || ({a} + id % 3) WHERE id % 4 = {b} % 4"),
        10 => format!("UPDATE {or} children SET n = n + {a} % 3 RETURNING n"),
        11 | 12 => format!("DELETE FROM parents WHERE id % 3 = {a} % 3"),
        13 | 14 => format!("DELETE FROM children WHERE n > {a}"),
        15 => format!("DELETE FROM words WHERE rowid % 5 = {a} % 5"),
        16 => format!(
            "CREATE TRIGGER t{} {when} {event} ON {table} BEGIN INSERT INTO log VALUES ({a}); \
             SELECT RAISE({raise}) FROM log WHERE rowid = (SELECT max(rowid) FROM log) \
             AND (SELECT count(*) FROM parents) % 3 = {b} % 3; END",
            a % 3
        ),
        17 => format!("DROP TRIGGER t{}", a % 3),
        18 => "CREATE TABLE extra AS SELECT * FROM tags".to_owned(),
        19 => "DROP TABLE extra".to_owned(),
        20 => format!("ALTER TABLE extra ADD COLUMN c{a} DEFAULT {b}"),
        21 => {
            format!("CREATE INDEX i{} ON {table} ({})", a % 2, ["parent", "name"][b as usize % 2])
        }
        22 => format!("DROP INDEX i{}", a % 2),
        23 => {
            "ALTER TABLE tags RENAME tag TO label; ALTER TABLE tags RENAME label TO tag".to_owned()
        }
        24 => format!("SELECT rowid FROM words('w{a} OR v{b}')"),
        _ => "INSERT INTO words (words) VALUES ('integrity-check'); DELETE FROM log".to_owned(),
    }
}

fn random_text(random: &mut Random) -> String {
    (0..=random.below(3)).map(|_| random_statement(random)).collect::<Vec<_>>().join("; ")
}

fn plain_sqlite() -> Connection {
    paxos_sqlite::initialize().unwrap();
    Connection::open_in_memory().unwrap()
}

/// Runs a text as one transaction.
fn run_plain(plain: &Connection, text: &str) -> Outcome {
    let run = || -> rusqlite::Result<_> {
        plain.execute_batch("BEGIN")?;
        let (mut statements, mut changes, mut rows) = (Batch::new(plain, text), 0, Vec::new());
        while let Some(mut statement) = statements.next()? {
            rows = statement.query_map([], SqlValue::all_of)?.collect::<Result<_, _>>()?;
            let sql = statement.expanded_sql().unwrap();
            if ["INSERT", "UPDATE", "DELETE"].iter().any(|word| sql.trim().starts_with(word)) {
                changes += plain.changes();
            }
        }
        plain.execute_batch("COMMIT").map(|()| (changes, shown(&rows)))
    };
    let outcome = run();
    if !plain.is_autocommit() {
        plain.execute_batch("ROLLBACK").unwrap();
    }
    outcome.map_err(|error| match error {
        rusqlite::Error::SqlInputError { msg, .. } => msg,
        error => error.to_string(),
    })
}

fn outcome(reply: Result<SqlReply, String>) -> Outcome {
    let without_place = |reason: String| reason.split(" (in statement ").next().unwrap().to_owned();
    reply.map(|reply| (reply.changes, shown(&reply.rows))).map_err(without_place)
}

/// The second store commits, restarts and imports at other times than the first.
#[test]
fn stores_with_other_commits_agree_with_a_plain_sqlite() {
    compare_stores(short_or_full(1, 2));
}

#[test]
#[ignore = "slow"]
fn stores_agree_after_every_kind_of_failure() {
    let seeds = std::env::var("SQL_SEEDS").map_or(6, |count| count.parse().unwrap());
    let reasons = compare_stores(seeds);
    for reason in ["UNIQUE", "FOREIGN KEY", "CHECK", "rolled back", "aborted"] {
        assert!(reasons.contains(reason), "no command has failed with {reason}");
    }
}

/// Returns the errors of all failed commands.
fn compare_stores(seeds: u64) -> String {
    let mut reasons = String::new();
    for seed in 0..seeds {
        let (mut random, plain) = (Random::new(seed), plain_sqlite());
        let mut stores = [BareSql::new(), BareSql::new()];
        for step in 0..short_or_full(120, 250) {
            let text = if step == 0 { SCHEMA.to_owned() } else { random_text(&mut random) };
            let expected = run_plain(&plain, &text);
            reasons.extend(expected.clone().err());
            for store in &mut stores {
                assert_eq!(
                    outcome(store.exec(&text)),
                    expected,
                    "seed {seed}, step {step}: {text}"
                );
                match random.below(60) {
                    0 => store.restart(),
                    1 => *store = store.imported(),
                    2..6 => store.commit(),
                    _ => {}
                }
            }
            assert_eq!(stores[0].digest, stores[1].digest, "seed {seed}, step {step}: {text}");
            let sql = CONTENTS[step % CONTENTS.len()];
            let read = stores[0].query(query(sql)).map(|page| (0, shown(&page.rows)));
            assert_eq!(read, run_plain(&plain, sql), "seed {seed}, step {step}: {sql}");
        }
        assert!(stores[0].export() == stores[1].export(), "seed {seed}");
    }
    reasons
}

/// The nodes also compare their digests and their exports.
#[test]
#[ignore = "slow"]
fn a_cluster_under_faults_agrees_with_a_plain_sqlite() {
    compare_a_cluster(0..1);
}

#[test]
#[ignore = "slow"]
fn a_cluster_under_faults_agrees_in_more_seeds() {
    compare_a_cluster(1..3);
}

fn compare_a_cluster(seeds: Range<u64>) {
    for seed in seeds {
        let (plain, count) = (Rc::new(plain_sqlite()), Rc::new(RefCell::new(0)));
        let steps = count.clone();
        let step = async move |client: &Client, random: &mut Random| {
            let number = steps.replace_with(|count| *count + 1);
            let text = if number == 0 { SCHEMA.to_owned() } else { random_text(random) };
            let key = IdempotencyKey::new(&number.to_string(), b"");
            let reply = loop {
                match client.execute_once_as::<Service>(key.clone(), &command(&text)).await {
                    Ok(reply) => break Ok(reply),
                    Err(ClientError::RefusedByService(reason)) => break Err(reason),
                    Err(_) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
                }
            };
            assert_eq!(outcome(reply), run_plain(&plain, &text), "{text}");
            let sql = CONTENTS[number % CONTENTS.len()];
            if number % 3 == 0
                && let Ok(read) =
                    client.query_as::<Service>(&query(sql), ReadLevel::Linearizable).await
            {
                assert_eq!(Ok((0, shown(&read.answer.rows))), run_plain(&plain, sql), "{sql}");
            }
        };
        cluster::<Service>().client(step).seeds([seed]).run();
        assert!(*count.borrow() > 30, "only {count:?} commands");
    }
}

#[test]
fn the_store_passes_the_check_of_the_test_kit() {
    let next = |random: &mut Random, _: &_| {
        command(&if random.below(5) == 0 { SCHEMA.to_owned() } else { random_text(random) })
    };
    let contents = |random: &mut Random, _: &_| query(CONTENTS[random.below(7) as usize]);
    check::<Service>()
        .commands(next)
        .queries(contents)
        .seeds(0..short_or_full(1, 2))
        .steps(20)
        .run();
}
