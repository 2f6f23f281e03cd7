//! The command `compare`.

use std::io::Write;
use std::num::NonZero;
use std::path::PathBuf;

use clap::Args;
use paxos_app::exit::Exit;

use crate::cluster::trial::Settings;
use crate::comparison::{experiment, figures, summary, table};
use crate::files::OutputFolder;
use crate::parallel::Jobs;
use crate::setup::network_options::NetworkOptions;

/// The files that a comparison writes.
const FILES: [&str; 6] =
    ["table.txt", "runs.csv", "cells.csv", "outages.svg", "outage-parts.svg", "false-changes.svg"];

const COMPARE_EXAMPLES: &str = "\
Examples:
  leadership compare --seeds 50 --out comparison
  leadership compare --seeds 5 --out quick --jobs 8
  leadership compare --seeds 50 --out far --network three-regions --lease-ms 0";

/// Compare the four policies of the cluster file in seven scenarios, with fixed limits
///
/// Prints a table and writes its files: table.txt, runs.csv (one line per run), cells.csv (one line
/// per policy, parameter and scenario), and three figures: outages.svg, outage-parts.svg and
/// false-changes.svg. The same call always writes the same files. Every run checks agreement,
/// durability, leases and the history of the clients. If a run violates one of these guarantees,
/// the exit code is 1.
#[derive(Args)]
#[command(after_help = COMPARE_EXAMPLES)]
pub struct Compare {
    /// Number of seeds for each policy and scenario
    #[arg(long, value_name = "N", default_value = "50")]
    seeds: NonZero<u32>,
    /// The folder for the results; created if it does not exist
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    jobs: Jobs,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    network: NetworkOptions,
}

impl Compare {
    pub fn run(&self) -> anyhow::Result<Exit> {
        let network = self.network.one()?;
        let folder = OutputFolder::prepare(&self.out, &FILES)?;
        let [table_file, runs, cells_file, outages, parts, changes] = FILES;
        let seeds = u64::from(self.seeds.get());
        let cells = match experiment::run_all(seeds, self.jobs, &network, self.settings) {
            Ok(cells) => cells,
            Err(violations) => {
                writeln!(std::io::stdout(), "{}", violations.join("\n"))?;
                return Ok(Exit::CheckFailed);
            }
        };
        let summaries = summary::summaries(&cells);
        let table = table::table(&summaries, seeds, &network, self.settings);
        folder.write_csv(runs, table::run_lines(&cells))?;
        folder.write_csv(cells_file, table::cell_lines(&summaries))?;
        folder.write(outages, figures::outages(&summaries)?)?;
        folder.write(parts, figures::outage_parts(&summaries)?)?;
        folder.write(changes, figures::false_changes(&summaries)?)?;
        folder.write(table_file, &table)?;
        std::io::stdout().write_all(table.as_bytes())?;
        Ok(Exit::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;

    use paxos_core::ElectionPolicy;

    use crate::cluster::outcome::TrialOutcome;
    use crate::cluster::scenario::Scenario;
    use crate::comparison::experiment::Cell;
    use crate::comparison::policy::TunedPolicy;

    fn sample(name: &str) -> String {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases");
        fs::read_to_string(releases.join("056cc99/leadership").join(name)).unwrap()
    }

    #[test]
    fn a_comparison_has_the_files_and_columns_of_release_056cc99() {
        let folder = tempfile::tempdir().unwrap();
        let tuned = TunedPolicy::matched(ElectionPolicy::Phi);
        let runs = vec![(
            0,
            TrialOutcome { watched: Scenario::Quiet.duration(), ..TrialOutcome::default() },
        )];
        let cells = [Cell { tuned, scenario: Scenario::LeaderCrash, runs }];
        let output = OutputFolder::prepare(folder.path(), &FILES).unwrap();
        output.write_csv("runs.csv", table::run_lines(&cells)).unwrap();
        output.write_csv("cells.csv", table::cell_lines(&summary::summaries(&cells))).unwrap();
        for name in ["runs.csv", "cells.csv"] {
            let text = fs::read_to_string(folder.path().join(name)).unwrap();
            assert!(text.starts_with(sample(name).trim_end()), "columns have moved");
        }
        assert!(sample("files.txt").lines().all(|name| FILES.contains(&name)));
    }
}
