//! Decides what a node drops or refuses, from the sizes of its queues and its disk space.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use paxos_core::{AcceptorMessage, LearnerMessage, Message, RoleKind, Time};

use crate::log::DiskSpace;
use crate::runtime::clock::Clock;

/// Maximum number of bytes that may wait for the log. Beyond this limit, the node drops messages
/// that would add records, including its own, and its gateway holds back commands.
pub(crate) const WRITE_QUEUE_MAX: usize = 32 << 20;

/// Maximum number of bytes that may wait for the state machine. Beyond this limit, the node drops
/// messages to its learner, and fetches the values when the state machine has caught up. Beyond
/// half of it, queries and watchers are answered "busy". The leader's own commands are limited by
/// its batches in flight. Values that wait for a verdict or a seal do not count: the learner must
/// receive that entry, which follows them.
pub(crate) const APPLY_QUEUE_MAX: usize = 32 << 20;

/// Maximum number of bytes of values that a node with a full disk keeps without a snapshot, whether
/// they are applied or wait. Beyond this limit, it learns no more values until there is space.
pub(crate) const UNSAVED_MAX: u64 = 256 << 20;

/// What the log accepts at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCapacity {
    /// Everything.
    Open,
    /// Nothing: too many bytes wait for the disk.
    Stalled,
    /// The disk is almost full: no new values should be proposed, but those in flight still fit.
    Short,
    /// The disk is full: only records without values.
    Full,
}

/// The evidence for these decisions. Each setter names the one actor that calls it.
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

    pub(crate) fn log_capacity(&self) -> LogCapacity {
        if self.log_queue.bytes() > WRITE_QUEUE_MAX {
            return LogCapacity::Stalled;
        }
        match self.log_space() {
            DiskSpace::Enough if self.database_space() == DiskSpace::Full => LogCapacity::Short,
            DiskSpace::Enough => LogCapacity::Open,
            DiskSpace::Short => LogCapacity::Short,
            DiskSpace::Full => LogCapacity::Full,
        }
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

    /// Whether the apply actor has room for queries and watchers.
    pub(super) fn accepts_reads(&self) -> bool {
        self.apply_queue.bytes() <= APPLY_QUEUE_MAX / 2
    }

    /// Whether the apply actor has room for further chosen values.
    pub(super) fn accepts_chosen(&self) -> bool {
        self.apply_queue.bytes() <= APPLY_QUEUE_MAX
    }

    /// Whether a fetch should wait. The link of the peer would not repeat a dropped answer before
    /// the state machine has run out of work.
    pub(super) fn delays_fetches(&self, log_capacity: LogCapacity) -> bool {
        log_capacity == LogCapacity::Stalled || self.apply_queue.bytes() > APPLY_QUEUE_MAX / 4 * 3
    }

    /// Whether a message to a role has to be dropped because of its consequences: a record for a
    /// log that cannot accept it, or more values in memory than a node with a full disk may hold. A
    /// timer of the sender repeats the message, as if it had been lost on the network.
    pub(super) fn must_drop(
        &self,
        log_capacity: LogCapacity,
        role: RoleKind,
        is_own: bool,
        message: &Message,
    ) -> bool {
        let stalled = log_capacity == LogCapacity::Stalled;
        let unsaved = || self.unsaved.load(Ordering::Relaxed) > UNSAVED_MAX;
        match (role, message) {
            _ if matches!(log_capacity, LogCapacity::Open | LogCapacity::Short) => false,
            (RoleKind::Acceptor, Message::Acceptor(message)) => match message {
                // A new leader must get a no-op chosen before it can answer reads.
                AcceptorMessage::Accept { value, .. } => stalled || value.size() > 0,
                // The acceptor answers it without writing to disk.
                AcceptorMessage::Confirm { .. } => false,
                _ => stalled,
            },
            // The node's own proposals are limited, and have to be chosen before another node can
            // lead.
            (RoleKind::Learner, Message::Acceptor(_)) if is_own => false,
            (
                RoleKind::Learner,
                Message::Acceptor(_)
                | Message::Learner(
                    LearnerMessage::Fill { .. } | LearnerMessage::Chosen { value: Some(_), .. },
                ),
            ) => stalled || unsaved(),
            _ => false,
        }
    }
}

fn space_in(number: &AtomicU8) -> DiskSpace {
    match number.load(Ordering::Relaxed) {
        0 => DiskSpace::Enough,
        1 => DiskSpace::Short,
        _ => DiskSpace::Full,
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::{Ballot, Batch, NodeId, Slot, Value, receivers};

    use super::*;

    #[test]
    fn values_are_dropped_while_the_log_cannot_accept_them() {
        let pressure = Backpressure::default();
        let me = NodeId(1);
        let peer = NodeId(2);
        let ballot = Ballot::ZERO;
        let slot = Slot(1);
        let accept = |value| Message::Acceptor(AcceptorMessage::Accept { ballot, slot, value });
        let batch = Batch { stamp: Time(1), by: Ballot::ZERO, bytes: vec![7; 9].into() };
        let noop = accept(Value::Noop);
        let accept = accept(Value::Commands(batch));
        let confirm = Message::Acceptor(AcceptorMessage::Confirm { ballot, round: 1 });
        let prepare =
            Message::Acceptor(AcceptorMessage::Prepare { ballot, first: slot, given_up: None });
        let dropped_by = |from, message: &Message| {
            let dropped_by = |role: &&RoleKind| {
                pressure.must_drop(pressure.log_capacity(), **role, from == me, message)
            };
            receivers(message).iter().filter(dropped_by).copied().collect::<Vec<_>>()
        };
        let acceptor = vec![RoleKind::Acceptor];
        let both = vec![RoleKind::Acceptor, RoleKind::Learner];

        for space in [DiskSpace::Enough, DiskSpace::Short] {
            pressure.set_log_space(space);
            assert_eq!(dropped_by(peer, &accept), []);
        }
        pressure.set_log_space(DiskSpace::Full);
        assert_eq!(
            (dropped_by(peer, &accept), dropped_by(peer, &prepare)),
            (acceptor.clone(), vec![])
        );
        assert_eq!(dropped_by(peer, &noop), []);
        pressure.set_unsaved(UNSAVED_MAX + 1);
        assert_eq!(dropped_by(peer, &accept), both);

        pressure.set_log_space(DiskSpace::Enough);
        pressure.log_queue().add(WRITE_QUEUE_MAX + 1);
        assert_eq!((dropped_by(peer, &accept), dropped_by(me, &accept)), (both, acceptor.clone()));
        assert_eq!((dropped_by(peer, &prepare), dropped_by(peer, &confirm)), (acceptor, vec![]));
    }
}
