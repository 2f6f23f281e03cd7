//! Runs seeds of the simulator; see [`paxos_simulator::simulation`].

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use derive_more::AddAssign;
use paxos_simulator::checkers::locks::LockCounts;
use paxos_simulator::simulation::{
    AdaptationCounts, Counts, DropCounts, Plan, QueueCounts, Report, Service, run_traced, run_with,
};
use paxos_tests::seeds::{FaultsByKind, Rate, SeedArguments, SeedRuns, run_range};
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

    /// Wipe disks at random, and let their nodes rejoin
    #[arg(long, conflicts_with_all = ["service", "mixed_frameworks"])]
    rejoins: bool,

    /// Let programs fail at some commands, which the cluster drops if every replica fails
    #[arg(long, conflicts_with = "service")]
    failing_commands: bool,

    /// Let programs also fail in hooks, before which replicas wait for a corrected program
    #[arg(long, requires = "failing_commands")]
    failing_hooks: bool,

    /// Keep almost no votes and values in memory, so that nodes read them from their logs
    #[arg(long)]
    eviction: bool,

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
    #[value(skip)]
    MixedFrameworks,
    #[value(skip)]
    Rejoins,
}

fn main() -> ExitCode {
    let Arguments {
        seeds,
        service,
        mixed_frameworks,
        rejoins,
        failing_commands,
        failing_hooks,
        eviction,
    } = Arguments::parse();
    let kind = if mixed_frameworks {
        Kind::MixedFrameworks
    } else if rejoins {
        Kind::Rejoins
    } else {
        service
    };
    let runs = Simulations::new(kind, failing_commands, failing_hooks, eviction);
    match seeds.seed {
        Some(seed) => run_one(seed, &runs),
        None => run_range(&runs, seeds),
    }
}

/// The runs that the arguments ask for.
struct Simulations {
    kind: Kind,
    has_failing_commands: bool,
    has_failing_hooks: bool,
    has_eviction: bool,
    arguments: Vec<&'static str>,
}

impl Simulations {
    fn new(
        kind: Kind,
        has_failing_commands: bool,
        has_failing_hooks: bool,
        has_eviction: bool,
    ) -> Self {
        let mut arguments = match kind {
            Kind::Sum => vec![],
            Kind::Counter => vec!["--service", "counter"],
            Kind::Chat => vec!["--service", "chat"],
            Kind::Lock => vec!["--service", "lock"],
            Kind::MixedFrameworks => vec!["--mixed-frameworks"],
            Kind::Rejoins => vec!["--rejoins"],
        };
        if has_failing_commands {
            arguments.push("--failing-commands");
        }
        if has_failing_hooks {
            arguments.push("--failing-hooks");
        }
        if has_eviction {
            arguments.push("--eviction");
        }
        Simulations { kind, has_failing_commands, has_failing_hooks, has_eviction, arguments }
    }

    fn change(&self, plan: Plan) -> Plan {
        let plan = match self.kind {
            Kind::Sum => plan,
            Kind::Counter => plan.with_service(Service::Counter),
            Kind::Chat => plan.with_service(Service::Chat),
            Kind::Lock => plan.with_service(Service::Lock),
            Kind::MixedFrameworks => plan.with_mixed_frameworks(),
            Kind::Rejoins => plan.with_rejoins(),
        };
        let plan = if self.has_failing_hooks {
            plan.with_failing_hooks().with_adaptation().with_retained_log()
        } else if self.has_failing_commands {
            plan.with_failing_commands().with_adaptation().with_retained_log()
        } else {
            plan.with_adaptation().with_retained_log().with_late_faults()
        };
        let plan = plan.with_small_queues();
        if self.has_eviction { plan.with_eviction() } else { plan }
    }
}

impl SeedRuns for Simulations {
    const PROGRAM: &str = "simulate";
    type Results = Sums;

    fn arguments(&self) -> &[&str] {
        &self.arguments
    }

    fn run(&self, seed: u64) -> Result<Sums, String> {
        run_with(seed, |plan| self.change(plan)).map(Sums::of)
    }

    fn summary(&self, sums: &Sums, rate: Rate) -> String {
        let Sums { heard, moved, lagged, switches, rollbacks, .. } = sums;
        let LockCounts { grants, from_queue, joined, expired, renewed, left, late, fenced } =
            sums.locks;
        let mut own = match self.kind {
            Kind::Sum | Kind::Counter => String::new(),
            Kind::Chat => format!(
                "{heard} messages received by watchers, which changed nodes {moved} times and \
                 lagged {lagged} times; "
            ),
            Kind::Lock => format!(
                "{grants} grants, {from_queue} of them to waiting clients and {joined} of locks \
                 that others held in shared mode, {expired} ended by session expiry, {renewed} \
                 renewals, {left} waits without a grant, {late} late requests, {fenced} tokens \
                 rejected by the protected resource; "
            ),
            Kind::Rejoins => String::new(),
            Kind::MixedFrameworks => {
                format!("{switches} clusters switched, {rollbacks} nodes went back; ")
            }
        };
        if self.has_failing_commands {
            own += &describe_drops(sums.counts.drops);
        }
        own + &sums.summary(rate)
    }
}

/// Runs a seed and prints every event.
fn run_one(seed: u64, runs: &Simulations) -> ExitCode {
    let mut out = std::io::stdout().lock();
    let change = |plan| runs.change(plan);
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
#[derive(Debug, Default, Serialize, Deserialize, AddAssign)]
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
    faults: FaultsByKind,
    /// Simulated milliseconds of clusters with at least three nodes.
    millis: u64,
}

impl Sums {
    fn of(report: Report) -> Self {
        let Report {
            nodes, slots, answered, faults, duration, snapshots, restored, resumed, ..
        } = report;
        Sums {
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
            faults: FaultsByKind(faults.by_kind().collect()),
            millis: if nodes >= 3 { duration.as_millis() as u64 } else { 0 },
        }
    }

    fn summary(&self, rate: Rate) -> String {
        let Sums { operations, slots, snapshots, restored, resumed, faults, millis, .. } = self;
        let hours = *millis as f64 / 3_600_000.0;
        let speed = hours / rate.hours;
        format!(
            "{hours:.1} simulated hours of clusters with at least three nodes ({speed:.0} per \
             CPU-hour), {operations} client operations, {slots} slots, {snapshots} snapshots \
             saved, {restored} fetched, {resumed} fetches resumed after a restart; {}; {faults}",
            self.describe_counts()
        )
    }

    fn describe_counts(&self) -> String {
        let Counts {
            keys,
            repeated_keys,
            quiet_seconds,
            late_batches,
            direct_snapshots,
            slots_from_disk,
            promises_from_disk,
            hash_reports,
            state_reports,
            blocked_services,
            planned_steps: _,
            closed_ports,
            strandings,
            refused_copies,
            old_disks,
            stopped_at_forks,
            rejoins,
            rejoined_witnesses,
            adaptation,
            drops: _,
            queues: QueueCounts { to_acceptors, to_learners, fetches },
        } = self.counts;
        format!(
            "{} runs with the latest framework, {keys} idempotency keys, {repeated_keys} repeats \
             of them, {} quiet hours, {late_batches} late batches, {direct_snapshots} snapshots \
             encoded directly, {hash_reports} reports of hashes, {state_reports} of live states, \
             {closed_ports} of closed ports; \
             {slots_from_disk} slots and {promises_from_disk} pages of promises read from disk; \
             {strandings} leaders with stranded batches, {refused_copies} copies refused after an \
             expiry, {old_disks} disks rolled back, {stopped_at_forks} nodes stopped at a fork, \
             {rejoins} rejoins, {rejoined_witnesses} of them by witnesses, \
             {blocked_services} blocked services; overloaded nodes dropped {to_acceptors} messages \
             to acceptors, {to_learners} to learners and {fetches} fetches; {}",
            self.switches,
            quiet_seconds / 3600,
            describe_adaptation(adaptation)
        )
    }
}

fn describe_drops(counts: DropCounts) -> String {
    let DropCounts {
        failures,
        late_failures,
        drops,
        retries,
        seals,
        corrections,
        runs_with_witnesses,
        pages_from_disk,
        passed_states,
        hook_waits,
    } = counts;
    format!(
        "{failures} failures in commands, {late_failures} of them in completed slots, {drops} \
         drops, {retries} retries, {seals} seals, {corrections} corrected programs, \
         {runs_with_witnesses} runs with witnesses and a drop, {pages_from_disk} pages of waiting \
         values from disk, {passed_states} restores behind the learner, {hook_waits} waits before \
         a hook that has failed again; "
    )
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
