//! Compares the counter with etcd, raft-rs, OmniPaxos and the practical limit, on this machine.
//!
//! The limit is [`limit`]: three processes that replicate commands over QUIC with the same threads,
//! batches and syncs, but without Paxos, sessions, a state and client certificates.
//!
//! The systems run in turn, in several rounds, because other programs may use the machine too. So
//! compare the ratios, not the figures themselves.

mod copy;
mod counter;
mod etcd;
mod limit;
mod load;
mod omnipaxos;
mod quic;
mod raft_rs;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand, ValueEnum};

use crate::load::{Measurement, Operation, Workload};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Compare the counter with etcd, raft-rs, OmniPaxos and the practical limit
#[derive(Parser)]
struct Line {
    /// The program of the counter
    #[arg(long, value_name = "FILE", default_value = "target/dist/counter")]
    counter: PathBuf,
    /// The program that runs the core of the counter in memory
    #[arg(long, value_name = "FILE", default_value = "target/release/core-speed")]
    core: PathBuf,
    /// How often each system runs each workload
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Measure only this system, for example to profile it
    #[arg(long, value_enum)]
    only: Option<System>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node of the practical limit; the benchmark calls this itself
    #[command(hide = true)]
    Limit(limit::Node),
    /// Compare only the core of the counter with raft-rs and OmniPaxos, in memory
    Memory,
    /// Compare the throughput with larger commands and more clients
    Growth,
    /// Compare how long clients wait after the leader was killed
    Failover,
    /// Print the puts of 256 bytes to random keys per second that etcd does, for `large-state`
    RandomPuts { clients: usize },
    /// Print the bytes per second at which bare QUIC copies a file, for `large-state`
    Copy { file: PathBuf },
}

const SMALL: Operation = Operation::Command { bytes: 64 };
const LARGE: Operation = Operation::Command { bytes: 64 << 10 };

const WORKLOADS: [Workload; 6] = [
    Workload { operation: SMALL, clients: 1, connections: 1 },
    Workload { operation: SMALL, clients: 64, connections: 64 },
    Workload { operation: SMALL, clients: 1024, connections: 64 },
    Workload { operation: LARGE, clients: 64, connections: 64 },
    Workload { operation: Operation::LinearizableRead, clients: 64, connections: 64 },
    Workload { operation: Operation::LeaseRead, clients: 64, connections: 64 },
];

/// Larger commands, and then more clients.
const GROWTH: [Workload; 7] = [
    Workload { operation: Operation::Command { bytes: 16 }, clients: 64, connections: 64 },
    Workload { operation: Operation::Command { bytes: 1 << 10 }, clients: 64, connections: 64 },
    Workload { operation: Operation::Command { bytes: 16 << 10 }, clients: 64, connections: 64 },
    Workload { operation: Operation::Command { bytes: 1_000_000 }, clients: 64, connections: 64 },
    Workload { operation: SMALL, clients: 16, connections: 16 },
    Workload { operation: SMALL, clients: 256, connections: 64 },
    Workload { operation: SMALL, clients: 4096, connections: 64 },
];

/// The number of commands in each measurement in memory.
const COMMANDS_IN_MEMORY: usize = 1_000_000;

/// A system under test.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum System {
    Etcd,
    Counter,
    Limit,
}

const SYSTEMS: [(System, &str); 3] =
    [(System::Etcd, "etcd"), (System::Counter, "counter"), (System::Limit, "practical limit")];

fn main() -> anyhow::Result<()> {
    let line = Line::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match &line.command {
        Some(Command::Limit(node)) => runtime.block_on(node.run()),
        Some(Command::Memory) => line.compare_in_memory(),
        Some(Command::Growth) => runtime.block_on(line.compare(&GROWTH)),
        Some(Command::Failover) => runtime.block_on(line.compare_failover()),
        Some(Command::RandomPuts { clients }) => {
            let puts = etcd::random_puts(*clients, Duration::from_secs(line.seconds));
            println!("{:.0}", runtime.block_on(puts)?.per_second);
            Ok(())
        }
        Some(Command::Copy { file }) => {
            println!("{:.0}", runtime.block_on(copy::measure(file))?);
            Ok(())
        }
        None => {
            runtime.block_on(line.compare(&WORKLOADS))?;
            line.compare_in_memory()
        }
    }
}

impl Line {
    async fn compare(&self, workloads: &[Workload]) -> anyhow::Result<()> {
        let mut systems = SYSTEMS.to_vec();
        systems.retain(|(system, _)| self.only.is_none_or(|only| *system == only));
        if systems.iter().any(|(system, _)| *system == System::Etcd) && !etcd::is_installed() {
            println!("etcd is not installed (Debian package etcd-server): it is left out");
            systems.retain(|(system, _)| *system != System::Etcd);
        }
        println!("medians of {} rounds [range]\n", self.rounds);
        println!(
            "clients x connections  system           operations/s               p50 ms  p99 ms"
        );
        for &workload in workloads {
            let mut systems = systems.clone();
            if !matches!(workload.operation, Operation::Command { .. }) {
                systems.retain(|(system, _)| *system != System::Limit);
            }
            let mut measured = vec![Vec::new(); systems.len()];
            for _ in 0..self.rounds {
                for (results, (system, name)) in measured.iter_mut().zip(&systems) {
                    let result = self.measure(*system, workload).await;
                    results.push(result.with_context(|| format!("{name} failed"))?);
                }
            }
            let medians: Vec<_> = measured.iter().map(|results| medians(results)).collect();
            for (((_, name), results), median) in systems.iter().zip(&measured).zip(&medians) {
                let rates = results.iter().map(|result| result.per_second);
                let (low, high) =
                    (rates.clone().fold(f64::MAX, f64::min), rates.fold(0.0, f64::max));
                let rate = format!("{:.0} [{low:.0}, {high:.0}]", median.per_second);
                println!(
                    "{:<22} {name:<16} {rate:<26} {:>6.2} {:>7.2}",
                    workload.to_string(),
                    median.p50_ms,
                    median.p99_ms
                );
            }
            let of = |wanted: System| {
                let place = systems.iter().position(|(system, _)| *system == wanted)?;
                Some(medians[place])
            };
            for (other, name) in [(System::Etcd, "etcd"), (System::Limit, "the limit")] {
                if let (Some(counter), Some(other)) = (of(System::Counter), of(other)) {
                    println!(
                        "    counter / {name}: {:.2} x throughput, {:.2} x p50, {:.2} x p99",
                        counter.per_second / other.per_second,
                        counter.p50_ms / other.p50_ms,
                        counter.p99_ms / other.p99_ms
                    );
                }
            }
        }
        Ok(())
    }

    /// Kills the leader under load, and compares the longest time without an answer to any client.
    async fn compare_failover(&self) -> anyhow::Result<()> {
        let (mut own, mut etcd) = (Vec::new(), Vec::new());
        for _ in 0..self.rounds {
            own.push(counter::failover(&self.counter)?);
            etcd.push(etcd::failover().await?.as_secs_f64() * 1000.0);
        }
        println!("longest time without an answer after the leader was killed, in ms:");
        println!("counter {:.0}, etcd {:.0}", median(own), median(etcd));
        Ok(())
    }

    /// Compares the core of the counter, which has sessions and replies, with other libraries.
    fn compare_in_memory(&self) -> anyhow::Result<()> {
        println!("\nin memory: clients  counter/s  raft-rs/s  OmniPaxos/s");
        for clients in [64, 1024] {
            let mut measured = [const { Vec::new() }; 3];
            for _ in 0..self.rounds {
                let results = [
                    counter::measure_core(&self.core, clients, COMMANDS_IN_MEMORY)?,
                    raft_rs::measure(clients, COMMANDS_IN_MEMORY)?,
                    omnipaxos::measure(clients, COMMANDS_IN_MEMORY)?,
                ];
                measured.iter_mut().zip(results).for_each(|(rates, rate)| rates.push(rate));
            }
            let [own, raft, omnipaxos] = measured.map(median);
            println!("{clients:>18} {own:>10.0} {raft:>10.0} {omnipaxos:>12.0}");
        }
        Ok(())
    }

    async fn measure(&self, system: System, workload: Workload) -> anyhow::Result<Measurement> {
        let duration = Duration::from_secs(self.seconds);
        match system {
            System::Etcd => etcd::measure(workload, duration).await,
            System::Counter => counter::measure(&self.counter, workload, duration),
            System::Limit => {
                let Operation::Command { bytes } = workload.operation else {
                    bail!("the practical limit has no reads")
                };
                limit::measure(workload, bytes, duration).await
            }
        }
    }
}

/// The median of each figure.
fn medians(results: &[Measurement]) -> Measurement {
    let of = |figure: fn(&Measurement) -> f64| median(results.iter().map(figure).collect());
    Measurement {
        per_second: of(|it| it.per_second),
        p50_ms: of(|it| it.p50_ms),
        p99_ms: of(|it| it.p99_ms),
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
