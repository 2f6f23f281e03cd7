//! Measures the roles, sessions and state machines of three nodes; see [`in_memory`].

mod in_memory;

use std::time::Instant;

use clap::Parser;
// The allocator of the apps.
use paxos_tests as _;

use crate::in_memory::Cluster;

/// Measure the throughput of the protocol and the counter service, without a network or disks
#[derive(Parser)]
struct Arguments {
    /// Number of clients; each has one command outstanding
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..))]
    clients: u64,
    /// Number of commands
    #[arg(long, default_value_t = 1_000_000)]
    commands: u64,
}

fn main() {
    let Arguments { clients, commands } = Arguments::parse();
    let mut cluster = Cluster::new(clients as usize);
    let start = Instant::now();
    let rounds = commands.div_ceil(clients);
    (1..=rounds).for_each(|sequence| cluster.increment(sequence));
    println!("{:.0} commands/s", (rounds * clients) as f64 / start.elapsed().as_secs_f64());
}
