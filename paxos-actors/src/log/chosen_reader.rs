//! Reads chosen values from the segments of a running node.

use std::collections::{BTreeMap, VecDeque};

use paxos_core::internal::{Record, Recovered};
use paxos_core::{Ballot, Slot, Value};
use rustix::io::Errno;

use super::checksum::Checksum;
use super::disk::{Disk, DiskError};
use super::frame::{self, FrameError, HEADER};
use super::recovery::slot_of;
use super::retained::{LogReaderId, RetainedLog};
use super::segment::{self, FRAMES_FROM};

/// Segments are read in blocks of this many bytes, or of one larger frame.
const BLOCK_BYTES: usize = 256 << 10;

/// The positions of this many readers are kept. Others begin at the start of a segment.
const CURSORS_MAX: usize = 4;

/// A cursor keeps this many bytes of records of later slots. It reads further ones a second time.
const AHEAD_BYTES_MAX: usize = 16 << 20;

/// Reads the values that a [`RetainedLog`] has. It can run beside the log, on another thread.
///
/// Invariant: it returns only values that [`Recovered::chosen`] derives from intact records.
#[derive(Debug)]
pub struct ChosenReader {
    disk: Box<dyn Disk + Send>,
    checksum: Checksum,
    log: RetainedLog,
    /// The most recently used comes first.
    cursors: VecDeque<(LogReaderId, SegmentCursor)>,
}

#[derive(Debug)]
struct SegmentCursor {
    segment: u32,
    /// The offset of the next frame.
    offset: usize,
    /// The slot to return next.
    next: Slot,
    /// The last answer, which ends before `next`. A reader asks again for a cut or lost part.
    answered: Vec<(Ballot, Value)>,
    /// The records before the offset, of the slots from `next` to `horizon`.
    ahead: BTreeMap<Slot, Vec<Record>>,
    ahead_bytes: usize,
    horizon: Slot,
    /// The trim point at the offset. No record of a lower slot follows.
    trimmed: Slot,
}

impl ChosenReader {
    pub(super) fn new(disk: Box<dyn Disk + Send>, checksum: Checksum, log: RetainedLog) -> Self {
        ChosenReader { disk, checksum, log, cursors: VecDeque::new() }
    }

    /// The chosen values of consecutive slots from `first` on; empty if the disk lacks that slot.
    /// They end after `values_max`, or with the value that reaches `bytes_max`.
    ///
    /// A gap or a damaged file raises [`RetainedLog::first`], so that readers take a snapshot.
    /// `None`: the process lacks memory or file descriptors, and the reader should ask again.
    pub fn read(
        &mut self,
        reader: LogReaderId,
        first: Slot,
        values_max: usize,
        bytes_max: usize,
    ) -> Option<Vec<(Ballot, Value)>> {
        let mut values = Vec::new();
        let mut bytes = 0;
        let Some(mut cursor) = self.cursor(reader, first) else { return Some(values) };
        let mut is_busy = false;
        while values.len() < values_max && bytes < bytes_max && cursor.next < cursor.horizon {
            if let Some((ballot, value)) = cursor.take_chosen() {
                bytes += value.size();
                values.push((ballot, value));
            } else if cursor.next < cursor.trimmed {
                // This node has skipped the slot with a snapshot, or had no space for its value.
                if values.is_empty() {
                    tracing::info!(slot = %cursor.next, "the retained segments lack a slot");
                    self.log.give_up_below(cursor.trimmed);
                }
                break;
            } else if let stopped @ (None | Some(false)) = self.advance(&mut cursor) {
                is_busy = stopped.is_none() && values.is_empty();
                break;
            }
        }
        cursor.answered.clone_from(&values);
        self.cursors.push_front((reader, cursor));
        self.cursors.truncate(CURSORS_MAX);
        (!is_busy).then_some(values)
    }

    fn cursor(&mut self, reader: LogReaderId, first: Slot) -> Option<SegmentCursor> {
        let known = self.cursors.iter().position(|(owner, _)| *owner == reader);
        let known =
            known.and_then(|at| self.cursors.remove(at)).map(|(_, cursor)| cursor.rewound(first));
        let segment = self.log.find(first)?;
        let mut cursor = known
            .filter(|cursor| {
                cursor.segment >= segment && (cursor.next..cursor.horizon).contains(&first)
            })
            .unwrap_or_else(|| SegmentCursor::new(segment));
        cursor.skip_to(first);
        Some(cursor)
    }

    /// Reads on. Returns false if there is nothing more to read, and `None` if it cannot now.
    fn advance(&mut self, cursor: &mut SegmentCursor) -> Option<bool> {
        let Some(file) = self.log.file(cursor.segment) else { return Some(false) };
        let error = match self.read_block(cursor) {
            Ok(block) if block.iter().take(HEADER).all(|byte| *byte == 0) => {
                if file.is_complete {
                    cursor.segment += 1;
                    cursor.offset = FRAMES_FROM;
                }
                return Some(file.is_complete);
            }
            Ok(block) => match cursor.add_frames(&self.checksum, &block) {
                Ok(()) => return Some(true),
                // The log may be writing this frame, but not one of a trimmed slot.
                Err(_) if !file.is_complete && !self.log.has_trimmed(cursor.next) => {
                    return Some(false);
                }
                Err(error) => error.to_string(),
            },
            Err(error) if is_temporary(&error) => return None,
            Err(error) => error.to_string(),
        };
        if self.log.keeps(cursor.segment) {
            let path = self.disk.path().join(file.name);
            tracing::warn!(path = %path.display(), error, "cannot read old slots from a segment");
            self.log.give_up_below(file.end);
        }
        Some(false)
    }

    fn read_block(&mut self, cursor: &SegmentCursor) -> Result<Vec<u8>, DiskError> {
        let block = self.read_at(cursor, BLOCK_BYTES)?;
        match frame::size(&block) {
            Some(size) if size > block.len() => self.read_at(cursor, size),
            _ => Ok(block),
        }
    }

    /// The log announces the new name of a segment before it renames the file. So this order of
    /// attempts cannot miss it.
    fn read_at(&mut self, cursor: &SegmentCursor, length: usize) -> Result<Vec<u8>, DiskError> {
        let mut read = |name: &str| self.disk.read_at(name, cursor.offset as u64, length);
        read(&segment::name(cursor.segment))
            .or_else(|error| read(&self.log.file(cursor.segment).ok_or(error)?.name))
    }
}

impl SegmentCursor {
    fn new(segment: u32) -> Self {
        SegmentCursor {
            segment,
            offset: FRAMES_FROM,
            next: Slot(0),
            answered: Vec::new(),
            ahead: BTreeMap::new(),
            ahead_bytes: 0,
            horizon: Slot(u64::MAX),
            trimmed: Slot(0),
        }
    }

    /// Goes back to `first` if the last answer has that slot.
    fn rewound(mut self, first: Slot) -> Self {
        let answered = std::mem::take(&mut self.answered);
        let slots = self.next.0 - answered.len() as u64..self.next.0;
        if slots.contains(&first.0) {
            self.next = first;
            for (slot, (ballot, value)) in slots.map(Slot).zip(answered) {
                self.add(Record::Chosen { slot, ballot, value: Some(value) });
            }
        }
        self
    }

    /// Adds the whole frames at the start of a block. Fails if there is none.
    fn add_frames(&mut self, checksum: &Checksum, block: &[u8]) -> Result<(), FrameError> {
        let start = self.offset;
        self.add_frame(checksum, block)?;
        while self.add_frame(checksum, &block[self.offset - start..]).is_ok() {}
        Ok(())
    }

    fn add_frame(&mut self, checksum: &Checksum, bytes: &[u8]) -> Result<(), FrameError> {
        let (_, body) = frame::parse_start(checksum, self.segment, bytes, self.offset)?;
        for record in frame::decode(body)? {
            self.add(record);
        }
        self.offset += HEADER + body.len();
        Ok(())
    }

    fn add(&mut self, record: Record) {
        if let Record::Trimmed(trimmed) | Record::Head { trimmed, .. } = record {
            self.trimmed = self.trimmed.max(trimmed);
        }
        if let Some(slot) = slot_of(&record).filter(|slot| (self.next..self.horizon).contains(slot))
        {
            self.ahead_bytes += memory_of(&record);
            self.ahead.entry(slot).or_default().push(record);
        }
        // A voter that catches up has votes far ahead of its chosen slots.
        while self.ahead_bytes > AHEAD_BYTES_MAX
            && let Some(last) = self.ahead.last_entry().filter(|last| *last.key() > self.next)
        {
            self.horizon = *last.key();
            self.ahead_bytes -= last.remove().iter().map(memory_of).sum::<usize>();
        }
    }

    fn take_chosen(&mut self) -> Option<(Ballot, Value)> {
        let mut recovered = Recovered::default();
        for record in self.ahead.get(&self.next)? {
            recovered.absorb(record.clone());
        }
        let chosen = recovered.chosen(self.next).remove(&self.next)?;
        self.skip_to(self.next.next());
        Some(chosen)
    }

    fn skip_to(&mut self, next: Slot) {
        self.next = next;
        while let Some(passed) = self.ahead.first_entry().filter(|first| *first.key() < next) {
            self.ahead_bytes -= passed.remove().iter().map(memory_of).sum::<usize>();
        }
    }
}

/// Whether an error says nothing about the file.
pub(crate) fn is_temporary(error: &DiskError) -> bool {
    matches!(Errno::from_io_error(&error.source), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// About the bytes that a record takes in a cursor.
fn memory_of(record: &Record) -> usize {
    match record {
        Record::Accepted { value, .. } | Record::Chosen { value: Some(value), .. } => {
            value.size() + 512
        }
        _ => 512,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use paxos_core::NodeId;
    use paxos_core::internal::ClusterId;

    use super::*;
    use crate::log::disk::{DiskOperation, Preparation};

    #[derive(Debug)]
    struct NoDescriptors;

    fn fail<T>(name: &str) -> Result<T, DiskError> {
        Err(DiskError::new(DiskOperation::Read, name, Errno::MFILE.into()))
    }

    impl Disk for NoDescriptors {
        fn path(&self) -> &Path {
            Path::new(".")
        }
        fn list(&mut self) -> Result<Vec<String>, DiskError> {
            fail(".")
        }
        fn prepare(&mut self, _: &str, _: u64) {}
        fn create(&mut self, name: &str, _: u64) -> Result<(), DiskError> {
            fail(name)
        }
        fn preparation(&mut self) -> Preparation {
            Preparation::Nothing
        }
        fn ready(&mut self, name: &str) -> Result<(), DiskError> {
            fail(name)
        }
        fn read(&mut self, name: &str) -> Result<Vec<u8>, DiskError> {
            fail(name)
        }
        fn read_at(&mut self, name: &str, _: u64, _: usize) -> Result<Vec<u8>, DiskError> {
            fail(name)
        }
        fn write_at(&mut self, name: &str, _: u64, _: &[u8]) -> Result<(), DiskError> {
            fail(name)
        }
        fn sync(&mut self, name: &str) -> Result<(), DiskError> {
            fail(name)
        }
        fn rename(&mut self, name: &str, _: &str) -> Result<(), DiskError> {
            fail(name)
        }
        fn remove(&mut self, name: &str) -> Result<(), DiskError> {
            fail(name)
        }
        fn sync_dir(&mut self) -> Result<(), DiskError> {
            fail(".")
        }
    }

    #[test]
    fn a_lack_of_file_descriptors_does_not_look_like_a_missing_slot() {
        let log = RetainedLog::default();
        log.on_written(1, segment::Extent { highest: Slot(5), bytes: 100 });
        let checksum = Checksum::new(ClusterId(1), NodeId(1), None);
        let mut reader = ChosenReader::new(Box::new(NoDescriptors), checksum, log);
        let answers = [5, 6].map(|slot| reader.read(LogReaderId::Client(1), Slot(slot), 1, 1));
        assert_eq!(answers, [None, Some(Vec::new())]);
    }
}
