//! The measurements of a node, for its status, its findings, its metrics and its time limits.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::internal::{ElectionPhase, MEMBERS_MAX, Manifest};
use paxos_core::{Ballot, LeaderChange, NodeId, Slot, Time};
use paxos_net::HealthFinding;
use paxos_net::internal::{CommandRate, PeerDetails, PeerRefusal};
use tokio::time::Instant;

use crate::methods::meter::CallMeter;
use crate::runtime::catch_up::CatchUpMeter;
use crate::runtime::lag::Lag;
use crate::runtime::throughput::{CommitTimes, Throughput};

/// After this long without a write, the average time of writes is forgotten.
const WRITE_TIME_KEPT: Duration = Duration::from_secs(60);

/// The usual timeouts of an election cover faster writes.
const SLOW_WRITE: Duration = Duration::from_millis(50);

/// The longest of this many slow writes stands for the next ones.
const SLOW_WRITES_KEPT: usize = 8;

/// Each figure has one writer. The methods below are grouped by it.
#[derive(Default)]
pub(crate) struct Gauges {
    log: Mutex<LogFigures>,
    check_stall_ms: AtomicU64,
    sync_stall_ms: AtomicU64,
    gateway: Mutex<GatewayFigures>,
    waiting_requests: AtomicUsize,
    apply: Mutex<ApplyFigures>,
    calls: Arc<CallMeter>,
    ingress: Mutex<IngressFigures>,
    import: Mutex<ImportFigures>,
    dropped: AtomicU64,
    histograms: OnceLock<Histograms>,
    http_url: OnceLock<String>,
    formation: OnceLock<PeerDetails>,
}

/// Receives durations for the metrics of a node.
pub(crate) struct Histograms {
    /// From the proposal of a batch until it is applied.
    pub(crate) commit: Box<dyn Fn(Duration) + Send + Sync>,
    /// Of one write to the log, with its sync.
    pub(crate) write: Box<dyn Fn(Duration) + Send + Sync>,
}

#[derive(Default)]
struct LogFigures {
    written_at: Option<Instant>,
    average_write: Duration,
    last_writes: [Duration; 2],
    /// The last slow writes since a fast sync, the newest one first.
    slow_writes: [Duration; SLOW_WRITES_KEPT],
    stall: Duration,
}

#[derive(Default)]
struct GatewayFigures {
    commits: CommitTimes,
    leader_changes: LeaderChanges,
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

#[derive(Default)]
struct ApplyFigures {
    throughput: Throughput,
    sessions: usize,
    restores: u64,
    hook_findings: Vec<HealthFinding>,
    /// The values of the gauges of an actor.
    of_service: Vec<f64>,
}

#[derive(Default)]
struct IngressFigures {
    lag: Lag,
    meter: CatchUpMeter,
    /// [`Gauges::ended_steps`] when the meter was last written.
    ended_steps: u64,
    /// Why this node has refused peers that have sent no heartbeat since. At most [`MEMBERS_MAX`].
    refusals: BTreeMap<NodeId, String>,
}

#[derive(Default)]
struct ImportFigures {
    running: Option<CatchUpMeter>,
    ended: u64,
}

/// The figures of the log.
impl Gauges {
    pub(crate) fn add_write(&self, took: Duration) {
        if let Some(histograms) = self.histograms.get() {
            (histograms.write)(took);
        }
        let average = match self.write_time() {
            Duration::ZERO => took,
            average => (7 * average + took) / 8,
        };
        let mut log = self.log.lock();
        log.written_at = Some(Instant::now());
        log.average_write = average;
        log.last_writes = [log.last_writes[1], took];
        if took < SLOW_WRITE {
            log.slow_writes = Default::default();
        }
    }

    /// Some work has occupied the log for this long. Even without records to sync, it delays the
    /// next promise.
    pub(crate) fn add_log_work(&self, took: Duration) {
        if took >= SLOW_WRITE {
            let slow_writes = &mut self.log.lock().slow_writes;
            slow_writes.rotate_right(1);
            slow_writes[0] = took;
        }
    }

    /// The log has waited this long for its present write.
    pub(crate) fn set_log_stall(&self, stall: Duration) {
        self.log.lock().stall = stall;
    }

    /// Whether the log has completed no write for a second.
    pub(crate) fn is_log_stalled(&self) -> bool {
        self.log.lock().stall >= Duration::from_secs(1)
    }

    /// When the log has last synced records.
    pub(crate) fn written_at(&self) -> Option<Instant> {
        self.log.lock().written_at
    }

    /// The average time of recent writes; zero if there were none within the last minute.
    pub(crate) fn write_time(&self) -> Duration {
        let log = self.log.lock();
        let is_recent = log.written_at.is_some_and(|at| at.elapsed() < WRITE_TIME_KEPT);
        if is_recent { log.average_write } else { Duration::ZERO }
    }

    /// The time for a write, without single stalls. An idle node keeps it.
    pub(crate) fn steady_write_time(&self) -> Duration {
        let [before, last] = self.log.lock().last_writes;
        before.min(last)
    }

    /// The longest recent write of a slow disk; zero after a fast sync. An idle node keeps it.
    pub(crate) fn slow_write_time(&self) -> Duration {
        self.log.lock().slow_writes.into_iter().max().unwrap_or_default()
    }
}

/// The figures of the task that watches the data directory.
impl Gauges {
    /// The check of the files has waited this long.
    pub(crate) fn set_check_stall(&self, stall: Duration) {
        self.check_stall_ms.store(stall.as_millis() as u64, Ordering::Relaxed);
    }

    /// The oldest sync of any file, such as a snapshot or the database, has waited this long.
    pub(crate) fn set_sync_stall(&self, stall: Duration) {
        self.sync_stall_ms.store(stall.as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn sync_stall(&self) -> Duration {
        Duration::from_millis(self.sync_stall_ms.load(Ordering::Relaxed))
    }

    /// For how long the disk has not answered the log or the check.
    pub(crate) fn disk_stall(&self) -> Duration {
        let check = Duration::from_millis(self.check_stall_ms.load(Ordering::Relaxed));
        check.max(self.log.lock().stall)
    }
}

/// The figures of the gateway.
impl Gauges {
    /// Adds the time from the proposal of a batch until it is applied.
    pub(crate) fn add_commit(&self, took: Duration) {
        self.gateway.lock().commits.add_batch(took);
        if let Some(histograms) = self.histograms.get() {
            (histograms.commit)(took);
        }
    }

    /// See [`CommitTimes::commit_time`].
    pub(crate) fn commit_time(&self) -> Duration {
        self.gateway.lock().commits.commit_time()
    }

    /// Counts a leader change when the next leader is known.
    pub(crate) fn count_leader_change(&self, change: &LeaderChange) {
        let changes = &mut self.gateway.lock().leader_changes;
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

    /// Whether the node has known no leader for this long, or since its start.
    pub(crate) fn lacks_leader_for(&self, time: Duration) -> bool {
        let changes = &self.gateway.lock().leader_changes;
        changes.leader.is_none() || changes.lost_at.is_some_and(|at| at.elapsed() >= time)
    }

    pub(crate) fn set_waiting_requests(&self, count: usize) {
        self.waiting_requests.store(count, Ordering::Relaxed);
    }

    pub(crate) fn waiting_requests(&self) -> usize {
        self.waiting_requests.load(Ordering::Relaxed)
    }
}

/// The figures of the apply actor.
impl Gauges {
    pub(crate) fn count_commands(&self, count: u64) {
        self.apply.lock().throughput.commands += count;
    }

    /// Ends an interval of [`Self::command_rate`].
    pub(crate) fn sample_rate(&self, now: Time) {
        let commits = self.gateway.lock().commits;
        self.apply.lock().throughput.sample(now, commits);
    }

    pub(crate) fn command_rate(&self) -> Option<CommandRate> {
        self.apply.lock().throughput.rate
    }

    pub(crate) fn set_sessions(&self, count: usize) {
        self.apply.lock().sessions = count;
    }

    pub(crate) fn set_hook_findings(&self, findings: Vec<HealthFinding>) {
        self.apply.lock().hook_findings = findings;
    }

    pub(crate) fn hook_findings(&self) -> Vec<HealthFinding> {
        self.apply.lock().hook_findings.clone()
    }

    pub(crate) fn calls(&self) -> &Arc<CallMeter> {
        &self.calls
    }

    pub(crate) fn set_of_service(&self, values: Vec<f64>) {
        self.apply.lock().of_service = values;
    }

    pub(crate) fn of_service(&self) -> Vec<f64> {
        self.apply.lock().of_service.clone()
    }

    /// A fetched snapshot has replaced the state.
    pub(crate) fn count_restore(&self) {
        self.apply.lock().restores += 1;
    }
}

/// The figures of the snapshot store.
impl Gauges {
    pub(crate) fn on_import(&self, now: Time, read: u64, total: u64) {
        self.import.lock().running.get_or_insert_default().on_import(now, read, total);
    }

    pub(crate) fn end_import(&self) {
        let mut import = self.import.lock();
        import.running = None;
        import.ended += 1;
    }
}

/// The figures of the ingress.
impl Gauges {
    /// Both slots are the first ones that are missing.
    pub(crate) fn on_leader_heartbeat(&self, now: Time, chosen: Slot, applied: Slot) {
        self.ingress.lock().lag.on_heartbeat(now, chosen, applied);
        self.update_meter(|meter| meter.on_heartbeat(now, chosen, applied));
    }

    pub(crate) fn on_chunk(&self, now: Time, snapshot: &Manifest, offset: u64) {
        self.update_meter(|meter| meter.on_chunk(now, snapshot, offset));
    }

    /// A refused peer may exit, so only this node can tell an operator the reason.
    pub(crate) fn add_refusal(&self, peer: NodeId, refusal: &PeerRefusal) {
        let refusals = &mut self.ingress.lock().refusals;
        refusals.insert(peer, refusal.to_string());
        if refusals.len() > MEMBERS_MAX {
            refusals.pop_first();
        }
    }

    pub(crate) fn forget_refusal(&self, peer: NodeId) {
        self.ingress.lock().refusals.remove(&peer);
    }

    pub(crate) fn refusals(&self) -> BTreeMap<NodeId, String> {
        self.ingress.lock().refusals.clone()
    }

    pub(crate) fn lag(&self) -> Lag {
        self.ingress.lock().lag
    }

    /// The present step of a replica that catches up, if it is measured yet.
    pub(crate) fn catch_up(&self) -> Option<CatchUpMeter> {
        let import = self.import.lock().running;
        let ended_steps = self.ended_steps();
        let ingress = self.ingress.lock();
        import.or((ingress.ended_steps == ended_steps).then_some(ingress.meter))
    }

    fn update_meter(&self, update: impl FnOnce(&mut CatchUpMeter)) {
        let ended_steps = self.ended_steps();
        let mut ingress = self.ingress.lock();
        if ingress.ended_steps != ended_steps {
            ingress.ended_steps = ended_steps;
            ingress.meter = CatchUpMeter::default();
        }
        update(&mut ingress.meter);
    }

    /// After an import or a restore the meter restarts, so that skipped slots add to no rate.
    fn ended_steps(&self) -> u64 {
        let imports = self.import.lock().ended;
        imports + self.apply.lock().restores
    }
}

/// A sum to which every actor adds, and what the HTTP server sets once.
impl Gauges {
    /// Messages were dropped because a queue or the disk was full.
    pub(crate) fn count_dropped(&self, count: u64) {
        self.dropped.fetch_add(count, Ordering::Relaxed);
    }

    /// The node has started from a list of peers.
    pub(crate) fn set_formation(&self, details: PeerDetails) {
        self.formation.set(details).ok();
    }

    pub(crate) fn formation(&self) -> Option<PeerDetails> {
        self.formation.get().cloned()
    }

    pub(crate) fn http_url(&self) -> Option<String> {
        self.http_url.get().cloned()
    }
}

#[cfg_attr(not(feature = "http"), allow(dead_code, reason = "only the HTTP server calls these"))]
impl Gauges {
    pub(crate) fn set_http_url(&self, url: String) {
        self.http_url.set(url).ok();
    }

    pub(crate) fn set_histograms(&self, histograms: Histograms) {
        self.histograms.set(histograms).ok();
    }

    /// The number of leader changes for each reason.
    pub(crate) fn leader_changes(&self) -> BTreeMap<&'static str, u64> {
        self.gateway.lock().leader_changes.counts.clone()
    }

    pub(crate) fn commands(&self) -> u64 {
        self.apply.lock().throughput.commands
    }

    pub(crate) fn sessions(&self) -> usize {
        self.apply.lock().sessions
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Time {
        Time(second * 1_000_000)
    }

    fn step(gauges: &Gauges) -> Option<String> {
        gauges.catch_up()?.describe()
    }

    #[test]
    fn a_slow_write_counts_until_a_fast_sync_or_eight_later_writes() {
        let gauges = Gauges::default();
        let second = Duration::from_secs(1);
        gauges.add_log_work(30 * second);
        for _ in 0..SLOW_WRITES_KEPT {
            gauges.add_log_work(Duration::ZERO);
            assert_eq!(gauges.slow_write_time(), 30 * second);
            gauges.add_log_work(second);
        }
        assert_eq!(gauges.slow_write_time(), second);
        gauges.add_write(SLOW_WRITE / 2);
        assert_eq!(gauges.slow_write_time(), Duration::ZERO);
    }

    #[test]
    fn a_heartbeat_does_not_hide_an_import() {
        let gauges = Gauges::default();
        gauges.on_import(at(0), 0, 4_000_000);
        gauges.on_import(at(10), 1_000_000, 4_000_000);
        gauges.on_leader_heartbeat(at(60), Slot(9), Slot(1));
        let expected = "it has imported 1.0 of 4.0 MB of a snapshot, about 30 s left";
        assert_eq!(step(&gauges).unwrap(), expected);
        gauges.end_import();
        assert_eq!(step(&gauges), None);
    }

    #[test]
    fn the_slots_of_a_snapshot_add_to_no_rate() {
        let gauges = Gauges::default();
        gauges.on_leader_heartbeat(at(0), Slot(1000), Slot(1));
        gauges.count_restore();
        gauges.on_leader_heartbeat(at(5), Slot(1000), Slot(900));
        assert_eq!(step(&gauges).unwrap(), "it has 100 slots to apply");
    }
}
