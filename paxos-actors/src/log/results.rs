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
    /// After an error, the call can be repeated.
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

#[cfg(test)]
mod tests {
    use paxos_core::internal::Replica;
    use proptest::prelude::{any, proptest};
    use proptest::sample::Index;

    use super::*;
    use crate::log::memory::MemoryDisk;

    fn point(first: u64) -> ResultPoint {
        ResultPoint { first: Slot(first), slots: Vec::new(), state: Some(Default::default()) }
    }

    proptest! {
        #[test]
        fn a_cut_or_changed_file_gives_exactly_the_records_before_that_place(
            count in 1..20u64,
            place in any::<Index>(),
            bits in 1..=u8::MAX,
        ) {
            let mut records = Vec::from_iter((0..count).map(point).map(ResultRecord::Point));
            let mut bytes = Vec::from_iter(records.iter().flat_map(frame));
            assert_eq!(decode_results(&bytes), records);
            let place = place.index(bytes.len());
            records.truncate(place / frame(&records[0]).len());
            assert_eq!(decode_results(&bytes[..place]), records);
            bytes[place] ^= bits;
            assert_eq!(decode_results(&bytes), records);
        }
    }

    #[test]
    fn points_stay_until_their_slots_are_trimmed() {
        let mut disk = MemoryDisk::new().shared();
        let log = RetainedLog::default();
        let types = Replica::<NoState>::result_types();
        let mut files = ResultFiles::new(Box::new(disk.clone()), types, log.clone());
        let mut oldest_after = |first: u64, trimmed: u64| {
            log.review(Slot(trimmed), 1, None);
            files.write(&Vec::from_iter((first..first + 20_000).map(point))).unwrap();
            let records = ResultFiles::read(&mut disk).unwrap();
            let ResultRecord::Point(oldest) = &records[1] else { panic!("the types come first") };
            oldest.first.0
        };
        assert_eq!(oldest_after(1, 0), 1);
        assert_eq!(oldest_after(20_001, 0), 1);
        assert_eq!(oldest_after(40_001, 30_000), 1);
        assert_eq!(oldest_after(60_001, 30_000), 1);
        assert_eq!(oldest_after(80_001, 50_000), 40_001);
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct NoState;

    impl paxos_core::StateMachine for NoState {
        const NAME: &'static str = "nothing";
        const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();

        fn apply(&mut self, _: &mut paxos_core::Context<'_>, (): ()) {}

        fn query(&self, (): ()) {}
    }
}
