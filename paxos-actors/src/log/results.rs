//! The files with the first results of a replica, which a later replay must reach.
//!
//! A file is a series of frames, each with its length, a checksum and a [`ResultRecord`]. The files
//! only serve a check, so a reader takes the frames up to the first damaged one.

use paxos_core::Slot;
use paxos_core::internal::{ResultPoint, ResultRecord, ResultTypes};

use super::disk::{Disk, DiskError};
use super::drop_files::{decode, encode};
use super::identity::{NEXT_RESULTS, OLD_RESULTS, RESULTS, replace_file};
use super::retained::RetainedLog;

/// A longer file takes the place of the old one, as soon as no start can replay the old slots.
const FILE_BYTES: u64 = 256 << 10;

/// Writes the results of one run of a node.
#[derive(Debug)]
pub(crate) struct ResultFiles {
    disk: Box<dyn Disk + Send>,
    /// The first frame of each file.
    types: Vec<u8>,
    log: RetainedLog,
    /// `None` while the files are still those of an earlier run.
    current: Option<CurrentFile>,
}

#[derive(Clone, Copy, Debug)]
struct CurrentFile {
    first: Slot,
    bytes: u64,
}

impl ResultFiles {
    pub(crate) fn new(disk: Box<dyn Disk + Send>, types: ResultTypes, log: RetainedLog) -> Self {
        ResultFiles { disk, types: frame(&ResultRecord::Types(types)), log, current: None }
    }

    /// The intact records of a data directory, oldest first.
    pub(crate) fn read(disk: &mut dyn Disk) -> Result<Vec<ResultRecord>, DiskError> {
        let mut records = Vec::new();
        for name in [OLD_RESULTS, RESULTS] {
            match disk.read(name) {
                Err(error) if error.is_not_found() => {}
                bytes => records.extend(decode_results(&bytes?)),
            }
        }
        Ok(records)
    }

    /// Whether the files have the results of this run.
    pub(crate) fn is_own(&self) -> bool {
        self.current.is_some()
    }

    /// Lets the next write replace the files.
    pub(crate) fn disown(&mut self) {
        self.current = None;
    }

    /// Appends points, without a sync. The first ones of a run replace the files, durably.
    ///
    /// After a lack of space, the call can be repeated.
    pub(crate) fn write(&mut self, points: &[ResultPoint]) -> Result<(), DiskError> {
        let Some(first) = points.first().map(|point| point.first) else { return Ok(()) };
        let frames = points.iter().flat_map(|point| frame(&ResultRecord::Point(point.clone())));
        let disk = &mut *self.disk;
        let current = self.current.as_mut();
        let may_grow =
            |file: &&mut CurrentFile| file.bytes < FILE_BYTES || !self.log.has_trimmed(file.first);
        if let Some(file) = current.filter(may_grow) {
            let bytes = Vec::from_iter(frames);
            disk.append(RESULTS, file.bytes, &bytes)?;
            file.bytes += bytes.len() as u64;
            return Ok(());
        }
        let bytes = Vec::from_iter(self.types.iter().copied().chain(frames));
        if self.current.is_some() {
            disk.create(NEXT_RESULTS, 0)?;
            disk.append(NEXT_RESULTS, 0, &bytes)?;
            disk.rename(RESULTS, OLD_RESULTS)?;
            disk.rename(NEXT_RESULTS, RESULTS)?;
        } else {
            if disk.list()?.iter().any(|name| name == OLD_RESULTS) {
                disk.remove(OLD_RESULTS)?;
            }
            replace_file(disk, NEXT_RESULTS, RESULTS, &bytes)?;
        }
        self.current = Some(CurrentFile { first, bytes: bytes.len() as u64 });
        Ok(())
    }

    /// Makes the newest points durable.
    pub(crate) fn sync(&mut self) -> Result<(), DiskError> {
        self.disk.sync(RESULTS)?;
        self.disk.sync_dir()
    }
}

/// The records of a file, up to its first damaged frame.
pub fn decode_results(mut bytes: &[u8]) -> Vec<ResultRecord> {
    let next_record = || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        decode(frame)
    };
    std::iter::from_fn(next_record).collect()
}

fn frame(record: &ResultRecord) -> Vec<u8> {
    let checked = encode(record);
    [&(checked.len() as u32).to_le_bytes()[..], &checked].concat()
}
