//! Nodes of the counter with a database. `tests/power/on-disk` uses them.
//!
//! The variable `STORE` chooses the database: `keys`, `sqlite`, or else redb.

use std::env;
use std::process::ExitCode;

use paxos_actors::OnDisk;
use paxos_actors::http::Routes;
use paxos_app::Program;
use paxos_kv::KvStore;
use paxos_sqlite::SqlStore;
use paxos_test_stores::disk_counters::{DatabaseFaults, DiskCounters};
use paxos_test_stores::ready_counters::ReadyCounters;

type OnKeys = OnDisk<KvStore<ReadyCounters>>;
type OnSqlite = OnDisk<SqlStore<ReadyCounters>>;

fn main() -> ExitCode {
    let commits_apart = env::var_os("COMMITS_APART").is_some();
    let faults = DatabaseFaults { commits_apart, ..DatabaseFaults::default() };
    let program = Program::<OnDisk<DiskCounters>>::new();
    match env::var("STORE").as_deref() {
        Ok("keys") => program.serve_with(|serve| serve.run::<OnKeys>(Routes::NONE)),
        Ok("sqlite") => program.serve_with(|serve| serve.run::<OnSqlite>(Routes::NONE)),
        _ => program.node(move |node| node.database(faults.clone())),
    }
    .run()
}
