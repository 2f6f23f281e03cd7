//! The command `report`.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use paxos_app::exit::Exit;

use super::DetectorOption;
use crate::cluster::scenario::Scenario;
use crate::cluster::trial::Settings;
use crate::files::OutputFolder;
use crate::parallel::Jobs;
use crate::report::study::{Plan, Study};
use crate::report::{self, FILES};
use crate::setup::detector::Family;
use crate::setup::network::NetworkModel;
use crate::setup::network_options::NetworkOptions;

/// The default number of seeds for each policy on five networks of three nodes.
const SEEDS: u64 = 32;

const EXAMPLES: &str = "\
Examples:
  leadership report --out report
  leadership report --out mine --nodes 5 --rtt 40ms --jitter 5ms --loss 0.5%
  leadership report --out quick --network network.toml --seeds 8 --hours 1";

/// Answer which policy suits which network, in one HTML page
///
/// Replays simulated heartbeats to each detector, tunes all to the same detection time, and runs
/// complete clusters with each detector and order of campaigns. Prints the answers, and writes
/// report.html, four SVG figures and three CSV files. The same call always writes the same files.
/// Without a network, it takes all five presets. If a run violates a guarantee, the exit code is 1.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Report {
    /// The folder for the results; created if it does not exist
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Crashes of the leader for each policy and network; the other scenarios get an eighth of that
    /// [default: 32, fewer for large clusters]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=10_000))]
    seeds: Option<u64>,
    /// Hours of heartbeats to replay for each network: 0.1 to 200
    #[arg(long, value_name = "HOURS", default_value = "10", value_parser = parse_hours)]
    hours: Duration,
    /// Run only these scenarios beside leader-crash; `run --help` lists them [default: all but
    /// leader-pause, which resembles a crash]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', hide_possible_values = true)]
    scenarios: Vec<Scenario>,
    #[command(flatten)]
    detectors: DetectorOption,
    #[command(flatten)]
    jobs: Jobs,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    network: NetworkOptions,
}

impl Report {
    pub fn run(&self, families: &[Family]) -> anyhow::Result<Exit> {
        let networks = self.network.all()?;
        let is_selected = |scenario: &Scenario| {
            if *scenario == Scenario::LeaderCrash {
                false
            } else if self.scenarios.is_empty() {
                *scenario != Scenario::LeaderPause
            } else {
                self.scenarios.contains(scenario)
            }
        };
        let plan = Plan {
            families: self.detectors.select(families)?,
            scenarios: Scenario::value_variants().iter().copied().filter(is_selected).collect(),
            seeds: self.seeds.unwrap_or_else(|| default_seeds(&networks)),
            length: self.hours,
            settings: self.settings,
            networks,
        };
        let folder = OutputFolder::prepare(&self.out, &FILES)?;
        let study = Study::run(&plan, self.jobs)?;
        let answers = report::write(&study, &folder)?;
        let page = self.out.join(FILES[0]);
        writeln!(std::io::stdout(), "{answers}\nThe report is {}", page.display())?;
        Ok(if study.violations.is_empty() { Exit::Done } else { Exit::CheckFailed })
    }
}

/// The cost of a run grows with the number of its links.
fn default_seeds(networks: &[NetworkModel]) -> u64 {
    let cost: u64 = networks.iter().map(|network| 3 + network.links.len() as u64).sum();
    (SEEDS * 30 / cost).clamp(8, SEEDS)
}

fn parse_hours(text: &str) -> Result<Duration, String> {
    let hours = text.parse().ok().filter(|hours| (0.1..=200.0).contains(hours));
    let length = hours.map(|hours: f64| Duration::from_secs_f64(hours * 3600.0));
    length.ok_or_else(|| "expected a number from 0.1 to 200".to_owned())
}
