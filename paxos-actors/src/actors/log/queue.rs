//! The jobs that wait for the log: combines them into groups, writes and syncs each group, and
//! then sends the messages that depend on it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use paxos_core::internal::{Fork, Record, UpkeepInput};
use paxos_core::{Envelope, FrameworkVersion, Input, Value};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{IDLE, LOG_TARGET, REVIEW_EVERY};
use crate::log::evicted::EvictedLog;
use crate::log::{DiskSpace, Log, LogError};
use crate::runtime::environment::NodeStep;
use crate::runtime::router::SharedRouter;

/// A group accepts no further jobs once it has this many bytes of payload.
const GROUP_BYTES: usize = 4 << 20;

/// The records and dependent messages of one input of the actor.
#[derive(Default)]
pub(super) struct Job {
    pub(super) bytes: usize,
    pub(super) records: Vec<Record>,
    pub(super) then: Vec<Envelope>,
    pub(super) done: Option<oneshot::Sender<()>>,
    /// The version with which to mark the data directory.
    pub(super) format: Option<FrameworkVersion>,
    /// The length of leases to store.
    pub(super) lease: Option<Duration>,
    /// The forks to store.
    pub(super) forks: Option<Vec<Fork>>,
    /// The numbers of the continuous backups to store.
    pub(super) backups: Option<Vec<u64>>,
    /// The job writes nothing and only retries a full disk.
    pub(super) retry: bool,
}

/// The log and its pending jobs.
pub(super) struct Queue {
    log: Log,
    evicted: Option<EvictedLog>,
    /// When a witness compares its log with the free space again.
    measure_at: Instant,
    pub(super) router: SharedRouter,
    jobs: VecDeque<Job>,
    /// A group that could not be written because the disk is full. Later groups wait too, because
    /// an accepted value may depend on a record in an earlier group.
    held: Option<SyncGroup>,
    /// A length of leases that is not stored yet. If the disk is full, a later group stores it.
    lease: Option<Duration>,
    /// The same for forks and backups.
    forks: Option<Vec<Fork>>,
    backups: Option<Vec<u64>>,
    /// Whether the disk may have space again.
    retry: bool,
    done: Arc<AtomicU64>,
}

impl Queue {
    pub(super) fn new(log: Log, router: SharedRouter, done: Arc<AtomicU64>) -> Self {
        let jobs = VecDeque::new();
        Queue {
            evicted: log.evicted_log(),
            measure_at: Instant::now(),
            log,
            router,
            jobs,
            held: None,
            lease: None,
            forks: None,
            backups: None,
            retry: false,
            done,
        }
    }

    pub(super) fn add(&mut self, mut job: Job) {
        self.lease = job.lease.or(self.lease);
        self.forks = job.forks.take().or(self.forks.take());
        self.backups = job.backups.take().or(self.backups.take());
        if job.retry {
            self.look_for_space();
        } else {
            self.jobs.push_back(job);
        }
    }

    fn look_for_space(&mut self) {
        self.done.fetch_add(1, Ordering::Relaxed);
        let space = self.log.space();
        if space > DiskSpace::Enough {
            self.log.look_for_space();
        }
        self.retry = space == DiskSpace::Enough;
        self.router.backpressure.set_log_space(if self.held.is_some() {
            DiskSpace::Full
        } else {
            space
        });
    }

    /// The next group, if one can be written.
    pub(super) fn next(&mut self) -> Option<SyncGroup> {
        if self.held.is_some() {
            return if std::mem::take(&mut self.retry) { self.held.take() } else { None };
        }
        let first = self.jobs.pop_front()?;
        Some(SyncGroup::of(first, || self.jobs.pop_front()))
    }

    /// Writes a group and sends the messages that depend on it. If the disk is full, keeps the
    /// group for a retry.
    pub(super) fn write(&mut self, group: SyncGroup) -> Result<(), LogError> {
        // Status reports contain this duration, so it must follow virtual time too.
        let begun = Instant::now();
        let written = self.log.append_group(&group.records, group.records.iter().any(is_probe));
        let took = group.delay + begun.elapsed();
        self.router.gauges.add_log_work(took);
        // Groups without a sync take microseconds, and would hide a slow disk.
        if group.records.iter().any(Record::needs_sync) {
            self.router.gauges.add_write(took);
        }
        match written {
            Err(LogError::NoSpace { path }) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    path = %path.display(), "no space left for the log"
                );
                self.held = Some(group);
                self.router.backpressure.set_log_space(DiskSpace::Full);
                return Ok(());
            }
            written => written?,
        }
        self.done.fetch_add(group.jobs, Ordering::Relaxed);
        self.router.backpressure.log_queue().remove(group.bytes);
        self.router.observe(&NodeStep::Written(&group.records));
        self.router.dispatch(group.then);
        for waiting in group.done {
            // The receiver may have been dropped.
            waiting.send(()).ok();
        }
        if let Some(version) = group.format {
            // If the disk is full, the next start repeats it. Meanwhile, an old program stops at
            // the first entry or snapshot that it does not support.
            unless_full(self.log.raise_format(version))?;
            self.router.upkeep.send(UpkeepInput::FormatStored(self.log.version()));
        }
        unless_full(self.store_lease())?;
        unless_full(self.store_forks())?;
        unless_full(self.store_backups())?;
        // No message depends on this. If the node crashes first, the next group repeats it.
        let segments = unless_full(self.log.release())?;
        if segments > 0 {
            tracing::info!(target: LOG_TARGET, segments, "removed trimmed segments from the log");
        }
        self.router.backpressure.set_log_space(self.log.space());
        self.report_growth(begun);
        Ok(())
    }

    /// Lets a learner evict values. A witness has none, but cannot trim its log by itself.
    fn report_growth(&mut self, now: Instant) {
        if self.router.actors.state.is_some() {
            if let Some(logged) = self.evicted.as_ref().and_then(EvictedLog::take_report) {
                self.router.send_to_roles(Input::Logged(logged));
            }
        } else if now >= self.measure_at {
            self.measure_at = now + REVIEW_EVERY;
            self.router.backpressure.set_large_log(self.log.bytes_if_short_of_space());
        }
    }

    fn store_lease(&mut self) -> Result<(), LogError> {
        if let Some(length) = self.lease {
            self.log.store_lease(length)?;
            self.lease = None;
            self.router.send_to_roles(Input::LeaseStored);
        }
        Ok(())
    }

    fn store_forks(&mut self) -> Result<(), LogError> {
        if let Some(forks) = &self.forks {
            self.log.store_forks(forks.clone())?;
            self.forks = None;
        }
        Ok(())
    }

    fn store_backups(&mut self) -> Result<(), LogError> {
        if let Some(backups) = &self.backups {
            self.log.store_backups(backups.clone())?;
            self.backups = None;
        }
        Ok(())
    }

    pub(super) fn write_waiting(&mut self) -> Result<(), LogError> {
        while let Some(group) = self.next() {
            self.write(group)?;
        }
        Ok(())
    }

    /// Durably marks the last group as synced.
    pub(super) fn idle(&mut self) -> Result<(), LogError> {
        // A node that has stopped at a fork may write no further group.
        unless_full(self.store_forks())?;
        let begun = Instant::now();
        unless_full(self.log.idle_briefly())?;
        self.router.gauges.add_log_work(begun.elapsed());
        Ok(())
    }

    /// The main loop of the log thread: collects the pending jobs, appends them, syncs once, and
    /// sends the messages that depend on them.
    pub(super) fn write_all(&mut self, jobs: &Receiver<Job>) -> Result<(), LogError> {
        let mut idle = false;
        loop {
            let first = if idle {
                jobs.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                jobs.recv_timeout(IDLE)
            };
            idle = first.is_err();
            match first {
                Ok(job) => {
                    self.add(job);
                    loop {
                        for job in jobs.try_iter() {
                            self.add(job);
                        }
                        let Some(group) = self.next() else { break };
                        self.write(group)?;
                    }
                }
                Err(RecvTimeoutError::Timeout) => self.idle()?,
                Err(RecvTimeoutError::Disconnected) => {
                    if let Err(error) = self.idle() {
                        tracing::error!(
                            target: LOG_TARGET,
                            %error, "cannot mark the last group of the log as synced"
                        );
                    }
                    return Ok(());
                }
            }
        }
    }
}

/// Whether this node has learned an empty batch without a vote for it. The guard of membership
/// changes proposes such batches, and must find out whether the disk of a learner syncs.
fn is_probe(record: &Record) -> bool {
    matches!(
        record,
        Record::Chosen { value: Some(Value::Commands(batch)), .. } if batch.bytes.is_empty()
    )
}

/// Ignores a full disk. For optional work that can be done later.
fn unless_full<T: Default>(done: Result<T, LogError>) -> Result<T, LogError> {
    match done {
        Err(LogError::NoSpace { .. }) => Ok(T::default()),
        done => done,
    }
}

/// The jobs that are written and synced together.
#[derive(Default)]
pub(super) struct SyncGroup {
    jobs: u64,
    bytes: usize,
    records: Vec<Record>,
    then: Vec<Envelope>,
    done: Vec<oneshot::Sender<()>>,
    format: Option<FrameworkVersion>,
    /// For how long a simulated disk has delayed the write.
    pub(super) delay: Duration,
}

impl SyncGroup {
    /// Combines a job with the following ones, up to the size limit of a group.
    fn of(first: Job, mut next: impl FnMut() -> Option<Job>) -> Self {
        let mut group = SyncGroup::default();
        let mut job = Some(first);
        while let Some(Job { bytes, records, then, done, format, .. }) = job {
            group.jobs += 1;
            group.bytes += bytes;
            group.records.extend(records);
            group.then.extend(then);
            group.done.extend(done);
            group.format = group.format.max(format);
            job = if group.bytes < GROUP_BYTES { next() } else { None };
        }
        group
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::{Batch, ClusterId};
    use paxos_core::{Ballot, MemberRole, Membership, NodeId, Slot, Time};

    use super::*;
    use crate::actors::log::tests::router;
    use crate::log::memory::MemoryDisk;
    use crate::log::{DataIdentity, LogOptions, format};

    #[actix_rt::test]
    async fn a_learner_syncs_the_probe_of_the_guard_but_no_commands() {
        let cluster = ClusterId(1);
        let node = NodeId(1);
        let mut disk = MemoryDisk::new().shared();
        let genesis = Membership::of_voters([(NodeId(2), "h2:1".to_owned())]).unwrap();
        let identity = DataIdentity { cluster, node, genesis, role: MemberRole::Learner };
        format(&mut disk, &identity, FrameworkVersion::OLDEST_DATA).unwrap();
        let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
        let log = Log::open(Box::new(disk), cluster, node, options).unwrap().0;
        let mut queue = Queue::new(log, router(), Arc::default());
        queue.idle().unwrap();
        for (slot, bytes, is_synced) in [(1, "command", false), (2, "", true)] {
            let batch = Batch { stamp: Time(1), by: Ballot::ZERO, bytes: bytes.into() };
            let value = Some(Value::Commands(batch));
            let records = vec![Record::Chosen { slot: Slot(slot), ballot: Ballot::ZERO, value }];
            queue.write(SyncGroup { records, ..SyncGroup::default() }).unwrap();
            assert_eq!(queue.log.idle().unwrap(), is_synced);
        }
    }
}
