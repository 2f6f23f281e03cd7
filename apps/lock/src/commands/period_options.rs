//! The options with which `once` differs from `run`.

use std::io::{IsTerminal, stderr as standard_error};
use std::time::Duration;

use clap::Args;
use lock::Period;
use lock::machine::starts::LastStart;
use paxos_app::options::parse_seconds;
use paxos_app::output::Output;

use crate::commands::shared::rfc3339;

/// How often a command may start.
#[derive(Args, Debug)]
pub struct PeriodOptions {
    /// Time between two starts of the command; a start may be a tenth of it early, at most 55s
    #[arg(long, value_name = "PERIOD", value_parser = parse_seconds)]
    every: Duration,

    /// Start the command again in the same period if it was killed or its host failed
    ///
    /// The other hosts then wait until the command ends, and one of them takes over if a signal has
    /// ended it, if it has lost its lock, or if its host does not answer.
    #[arg(long)]
    retry_killed: bool,
}

impl PeriodOptions {
    /// Converts the options for the client library.
    pub fn period(&self) -> Period {
        Period { length: self.every, repeats_killed: self.retry_killed }.with_tolerance()
    }
}

/// Tells a user at a terminal why the command does not run. A cron job writes nothing, since cron
/// would send a mail.
pub fn report_skip(name: &str, last: LastStart, output: &Output) {
    if output.verbose > 0 || standard_error().is_terminal() {
        let started = rfc3339(last.at_ms);
        output.message(format_args!("{name}: not started; the last start was at {started}"));
    }
}
