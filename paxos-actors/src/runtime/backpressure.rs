//! The sizes of a node's queues and its disk space, as its actors publish them.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use paxos_core::Time;

use crate::log::DiskSpace;
use crate::runtime::admission::{LogCapacity, NodeLoad, QueueLimits};
use crate::runtime::clock::Clock;

/// The source of each [`NodeLoad`]. Each setter names the one actor that calls it.
#[derive(Debug, Default)]
pub(crate) struct Backpressure {
    log_queue: QueueBytes,
    apply_queue: QueueBytes,
    unsaved: AtomicU64,
    answering: AtomicU64,
    encoding_until: AtomicU64,
    log_space: AtomicU8,
    large_log: AtomicU64,
    database_space: AtomicU8,
    is_quorum_full: AtomicBool,
}

/// The bytes in a mailbox. A sender adds those of its message, and the receiver removes them.
#[derive(Debug, Default)]
pub(crate) struct QueueBytes(AtomicUsize);

impl QueueBytes {
    pub(crate) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Backpressure {
    pub(crate) fn log_queue(&self) -> &QueueBytes {
        &self.log_queue
    }

    pub(crate) fn apply_queue(&self) -> &QueueBytes {
        &self.apply_queue
    }

    /// The apply actor has this many bytes of values that no snapshot contains yet.
    pub(crate) fn set_unsaved(&self, bytes: u64) {
        self.unsaved.store(bytes, Ordering::Relaxed);
    }

    /// The apply actor begins to answer the queries with this ticket of the gateway.
    pub(crate) fn set_answering(&self, ticket: u64) {
        self.answering.store(ticket, Ordering::Relaxed);
    }

    pub(crate) fn answering(&self) -> u64 {
        self.answering.load(Ordering::Relaxed)
    }

    /// The apply actor begins to encode a large live state, and answers no query meanwhile.
    pub(crate) fn begin_encoding(&self) {
        self.encoding_until.store(u64::MAX, Ordering::Relaxed);
    }

    pub(crate) fn end_encoding(&self, clock: &Clock) {
        self.encoding_until.store(clock.now().after(clock.encoding_time()).0, Ordering::Relaxed);
    }

    pub(crate) fn encoding_until(&self) -> Time {
        Time(self.encoding_until.load(Ordering::Relaxed))
    }

    /// The log has measured its space.
    pub(crate) fn set_log_space(&self, space: DiskSpace) {
        self.log_space.store(space as u8, Ordering::Relaxed);
    }

    pub(crate) fn log_space(&self) -> DiskSpace {
        space_in(&self.log_space)
    }

    /// The log of a witness has this many bytes, and little room to grow.
    pub(crate) fn set_large_log(&self, bytes: Option<u64>) {
        self.large_log.store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn large_log(&self) -> Option<u64> {
        Some(self.large_log.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// The apply actor has measured the space of the database.
    pub(crate) fn set_database_space(&self, space: DiskSpace) {
        self.database_space.store(space as u8, Ordering::Relaxed);
    }

    /// If it is short, commands may add no data. If it is full, the database makes no commits.
    pub(crate) fn database_space(&self) -> DiskSpace {
        space_in(&self.database_space)
    }

    /// The gateway has learned whether too few acceptors have disk space for new values.
    pub(crate) fn set_quorum_full(&self, is_full: bool) {
        self.is_quorum_full.store(is_full, Ordering::Relaxed);
    }

    pub(crate) fn load(&self) -> NodeLoad {
        NodeLoad {
            limits: QueueLimits::DEFAULT,
            log_queue: self.log_queue.bytes(),
            apply_queue: self.apply_queue.bytes(),
            unsaved: self.unsaved.load(Ordering::Relaxed),
            log_space: self.log_space(),
            database_space: self.database_space(),
        }
    }

    pub(crate) fn log_capacity(&self) -> LogCapacity {
        self.load().log_capacity()
    }

    /// What the logs of the cluster accept. If too few acceptors have space, new values are held
    /// back as if the disk of this node were almost full.
    pub(crate) fn cluster_capacity(&self) -> LogCapacity {
        match self.log_capacity() {
            LogCapacity::Open if self.is_quorum_full.load(Ordering::Relaxed) => LogCapacity::Short,
            log_capacity => log_capacity,
        }
    }

    pub(crate) fn accepts_proposals(&self) -> bool {
        self.cluster_capacity() == LogCapacity::Open
    }
}

fn space_in(number: &AtomicU8) -> DiskSpace {
    match number.load(Ordering::Relaxed) {
        0 => DiskSpace::Enough,
        1 => DiskSpace::Short,
        _ => DiskSpace::Full,
    }
}
