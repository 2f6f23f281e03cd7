//! The snapshot store creates, sends and receives snapshots. All of this is slow, so it has its own
//! threads. In virtual time nothing is slow, and the actor does the work itself.

pub(crate) mod actor;
mod chunks;
mod replay;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::sync::Arc;

use actix::{Message, Recipient};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxos_core::internal::CommandPlace;
use paxos_core::upkeep::UpkeepInput;
use paxos_core::{
    Configurations, Effect, LocalMessage, Manifest, RestoreError, Restored, Slot, Value,
};

use self::chunks::ChunkSender;
use crate::log::evicted::EvictedLog;
use crate::log::{ChunkResult, SnapshotContent, SnapshotError, Snapshots};
use crate::runtime::failure::Failure;
use crate::runtime::health::SERVICE_REASON;
use crate::runtime::messages::{ApplyInput, SnapshotInput, SnapshotRequest};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{AnyReplica, AnyService, BoxedReplica};

/// The name of this module in the log and in `RUST_LOG`.
pub(super) const LOG_TARGET: &str = "paxos_actors::snapshot_store";

/// What differs between the snapshots of a state in memory and those of a database. All threads of
/// the store call it.
pub(crate) trait SnapshotKind: Send + Sync {
    /// Whether an export follows the replica in each file.
    fn has_exports(&self) -> bool;

    fn on_request(&self, request: SnapshotRequest);

    /// The newest file is damaged, and one of the live state must replace it.
    fn on_damage(&self);

    /// Whether this request for a chunk is answered from a stored file.
    fn admits_read(&self, read: &SnapshotInput) -> bool;

    /// A peer or a client has got a chunk of a stored file.
    fn on_chunk_sent(&self, _is_last: bool) {}

    /// Stores the received file from which `replica` was decoded. Returns false if the file has to
    /// be fetched again.
    fn store_received(
        &self,
        snapshots: &mut Snapshots,
        replica: &mut dyn AnyReplica,
        export_offset: u64,
    ) -> Result<bool, Failure>;

    /// Tells the roles about the stored files, and then about a fetched state.
    fn on_stored(&self, files: Vec<Manifest>, fetched: Option<Restored>);
}

/// To the apply actor: a fetched state, which it keeps until the learner restores it.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FetchedState(pub(crate) BoxedReplica);

/// To the snapshot store: work for the thread that writes its files.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StoreJob(pub(crate) Box<StoreWork>);

type StoreWork = dyn FnOnce(&mut SnapshotStore) -> Result<(), Failure> + Send;

/// Performs the jobs, on whatever thread it runs.
pub(crate) struct SnapshotStore {
    service: AnyService,
    /// Shared with the [`ChunkSender`].
    snapshots: Arc<Mutex<Snapshots>>,
    kind: Arc<dyn SnapshotKind>,
    genesis: Configurations,
    apply: Recipient<FetchedState>,
    router: SharedRouter,
    /// The peer's snapshot of which the last chunk was written.
    fetching: Option<Slot>,
    /// The values of snapshots that could not be decoded. The next snapshot needs them.
    unsaved: Vec<(Slot, Value)>,
    /// It has the values that the schedule has evicted.
    log: Option<EvictedLog>,
    /// The commands that the live replica has left out.
    drops: Vec<CommandPlace>,
}

impl SnapshotStore {
    /// A store with these snapshots.
    pub(crate) fn new(
        service: AnyService,
        snapshots: Snapshots,
        kind: Arc<dyn SnapshotKind>,
        genesis: Configurations,
        apply: Recipient<FetchedState>,
        router: SharedRouter,
    ) -> Self {
        SnapshotStore {
            service,
            snapshots: Arc::new(Mutex::new(snapshots)),
            kind,
            genesis,
            apply,
            router,
            fetching: None,
            unsaved: Vec::new(),
            log: None,
            drops: Vec::new(),
        }
    }

    /// No chunk is sent while the result lives.
    pub(super) fn files(&self) -> MutexGuard<'_, Snapshots> {
        self.snapshots.lock()
    }

    /// Stores a file with the head of a replica and the export of its database.
    pub(super) fn save_export(
        &self,
        end: Slot,
        head: &[u8],
        export: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), SnapshotError> {
        Snapshots::save_export(&self.snapshots, end, head, export)?;
        let bytes = self.snapshots.lock().bytes();
        tracing::info!(target: LOG_TARGET, %end, bytes, "snapshot saved");
        self.report_stored(None);
        Ok(())
    }

    fn run(&mut self, job: SnapshotInput) -> Result<(), Failure> {
        match job {
            SnapshotInput::Create { values, state } => {
                self.router.snapshots.set_creating(true);
                let created = self.create(values, state);
                self.router.snapshots.set_creating(false);
                created
            }
            SnapshotInput::Effect(Effect::WriteChunk { snapshot, offset, bytes }) => {
                self.write_chunk(&snapshot, offset, &bytes)
            }
            _ => self.chunk_sender().run(job),
        }
    }

    fn chunk_sender(&self) -> ChunkSender {
        ChunkSender {
            snapshots: self.snapshots.clone(),
            kind: self.kind.clone(),
            router: self.router.clone(),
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
        let newest = self.snapshots.lock().stored().last().cloned();
        let needs_repair = self.router.snapshots.needs_repair();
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
                    self.chunk_sender().request_repair(path);
                    self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
                    return Ok(());
                }
                let previous = previous?;
                let mut replica =
                    (self.service.from_snapshot)(previous.as_deref(), self.genesis.clone())?;
                drop(previous);
                replica.plan_drops(&self.drops);
                if !self.replay(&mut *replica, &values)? {
                    self.unsaved = values;
                    let bytes = self.snapshots.lock().bytes();
                    self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
                    return Ok(());
                }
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
        self.router.snapshots.set_saving(true);
        let saved = self.snapshots.lock().save(end, &state);
        self.router.snapshots.set_saving(false);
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
        self.report_stored(None);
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
        let restored = if export_offset.is_some() == self.kind.has_exports() {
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
        let export_offset = export_offset.unwrap_or(0);
        if !self.kind.store_received(&mut self.snapshots.lock(), &mut *replica, export_offset)? {
            return Ok(());
        }
        self.unsaved.retain(|(slot, _)| *slot >= end);
        if self.unsaved.is_empty() {
            self.router.upkeep.send(UpkeepInput::UnreadableSnapshot(None));
        }
        let restored = replica.restored();
        tracing::info!(target: LOG_TARGET, %end, bytes, "snapshot fetched");
        // Invariant: the state is in the mailbox of the apply actor before the learner knows it.
        self.apply.do_send(FetchedState(replica));
        self.report_stored(Some(restored));
        Ok(())
    }

    fn report_stored(&self, fetched: Option<Restored>) {
        self.router.snapshots.on_stored();
        let files = self.snapshots.lock().stored().to_vec();
        self.kind.on_stored(files, fetched);
    }
}

/// The text of the alarm for a snapshot that cannot be decoded.
fn unreadable(end: Slot, RestoreError(reason): &RestoreError) -> String {
    format!(
        "the service cannot decode its own snapshot of every slot below {end}. The node discards \
         the snapshot and keeps its log, which grows in memory and on disk{SERVICE_REASON}{reason}"
    )
}
