//! The command line.

mod compare;
mod record;
mod replay;
mod report;
mod run;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use paxos_app::exit::{Exit, Fault};
use paxos_app::internal;

pub use self::run::POLICY_NAMES;
use crate::setup::detector::Family;

const EXAMPLES: &str = "\
Examples:
  leadership report --out report
  leadership report --out mine --nodes 5 --rtt 40ms --jitter 5ms --loss 0.5%
  leadership replay ping.txt
  leadership run leader-crash phi 7";

/// Compare failure detectors and orders of campaigns under the same network and the same faults
#[derive(Parser)]
#[command(name = "leadership", version, after_help = format!("{EXAMPLES}\n\n{}", Exit::table()))]
struct Line {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Report(report::Report),
    Replay(replay::Replay),
    Record(record::RecordTrace),
    Compare(compare::Compare),
    Run(run::RunTrial),
}

/// Runs a command line with these detectors.
pub fn run(words: Vec<OsString>, families: &[Family]) -> ExitCode {
    internal::run_with(words, |line: Line| match line.command {
        Command::Report(report) => report.run(families),
        Command::Replay(replay) => replay.run(families),
        Command::Record(record) => record.run(),
        Command::Compare(compare) => compare.run(),
        Command::Run(run) => run.run(families),
    })
}

/// The detectors of a command.
#[derive(Args)]
struct DetectorOption {
    /// Compare only these detectors with the adaptive one: fixed, phi, chen, oracle, or those that
    /// this program adds [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    detectors: Vec<String>,
}

impl DetectorOption {
    fn select(&self, families: &[Family]) -> Result<Vec<Family>, Fault> {
        let named = self.detectors.iter().map(|name| family(name.trim(), families));
        let named: Vec<_> = named.collect::<Result<_, _>>()?;
        let is_selected = |family: &&Family| {
            named.is_empty() || named.contains(family) || **family == Family::Adaptive
        };
        Ok(families.iter().filter(is_selected).cloned().collect())
    }
}

fn family(name: &str, families: &[Family]) -> Result<Family, Fault> {
    families.iter().find(|family| family.name() == name).cloned().ok_or_else(|| {
        let names: Vec<_> = families.iter().map(Family::name).collect();
        Fault::usage(format!("there is no detector {name:?}: choose from {}", names.join(", ")))
    })
}
