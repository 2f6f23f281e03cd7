//! Exports the database of a node, and imports that of a peer.
//!
//! A fetched export is stored before its import replaces the database. After a crash, the node
//! imports it again, so no step leaves the log without a state.

use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use actix::Recipient;
use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{
    ComparisonInput, ContentHash, LiveDigest, LogDigest, Manifest, Restored, StateDigest,
    UpkeepInput,
};
use paxos_core::{Effect, Slot};

use super::exports::ExportInput;
use super::folder::DatabaseFolder;
use crate::actors::snapshot_store::{LOG_TARGET, SnapshotKind, SnapshotStore};
use crate::database::View;
use crate::log::{SnapshotError, Snapshots};
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, SnapshotInput, SnapshotRequest};
use crate::runtime::router::{Router, SharedRouter};
use crate::runtime::service::AnyReplica;

const BUFFER_BYTES: usize = 256 << 10;

/// The database as the snapshot store sees it.
#[derive(Clone)]
pub(crate) struct DatabaseTransfer {
    pub(crate) folder: DatabaseFolder,
    pub(crate) exports: Recipient<ExportInput>,
    pub(crate) router: SharedRouter,
}

/// A view on its way to the snapshot store, or in use there. It keeps its database open, so the
/// apply actor must be able to take it back at any time.
pub(super) struct LentView {
    pub(super) number: u64,
    pub(super) purpose: ViewUse,
    /// The running hashes of the replica at the commit of the view.
    log: LogDigest,
    head: Bytes,
    /// The snapshot store holds this lock for as long as it uses the view.
    view: Mutex<Option<View>>,
    is_recalled: AtomicBool,
}

/// The purpose of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ViewUse {
    /// It answers this many requests.
    Export { requests: u64 },
    /// Only the hash of the export is needed, to compare it with those of the peers.
    Comparison,
}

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

impl LentView {
    pub(super) fn new(
        number: u64,
        view: View,
        purpose: ViewUse,
        log: LogDigest,
        head: Bytes,
    ) -> Self {
        let view = Mutex::new(Some(view));
        LentView { number, purpose, log, head, view, is_recalled: AtomicBool::new(false) }
    }

    /// Interrupts the use of the view, and waits until the view is dropped.
    pub(super) fn recall(&self) {
        self.is_recalled.store(true, Ordering::Relaxed);
        *self.view.lock() = None;
    }

    fn is_recalled(&self) -> bool {
        self.is_recalled.load(Ordering::Relaxed)
    }
}

impl DatabaseTransfer {
    /// Exports or hashes a view.
    pub(super) fn use_view(&self, store: &SnapshotStore, lent: &LentView) -> Result<(), Failure> {
        let mut in_use = lent.view.lock();
        let Some(view) = in_use.take() else { return Ok(()) };
        let done = match lent.purpose {
            ViewUse::Export { .. } => store.save_export(lent.log.next(), &lent.head, |file| {
                export(&self.router, Some(&self.folder), lent, view, file)
            }),
            ViewUse::Comparison => export(&self.router, None, lent, view, &mut io::sink())
                .map_err(SnapshotError::Export),
        };
        let has_space = match done {
            Ok(()) => true,
            Err(SnapshotError::Export(_)) if lent.is_recalled() => return Ok(()),
            Err(error) if error.is_no_space() => {
                let end = lent.log.next();
                tracing::warn!(target: LOG_TARGET, %end, %error, "no space for an export");
                false
            }
            Err(SnapshotError::Export(error)) => return Err(self.folder.failed(error).into()),
            Err(error) => return Err(error.into()),
        };
        if let ViewUse::Export { requests } = lent.purpose {
            self.exports.do_send(ExportInput::Answered { requests, has_space });
        }
        let head_bytes = lent.head.len() as u64;
        self.exports.do_send(ExportInput::ViewEnded { number: lent.number, head_bytes });
        Ok(())
    }

    /// Invariant: an export stays until the live database has its slots durably, because a fetched
    /// one allows a trim before that.
    pub(super) fn remove_exports(
        &self,
        snapshots: &mut Snapshots,
        through: Slot,
    ) -> Result<(), SnapshotError> {
        let through = through.min(self.router.exports.borrow().durable_end);
        let bytes = snapshots.remove_through(through)?;
        if bytes > 0 {
            tracing::info!(target: LOG_TARGET, bytes, "removed unused exports");
            self.on_stored(snapshots.stored().to_vec(), None);
        }
        Ok(())
    }
}

impl SnapshotKind for DatabaseTransfer {
    fn has_exports(&self) -> bool {
        true
    }

    fn on_request(&self, request: SnapshotRequest) {
        self.exports.do_send(ExportInput::Request(request));
    }

    fn on_damage(&self) {
        self.exports.do_send(ExportInput::Damaged);
    }

    fn admits_read(&self, read: &SnapshotInput) -> bool {
        self.exports.do_send(ExportInput::Served);
        if let SnapshotInput::Effect(Effect::ReadChunk { to, snapshot, .. }) = read
            && snapshot.is_unexported()
        {
            self.exports.do_send(ExportInput::PeerWaits(*to, snapshot.clone()));
            return false;
        }
        true
    }

    fn on_chunk_sent(&self, is_last: bool) {
        self.exports.do_send(ExportInput::ChunkSent { is_last });
    }

    /// Creates the database of the replica. After a failed import the live database still works.
    fn store_received(
        &self,
        snapshots: &mut Snapshots,
        replica: &mut dyn AnyReplica,
        offset: u64,
    ) -> Result<bool, Failure> {
        let DatabaseTransfer { folder, router, .. } = self;
        let end = replica.next();
        // The disk may have room only for both databases and the received file.
        self.remove_exports(snapshots, end)?;
        tracing::info!(target: LOG_TARGET, %end, "importing a snapshot");
        let total = snapshots.partial().map_or(0, |(snapshot, _)| snapshot.bytes);
        let file =
            ImportedFile { stream: snapshots.read_received(offset), router, folder, offset, total };
        let imported = folder.import(replica, &mut BufReader::with_capacity(BUFFER_BYTES, file));
        router.gauges.end_import();
        if let Err(error) = imported {
            if !router.stop.has_begun() {
                tracing::error!(
                    target: LOG_TARGET,
                    %end, %error, "an import failed, retrying later"
                );
            }
            folder.discard(end);
            snapshots.discard()?;
            router.send_to_state_machine(ApplyInput::FetchLater(end));
            return Ok(false);
        }
        snapshots.store().inspect_err(|_| folder.discard(end))?;
        Ok(true)
    }

    fn on_stored(&self, files: Vec<Manifest>, fetched: Option<Restored>) {
        self.exports.do_send(ExportInput::Stored { files, fetched });
    }
}

/// Also passes the hash of the export to the comparisons with the peers.
fn export(
    router: &Router,
    written_beside: Option<&DatabaseFolder>,
    lent: &LentView,
    view: View,
    stream: &mut dyn Write,
) -> io::Result<()> {
    let began = router.clock.now();
    let mut refusal = None;
    let check = || {
        let checked = if lent.is_recalled() {
            Err(ErrorKind::ConnectionAborted.into())
        } else {
            check(router, written_beside)
        };
        checked.inspect_err(|error| refusal = Some(error.kind()))
    };
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, Interruptible { stream, check, crc: 0 });
    let exported = view.export_and_hash(&mut to).and_then(|content| to.flush().map(|()| content));
    let checksum = to.into_parts().0.crc;
    // The service may have wrapped the error, or ignored it.
    let content = refusal.map_or(exported, |kind| Err(kind.into()))?;
    let content = content.unwrap_or(ContentHash::of(checksum.into()));
    let took = router.clock.now().since(began);
    let live = ComparisonInput::Digest(LiveDigest::of_export(lent.log, content), took);
    router.upkeep.send(UpkeepInput::Comparison(live));
    let digest = StateDigest::of_export(lent.log.next(), checksum, content);
    router.upkeep.send(UpkeepInput::Snapshot(digest));
    Ok(())
}

/// A node that stops does not wait for a stream. A stream must not fill the disk either, because
/// the next commit would stop the node.
fn check(router: &Router, written_beside: Option<&DatabaseFolder>) -> io::Result<()> {
    if router.stop.has_begun() {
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
        self.router.gauges.on_import(now, self.offset, self.total);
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
