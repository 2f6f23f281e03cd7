//! Writes and reads snapshots as streams.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

use parking_lot::Mutex;
use paxos_core::Slot;
use paxos_core::internal::{ClusterId, Manifest};

use super::{SnapshotError, Snapshots, UNFINISHED};
use crate::log::disk::{Disk, DiskError, DiskOperation};
use crate::log::partial;
use crate::log::snapshot_content::SnapshotContent;
use crate::log::snapshot_file::{CHUNK, EXPORT_PREFIX, HEADER, crc_of, header_of, name_of};

/// Appends to the unfinished snapshot.
struct StateWriter<'a> {
    snapshots: &'a Mutex<Snapshots>,
    length: u64,
    crc: u32,
    /// The service sees only a copy of it, and may wrap or drop that.
    error: Option<DiskError>,
}

struct FileReader<'a> {
    disk: &'a mut dyn Disk,
    name: String,
    offset: u64,
}

impl Snapshots {
    /// Like [`Snapshots::save`], for the head of a replica and the export of its database.
    /// It holds the lock only while it writes a part, so that stored snapshots can be read.
    pub(crate) fn save_export(
        snapshots: &Mutex<Self>,
        end: Slot,
        head: &[u8],
        export: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), SnapshotError> {
        let created = snapshots.lock().disk.create(UNFINISHED, HEADER as u64);
        if let Err(error) = created {
            return snapshots.lock().finish(Err(error));
        }
        let writer = StateWriter { snapshots, length: 0, crc: 0, error: None };
        let mut to = BufWriter::with_capacity(CHUNK, writer);
        let exported = [&EXPORT_PREFIX, &(head.len() as u64).to_le_bytes()[..], head]
            .into_iter()
            .try_for_each(|part| to.write_all(part))
            .and_then(|()| export(&mut to))
            .and_then(|()| to.flush());
        let StateWriter { length, crc, error, .. } = to.into_parts().0;
        let mut snapshots = snapshots.lock();
        if let Some(error) = error {
            return snapshots.finish(Err(error));
        }
        if let Err(error) = exported {
            snapshots.disk.remove(UNFINISHED)?;
            return Err(SnapshotError::Export(error));
        }
        let header = header_of(snapshots.cluster, end, length, crc);
        let manifest = Manifest { end, bytes: HEADER as u64 + length, crc32c: crc_of(&header) };
        let written = snapshots.disk.write_at(UNFINISHED, 0, &header);
        snapshots.finish(written.map(|()| manifest))
    }

    /// Reads and checks the stored snapshot with this end.
    pub(crate) fn content(&mut self, end: Slot) -> Result<SnapshotContent, SnapshotError> {
        let name = name_of(end);
        let content = read_content(&mut *self.disk, &name, self.cluster)?;
        content
            .map_err(|reason| SnapshotError::Damaged { path: self.disk.path().join(name), reason })
    }

    /// The stored snapshot with this end, from an offset on.
    pub(crate) fn reader(&mut self, end: Slot, offset: u64) -> impl BufRead {
        let reader = FileReader { disk: &mut *self.disk, name: name_of(end), offset };
        BufReader::with_capacity(CHUNK, reader)
    }

    /// The completely received snapshot, from an offset on.
    pub(crate) fn read_received(&mut self, offset: u64) -> impl Read {
        FileReader { disk: &mut *self.disk, name: partial::SNAPSHOT.to_owned(), offset }
    }
}

pub(super) fn read_content(
    disk: &mut dyn Disk,
    name: &str,
    cluster: ClusterId,
) -> Result<Result<SnapshotContent, &'static str>, DiskError> {
    let path = disk.path().join(name);
    let reader = FileReader { disk, name: name.to_owned(), offset: 0 };
    SnapshotContent::read(cluster, &mut BufReader::with_capacity(CHUNK, reader)).map_err(|error| {
        error.downcast().unwrap_or_else(|other| DiskError::new(DiskOperation::Read, path, other))
    })
}

impl Write for StateWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(CHUNK)];
        if self.error.is_none() {
            let disk = &mut self.snapshots.lock().disk;
            let appended = disk.append(UNFINISHED, HEADER as u64 + self.length, bytes);
            // Sync in steps. One large sync at the end would delay the syncs of the log.
            let is_due = (self.length % CHUNK as u64) as usize + bytes.len() >= CHUNK;
            let sync = |()| if is_due { disk.sync_part(UNFINISHED) } else { Ok(()) };
            self.error = appended.and_then(sync).err();
        }
        if let Some(error) = &self.error {
            return Err(io::Error::other(error.to_string()));
        }
        self.length += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.disk.read_at(&self.name, self.offset, buffer.len().min(CHUNK));
        let bytes = bytes.map_err(io::Error::other)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}
