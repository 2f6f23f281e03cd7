//! The options with which `once` differs from `run`.

use std::io::{IsTerminal, stderr as standard_error};
use std::time::Duration;

use clap::Args;
use lock::Period;
use lock::starts::{LastStart, StartRequest, StartState};
use paxos_app::options::parse_seconds;
use paxos_app::output::Output;
use paxos_app::timestamp::rfc3339;
use tokio::time::sleep;

/// A request that comes this long before the end of the period waits for it. So a daily job runs
/// daily, although the clocks of hosts differ and cron starts some commands late.
const EARLY_MAX: Duration = Duration::from_secs(60);

/// How often a command may start.
#[derive(Args, Debug)]
pub struct PeriodOptions {
    /// Minimum time between two starts of the command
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
        Period { length: self.every, repeats_killed: self.retry_killed }
    }

    /// Waits for the end of the period if it is near. Returns whether it is over. Otherwise, tells
    /// a user at a terminal why the command does not run. A cron job writes nothing, since cron
    /// would send a mail.
    pub async fn await_end(&self, name: &str, last: LastStart, output: &Output) -> bool {
        let left = last.left(&StartRequest::now(self.period()));
        let still_runs = last.state == StartState::Running;
        if !still_runs && left <= EARLY_MAX.min(self.every / 10) {
            sleep(left).await;
            return true;
        }
        if output.verbose > 0 || standard_error().is_terminal() {
            let started = rfc3339(last.at_ms);
            output.message(format_args!("{name}: not started; the last start was at {started}"));
        }
        false
    }
}
