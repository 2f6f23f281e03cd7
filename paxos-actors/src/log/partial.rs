//! A partly received snapshot of a peer, and how a node resumes the fetch after a restart.
//!
//! A second file contains two marks. Each mark states the number of bytes written from the
//! beginning of the snapshot and their keyed hash. The newest mark is written with every chunk. The
//! synced mark is written once all bytes that it covers are synced. After a restart both marks are
//! compared with the snapshot file, and a mark that does not match is ignored. Bytes beyond the
//! synced mark are written again, because bytes that can be read may never have reached the disk.

use paxos_core::internal::Manifest;

use super::checksum::{ChecksumSecret, RunningHash, SECRET_BYTES};
use super::disk::{Disk, DiskError};
use super::snapshot_file::{CHUNK, HEADER, manifest_of};

/// A very large snapshot is synced in steps of this many bytes.
const SYNC_STEP_MAX: u64 = 4 << 20;

/// The file with the received part of a snapshot.
pub(super) const SNAPSHOT: &str = "fetched.tmp";

/// The file with its marks.
pub(super) const MARKS: &str = "fetched.marks";

/// Each mark has its own sector, so writing one mark cannot corrupt the other.
const SECTOR: u64 = 512;
const SYNCED: u64 = 0;
const NEWEST: u64 = SECTOR;

/// The size of a mark in bytes: the number of bytes (8), their hash (8), and its secret.
const MARK: usize = 16 + SECRET_BYTES;

/// A partly received snapshot.
///
/// Invariant: `hash` covers the first `written` bytes of the file.
#[derive(Debug)]
pub(super) struct Partial {
    manifest: Manifest,
    written: u64,
    hash: RunningHash,
    /// The number of bytes that are synced.
    synced: u64,
}

impl Partial {
    /// Starts an empty partial snapshot and replaces any earlier one.
    pub(super) fn begin(disk: &mut dyn Disk, manifest: Manifest) -> Result<Self, DiskError> {
        let hash = RunningHash::new(ChecksumSecret::draw(disk)?);
        disk.create(SNAPSHOT, manifest.bytes)?;
        disk.create(MARKS, 2 * SECTOR)?;
        Ok(Partial { manifest, written: 0, hash, synced: 0 })
    }

    /// The partial snapshot that an earlier run left, if it is valid and newer than the stored
    /// snapshots, which cover every slot below `covered`. Otherwise its files are removed.
    pub(super) fn find(
        disk: &mut dyn Disk,
        names: &[String],
        covered: u64,
    ) -> Result<Option<Self>, DiskError> {
        let exists = |file: &str| names.iter().any(|name| name == file);
        if exists(SNAPSHOT) && exists(MARKS) {
            let header = disk.read_at(SNAPSHOT, 0, HEADER)?;
            let mut manifest = manifest_of(&header).filter(|manifest| manifest.end.0 > covered);
            // After a power failure the file can have the size of an earlier snapshot.
            if let Some(Manifest { bytes, .. }) = manifest
                && disk.read_at(SNAPSHOT, bytes.saturating_sub(1), 1)?.is_empty()
            {
                manifest = None;
            }
            let marked = manifest.map(|manifest| Partial::marked(disk, manifest)).transpose();
            match marked {
                Ok(Some(Some(found))) => return Ok(Some(found)),
                // A full disk must not prevent the node from starting, so the fetch starts over.
                Err(error) if !error.is_no_space() => return Err(error),
                _ => {}
            }
        }
        for name in [SNAPSHOT, MARKS].into_iter().filter(|name| exists(name)) {
            disk.remove(name)?;
        }
        Ok(None)
    }

    /// The part of the snapshot that is covered by a valid mark.
    fn marked(disk: &mut dyn Disk, manifest: Manifest) -> Result<Option<Self>, DiskError> {
        let mut marks = Vec::new();
        for place in [SYNCED, NEWEST] {
            let bytes = disk.read_at(MARKS, place, MARK)?;
            if let Some((written, rest)) = bytes.split_first_chunk()
                && let Some((hash, secret)) = rest.split_first_chunk()
                && let Ok(secret) = secret.try_into().map(ChecksumSecret)
            {
                let written = u64::from_le_bytes(*written);
                let hash = u64::from_le_bytes(*hash);
                marks.push((written, hash, place, secret));
            }
        }
        marks.sort_by_key(|(written, ..)| *written);
        // There is no mark for the last chunk: the file then becomes a stored snapshot.
        marks.retain(|(written, ..)| (HEADER as u64..manifest.bytes).contains(written));
        let Some((.., secret)) = marks.first() else { return Ok(None) };
        let mut at = 0;
        let mut hash = RunningHash::new(secret.clone());
        let mut found = Partial { manifest, written: 0, hash: hash.clone(), synced: 0 };
        'marks: for (written, marked, place, _) in marks {
            while at < written {
                let length = (written - at).min(CHUNK as u64) as usize;
                let bytes = disk.read_at(SNAPSHOT, at, length)?;
                if bytes.len() < length {
                    break 'marks;
                }
                hash.append(&bytes);
                at += length as u64;
            }
            if hash.value() == marked {
                found.written = at;
                found.hash = hash.clone();
                if place == SYNCED {
                    found.synced = at;
                }
            }
        }
        found.write_back(disk)?;
        Ok((found.written > 0).then_some(found))
    }

    /// Writes the bytes that were never synced again. They may come from a cache that a failed sync
    /// has marked as clean, and the next sync would succeed without them.
    fn write_back(&self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        let mut at = self.synced;
        while at < self.written {
            let length = (self.written - at).min(CHUNK as u64);
            let bytes = disk.read_at(SNAPSHOT, at, length as usize)?;
            disk.write_at(SNAPSHOT, at, &bytes)?;
            at += length;
        }
        Ok(())
    }

    /// The manifest of the snapshot.
    pub(super) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The number of bytes written so far.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Writes the next chunk and updates the marks. Unless it is the last one, `on_written` gets
    /// the new length before any sync, so that the following chunk can travel meanwhile.
    pub(super) fn append(
        &mut self,
        disk: &mut dyn Disk,
        chunk: &[u8],
        on_written: impl FnOnce(u64),
    ) -> Result<(), DiskError> {
        disk.write_at(SNAPSHOT, self.written, chunk)?;
        self.written += chunk.len() as u64;
        self.hash.append(chunk);
        if self.written >= self.manifest.bytes {
            return Ok(());
        }
        on_written(self.written);
        // Sync in steps. One large sync at the end would delay the syncs of the log.
        if self.written - self.synced
            >= (self.manifest.bytes / 64).clamp(CHUNK as u64, SYNC_STEP_MAX)
        {
            disk.sync(SNAPSHOT)?;
            self.synced = self.written;
            self.mark(disk, SYNCED)?;
            disk.sync(MARKS)?;
            disk.sync_dir()?;
        }
        self.mark(disk, NEWEST)
    }

    fn mark(&self, disk: &mut dyn Disk, place: u64) -> Result<(), DiskError> {
        let mut mark = [0; MARK];
        mark[..8].copy_from_slice(&self.written.to_le_bytes());
        mark[8..16].copy_from_slice(&self.hash.value().to_le_bytes());
        mark[16..].copy_from_slice(&self.hash.secret.0);
        disk.write_at(MARKS, place, &mark)
    }

    /// Removes the files of the partial snapshot.
    pub(super) fn remove(self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        disk.remove(MARKS)?;
        disk.remove(SNAPSHOT)
    }
}
