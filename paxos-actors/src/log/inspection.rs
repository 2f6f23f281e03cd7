//! Reads a log without opening it for writing: shows its content and checks it for damage.

use std::path::Path;

use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, GateOptions, Record, Recovered};

use super::checksum::Checksum;
use super::disk::Disk;
use super::error::OpenError;
use super::identity::{self, DataIdentity};
use super::lock::DirectoryLock;
use super::read_times::ReadTimes;
use super::recovery::{self, DecodeRecords, Reader};
use super::segment;
use super::segment_report::SegmentReport;
use super::stored_gate::StoredGate;

/// The log of a stopped node, read segment by segment by the rules of
/// [`Log::open`](super::Log::open). It never writes.
#[derive(Debug)]
pub struct Inspection {
    disk: Box<dyn Disk + Send>,
    identity: DataIdentity,
    reader: Reader,
    keeps_values: bool,
    _lock: Option<DirectoryLock>,
}

impl Inspection {
    /// Starts to read the log of `node`. Holds `lock` until the inspection is dropped, because a
    /// log that a node is writing to looks damaged. `lock` is `None` if no other process can write.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn begin(
        mut disk: Box<dyn Disk + Send>,
        lock: Option<DirectoryLock>,
        cluster: ClusterId,
        node: NodeId,
    ) -> Result<Self, OpenError> {
        let (identity, state) = identity::read(disk.as_mut(), cluster, node)?;
        let checksum = Checksum::new(cluster, node, state.key.as_ref());
        let reader = Reader::new(disk.as_mut(), &checksum, true)?;
        Ok(Inspection { disk, identity, reader, keeps_values: true, _lock: lock })
    }

    /// Starts to read a log with another layout of its identity file and records. The values are
    /// reported, but not kept in memory.
    pub(crate) fn with_layout(
        mut disk: Box<dyn Disk + Send>,
        identity: DataIdentity,
        decode: DecodeRecords,
    ) -> Result<Self, OpenError> {
        let checksum = Checksum::new(identity.cluster, identity.node, None);
        let mut reader = Reader::new(disk.as_mut(), &checksum, true)?;
        reader.decode = decode;
        Ok(Inspection { disk, identity, reader, keeps_values: false, _lock: None })
    }

    /// Reads the next segment; `None` after the last one. Then it checks the list of drops.
    ///
    /// # Errors
    /// See [`OpenError`], in particular [`OpenError::Damaged`].
    pub fn next_segment(&mut self) -> Result<Option<SegmentReport>, OpenError> {
        let report = self.reader.segment(self.disk.as_mut())?;
        if !self.keeps_values {
            self.reader.recovered.evict();
        }
        if report.is_none() {
            let options = GateOptions::new(self.identity.node, self.recovered().incarnation);
            StoredGate::read(self.disk.as_mut(), options)?;
        }
        Ok(report)
    }

    /// After an error of [`Inspection::next_segment`]: the content of the segment before the
    /// damage.
    pub fn damaged(&self) -> Option<&SegmentReport> {
        self.reader.damaged.as_ref()
    }

    /// The cost of reading the segments so far.
    pub fn read_times(&self) -> ReadTimes {
        self.reader.read_times
    }

    /// The identity of the data directory.
    pub fn identity(&self) -> &DataIdentity {
        &self.identity
    }

    /// The state recovered from the segments read so far.
    pub fn recovered(&self) -> &Recovered {
        &self.reader.recovered
    }

    /// The last group read so far.
    pub fn group(&self) -> u64 {
        self.reader.group
    }

    /// The last group that is known to be synced. If the node did not become idle before it
    /// stopped, later groups can follow.
    pub fn mark(&self) -> u64 {
        self.reader.mark
    }

    /// Segments that no longer belong to the log and are not removed yet.
    pub fn released(&self) -> &[u32] {
        &self.reader.released
    }

    /// The same inspection with one segment in memory at a time. Its reports are complete, but
    /// [`Inspection::recovered`] has no votes and no chosen values.
    pub fn without_recovered_values(self) -> Inspection {
        Inspection { keeps_values: false, ..self }
    }
}

impl SegmentReport {
    pub(super) fn of(number: u32, directory: &Path, bytes: usize) -> Self {
        SegmentReport {
            number,
            path: directory.join(segment::name(number)),
            bytes: bytes as u64,
            frames: 0,
            records: 0,
            slots: None,
            sealed: false,
            end: 0,
            torn: false,
            found: Vec::new(),
        }
    }

    pub(super) fn note(&mut self, record: &Record) {
        self.records += 1;
        if let Some(slot) = recovery::slot_of(record) {
            let (low, high) = self.slots.unwrap_or((slot, slot));
            self.slots = Some((low.min(slot), high.max(slot)));
        }
    }
}
