//! The load of a node: its queues, the condition of its disk, and what its metrics count.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{Ballot, ElectionPhase, LeaderChange};
use tokio::time::Instant;

use crate::log::DiskSpace;
use crate::runtime::catch_up::CatchUpMeter;
use crate::runtime::lag::Lag;
use crate::runtime::snapshot_damage::SnapshotDamage;
use crate::runtime::throughput::Throughput;

/// After this long without a write, the average time of writes is forgotten.
const WRITE_TIME_KEPT: Duration = Duration::from_secs(60);

/// The load of a node: its queues and the condition of its disk. Shared by its actors.
#[derive(Debug, Default)]
pub struct Load {
    /// The node is shutting down, so actors may stop.
    pub stopping: AtomicBool,
    /// Bytes that wait for the log.
    pub writing: AtomicUsize,
    /// When the log was written last, and the average time that recent writes took.
    writes: Mutex<Option<(Instant, Duration)>>,
    /// The times that the last two writes took.
    last_writes: Mutex<[Duration; 2]>,
    /// For how long the log has waited for its present write.
    pub(crate) log_stall: Mutex<Duration>,
    /// The same for the check of the files.
    pub(crate) check_stall: Mutex<Duration>,
    /// The same for the oldest sync of any file, such as a snapshot or the database.
    pub(crate) sync_stall: Mutex<Duration>,
    pub(crate) lag: Mutex<Lag>,
    pub(crate) catch_up: Mutex<CatchUpMeter>,
    /// Bytes that wait for the state machine.
    pub applying: AtomicUsize,
    /// The gateway's ticket for the queries that the state machine started to answer last.
    pub answering: AtomicU64,
    /// The [`DiskSpace`] of the log, as a number.
    pub space: AtomicU8,
    /// The [`DiskSpace`] of the database, as a number. If it is short, commands may add no data. If
    /// it is full, the database makes no commits.
    pub(crate) database_space: AtomicU8,
    /// Too few acceptors have disk space for new values.
    pub no_space: AtomicBool,
    /// A snapshot is being created.
    pub creating_snapshot: AtomicBool,
    /// A snapshot is being written. A log without space then leaves the remaining space to it.
    pub saving: AtomicBool,
    /// When this process last stored a snapshot.
    pub snapshot_stored: Mutex<Option<Instant>>,
    pub(crate) snapshot_damage: SnapshotDamage,
    /// Bytes of applied values that no snapshot contains yet.
    pub unsaved: AtomicU64,
    /// Messages dropped because a queue or the disk was full.
    pub dropped: AtomicU64,
    /// The number of requests that wait at the gateway.
    pub waiting: AtomicUsize,
    /// The number of open client sessions.
    pub sessions: AtomicUsize,
    pub(crate) throughput: Mutex<Throughput>,
    /// The number of leader changes for each reason.
    leader_changes: Mutex<LeaderChanges>,
    /// Collects durations for the metrics, once the node serves HTTP.
    pub durations: OnceLock<Durations>,
}

/// Receives durations for the metrics of a node.
pub struct Durations {
    /// From the proposal of a batch until it is applied.
    pub commit: Box<dyn Fn(Duration) + Send + Sync>,
    /// Of one write to the log, with its sync.
    pub write: Box<dyn Fn(Duration) + Send + Sync>,
}

impl fmt::Debug for Durations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Durations")
    }
}

#[derive(Debug, Default)]
struct LeaderChanges {
    counts: BTreeMap<&'static str, u64>,
    /// The current leader.
    leader: Option<Ballot>,
    /// Why there is no leader, or why there was none before this one.
    lost: Option<&'static str>,
    /// Since when there is no leader.
    lost_at: Option<Instant>,
}

impl Load {
    /// Whether the database has this little space, or less.
    pub(crate) fn is_database(&self, space: DiskSpace) -> bool {
        self.database_space.load(Ordering::Relaxed) >= space as u8
    }

    /// For how long the disk has not answered.
    pub(crate) fn disk_stall(&self) -> Duration {
        (*self.log_stall.lock()).max(*self.check_stall.lock())
    }

    /// Whether the log has completed no write for a second.
    pub(crate) fn is_log_stalled(&self) -> bool {
        *self.log_stall.lock() >= Duration::from_secs(1)
    }

    /// When the log has last synced records.
    pub(crate) fn written_at(&self) -> Option<Instant> {
        self.writes.lock().map(|(at, _)| at)
    }

    /// Whether the node has known no leader for this long, or since its start.
    pub(crate) fn lacks_leader_for(&self, time: Duration) -> bool {
        let changes = self.leader_changes.lock();
        changes.leader.is_none() || changes.lost_at.is_some_and(|at| at.elapsed() >= time)
    }

    /// Adds the duration of a write to the log to the average.
    pub fn add_write(&self, took: Duration) {
        if let Some(durations) = self.durations.get() {
            (durations.write)(took);
        }
        let average = match self.write_time() {
            Duration::ZERO => took,
            average => (7 * average + took) / 8,
        };
        *self.writes.lock() = Some((Instant::now(), average));
        let mut last_writes = self.last_writes.lock();
        *last_writes = [last_writes[1], took];
    }

    /// The time for a write to the log, without single stalls. An idle node keeps it.
    pub(crate) fn steady_write_time(&self) -> Duration {
        let [before, last] = *self.last_writes.lock();
        before.min(last)
    }

    /// Adds the time from the proposal of a batch until it is applied.
    pub fn add_commit(&self, took: Duration) {
        self.throughput.lock().add_batch(took);
        if let Some(durations) = self.durations.get() {
            (durations.commit)(took);
        }
    }

    /// Counts a leader change when the next leader is known.
    pub fn count_leader_change(&self, change: &LeaderChange) {
        let mut changes = self.leader_changes.lock();
        changes.lost_at =
            change.leader.is_none().then(|| changes.lost_at.unwrap_or_else(Instant::now));
        match change.leader {
            None => {
                let suspected = matches!(change.took, Some(ElectionPhase::Detect(_)));
                changes.lost = Some(if suspected { "suspected" } else { "resigned" });
            }
            Some(leader) if changes.leader != Some(leader) => {
                let first = if changes.leader.is_none() { "started" } else { "transferred" };
                let reason = changes.lost.take().unwrap_or(first);
                *changes.counts.entry(reason).or_default() += 1;
                changes.leader = Some(leader);
            }
            Some(_) => {}
        }
    }

    /// The number of leader changes for each reason.
    pub fn leader_changes(&self) -> BTreeMap<&'static str, u64> {
        self.leader_changes.lock().counts.clone()
    }

    /// The average time of recent writes to the log; zero if there were none within the last
    /// minute.
    pub fn write_time(&self) -> Duration {
        let recent = self.writes.lock().filter(|(last, _)| last.elapsed() < WRITE_TIME_KEPT);
        recent.map_or(Duration::ZERO, |(_, average)| average)
    }
}
