//! Segments: the files of the log, their names and their seals.

use std::ops::Range;

use paxos_core::Slot;

use super::checksum::Checksum;
use super::frame::{self, FrameError, Header};

/// The offset of the first frame of a segment. The sector before it is reserved for the seal.
/// Writing the seal therefore never touches a frame, and one sector cannot be torn.
pub(super) const FRAMES_FROM: usize = 512;

/// The largest configurable size of a segment, in bytes.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The file that is prepared as the next segment if there is no spare file.
pub(super) const NEXT: &str = "next.tmp";

/// What decides when a segment can be removed from the log and whether its file can be reused.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    /// The highest slot with a record in this segment.
    pub(super) highest: Slot,
    /// The size of the file.
    pub(super) bytes: u64,
}

/// The file name of a segment.
pub(super) fn name(number: u32) -> String {
    format!("log-{number:010}.seg")
}

/// The number of the segment with this file name; `None` if the file is not a segment.
pub(super) fn number(name: &str) -> Option<u32> {
    let digits = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    let valid = digits.len() == 10 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if valid { digits.parse().ok() } else { None }
}

/// The file name of a released segment that is kept for reuse. No other file ever gets this name,
/// so a crash between two renames cannot leave one file under two names that are both in use.
pub(super) fn spare(number: u32) -> String {
    format!("spare-{number:010}.tmp")
}

/// The file name of a released segment that is retained for readers. A start needs only this name.
/// To earlier releases it is a spare file.
pub(super) fn retained(number: u32, slots: Range<Slot>, bytes: u64) -> String {
    format!("spare-{number:010}-{}-{}-{bytes}.tmp", slots.start.0, slots.end.0)
}

/// The arguments of [`retained`] that give this name.
pub(super) fn parse_retained(name: &str) -> Option<(u32, Range<Slot>, u64)> {
    let parts = name.strip_prefix("spare-")?.strip_suffix(".tmp")?.split('-');
    let [number, first, end, bytes] = parts.collect::<Vec<_>>()[..] else { return None };
    let slots = Slot(first.parse().ok()?)..Slot(end.parse().ok()?);
    Some((number.parse().ok()?, slots, bytes.parse::<u32>().ok()?.into()))
}

/// Whether the file with this name holds no needed data and can become a segment.
pub(crate) fn is_spare(name: &str) -> bool {
    name == NEXT || (name.starts_with("spare-") && name.ends_with(".tmp"))
}

/// Whether the file with this name is a segment or a spare file.
pub(crate) fn is_log_file(name: &str) -> bool {
    number(name).is_some() || is_spare(name)
}

/// Encodes the seal of a segment. It records that the group `mark` is synced in a later segment.
pub(super) fn seal(checksum: &Checksum, segment: u32, mark: u64, first: u32) -> Vec<u8> {
    let mut seal = Vec::new();
    frame::begin(&mut seal);
    // A body is never empty. This one is the encoding of no records.
    seal.push(0);
    frame::finish(&mut seal, checksum, segment, 0, Header { group: mark, mark, first });
    seal
}

/// Reads the seal at the start of a segment; `None` if the segment is not sealed.
pub(super) fn read_seal(
    checksum: &Checksum,
    segment: u32,
    bytes: &[u8],
) -> Result<Option<Header>, FrameError> {
    let sector = &bytes[..bytes.len().min(FRAMES_FROM)];
    if sector.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    frame::parse(checksum, segment, sector, 0).map(|(header, _)| Some(header))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_parse_and_other_names_do_not() {
        assert_eq!(name(7), "log-0000000007.seg");
        assert_eq!(number("log-0000000007.seg"), Some(7));
        for other in ["log-7.seg", "log-+000000007.seg", "log-9999999999.seg", "next.tmp"] {
            assert_eq!(number(other), None);
        }
        assert!(is_spare(NEXT) && is_spare(&spare(7)) && !is_spare(&name(7)));
        assert_eq!(number(&spare(7)), None);
    }
}
