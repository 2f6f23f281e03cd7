//! Long checks of the store on SQLite. They need a release build.

mod costs;

use std::process::ExitCode;

use clap::Parser;
use paxos_test_stores::sql_replicas::{COMMANDS, check_seed};

/// Long checks of the store on SQLite
#[derive(Parser)]
enum Check {
    /// Run odd SQL on a warm, a restarted and an importing store, which must stay equal
    Seeds {
        /// The first seed
        first: u64,
        /// The seed after the last one
        end: u64,
        /// Print each command
        #[arg(long)]
        verbose: bool,
    },
    /// Measure each function, module and pragma with its worst known input, at two sizes
    Costs {
        /// Only those whose names contain this text
        #[arg(default_value = "")]
        only: String,
    },
}

fn main() -> ExitCode {
    let has_passed = match Check::parse() {
        Check::Seeds { first, end, verbose } => check_seeds(first, end, verbose),
        Check::Costs { only } => costs::measure(&only),
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// A failure panics, after the line with its seed.
fn check_seeds(first: u64, end: u64, is_verbose: bool) -> bool {
    let mut succeeded = 0;
    for seed in first..end {
        println!("seed {seed}");
        succeeded += check_seed(seed, |text| {
            if is_verbose {
                println!("  {text}");
            }
        });
    }
    let commands = (first..end).count() * COMMANDS;
    println!("all seeds passed; {succeeded} of {commands} commands succeeded");
    succeeded > 0
}
