//! Checks a snapshot while its chunks are sent, without a read of its own.

use paxos_core::internal::{ClusterId, Manifest};

use super::snapshot_file::{HEADER, crc, manifest_of};

/// The checksum of the chunks that were read in order, since the last read of a first chunk.
#[derive(Debug, Default)]
pub(super) struct ReadCheck {
    snapshot: Option<Manifest>,
    offset: u64,
    crc: u32,
    has_valid_header: bool,
}

impl ReadCheck {
    pub(super) fn add(&mut self, cluster: ClusterId, of: &Manifest, offset: u64, chunk: &[u8]) {
        if let Some((header, state)) = chunk.split_at_checked(HEADER)
            && offset == 0
        {
            *self = ReadCheck {
                snapshot: Some(of.clone()),
                offset: chunk.len() as u64,
                crc: crc(cluster, header, state),
                has_valid_header: manifest_of(header).as_ref() == Some(of),
            };
        } else if self.snapshot.as_ref() == Some(of)
            && let Some(known) = self.offset.checked_sub(offset)
            && let Some(new) = chunk.get(known as usize..)
        {
            self.offset += new.len() as u64;
            self.crc = crc32c::crc32c_append(self.crc, new);
        }
    }

    /// The snapshot, once, if all of it was read and it is damaged.
    pub(super) fn take_damaged(&mut self) -> Option<Manifest> {
        let read = self.snapshot.take_if(|snapshot| self.offset >= snapshot.bytes)?;
        (!self.has_valid_header || self.crc != read.crc32c).then_some(read)
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::Slot;

    use super::*;
    use crate::log::snapshot_file::header;

    #[test]
    fn only_a_changed_file_is_damaged_despite_repeated_and_early_chunks() {
        let cluster = ClusterId(7);
        let state = [5; 68];
        let intact = [&header(cluster, Slot(9), &state)[..], &state].concat();
        let manifest = manifest_of(&intact[..HEADER]).unwrap();
        for changed in (0..100).map(Some).chain([None]) {
            let mut file = intact.clone();
            let mut check = ReadCheck::default();
            changed.into_iter().for_each(|at: usize| file[at] ^= 1);
            for chunk in [0..40, 80..100, 40..60, 40..50, 50..80, 80..100] {
                assert_eq!(check.take_damaged(), None);
                check.add(cluster, &manifest, chunk.start as u64, &file[chunk]);
            }
            assert_eq!(check.take_damaged().is_some(), changed.is_some(), "{changed:?}");
        }
    }
}
