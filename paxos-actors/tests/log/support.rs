//! Test support: the log of one node on a disk in memory, and short constructors for records.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxos_actors::internal::{
    DataIdentity, FormatError, Log, LogOptions, MemoryDisk, OpenError, format,
};
use paxos_core::internal::{ClusterId, Record, Recovered};
use paxos_core::{Ballot, FrameworkVersion, MemberRole, Membership, NodeId, Random, Slot};

use crate::values::batch;

pub const CLUSTER: ClusterId = ClusterId(0xfeed);
pub const NODE: NodeId = NodeId(1);
/// The offset of the first frame of a segment.
pub const FRAMES_FROM: usize = 512;
pub const FIRST: &str = "log-0000000001.seg";
pub const SECOND: &str = "log-0000000002.seg";

/// An exclusive or with these bytes changes no CRC-32C.
pub const POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];

/// A disk that outlives the logs opened on it.
pub struct Machine {
    pub disk: Arc<Mutex<MemoryDisk>>,
}

impl Machine {
    /// A machine with a formatted data directory.
    pub fn new() -> Self {
        let machine = Machine::blank();
        machine.format().unwrap();
        machine
    }

    /// A machine whose frames have a CRC.
    pub fn with_format_8() -> Self {
        let machine = Machine::blank();
        format(&mut machine.disk.clone(), &identity(), FrameworkVersion::OLDEST_DATA).unwrap();
        machine
    }

    pub fn blank() -> Self {
        Machine { disk: MemoryDisk::new().shared() }
    }

    /// A machine with the given disk.
    pub fn with(disk: MemoryDisk) -> Self {
        Machine { disk: disk.shared() }
    }

    pub fn format(&self) -> Result<(), FormatError> {
        format(&mut self.disk.clone(), &identity(), FrameworkVersion::LATEST)
    }

    pub fn open(&self) -> Result<(Log, Recovered), OpenError> {
        self.open_with(LogOptions::default().spare_segments)
    }

    pub fn open_with(&self, spare_segments: u32) -> Result<(Log, Recovered), OpenError> {
        let options = LogOptions { segment_bytes: 4096, spare_segments };
        let (log, recovered, read) =
            Log::open(Box::new(self.disk.clone()), CLUSTER, NODE, options)?;
        assert_eq!(read, identity());
        Ok((log, recovered))
    }

    /// Opens a log that must be intact.
    pub fn start(&self) -> Log {
        self.open().unwrap().0
    }

    pub fn at(&self) -> MutexGuard<'_, MemoryDisk> {
        self.disk.lock()
    }

    pub fn copy(&self) -> MemoryDisk {
        self.at().clone()
    }

    /// Whether a file with this name exists.
    pub fn has(&self, name: &str) -> bool {
        self.at().names().iter().any(|found| found == name)
    }

    /// The segments of the log, and the files that can become segments.
    pub fn segments_and_spares(&self) -> (Vec<String>, Vec<String>) {
        let names = self.at().names().into_iter().filter(|name| name != "identity.json");
        names.partition(|name| name.ends_with(".seg"))
    }

    pub fn bytes(&self, name: &str) -> Vec<u8> {
        self.at().contents(name).unwrap().to_vec()
    }

    pub fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.bytes(name);
        change(&mut bytes);
        self.at().overwrite(name, bytes);
    }
}

pub fn identity() -> DataIdentity {
    let voters = (1..=3).map(|node| (NodeId(node), format!("10.0.0.{node}:7000")));
    let genesis = Membership::of_voters(voters).unwrap();
    DataIdentity { cluster: CLUSTER, node: NODE, genesis, role: MemberRole::Voter }
}

pub fn ballot(round: u64) -> Ballot {
    Ballot { round, node: NodeId(2), incarnation: 1 }
}

pub fn promised(round: u64) -> Record {
    Record::Promised(ballot(round))
}

pub fn accepted(slot: u64, round: u64, text: &str) -> Record {
    let bytes = Bytes::copy_from_slice(text.as_bytes());
    let value = batch(slot, bytes);
    Record::Accepted { slot: Slot(slot), ballot: ballot(round), value }
}

pub fn trimmed(slot: u64) -> Record {
    Record::Trimmed(Slot(slot))
}

pub fn chosen(slot: u64, round: u64) -> Record {
    Record::Chosen { slot: Slot(slot), ballot: ballot(round), value: None }
}

/// The expected state after these groups when the log is opened for the `incarnation`-th time.
pub fn fold<'a>(groups: impl IntoIterator<Item = &'a Vec<Record>>, incarnation: u64) -> Recovered {
    let mut recovered = Recovered::default();
    recovered.incarnation = incarnation;
    groups.into_iter().flatten().for_each(|record| recovered.absorb(record.clone()));
    recovered
}

/// The offsets of the frames of a segment, followed by the offset at which the last one ends.
pub fn frames(bytes: &[u8]) -> Vec<usize> {
    let mut offsets = vec![FRAMES_FROM];
    let mut at = FRAMES_FROM;
    loop {
        let length = u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
        if length == 0 {
            return offsets;
        }
        at += 32 + length;
        offsets.push(at);
    }
}

/// Gives a frame the CRC for an offset of the segment with this name.
pub fn set_crc(frame: &mut [u8], name: &str, offset: usize) {
    let segment: u32 = name[4..14].parse().unwrap();
    let owner = [&CLUSTER.0.to_le_bytes()[..], &NODE.0.to_le_bytes()].concat();
    let place = [&segment.to_le_bytes()[..], &(offset as u64).to_le_bytes()].concat();
    let crc = crc32c::crc32c(&[&owner[..], &place, &frame[..28], &frame[32..]].concat());
    frame[28..32].copy_from_slice(&crc.to_le_bytes());
}

/// The mark of the frame at an offset.
pub fn mark(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at + 16..at + 24].try_into().unwrap())
}

/// The power fails. The seed decides which unsynced changes survive.
pub fn cut_power(disk: &Mutex<MemoryDisk>, seed: u64) {
    let (mut disk, mut random) = (disk.lock(), Random::new(seed));
    disk.faults.stop_after = None;
    disk.crash(|bound| random.below(bound));
}
