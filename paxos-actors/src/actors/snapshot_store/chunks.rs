//! Sends chunks of stored snapshots to peers and clients. This has a thread of its own, because an
//! export can keep the store busy for minutes.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{Manifest, SnapshotMessage};
use paxos_core::{Effect, Envelope, Message, NodeId, Slot};
use paxos_net::internal::{Caller, ClientResponse, Response};
use paxos_net::protocol::Refused;

use super::{LOG_TARGET, SnapshotKind};
use crate::log::Snapshots;
use crate::runtime::failure::Failure;
use crate::runtime::messages::SnapshotInput;
use crate::runtime::router::SharedRouter;

/// Maximum number of waiting requests for chunks. Further ones are dropped or answered "busy", and
/// repeated later.
pub(super) const READS_MAX: usize = 16;

/// Maximum size of a chunk for a client in bytes. It fits into a frame even if bytes are encoded as
/// text.
const CHUNK_BYTES: u64 = 512 << 10;

/// Answers requests for chunks, on whatever thread it runs.
pub(super) struct ChunkSender {
    pub(super) snapshots: Arc<Mutex<Snapshots>>,
    pub(super) kind: Arc<dyn SnapshotKind>,
    pub(super) router: SharedRouter,
}

/// Whether the job is one for a [`ChunkSender`].
pub(super) fn is_read(job: &SnapshotInput) -> bool {
    matches!(
        job,
        SnapshotInput::Effect(Effect::ReadChunk { .. }) | SnapshotInput::SendToClient { .. }
    )
}

/// Refuses a read because too many are waiting. Clients are answered "busy", peers repeat the
/// request.
pub(super) fn refuse(job: &SnapshotInput) {
    if let SnapshotInput::SendToClient { caller, id, .. } = job {
        let response = Response::Refused(Refused::Busy);
        caller.replies.send(vec![ClientResponse { id: *id, leader: None, response }]);
    }
}

impl ChunkSender {
    pub(super) fn run(&self, job: SnapshotInput) -> Result<(), Failure> {
        match job {
            SnapshotInput::Effect(Effect::ReadChunk { to, snapshot, offset, bytes }) => {
                self.send_to_peer(to, snapshot, offset, bytes)
            }
            SnapshotInput::SendToClient { caller, id, end, offset } => {
                self.send_to_client(&caller, id, end, offset)
            }
            _ => Ok(()),
        }
    }

    /// The newest snapshot, which is this file, is damaged.
    pub(super) fn request_repair(&self, file: &Path) {
        if self.router.snapshots.on_damage(file) {
            tracing::error!(
                target: LOG_TARGET,
                file = %file.display(), "a snapshot is damaged, saving a new one: check the disk"
            );
            self.kind.on_damage();
        }
    }

    fn repair_if_damaged(&self, snapshots: &mut Snapshots) {
        if let Some(file) = snapshots.take_damaged() {
            self.request_repair(&file);
        }
    }

    fn send_to_peer(
        &self,
        to: NodeId,
        snapshot: Manifest,
        offset: u64,
        bytes: u64,
    ) -> Result<(), Failure> {
        let read = self.snapshots.lock().read_chunk(&snapshot, offset, bytes)?;
        self.repair_if_damaged(&mut self.snapshots.lock());
        if let Some(chunk) = read {
            self.kind.on_chunk_sent(offset.saturating_add(chunk.len() as u64) >= snapshot.bytes);
            let bytes = Bytes::from(chunk);
            let chunk = SnapshotMessage::Chunk { snapshot, offset, bytes };
            let message = Message::Snapshot(chunk);
            self.router.dispatch([Envelope { from: self.router.me, to, message }]);
        }
        Ok(())
    }

    fn send_to_client(
        &self,
        caller: &Caller,
        id: u64,
        end: Option<Slot>,
        offset: u64,
    ) -> Result<(), Failure> {
        let mut snapshots = self.snapshots.lock();
        let stored = snapshots.stored();
        let found = match end {
            Some(end) => stored.iter().find(|stored| stored.end == end),
            None => stored.last(),
        };
        let mut response = Response::Refused(Refused::NoSnapshot);
        if end.is_none() && self.router.snapshots.needs_repair() {
            response = Response::Refused(Refused::Busy);
        } else if let Some(snapshot) = found.cloned() {
            let bytes = CHUNK_BYTES.min(snapshot.bytes.saturating_sub(offset));
            if let Some(chunk) = snapshots.read_chunk(&snapshot, offset, bytes)? {
                self.kind
                    .on_chunk_sent(offset.saturating_add(chunk.len() as u64) >= snapshot.bytes);
                response = Response::SnapshotChunk { snapshot, bytes: Bytes::from(chunk) };
            }
        }
        self.repair_if_damaged(&mut snapshots);
        drop(snapshots);
        caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
        Ok(())
    }
}
