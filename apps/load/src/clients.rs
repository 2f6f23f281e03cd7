//! Clients that increment and read one counter in the background.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use paxos_core::ReadLevel;
use paxos_net::{Client, ClientConfig, ClientError};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use crate::CountingService;
use crate::recorder::{Action, Phase, Recorder, Totals};

/// How long an operation is retried before it fails.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Every fourth operation is a read.
const READ_INTERVAL: u64 = 4;
/// The number of periods over which operations are spread if leaders are killed. It leaves time for
/// [`KILLS_MIN`] kills.
const PERIODS: u64 = 5;

/// Minimum number of kills in a run that kills leaders.
pub const KILLS_MIN: u64 = 3;

/// The load of a run.
#[derive(Clone, Debug)]
pub struct LoadPlan {
    /// The number of clients. Each one sends one operation at a time.
    pub clients: u64,
    /// Maximum number of operations per client, without its final read.
    pub ops: u64,
    /// The name of the counter, which must be new.
    pub counter: String,
    /// The file to which the history is written, if any.
    pub history: Option<PathBuf>,
    /// The pause of each client between two operations.
    pub pause: Duration,
    /// The time between two kills of a leader. If given, the operations are spread over five of
    /// these periods.
    pub kill_period: Option<Duration>,
}

/// Running clients, which record each operation. Dropping them aborts them.
pub struct CountingClients {
    run: Arc<Run>,
    working: JoinSet<anyhow::Result<CountingClient>>,
    idle: Vec<CountingClient>,
}

/// What all clients share.
struct Run {
    plan: LoadPlan,
    start: Instant,
    recorder: Mutex<Recorder>,
    kills: AtomicU64,
    stop: AtomicBool,
    /// The error of the first increment with an unknown outcome.
    first_unknown: OnceLock<String>,
}

struct CountingClient {
    number: u64,
    client: Client,
    run: Arc<Run>,
}

impl CountingClients {
    /// Starts the clients of a plan. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the history file or a client cannot be created.
    pub fn start<S: CountingService>(
        plan: LoadPlan,
        config: &ClientConfig,
    ) -> anyhow::Result<CountingClients> {
        let recorder = Mutex::new(Recorder::new(plan.history.as_deref())?);
        let start = Instant::now();
        let run = Arc::new(Run {
            plan,
            start,
            recorder,
            kills: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            first_unknown: OnceLock::new(),
        });
        let timeout = config.timeout.max(OPERATION_TIMEOUT);
        let mut working = JoinSet::new();
        for number in 0..run.plan.clients {
            let client = Client::new(ClientConfig { timeout, ..config.clone() })?;
            working.spawn(CountingClient { number, client, run: run.clone() }.work::<S>());
        }
        Ok(CountingClients { run, working, idle: Vec::new() })
    }

    /// The number of acknowledged increments so far.
    pub fn acknowledged(&self) -> u64 {
        self.run.recorder().acknowledged()
    }

    /// The error of the first increment with an unknown outcome, if there is one.
    pub(crate) fn first_unknown(&self) -> Option<&str> {
        self.run.first_unknown.get().map(String::as_str)
    }

    /// Sets the number of kills so far. Operations wait for late kills.
    pub(crate) fn set_kills(&self, kills: u64) {
        self.run.kills.store(kills, Ordering::Relaxed);
    }

    /// Whether all operations are done.
    ///
    /// # Errors
    /// The first error of a client.
    pub(crate) fn are_done(&mut self) -> anyhow::Result<bool> {
        while let Some(client) = self.working.try_join_next() {
            self.idle.push(client??);
        }
        Ok(self.working.is_empty())
    }

    /// Waits until each client has finished its current operation, and returns the totals.
    ///
    /// # Errors
    /// The first error of a client.
    pub async fn stop(&mut self) -> anyhow::Result<Totals> {
        self.run.stop.store(true, Ordering::Relaxed);
        while let Some(client) = self.working.join_next().await {
            self.idle.push(client??);
        }
        Ok(self.run.recorder().flush()?)
    }

    /// Reads the counter once with each stopped client, and closes them. The result lacks the reads
    /// that failed.
    ///
    /// # Errors
    /// The first permanent error of a client.
    pub(crate) async fn read_and_close<S: CountingService>(self) -> anyhow::Result<Vec<u64>> {
        let mut values = Vec::new();
        for client in self.idle {
            values.extend(client.operate::<S>(Action::Get).await?);
            client.client.close().await;
        }
        self.run.recorder().flush()?;
        Ok(values)
    }
}

impl Run {
    fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock()
    }
}

impl CountingClient {
    async fn work<S: CountingService>(self) -> anyhow::Result<CountingClient> {
        for index in 0..self.run.plan.ops {
            self.wait_for_turn(index).await;
            if self.run.stop.load(Ordering::Relaxed) {
                break;
            }
            let is_read = index % READ_INTERVAL == READ_INTERVAL - 1;
            self.operate::<S>(if is_read { Action::Get } else { Action::Incr }).await?;
            if !self.run.plan.pause.is_zero() {
                sleep(self.run.plan.pause).await;
            }
        }
        Ok(self)
    }

    /// Waits until operation `index` may start. If nodes restart slowly, the operations would
    /// otherwise end before the kills.
    async fn wait_for_turn(&self, index: u64) {
        let Some(period) = self.run.plan.kill_period else { return };
        let (periods, kills) = turn(index, self.run.plan.ops);
        let due = self.run.start + period.mul_f64(periods);
        sleep_until(due.into()).await;
        // After the timeout the operation runs anyway; the final check reports missing kills.
        while self.run.kills.load(Ordering::Relaxed) < kills && due.elapsed() < OPERATION_TIMEOUT {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Runs one operation and records it. Returns the value of the counter, or `None` if the
    /// operation failed or its outcome is unknown.
    ///
    /// The client library repeats an increment under the same request id, so it counts at most
    /// once. It gets a new request id only if it was certainly not applied.
    async fn operate<S: CountingService>(&self, action: Action) -> anyhow::Result<Option<u64>> {
        let run = &self.run;
        let counter = self.run.plan.counter.as_str();
        let amount = (action == Action::Incr).then_some(1);
        run.recorder().record(self.number, Phase::Invoke, action, amount, Duration::ZERO)?;
        let start = Instant::now();
        let result = loop {
            let result = match action {
                Action::Incr => {
                    let reply = self.client.execute_as::<S>(&S::increment(counter)).await;
                    reply.map(S::new_value)
                }
                Action::Get => {
                    let query = S::read(counter);
                    let level = ReadLevel::Linearizable;
                    let answer = self.client.query_as::<S>(&query, level).await;
                    answer.map(|read| S::read_value(read.answer))
                }
            };
            match result {
                Err(error)
                    if error.may_be_temporary()
                        && error.certainly_not_applied()
                        && start.elapsed() < OPERATION_TIMEOUT =>
                {
                    sleep(RETRY_DELAY).await;
                }
                result => break result,
            }
        };
        let (phase, value) = match result {
            Ok(Some(value)) => (Phase::Ok, Some(value)),
            Err(error @ ClientError::Unknown { .. }) => {
                run.first_unknown.get_or_init(|| error.to_string());
                (Phase::Info, None)
            }
            Err(error) if !error.may_be_temporary() => return Err(error.into()),
            Ok(None) | Err(_) => (Phase::Fail, None),
        };
        run.recorder().record(self.number, phase, action, value.or(amount), start.elapsed())?;
        Ok(value)
    }
}

/// When operation `index` of `ops` starts, as a number of kill periods, and the number of kills for
/// which it waits. Kills may be late by one period.
fn turn(index: u64, ops: u64) -> (f64, u64) {
    let periods = (PERIODS * (index + 1)) as f64 / ops as f64;
    (periods, (periods as u64).saturating_sub(1).min(KILLS_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_spread_over_five_periods_and_wait_for_late_kills() {
        let turns: Vec<_> = (0..10).map(|index| turn(index, 10)).collect();
        assert_eq!((turns[0].0, turns[4].0, turns[9].0), (0.5, 2.5, 5.0));
        let kills: Vec<_> = turns.iter().map(|(_, kills)| *kills).collect();
        assert_eq!(kills, [0, 0, 0, 1, 1, 2, 2, 3, 3, 3]);
        assert_eq!(turn(0, 1), (5.0, KILLS_MIN));
    }
}
