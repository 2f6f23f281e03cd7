//! The snapshot store creates, sends and receives snapshots. All of this is slow, so it has its own
//! threads. In virtual time nothing is slow, and the actor does the work itself.

mod chunks;
mod exports;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, SyncSender, TrySendError, channel, sync_channel};
use std::thread::JoinHandle;

use actix::{Actor, ActorContext, Context, Handler};
use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::upkeep::UpkeepInput;
use paxos_core::{Configurations, Effect, LocalMessage, Manifest, RestoreError, Slot, Value};
use tokio::time::Instant;

use self::chunks::{ChunkSender, READS_MAX, is_read, refuse};
use crate::log::{ChunkResult, SnapshotContent, SnapshotError, Snapshots};
use crate::runtime::database_folder::DatabaseFolder;
use crate::runtime::failure::Failure;
use crate::runtime::health::SERVICE_REASON;
use crate::runtime::messages::{ApplyInput, SnapshotInput};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{AnyService, BoxedReplica};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::snapshot_store";

/// States of fetched snapshots that the learner has not restored yet, by the first slot that they
/// do not cover.
pub type FetchedStates = Arc<Mutex<BTreeMap<Slot, BoxedReplica>>>;

/// Takes the states that are not newer than the applied one.
pub fn take_applied(fetched: &FetchedStates, next: Slot) -> BTreeMap<Slot, BoxedReplica> {
    let mut fetched = fetched.lock();
    let ahead = fetched.split_off(&next.next());
    std::mem::replace(&mut fetched, ahead)
}

/// Performs the jobs, on whatever thread it runs.
pub struct SnapshotStore {
    service: AnyService,
    /// Shared with the [`ChunkSender`].
    snapshots: Arc<Mutex<Snapshots>>,
    /// `None` if the state is in memory.
    database: Option<DatabaseFolder>,
    genesis: Configurations,
    fetched: FetchedStates,
    router: SharedRouter,
    /// The peer's snapshot of which the last chunk was written.
    fetching: Option<Slot>,
    /// The values of snapshots that could not be decoded. The next snapshot needs them.
    unsaved: Vec<(Slot, Value)>,
}

impl SnapshotStore {
    /// A store with these snapshots.
    pub fn new(
        service: AnyService,
        snapshots: Snapshots,
        database: Option<DatabaseFolder>,
        genesis: Configurations,
        fetched: FetchedStates,
        router: SharedRouter,
    ) -> Self {
        if database.is_none() {
            report_size(&router, snapshots.bytes());
        }
        SnapshotStore {
            service,
            snapshots: Arc::new(Mutex::new(snapshots)),
            database,
            genesis,
            fetched,
            router,
            fetching: None,
            unsaved: Vec::new(),
        }
    }

    fn run(&mut self, job: SnapshotInput) -> Result<(), Failure> {
        match job {
            SnapshotInput::Create { values, state } => {
                if let Some(folder) = self.database.clone() {
                    return self.use_view(&folder);
                }
                self.router.load.creating_snapshot.store(true, Ordering::Relaxed);
                let created = self.create(values, state);
                self.router.load.creating_snapshot.store(false, Ordering::Relaxed);
                created
            }
            SnapshotInput::Effect(Effect::WriteChunk { snapshot, offset, bytes }) => {
                self.write_chunk(&snapshot, offset, &bytes)
            }
            _ => self.chunk_sender().run(job),
        }
    }

    fn chunk_sender(&self) -> ChunkSender {
        ChunkSender { snapshots: self.snapshots.clone(), router: self.router.clone() }
    }

    /// Saves the state. If it was not encoded yet, creates it from the previous snapshot and the
    /// values applied since.
    ///
    /// Invariant: a snapshot is stored, and so allows a trim, only after it was decoded again.
    fn create(
        &mut self,
        new_values: Vec<(Slot, Value)>,
        state: Option<(Slot, Bytes)>,
    ) -> Result<(), Failure> {
        let mut values = std::mem::take(&mut self.unsaved);
        values.extend(new_values);
        let mut encoding = Ok(());
        let newest = self.snapshots.lock().stored().last().cloned();
        let needs_repair = self.router.load.snapshot_damage.needs_repair();
        let is_covered = |end| {
            newest
                .as_ref()
                .is_some_and(|newest| newest.end > end || (newest.end == end && !needs_repair))
        };
        let (end, state) = match state {
            // Meanwhile, a newer snapshot was fetched from a peer.
            Some((end, _)) if is_covered(end) => {
                let bytes = self.snapshots.lock().bytes();
                self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
                return Ok(());
            }
            Some(state) => state,
            None => {
                let previous = self.snapshots.lock().newest();
                if let Err(SnapshotError::Damaged { path, .. }) = &previous {
                    self.unsaved = values;
                    let bytes = self.snapshots.lock().bytes();
                    repair::request_repair(&self.router, path);
                    self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
                    return Ok(());
                }
                let previous = previous?;
                let mut replica =
                    (self.service.from_snapshot)(previous.as_deref(), self.genesis.clone())?;
                drop(previous);
                replica.apply_missing(&values)?;
                encoding = replica.verify_encoding();
                (replica.next(), replica.into_snapshot())
            }
        };
        let verified = encoding.and_then(|()| (self.service.restore_verified)(&state));
        let digest = verified.map(|replica| replica.state_digest());
        let alarm = digest.as_ref().err().map(|error| unreadable(end, error));
        self.router.upkeep.send(UpkeepInput::UnreadableSnapshot(alarm.clone()));
        let Ok(digest) = digest else {
            tracing::error!(target: LOG_TARGET, why = alarm, "alarm");
            self.unsaved = values;
            // The next attempt is due at the same point as after a success.
            self.router.send_to_state_machine(ApplyInput::SnapshotSaved(state.len() as u64));
            return Ok(());
        };
        self.router.load.saving.store(true, Ordering::Relaxed);
        let saved = self.snapshots.lock().save(end, &state);
        self.router.load.saving.store(false, Ordering::Relaxed);
        match saved {
            Err(error) if error.is_no_space() => {
                tracing::warn!(
                    target: LOG_TARGET,
                    %end, %error, "no space for a snapshot, retrying later"
                );
                self.router.send_to_state_machine(ApplyInput::SnapshotPostponed(values));
                return Ok(());
            }
            saved => saved?,
        }
        self.router.upkeep.send(UpkeepInput::Snapshot(digest));
        tracing::info!(target: LOG_TARGET, %end, bytes = state.len(), "snapshot saved");
        self.router.send_to_state_machine(ApplyInput::SnapshotSaved(state.len() as u64));
        self.report_stored();
        Ok(())
    }

    /// Writes a chunk of a peer's snapshot. If there is no space, the snapshot is fetched again
    /// later.
    fn write_chunk(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        match self.try_write_chunk(snapshot, offset, bytes) {
            Err(Failure::Snapshot(error)) if error.is_no_space() => {
                let end = snapshot.end;
                tracing::warn!(
                    target: LOG_TARGET,
                    %end, %error, "no space for a peer's snapshot, retrying later"
                );
                self.router.send_to_state_machine(ApplyInput::FetchLater(end));
                Ok(())
            }
            kept => kept,
        }
    }

    fn try_write_chunk(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        let end = snapshot.end;
        if self.fetching.replace(end) != Some(end) || offset == 0 {
            tracing::info!(
                target: LOG_TARGET,
                %end, offset, bytes = snapshot.bytes, "fetching a snapshot"
            );
        }
        let on_written =
            |offset| self.router.send_local(LocalMessage::ChunkWritten { end, offset });
        let appended = self.snapshots.lock().append_chunk(snapshot, offset, bytes, on_written)?;
        let content = match appended {
            Some(ChunkResult::Written(_)) => return Ok(()),
            Some(_) => None,
            None => self.snapshots.lock().received()?,
        };
        let Some(content) = content else {
            tracing::warn!(
                target: LOG_TARGET,
                %end, "a fetched snapshot is corrupt, fetching it again"
            );
            self.router.send_local(LocalMessage::ChunkWritten { end, offset: 0 });
            return Ok(());
        };
        self.store_fetched(content, snapshot.bytes)
    }

    /// Invariant: a snapshot is stored, and so allows a trim, only if it continues the history of
    /// this node.
    fn store_fetched(&mut self, content: SnapshotContent, bytes: u64) -> Result<(), Failure> {
        let SnapshotContent { end, state, export_offset, .. } = content;
        // An unusable snapshot must not replace a usable one.
        let restored = if export_offset.is_some() == self.database.is_some() {
            (self.service.restore_verified)(&state)
        } else {
            Err(RestoreError("only one of the programs has a database".to_owned()))
        };
        drop(state);
        let mut replica = match restored {
            Ok(replica) => replica,
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    %end, %error, "a peer's snapshot cannot be used here"
                );
                self.snapshots.lock().discard()?;
                self.router.send_local(LocalMessage::ChunkWritten { end, offset: 0 });
                return Ok(());
            }
        };
        if !self.router.forks.admit_snapshot(replica.lineage()) {
            return Ok(self.snapshots.lock().discard()?);
        }
        match export_offset {
            Some(offset) if !self.import_and_store(&mut *replica, offset)? => return Ok(()),
            Some(_) => {}
            None => self.snapshots.lock().store()?,
        }
        self.unsaved.retain(|(slot, _)| *slot >= end);
        if self.unsaved.is_empty() {
            self.router.upkeep.send(UpkeepInput::UnreadableSnapshot(None));
        }
        let restored = replica.restored();
        tracing::info!(target: LOG_TARGET, %end, bytes, "snapshot fetched");
        self.fetched.lock().insert(restored.next, replica);
        self.report_stored();
        self.router.send_local(LocalMessage::Restored(restored));
        Ok(())
    }

    fn report_stored(&self) {
        self.router.load.snapshot_damage.on_stored();
        *self.router.load.snapshot_stored.lock() = Some(Instant::now());
        let stored = self.snapshots.lock().stored().to_vec();
        match self.router.exports.as_ref().map(Mutex::lock) {
            Some(mut exports) => {
                exports.retention.set_files(&stored);
                self.router.send_local(exports.stored());
            }
            None => {
                report_size(&self.router, stored.last().map_or(0, |newest| newest.bytes));
                self.router.send_local(LocalMessage::SnapshotsStored { snapshots: stored });
            }
        }
        self.router.update_exports();
    }
}

/// The retained log leaves room for the next snapshot of a state in memory, which may have doubled.
fn report_size(router: &SharedRouter, snapshot_bytes: u64) {
    router.chosen_log.retained.set_state(snapshot_bytes, snapshot_bytes.saturating_mul(2));
}

/// The text of the alarm for a snapshot that cannot be decoded.
fn unreadable(end: Slot, RestoreError(reason): &RestoreError) -> String {
    format!(
        "the service cannot decode its own snapshot of every slot below {end}. The node discards \
         the snapshot and keeps its log, which grows in memory and on disk{SERVICE_REASON}{reason}"
    )
}

/// The actor of a snapshot store. It passes the jobs to threads, or performs them itself.
pub struct SnapshotStoreActor {
    /// `None` after the threads were told to end.
    worker: Option<Worker>,
    threads: Vec<JoinHandle<()>>,
    router: SharedRouter,
}

enum Worker {
    Threads { jobs: Sender<SnapshotInput>, reads: SyncSender<SnapshotInput> },
    Inline(Box<SnapshotStore>),
}

impl SnapshotStoreActor {
    /// The actor of a snapshot store, with threads if `threads` is set.
    ///
    /// # Errors
    /// The system's error if no thread can be started.
    pub fn new(mut store: SnapshotStore, threads: bool) -> std::io::Result<Self> {
        let router = store.router.clone();
        if !threads {
            let worker = Some(Worker::Inline(Box::new(store)));
            return Ok(SnapshotStoreActor { worker, threads: Vec::new(), router });
        }
        let chunk_sender = store.chunk_sender();
        let (reads, queue) = sync_channel(READS_MAX);
        let reader = spawn(&router, "snapshot-chunks", queue, move |job| chunk_sender.run(job))?;
        let (jobs, queue) = channel();
        let writer = spawn(&router, "snapshots", queue, move |job| store.run(job))?;
        let worker = Some(Worker::Threads { jobs, reads });
        Ok(SnapshotStoreActor { worker, threads: vec![reader, writer], router })
    }
}

/// The thread performs one job after the other, until the node stops or a job fails.
fn spawn(
    router: &SharedRouter,
    name: &str,
    queue: Receiver<SnapshotInput>,
    mut run: impl FnMut(SnapshotInput) -> Result<(), Failure> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    let shared = router.clone();
    router.spawn_thread(name, "snapshot store", move || {
        let mut jobs = queue.iter().take_while(|_| !shared.load.stopping.load(Ordering::Relaxed));
        if let Err(failure) = jobs.try_for_each(&mut run) {
            shared.fail(failure);
        }
    })
}

impl Actor for SnapshotStoreActor {
    type Context = Context<Self>;
}

impl Drop for SnapshotStoreActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("snapshot store"));
        self.worker = None;
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
    }
}

impl Handler<SnapshotInput> for SnapshotStoreActor {
    type Result = ();

    fn handle(&mut self, job: SnapshotInput, context: &mut Context<Self>) {
        if matches!(job, SnapshotInput::Shutdown) {
            return context.stop();
        }
        if let Some(exports) = &self.router.exports
            && is_read(&job)
        {
            exports.lock().served_at = Some(self.router.clock.now());
            if let SnapshotInput::Effect(Effect::ReadChunk { to, snapshot, .. }) = &job
                && snapshot.is_unexported()
            {
                return exports::request_for_peer(&self.router, *to, snapshot.clone());
            }
        }
        // A thread stops early only after an error, which it has reported.
        match &mut self.worker {
            Some(Worker::Inline(store)) => {
                store.run(job).unwrap_or_else(|failure| self.router.fail(failure));
            }
            Some(Worker::Threads { reads, .. }) if is_read(&job) => {
                if let Err(TrySendError::Full(job)) = reads.try_send(job) {
                    refuse(&job);
                }
            }
            Some(Worker::Threads { jobs, .. }) => drop(jobs.send(job)),
            None => {}
        }
    }
}
