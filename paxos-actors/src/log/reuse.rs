//! Reuses the file of a trimmed segment without filling it with zeros first.
//!
//! Under large writes, zeros double the work of the disk, even if the file system only marks them.
//! To a start, the old content after the last frame is a torn tail.

use std::io;

use super::frame::{self, Checksum, FrameError, HEADER};
use super::segment::FRAMES_FROM;

/// A file is searched in chunks of this many bytes, which fit into the cache of a core.
const CHUNK: usize = 128 << 10;

/// This many offsets are tested at once for a possible header.
const BLOCK: usize = 512;

/// The possible frames of a file may have this many times its size. A start checks them too.
const CHECKED_FACTOR: usize = 4;

/// Each possible header counts as at least this many bytes.
const CHECKED_MIN: usize = 1 << 10;

/// Decides whether a file may keep its old content when it becomes a certain segment.
///
/// Invariant: it may only if no offset has a valid frame of that segment, or a header with a group
/// that a start would accept. A terminator or a sector of zeros could complete such a frame.
#[derive(Clone, Copy, Debug)]
pub struct SegmentReuse {
    pub(super) checksum: Checksum,
    pub(super) segment: u32,
    /// A start accepts no group outside these bounds in that segment.
    pub(super) group_min: u64,
    pub(super) group_max: u64,
}

impl SegmentReuse {
    /// The bytes to write at the start of the file; `None` if it must be filled with zeros.
    /// `read` fills a buffer from an offset of the file, which has `size` bytes.
    pub(super) fn check(
        self,
        size: usize,
        read: impl Fn(&mut [u8], usize) -> io::Result<()>,
    ) -> Option<Vec<u8>> {
        let (mut chunk, mut candidate) = (vec![0; CHUNK + HEADER], Vec::new());
        let mut budget = size.saturating_mul(CHECKED_FACTOR);
        for start in (FRAMES_FROM..size).step_by(CHUNK) {
            let chunk = &mut chunk[..(CHUNK + HEADER).min(size - start)];
            read(chunk, start).ok()?;
            for at in possible_headers(chunk) {
                let groups = self.group_min..=self.group_max;
                if frame::group(&chunk[at..]).is_some_and(|group| groups.contains(&group)) {
                    return None;
                }
                let (offset, length) = (start + at, frame::size(&chunk[at..])?);
                budget = budget.checked_sub(CHECKED_MIN)?;
                if length == HEADER || length > size - offset {
                    continue;
                }
                budget = budget.checked_sub(length)?;
                candidate.resize(candidate.len().max(length), 0);
                let bytes = &mut candidate[..length];
                read(bytes, offset).ok()?;
                let parsed = frame::parse_start(self.checksum, self.segment, bytes, offset);
                if parsed != Err(FrameError::Checksum) {
                    return None;
                }
            }
        }
        let end = frame::terminator(self.checksum, self.segment, FRAMES_FROM as u64);
        Some([&[0; FRAMES_FROM][..], &end].concat())
    }
}

/// The offsets with a version and three zeros at their places, and more than a header after them.
fn possible_headers(bytes: &[u8]) -> impl Iterator<Item = usize> {
    // Without branches, this compiles to vector instructions.
    let has_any = move |from: usize, to: usize| {
        let [version, a, b, c] = [4, 5, 6, 7].map(|place| &bytes[from + place..to + place]);
        (0..to - from)
            .fold(false, |found, at| found | ((version[at] != 0) & ((a[at] | b[at] | c[at]) == 0)))
    };
    let end = bytes.len().saturating_sub(HEADER);
    (0..end)
        .step_by(BLOCK)
        .map(move |from| from..end.min(from + BLOCK))
        .filter(move |block| has_any(block.start, block.end))
        .flatten()
        .filter(move |at| bytes[at + 4] != 0 && bytes[at + 5..at + 8] == [0; 3])
}

#[cfg(test)]
mod tests {
    use paxos_core::{ClusterId, NodeId};

    use super::*;
    use crate::log::frame::Header;

    fn checksum() -> Checksum {
        Checksum::new(ClusterId(7), NodeId(1))
    }

    fn may_become(segment: u32, file: &[u8]) -> bool {
        let read = |bytes: &mut [u8], at: usize| {
            bytes.copy_from_slice(&file[at..][..bytes.len()]);
            Ok(())
        };
        let reuse = SegmentReuse { checksum: checksum(), segment, group_min: 10, group_max: 99 };
        reuse.check(file.len(), read).is_some()
    }

    #[test]
    fn a_frame_of_the_new_segment_is_found_at_every_boundary() {
        let (size, second_chunk) = (CHUNK + 4096, FRAMES_FROM + CHUNK);
        let around_chunks = second_chunk - HEADER - 2..second_chunk + 2;
        for offset in around_chunks.chain([FRAMES_FROM, FRAMES_FROM + BLOCK, size - HEADER - 1]) {
            let (mut file, mut frame) = (vec![0x5a; size], Vec::new());
            frame::encode(&mut frame, None, &[]);
            let header = Header { group: 9, mark: 8, first: 1 };
            frame::finish(&mut frame, checksum(), 5, offset as u64, header);
            file[offset..][..frame.len()].copy_from_slice(&frame);
            assert_eq!([5, 6].map(|number| may_become(number, &file)), [false, true], "{offset}");
        }
    }

    #[test]
    fn a_file_with_many_possible_frames_gets_zeros() {
        assert!(!may_become(5, &[0, 16, 0, 0, 1, 0, 0, 0].repeat(8192)));
    }
}
