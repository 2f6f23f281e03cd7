//! The service of the README with the allocator of the system, for
//! `tests/bench/state/state-memory`. `map-store measure` runs its clients.

mod measure;

use std::env;
use std::process::ExitCode;

use clap::Parser;
use paxos_test_stores::map::MapStore;

fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    if env::args().nth(1).as_deref() != Some("measure") {
        return Ok(paxos_app::main::<MapStore>());
    }
    println!("{}", measure::Measurement::parse_from(env::args().skip(1)).run()?);
    Ok(ExitCode::SUCCESS)
}
