//! Snapshots on disk. A snapshot gets its final name only after all of it is written and synced.

pub(super) mod state_file;
mod streams;

use std::io;
use std::path::PathBuf;

use paxos_core::internal::{ClusterId, Manifest, SnapshotSyncOptions};
use paxos_core::{LocalMessage, Slot};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::streams::read_content;
use super::disk::{Disk, DiskError};
use super::partial::{self, MARKS, Partial};
use super::read_check::ReadCheck;
use super::read_times::{ReadTimes, timed};
use super::snapshot_content::SnapshotContent;
use super::snapshot_file::{
    self, CHUNK, HEADER, NEWER_RELEASE, OLDER_RELEASE, check, check_version, crc_of, end_of,
    header, manifest_of, name_of, other_release,
};
use crate::log::error::LOST_DATA_ADVICE;

/// The name of the snapshot directory in a data directory.
pub const SNAPSHOTS: &str = "snapshots";

/// The file of a snapshot that this node is writing.
const UNFINISHED: &str = "new.tmp";

/// When snapshots are taken, and how many are kept: the section `[snapshots]` of a cluster file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotOptions {
    /// A snapshot is taken after this many bytes of new values in the log. Default: 32 MiB.
    pub every_bytes: u64,
    /// Number of snapshots to keep. The log is trimmed below the oldest one. Default: 2.
    pub keep: usize,
    /// Maximum rate at which a snapshot is fetched from a peer, in bytes per second. Default:
    /// 64 MiB/s.
    pub fetch_bytes_per_second: u64,
}

impl Default for SnapshotOptions {
    fn default() -> Self {
        let fetch_bytes_per_second = SnapshotSyncOptions::default().bytes_per_second;
        SnapshotOptions { every_bytes: 32 << 20, keep: 2, fetch_bytes_per_second }
    }
}

/// Why a snapshot could not be read or written. The node must stop, or must not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// A snapshot has changed on disk.
    #[error(
        "the snapshot {} is damaged: {reason}. Restore the file if you have an unmodified copy. \
         If the directory contains an older snapshot, you can also move the damaged file away: \
         the log reaches back to the older one. Otherwise the {LOST_DATA_ADVICE}",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The log was trimmed, and no snapshot covers the removed slots.
    #[error(
        "a snapshot that covers every slot below {} is missing from {}: the log no longer has \
         these slots. Restore the file if you have a copy; otherwise the {LOST_DATA_ADVICE}",
        trimmed.0, path.display()
    )]
    Missing {
        /// The directory.
        path: PathBuf,
        /// The log is trimmed below this slot.
        trimmed: Slot,
    },
    /// The disk failed.
    #[error("{0}; check the disk and its free space")]
    Disk(#[from] DiskError),
    /// A snapshot has the format of another release.
    #[error("the snapshot {} cannot be used: {reason}", path.display())]
    OtherRelease {
        /// The file.
        path: PathBuf,
        /// Which release it is, and what to do.
        reason: &'static str,
    },
    /// The source of an export failed.
    #[error("the export failed: {0}")]
    Export(#[source] io::Error),
}

impl SnapshotError {
    /// Whether the disk was full. The incomplete file was then removed, and the stored snapshots
    /// are unchanged.
    pub fn is_no_space(&self) -> bool {
        match self {
            SnapshotError::Disk(error) => error.is_no_space(),
            SnapshotError::Export(error) => error.kind() == io::ErrorKind::StorageFull,
            _ => false,
        }
    }
}

/// The result of writing a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChunkResult {
    /// The number of bytes of the snapshot written so far.
    Written(u64),
    /// The snapshot is complete but does not match its manifest. It was removed.
    Damaged,
    /// The snapshot is complete and matches its manifest. Contains the state. The snapshot is not
    /// stored yet: see [`Snapshots::store`].
    Complete(Vec<u8>),
}

/// A snapshot file on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotReport {
    /// The file.
    pub path: PathBuf,
    /// The first slot that it does not cover.
    pub end: Slot,
    /// The size of the snapshot in bytes.
    pub bytes: u64,
    /// What is wrong with it. The checksum is checked only if the whole file was read.
    pub trouble: Option<&'static str>,
}

/// The snapshots of one node, in a directory of their own.
///
/// Invariant: a snapshot has its final name only when all of it is synced. A crash at any time
/// leaves the earlier snapshots unchanged.
///
/// Invariant: a partly received snapshot is newer than every stored one.
#[derive(Debug)]
pub struct Snapshots {
    disk: Box<dyn Disk + Send>,
    cluster: ClusterId,
    keep: usize,
    /// The stored snapshots, oldest first.
    stored: Vec<Manifest>,
    /// The partly received snapshot of a peer.
    partial: Option<Partial>,
    /// The snapshot that a peer read last, unless a newer one has been stored since.
    read: Option<Slot>,
    read_times: ReadTimes,
    read_check: ReadCheck,
    /// The end of a damaged snapshot. The next one replaces it, because a start reads all headers.
    damaged: Option<Slot>,
}

impl Snapshots {
    /// Opens the snapshots in a directory. `keep` is the number of snapshots that are kept. Removes
    /// an unfinished snapshot of this node. Keeps a partly received snapshot if it is valid and
    /// newer than the stored ones.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn open(
        mut disk: Box<dyn Disk + Send>,
        cluster: ClusterId,
        keep: usize,
    ) -> Result<Self, SnapshotError> {
        let names = names_in(&mut *disk)?;
        let mut stored: Vec<Manifest> = Vec::new();
        for name in &names {
            if let Some(end) = end_of(name) {
                let header = disk.read_at(name, 0, HEADER)?;
                let manifest = manifest_of(&header).filter(|manifest| manifest.end == end);
                let path = disk.path().join(name);
                if let Some(reason) = other_release(&header) {
                    return Err(SnapshotError::OtherRelease { path, reason });
                }
                let reason = "its header is not that of this snapshot";
                stored.push(manifest.ok_or(SnapshotError::Damaged { path, reason })?);
            } else if name == UNFINISHED {
                disk.remove(name)?;
            }
        }
        if !stored.is_empty() {
            // If a process ended after it renamed a snapshot and before it synced the directory,
            // the name is not durable yet.
            disk.sync_dir()?;
        }
        let covered = stored.last().map_or(0, |newest| newest.end.0);
        let partial = Partial::find(&mut *disk, &names, covered)?;
        Ok(Snapshots {
            disk,
            cluster,
            keep: keep.max(1),
            stored,
            partial,
            read: None,
            read_times: ReadTimes::default(),
            read_check: ReadCheck::default(),
            damaged: None,
        })
    }

    /// Lists the snapshots in a directory, oldest first, without writing. If `whole` is true, each
    /// file is read completely and its checksum is checked.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn inspect(
        mut disk: Box<dyn Disk + Send>,
        cluster: ClusterId,
        whole: bool,
    ) -> Result<Vec<SnapshotReport>, DiskError> {
        let names = names_in(&mut *disk)?;
        let mut found = Vec::new();
        for (end, name) in names.into_iter().filter_map(|name| Some((end_of(&name)?, name))) {
            match Self::inspect_file(&mut *disk, &name, end, whole.then_some(cluster)) {
                // A running node deletes its older snapshots.
                Err(error) if error.is_not_found() => {}
                report => found.push(report?),
            }
        }
        Ok(found)
    }

    /// With a `cluster`, it verifies the whole file. Otherwise it reads only the header.
    fn inspect_file(
        disk: &mut dyn Disk,
        name: &str,
        end: Slot,
        cluster: Option<ClusterId>,
    ) -> Result<SnapshotReport, DiskError> {
        let header = disk.read_at(name, 0, HEADER)?;
        let manifest = manifest_of(&header).filter(|manifest| manifest.end == end);
        let trouble = match (&manifest, cluster) {
            (None, _) => other_release(&header).or(Some("its header is not that of this snapshot")),
            (Some(_), Some(cluster)) => read_content(disk, name, cluster)?
                .and_then(|content| check_version(&content.state))
                .err(),
            (Some(_), None) => None,
        };
        let bytes = manifest.map_or(0, |manifest| manifest.bytes);
        Ok(SnapshotReport { path: disk.path().join(name), end, bytes, trouble })
    }

    /// Checks the bytes of a snapshot and returns the first slot that it does not cover and the
    /// state. A state of release 24bdc03 comes in a
    /// `VersionEnvelope`, and `init_from` converts it. [`SnapshotContent::read`] needs less memory
    /// for the export of a database.
    ///
    /// # Errors
    /// What is wrong with the bytes.
    pub fn state_of(cluster: ClusterId, bytes: Vec<u8>) -> Result<(Slot, Vec<u8>), &'static str> {
        snapshot_file::state_of(cluster, bytes)
    }

    /// Whether an error of [`Snapshots::state_of`] or a [`SnapshotReport::trouble`] is damage. If
    /// not, the snapshot belongs to another release.
    pub fn is_damage(trouble: &str) -> bool {
        ![OLDER_RELEASE, NEWER_RELEASE].contains(&trouble)
    }

    /// The stored snapshots, oldest first.
    pub fn stored(&self) -> &[Manifest] {
        &self.stored
    }

    /// The manifest of the partly received snapshot, and the number of bytes received.
    pub fn partial(&self) -> Option<(&Manifest, u64)> {
        self.partial.as_ref().map(|partial| (partial.manifest(), partial.written()))
    }

    /// The messages that tell the snapshot sync role about the snapshots on disk when it starts.
    pub fn start_messages(&self) -> impl Iterator<Item = LocalMessage> + use<> {
        let stored = LocalMessage::SnapshotsStored { snapshots: self.stored.clone() };
        let partial = self.partial().map(|(snapshot, offset)| {
            let snapshot = snapshot.clone();
            LocalMessage::PartialSnapshot { snapshot, offset }
        });
        [stored].into_iter().chain(partial)
    }

    /// The size of the newest snapshot in bytes.
    pub fn bytes(&self) -> u64 {
        self.stored.last().map_or(0, |newest| newest.bytes)
    }

    /// Checks that the newest snapshot covers every trimmed slot.
    ///
    /// # Errors
    /// [`SnapshotError::Missing`] if it does not.
    pub fn reaches(&self, trimmed: Slot) -> Result<(), SnapshotError> {
        if trimmed <= Slot::FIRST || self.stored.last().is_some_and(|last| last.end >= trimmed) {
            return Ok(());
        }
        Err(SnapshotError::Missing { path: self.disk.path().to_owned(), trimmed })
    }

    /// Reads and checks the newest snapshot and returns its state.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn newest(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        let Some(newest) = self.stored.last().cloned() else { return Ok(None) };
        let name = name_of(newest.end);
        match self.state_in(&name, &newest)? {
            Ok(state) => Ok(Some(state)),
            Err(reason) => {
                self.damaged = Some(newest.end);
                Err(SnapshotError::Damaged { path: self.disk.path().join(name), reason })
            }
        }
    }

    /// The cost of the last read of a whole snapshot.
    pub fn read_times(&self) -> ReadTimes {
        self.read_times
    }

    /// Stores the state after the slot before `end`, durably, and removes the oldest surplus
    /// snapshots. A snapshot that a peer has read since the last call is kept, so that the peer can
    /// fetch all of it although newer ones are stored.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn save(&mut self, end: Slot, state: &[u8]) -> Result<(), SnapshotError> {
        let header = header(self.cluster, end, state);
        let bytes = (HEADER + state.len()) as u64;
        let written = self.write(bytes, &header, state);
        self.finish(written.map(|()| Manifest { end, bytes, crc32c: crc_of(&header) }))
    }

    /// Stores the snapshot that this node has written, or removes it if the disk is full.
    fn finish(&mut self, written: Result<Manifest, DiskError>) -> Result<(), SnapshotError> {
        if written.as_ref().is_err_and(DiskError::is_no_space) {
            self.remove_unfinished()?;
        }
        self.publish(UNFINISHED, written?)
    }

    /// Removes the snapshot that this node was writing, if it exists.
    pub(crate) fn remove_unfinished(&mut self) -> Result<(), SnapshotError> {
        let names = names_in(&mut *self.disk)?;
        if names.iter().any(|name| name == UNFINISHED) {
            self.disk.remove(UNFINISHED)?;
        }
        Ok(())
    }

    fn write(&mut self, bytes: u64, header: &[u8], state: &[u8]) -> Result<(), DiskError> {
        self.disk.create(UNFINISHED, bytes)?;
        self.disk.write_at(UNFINISHED, 0, header)?;
        let mut offset = HEADER as u64;
        for chunk in state.chunks(CHUNK) {
            self.disk.write_at(UNFINISHED, offset, chunk)?;
            offset += chunk.len() as u64;
            // Sync in steps. One large sync at the end would delay the syncs of the log.
            self.disk.sync(UNFINISHED)?;
        }
        Ok(())
    }

    /// Reads a chunk of a stored snapshot; `None` if the snapshot is no longer stored.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn read_chunk(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        bytes: u64,
    ) -> Result<Option<Vec<u8>>, SnapshotError> {
        if !self.stored.contains(snapshot) || offset > snapshot.bytes {
            return Ok(None);
        }
        self.read = Some(snapshot.end);
        let chunk = self.disk.read_at(&name_of(snapshot.end), offset, bytes as usize)?;
        self.read_check.add(self.cluster, snapshot, offset, &chunk);
        Ok(Some(chunk))
    }

    /// The file of the newest snapshot, once, if its chunks have shown that it is damaged.
    pub(crate) fn take_damaged(&mut self) -> Option<PathBuf> {
        let damaged = self
            .read_check
            .take_damaged()
            .filter(|snapshot| self.stored.last() == Some(snapshot))?;
        self.damaged = Some(damaged.end);
        Some(self.disk.path().join(name_of(damaged.end)))
    }

    /// Appends a chunk to the partly received snapshot, which may come from an earlier run. A chunk
    /// at offset 0 starts a new one. The last chunk completes the snapshot and checks it;
    /// [`Snapshots::store`] then stores it.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn write_chunk(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        chunk: &[u8],
    ) -> Result<ChunkResult, SnapshotError> {
        if let Some(result) = self.append_chunk(snapshot, offset, chunk, drop)? {
            return Ok(result);
        }
        if let Ok(state) = self.state_in(partial::SNAPSHOT, snapshot)? {
            return Ok(ChunkResult::Complete(state));
        }
        self.discard()?;
        Ok(ChunkResult::Damaged)
    }

    /// Like [`Snapshots::write_chunk`], but returns `None` after the last chunk. The length
    /// in [`ChunkResult::Written`] also goes to `on_written`, as early as possible.
    pub(crate) fn append_chunk(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        chunk: &[u8],
        on_written: impl FnOnce(u64),
    ) -> Result<Option<ChunkResult>, SnapshotError> {
        if offset == 0 {
            self.partial = None;
            self.partial = Some(Partial::begin(&mut *self.disk, snapshot.clone())?);
        }
        let Some(partial) = &mut self.partial else { return Ok(Some(ChunkResult::Damaged)) };
        if partial.manifest() != snapshot || partial.written() != offset {
            on_written(partial.written());
            return Ok(Some(ChunkResult::Written(partial.written())));
        }
        if let Err(error) = partial.append(&mut *self.disk, chunk, on_written) {
            if error.is_no_space() {
                self.discard()?;
            }
            return Err(error.into());
        }
        Ok((partial.written() < snapshot.bytes).then(|| ChunkResult::Written(partial.written())))
    }

    /// Reads and checks the completely received snapshot. A damaged one is removed.
    pub(crate) fn received(&mut self) -> Result<Option<SnapshotContent>, SnapshotError> {
        let header = self.disk.read_at(partial::SNAPSHOT, 0, HEADER)?;
        if manifest_of(&header).as_ref() == self.partial.as_ref().map(Partial::manifest)
            && let Ok(content) = read_content(&mut *self.disk, partial::SNAPSHOT, self.cluster)?
        {
            return Ok(Some(content));
        }
        self.discard()?;
        Ok(None)
    }

    /// Stores the completely received snapshot, durably.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn store(&mut self) -> Result<(), SnapshotError> {
        let Some(partial) = self.partial.take() else { return Ok(()) };
        if let Err(error) = self.disk.sync(partial::SNAPSHOT) {
            if error.is_no_space() {
                partial.remove(&mut *self.disk)?;
            }
            return Err(error.into());
        }
        self.publish(partial::SNAPSHOT, partial.manifest().clone())?;
        Ok(self.disk.remove(MARKS)?)
    }

    /// Removes the partly received snapshot.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn discard(&mut self) -> Result<(), SnapshotError> {
        match self.partial.take() {
            Some(partial) => Ok(partial.remove(&mut *self.disk)?),
            None => Ok(()),
        }
    }

    /// Removes the snapshots that end at this slot or before it, and returns their size. The caller
    /// must have another durable state of those slots.
    pub(crate) fn remove_through(&mut self, end: Slot) -> Result<u64, SnapshotError> {
        let removed: Vec<_> = self.stored.extract_if(.., |stored| stored.end <= end).collect();
        for snapshot in &removed {
            self.remove_file(snapshot.end)?;
        }
        Ok(removed.iter().map(|snapshot| snapshot.bytes).sum())
    }

    fn remove_file(&mut self, end: Slot) -> Result<(), DiskError> {
        match self.disk.remove(&name_of(end)) {
            // An operator may have deleted it to free space.
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn publish(&mut self, from: &str, manifest: Manifest) -> Result<(), SnapshotError> {
        self.disk.sync(from)?;
        self.disk.rename(from, &name_of(manifest.end))?;
        self.disk.sync_dir()?;
        self.stored.retain(|stored| stored.end != manifest.end);
        self.read_check = ReadCheck::default();
        let replaced = self.damaged.take_if(|end| *end <= manifest.end);
        let damaged: Vec<_> =
            self.stored.extract_if(.., |snapshot| Some(snapshot.end) == replaced).collect();
        self.stored.push(manifest);
        self.stored.sort_by_key(|stored| stored.end);
        let surplus = self.stored.len().saturating_sub(self.keep);
        let read = self.read.take();
        let (stay, old): (Vec<_>, Vec<_>) =
            self.stored.drain(..surplus).partition(|old| Some(old.end) == read);
        self.stored.splice(..0, stay);
        for old in old.into_iter().chain(damaged) {
            self.remove_file(old.end)?;
        }
        let newest = self.stored.last().map(|newest| newest.end);
        let passed = |partial: &mut Partial| Some(partial.manifest().end) <= newest;
        match self.partial.take_if(passed) {
            Some(partial) => Ok(partial.remove(&mut *self.disk)?),
            None => Ok(()),
        }
    }

    /// Reads the state from the file of a snapshot, or says what is wrong with the file.
    fn state_in(
        &mut self,
        name: &str,
        manifest: &Manifest,
    ) -> Result<Result<Vec<u8>, &'static str>, DiskError> {
        let mut read_times = ReadTimes { bytes: manifest.bytes, ..ReadTimes::default() };
        // Read the header separately, so that the state need not be moved. One byte more than
        // expected is read, to detect a file that is too long.
        let length = (manifest.bytes as usize).saturating_sub(HEADER) + 1;
        let header = self.disk.read_at(name, 0, HEADER)?;
        let state = timed(&mut read_times.read, || self.disk.read_at(name, HEADER as u64, length))?;
        let cluster = self.cluster;
        let checked = timed(&mut read_times.checked, || check(cluster, manifest, &header, &state));
        self.read_times = read_times;
        Ok(checked.map(|()| state))
    }
}

/// The directory exists only from the first snapshot on.
fn names_in(disk: &mut dyn Disk) -> Result<Vec<String>, DiskError> {
    match disk.list() {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        listed => listed,
    }
}
