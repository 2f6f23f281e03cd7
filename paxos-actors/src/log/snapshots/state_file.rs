//! Writes and reads the snapshot of a state in memory, one chunk at a time. The lock is held for
//! one chunk, so peers can read stored snapshots meanwhile.

use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};

use parking_lot::Mutex;
use paxos_core::Slot;
use paxos_core::internal::{Manifest, SnapshotSource};

use super::{SnapshotError, Snapshots, UNFINISHED};
use crate::log::disk::DiskError;
use crate::log::partial;
use crate::log::read_times::{ReadTimes, timed};
use crate::log::snapshot_file::{
    CHUNK, HEADER, check_sums, crc, crc_of, header_of, manifest_of, name_of,
};

/// The bytes of a snapshot after its header.
///
/// Invariant: a decoder gets only checked bytes. The whole file is checked first, and each chunk
/// again when it is read, because a failing disk can return other bytes the second time.
pub(crate) struct StateFile<'a> {
    snapshots: &'a Mutex<Snapshots>,
    name: String,
    manifest: Manifest,
    /// The running checksum before each chunk, and after the last one.
    sums: Vec<u32>,
    /// The chunk that was read last, and its index.
    chunk: Vec<u8>,
    chunk_index: Option<usize>,
    position: u64,
    /// The decoder sees only a copy of it.
    error: Option<SnapshotError>,
}

/// Fills the unfinished snapshot, which has its final size.
struct FileFiller<'a> {
    snapshots: &'a Mutex<Snapshots>,
    size: u64,
    written: u64,
    crc: u32,
    /// The encoder sees only a copy of it.
    error: Option<DiskError>,
}

impl Snapshots {
    /// Writes the unfinished snapshot with a state of `size` bytes. An error of `write` itself
    /// becomes [`SnapshotError::Export`]. The caller then stores or removes the file.
    pub(crate) fn write_unfinished(
        snapshots: &Mutex<Self>,
        end: Slot,
        size: u64,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<Manifest, SnapshotError> {
        let bytes = HEADER as u64 + size;
        snapshots.lock().disk.create(UNFINISHED, bytes)?;
        let filler = FileFiller { snapshots, size, written: 0, crc: 0, error: None };
        let mut to = BufWriter::with_capacity(size.min(CHUNK as u64) as usize, filler);
        let encoded = write(&mut to).and_then(|()| to.flush());
        let FileFiller { written, crc, error, .. } = to.into_parts().0;
        if let Some(error) = error {
            return Err(error.into());
        }
        encoded.map_err(SnapshotError::Export)?;
        if written < size {
            return Err(SnapshotError::Export(io::Error::other("the encoding has ended early")));
        }
        let mut snapshots = snapshots.lock();
        let header = header_of(snapshots.cluster, end, size, crc);
        snapshots.disk.write_at(UNFINISHED, 0, &header)?;
        Ok(Manifest { end, bytes, crc32c: crc_of(&header) })
    }

    /// Stores the unfinished snapshot, like [`Snapshots::save`].
    pub(crate) fn store_unfinished(&mut self, manifest: Manifest) -> Result<(), SnapshotError> {
        self.publish(UNFINISHED, manifest)
    }
}

impl<'a> StateFile<'a> {
    /// The newest stored snapshot. If it is damaged, the next one replaces it.
    pub(crate) fn newest(snapshots: &'a Mutex<Snapshots>) -> Result<Option<Self>, SnapshotError> {
        let newest = snapshots.lock().stored.last().cloned();
        newest.map(|newest| Self::open(snapshots, name_of(newest.end), newest)).transpose()
    }

    /// The completely received snapshot of a peer.
    pub(crate) fn received(
        snapshots: &'a Mutex<Snapshots>,
        manifest: &Manifest,
    ) -> Result<Self, SnapshotError> {
        Self::open(snapshots, partial::SNAPSHOT.to_owned(), manifest.clone())
    }

    /// The result of [`Snapshots::write_unfinished`].
    pub(crate) fn unfinished(
        snapshots: &'a Mutex<Snapshots>,
        manifest: &Manifest,
    ) -> Result<Self, SnapshotError> {
        Self::open(snapshots, UNFINISHED.to_owned(), manifest.clone())
    }

    /// The size in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.manifest.bytes - HEADER as u64
    }

    /// Decodes the file as a stream. If that has no result, loads the file for `whole`.
    pub(crate) fn decode<T, E>(
        mut self,
        streamed: impl FnOnce(&mut dyn SnapshotSource) -> Option<T>,
        whole: impl FnOnce(&[u8]) -> Result<T, E>,
    ) -> Result<Result<T, E>, SnapshotError> {
        let decoded = streamed(&mut self);
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        if let Some(decoded) = decoded {
            return Ok(Ok(decoded));
        }
        let mut bytes = Vec::with_capacity(self.size() as usize);
        for index in 0..self.sums.len() - 1 {
            self.load(index)?;
            bytes.extend_from_slice(&self.chunk);
        }
        Ok(whole(&bytes))
    }

    fn open(
        snapshots: &'a Mutex<Snapshots>,
        name: String,
        manifest: Manifest,
    ) -> Result<Self, SnapshotError> {
        let mut file = StateFile {
            snapshots,
            name,
            manifest,
            sums: Vec::new(),
            chunk: Vec::new(),
            chunk_index: None,
            position: 0,
            error: None,
        };
        file.check()?;
        Ok(file)
    }

    fn check(&mut self) -> Result<(), SnapshotError> {
        let header = self.snapshots.lock().disk.read_at(&self.name, 0, HEADER)?;
        if manifest_of(&header).as_ref() != Some(&self.manifest) {
            return Err(self.on_damage("its header is not that of this snapshot"));
        }
        let mut times = ReadTimes { bytes: HEADER as u64, ..ReadTimes::default() };
        let mut sum = crc(self.snapshots.lock().cluster, &header, &[]);
        self.sums.push(sum);
        for index in 0.. {
            self.chunk = timed(&mut times.read, || self.read_chunk(index))?;
            self.chunk_index = Some(index);
            sum = timed(&mut times.checked, || crc32c::crc32c_append(sum, &self.chunk));
            self.sums.push(sum);
            times.bytes += self.chunk.len() as u64;
            if self.chunk.len() < CHUNK || times.bytes > self.manifest.bytes {
                break;
            }
        }
        self.snapshots.lock().read_times = times;
        check_sums(&self.manifest, times.bytes, sum).map_err(|reason| self.on_damage(reason))
    }

    fn load(&mut self, index: usize) -> Result<(), SnapshotError> {
        if self.chunk_index == Some(index) {
            return Ok(());
        }
        let chunk = self.read_chunk(index)?;
        if crc32c::crc32c_append(self.sums[index], &chunk) != self.sums[index + 1] {
            return Err(self.on_damage("it has changed between two reads"));
        }
        self.chunk = chunk;
        self.chunk_index = Some(index);
        Ok(())
    }

    fn read_chunk(&self, index: usize) -> Result<Vec<u8>, DiskError> {
        let offset = HEADER as u64 + index as u64 * CHUNK as u64;
        self.snapshots.lock().disk.read_at(&self.name, offset, CHUNK)
    }

    fn on_damage(&self, reason: &'static str) -> SnapshotError {
        let mut snapshots = self.snapshots.lock();
        if self.name == name_of(self.manifest.end) {
            snapshots.damaged = Some(self.manifest.end);
        }
        SnapshotError::Damaged { path: snapshots.disk.path().join(&self.name), reason }
    }
}

impl Read for StateFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.size() {
            return Ok(0);
        }
        if let Err(error) = self.load((self.position / CHUNK as u64) as usize) {
            return Err(io::Error::other(self.error.insert(error).to_string()));
        }
        let offset = (self.position % CHUNK as u64) as usize;
        let read = self.chunk.get(offset..).unwrap_or_default().read(buffer)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for StateFile<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(step) => self.size().checked_add_signed(step),
            SeekFrom::Current(step) => self.position.checked_add_signed(step),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

impl Write for FileFiller<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() as u64 > self.size - self.written {
            return Err(io::Error::other("the encoding has exceeded its length"));
        }
        let bytes = &bytes[..bytes.len().min(CHUNK)];
        if self.error.is_none() {
            let disk = &mut self.snapshots.lock().disk;
            let written = disk.write_at(UNFINISHED, HEADER as u64 + self.written, bytes);
            // Sync in steps. One large sync at the end would delay the syncs of the log.
            self.error = written.and_then(|()| disk.sync(UNFINISHED)).err();
        }
        if let Some(error) = &self.error {
            return Err(io::Error::other(error.to_string()));
        }
        self.written += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::ClusterId;

    use super::*;
    use crate::log::memory::MemoryDisk;

    fn snapshots() -> Mutex<Snapshots> {
        Snapshots::open(Box::new(MemoryDisk::new().shared()), ClusterId(7), 1).unwrap().into()
    }

    fn streamed(from: &mut dyn SnapshotSource) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes).ok().map(|_| bytes)
    }

    fn whole(bytes: &[u8]) -> Result<Vec<u8>, ()> {
        Ok(bytes.to_vec())
    }

    #[test]
    fn a_streamed_file_equals_a_saved_one() {
        for size in [1, CHUNK - 1, CHUNK, 2 * CHUNK + 1] {
            let state: Vec<_> = (0..size).map(|index| (index % 251) as u8).collect();
            let snapshots = snapshots();
            snapshots.lock().save(Slot(9), &state).unwrap();
            let manifest =
                Snapshots::write_unfinished(&snapshots, Slot(9), size as u64, &mut |to| {
                    state.chunks(70_000).try_for_each(|part| to.write_all(part))
                });
            let manifest = manifest.unwrap();
            assert_eq!(snapshots.lock().stored()[0], manifest);
            let file = || StateFile::unfinished(&snapshots, &manifest).unwrap();
            assert!(file().decode(streamed, |_| Err(())).unwrap().unwrap() == state);
            assert!(file().decode(|_| None, whole).unwrap().unwrap() == state);
        }
    }

    #[test]
    fn an_encoding_of_another_length_is_refused() {
        for size in [4, 6] {
            let written = Snapshots::write_unfinished(&snapshots(), Slot(9), size, &mut |to| {
                to.write_all(b"state")
            });
            assert!(matches!(written, Err(SnapshotError::Export(_))));
        }
    }

    #[test]
    fn damage_is_noticed_before_and_after_the_check() {
        let snapshots = snapshots();
        snapshots.lock().save(Slot(9), &vec![1; 2 * CHUNK]).unwrap();
        let checked = StateFile::newest(&snapshots).unwrap().unwrap();
        snapshots.lock().disk.write_at(&name_of(Slot(9)), 100, &[2]).unwrap();
        assert!(matches!(checked.decode(streamed, whole), Err(SnapshotError::Damaged { .. })));
        assert!(matches!(StateFile::newest(&snapshots), Err(SnapshotError::Damaged { .. })));
    }
}
