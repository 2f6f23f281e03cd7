//! The service of the README with its allocator, for `tests/bench/peers/bill`. `billed-store
//! rounds` is the client of this service and of `disk_kv`.

mod rounds;

use std::env;
use std::process::ExitCode;

use clap::Parser;
use paxos_test_stores::map::MapStore;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    if env::args().nth(1).as_deref() != Some("rounds") {
        return Ok(paxos_app::main::<MapStore>());
    }
    rounds::Rounds::parse_from(env::args().skip(1)).run()?;
    Ok(ExitCode::SUCCESS)
}
