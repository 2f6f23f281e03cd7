//! Frames: the encoding of one group on disk.

use paxos_core::internal::Record;
use serde::{Serialize, Serializer};
use thiserror::Error;

use super::checksum::Checksum;

/// Bytes before the body of a frame.
pub(super) const HEADER: usize = 32;

/// The maximum size of a group in bytes. The body of its frame, including a head, still fits into
/// the length field. The limit keeps an invalid group from filling the disk.
pub(super) const BODY_MAX: usize = 1 << 30;

const CHECKSUM: std::ops::Range<usize> = 28..32;

/// The fields of a frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The number of the group: one more than in the frame before.
    pub(super) group: u64,
    /// The highest group that was known to be synced when this frame was written.
    pub(super) mark: u64,
    /// The first segment of the log when this frame was written.
    pub(super) first: u32,
}

/// Why bytes that should be a frame are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame extends past the end of the file.
    #[error("a record that runs past the end of the file")]
    Truncated,
    /// The header is invalid.
    #[error("a record with an invalid header")]
    Header,
    /// The checksum does not match the bytes or their position in the log.
    #[error("a record with a wrong checksum")]
    Checksum,
    /// The format version is unknown.
    #[error("a record of format version {0}")]
    Version(u8),
    /// The group number does not follow the previous one.
    #[error("record {found} instead of record {expected}")]
    Order {
        /// The number in the frame.
        found: u64,
        /// The expected number.
        expected: u64,
    },
    /// A synced frame is missing.
    #[error("a missing record that was synced")]
    Missing,
    /// The checksum matches, but the body cannot be decoded.
    #[error("an intact record that cannot be decoded")]
    Undecodable,
}

/// Clears `buffer` and reserves space for a header. The caller appends the body.
pub(super) fn begin(buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.resize(HEADER, 0);
}

/// Encodes a frame without its header fields. The body contains the optional head and the records
/// of a group.
pub(super) fn encode(buffer: &mut Vec<u8>, head: Option<&Record>, records: &[Record]) {
    begin(buffer);
    let body = Body { head, records };
    *buffer = postcard::to_extend(&body, std::mem::take(buffer))
        .expect("records are plain data and always encode");
}

/// Writes the header of a frame. The body must be complete.
pub(super) fn finish(
    frame: &mut [u8],
    checksum: &Checksum,
    segment: u32,
    offset: u64,
    header: Header,
) {
    let length = (frame.len() - HEADER) as u32;
    frame[0..4].copy_from_slice(&length.to_le_bytes());
    frame[4..8].copy_from_slice(&checksum.signature((segment, offset)));
    frame[8..16].copy_from_slice(&header.group.to_le_bytes());
    frame[16..24].copy_from_slice(&header.mark.to_le_bytes());
    frame[24..28].copy_from_slice(&header.first.to_le_bytes());
    let sum = checksum.of((segment, offset), &frame[..CHECKSUM.start], &frame[HEADER..]);
    frame[CHECKSUM].copy_from_slice(&sum.to_le_bytes());
}

/// Parses the frame at `offset` of a segment into its header and its body.
pub(super) fn parse<'a>(
    checksum: &Checksum,
    segment: u32,
    bytes: &'a [u8],
    offset: usize,
) -> Result<(Header, &'a [u8]), FrameError> {
    parse_start(checksum, segment, &bytes[offset..], offset)
}

/// The size of the frame that begins these bytes, according to its unchecked header.
pub(super) fn size(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk().map(|head| HEADER + (u32_at(head, 0) as usize).min(2 * BODY_MAX))
}

/// Like [`parse`], for the bytes of a segment from `offset` on.
pub(super) fn parse_start<'a>(
    checksum: &Checksum,
    segment: u32,
    rest: &'a [u8],
    offset: usize,
) -> Result<(Header, &'a [u8]), FrameError> {
    let (head, _) = rest.split_first_chunk::<HEADER>().ok_or(FrameError::Truncated)?;
    let length = u32_at(head, 0) as usize;
    if length == 0 || length > 2 * BODY_MAX || head[4] == 0 {
        return Err(FrameError::Header);
    }
    let position = (segment, offset as u64);
    let signature = checksum.signature(position);
    if head[5..8] != signature[1..] {
        return Err(FrameError::Header);
    }
    let frame = rest.get(..HEADER + length).ok_or(FrameError::Truncated)?;
    if checksum.of(position, &head[..CHECKSUM.start], &frame[HEADER..])
        != u32_at(head, CHECKSUM.start)
    {
        return Err(FrameError::Checksum);
    }
    if head[4] != signature[0] {
        return Err(FrameError::Version(head[4]));
    }
    let header = Header { group: u64_at(head, 8), mark: u64_at(head, 16), first: u32_at(head, 24) };
    Ok((header, &frame[HEADER..]))
}

/// Decodes the records of a body.
pub(super) fn decode(body: &[u8]) -> Result<Vec<Record>, FrameError> {
    match postcard::take_from_bytes(body) {
        Ok((records, [])) => Ok(records),
        _ => Err(FrameError::Undecodable),
    }
}

/// Has the same encoding as a vector of the head and the records, without copying them into one.
struct Body<'a> {
    head: Option<&'a Record>,
    records: &'a [Record],
}

impl Serialize for Body<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.head.into_iter().chain(self.records))
    }
}

fn u32_at(header: &[u8; HEADER], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|byte| header[at + byte]))
}

fn u64_at(header: &[u8; HEADER], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|byte| header[at + byte]))
}

#[cfg(test)]
mod tests {
    use paxos_core::NodeId;
    use paxos_core::internal::ClusterId;

    use super::*;

    const OWNER: (ClusterId, NodeId) = (ClusterId(7), NodeId(1));

    #[test]
    fn a15_zeros_never_parse() {
        let checksum = &Checksum::new(OWNER.0, OWNER.1, None);
        for offset in 0..64 {
            assert_eq!(parse(checksum, 1, &[0; 128], offset), Err(FrameError::Header));
        }
    }

    #[test]
    fn a_frame_parses_only_at_its_own_position_and_for_its_own_node() {
        let header = Header { group: 2, mark: 1, first: 1 };
        let mut frame = Vec::new();
        encode(&mut frame, None, &[]);
        finish(&mut frame, &Checksum::new(OWNER.0, OWNER.1, None), 1, 40, header);
        let mut bytes = vec![0; 40];
        bytes.extend(&frame);
        let read = |cluster, node, segment| {
            parse(&Checksum::new(cluster, node, None), segment, &bytes, 40)
                .map(|(header, _)| header)
        };
        assert_eq!(read(OWNER.0, OWNER.1, 1), Ok(header));
        assert_eq!(read(ClusterId(8), OWNER.1, 1), Err(FrameError::Checksum));
        assert_eq!(read(OWNER.0, NodeId(2), 1), Err(FrameError::Checksum));
        assert_eq!(read(OWNER.0, OWNER.1, 2), Err(FrameError::Checksum));
        let moved = parse(&Checksum::new(OWNER.0, OWNER.1, None), 1, &frame, 0);
        assert_eq!(moved, Err(FrameError::Checksum));
    }
}
