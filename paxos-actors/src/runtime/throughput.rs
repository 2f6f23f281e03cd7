//! Counts the commands of a node, for the live displays, the metrics and time limits.

use std::time::Duration;

use paxos_core::Time;
use paxos_net::CommandRate;
use tokio::time::Instant;

/// After this long without a batch, the commit time is forgotten.
const COMMIT_TIME_KEPT: Duration = Duration::from_secs(60);

/// The applied commands, and their rate in the last interval.
#[derive(Debug, Default)]
pub(crate) struct Throughput {
    /// Since the start of the process.
    pub(crate) commands: u64,
    /// `None` until the first interval has ended, and on a witness.
    pub(crate) rate: Option<CommandRate>,
    /// The start of this interval, and `commands` at that time.
    start: Option<(Time, u64)>,
    /// The batches of this node in this interval, and the sum of their latencies.
    batches: u32,
    latencies: Duration,
    /// When the last batch was applied, and the estimate of [`Self::commit_time`] then.
    last_commit: Option<(Instant, Duration)>,
}

impl Throughput {
    pub(crate) fn add_batch(&mut self, latency: Duration) {
        self.batches = self.batches.saturating_add(1);
        self.latencies = self.latencies.saturating_add(latency);
        let estimate = latency.min((3 * self.commit_time() + latency) / 4);
        self.last_commit = Some((Instant::now(), estimate));
    }

    /// The time from the proposal of a batch until it is applied; zero without a recent one. It
    /// falls at once and rises slowly, because an outage also delays a batch.
    pub(crate) fn commit_time(&self) -> Duration {
        let recent = self.last_commit.filter(|(at, _)| at.elapsed() < COMMIT_TIME_KEPT);
        recent.map_or(Duration::ZERO, |(_, estimate)| estimate)
    }

    /// Ends an interval, and begins the next one.
    pub(crate) fn sample(&mut self, now: Time) {
        if let Some((start, before)) = self.start.replace((now, self.commands)) {
            let mut rate = CommandRate::default();
            let seconds = now.since(start).as_secs_f64().max(1e-3);
            rate.per_second = ((self.commands - before) as f64 / seconds).round() as u64;
            rate.latency = self.latencies.checked_div(self.batches);
            self.rate = Some(rate);
        }
        self.batches = 0;
        self.latencies = Duration::ZERO;
    }
}
