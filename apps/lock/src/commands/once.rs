//! `once`: runs a command at most once per period, on one of several hosts.

use std::process::ExitCode;

use clap::Args;
use paxos_app::block_on;
use paxos_app::output::Output;

use crate::commands::period_options::PeriodOptions;
use crate::commands::run::RunOptions;

const EXAMPLES: &str = "\
Examples:
  lock once backup --every 24h ./backup.sh
  0 2 * * *  lock once backup --every 22h --cluster my-cluster/cluster.toml ./backup.sh (in crontab)
  lock once report --every 1h --retry-killed -c 'make report'";

/// Run a command at most once per period, on one of several hosts
///
/// Start the same line on all hosts, for example with cron. The first one runs the command while it
/// holds the lock, as `lock run` does. The others end with exit code 0 and without output, also if
/// the command of an earlier period still runs. To run the command again in the same period, use
/// `lock run`.
///
/// The period begins with the start of the command. It survives restarts of the cluster and changes
/// of its leader; after these, the clocks of the hosts also count. A call that comes up to a tenth
/// of the period early, but at most 55s, counts as on time. So a scheduler that calls once per
/// period gets a run each time. For a daily job in a time zone with daylight saving time, use
/// --every 22h: one day of the year has only 23 hours.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RunOnce {
    #[command(flatten)]
    period: PeriodOptions,

    #[command(flatten)]
    options: RunOptions,
}

impl RunOnce {
    /// Runs the command, unless it has already started in this period.
    ///
    /// # Errors
    /// If the cluster does not answer before the command starts, or another session holds the lock.
    pub fn run(&self, output: &Output) -> anyhow::Result<ExitCode> {
        block_on(self.options.run(output, Some(&self.period)))
    }
}
