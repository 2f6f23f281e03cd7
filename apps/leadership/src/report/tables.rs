//! The numbers of the report as tables for the page, and as lines of CSV files.

use std::time::Duration;

use super::checks::FormulaCheck;
use super::real::RealComparison;
use super::results::{NetworkResults, PolicyResults};
use super::study::Study;
use crate::cluster::outcome::{Outage, TrialOutcome};
use crate::cluster::scenario::Scenario;
use crate::files::{self, CsvLine};
use crate::statistics::{Estimate, mean, mean_estimate, millis, quantile, rounded};

/// A table. Its first row is the header.
pub type Table = Vec<Vec<String>>;

/// One row for each policy.
pub fn policies(results: &NetworkResults<'_>) -> Table {
    let row = |runs: &PolicyResults| {
        let curve = results.curve(&runs.policy.detector.family);
        let against = runs.outage_against(results.heartbeat());
        [
            Some(runs.policy.to_string()),
            curve.map(|curve| curve.matched.detector.setting()),
            curve.map(|curve| format!("{:.0}", curve.matched.detection_ms)),
            curve.map(|curve| curve.matched.rate().as_rate()),
            Some(mean_estimate(&runs.outages()).to_string()),
            (!runs.policy.is_heartbeat()).then(|| against.to_string()),
            Some(format!("{:.1}", runs.election_messages())),
            runs.needless_changes().map(|rate| rate.as_rate()),
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    };
    let header = [
        "policy",
        "setting",
        "detection, ms",
        "mistakes per hour",
        "outage, ms",
        "against heartbeat-random, ms",
        "election messages/s",
        "needless changes per hour",
    ];
    table(header, results.policies.iter().map(row))
}

/// One row for each further scenario, and one column for each policy that has met them.
pub fn scenarios(results: &NetworkResults<'_>, scenarios: &[Scenario]) -> Table {
    let has_runs = |runs: &&PolicyResults| {
        scenarios.iter().any(|scenario| runs.of(*scenario).next().is_some())
    };
    let policies = || results.policies.iter().filter(has_runs);
    let cell = |runs: &PolicyResults, scenario: Scenario| {
        let waits: Vec<_> = runs.of(scenario).map(|run| millis(run.longest_wait)).collect();
        let changes: u64 = runs.of(scenario).map(|run| run.changes).sum();
        format!("{:.0} ms, {changes}", mean(&waits))
    };
    let names = policies().map(|runs| runs.policy.to_string());
    let header = ["scenario".to_owned()].into_iter().chain(names).collect();
    let rows = scenarios.iter().map(|scenario| {
        [scenario.name()].into_iter().chain(policies().map(|runs| cell(runs, *scenario))).collect()
    });
    [header].into_iter().chain(rows).collect()
}

/// `variable` is the name of the first column.
pub fn checks(variable: &str, checks: &[FormulaCheck]) -> Table {
    let row = |check: &FormulaCheck| {
        let verdict = if check.agrees() { "agrees" } else { "DIFFERS" };
        [
            check.variable.to_string(),
            rounded(check.predicted),
            check.measured.as_rate(),
            verdict.to_owned(),
        ]
    };
    table([variable, "formula", "measured", "result"], checks.iter().map(row))
}

pub fn real_processes(comparisons: &[RealComparison]) -> Table {
    let row = |RealComparison { subject, real_ms, virtual_ms, difference }: &RealComparison| {
        let [network, order, event] = subject.clone();
        let verdict = if difference.excludes_zero() { "differs" } else { "agrees" };
        let [real, simulated] = [*real_ms, *virtual_ms].map(rounded);
        [network, order, event, real, simulated, difference.to_string(), verdict.to_owned()]
    };
    let header =
        ["network", "campaigns", "time until", "real, ms", "virtual, ms", "difference", "result"];
    table(header, comparisons.iter().map(row))
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Table {
    [header.map(str::to_owned)].into_iter().chain(rows).map(Vec::from).collect()
}

/// Each point of each sweep.
pub fn sweep_lines(study: &Study<'_>) -> Vec<CsvLine> {
    let lines = study.networks.iter().flat_map(|results| {
        let name = files::line([("network", results.network.name.clone())]);
        results.sweep.lines().into_iter().map(move |line| [name.clone(), line].concat())
    });
    lines.collect()
}

/// One line for each network and policy.
pub fn policy_lines(study: &Study<'_>) -> Vec<CsvLine> {
    let line = |(results, runs): (&NetworkResults<'_>, &PolicyResults)| {
        let curve = results.curve(&runs.policy.detector.family);
        let outages = runs.outages();
        let mut line = policy_columns(results, runs);
        line.extend(files::line([
            ("replay_detection_ms", number(curve.map(|curve| curve.matched.detection_ms))),
            ("crashes", outages.len().to_string()),
            ("unfinished", runs.unfinished().to_string()),
            ("outage_p95_ms", number(Some(quantile(&outages, 0.95)))),
            ("election_messages_per_second", number(Some(runs.election_messages()))),
        ]));
        line.extend(part_columns(Some(runs.parts())));
        for (name, estimate) in [
            ("mistakes_per_hour", curve.map(|curve| curve.matched.rate())),
            ("outage_mean_ms", Some(mean_estimate(&outages))),
            ("against_heartbeat_ms", Some(runs.outage_against(results.heartbeat()))),
            ("needless_changes_per_hour", runs.needless_changes()),
        ] {
            let part = |part: fn(Estimate) -> f64| number(estimate.map(part));
            line.push((name.to_owned(), part(|estimate| estimate.value)));
            line.push((format!("{name}_low"), part(|estimate| estimate.low)));
            line.push((format!("{name}_high"), part(|estimate| estimate.high)));
        }
        line
    };
    all_policies(study).map(line).collect()
}

/// One line for each run.
pub fn run_lines(study: &Study<'_>) -> Vec<CsvLine> {
    let time = |time: Option<Duration>| number(time.map(millis));
    let columns = |(scenario, seed): (Scenario, u64), run: &TrialOutcome| {
        let mut line = files::line([
            ("scenario", scenario.name()),
            ("seed", seed.to_string()),
            ("led_first", run.led_first.to_string()),
            ("watched_ms", time(Some(run.watched))),
            ("longest_wait_ms", time(Some(run.longest_wait))),
            ("changes", run.changes.to_string()),
            ("resignations", run.resignations.to_string()),
            ("false_changes", run.false_changes.to_string()),
            ("false_suspicions", run.false_suspicions.to_string()),
            ("messages", run.messages.to_string()),
            ("election_messages", run.election_messages.to_string()),
            ("trace_hash", format!("{:016x}", run.hash)),
            ("outage_ms", time(run.outage.map(|outage| outage.total()))),
        ]);
        line.extend(part_columns(run.outage.map(|outage| outage.parts().map(millis))));
        line
    };
    let lines = all_policies(study).flat_map(|(results, runs)| {
        runs.runs
            .iter()
            .map(move |(key, run)| [policy_columns(results, runs), columns(*key, run)].concat())
    });
    lines.collect()
}

fn all_policies<'a>(
    study: &'a Study<'_>,
) -> impl Iterator<Item = (&'a NetworkResults<'a>, &'a PolicyResults)> {
    study
        .networks
        .iter()
        .flat_map(|results| results.policies.iter().map(move |runs| (results, runs)))
}

fn policy_columns(results: &NetworkResults<'_>, runs: &PolicyResults) -> CsvLine {
    files::line([
        ("network", results.network.name.clone()),
        ("detector", runs.policy.detector.family.to_string()),
        ("campaigns", runs.policy.order.to_string()),
        ("parameter", runs.policy.detector.value.to_string()),
        ("suspect_after_ms", runs.policy.suspect_after.as_millis().to_string()),
    ])
}

fn part_columns(parts: Option<[f64; 5]>) -> CsvLine {
    let column = |(place, name)| (format!("{name}_ms"), number(parts.map(|parts| parts[place])));
    Outage::PARTS.into_iter().enumerate().map(column).collect()
}

fn number(value: Option<f64>) -> String {
    value.map(|value| format!("{value:.3}")).unwrap_or_default()
}
