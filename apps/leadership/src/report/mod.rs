//! The report: a [`Study`] of several networks, and its files.
//!
//! The method:
//!
//! - Each detector gets 10 hours of simulated heartbeats of the network, divided among its links,
//!   with 72 values of its parameter.
//! - Each detector is tuned to the mean detection time that `adaptive` has with its defaults.
//! - Complete nodes run with three clients in the racks of the first nodes. Each policy meets 32
//!   crashes, or as few as 8 with more nodes or networks. The other scenarios run an eighth as
//!   often, and only for each detector with ranked campaigns and for the policy `heartbeat-random`.
//! - Differences are taken seed by seed. For that, whether and when a datagram arrives depends only
//!   on its link and the time.
//!
//! The answer names another detector than `adaptive` if it makes clearly fewer mistakes, also with
//! 1 % more or less detection time. Otherwise it names one that makes no more mistakes, and
//! shortens the outage by more than 5 % of that time. Higher values of `--lease-ms` and
//! `--patience-ms` hide the differences between policies. The control `oracle` learns at once of a
//! crash, a long pause or a lost quorum.
//!
//! Virtual time has no processor time, its clock has steps of 1 ms, and a sync takes up to 2 ms.

mod answers;
mod checks;
mod figures;
mod page;
mod real;
mod results;
pub mod study;
mod tables;

use self::answers::Answer;
use self::study::Study;
use crate::files::OutputFolder;
use crate::replay::text::wrapped;

/// The files of a report.
pub const FILES: [&str; 8] = [
    "report.html",
    "mistakes.svg",
    "outage-parts.svg",
    "outage-distribution.svg",
    "suspicion.svg",
    "sweep.csv",
    "policies.csv",
    "runs.csv",
];

/// Writes all files. Returns the answers as text.
pub fn write(study: &Study<'_>, folder: &OutputFolder) -> anyhow::Result<String> {
    let [html, mistakes, parts, distribution, suspicion, sweep, policies, runs] = FILES;
    let figures = [
        figures::mistakes(study)?,
        figures::outage_parts(study)?,
        figures::outage_distribution(study)?,
        figures::suspicion(study)?,
    ];
    for (name, figure) in [mistakes, parts, distribution, suspicion].into_iter().zip(&figures) {
        folder.write(name, figure)?;
    }
    folder.write_csv(sweep, tables::sweep_lines(study))?;
    folder.write_csv(policies, tables::policy_lines(study))?;
    folder.write_csv(runs, tables::run_lines(study))?;
    let answers: Vec<_> = study.networks.iter().map(Answer::of).collect();
    folder.write(html, page::render(study, &answers, &figures)?.into_string())?;

    let mut lines = study.violations.clone();
    for (network, answer) in study.networks.iter().zip(&answers) {
        lines.push(wrapped(&format!("{}: {}", network.network.name, answer.headline), ""));
        lines.extend(answer.reasons.iter().map(|reason| format!("- {}", wrapped(reason, "  "))));
        lines.push(String::new());
    }
    Ok(lines.join("\n"))
}
