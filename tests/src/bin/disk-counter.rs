//! Nodes of the counter with a database. `tests/power/on-disk` uses them.

use std::process::ExitCode;

use paxos_actors::OnDisk;
use paxos_app::Program;
use paxos_tests::disk_counters::{DatabaseFaults, DiskCounters};

fn main() -> ExitCode {
    let commits_apart = std::env::var_os("COMMITS_APART").is_some();
    let faults = DatabaseFaults { commits_apart, ..DatabaseFaults::default() };
    Program::<OnDisk<DiskCounters>>::new().node(move |node| node.database(faults.clone())).run()
}
