//! Runs seeds of the actor graph in virtual time; see [`paxos_virtual`].

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Parser;
use paxos_tests::seeds::{Rate, SeedArguments, SeedResults, run_range};
use paxos_virtual::{PlanKind, Printed, Report, run_kind};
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
}

fn main() -> ExitCode {
    let Arguments { seeds, datagrams, wide, no_faults } = Arguments::parse();
    let printed = if datagrams { Printed::Datagrams } else { Printed::Events };
    match (wide, no_faults) {
        (false, _) => Sums::<false, true>::run_seeds(seeds, printed),
        (true, false) => Sums::<true, true>::run_seeds(seeds, printed),
        (true, true) => Sums::<true, false>::run_seeds(seeds, printed),
    }
}

/// Runs a seed and prints every event.
fn run_one(kind: PlanKind, seed: u64, printed: Printed) -> ExitCode {
    let report = run_kind(kind, seed, printed);
    let Report { answered, slots, leaders, events, duration, hash, .. } = &report;
    println!(
        "{answered} operations answered, {slots} slots, {leaders} leaders, {events} events in \
         {duration:?} of virtual time; {}",
        list(report.faults.by_kind())
    );
    match &report.violation {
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

/// Lists the number of faults of each kind.
fn list(faults: impl IntoIterator<Item = (String, u64)>) -> String {
    let faults = faults.into_iter().map(|(kind, count)| format!("{kind} {count}"));
    faults.collect::<Vec<_>>().join(", ")
}

/// The combined results of several seeds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sums<const WIDE: bool, const FAULTS: bool> {
    operations: u64,
    slots: u64,
    /// Faults that happened, by kind.
    faults: BTreeMap<String, u64>,
    millis: u64,
}

impl<const WIDE: bool, const FAULTS: bool> Sums<WIDE, FAULTS> {
    const KIND: PlanKind = match (WIDE, FAULTS) {
        (false, _) => PlanKind::Local,
        (true, true) => PlanKind::Wide,
        (true, false) => PlanKind::WideWithoutFaults,
    };

    fn run_seeds(seeds: SeedArguments, printed: Printed) -> ExitCode {
        match seeds.seed {
            Some(seed) => run_one(Self::KIND, seed, printed),
            None => run_range::<Self>(seeds),
        }
    }
}

impl<const WIDE: bool, const FAULTS: bool> SeedResults for Sums<WIDE, FAULTS> {
    const PROGRAM: &str = "virtual";
    const ARGUMENTS: &[&str] = match Self::KIND {
        PlanKind::Local => &[],
        PlanKind::Wide => &["--wide"],
        PlanKind::WideWithoutFaults => &["--wide", "--no-faults"],
    };

    fn run(seed: u64) -> Result<Self, String> {
        let Report { answered, slots, faults, duration, violation, .. } =
            run_kind(Self::KIND, seed, Printed::Nothing);
        violation.map_or(Ok(()), Err)?;
        Ok(Sums {
            operations: answered as u64,
            slots: slots as u64,
            faults: faults.by_kind().collect(),
            millis: duration.as_millis() as u64,
        })
    }

    fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.slots += other.slots;
        self.millis += other.millis;
        for (kind, count) in other.faults {
            *self.faults.entry(kind).or_default() += count;
        }
    }

    fn summary(&self, _: Rate) -> String {
        let Sums { operations, slots, faults, millis } = self;
        let hours = *millis as f64 / 3_600_000.0;
        let faults = list(faults.clone());
        format!("{hours:.2} virtual hours, {operations} client operations, {slots} slots; {faults}")
    }
}
