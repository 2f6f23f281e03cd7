//! What a reader has found in a segment.

use std::path::PathBuf;

use paxos_core::Slot;
use paxos_core::internal::Record;

/// The content of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentReport {
    /// The number of the segment.
    pub number: u32,
    /// The path of the file.
    pub path: PathBuf,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// The number of frames.
    pub frames: u64,
    /// The number of records in these frames.
    pub records: u64,
    /// The lowest and the highest slot with a record in this segment.
    pub slots: Option<(Slot, Slot)>,
    /// Whether the segment has a seal, which means that another segment follows.
    pub sealed: bool,
    /// The offset at which the last frame ends.
    pub end: u64,
    /// Whether a torn tail follows the last frame. The next start removes it.
    pub torn: bool,
    /// The records, in order.
    pub found: Vec<LocatedRecord>,
}

/// A record and its position in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatedRecord {
    /// The offset of its frame in the segment.
    pub offset: u64,
    /// The number of the group that contains it.
    pub group: u64,
    /// The record.
    pub record: Record,
}
