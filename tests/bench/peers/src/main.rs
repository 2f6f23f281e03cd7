//! Compares the counter with etcd, openraft, raft-rs, OmniPaxos and the practical limit.
//!
//! The limit is [`limit`]: three processes that replicate commands over QUIC with the same threads
//! and syncs, but without Paxos, sessions, a state and client certificates.
//!
//! The systems run in turn, in several rounds, because other programs may use the machine too. So
//! compare the ratios, not the figures themselves.

mod counter;
mod etcd;
mod heartbeats;
mod http;
mod limit;
mod load;
mod omnipaxos;
mod openraft;
mod overload;
mod quic;
mod raft_rs;
mod service;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand, ValueEnum};

use crate::load::{Measurement, Operation, Workload, median};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Compare the counter with etcd, openraft, raft-rs, OmniPaxos and the practical limit
#[derive(Parser)]
struct Line {
    /// The program of the counter
    #[arg(long, value_name = "FILE", default_value = "target/dist/counter")]
    counter: PathBuf,
    /// The program that runs the core of the counter in memory
    #[arg(long, value_name = "FILE", default_value = "target/dist/core-speed")]
    core: PathBuf,
    /// The program that runs three nodes of the counter in one process
    #[arg(long, value_name = "FILE", default_value = "target/dist/graph-speed")]
    graph: PathBuf,
    /// How often each system runs each workload
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Seconds of load before each measurement; the memory of a new node still grows [default: 0.5]
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u64>,
    /// Measure only these systems, for example to profile one
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<System>,
    /// Measure only these rows of the first table
    #[arg(long, value_delimiter = ',', value_parser = WORKLOADS.map(|(name, _)| name))]
    rows: Vec<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node of the practical limit; the benchmark calls this itself
    #[command(hide = true)]
    Limit(limit::Node),
    /// Only exchange heartbeats, for `tests/bench/peers/idle`
    #[command(hide = true)]
    Heartbeats(heartbeats::Node),
    /// Compare only in memory: the core with raft-rs and OmniPaxos, the actors with openraft
    Memory,
    /// Compare the throughput with larger commands and more clients
    Growth,
    /// Compare the latency at 50 and 90 % of the highest rate of each system
    Latency,
    /// Offer the counter twice its capacity
    Overload(overload::Overload),
    /// Compare how long clients wait after the leader was killed
    Failover,
    /// Fill etcd with keys, and print its figures as JSON, for `tests/bench/peers/stores`
    Store { keys: u64, fill_bytes: usize, get_seconds: u64 },
}

const SMALL: Operation = Operation::Command { bytes: 64 };
const LARGE: Operation = Operation::Command { bytes: 64 << 10 };

const WORKLOADS: [(&str, Workload); 10] = [
    ("1", Workload::of(SMALL, 1)),
    ("64", Workload::of(SMALL, 64)),
    ("1024", Workload::of(SMALL, 1024)),
    ("64k", Workload::of(LARGE, 64)),
    ("1m", Workload::of(Operation::Command { bytes: 1_000_000 }, 64)),
    ("read", Workload::of(Operation::LinearizableRead, 64)),
    ("lease", Workload::of(Operation::LeaseRead, 64)),
    ("http", Workload::of(Operation::Http, 64)),
    ("5-nodes", Workload { nodes: 5, ..Workload::of(SMALL, 64) }),
    ("7-nodes", Workload { nodes: 7, ..Workload::of(SMALL, 64) }),
];

/// Larger commands, and then more clients.
const GROWTH: [Workload; 5] = [
    Workload::of(Operation::Command { bytes: 1 << 10 }, 64),
    Workload::of(Operation::Command { bytes: 16 << 10 }, 64),
    Workload::of(SMALL, 16),
    Workload::of(SMALL, 256),
    Workload::of(SMALL, 4096),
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
        Some(Command::Heartbeats(node)) => runtime.block_on(node.run()),
        Some(Command::Memory) => line.compare_in_memory(),
        Some(Command::Growth) => runtime.block_on(line.compare(&GROWTH)),
        Some(Command::Latency) => runtime.block_on(line.compare_latency()),
        Some(Command::Overload(overload)) => {
            let duration = Duration::from_secs(line.seconds);
            runtime.block_on(overload.run(&line.counter, line.rounds, line.warm_up(), duration))
        }
        Some(Command::Failover) => runtime.block_on(line.compare_failover()),
        Some(Command::Store { keys, fill_bytes, get_seconds }) => {
            let durations = [*get_seconds, line.seconds].map(Duration::from_secs);
            let results = runtime.block_on(etcd::store(*keys, *fill_bytes, durations))?;
            let figures = results.into_iter().map(|(name, it)| {
                (name, serde_json::json!({"per_second": it.per_second, "p99_ms": it.p99_ms}))
            });
            println!("{}", serde_json::Value::from_iter(figures));
            Ok(())
        }
        None if !line.rows.is_empty() => runtime.block_on(line.compare(&line.workloads())),
        None => {
            runtime.block_on(line.compare(&line.workloads()))?;
            runtime.block_on(line.compare_latency())?;
            line.compare_in_memory()
        }
    }
}

impl Line {
    fn warm_up(&self) -> Duration {
        self.warm_up.map_or(load::WARM_UP, Duration::from_secs)
    }

    fn workloads(&self) -> Vec<Workload> {
        let is_chosen = |name: &str| self.rows.is_empty() || self.rows.iter().any(|it| it == name);
        WORKLOADS.into_iter().filter(|(name, _)| is_chosen(name)).map(|(_, it)| it).collect()
    }

    fn systems(&self) -> Vec<(System, &'static str)> {
        let mut systems = SYSTEMS.to_vec();
        systems.retain(|(system, _)| self.only.is_empty() || self.only.contains(system));
        systems.retain(|(system, _)| *system != System::Etcd || etcd::version().is_some());
        systems
    }

    async fn compare(&self, workloads: &[Workload]) -> anyhow::Result<()> {
        let systems = self.systems();
        let missing = "etcd is not installed (Debian package etcd-server): it is left out";
        println!("{}", etcd::version().as_deref().unwrap_or(missing));
        println!(
            "medians of {} rounds [range]; failed and busy calls of all rounds\n",
            self.rounds
        );
        println!(
            "clients x connections    system           operations/s               p50 ms  p99 ms  \
             failed"
        );
        for &workload in workloads {
            let mut systems = systems.clone();
            if workload.operation == Operation::Http {
                systems.retain(|(system, _)| matches!(system, System::Etcd | System::Counter));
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
                    "{:<24} {name:<16} {rate:<26} {:>6.2} {:>7.2} {:>7}",
                    workload.to_string(),
                    median.p50_ms,
                    median.p99_ms,
                    median.failed
                );
            }
            print_ratios(&systems, &medians);
        }
        Ok(())
    }

    /// The speed of the machine varies, so each rate follows from the capacity just before it.
    async fn compare_latency(&self) -> anyhow::Result<()> {
        const PERCENTS: [u64; 3] = [100, 90, 50];
        let (systems, full) = (self.systems(), Workload::of(SMALL, 1024));
        let mut measured = PERCENTS.map(|_| vec![Vec::new(); systems.len()]);
        for _ in 0..self.rounds {
            for (place, (system, _)) in systems.iter().enumerate() {
                let capacity = self.measure(*system, full).await?;
                measured[0][place].push(capacity);
                for (results, percent) in measured.iter_mut().zip(PERCENTS).skip(1) {
                    let rate = Some(capacity.per_second as u64 * percent / 100);
                    results[place].push(self.measure(*system, Workload { rate, ..full }).await?);
                }
            }
        }
        println!("\n1024 x 64, 64 B   share  offered/s  reached/s  p50 ms  p99 ms  failed");
        let measured = measured.map(|share| Vec::from_iter(share.iter().map(|it| medians(it))));
        for (results, percent) in measured.iter().zip(PERCENTS) {
            for (((_, name), result), capacity) in systems.iter().zip(results).zip(&measured[0]) {
                let rate = capacity.per_second as u64 * percent / 100;
                let Measurement { per_second, p50_ms, p99_ms, failed } = result;
                println!(
                    "{name:<17} {percent:>3} % {rate:>10} {per_second:>10.0} {p50_ms:>7.2} \
                     {p99_ms:>7.2} {failed:>7}"
                );
            }
            print_ratios(&systems, results);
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

    /// All of them decode each command, run it in a session, and encode its reply.
    fn compare_in_memory(&self) -> anyhow::Result<()> {
        let [raft, omnipaxos, openraft] = ["raft", "omnipaxos", "openraft"].map(version_of);
        println!(
            "\nin memory, commands/s: raft-rs {raft}, OmniPaxos {omnipaxos}, openraft {openraft}"
        );
        println!("clients       core    raft-rs  OmniPaxos     actors   openraft");
        for clients in [64, 1024] {
            let mut measured = [const { Vec::new() }; 5];
            for _ in 0..self.rounds {
                let results = [
                    counter::measure_in_memory(&self.core, clients, COMMANDS_IN_MEMORY)?,
                    raft_rs::measure(clients, COMMANDS_IN_MEMORY)?,
                    omnipaxos::measure(clients, COMMANDS_IN_MEMORY)?,
                    counter::measure_in_memory(&self.graph, clients, COMMANDS_IN_MEMORY)?,
                    openraft::measure(clients, COMMANDS_IN_MEMORY)?,
                ];
                measured.iter_mut().zip(results).for_each(|(rates, rate)| rates.push(rate));
            }
            println!("{clients:>7}{}", measured.map(|it| format!("{:>11.0}", median(it))).concat());
        }
        Ok(())
    }

    async fn measure(&self, system: System, workload: Workload) -> anyhow::Result<Measurement> {
        let duration = Duration::from_secs(self.seconds);
        let workload = Workload { warm_up: self.warm_up(), ..workload };
        match system {
            System::Etcd => etcd::measure(workload, duration).await,
            System::Counter => counter::measure(&self.counter, workload, duration).await,
            System::Limit => limit::measure(workload, duration).await,
        }
    }
}

/// Compares the counter with the other systems.
fn print_ratios(systems: &[(System, &str)], results: &[Measurement]) {
    let (counters, others): (Vec<_>, Vec<_>) =
        systems.iter().zip(results).partition(|((system, _), _)| *system == System::Counter);
    for ((_, name), counter) in counters {
        for ((_, other_name), other) in &others {
            println!(
                "    {name} / {other_name}: {:.2} x throughput, {:.2} x p50, {:.2} x p99",
                counter.per_second / other.per_second,
                counter.p50_ms / other.p50_ms,
                counter.p99_ms / other.p99_ms
            );
        }
    }
}

/// The version of a crate in this program.
fn version_of(name: &str) -> &'static str {
    let found =
        include_str!("../Cargo.lock").split_once(&format!("name = \"{name}\"\nversion = \""));
    found.and_then(|(_, rest)| rest.split('"').next()).expect("the crate is a dependency")
}

/// The median of each figure, and the sum of the failed calls.
fn medians(results: &[Measurement]) -> Measurement {
    let of = |figure: fn(&Measurement) -> f64| median(results.iter().map(figure).collect());
    Measurement {
        per_second: of(|it| it.per_second),
        p50_ms: of(|it| it.p50_ms),
        p99_ms: of(|it| it.p99_ms),
        failed: results.iter().map(|it| it.failed).sum(),
    }
}
