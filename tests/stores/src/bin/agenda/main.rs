//! The program of [`paxos_test_stores::agenda`] in memory, with two subcommands of its own.
//!
//! Its handler appends each mail to the file that the text of the mail names, with its id. If the
//! folder of that file is missing, the attempt fails. A few other texts stand for bad receivers.

mod bench;

use std::fs::File;
use std::io::Write;
use std::process::ExitCode;

use clap::Subcommand;
use paxos_app::exit::Exit;
use paxos_app::{DeliveryResult, Undeliverable};
use paxos_test_stores::agenda::faults::run_seed;
use paxos_test_stores::agenda::in_memory::Agenda;
use paxos_test_stores::agenda::{MAILS, Mail};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Subcommand)]
enum Own {
    /// Run nodes in virtual time under faults; the seeds take turns among the kinds of state
    Seeds {
        /// The first seed
        first: u64,
        /// The number of seeds
        #[arg(default_value_t = 1)]
        count: u64,
    },
    /// Measure commands beside pending entries, and bursts of messages and effects
    Bench(bench::Bench),
}

fn main() -> ExitCode {
    paxos_app::program::<Agenda>().deliver(MAILS, deliver).run_with(|own, _| match own {
        Own::Seeds { first, count } => Ok(run_seeds(first, count)),
        Own::Bench(bench) => bench.run().map(|()| Exit::Done),
    })
}

async fn deliver(Mail { token, text }: Mail, id: u64) -> DeliveryResult {
    match text.as_str() {
        "nobody" => Err(Undeliverable("no such address".to_owned()).into()),
        "hang" => std::future::pending().await,
        "panic" => panic!("a planted bug in the handler"),
        path => {
            let mut file = File::options().append(true).create(true).open(path)?;
            Ok(file.write_all(format!("{id} {token}\n").as_bytes())?)
        }
    }
}

fn run_seeds(first: u64, count: u64) -> Exit {
    let findings = (first..first + count).filter_map(|seed| run_seed(seed).err());
    let failed = findings.inspect(|finding| println!("{finding}")).count();
    println!("{count} seeds, {failed} failed");
    if failed == 0 { Exit::Done } else { Exit::CheckFailed }
}
