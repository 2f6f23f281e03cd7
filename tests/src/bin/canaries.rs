//! Runs the canaries: planted bugs that a checker must catch. `canaries` runs each canary until it
//! is caught. `canaries --ranges` shows how many seeds that takes in three separate ranges.
#![allow(clippy::print_stdout, clippy::print_stderr)]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::num::NonZero;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use parking_lot::Mutex;
use paxos_simulator::canaries::{ASSERTION, Canary, Property, SCENARIO, all};
// The allocator of the apps.
use paxos_tests as _;

/// The maximum number of seeds for a canary.
const SEEDS: u64 = 2000;

/// The first seeds of the ranges. Without `--ranges`, only the first range is used.
const STARTS: [u64; 3] = [0, 1_000_000, 2_000_000];

/// Run each planted bug until a checker catches it
#[derive(Parser)]
struct Arguments {
    /// The canaries to run [default: all]
    #[arg(value_name = "ID", value_parser = |id: &str| Canary::named(id).ok_or("no such canary"))]
    canaries: Vec<&'static Canary>,
    /// Show how many seeds that takes in three separate ranges
    #[arg(long)]
    ranges: bool,
    /// First try the seeds that caught each canary in the table of this file
    #[arg(long, value_name = "FILE", conflicts_with = "ranges")]
    #[arg(value_parser = |path: &str| std::fs::read_to_string(path))]
    recorded: Option<String>,
    /// Number of worker processes [default: number of processor cores]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZero<usize>>,
    /// Run one canary in this process, from this seed on
    #[arg(long, requires = "canaries", hide = true)]
    worker: Option<u64>,
    /// The seeds that the worker runs before its range
    #[arg(long, requires = "worker", hide = true)]
    likely: Vec<u64>,
}

fn main() -> ExitCode {
    let Arguments { canaries, ranges, recorded, jobs, worker: first, likely } = Arguments::parse();
    if let Some(first) = first {
        return worker(canaries[0], likely.into_iter().chain(first..first + SEEDS));
    }
    let canaries = if canaries.is_empty() { all().collect() } else { canaries };
    let jobs = jobs.or(std::thread::available_parallelism().ok()).map_or(1, usize::from);
    let starts = if ranges { &STARTS } else { &STARTS[..1] };
    report(&canaries, starts, &recorded.unwrap_or_default(), jobs)
}

/// The seed that caught a canary in each range, according to its [`row`] in a table.
fn recorded_seeds(table: &str, canary: &Canary) -> Vec<u64> {
    let start = format!("| `{}` |", canary.id);
    let row = table.lines().rfind(|row| row.starts_with(&start));
    let counts = row.and_then(|row| row.rsplit('|').nth(1)).unwrap_or_default();
    let seed = |(needed, first): (&str, u64)| {
        let needed: u64 = needed.trim().parse().ok()?;
        (1..=SEEDS).contains(&needed).then(|| first + needed - 1)
    };
    counts.split(',').zip(STARTS).filter_map(seed).collect()
}

/// Runs seeds until the canary is caught. Prints each seed before it runs, so that the parent
/// process knows the seed of a panic.
fn worker(canary: &Canary, seeds: impl Iterator<Item = u64>) -> ExitCode {
    for seed in seeds {
        println!("seed {seed}");
        if let Some(catch) = canary.run(seed) {
            println!("caught {} {}", catch.checker, catch.message);
            return ExitCode::SUCCESS;
        }
    }
    ExitCode::SUCCESS
}

/// The result of a canary in one range.
#[derive(Clone, Debug)]
struct Outcome {
    /// The checker that caught the canary, and the number of seeds it took; `None` if missed.
    caught: Option<(String, u64)>,
    /// The message of the checker, or the reason why the worker could not run.
    message: String,
    took: Duration,
}

/// Runs a canary in a worker process, and reads its output.
fn run_worker(canary: &Canary, first: u64, likely: &[u64]) -> std::io::Result<Outcome> {
    let start = Instant::now();
    let mut child = Command::new(std::env::current_exe()?)
        .args([canary.id, "--worker", &first.to_string()])
        .args(likely.iter().map(|seed| format!("--likely={seed}")))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut last = first;
    let mut caught = None;
    let mut message = String::new();
    for line in BufReader::new(child.stdout.take().expect("it is piped")).lines() {
        let line = line?;
        let mut words = line.splitn(3, ' ');
        match (words.next(), words.next(), words.next()) {
            (Some("seed"), Some(seed), _) => last = seed.parse().unwrap_or(last),
            (Some("caught"), Some(checker), words) => {
                caught = Some(checker.to_owned());
                message = words.unwrap_or_default().to_owned();
            }
            _ => {}
        }
    }
    if !child.wait()?.success() {
        caught = Some(ASSERTION.to_owned());
    }
    let caught = caught.map(|checker| (checker, last - first + 1));
    Ok(Outcome { caught, message, took: start.elapsed() })
}

/// Runs canaries in all ranges, and prints one table row for each, in order.
fn report(canaries: &[&Canary], starts: &[u64], table: &str, jobs: usize) -> ExitCode {
    let tasks: Vec<(usize, u64)> = (0..canaries.len())
        .flat_map(|place| starts.iter().map(move |start| (place, *start)))
        .collect();
    let next = AtomicUsize::new(0);
    let done = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some((place, start)) = tasks.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let canary = canaries[*place];
                    let outcome = run_worker(canary, *start, &recorded_seeds(table, canary));
                    let outcome = outcome.unwrap_or_else(|error| Outcome {
                        caught: None,
                        message: format!("cannot run the worker: {error}"),
                        took: Duration::ZERO,
                    });
                    let took = outcome.took.as_secs_f64();
                    eprintln!(
                        "{} from {start}: {:?} in {took:.1} s: {}",
                        canary.id, outcome.caught, outcome.message
                    );
                    let mut done = done.lock();
                    done.insert((*place, *start), outcome);
                }
            });
        }
    });
    let done = done.into_inner();
    let mut out = std::io::stdout().lock();
    let mut missed = 0;
    for (place, canary) in canaries.iter().enumerate() {
        let outcomes: Vec<&Outcome> =
            starts.iter().filter_map(|start| done.get(&(place, *start))).collect();
        missed += usize::from(outcomes.iter().any(|outcome| outcome.caught.is_none()));
        writeln!(out, "{}", row(canary, &outcomes)).ok();
    }
    writeln!(out, "{} caught, {missed} missed", canaries.len() - missed).ok();
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// A row of the report. The table in `tests/search/docs/simulator.md` has its first and last cell.
fn row(canary: &Canary, outcomes: &[&Outcome]) -> String {
    let mut checkers: Vec<&str> = Vec::new();
    let mut seeds = Vec::new();
    for outcome in outcomes {
        match &outcome.caught {
            Some((checker, needed)) => {
                if !checkers.contains(&checker.as_str()) {
                    checkers.push(checker);
                }
                let seeds_needed =
                    if checker == SCENARIO { "-".into() } else { needed.to_string() };
                seeds.push(seeds_needed);
            }
            None => seeds.push(format!("> {SEEDS}")),
        }
    }
    let property = match canary.property {
        Property::Safety => "safety",
        Property::Progress => "progress",
    };
    let id = canary.id;
    let rule = canary.rule;
    let source = canary.source;
    let checkers = checkers.join(", ");
    let seeds = seeds.join(", ");
    format!("| `{id}` | {property} | {rule} | {source} | {checkers} | {seeds} |")
}
