//! Runs seeds of the simulator; see [`paxos_simulator::simulation`].

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use paxos_simulator::checkers::locks::LockCounts;
use paxos_simulator::simulation::{
    AdaptationCounts, Counts, Plan, Report, Service, run_traced, run_with,
};
use paxos_tests::seeds::{Rate, SeedArguments, SeedResults, run_range};
use serde::{Deserialize, Serialize};

/// Simulate a cluster with random faults: print every event of one seed, or check a range of seeds
#[derive(Parser)]
struct Arguments {
    /// The service that the clients use
    #[arg(long, value_enum, default_value = "sum")]
    service: Kind,

    /// Upgrade the framework node by node, with nodes that go back to the old release
    #[arg(long, conflicts_with = "service")]
    mixed_frameworks: bool,

    #[command(flatten)]
    seeds: SeedArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// One number with a timer: its history must be linearizable
    Sum,
    /// The counter service: its replies, events and reads must follow from the log
    Counter,
    /// A chat: watchers must receive every message exactly once and in order
    Chat,
    /// Locks: each has at most one holder, and is granted in the order of requests
    Lock,
}

fn main() -> ExitCode {
    let Arguments { seeds, service, mixed_frameworks } = Arguments::parse();
    match (service, seeds.seed) {
        (_, None) if mixed_frameworks => run_range::<UpgradeResults>(seeds),
        (_, Some(seed)) if mixed_frameworks => run_one(seed, Plan::with_mixed_frameworks),
        (Kind::Sum, None) => run_range::<SumResults>(seeds),
        (Kind::Counter, None) => run_range::<CounterResults>(seeds),
        (Kind::Chat, None) => run_range::<ChatResults>(seeds),
        (Kind::Lock, None) => run_range::<LockResults>(seeds),
        (Kind::Sum, Some(seed)) => run_one(seed, |plan| plan),
        (Kind::Counter, Some(seed)) => run_one(seed, |plan| plan.with_service(Service::Counter)),
        (Kind::Chat, Some(seed)) => run_one(seed, |plan| plan.with_service(Service::Chat)),
        (Kind::Lock, Some(seed)) => run_one(seed, |plan| plan.with_service(Service::Lock)),
    }
}

/// Runs a seed and prints every event.
fn run_one(seed: u64, change: fn(Plan) -> Plan) -> ExitCode {
    let mut out = std::io::stdout().lock();
    let change = |plan| change(plan).with_adaptation().with_late_faults();
    let (hash, ran) = run_traced(seed, change, &mut |line| {
        // Ignore errors: the reader may close the pipe.
        writeln!(out, "{line}").ok();
    });
    let verdict = if ran.is_ok() { "passed" } else { "failed" };
    if let Err(violation) = ran {
        writeln!(out, "violation: {violation}").ok();
    }
    writeln!(out, "trace hash {hash:016x} {verdict}").ok();
    if verdict == "passed" { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The combined results of several seeds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sums {
    operations: u64,
    slots: u64,
    snapshots: u64,
    restored: u64,
    resumed: u64,
    heard: u64,
    moved: u64,
    lagged: u64,
    rollbacks: u64,
    switches: u64,
    locks: LockCounts,
    counts: Counts,
    /// Faults that happened, by kind.
    faults: BTreeMap<String, u64>,
    /// Simulated milliseconds of clusters with at least three nodes.
    millis: u64,
}

impl Sums {
    fn of(seed: u64, change: fn(Plan) -> Plan) -> Result<Self, String> {
        let report = run_with(seed, |plan| change(plan).with_adaptation().with_late_faults())?;
        let Report {
            nodes, slots, answered, faults, duration, snapshots, restored, resumed, ..
        } = report;
        Ok(Sums {
            operations: answered as u64,
            slots: slots as u64,
            snapshots,
            restored,
            resumed,
            heard: report.received_messages as u64,
            moved: report.moved,
            lagged: report.lagged,
            rollbacks: report.rollbacks,
            switches: report.switched.into(),
            locks: report.locks,
            counts: report.counts,
            faults: faults.by_kind().collect(),
            millis: if nodes >= 3 { duration.as_millis() as u64 } else { 0 },
        })
    }

    fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.slots += other.slots;
        self.snapshots += other.snapshots;
        self.restored += other.restored;
        self.resumed += other.resumed;
        self.heard += other.heard;
        self.moved += other.moved;
        self.lagged += other.lagged;
        self.rollbacks += other.rollbacks;
        self.switches += other.switches;
        self.locks.add(other.locks);
        self.counts.add(other.counts);
        self.millis += other.millis;
        for (kind, count) in other.faults {
            *self.faults.entry(kind).or_default() += count;
        }
    }

    fn summary(&self, rate: Rate) -> String {
        let Sums { operations, slots, snapshots, restored, resumed, faults, millis, .. } = self;
        let hours = *millis as f64 / 3_600_000.0;
        let speed = hours / rate.hours;
        let faults: Vec<_> = faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        format!(
            "{hours:.1} simulated hours of clusters with at least three nodes ({speed:.0} per \
             CPU-hour), {operations} client operations, {slots} slots, {snapshots} snapshots \
             saved, {restored} fetched, {resumed} fetches resumed after a restart; {}; {}",
            self.describe_counts(),
            faults.join(", ")
        )
    }

    fn describe_counts(&self) -> String {
        let Counts {
            keys,
            repeated_keys,
            quiet_seconds,
            late_batches,
            direct_snapshots,
            hash_reports,
            blocked_services,
            planned_steps: _,
            closed_ports,
            strandings,
            refused_copies,
            old_disks,
            stopped_at_forks,
            adaptation,
        } = self.counts;
        format!(
            "{} runs with the latest framework, {keys} idempotency keys, {repeated_keys} repeats \
             of them, {} quiet hours, {late_batches} late batches, {direct_snapshots} snapshots \
             encoded directly, {hash_reports} reports of hashes, {closed_ports} of closed ports; \
             {strandings} leaders with stranded batches, {refused_copies} copies refused after an \
             expiry, {old_disks} disks rolled back, {stopped_at_forks} nodes stopped at a fork, \
             {blocked_services} blocked services; {}",
            self.switches,
            quiet_seconds / 3600,
            describe_adaptation(adaptation)
        )
    }
}

fn describe_adaptation(counts: AdaptationCounts) -> String {
    let AdaptationCounts {
        operator_leases,
        tuned_leases,
        stored_lengths,
        lost_lengths,
        unreported_lengths,
        preferred_transfers,
        true_measurements,
        wrong_measurements,
        burst_losses,
        queue_losses,
    } = counts;
    format!(
        "{operator_leases} lease changes by operators and {tuned_leases} by leaders, \
         {stored_lengths} lengths stored, {lost_lengths} crashes before such a write and \
         {unreported_lengths} just after it, {preferred_transfers} transfers to a higher priority, \
         {true_measurements} true and {wrong_measurements} wrong measurements, {burst_losses} \
         messages lost in bursts and {queue_losses} at full queues"
    )
}

/// The results of the sum.
#[derive(Default, Serialize, Deserialize)]
struct SumResults(Sums);

impl SeedResults for SumResults {
    const PROGRAM: &str = "simulate";

    fn run(seed: u64) -> Result<Self, String> {
        Sums::of(seed, |plan| plan).map(SumResults)
    }

    fn add(&mut self, other: Self) {
        self.0.add(other.0);
    }

    fn summary(&self, rate: Rate) -> String {
        self.0.summary(rate)
    }
}

/// The results of the counter service.
#[derive(Default, Serialize, Deserialize)]
struct CounterResults(Sums);

impl SeedResults for CounterResults {
    const PROGRAM: &str = "simulate";
    const ARGUMENTS: &[&str] = &["--service", "counter"];

    fn run(seed: u64) -> Result<Self, String> {
        Sums::of(seed, |plan| plan.with_service(Service::Counter)).map(CounterResults)
    }

    fn add(&mut self, other: Self) {
        self.0.add(other.0);
    }

    fn summary(&self, rate: Rate) -> String {
        self.0.summary(rate)
    }
}

/// The results of the chat service.
#[derive(Default, Serialize, Deserialize)]
struct ChatResults(Sums);

impl SeedResults for ChatResults {
    const PROGRAM: &str = "simulate";
    const ARGUMENTS: &[&str] = &["--service", "chat"];

    fn run(seed: u64) -> Result<Self, String> {
        Sums::of(seed, |plan| plan.with_service(Service::Chat)).map(ChatResults)
    }

    fn add(&mut self, other: Self) {
        self.0.add(other.0);
    }

    fn summary(&self, rate: Rate) -> String {
        let Sums { heard, moved, lagged, .. } = self.0;
        format!(
            "{heard} messages received by watchers, which changed nodes {moved} times and lagged \
             {lagged} times; {}",
            self.0.summary(rate)
        )
    }
}

/// The results of the lock service.
#[derive(Default, Serialize, Deserialize)]
struct LockResults(Sums);

impl SeedResults for LockResults {
    const PROGRAM: &str = "simulate";
    const ARGUMENTS: &[&str] = &["--service", "lock"];

    fn run(seed: u64) -> Result<Self, String> {
        Sums::of(seed, |plan| plan.with_service(Service::Lock)).map(LockResults)
    }

    fn add(&mut self, other: Self) {
        self.0.add(other.0);
    }

    fn summary(&self, rate: Rate) -> String {
        let LockCounts { grants, from_queue, joined, expired, renewed, left, late, fenced } =
            self.0.locks;
        format!(
            "{grants} grants, {from_queue} of them to waiting clients and {joined} of locks \
             that others held in shared mode, {expired} ended by session expiry, {renewed} \
             renewals, {left} waits without a grant, {late} late requests, {fenced} tokens \
             rejected by the protected resource; {}",
            self.0.summary(rate)
        )
    }
}

/// The results of clusters with mixed releases of the framework.
#[derive(Default, Serialize, Deserialize)]
struct UpgradeResults(Sums);

impl SeedResults for UpgradeResults {
    const PROGRAM: &str = "simulate";
    const ARGUMENTS: &[&str] = &["--mixed-frameworks"];

    fn run(seed: u64) -> Result<Self, String> {
        Sums::of(seed, Plan::with_mixed_frameworks).map(UpgradeResults)
    }

    fn add(&mut self, other: Self) {
        self.0.add(other.0);
    }

    fn summary(&self, rate: Rate) -> String {
        let Sums { switches, rollbacks, .. } = self.0;
        format!(
            "{switches} clusters switched, {rollbacks} nodes went back; {}",
            self.0.summary(rate)
        )
    }
}
