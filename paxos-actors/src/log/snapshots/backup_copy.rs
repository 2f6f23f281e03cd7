//! Sends a stored snapshot to the `backup` of an older release, in a form that it can decode.

use paxos_core::internal::{ConvertedStart, convert_start};
use paxos_core::{ClusterId, FrameworkVersion, Manifest};

use super::{SnapshotError, Snapshots};
use crate::log::disk::DiskError;
use crate::log::snapshot_content::head_bytes;
use crate::log::snapshot_file::{EXPORT_PREFIX, HEAD_OFFSET, HEADER, crc, header_from, name_of};

/// The bytes of a file that a conversion reads first. It doubles them until they are enough.
const FIRST_READ: u64 = 4096;

/// The file that a reader receives: `start`, and then the rest of the stored file.
#[derive(Debug)]
pub(super) struct BackupCopy {
    stored: Manifest,
    reader: FrameworkVersion,
    /// The manifest of the copy. The copy is never longer than the stored file.
    manifest: Manifest,
    start: Vec<u8>,
}

impl Snapshots {
    /// Like [`Snapshots::read_chunk`], for the backup of a program with the version `reader`. Also
    /// returns the manifest of that copy, to which `offset` refers.
    pub(crate) fn read_for_backup(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        bytes: u64,
        reader: FrameworkVersion,
    ) -> Result<Option<(Manifest, Vec<u8>)>, SnapshotError> {
        if reader == FrameworkVersion::LATEST || !self.stored.contains(snapshot) {
            let bytes = bytes.min(snapshot.bytes.saturating_sub(offset));
            let chunk = self.read_chunk(snapshot, offset, bytes)?;
            return Ok(chunk.map(|chunk| (snapshot.clone(), chunk)));
        }
        let copy = match self.backup_copy.take() {
            Some(copy) if copy.stored == *snapshot && copy.reader == reader => copy,
            _ => self.convert(snapshot, reader)?,
        };
        // The read begins before the removed bytes, so that the check of the stored file sees them.
        let removed = snapshot.bytes.saturating_sub(copy.manifest.bytes);
        let added = copy.manifest.bytes.saturating_sub(snapshot.bytes);
        let first = offset.saturating_sub(added);
        // These bytes of the chunk come before the first stored one.
        let leading = added.saturating_sub(offset).min(bytes);
        let length =
            (bytes - leading).saturating_add(removed).min(snapshot.bytes.saturating_sub(first));
        let Some(mut chunk) = self.read_chunk(snapshot, first, length)? else { return Ok(None) };
        chunk.splice(..chunk.len().min(removed as usize), vec![0; leading as usize]);
        let overlap = copy.start.get(offset as usize..).unwrap_or_default();
        for (byte, converted) in chunk.iter_mut().zip(overlap) {
            *byte = *converted;
        }
        let manifest = copy.manifest.clone();
        if offset + (chunk.len() as u64) < manifest.bytes {
            self.backup_copy = Some(copy);
        }
        Ok(Some((manifest, chunk)))
    }

    /// A file that cannot be converted is damaged. It stays unchanged, so the reader notices that.
    fn convert(
        &mut self,
        stored: &Manifest,
        reader: FrameworkVersion,
    ) -> Result<BackupCopy, DiskError> {
        let name = name_of(stored.end);
        let mut length = FIRST_READ;
        let mut head_end = stored.bytes;
        loop {
            let start = self.disk.read_at(&name, 0, length.min(head_end) as usize)?;
            let Some(state) = start.strip_prefix(&header_from(stored)) else { break };
            if let Some(copy) = BackupCopy::new(self.cluster, stored, state, reader) {
                return Ok(copy);
            }
            // An export may exceed the memory.
            if let Some(head_bytes) = head_bytes(state) {
                head_end = head_end.min(head_bytes.saturating_add(HEAD_OFFSET as u64));
            }
            if length >= head_end {
                break;
            }
            length *= 2;
        }
        Ok(BackupCopy::unchanged(stored, reader))
    }
}

impl BackupCopy {
    fn unchanged(stored: &Manifest, reader: FrameworkVersion) -> Self {
        BackupCopy { stored: stored.clone(), reader, manifest: stored.clone(), start: Vec::new() }
    }

    /// `state` is the beginning of the file after its header. `None` if it is too short or invalid.
    ///
    /// Invariant: the checksum changes only by the difference between the two starts, so the copy
    /// of a damaged file fails its check too.
    fn new(
        cluster: ClusterId,
        stored: &Manifest,
        state: &[u8],
        reader: FrameworkVersion,
    ) -> Option<Self> {
        let head_bytes = head_bytes(state);
        let head_offset = if head_bytes.is_some() { HEAD_OFFSET - HEADER } else { 0 };
        let ConvertedStart { bytes, replaced } = convert_start(&state[head_offset..], reader)?;
        let growth = bytes.len() as i64 - replaced as i64;
        let old_start = &state[..head_offset + replaced];
        let mut new_start = Vec::new();
        if let Some(head_bytes) = head_bytes {
            new_start.extend(EXPORT_PREFIX);
            new_start.extend(head_bytes.checked_add_signed(growth)?.to_le_bytes());
        }
        new_start.extend(bytes);

        let mut manifest =
            Manifest { bytes: stored.bytes.checked_add_signed(growth)?, ..stored.clone() };
        let old_crc = crc(cluster, &header_from(stored), old_start);
        let new_crc = crc(cluster, &header_from(&manifest), &new_start);
        let rest = stored.bytes as usize - HEADER - old_start.len();
        manifest.crc32c ^= crc32c::crc32c_combine(old_crc ^ new_crc, 0, rest);
        let start = [&header_from(&manifest)[..], &new_start].concat();
        Some(BackupCopy { stored: stored.clone(), reader, manifest, start })
    }
}

#[cfg(test)]
mod tests;
