//! The snapshot store creates, sends and receives snapshots. All of this is slow, so it has its own
//! thread. In virtual time nothing is slow, and the actor does the work itself.

mod exports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use actix::{Actor, ActorContext, Context, Handler};
use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::{
    Configurations, Effect, Envelope, LocalMessage, Manifest, Message, NodeId, RestoreError, Slot,
    SnapshotMessage, Value,
};

use paxos_net::Caller;
use paxos_net::protocol::{ClientResponse, Refused, Response};
use tokio::time::Instant;

use crate::log::{ChunkResult, SnapshotContent, Snapshots};
use crate::runtime::database_folder::DatabaseFolder;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, SnapshotInput};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{AnyService, BoxedReplica};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::snapshot_store";

/// Maximum number of chunks to read for peers and clients. Further requests are dropped or answered
/// "busy", and repeated later.
const READS_MAX: usize = 16;

/// Maximum size of a chunk for a client in bytes. It fits into a frame even if bytes are encoded as
/// text.
const CHUNK_BYTES: u64 = 512 << 10;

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
    snapshots: Snapshots,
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
        SnapshotStore {
            service,
            snapshots,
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
            SnapshotInput::Effect(Effect::ReadChunk { to, snapshot, offset, bytes }) => {
                self.send_to_peer(to, snapshot, offset, bytes)
            }
            SnapshotInput::Effect(Effect::WriteChunk { snapshot, offset, bytes }) => {
                self.write_chunk(&snapshot, offset, &bytes)
            }
            SnapshotInput::SendToClient { caller, id, end, offset } => {
                self.send_to_client(&caller, id, end, offset)
            }
            SnapshotInput::Effect(_) | SnapshotInput::Shutdown => Ok(()),
        }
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
        let (end, state) = match state {
            // Meanwhile, a newer snapshot was fetched from a peer.
            Some((end, _)) if self.snapshots.stored().last().is_some_and(|it| it.end >= end) => {
                let bytes = self.snapshots.bytes();
                self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
                return Ok(());
            }
            Some(state) => state,
            None => {
                let previous = self.snapshots.newest()?;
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
        self.router.health.unreadable_snapshot.lock().clone_from(&alarm);
        let Ok(digest) = digest else {
            tracing::error!(target: LOG_TARGET, why = alarm, "alarm");
            self.unsaved = values;
            // The next attempt is due at the same point as after a success.
            self.router.send_to_state_machine(ApplyInput::SnapshotSaved(state.len() as u64));
            return Ok(());
        };
        self.router.load.saving.store(true, Ordering::Relaxed);
        let saved = self.snapshots.save(end, &state);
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
        self.router.health.divergence.lock().on_snapshot(digest);
        tracing::info!(target: LOG_TARGET, %end, bytes = state.len(), "snapshot saved");
        self.router.send_to_state_machine(ApplyInput::SnapshotSaved(state.len() as u64));
        self.report_stored();
        Ok(())
    }

    fn send_to_peer(
        &mut self,
        to: NodeId,
        snapshot: Manifest,
        offset: u64,
        bytes: u64,
    ) -> Result<(), Failure> {
        if let Some(chunk) = self.snapshots.read_chunk(&snapshot, offset, bytes)? {
            let bytes = Bytes::from(chunk);
            let chunk = SnapshotMessage::Chunk { snapshot, offset, bytes };
            let (from, message) = (self.router.me, Message::Snapshot(chunk));
            self.router.dispatch([Envelope { from, to, message }]);
        }
        Ok(())
    }

    fn send_to_client(
        &mut self,
        caller: &Caller,
        id: u64,
        end: Option<Slot>,
        offset: u64,
    ) -> Result<(), Failure> {
        let stored = self.snapshots.stored();
        let found = match end {
            Some(end) => stored.iter().find(|stored| stored.end == end),
            None => stored.last(),
        };
        let mut response = Response::Refused(Refused::NoSnapshot);
        if let Some(snapshot) = found.cloned() {
            let bytes = snapshot.bytes.saturating_sub(offset).min(CHUNK_BYTES);
            if let Some(chunk) = self.snapshots.read_chunk(&snapshot, offset, bytes)? {
                response = Response::SnapshotChunk { snapshot, bytes: Bytes::from(chunk) };
            }
        }
        caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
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
        let content = match self.snapshots.append_chunk(snapshot, offset, bytes)? {
            Some(ChunkResult::Written(offset)) => {
                self.router.send_local(LocalMessage::ChunkWritten { end, offset });
                return Ok(());
            }
            Some(_) => None,
            None => self.snapshots.received()?,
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

    fn store_fetched(&mut self, content: SnapshotContent, bytes: u64) -> Result<(), Failure> {
        let SnapshotContent { end, state, export_offset, .. } = content;
        // An unusable snapshot must not replace a usable one.
        let restored = match export_offset.is_some() == self.database.is_some() {
            true => (self.service.restore_verified)(&state),
            false => Err(RestoreError("only one of the programs has a database".to_owned())),
        };
        drop(state);
        let mut replica = match restored {
            Ok(replica) => replica,
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    %end, %error, "a peer's snapshot cannot be used here"
                );
                self.snapshots.discard()?;
                self.router.send_local(LocalMessage::ChunkWritten { end, offset: 0 });
                return Ok(());
            }
        };
        match export_offset {
            Some(offset) if !self.import_and_store(&mut *replica, offset)? => return Ok(()),
            Some(_) => {}
            None => self.snapshots.store()?,
        }
        self.unsaved.retain(|(slot, _)| *slot >= end);
        if self.unsaved.is_empty() {
            *self.router.health.unreadable_snapshot.lock() = None;
        }
        let restored = replica.restored();
        tracing::info!(target: LOG_TARGET, %end, bytes, "snapshot fetched");
        self.fetched.lock().insert(restored.next, replica);
        self.report_stored();
        self.router.send_local(LocalMessage::Restored(restored));
        Ok(())
    }

    fn report_stored(&self) {
        *self.router.load.snapshot_stored.lock() = Some(Instant::now());
        let stored = self.snapshots.stored();
        match self.router.load.exports.get().map(Mutex::lock) {
            Some(mut exports) => {
                exports.retention.set_files(stored);
                self.router.send_local(exports.stored());
            }
            None => {
                self.router.send_local(LocalMessage::SnapshotsStored { snapshots: stored.to_vec() })
            }
        }
    }
}

/// The text of the alarm for a snapshot that cannot be decoded.
fn unreadable(end: Slot, RestoreError(reason): &RestoreError) -> String {
    format!(
        "the service cannot decode its own snapshot of every slot below {end} ({reason}). The node \
         discards the snapshot and keeps its log, which grows in memory and on disk"
    )
}

/// The actor of a snapshot store. It passes the jobs to a thread, or performs them itself.
pub struct SnapshotStoreActor {
    worker: Worker,
    router: SharedRouter,
    reads: Arc<AtomicUsize>,
}

enum Worker {
    Thread { jobs: Option<Sender<SnapshotInput>>, thread: Option<JoinHandle<()>> },
    Inline(Box<SnapshotStore>),
}

impl SnapshotStoreActor {
    /// The actor of a snapshot store, with a thread if `threads` is set.
    ///
    /// # Errors
    /// The system's error if no thread can be started.
    pub fn new(snapshot_store: SnapshotStore, threads: bool) -> std::io::Result<Self> {
        let (router, reads) = (snapshot_store.router.clone(), Arc::<AtomicUsize>::default());
        let worker = if threads {
            let (jobs, queue) = channel();
            let counted = reads.clone();
            let work = move || run_all(snapshot_store, &queue, &counted);
            let thread = router.spawn_thread("snapshots", "snapshot store", work)?;
            Worker::Thread { jobs: Some(jobs), thread: Some(thread) }
        } else {
            Worker::Inline(Box::new(snapshot_store))
        };
        Ok(SnapshotStoreActor { worker, router, reads })
    }
}

fn is_read(job: &SnapshotInput) -> bool {
    matches!(
        job,
        SnapshotInput::Effect(Effect::ReadChunk { .. }) | SnapshotInput::SendToClient { .. }
    )
}

/// Refuses a read because too many are waiting. Clients are answered "busy", peers repeat the
/// request.
fn refuse(job: &SnapshotInput) {
    if let SnapshotInput::SendToClient { caller, id, .. } = job {
        let response = Response::Refused(Refused::Busy);
        caller.replies.send(vec![ClientResponse { id: *id, leader: None, response }]);
    }
}

/// The thread: performs one job after the other, until the node stops or a job fails.
fn run_all(
    mut snapshot_store: SnapshotStore,
    queue: &Receiver<SnapshotInput>,
    reads: &AtomicUsize,
) {
    for job in queue {
        if snapshot_store.router.load.stopping.load(Ordering::Relaxed) {
            return;
        }
        let is_read = is_read(&job);
        if let Err(failure) = snapshot_store.run(job) {
            return snapshot_store.router.fail(failure);
        }
        reads.fetch_sub(usize::from(is_read), Ordering::Relaxed);
    }
}

impl Actor for SnapshotStoreActor {
    type Context = Context<Self>;
}

impl Drop for SnapshotStoreActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("snapshot store"));
        if let Worker::Thread { jobs, thread } = &mut self.worker {
            *jobs = None;
            if let Some(thread) = thread.take() {
                thread.join().ok();
            }
        }
    }
}

impl Handler<SnapshotInput> for SnapshotStoreActor {
    type Result = ();

    fn handle(&mut self, job: SnapshotInput, context: &mut Context<Self>) {
        if matches!(job, SnapshotInput::Shutdown) {
            return context.stop();
        }
        if let SnapshotInput::Effect(Effect::ReadChunk { to, snapshot, .. }) = &job
            && let Some(exports) = self.router.load.exports.get()
        {
            exports.lock().served_at = Some(self.router.clock.now());
            if snapshot.is_unexported() {
                return exports::request_for_peer(&self.router, *to, snapshot.clone());
            }
        }
        match &mut self.worker {
            Worker::Inline(snapshot_store) => {
                if let Err(failure) = snapshot_store.run(job) {
                    self.router.fail(failure);
                }
            }
            Worker::Thread { jobs: Some(jobs), .. } => {
                if is_read(&job) {
                    if self.reads.load(Ordering::Relaxed) >= READS_MAX {
                        return refuse(&job);
                    }
                    self.reads.fetch_add(1, Ordering::Relaxed);
                }
                // The thread stops early only after an error, which it has reported.
                jobs.send(job).ok();
            }
            Worker::Thread { jobs: None, .. } => {}
        }
    }
}
