//! The snapshot store creates, sends and receives snapshots. All of this is slow, so it has its own
//! threads. In virtual time nothing is slow, and the actor does the work itself.

pub(crate) mod actor;
mod chunks;
pub(crate) mod creation;
mod replay;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::sync::Arc;

use actix::{Message, Recipient};
use parking_lot::{Mutex, MutexGuard};
use paxos_core::internal::{CommandPlace, Manifest, Restored, UpkeepInput};
use paxos_core::{Configurations, Effect, LocalMessage, RestoreError, Slot, Value};

use self::chunks::ChunkSender;
use self::creation::LiveState;
use crate::applier::store::hash_copy;
use crate::log::evicted::EvictedLog;
use crate::log::{ChunkResult, SnapshotContent, SnapshotError, Snapshots, StateFile};
use crate::runtime::failure::Failure;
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

    /// Whether [`SnapshotStore::on_released`] follows each [`FetchedState`].
    fn reports_releases(&self) -> bool {
        false
    }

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
    /// Whether the apply actor has a fetched state besides its own. No third one is decoded then.
    awaits_release: bool,
    /// The completely received snapshot that waits for that reason.
    undecoded: Option<Manifest>,
    /// The values of snapshots that could not be decoded. The next snapshot needs them.
    unsaved: Vec<(Slot, Value)>,
    /// It has the values that the schedule has evicted.
    log: Option<EvictedLog>,
    /// The commands that the live replica has left out.
    drops: Vec<CommandPlace>,
}

/// The intact snapshot of a peer.
struct Received {
    restored: Result<BoxedReplica, RestoreError>,
    export_offset: u64,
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
            awaits_release: false,
            undecoded: None,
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

    /// The apply actor has installed or discarded the fetched state.
    pub(super) fn on_released(&mut self) -> Result<(), Failure> {
        self.awaits_release = false;
        let Some(snapshot) = self.undecoded.take() else { return Ok(()) };
        // Another fetch or a newer snapshot may have removed the file.
        if self.files().partial() != Some((&snapshot, snapshot.bytes)) {
            return Ok(());
        }
        let completed = self.complete_fetch(&snapshot);
        self.retry_if_full(snapshot.end, completed)
    }

    fn run(&mut self, job: SnapshotInput) -> Result<(), Failure> {
        match job {
            SnapshotInput::Create { values, state } => {
                let encoded = state.map(|(end, state)| LiveState::Encoded { end, state });
                self.create(values, encoded.unwrap_or(LiveState::Unused))
            }
            SnapshotInput::Effect(Effect::WriteChunk { snapshot, offset, bytes }) => {
                let written = self.write_chunk(&snapshot, offset, &bytes);
                self.retry_if_full(snapshot.end, written)
            }
            SnapshotInput::Hash(copy) => {
                let hash = hash_copy(&copy);
                self.router.send_to_state_machine(ApplyInput::Hashed { next: copy.next, hash });
                Ok(())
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

    /// If a step of a fetch has found no space, the snapshot is fetched again later.
    fn retry_if_full(&self, end: Slot, step: Result<(), Failure>) -> Result<(), Failure> {
        match step {
            Err(Failure::Snapshot(error)) if error.is_no_space() => {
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

    fn write_chunk(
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
        match appended {
            Some(ChunkResult::Written(_)) => {}
            Some(_) => self.on_corrupt(end),
            None if self.awaits_release => self.undecoded = Some(snapshot.clone()),
            None => self.complete_fetch(snapshot)?,
        }
        Ok(())
    }

    fn complete_fetch(&mut self, snapshot: &Manifest) -> Result<(), Failure> {
        let Some(received) = self.decode_received(snapshot)? else {
            self.on_corrupt(snapshot.end);
            return Ok(());
        };
        self.store_fetched(snapshot, received)
    }

    fn on_corrupt(&self, end: Slot) {
        tracing::warn!(
            target: LOG_TARGET,
            %end, "a fetched snapshot is corrupt, fetching it again"
        );
        self.router.send_local(LocalMessage::ChunkWritten { end, offset: 0 });
    }

    /// Checks and decodes the completely received snapshot. A damaged one is removed.
    fn decode_received(&self, snapshot: &Manifest) -> Result<Option<Received>, SnapshotError> {
        let AnyService { read_snapshot, restore_verified, .. } = self.service;
        if !self.kind.has_exports() && !SnapshotContent::has_export(self.files().read_received(0)) {
            let file = StateFile::received(&self.snapshots, snapshot);
            return match file.and_then(|file| file.decode(read_snapshot, restore_verified)) {
                Err(SnapshotError::Damaged { .. }) => self.files().discard().map(|()| None),
                restored => Ok(Some(Received { restored: restored?, export_offset: 0 })),
            };
        }
        let Some(content) = self.files().received()? else { return Ok(None) };
        let restored = if content.export_offset.is_some() == self.kind.has_exports() {
            restore_verified(&content.state)
        } else {
            Err(RestoreError("only one of the programs has a database".to_owned()))
        };
        Ok(Some(Received { restored, export_offset: content.export_offset.unwrap_or(0) }))
    }

    /// Invariant: a snapshot is stored, and so allows a trim, only if it continues the history of
    /// this node.
    fn store_fetched(&mut self, snapshot: &Manifest, received: Received) -> Result<(), Failure> {
        let Manifest { end, bytes, .. } = *snapshot;
        let Received { restored, export_offset } = received;
        // An unusable snapshot must not replace a usable one.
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
        self.awaits_release = self.kind.reports_releases();
        self.report_stored(Some(restored));
        Ok(())
    }

    fn report_stored(&self, fetched: Option<Restored>) {
        self.router.snapshots.on_stored();
        let files = self.snapshots.lock().stored().to_vec();
        self.kind.on_stored(files, fetched);
    }
}
