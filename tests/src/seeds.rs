//! Programs that run seeds. `PROGRAM SEED` prints every event of one seed. `PROGRAM --seeds A..B
//! --jobs N` runs a range of seeds in worker processes, so that a seed that panics or never ends
//! does not stop the others.
//!
//! The output on stdout depends only on the seeds and the build. Progress goes to stderr.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead, BufReader};
use std::num::NonZero;
use std::ops::{AddAssign, Range};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use clap::Args;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The maximum number of seeds that a worker process runs.
const SEEDS_PER_WORKER: u64 = 50;

/// The real time that one seed may take. A run that takes longer is stuck. The limit is long,
/// because CI runs seeds at the lowest priority beside builds.
const SEED_TIMEOUT: Duration = Duration::from_mins(15);

/// The interval between two progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The common arguments of these programs.
#[derive(Args, Clone, Debug)]
pub struct SeedArguments {
    /// Print every event of this seed
    #[arg(required_unless_present_any = ["seeds", "worker"], conflicts_with = "seeds")]
    pub seed: Option<u64>,
    /// Run this range of seeds; the end is excluded
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// Number of worker processes [default: number of processor cores]
    #[arg(long, value_name = "N", requires = "seeds")]
    jobs: Option<NonZero<usize>>,
    /// Run this range in this process and print a JSON line for each seed
    #[arg(long, value_name = "A..B", value_parser = range, hide = true)]
    worker: Option<Range<u64>>,
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("write it as A..B, for example 0..1000")?;
    let number = |text: &str| {
        text.parse().map_err(|_| format!("{text} is not a seed (an unsigned 64-bit integer)"))
    };
    let first = number(first)?;
    let end = number(end)?;
    if first < end { Ok(first..end) } else { Err(format!("the range {text} is empty")) }
}

/// One kind of run, as the command line has selected it.
pub trait SeedRuns: Sync {
    /// The name of the program.
    const PROGRAM: &str;

    /// The results of one seed, or of several together.
    type Results: Serialize + DeserializeOwned + Default + Send + AddAssign;

    /// The arguments that the program needs before a seed or a range.
    fn arguments(&self) -> &[&str];

    /// Runs a seed and returns its results.
    ///
    /// # Errors
    /// The first violation.
    fn run(&self, seed: u64) -> Result<Self::Results, String>;

    /// A summary for the progress messages.
    fn summary(&self, results: &Self::Results, rate: Rate) -> String;
}

/// How often each kind of fault has happened.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FaultsByKind(pub BTreeMap<String, u64>);

impl AddAssign for FaultsByKind {
    fn add_assign(&mut self, other: Self) {
        for (kind, count) in other.0 {
            *self.0.entry(kind).or_default() += count;
        }
    }
}

impl fmt::Display for FaultsByKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<_> = self.0.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        f.write_str(&faults.join(", "))
    }
}

/// The speed of a range.
#[derive(Clone, Copy, Debug)]
pub struct Rate {
    /// Seeds per second in all jobs together.
    pub seeds: f64,
    /// Processor time used so far, in hours.
    pub hours: f64,
}

/// Runs a range of seeds, or the part of it that belongs to this worker process.
pub fn run_range<R: SeedRuns>(runs: &R, arguments: SeedArguments) -> ExitCode {
    if let Some(seeds) = arguments.worker {
        return worker(runs, seeds);
    }
    let Some(seeds) = arguments.seeds else { return ExitCode::from(64) };
    let cores = || std::thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN);
    let jobs = arguments.jobs.unwrap_or_else(cores).get();
    let count = seeds.end - seeds.start;
    let end = seeds.end;
    let (sender, reports) = channel();
    let next = AtomicU64::new(seeds.start);
    let failed = std::thread::scope(|scope| {
        for _ in 0..jobs {
            let sender = sender.clone();
            let next = &next;
            scope.spawn(move || {
                loop {
                    let first = next.fetch_add(SEEDS_PER_WORKER, Ordering::Relaxed);
                    if first >= end {
                        return;
                    }
                    supervise(runs, first..end.min(first + SEEDS_PER_WORKER), &sender);
                }
            });
        }
        drop(sender);
        collect(runs, &reports, count)
    });
    println!("{} passed, {failed} failed", count - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The report of a worker process about one seed.
#[derive(Serialize, Deserialize)]
struct SeedReport<R> {
    seed: u64,
    /// Processor time in seconds.
    seconds: f64,
    result: Result<R, String>,
}

/// The processor time of this process.
pub fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Runs seeds and prints a report for each.
fn worker<R: SeedRuns>(runs: &R, seeds: Range<u64>) -> ExitCode {
    for seed in seeds {
        let before = processor_time();
        let result = runs.run(seed);
        let report =
            SeedReport { seed, seconds: (processor_time() - before).as_secs_f64(), result };
        println!("{}", serde_json::to_string(&report).expect("a report is plain data"));
    }
    ExitCode::SUCCESS
}

/// Receives the reports of all seeds, prints failures and progress, and returns the number of
/// failed seeds.
fn collect<R: SeedRuns>(runs: &R, reports: &Receiver<SeedReport<R::Results>>, count: u64) -> u64 {
    let start = Instant::now();
    let mut printed = Instant::now();
    let mut sums = R::Results::default();
    let mut done = 0;
    let mut failed = 0;
    let mut used = 0.0;
    for SeedReport { seed, seconds, result } in reports {
        done += 1;
        used += seconds;
        match result {
            Ok(results) => sums += results,
            Err(violation) => {
                failed += 1;
                println!("seed {seed}: {violation}");
                let arguments: String =
                    runs.arguments().iter().map(|argument| format!("{argument} ")).collect();
                let name = R::PROGRAM;
                println!("  cargo run --release -p paxos-tests --bin {name} -- {arguments}{seed}");
            }
        }
        if printed.elapsed() > PROGRESS_INTERVAL || done == count {
            printed = Instant::now();
            let seeds = done as f64 / start.elapsed().as_secs_f64();
            let rate = Rate { seeds, hours: used / 3600.0 };
            eprintln!(
                "{done} of {count} seeds, {failed} failed, {:.0} seeds/s, {}",
                rate.seeds,
                runs.summary(&sums, rate)
            );
        }
    }
    failed
}

/// Runs seeds in worker processes. If a worker exits early, the seed that it was running has
/// failed, and a new worker continues with the next seed.
fn supervise<R: SeedRuns>(
    runs: &R,
    mut seeds: Range<u64>,
    sender: &Sender<SeedReport<R::Results>>,
) {
    while !seeds.is_empty() {
        let error = match run_worker(runs, &mut seeds, sender) {
            Ok(_) if seeds.is_empty() => return,
            Ok(status) => format!("the worker process exited early ({status}); see stderr"),
            Err(error) => error,
        };
        let seed = seeds.start;
        seeds.start += 1;
        // Ignore errors: the receiver exists until all seeds are done.
        sender.send(SeedReport { seed, seconds: 0.0, result: Err(error) }).ok();
    }
}

/// Runs seeds in one worker process and removes the finished ones from `seeds`.
fn run_worker<R: SeedRuns>(
    runs: &R,
    seeds: &mut Range<u64>,
    sender: &Sender<SeedReport<R::Results>>,
) -> Result<ExitStatus, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut child = Command::new(program)
        .args(runs.arguments())
        .args(["--worker", &format!("{}..{}", seeds.start, seeds.end)])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| error.to_string())?;
    let (line_sender, lines) = channel();
    if let Some(output) = child.stdout.take() {
        std::thread::spawn(move || {
            let mut lines = BufReader::new(output).lines().map_while(Result::ok);
            lines.try_for_each(|line| line_sender.send(line))
        });
    }
    let timed_out = loop {
        match lines.recv_timeout(SEED_TIMEOUT) {
            Ok(line) => {
                let Ok(report) = serde_json::from_str::<SeedReport<_>>(&line) else { continue };
                seeds.start = report.seed + 1;
                sender.send(report).ok();
            }
            Err(RecvTimeoutError::Disconnected) => break None,
            Err(RecvTimeoutError::Timeout) => {
                child.kill().ok();
                break Some(format!("not finished within {SEED_TIMEOUT:?} of real time"));
            }
        }
    };
    let status = child.wait().map_err(|error| error.to_string());
    timed_out.map_or(status, Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_excludes_its_end_and_is_not_empty() {
        assert_eq!(range("3..7"), Ok(3..7));
        assert_eq!(range("0..18446744073709551615"), Ok(0..u64::MAX));
        for bad in ["7..7", "7..3", "3", "3..", "a..b", "-1..3", "3..=7"] {
            assert!(range(bad).is_err(), "{bad}");
        }
    }
}
