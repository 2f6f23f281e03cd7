//! Reads and checks a snapshot file. The export of a database passes through a fixed buffer.

use std::io::{self, Read};

use paxos_core::Slot;
use paxos_core::internal::ClusterId;

use super::snapshot_file::{
    CHUNK, EXPORT_PREFIX, HEAD_OFFSET, HEADER, check_sums, crc, manifest_of, state_of,
};

/// The most bytes that are reserved before they are read.
const RESERVE_MAX: u64 = 1 << 30;

/// What a snapshot file contains.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotContent {
    /// The first slot that it does not cover.
    pub end: Slot,
    /// The whole state, as [`Snapshots::state_of`](super::Snapshots::state_of) returns it. With an
    /// export, only the state of the framework.
    pub state: Vec<u8>,
    /// Where the export of a database begins in the file. It reaches to the end.
    pub export_offset: Option<u64>,
}

impl SnapshotContent {
    /// Reads a whole snapshot file. The inner error says what is wrong with it.
    ///
    /// # Errors
    /// Those of the reader.
    pub fn read(cluster: ClusterId, from: &mut dyn Read) -> io::Result<Result<Self, &'static str>> {
        let mut bytes = Vec::new();
        from.take(HEAD_OFFSET as u64).read_to_end(&mut bytes)?;
        let manifest = bytes.get(..HEADER).and_then(manifest_of);
        let head_bytes = bytes.get(HEADER..).and_then(head_bytes);
        let (Some(manifest), Some(head_bytes)) = (manifest.clone(), head_bytes) else {
            // The length may be damaged. Without this memory, the buffer grows while it is filled.
            bytes
                .try_reserve_exact(
                    manifest.map_or(0, |manifest| manifest.bytes.min(RESERVE_MAX) as usize),
                )
                .ok();
            from.read_to_end(&mut bytes)?;
            let content = |(end, state)| SnapshotContent { end, state, export_offset: None };
            return Ok(state_of(cluster, bytes).map(content));
        };
        let mut head = Vec::new();
        from.take(head_bytes).read_to_end(&mut head)?;
        let offset = (HEAD_OFFSET + head.len()) as u64;
        let mut length = offset;
        let mut sum = crc(cluster, &bytes, &bytes[HEADER..]);
        sum = crc32c::crc32c_append(sum, &head);
        loop {
            bytes.clear();
            if from.take(CHUNK as u64).read_to_end(&mut bytes)? == 0 {
                let content =
                    SnapshotContent { end: manifest.end, state: head, export_offset: Some(offset) };
                return Ok(check_sums(&manifest, length, sum).map(|()| content));
            }
            length += bytes.len() as u64;
            sum = crc32c::crc32c_append(sum, &bytes);
        }
    }

    /// Whether a snapshot file begins like one with an export.
    pub(crate) fn has_export(mut file: impl Read) -> bool {
        let mut start = [0; HEAD_OFFSET];
        file.read_exact(&mut start).is_ok() && head_bytes(&start[HEADER..]).is_some()
    }
}

/// Splits a whole state into its head and its export, if it has one.
pub(crate) fn split_export(state: &[u8]) -> Option<(&[u8], &[u8])> {
    let head_bytes = usize::try_from(head_bytes(state)?).ok()?;
    state[HEAD_OFFSET - HEADER..].split_at_checked(head_bytes)
}

/// The length of the head, if this state begins like one with an export.
pub(super) fn head_bytes(state: &[u8]) -> Option<u64> {
    state.strip_prefix(&EXPORT_PREFIX)?.first_chunk().copied().map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::log::Snapshots;
    use crate::log::memory::MemoryDisk;

    const CLUSTER: ClusterId = ClusterId(7);

    fn file(head: &[u8], export: &[u8]) -> Vec<u8> {
        let disk = MemoryDisk::new().shared();
        let snapshots = Snapshots::open(Box::new(disk.clone()), CLUSTER, 1).unwrap();
        Snapshots::save_export(&snapshots.into(), Slot(9), head, |to| to.write_all(export))
            .unwrap();
        let disk = disk.lock();
        disk.contents(&disk.names()[0]).unwrap().to_vec()
    }

    fn read(bytes: &[u8]) -> Result<SnapshotContent, &'static str> {
        SnapshotContent::read(CLUSTER, &mut &*bytes).unwrap()
    }

    #[test]
    fn an_export_of_several_chunks_is_a_valid_snapshot() {
        let export: Vec<_> = (0..5 * CHUNK / 2).map(|index| (index % 251) as u8).collect();
        let bytes = file(b"head", &export);
        let SnapshotContent { end, state, export_offset } = read(&bytes).unwrap();
        assert_eq!((end, &*state), (Slot(9), &b"head"[..]));
        assert!(bytes[export_offset.unwrap() as usize..] == export);
        let (_, whole) = Snapshots::state_of(CLUSTER, bytes).unwrap();
        assert!(split_export(&whole) == Some((b"head", &export)));
    }

    proptest! {
        #[test]
        fn every_change_of_a_file_is_noticed(
            head: Vec<u8>,
            export: Vec<u8>,
            at: usize,
            bit in 0..8u8,
        ) {
            let mut bytes = file(&head, &export);
            let at = at % bytes.len();
            prop_assert!(read(&bytes[..at]).is_err());
            prop_assert!(read(&[&bytes[..], &[0]].concat()).is_err());
            bytes[at] ^= 1u8 << bit;
            prop_assert!(read(&bytes).is_err());
        }
    }
}
