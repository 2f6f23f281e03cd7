//! Reads a log at the start of a node and distinguishes damage from a torn tail. Nothing here
//! writes.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use paxos_core::Slot;
use paxos_core::internal::{Record, Recovered};

use super::checksum::{Checksum, KEYED_VERSION};
use super::disk::Disk;
use super::error::OpenError;
use super::frame::{self, FrameError, HEADER, Header};
use super::own_files::IDENTITY;
use super::parallel;
use super::read_times::{ReadTimes, timed};
use super::salvage::hidden_release;
use super::segment::{self, Extent, FRAMES_FROM};
use super::segment_report::{LocatedRecord, SegmentReport};
use super::slot_index::SlotIndex;

/// The result of reading a log.
#[derive(Debug)]
pub(super) struct Found {
    /// The state recovered from all records.
    pub(super) recovered: Recovered,
    pub(super) slots: Option<SlotIndex>,
    /// The first segment of the log.
    pub(super) first: u32,
    /// The number of the last group.
    pub(super) group: u64,
    /// The last segment.
    pub(super) tail: Tail,
    /// The highest slot and the size of each segment.
    pub(super) extents: BTreeMap<u32, Extent>,
    /// Segments before the last that have no seal.
    pub(super) unsealed: Vec<u32>,
    /// Segments before the first one. They were released, and the node stopped before it removed
    /// their files.
    pub(super) released: Vec<u32>,
    /// Spare files, which can become segments.
    pub(super) spares: Vec<String>,
    /// The cost of reading the log.
    pub(super) read_times: ReadTimes,
}

/// The last segment.
#[derive(Debug)]
pub(super) struct Tail {
    /// The number of the segment.
    pub(super) segment: u32,
    /// The whole content, with zeros from `end` on.
    pub(super) bytes: Vec<u8>,
    /// The offset at which the last frame ends.
    pub(super) end: usize,
    /// The offset of the first frame that no mark covers.
    pub(super) unmarked: usize,
}

/// Reads the log. With an index to fill, it keeps the values only if all of them fit into memory.
///
/// Marks determine the end of the log. An unreadable frame is damage if any frame or seal marks it
/// as synced. Otherwise it is a torn tail, and no message that left this node depends on it or on a
/// later frame.
pub(super) fn read(
    disk: &mut dyn Disk,
    checksum: &Checksum,
    slots: Option<SlotIndex>,
) -> Result<Found, OpenError> {
    let mut reader = Reader::new(disk, checksum, false)?;
    reader.slots = slots;
    while reader.segment(disk)?.is_some() {}
    let unmarked = reader.unmarked.front().map_or(reader.end, |(_, offset)| *offset);
    reader.bytes[reader.end..].fill(0);
    let Reader { last, bytes, end, .. } = reader;
    Ok(Found {
        recovered: reader.recovered,
        slots: reader.slots,
        first: reader.first,
        group: reader.group,
        tail: Tail { segment: last, bytes, end, unmarked },
        extents: reader.extents,
        unsealed: reader.unsealed,
        released: reader.released,
        read_times: reader.read_times,
        spares: disk.list()?.into_iter().filter(|name| segment::is_spare(name)).collect(),
    })
}

/// The first segment of the log. Its number only grows, so the last segment with a frame has the
/// current one. If no frame is readable, it is the first segment that contains anything, or else 1,
/// the first segment of a new log.
fn first_segment(
    disk: &mut dyn Disk,
    checksum: &Checksum,
    present: &[u32],
    bytes: &mut Vec<u8>,
) -> Result<u32, OpenError> {
    let mut written = 1;
    for number in present.iter().rev() {
        disk.read_into(&segment::name(*number), bytes)?;
        let (frames, _) = checked_frames(checksum, *number, bytes);
        if let Some(first) = frames.iter().map(|frame| frame.header.first).max() {
            return Ok(first);
        }
        if !is_zero(bytes) {
            written = *number;
        }
    }
    Ok(written)
}

/// A frame with a valid checksum.
struct CheckedFrame<'a> {
    offset: usize,
    header: Header,
    body: &'a [u8],
}

/// The frames of a segment before the first invalid one, and the offset and the fault of that one.
fn checked_frames<'a>(
    checksum: &Checksum,
    number: u32,
    bytes: &'a [u8],
) -> (Vec<CheckedFrame<'a>>, (usize, FrameError)) {
    // These lengths are unchecked. After a wrong one, the results are ignored.
    let mut offsets = Vec::new();
    let mut end = FRAMES_FROM.min(bytes.len());
    while let Some(size) = frame::size(&bytes[end..])
        && (HEADER + 1..=bytes.len() - end).contains(&size)
    {
        offsets.push(end);
        end += size;
    }
    let check = |offset| match frame::parse(checksum, number, bytes, offset) {
        Ok((header, body)) => Ok(CheckedFrame { offset, header, body }),
        Err(trouble) => Err((offset, trouble)),
    };
    let mut frames = Vec::with_capacity(offsets.len());
    let invalid = parallel::map(end, offsets.into_iter().chain([end]), check)
        .into_iter()
        .try_for_each(|checked| checked.map(|frame| frames.push(frame)));
    (frames, invalid.expect_err("the length at the last offset is invalid"))
}

/// Decodes the records in the body of a frame.
pub(super) type DecodeRecords = fn(&[u8]) -> Result<Vec<Record>, FrameError>;

/// Reads a log segment by segment and accumulates its state.
#[derive(Debug)]
pub(super) struct Reader {
    checksum: Checksum,
    first: u32,
    last: u32,
    /// Segments before the first one.
    pub(super) released: Vec<u32>,
    /// The number of the segment to read next.
    next: u32,
    /// The content of the segment read last, and the offset at which its frames end.
    bytes: Vec<u8>,
    end: usize,
    pub(super) recovered: Recovered,
    slots: Option<SlotIndex>,
    /// The last group; 0 before the first one.
    pub(super) group: u64,
    /// The highest mark so far.
    pub(super) mark: u64,
    /// The groups of the segment above the mark, and their offsets.
    unmarked: VecDeque<(u64, usize)>,
    extents: BTreeMap<u32, Extent>,
    unsealed: Vec<u32>,
    /// Decodes the body of a frame.
    pub(super) decode: DecodeRecords,
    /// Whether reports include the records.
    keep: bool,
    /// The report of a damaged segment, up to the damage.
    pub(super) damaged: Option<SegmentReport>,
    pub(super) read_times: ReadTimes,
}

impl Reader {
    /// Lists the segments. Fails if one is missing.
    pub(super) fn new(
        disk: &mut dyn Disk,
        checksum: &Checksum,
        keep: bool,
    ) -> Result<Self, OpenError> {
        let names = disk.list()?;
        let present: Vec<u32> = names.iter().filter_map(|name| segment::number(name)).collect();
        let mut bytes = Vec::new();
        let mut read_times = ReadTimes::default();
        let first =
            timed(&mut read_times.read, || first_segment(disk, checksum, &present, &mut bytes))?;
        let (released, segments): (Vec<u32>, Vec<u32>) =
            present.into_iter().partition(|number| *number < first);
        let Some(&last) = segments.last() else { return Err(missing(disk, first)) };
        if let Some(number) = (first..=last).find(|number| !segments.contains(number)) {
            let damage = hidden_release(disk, checksum, &segments, number);
            return Err(damage.unwrap_or_else(|| missing(disk, number)));
        }
        Ok(Reader {
            checksum: checksum.clone(),
            first,
            last,
            released,
            next: first,
            bytes,
            end: 0,
            recovered: Recovered::default(),
            slots: None,
            group: 0,
            mark: 0,
            unmarked: VecDeque::new(),
            extents: BTreeMap::new(),
            unsealed: Vec::new(),
            decode: frame::decode,
            keep,
            damaged: None,
            read_times,
        })
    }

    /// Reads the next segment and reports its content; `None` after the last one.
    pub(super) fn segment(
        &mut self,
        disk: &mut dyn Disk,
    ) -> Result<Option<SegmentReport>, OpenError> {
        if self.next > self.last {
            return Ok(None);
        }
        let number = self.next;
        self.next += 1;
        // One buffer serves all segments. The last segment stays in it.
        let mut bytes = std::mem::take(&mut self.bytes);
        timed(&mut self.read_times.read, || disk.read_into(&segment::name(number), &mut bytes))?;
        self.read_times.bytes += bytes.len() as u64;
        let mut report = SegmentReport::of(number, disk.path(), bytes.len());
        let decoded = self.read_times.decoded;
        let mut total = Duration::ZERO;
        let read = timed(&mut total, || self.process(disk, &bytes, &mut report));
        self.read_times.checked += total.saturating_sub(self.read_times.decoded - decoded);
        self.bytes = bytes;
        match read {
            Ok(end) => {
                self.end = end;
                report.end = end as u64;
                let highest = report.slots.map_or_else(Slot::default, |(_, highest)| highest);
                self.extents.insert(number, Extent { highest, bytes: report.bytes });
                Ok(Some(report))
            }
            Err(error) => {
                self.damaged = Some(report);
                Err(error)
            }
        }
    }

    /// Processes a segment and returns the offset at which its frames end.
    fn process(
        &mut self,
        disk: &dyn Disk,
        bytes: &[u8],
        report: &mut SegmentReport,
    ) -> Result<usize, OpenError> {
        let number = report.number;
        let last = report.number == self.last;
        let path = report.path.clone();
        self.unmarked.clear();
        match segment::read_seal(&self.checksum, number, bytes) {
            Ok(Some(_)) if last => return Err(missing(disk, number + 1)),
            Ok(Some(seal)) => {
                self.mark = self.mark.max(seal.mark);
                report.sealed = true;
            }
            Ok(None) if last => {}
            Ok(None) => self.unsealed.push(number),
            Err(trouble) => {
                return Err(OpenError::Damaged { path, offset: 0, trouble, follows: None });
            }
        }
        let (end, trouble) = self.frames(bytes, report);
        let clean = is_zero(&bytes[end..]);
        report.torn = !clean;
        let follows = if clean { None } else { self.scan(number, bytes, end) };
        // The very first frame was synced before the directory had an identity, so it cannot be
        // missing. Frames missing at the end of an earlier segment are detected by the group
        // numbers in the next one.
        let is_short = self.group < self.mark || self.checksum.precedes_key((number, end as u64));
        let lost = self.group == 0 || (last && is_short);
        match trouble {
            FrameError::Version(..=KEYED_VERSION) => Err(OpenError::DamagedIdentity {
                path: disk.path().join(IDENTITY),
                reason: "it lacks the key of the log, and may be an earlier copy".to_owned(),
            }),
            FrameError::Version(found) => Err(OpenError::NewerFormat {
                path,
                found: found.into(),
                known: KEYED_VERSION.into(),
            }),
            _ if clean && !lost => Ok(end),
            trouble if !last || lost || trouble == FrameError::Undecodable => {
                let trouble = if clean { FrameError::Missing } else { trouble };
                Err(OpenError::Damaged { path, offset: end as u64, trouble, follows })
            }
            _ => Ok(end),
        }
    }

    /// Processes frames up to the first invalid one.
    fn frames(&mut self, bytes: &[u8], report: &mut SegmentReport) -> (usize, FrameError) {
        let (frames, (end, trouble)) = checked_frames(&self.checksum, report.number, bytes);
        let started = Instant::now();
        let decode = self.decode;
        let decoded = parallel::map(end, frames.iter(), |frame| decode(frame.body));
        let rejected = frames.iter().zip(decoded).find_map(|(frame, records)| {
            Some((frame.offset, self.frame(frame, records, report).err()?))
        });
        self.read_times.decoded += started.elapsed();
        rejected.unwrap_or((end, trouble))
    }

    fn frame(
        &mut self,
        &CheckedFrame { offset, header, body }: &CheckedFrame<'_>,
        records: Result<Vec<Record>, FrameError>,
        report: &mut SegmentReport,
    ) -> Result<(), FrameError> {
        // If the first segments were released, the log can start with any group number.
        let released = self.group == 0 && self.first > 1;
        let expected = self.group + 1;
        if header.group != expected && !released {
            return Err(FrameError::Order { found: header.group, expected });
        }
        let records = records?;
        self.group = header.group;
        self.mark = self.mark.max(header.mark);
        self.unmarked.push_back((header.group, offset));
        while self.unmarked.front().is_some_and(|(group, _)| *group <= self.mark) {
            self.unmarked.pop_front();
        }
        report.frames += 1;
        if let Some(slots) = &mut self.slots {
            slots.add((report.number, offset as u64), (HEADER + body.len()) as u64, &records);
        }
        for record in records {
            report.note(&record);
            if self.keep {
                report.found.push(LocatedRecord {
                    offset: offset as u64,
                    group: header.group,
                    record: record.clone(),
                });
            }
            self.recovered.absorb(record);
        }
        if self.slots.as_ref().is_some_and(SlotIndex::exceeds_memory) {
            self.recovered.evict();
        }
        Ok(())
    }

    /// Searches for valid frames from `from` on. It tries every offset, because the damaged byte
    /// may belong to a length field. Applies the marks of these frames and returns the offset of
    /// the first one.
    fn scan(&mut self, number: u32, bytes: &[u8], from: usize) -> Option<u64> {
        let plausible = self.group..self.group.saturating_add(bytes.len() as u64);
        let mut found = None;
        let mut offset = from;
        while offset + HEADER < bytes.len() {
            // A header is never zero, and most of a segment with a torn tail is.
            if bytes[offset] == 0 && bytes[offset..].starts_with(&ZEROS) {
                offset += ZEROS.len() - HEADER;
                continue;
            }
            match frame::parse(&self.checksum, number, bytes, offset) {
                Ok((header, body)) if self.group == 0 || plausible.contains(&header.group) => {
                    self.mark = self.mark.max(header.mark);
                    found = found.or(Some(offset as u64));
                    offset += HEADER + body.len();
                }
                _ => offset += 1,
            }
        }
        found
    }
}

static ZEROS: [u8; 512] = [0; 512];

/// A comparison of slices is also fast in a build without optimisation.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
}

/// The slot of a record, if it has one.
pub(super) fn slot_of(record: &Record) -> Option<Slot> {
    match record {
        Record::Accepted { slot, .. } | Record::Chosen { slot, .. } => Some(*slot),
        _ => None,
    }
}

fn missing(disk: &dyn Disk, number: u32) -> OpenError {
    OpenError::MissingSegment { path: disk.path().join(segment::name(number)) }
}
