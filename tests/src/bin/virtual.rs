//! Runs seeds of the actor graph in virtual time; see [`paxos_virtual`].

use std::process::ExitCode;

use clap::Parser;
use derive_more::AddAssign;
use paxos_tests::seeds::{FaultsByKind, Rate, SeedArguments, SeedRuns, run_range};
use paxos_virtual::{FormationReport, PlanKind, Printed, Report, run_formation, run_kind};
use serde::{Deserialize, Serialize};

/// Run complete nodes in virtual time with random faults: print every event of one seed, or check a
/// range of seeds
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    seeds: SeedArguments,
    /// Also print every datagram
    #[arg(long, requires = "seed")]
    datagrams: bool,
    /// Use links with round trips of 0.2 to 600 ms, jitter, loss and rate limits
    #[arg(long)]
    wide: bool,
    /// Inject no faults; check that there is no election and that commands are sent once
    #[arg(long, requires = "wide")]
    no_faults: bool,
    /// Let empty hosts form their cluster from a list of peers and a secret
    #[arg(long, conflicts_with = "wide")]
    formation: bool,
}

fn main() -> ExitCode {
    let Arguments { seeds, datagrams, wide, no_faults, formation } = Arguments::parse();
    let printed = if datagrams { Printed::Datagrams } else { Printed::Events };
    let kind = match (wide, no_faults) {
        (false, _) => PlanKind::Local,
        (true, false) => PlanKind::Wide,
        (true, true) => PlanKind::WideWithoutFaults,
    };
    match seeds.seed {
        Some(seed) if formation => run_one_formation(seed, printed),
        None if formation => run_range(&Formations, seeds),
        Some(seed) => run_one(kind, seed, printed),
        None => run_range(&Runs(kind), seeds),
    }
}

/// Runs a seed and prints every event.
fn run_one(kind: PlanKind, seed: u64, printed: Printed) -> ExitCode {
    let report = run_kind(kind, seed, printed);
    let Report { answered, slots, leaders, events, duration, hash, .. } = &report;
    println!(
        "{answered} operations answered, {slots} slots, {leaders} leaders, {events} events in \
         {duration:?} of virtual time; {}",
        FaultsByKind(report.faults.by_kind().collect())
    );
    print_verdict(*hash, report.violation.as_deref())
}

fn run_one_formation(seed: u64, printed: Printed) -> ExitCode {
    let FormationReport { violation, hash, duration, acknowledged, counts } =
        run_formation(seed, printed);
    println!("{acknowledged} commands in {duration:?} of virtual time; {}", FaultsByKind(counts));
    print_verdict(hash, violation.as_deref())
}

fn print_verdict(hash: u64, violation: Option<&str>) -> ExitCode {
    match violation {
        None => {
            println!("trace hash {hash:016x} passed");
            ExitCode::SUCCESS
        }
        Some(violation) => {
            println!("{violation}");
            println!("trace hash {hash:016x} failed");
            ExitCode::FAILURE
        }
    }
}

/// The combined results of several seeds.
#[derive(Debug, Default, Serialize, Deserialize, AddAssign)]
struct Sums {
    operations: u64,
    slots: u64,
    faults: FaultsByKind,
    millis: u64,
}

struct Runs(PlanKind);

impl SeedRuns for Runs {
    const PROGRAM: &str = "virtual";
    type Results = Sums;

    fn arguments(&self) -> &[&str] {
        match self.0 {
            PlanKind::Local => &[],
            PlanKind::Wide => &["--wide"],
            PlanKind::WideWithoutFaults => &["--wide", "--no-faults"],
        }
    }

    fn run(&self, seed: u64) -> Result<Sums, String> {
        let Report { answered, slots, faults, duration, violation, .. } =
            run_kind(self.0, seed, Printed::Nothing);
        violation.map_or(Ok(()), Err)?;
        Ok(Sums {
            operations: answered as u64,
            slots: slots as u64,
            faults: FaultsByKind(faults.by_kind().collect()),
            millis: duration.as_millis() as u64,
        })
    }

    fn summary(&self, Sums { operations, slots, faults, millis }: &Sums, _: Rate) -> String {
        let hours = *millis as f64 / 3_600_000.0;
        format!("{hours:.2} virtual hours, {operations} client operations, {slots} slots; {faults}")
    }
}

struct Formations;

impl SeedRuns for Formations {
    const PROGRAM: &str = "virtual";
    type Results = Sums;

    fn arguments(&self) -> &[&str] {
        &["--formation"]
    }

    fn run(&self, seed: u64) -> Result<Sums, String> {
        let report = run_formation(seed, Printed::Nothing);
        report.violation.map_or(Ok(()), Err)?;
        let millis = report.duration.as_millis() as u64;
        Ok(Sums {
            operations: report.acknowledged,
            slots: 0,
            faults: FaultsByKind(report.counts),
            millis,
        })
    }

    fn summary(&self, Sums { operations, faults, millis, .. }: &Sums, _: Rate) -> String {
        format!(
            "{:.2} virtual hours, {operations} commands; {faults}",
            *millis as f64 / 3_600_000.0
        )
    }
}
