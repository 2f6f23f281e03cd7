//! Counts the commands of a node, for the live displays, the metrics and time limits.

use std::time::Duration;

use paxos_core::Time;
use paxos_net::internal::CommandRate;
use tokio::time::Instant;

/// After this long without a batch, the commit time is forgotten.
const COMMIT_TIME_KEPT: Duration = Duration::from_secs(60);

/// The batches that this node has proposed and applied since its start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommitTimes {
    batches: u64,
    latencies: Duration,
    /// When the last batch was applied, and the estimate of [`Self::commit_time`] then.
    last_commit: Option<(Instant, Duration)>,
}

/// The applied commands, and their rate in the last interval.
#[derive(Debug, Default)]
pub(super) struct Throughput {
    /// Since the start of the process.
    pub(super) commands: u64,
    /// `None` until the first interval has ended, and on a witness.
    pub(super) rate: Option<CommandRate>,
    start: Option<IntervalStart>,
}

#[derive(Debug)]
struct IntervalStart {
    at: Time,
    commands: u64,
    commits: CommitTimes,
}

impl CommitTimes {
    pub(super) fn add_batch(&mut self, latency: Duration) {
        self.batches += 1;
        self.latencies = self.latencies.saturating_add(latency);
        let estimate = latency.min((3 * self.commit_time() + latency) / 4);
        self.last_commit = Some((Instant::now(), estimate));
    }

    /// The time from the proposal of a batch until it is applied; zero without a recent one. It
    /// falls at once and rises slowly, because an outage also delays a batch.
    pub(super) fn commit_time(&self) -> Duration {
        let recent = self.last_commit.filter(|(at, _)| at.elapsed() < COMMIT_TIME_KEPT);
        recent.map_or(Duration::ZERO, |(_, estimate)| estimate)
    }
}

impl Throughput {
    /// Ends an interval, and begins the next one.
    pub(super) fn sample(&mut self, now: Time, commits: CommitTimes) {
        let next = IntervalStart { at: now, commands: self.commands, commits };
        let Some(start) = self.start.replace(next) else { return };
        let seconds = now.since(start.at).as_secs_f64().max(1e-3);
        let batches = u32::try_from(commits.batches - start.commits.batches).unwrap_or(u32::MAX);
        let mut rate = CommandRate::default();
        rate.per_second = ((self.commands - start.commands) as f64 / seconds).round() as u64;
        rate.latency = (commits.latencies - start.commits.latencies).checked_div(batches);
        self.rate = Some(rate);
    }
}
