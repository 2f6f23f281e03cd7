//! The log actor: appends records, syncs them, and only then sends the messages that depend on
//! them. A separate thread waits for the disk. In virtual time there is no thread.
//!
//! A disk that hangs or is full must neither exhaust the memory nor stop the cluster. The actor
//! checks whether writes make progress and reports the condition of the disk to the election role,
//! which then transfers leadership to another node. The router limits the queue meanwhile.

mod promises;
mod queue;
mod reads;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, SpawnHandle};
use paxos_core::internal::{DiskCondition, Record, Synced, UpkeepInput};
use paxos_core::{Envelope, LocalMessage, Message};

use self::promises::PromiseReads;
use self::queue::{Job, Queue, SyncGroup};
use self::reads::SegmentReads;
use crate::log::{DirectoryLock, DiskSpace, Log, LogError};
use crate::runtime::admission::LogCapacity;
use crate::runtime::backups::StoreBackups;
use crate::runtime::chosen_log::{ReadSegments, ReaderProgress};
use crate::runtime::environment::Writes;
use crate::runtime::failure::Failure;
use crate::runtime::forks::StoreForks;
use crate::runtime::messages::LogInput;
use crate::runtime::router::SharedRouter;
use crate::runtime::upkeep::{RaiseFormat, StoreLease};

/// A mailbox with this many messages takes no [`ReaderProgress`].
const MAILBOX: usize = 4096;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::log_actor";

/// The record that a slot is chosen waits up to this long for the next job. It needs no sync and no
/// message depends on it, so it is not worth a wake-up of the thread and a write.
const LINGER: Duration = Duration::from_millis(20);

/// The most records that wait in this way.
const LINGERING_MAX: usize = 64;

/// The log is idle after this long without a write.
const IDLE: Duration = Duration::from_millis(500);

/// The interval at which the actor checks whether pending writes make progress. Every other check
/// retries a full disk.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The disk counts as stalled after this many consecutive checks without a completed write, which
/// is 1 s. One check is not enough: after a pause of the whole process every write looks late.
const STALLED_CHECKS: u32 = 4;

/// The interval at which retained segments are compared with their [holds](crate::log::RetainedLog)
/// and the free space.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// Receives writes and passes them to the writer.
pub struct LogActor {
    writer: Writer,
    /// `None` if the disk cannot be read beside the writer.
    reads: Option<SegmentReads>,
    /// `None` if the acceptor evicts no votes.
    promises: Option<PromiseReads>,
    router: SharedRouter,
    progress: Progress,
    /// Records of chosen slots that wait for the next job; see [`LINGER`].
    lingering: Vec<Record>,
    /// Whether a timer will submit them.
    has_linger_timer: bool,
    /// The last report of the acceptor since the last review.
    reported: Option<Synced>,
}

enum Writer {
    Thread { jobs: Option<Sender<Job>>, thread: Option<JoinHandle<()>> },
    Delayed(Box<Delayed>),
}

/// The state of a writer without a thread.
struct Delayed {
    queue: Queue,
    _lock: Option<DirectoryLock>,
    delay: Box<dyn FnMut() -> Duration>,
    writing: Option<SyncGroup>,
    idle: Option<SpawnHandle>,
}

/// Tracks whether writes make progress.
#[derive(Default)]
struct Progress {
    /// The number of jobs passed to the writer, and the number of completed ones.
    submitted: u64,
    done: Arc<AtomicU64>,
    /// The number of completed jobs at the last check.
    seen: u64,
    /// The number of consecutive checks without a completed job.
    checks: u32,
    /// For how long the writer has not completed any job, not even the retry of a full disk.
    stall: Duration,
    /// The last condition reported to the election role.
    condition: DiskCondition,
    /// Whether the next check is scheduled.
    checking: bool,
}

impl LogActor {
    /// The actor of a log. It holds the lock of the data directory, so that no other process can
    /// open the log while this one may write.
    ///
    /// # Errors
    /// An error of the operating system if it cannot start a thread.
    pub fn new(
        log: Log,
        lock: Option<DirectoryLock>,
        writes: Writes,
        router: SharedRouter,
    ) -> std::io::Result<Self> {
        let progress = Progress::default();
        let has_thread = matches!(writes, Writes::Thread);
        let reads = log.chosen_reader().map(|disk| SegmentReads::new(disk, has_thread, &router));
        let reads = reads.transpose()?;
        let promises = log.evicted_log().map(|log| PromiseReads::new(log, has_thread, &router));
        let promises = promises.transpose()?;
        let mut queue = Queue::new(log, router.clone(), progress.done.clone());
        let writer = match writes {
            Writes::Delayed(delay) => {
                let (writing, idle) = Default::default();
                Writer::Delayed(Box::new(Delayed { queue, _lock: lock, delay, writing, idle }))
            }
            Writes::Thread => {
                let (jobs, submitted) = channel();
                let thread = router.spawn_thread("log", "log", move || {
                    if let Err(error) = queue.write_all(&submitted) {
                        queue.router.fail(Failure::Log(error));
                    }
                    drop(lock);
                })?;
                Writer::Thread { jobs: Some(jobs), thread: Some(thread) }
            }
        };
        Ok(LogActor {
            writer,
            reads,
            promises,
            router,
            progress,
            lingering: Vec::new(),
            has_linger_timer: false,
            reported: None,
        })
    }

    /// Keeps the records of a job for the next one, if nothing waits for them.
    fn try_linger(&mut self, job: &mut Job, context: &mut Context<Self>) -> bool {
        let may_linger = job.then.is_empty()
            && job.done.is_none()
            && self.lingering.len() + job.records.len() <= LINGERING_MAX
            && job
                .records
                .iter()
                .all(|record| matches!(record, Record::Chosen { value: None, .. }));
        if !may_linger {
            return false;
        }
        self.lingering.append(&mut job.records);
        if !std::mem::replace(&mut self.has_linger_timer, true) {
            context.run_later(LINGER, |actor, context| {
                actor.has_linger_timer = false;
                actor.submit_lingering(context);
            });
        }
        true
    }

    fn submit_lingering(&mut self, context: &mut Context<Self>) {
        if !self.lingering.is_empty() {
            self.submit_records(Job::default(), context);
        }
    }

    /// Submits a job with the lingering records before its own.
    fn submit_records(&mut self, mut job: Job, context: &mut Context<Self>) {
        job.records.splice(..0, self.lingering.drain(..));
        if self.router.backpressure.log_capacity() == LogCapacity::Full {
            // No message depends on records of chosen slots, and a restarted node fetches these
            // slots from its peers. The remaining space is reserved for promises.
            job.records.retain(Record::needs_sync);
        }
        job.bytes = queued_size(&job.records, &job.then);
        self.router.backpressure.log_queue().add(job.bytes);
        self.submit(job, context);
    }

    /// The acceptor reports its progress with each heartbeat. Without news, that is no job: it
    /// would wake the thread, and the log would never become idle.
    fn repeats_report(&mut self, job: &Job) -> bool {
        let ([], [only]) = (&job.records[..], &job.then[..]) else { return false };
        let Message::Local(LocalMessage::Synced(synced)) = only.message else { return false };
        self.reported.replace(synced) == Some(synced)
    }

    fn submit(&mut self, job: Job, context: &mut Context<Self>) {
        self.progress.submitted += 1;
        match &mut self.writer {
            // The thread ends early only after an error, which it has reported.
            Writer::Thread { jobs, .. } => {
                jobs.as_ref().and_then(|jobs| jobs.send(job).ok());
            }
            Writer::Delayed(delayed) => {
                delayed.queue.add(job);
                self.begin(context);
            }
        }
        self.schedule_check(context);
    }

    /// Starts to write the next group unless one is being written.
    fn begin(&mut self, context: &mut Context<Self>) {
        let Writer::Delayed(delayed) = &mut self.writer else { return };
        if delayed.writing.is_some() {
            return;
        }
        if let Some(idle) = delayed.idle.take() {
            context.cancel_future(idle);
        }
        let Some(mut group) = delayed.queue.next() else {
            let idle = context.run_later(IDLE, |actor, _| actor.written(Delayed::mark));
            delayed.idle = Some(idle);
            return;
        };
        let delay = (delayed.delay)();
        group.delay = delay;
        delayed.writing = Some(group);
        context.run_later(delay, |actor, context| {
            actor.written(Delayed::finish);
            actor.begin(context);
        });
    }

    fn written(&mut self, write: impl FnOnce(&mut Delayed) -> Result<(), LogError>) {
        if let Writer::Delayed(delayed) = &mut self.writer
            && let Err(error) = write(delayed)
        {
            self.router.fail(Failure::Log(error));
        }
    }

    fn schedule_check(&mut self, context: &mut Context<Self>) {
        if !std::mem::replace(&mut self.progress.checking, true) {
            context.run_later(CHECK_EVERY, |actor, context| {
                actor.progress.checking = false;
                actor.check(context);
            });
        }
    }

    /// Reports when the disk stalls, is full, or works again.
    fn check(&mut self, context: &mut Context<Self>) {
        let full = self.router.backpressure.log_space() > DiskSpace::Enough;
        let report = self
            .progress
            .check(full || self.router.backpressure.database_space() == DiskSpace::Full);
        self.router.gauges.set_log_stall(self.progress.stall);
        if let Some(condition) = report {
            self.router.upkeep.send(UpkeepInput::Disk(condition));
        }
        let tries = self.progress.checks.is_multiple_of(2);
        if full && tries && !self.router.snapshots.is_saving() {
            self.submit(Job { retry: true, ..Job::default() }, context);
        } else if full || self.progress.is_waiting() {
            self.schedule_check(context);
        }
    }
}

impl Progress {
    /// Whether a write is pending or the disk did not work at the last check.
    fn is_waiting(&self) -> bool {
        self.condition != DiskCondition::Healthy
            || self.done.load(Ordering::Relaxed) < self.submitted
    }

    /// The condition, if it has changed.
    fn check(&mut self, full: bool) -> Option<DiskCondition> {
        let done = self.done.load(Ordering::Relaxed);
        let stalled = done < self.submitted && done == self.seen;
        self.seen = done;
        self.stall = if stalled { self.stall + CHECK_EVERY } else { Duration::ZERO };
        self.checks = if stalled || full { self.checks + 1 } else { 0 };
        let condition = match self.checks {
            _ if full => DiskCondition::Full,
            STALLED_CHECKS.. => DiskCondition::Stalled,
            _ => DiskCondition::Healthy,
        };
        let works = condition == DiskCondition::Healthy;
        let changed = std::mem::replace(&mut self.condition, condition) != condition;
        match (changed, works) {
            (true, true) => tracing::info!(target: LOG_TARGET, "the log can write again"),
            (true, false) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    full, "the log cannot write values: a node with a better disk should lead"
                )
            }
            (false, _) => {}
        }
        changed.then_some(condition)
    }
}

impl Actor for LogActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(MAILBOX);
        context.run_interval(REVIEW_EVERY, |actor, context| {
            actor.reported = None;
            // Every job ends with a release.
            let is_due = actor.router.chosen_log.retained.pass_time(REVIEW_EVERY);
            if is_due && actor.progress.done.load(Ordering::Relaxed) == actor.progress.submitted {
                actor.submit(Job::default(), context);
            }
        });
    }
}

impl Drop for LogActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("log"));
        match &mut self.writer {
            // Once the sender is dropped, the thread completes its last job, ends and unlocks the
            // directory.
            Writer::Thread { jobs, thread } => {
                *jobs = None;
                if let Some(thread) = thread.take() {
                    thread.join().ok();
                }
            }
            Writer::Delayed(_) => self.written(Delayed::write_remaining),
        }
    }
}

impl Handler<LogInput> for LogActor {
    type Result = ();

    fn handle(&mut self, input: LogInput, context: &mut Context<Self>) {
        let mut job = Job::default();
        match input {
            LogInput::Shutdown => {
                self.submit_lingering(context);
                return context.stop();
            }
            LogInput::Persist(persists) => {
                for persist in persists {
                    job.records.extend(persist.records);
                    job.then.extend(persist.then);
                }
                if self.repeats_report(&job) {
                    if self.router.backpressure.database_space() == DiskSpace::Full {
                        self.schedule_check(context);
                    }
                    return;
                }
            }
            LogInput::RecordRun { node, run, done } => {
                job.records.extend(run.map(|run| Record::Peer { node, run }));
                job.done = Some(done);
            }
        }
        if !self.try_linger(&mut job, context) {
            self.submit_records(job, context);
        }
    }
}

impl Handler<ReadSegments> for LogActor {
    type Result = ();

    fn handle(&mut self, read: ReadSegments, _: &mut Context<Self>) {
        match &mut self.reads {
            Some(reads) => reads.submit(read),
            None => (read.answer)(Some(Vec::new())),
        }
    }
}

impl Handler<ReaderProgress> for LogActor {
    type Result = ();

    fn handle(&mut self, progress: ReaderProgress, _: &mut Context<Self>) {
        let retained = &self.router.chosen_log.retained;
        match progress {
            ReaderProgress::Needs(reader, first) => retained.hold(reader, first),
            ReaderProgress::Heartbeat(peer, next) => retained.on_heartbeat(peer, next),
        }
    }
}

impl Handler<RaiseFormat> for LogActor {
    type Result = ();

    fn handle(&mut self, RaiseFormat(version): RaiseFormat, context: &mut Context<Self>) {
        self.submit_records(Job { format: Some(version), ..Job::default() }, context);
    }
}

impl Handler<StoreLease> for LogActor {
    type Result = ();

    fn handle(&mut self, StoreLease(length): StoreLease, context: &mut Context<Self>) {
        self.submit_records(Job { lease: Some(length), ..Job::default() }, context);
    }
}

impl Handler<StoreForks> for LogActor {
    type Result = ();

    fn handle(&mut self, StoreForks(forks): StoreForks, context: &mut Context<Self>) {
        self.submit_records(Job { forks: Some(forks), ..Job::default() }, context);
    }
}

impl Handler<StoreBackups> for LogActor {
    type Result = ();

    fn handle(&mut self, StoreBackups(backups): StoreBackups, context: &mut Context<Self>) {
        self.submit_records(Job { backups: Some(backups), ..Job::default() }, context);
    }
}

/// The size in bytes that a record without its value, or a dependent message, counts in the queue.
const RECORD_BYTES: usize = 32;

/// The size of a write that counts towards the limit of the queue.
pub fn queued_size(records: &[Record], then: &[Envelope]) -> usize {
    records.iter().map(size).sum::<usize>() + then.len() * RECORD_BYTES
}

fn size(record: &Record) -> usize {
    match record {
        Record::Accepted { value, .. } | Record::Chosen { value: Some(value), .. } => {
            value.size() + RECORD_BYTES
        }
        _ => RECORD_BYTES,
    }
}

impl Delayed {
    fn finish(&mut self) -> Result<(), LogError> {
        self.writing.take().map_or(Ok(()), |group| self.queue.write(group))
    }

    fn mark(&mut self) -> Result<(), LogError> {
        self.queue.idle()
    }

    /// Writes all remaining jobs.
    fn write_remaining(&mut self) -> Result<(), LogError> {
        self.finish()?;
        self.queue.write_waiting()?;
        self.mark()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;
    use std::sync::{Arc, OnceLock};

    use paxos_core::internal::{Batch, ClusterId, ForkCheck, PeerRun, UpkeepStatus};
    use paxos_core::{
        Ballot, FrameworkVersion, MemberRole, Membership, NodeId, Persist, Slot, Time, Value,
    };
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::sync::oneshot;

    use super::*;
    use crate::log::memory::MemoryDisk;
    use crate::log::{DataIdentity, LogOptions, format};
    use crate::runtime::backups::KnownBackups;
    use crate::runtime::chosen_log::ChosenLog;
    use crate::runtime::clock::Clock;
    use crate::runtime::forks::Forks;
    use crate::runtime::recent_results::RecentResults;
    use crate::runtime::router::{ActorAddresses, Router, StopSignal};
    use crate::runtime::snapshot_status::ExportStatus;
    use crate::runtime::upkeep::UpkeepHandle;

    /// Replaces every other actor of a node.
    pub(crate) struct Nobody;

    impl Actor for Nobody {
        type Context = Context<Self>;
    }

    impl<M: actix::Message<Result = ()>> Handler<M> for Nobody {
        type Result = ();

        fn handle(&mut self, _: M, _: &mut Context<Self>) {}
    }

    pub(crate) fn router() -> SharedRouter {
        let nobody = Nobody.start();
        let status = UpkeepStatus::new(NodeId(1), FrameworkVersion::V1, Duration::ZERO);
        Arc::new(Router {
            me: NodeId(1),
            incarnation: 1,
            clock: Clock::Machine,
            observer: None,
            backups: KnownBackups::new(Time(0), &[], nobody.clone().recipient()),
            results: RecentResults::default(),
            forks: Forks::new(
                NodeId(1),
                ForkCheck::new(NodeId(1), &[]),
                nobody.clone().recipient(),
            ),
            upkeep: UpkeepHandle::new(nobody.clone().recipient(), status, Arc::default()),
            chosen_log: ChosenLog {
                retained: Default::default(),
                learner: None,
                disk: nobody.clone().recipient(),
                holds: nobody.clone().recipient(),
            },
            actors: ActorAddresses {
                roles: BTreeMap::new(),
                log: nobody.clone().recipient(),
                lease_store: nobody.clone().recipient(),
                votes: nobody.clone().recipient(),
                state: None,
                gateway: nobody.recipient(),
            },
            peers: OnceLock::new(),
            stop: StopSignal::new(unbounded_channel().0),
            backpressure: Default::default(),
            gauges: Default::default(),
            snapshots: Default::default(),
            exports: ExportStatus::channel().1,
            silent_until: Time(0),
            setup: Default::default(),
        })
    }

    #[test]
    fn a_trimmed_record_removes_segments_from_the_log() {
        let cluster = ClusterId(1);
        let node = NodeId(1);
        let voters = [(node, "h1:1".to_owned())];
        let genesis = Membership::of_voters(voters).unwrap();
        for thread in [true, false] {
            let mut disk = MemoryDisk::new().shared();
            let identity =
                DataIdentity { cluster, node, genesis: genesis.clone(), role: MemberRole::Voter };
            format(&mut disk, &identity, FrameworkVersion::OLDEST_DATA).unwrap();
            let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
            let open = || Log::open(Box::new(disk.clone()), cluster, node, options.clone());
            let log = open().unwrap().0;
            actix_rt::System::new().block_on(async {
                let writes = if thread {
                    Writes::Thread
                } else {
                    Writes::Delayed(Box::new(|| Duration::ZERO))
                };
                let actor = LogActor::new(log, None, writes, router()).unwrap().start();
                let ballot = Ballot { round: 1, node, incarnation: 1 };
                let value = Value::Commands(Batch {
                    stamp: Time(1),
                    by: paxos_core::Ballot::ZERO,
                    bytes: vec![7; 900].into(),
                });
                let vote = |slot| Record::Accepted { slot, ballot, value: value.clone() };
                let votes = (1..=20).map(|slot| vec![vote(Slot(slot))]);
                let trim = [vec![Record::Trimmed(Slot(15))], Vec::new()];
                for (run, records) in votes.chain(trim).enumerate() {
                    let persist = Persist { records, then: Vec::new() };
                    actor.send(LogInput::Persist(vec![persist])).await.unwrap();
                    // Wait for each write, so that each one is a separate group.
                    let (done, written) = oneshot::channel();
                    let run = Some(PeerRun { incarnation: run as u64, ..PeerRun::default() });
                    actor.do_send(LogInput::RecordRun { node, run, done });
                    written.await.unwrap();
                }
            });
            let (log, recovered, _) = open().unwrap();
            assert!(log.segments() <= 3, "{} segments, thread: {thread}", log.segments());
            let slots: Vec<_> = recovered.accepted.keys().map(|slot| slot.0).collect();
            assert_eq!(slots, [15, 16, 17, 18, 19, 20]);
        }
    }

    #[actix_rt::test]
    async fn the_reports_for_heartbeats_do_not_keep_the_log_from_marking_its_last_group() {
        tokio::time::pause();
        let cluster = ClusterId(1);
        let node = NodeId(1);
        let mut disk = MemoryDisk::new().shared();
        let genesis = Membership::of_voters([(node, "h1:1".to_owned())]).unwrap();
        let identity = DataIdentity { cluster, node, genesis, role: MemberRole::Voter };
        format(&mut disk, &identity, FrameworkVersion::OLDEST_DATA).unwrap();
        let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
        let mut log = Log::open(Box::new(disk.clone()), cluster, node, options).unwrap().0;
        log.append_group(&[Record::Peer { node, run: PeerRun::default() }], true).unwrap();
        let writes = Writes::Delayed(Box::new(|| Duration::ZERO));
        let actor = LogActor::new(log, None, writes, router()).unwrap().start();
        let mut changes = Vec::new();
        for _ in 0..40 {
            let message = Message::Local(LocalMessage::Synced(Synced::default()));
            let then = vec![Envelope { from: node, to: node, message }];
            actor.do_send(LogInput::Persist(vec![Persist { records: Vec::new(), then }]));
            tokio::time::sleep(IDLE / 10).await;
            changes.push(disk.lock().changes());
        }
        assert!(changes[5] < changes[15] && changes[15] == changes[39], "{changes:?}");
    }
}
