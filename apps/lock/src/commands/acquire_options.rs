//! The options for acquiring a lock. They are named as in flock(1) where it has the same option.

use std::time::Duration;

use clap::Args;
use paxos_app::exit::Fault;
use paxos_app::options::parse_seconds;

use lock::{AcquireOptions, LockMode, SessionTimes, Wait};

use crate::commands::shared::parse_name;

/// The name of the lock, the wait, and the ttl of the session.
#[derive(Args, Clone, Debug)]
pub struct LockOptions {
    /// Name of the lock
    #[arg(value_parser = parse_name)]
    pub name: String,

    /// Maximum wait, in seconds or as a duration such as 250ms; 0 is the same as -n [default: no
    /// limit]
    ///
    /// Every wait outlasts outages of the cluster. With a limit, it also waits for a cluster that
    /// is not up yet. The last answer may take up to 3s more, or eight round trips on a slow
    /// network.
    #[arg(short, long, value_name = "SECONDS", value_parser = parse_seconds)]
    #[arg(visible_alias = "timeout-lock", help_heading = "Waiting")]
    wait: Option<Duration>,

    /// Do not wait if the lock is held
    #[arg(short = 'n', long, visible_alias = "nb", conflicts_with = "wait")]
    #[arg(help_heading = "Waiting")]
    nonblock: bool,

    /// Take the lock from its holder; only admins can take it from other clients
    ///
    /// The holder's command is stopped at its next renewal, within a third of its ttl. Until then,
    /// only its lower fencing token protects the resource.
    #[arg(long, conflicts_with_all = ["wait", "nonblock"], help_heading = "Waiting")]
    steal: bool,

    /// Share the lock with others that use -s; excludes those without it
    #[arg(short, long)]
    pub shared: bool,

    /// The session expires if it is not renewed for this long
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, default_value = "10s")]
    #[arg(help_heading = "Session")]
    ttl: Duration,

    /// Stop the work under the lock this long before the end of the ttl [default: 3s, or a third of
    /// a shorter ttl]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    #[arg(help_heading = "Session")]
    grace: Option<Duration>,
}

impl LockOptions {
    /// Converts the options for the client library.
    ///
    /// # Errors
    /// If the ttl or the grace period is out of range.
    pub fn options(&self) -> Result<AcquireOptions, Fault> {
        let grace = self.grace.unwrap_or(SessionTimes::default().grace.min(self.ttl / 3));
        let times = SessionTimes { ttl: self.ttl, grace }.checked();
        let times = times.map_err(|error| Fault::usage(error.to_string()))?;
        let wait = match self.wait {
            _ if self.nonblock => Wait::No,
            _ if self.steal => Wait::Steal,
            Some(time) => Wait::For(time),
            None => Wait::Forever,
        };
        let mode = if self.shared { LockMode::Shared } else { LockMode::Exclusive };
        Ok(AcquireOptions { times, wait, mode, period: None })
    }
}
