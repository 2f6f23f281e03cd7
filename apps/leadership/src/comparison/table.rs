//! The comparison as a text table and as CSV files.

use std::fmt::Write;

use paxos_core::ElectionPolicy;

use super::experiment::{Cell, SCENARIOS, short_name};
use super::policy::{MATCHED, TunedPolicy};
use super::summary::CellSummary;
use crate::cluster::scenario::Scenario;
use crate::cluster::trial::Settings;
use crate::files::{self, CsvLine};
use crate::setup::network::NetworkModel;
use crate::statistics::{Estimate, millis};

/// A column of estimates in the CSV file: its name and its value.
type Column = (&'static str, fn(&CellSummary) -> Option<Estimate>);

const COLUMNS: [Column; 11] = [
    ("outage_median_ms", |cell| Some(cell.median)),
    ("outage_p95_ms", |cell| Some(cell.p95)),
    ("against_heartbeat_ms", |cell| cell.paired),
    ("detection_ms", |cell| cell.parts[0]),
    ("lease_ms", |cell| cell.parts[1]),
    ("election_ms", |cell| cell.parts[2]),
    ("commit_ms", |cell| cell.parts[3]),
    ("client_ms", |cell| cell.parts[4]),
    ("false_changes_per_hour", |cell| Some(cell.false_changes)),
    ("false_suspicions_per_hour", |cell| Some(cell.false_suspicions)),
    ("messages_per_second", |cell| Some(cell.messages)),
];

/// The answers to the main questions, and the table: one block per scenario, one line per policy.
pub fn table(
    summaries: &[CellSummary],
    seeds: u64,
    network: &NetworkModel,
    settings: Settings,
) -> String {
    let Settings { lease_ms, patience_ms } = settings;
    let mut text = format!(
        "{seeds} seeds for each line. A leader is suspected after {} ms of silence, leases last\n\
         {lease_ms} ms, and clients leave a silent node after {patience_ms} ms.\n\
         {network}. No slow link raises the limit.\n\n",
        MATCHED.as_millis(),
    );
    for answer in answers(summaries) {
        writeln!(text, "{answer}").ok();
    }
    text.push_str(HEADER);
    for (scenario, _, title) in SCENARIOS {
        writeln!(text, "{title}").ok();
        for summary in summaries.iter().filter(|summary| is_in_table(summary, scenario)) {
            text.push_str(line(summary).trim_end());
            text.push('\n');
        }
    }
    text.push_str(LEGEND);
    text
}

/// One sentence for each question.
fn answers(summaries: &[CellSummary]) -> Vec<String> {
    let of =
        |scenario: Scenario| summaries.iter().filter(move |summary| is_in_table(summary, scenario));
    let mut fastest: Vec<_> = of(Scenario::LeaderCrash).collect();
    fastest.sort_by(|one, other| one.median.value.total_cmp(&other.median.value));
    let outages = fastest.iter().map(|summary| {
        format!("{} {:.0} ms", summary.tuned.policy.full_name(), summary.median.value)
    });
    let shares = fastest.iter().map(|summary| {
        let part = |index: usize| summary.parts[index].map_or(0.0, |part| part.value);
        let share = part(0) / (0..5).map(part).sum::<f64>().max(1.0);
        format!("{} {:.0} %", summary.tuned.policy.full_name(), 100.0 * share)
    });
    let detections = of(Scenario::VaryingDelay).filter_map(|summary| {
        let detection = summary.parts[0]?.value;
        Some(format!("{} {detection:.0} ms", summary.tuned.policy.full_name()))
    });
    let replaces = ElectionPolicy::ALL.into_iter().filter_map(|policy| {
        let replaced = |summary: &&CellSummary| {
            summary.tuned == TunedPolicy::matched(policy) && summary.false_changes.value > 0.0
        };
        let scenarios = summaries.iter().filter(replaced).count();
        let policy = policy.full_name();
        (scenarios > 0).then(|| format!("{policy} in {scenarios} of {}", SCENARIOS.len()))
    });
    let replaces = Some(join(replaces)).filter(|found| !found.is_empty());
    vec![
        format!("How long does a lost leader interrupt the service?\n  {}", join(outages)),
        format!("How much of that time is detection?\n  {}", join(shares)),
        format!("How long does detection take after delays have varied?\n  {}", join(detections)),
        format!(
            "In how many scenarios does a policy replace healthy leaders?\n  {}",
            replaces.unwrap_or_else(|| "none in these runs".to_owned())
        ),
    ]
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}

const HEADER: &str = "
                        outage, ms            parts of the outage, ms              false, per hour
  policy           median [95 %]       p95 detect  lease  elect  commit  client suspicions changes
";

fn line(summary: &CellSummary) -> String {
    let CellSummary { median, p95, parts, false_suspicions, false_changes, .. } = summary;
    let Estimate { value, low, high } = median;
    let (median, p95) = if summary.has_outage() {
        (format!("{value:.0} [{low:.0}, {high:.0}]"), format!("{:.0}", p95.value))
    } else {
        ("none".to_owned(), "-".to_owned())
    };
    let [detect, lease, elect, commit, client] =
        parts.map(|part| part.map_or("-".to_owned(), |part| format!("{:.0}", part.value)));
    let censored = if summary.censored > 0 { " *" } else { "" };
    let policy = summary.tuned.policy.full_name();
    let outage = format!("{policy:<16} {median:<17} {p95:>5}");
    let parts = format!("{detect:>6} {lease:>6} {elect:>6} {commit:>7} {client:>7}");
    let [suspicions, changes] = [false_suspicions, false_changes].map(|rate| match rate.value {
        0.0 => format!("< {:.0}", rate.high.ceil()),
        value => format!("{value:.0}"),
    });
    format!("  {outage} {parts} {suspicions:>10} {changes:>7}{censored}")
}

const LEGEND: &str = "
Three clients increment a counter, with pauses of up to 60 ms. With the same seed, the network and
the faults are the same for every policy.

outage      longest time between two answers to any clients, including their pauses; none if
            no leader has failed or changed
detect      from the fault until another node suspected the leader (this and all parts: means)
lease       from then on, until the lease of the leader expired
elect       from then on, until another node was elected
commit      from then on, until its first slot was chosen
client      from then on, until a client received an answer
suspicions  of a healthy leader by a healthy follower
changes     elections and resignations while the leader was healthy, and had been for 1 s
< N         no event; the 95 % interval of the rate ends at N
*           in some runs, the longest outage had not ended when the measurement ended
";

fn is_in_table(summary: &CellSummary, scenario: Scenario) -> bool {
    summary.scenario == scenario && summary.tuned.tolerates == MATCHED
}

/// One line per run.
pub fn run_lines(cells: &[Cell]) -> Vec<CsvLine> {
    let optional = |time: Option<_>| time.map(|time| millis(time).to_string()).unwrap_or_default();
    let runs = cells.iter().flat_map(|cell| cell.runs.iter().map(move |run| (cell, run)));
    let lines = runs.map(|(Cell { tuned, scenario, .. }, (seed, outcome))| {
        files::line([
            ("scenario", short_name(*scenario)),
            ("policy", tuned.policy.to_string()),
            ("suspect_after_ms", tuned.tolerates.as_millis().to_string()),
            ("seed", seed.to_string()),
            ("led_first", outcome.led_first.to_string()),
            ("outage_ms", millis(outcome.longest_outage).to_string()),
            ("censored", outcome.censored.to_string()),
            ("detection_ms", optional(outcome.outage.map(|outage| outage.detection))),
            ("lease_ms", optional(outcome.outage.map(|outage| outage.lease))),
            ("election_ms", optional(outcome.outage.map(|outage| outage.election))),
            ("commit_ms", optional(outcome.outage.map(|outage| outage.commit))),
            ("client_ms", optional(outcome.outage.map(|outage| outage.client))),
            ("changes", outcome.changes.to_string()),
            ("false_changes", outcome.false_changes.to_string()),
            ("false_suspicions", outcome.false_suspicions.to_string()),
            ("messages", outcome.messages.to_string()),
            ("answered", outcome.answered.to_string()),
            ("watched_ms", outcome.watched.as_millis().to_string()),
            ("trace_hash", format!("{:016x}", outcome.hash)),
            ("resignations", outcome.resignations.to_string()),
        ])
    });
    lines.collect()
}

/// One line per cell.
pub fn cell_lines(summaries: &[CellSummary]) -> Vec<CsvLine> {
    let lines = summaries.iter().map(|cell| {
        let mut line = vec![
            ("scenario".to_owned(), short_name(cell.scenario)),
            ("policy".to_owned(), cell.tuned.policy.to_string()),
            ("suspect_after_ms".to_owned(), cell.tuned.tolerates.as_millis().to_string()),
            ("runs".to_owned(), cell.runs.to_string()),
            ("censored".to_owned(), cell.censored.to_string()),
            ("replaced_n".to_owned(), cell.replaced_runs.to_string()),
        ];
        for (name, value) in COLUMNS {
            let estimate = value(cell);
            let text = |part: fn(Estimate) -> f64| {
                estimate.map(|estimate| format!("{:.3}", part(estimate))).unwrap_or_default()
            };
            line.push((name.to_owned(), text(|estimate| estimate.value)));
            line.push((format!("{name}_low"), text(|estimate| estimate.low)));
            line.push((format!("{name}_high"), text(|estimate| estimate.high)));
        }
        line
    });
    lines.collect()
}
