//! Nodes of the counter with a database. `tests/system/power/on-disk` uses them.
//!
//! The variable `STORE` chooses the store: `keys`, `sqlite`, `memory`, or else redb. Without it,
//! the name of a link to the program does. The ready stores also restore the backups of `counter`.
//! The variable `FAILS` lets commands fail: see [`paxos_test_stores::failures`].
//! In memory, the nodes also serve `POST /double`, whose idempotency keys get memos.

use std::env;
use std::process::ExitCode;

use counter::{Answer, CounterService, Query};
use paxos_actors::OnDisk;
use paxos_actors::StateMachine;
use paxos_actors::http::{HttpCallerOf, HttpError, JsonBody, Method, web};
use paxos_app::Program;
use paxos_kv::KvStore;
use paxos_sqlite::{SqlStore, params};
use paxos_test_stores::Command;
use paxos_test_stores::disk_counters::{DatabaseFaults, DiskCounters};
use paxos_test_stores::memory_counters::MemoryCounters;
use paxos_test_stores::ready_counters::ReadyCounters;

type OnKeys = OnDisk<KvStore<ReadyCounters>>;
type OnSqlite = OnDisk<SqlStore<ReadyCounters>>;

fn main() -> ExitCode {
    let commits_apart = env::var_os("COMMITS_APART").is_some();
    let faults = DatabaseFaults { commits_apart, ..DatabaseFaults::default() };
    let store = env::var("STORE").ok().or(env::args().next()).unwrap_or_default();
    match store.rsplit('/').next() {
        Some("memory") => Program::<MemoryCounters>::new()
            .route(Method::POST, "/double", double)
            .route(Method::POST, "/panic", panic_with_body)
            .run(),
        Some("keys") => Program::<OnKeys>::new()
            .convert_from(|old: CounterService, store| {
                store.fill(counters_of(&old), |keys, (name, value)| keys.put_as(name, &value))
            })
            .run(),
        Some("sqlite") => Program::<OnSqlite>::new()
            .convert_from(|old: CounterService, store| {
                store.fill(counters_of(&old), |database, (name, value)| {
                    let insert = "INSERT INTO counters VALUES (?, ?)";
                    database.execute(insert, params![name, value as i64])?;
                    Ok(())
                })
            })
            .run(),
        _ => Program::<OnDisk<DiskCounters>>::new()
            .node(move |node| node.database(faults.clone()))
            .run(),
    }
}

/// Reads and doubles one counter after the other, and answers with the values that it has read.
/// The samples in `tests/releases` have its queries and commands, so these must not change.
async fn double(
    caller: HttpCallerOf<MemoryCounters>,
    names: JsonBody<Vec<String>>,
) -> Result<web::Json<Vec<u64>>, HttpError> {
    let mut values = Vec::new();
    for name in names.0 {
        let Answer::Value(value) = caller.query(&Query::Get { name: name.clone() }).await? else {
            return Err(HttpError::invalid("the answer does not match the query"));
        };
        let reply = caller.execute(&Command::Incr { name, by: value }).await?;
        reply.map_err(|error| HttpError::rejected(&error))?;
        values.push(value);
    }
    Ok(web::Json(values))
}

async fn panic_with_body(
    _: HttpCallerOf<MemoryCounters>,
    body: JsonBody<String>,
) -> Result<String, HttpError> {
    panic!("this route has a bug for {}", body.0)
}

fn counters_of(service: &CounterService) -> Vec<(String, u64)> {
    let mut all: Vec<(String, u64)> = Vec::new();
    loop {
        let after = all.last().map(|(name, _)| name.clone());
        match service.query(Query::List { after }) {
            Answer::Page(page) if !page.is_empty() => all.extend(page),
            _ => return all,
        }
    }
}
