//! Summary statistics of the runs of a cell.

use crate::cluster::outcome::TrialOutcome;
use crate::cluster::scenario::Scenario;
use crate::comparison::experiment::Cell;
use crate::comparison::policy::TunedPolicy;
use crate::statistics::{Estimate, bootstrap, bursts, mean, millis, quantile, rate};
use paxos_core::ElectionPolicy;

/// The statistics of a cell. Times are in milliseconds, rates are per hour unless stated otherwise.
#[derive(Clone, Debug)]
pub struct CellSummary {
    /// The policy and its parameter.
    pub tuned: TunedPolicy,
    /// The fault scenario.
    pub scenario: Scenario,
    /// The number of runs.
    pub runs: usize,
    /// The number of runs in which the longest gap had not ended when the measurement ended. The
    /// gap counts up to that moment.
    pub censored: usize,
    /// The median of the longest outage of each run.
    pub median: Estimate,
    /// The 95th percentile of the same values.
    pub p95: Estimate,
    /// The median difference to the same value of the policy `heartbeat` with the same seed.
    pub paired: Option<Estimate>,
    /// The mean of each part of the outage, in the runs in which the leader was replaced. The means
    /// add up to the mean time from the fault to the first answer.
    pub parts: [Option<Estimate>; 5],
    /// The number of these runs.
    pub replaced_runs: usize,
    /// False suspicions of a healthy leader.
    pub false_suspicions: Estimate,
    /// Leaderships of a healthy leader that have ended.
    pub false_changes: Estimate,
    /// Messages between nodes per second: the mean.
    pub messages: Estimate,
}

/// The summaries of all cells, in order.
pub fn summaries(cells: &[Cell]) -> Vec<CellSummary> {
    cells.iter().map(|cell| CellSummary::of(cell, cells)).collect()
}

impl CellSummary {
    /// Whether the service was interrupted. Otherwise the gaps are the pauses of the clients.
    pub fn has_outage(&self) -> bool {
        self.scenario.has_faulty_leader() || self.false_changes.value > 0.0
    }

    fn of(cell: &Cell, all: &[Cell]) -> Self {
        let Cell { tuned, scenario, runs } = cell;
        let outcomes = || runs.iter().map(|(_, outcome)| outcome);
        let each = |figure: fn(&TrialOutcome) -> f64| outcomes().map(figure).collect::<Vec<_>>();
        let gaps = each(|outcome| millis(outcome.longest_outage));
        let seconds = mean(&each(|outcome| outcome.watched.as_secs_f64()));
        let hours = runs.len() as f64 * seconds / 3600.0;
        let messages: Vec<_> =
            outcomes().map(|outcome| outcome.messages as f64 / seconds).collect();
        let false_suspicions: Vec<_> = outcomes().map(|outcome| outcome.false_suspicions).collect();
        CellSummary {
            tuned: *tuned,
            scenario: *scenario,
            runs: runs.len(),
            censored: outcomes().filter(|outcome| outcome.censored).count(),
            median: bootstrap(&gaps, median),
            p95: bootstrap(&gaps, |values| quantile(values, 0.95)),
            paired: paired(cell, all),
            parts: std::array::from_fn(|part| {
                let outages = outcomes().filter_map(|outcome| outcome.outage);
                let times: Vec<_> = outages.map(|outage| millis(outage.parts()[part])).collect();
                (!times.is_empty()).then(|| bootstrap(&times, mean))
            }),
            replaced_runs: outcomes().filter_map(|outcome| outcome.outage).count(),
            false_suspicions: bursts(&false_suspicions, hours),
            false_changes: rate(outcomes().map(|outcome| outcome.false_changes).sum(), hours),
            messages: bootstrap(&messages, mean),
        }
    }
}

/// The median difference to the policy `heartbeat`. It compares runs with the same seed, which have
/// the same network and faults.
fn paired(cell: &Cell, all: &[Cell]) -> Option<Estimate> {
    let heartbeat = TunedPolicy { policy: ElectionPolicy::Heartbeat, ..cell.tuned };
    if cell.tuned == heartbeat {
        return None;
    }
    let matches = |other: &&Cell| other.tuned == heartbeat && other.scenario == cell.scenario;
    let other = all.iter().find(matches)?;
    let differences: Vec<_> = cell
        .runs
        .iter()
        .zip(&other.runs)
        .filter(|((seed, _), (other, _))| seed == other)
        .map(|((_, one), (_, other))| millis(one.longest_outage) - millis(other.longest_outage))
        .collect();
    (!differences.is_empty()).then(|| bootstrap(&differences, median))
}

fn median(values: &[f64]) -> f64 {
    quantile(values, 0.5)
}
