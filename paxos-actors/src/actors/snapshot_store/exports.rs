//! Exports the database of a node, and imports that of a peer.

use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::upkeep::UpkeepInput;
use paxos_core::{Envelope, Manifest, Message, NodeId, Slot, SnapshotMessage, StateDigest};

use super::{LOG_TARGET, SnapshotStore};
use crate::database::View;
use crate::log::{SnapshotError, Snapshots};
use crate::runtime::database_folder::DatabaseFolder;
use crate::runtime::exports::ViewUse;
use crate::runtime::failure::Failure;
use crate::runtime::messages::ApplyInput;
use crate::runtime::router::Router;
use crate::runtime::service::AnyReplica;

const BUFFER_BYTES: usize = 256 << 10;

/// After an export has found the disk full, peers get none for this long. They ask another node.
const SPACE_RETRY: Duration = Duration::from_secs(60);

/// A stream that fails as soon as `check` does.
struct Interruptible<S, C> {
    stream: S,
    check: C,
    /// The CRC-32C of the written bytes.
    crc: u32,
}

/// A received export. It reports how far it is read, and fails as soon as [`check`] does.
struct ImportedFile<'a, S> {
    stream: S,
    router: &'a Router,
    folder: &'a DatabaseFolder,
    offset: u64,
    total: u64,
}

/// A peer needs a snapshot, and this node has no export with the log after it.
pub(super) fn request_for_peer(router: &Router, to: NodeId, snapshot: Manifest) {
    let mut exports = router.exports().lock();
    if !exports.is_pending() {
        if exports.failed_at.is_some_and(|at| router.clock.now() < at.after(SPACE_RETRY)) {
            return;
        }
        exports.is_wanted = true;
        router.send_to_state_machine(ApplyInput::RequestSnapshot);
    }
    drop(exports);
    let wait = SnapshotMessage::Chunk { snapshot, offset: 0, bytes: Bytes::new() };
    router.dispatch([Envelope { from: router.me, to, message: Message::Snapshot(wait) }]);
}

impl SnapshotStore {
    /// Exports or hashes the view that the apply actor has left.
    pub(super) fn use_view(&mut self, folder: &DatabaseFolder) -> Result<(), Failure> {
        let router = self.router.clone();
        let exports = router.exports();
        let gate = &router.view_gate;
        let _in_use = gate.enter();
        let Some((end, head, view)) = exports.lock().view.take() else { return Ok(()) };
        let is_export = exports.lock().running == Some(ViewUse::Export);
        let done = if is_export {
            self.save_view(folder, end, &head, view)
        } else {
            export(&router, None, end, view, &mut io::sink()).map_err(SnapshotError::Export)
        };
        match done {
            Err(SnapshotError::Export(_)) if gate.is_closing() => return Ok(()),
            Err(error) if error.is_no_space() => {
                tracing::warn!(target: LOG_TARGET, %end, %error, "no space for an export");
                exports.lock().failed_at = Some(router.clock.now());
            }
            Err(SnapshotError::Export(error)) => return Err(folder.failed(error).into()),
            done => done?,
        }
        exports.lock().running = None;
        // Another export may be wanted by now.
        router.send_to_state_machine(ApplyInput::SnapshotSaved(head.len() as u64));
        Ok(())
    }

    fn save_view(
        &mut self,
        folder: &DatabaseFolder,
        end: Slot,
        head: &[u8],
        view: View,
    ) -> Result<(), SnapshotError> {
        let router = &self.router;
        let export = |to: &mut dyn Write| export(router, Some(folder), end, view, to);
        Snapshots::save_export(&self.snapshots, end, head, export)?;
        let bytes = self.snapshots.lock().bytes();
        tracing::info!(target: LOG_TARGET, %end, bytes, "snapshot saved");
        router.exports().lock().failed_at = None;
        self.report_stored();
        Ok(())
    }

    /// Creates the database of a replica from the received snapshot, and stores that. After a
    /// failed import it returns false: the live database still works, and the fetch is repeated.
    pub(super) fn import_and_store(
        &mut self,
        replica: &mut dyn AnyReplica,
        offset: u64,
    ) -> Result<bool, Failure> {
        let (Some(folder), router) = (&self.database, &self.router) else { return Ok(false) };
        let end = replica.next();
        tracing::info!(target: LOG_TARGET, %end, "importing a snapshot");
        let mut snapshots = self.snapshots.lock();
        let total = snapshots.partial().map_or(0, |(snapshot, _)| snapshot.bytes);
        let file =
            ImportedFile { stream: snapshots.read_received(offset), router, folder, offset, total };
        let imported = folder.import(replica, &mut BufReader::with_capacity(BUFFER_BYTES, file));
        *router.load.catch_up.lock() = Default::default();
        if let Err(error) = imported {
            tracing::error!(target: LOG_TARGET, %end, %error, "an import failed, retrying later");
            folder.discard(end);
            snapshots.discard()?;
            router.send_to_state_machine(ApplyInput::FetchLater(end));
            return Ok(false);
        }
        snapshots.store().inspect_err(|_| folder.discard(end))?;
        router.exports().lock().retention.add(end);
        Ok(true)
    }
}

/// Also passes the hash of the export to the comparison with the peers.
fn export(
    router: &Router,
    written_beside: Option<&DatabaseFolder>,
    end: Slot,
    view: View,
    stream: &mut dyn Write,
) -> io::Result<()> {
    let mut refusal = None;
    let check = || {
        let checked = if router.view_gate.is_closing() {
            Err(ErrorKind::ConnectionAborted.into())
        } else {
            check(router, written_beside)
        };
        checked.inspect_err(|error| refusal = Some(error.kind()))
    };
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, Interruptible { stream, check, crc: 0 });
    let exported = view.export(&mut to).and_then(|()| to.flush());
    let hash = to.into_parts().0.crc;
    // The service may have wrapped the error, or ignored it.
    refusal.map_or(exported, |kind| Err(kind.into()))?;
    router.upkeep.send(UpkeepInput::Snapshot(StateDigest::of_hash(end, hash.into())));
    Ok(())
}

/// A node that stops does not wait for a stream. A stream must not fill the disk either, because
/// the next commit would stop the node.
fn check(router: &Router, written_beside: Option<&DatabaseFolder>) -> io::Result<()> {
    if router.load.stopping.load(Ordering::Relaxed) {
        return Err(io::Error::other("the node stops"));
    }
    if written_beside.is_none_or(DatabaseFolder::has_space) {
        Ok(())
    } else {
        Err(ErrorKind::StorageFull.into())
    }
}

impl<S: Read> Read for ImportedFile<'_, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check(self.router, Some(self.folder))?;
        let count = self.stream.read(buffer)?;
        let now = self.router.clock.now();
        self.offset += count as u64;
        self.router.load.catch_up.lock().on_import(now, self.offset, self.total);
        Ok(count)
    }
}

impl<S: Write, C: FnMut() -> io::Result<()>> Write for Interruptible<S, C> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.check)()?;
        let count = self.stream.write(bytes)?;
        self.crc = crc32c::crc32c_append(self.crc, &bytes[..count]);
        Ok(count)
    }

    /// The store decides when it syncs.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
