//! The rule by which a node drops messages. It is pure: the router and the simulator both call it
//! with a copy of the node's load.
//!
//! A timer of the sender repeats a dropped message, as if the network had lost it.
//!
//! A leader proposes no further slot while those in flight fill half of a log queue, so only an
//! acceptor that has fallen behind drops an `Accept`.
//!
//! The simulator tests this rule with small queues. It has no disk that is almost full, and no
//! database that lacks space.

use paxos_core::{AcceptorMessage, LearnerMessage, Message, RoleKind};

use crate::log::DiskSpace;

/// The limits of the queues of a node, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Beyond this many bytes that wait for the log, the node drops messages that would add
    /// records, including its own, and its gateway holds back commands.
    pub log_queue: usize,
    /// Beyond this many bytes that wait for the state machine, the node drops messages to its
    /// learner, and fetches the values when the state machine has caught up. Beyond half of it,
    /// queries and watchers are answered "busy". The leader's own commands are limited by its
    /// batches in flight. Values that wait for a log entry about a failed command do not count: the
    /// learner must receive that entry, which follows them.
    pub apply_queue: usize,
    /// A node with a full disk keeps this many bytes of values without a snapshot, whether they are
    /// applied or wait. Beyond that, it learns no more values until there is space.
    pub unsaved: u64,
}

impl QueueLimits {
    /// The limits of every real node. The simulator also uses small ones.
    pub const DEFAULT: QueueLimits =
        QueueLimits { log_queue: 32 << 20, apply_queue: 32 << 20, unsaved: 256 << 20 };
}

/// The sizes of a node's queues and its disk space, at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    /// The limits for the next three sizes.
    pub limits: QueueLimits,
    /// The bytes that wait for the log.
    pub log_queue: usize,
    /// The bytes that wait for the state machine.
    pub apply_queue: usize,
    /// The bytes of values that no snapshot contains yet.
    pub unsaved: u64,
    /// The space for the log.
    pub log_space: DiskSpace,
    /// The space for the database, if there is one.
    pub database_space: DiskSpace,
}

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

/// The way of a message through a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageRoute {
    /// From a role of this node to another node.
    ToPeer,
    /// From another node to the roles of this one.
    FromPeer,
    /// Between the roles of this node.
    Own,
}

/// The result of [`NodeLoad::admit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageAdmission {
    /// The message is ignored, because one of its two nodes has stopped at a fork.
    Forked,
    /// A fetch is not sent, because the node would drop its answer. The link of the peer would not
    /// repeat that answer before the state machine has run out of work.
    Withheld,
    /// The message passes. Only these two roles can be overloaded, and miss it.
    Passes {
        /// Whether the acceptor may receive it.
        to_acceptor: bool,
        /// Whether the learner may receive it.
        to_learner: bool,
    },
}

impl MessageAdmission {
    const TO_ALL: MessageAdmission =
        MessageAdmission::Passes { to_acceptor: true, to_learner: true };

    /// Whether this role receives the message, if it is among its receivers.
    pub fn reaches(self, role: RoleKind) -> bool {
        let MessageAdmission::Passes { to_acceptor, to_learner } = self else { return false };
        match role {
            RoleKind::Acceptor => to_acceptor,
            RoleKind::Learner => to_learner,
            RoleKind::Proposer | RoleKind::Election | RoleKind::SnapshotSync => true,
        }
    }
}

impl NodeLoad {
    /// Decides what happens to a message. `is_forked` says whether its sender or its receiver has
    /// stopped at a fork.
    pub fn admit(
        &self,
        route: MessageRoute,
        is_forked: bool,
        message: &Message,
    ) -> MessageAdmission {
        match (route, message) {
            // A node that has stopped still needs these, to take a snapshot for its backup.
            (MessageRoute::Own, Message::Local(_)) => MessageAdmission::TO_ALL,
            _ if is_forked => MessageAdmission::Forked,
            (MessageRoute::ToPeer, Message::Learner(LearnerMessage::Fetch { .. }))
                if self.would_drop_values() =>
            {
                MessageAdmission::Withheld
            }
            (MessageRoute::ToPeer, _) => MessageAdmission::TO_ALL,
            (MessageRoute::FromPeer | MessageRoute::Own, _) => MessageAdmission::Passes {
                to_acceptor: self.admits_to_acceptor(message),
                to_learner: self.admits_to_learner(route, message),
            },
        }
    }

    /// What the log accepts.
    pub(crate) fn log_capacity(&self) -> LogCapacity {
        if self.log_queue > self.limits.log_queue {
            return LogCapacity::Stalled;
        }
        match self.log_space {
            DiskSpace::Enough if self.database_space == DiskSpace::Full => LogCapacity::Short,
            DiskSpace::Enough => LogCapacity::Open,
            DiskSpace::Short => LogCapacity::Short,
            DiskSpace::Full => LogCapacity::Full,
        }
    }

    /// Whether the state machine has room for queries and watchers.
    pub fn accepts_reads(&self) -> bool {
        self.apply_queue <= self.limits.apply_queue / 2
    }

    /// Whether the node drops chosen values, or soon will.
    fn would_drop_values(&self) -> bool {
        self.log_capacity() == LogCapacity::Stalled
            || self.apply_queue > self.limits.apply_queue / 4 * 3
    }

    /// The acceptor must not create a record that the log cannot accept.
    fn admits_to_acceptor(&self, message: &Message) -> bool {
        let Message::Acceptor(message) = message else { return true };
        match (self.log_capacity(), message) {
            (LogCapacity::Open | LogCapacity::Short, _) => true,
            // The acceptor answers it without writing to disk.
            (_, AcceptorMessage::Confirm { .. }) => true,
            (LogCapacity::Stalled, _) => false,
            // A new leader must get a no-op chosen before it can answer reads.
            (LogCapacity::Full, AcceptorMessage::Accept { value, .. }) => value.size() == 0,
            (LogCapacity::Full, _) => true,
        }
    }

    /// The learner must not pass on more values than the log and the memory can take.
    fn admits_to_learner(&self, route: MessageRoute, message: &Message) -> bool {
        if route == MessageRoute::FromPeer && self.apply_queue > self.limits.apply_queue {
            return false;
        }
        let has_values = match message {
            // The node's own proposals are limited, and have to be chosen before another node can
            // lead.
            Message::Acceptor(_) => route != MessageRoute::Own,
            Message::Learner(LearnerMessage::Fill { .. }) => true,
            Message::Learner(LearnerMessage::Chosen { value, .. }) => value.is_some(),
            _ => false,
        };
        match self.log_capacity() {
            LogCapacity::Open | LogCapacity::Short => true,
            LogCapacity::Stalled => !has_values,
            LogCapacity::Full => !has_values || self.unsaved <= self.limits.unsaved,
        }
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::Batch;
    use paxos_core::{Ballot, LocalMessage, Slot, Time, Value, receivers};

    use super::MessageRoute::{FromPeer, Own, ToPeer};
    use super::*;

    const IDLE: NodeLoad = NodeLoad {
        limits: QueueLimits { log_queue: 100, apply_queue: 100, unsaved: 100 },
        log_queue: 0,
        apply_queue: 0,
        unsaved: 0,
        log_space: DiskSpace::Enough,
        database_space: DiskSpace::Enough,
    };
    const FETCH: Message = Message::Learner(LearnerMessage::Fetch { first: Slot(1) });
    const ACCEPTOR: [RoleKind; 1] = [RoleKind::Acceptor];
    const BOTH: [RoleKind; 2] = [RoleKind::Acceptor, RoleKind::Learner];

    fn accept(value: Value) -> Message {
        Message::Acceptor(AcceptorMessage::Accept { ballot: Ballot::ZERO, slot: Slot(1), value })
    }

    fn commands() -> Message {
        let bytes = vec![7; 9].into();
        accept(Value::Commands(Batch { stamp: Time(1), by: Ballot::ZERO, bytes }))
    }

    fn prepare() -> Message {
        let ballot = Ballot::ZERO;
        Message::Acceptor(AcceptorMessage::Prepare { ballot, first: Slot(1), given_up: None })
    }

    fn missed_by(node: NodeLoad, route: MessageRoute, message: &Message) -> Vec<RoleKind> {
        let admission = node.admit(route, false, message);
        receivers(message).iter().copied().filter(|role| !admission.reaches(*role)).collect()
    }

    #[test]
    fn a_full_disk_takes_no_values() {
        for log_space in [DiskSpace::Enough, DiskSpace::Short] {
            assert_eq!(missed_by(NodeLoad { log_space, ..IDLE }, FromPeer, &commands()), []);
        }
        let full = NodeLoad { log_space: DiskSpace::Full, ..IDLE };
        assert_eq!(missed_by(full, FromPeer, &commands()), ACCEPTOR);
        assert_eq!(missed_by(full, FromPeer, &prepare()), []);
        assert_eq!(missed_by(full, FromPeer, &accept(Value::Noop)), []);
        assert_eq!(missed_by(NodeLoad { unsaved: 101, ..full }, FromPeer, &commands()), BOTH);
    }

    #[test]
    fn a_stalled_log_takes_no_records() {
        let stalled = NodeLoad { log_queue: 101, ..IDLE };
        let confirm = AcceptorMessage::Confirm { ballot: Ballot::ZERO, round: 1 };
        assert_eq!(missed_by(stalled, FromPeer, &commands()), BOTH);
        assert_eq!(missed_by(stalled, Own, &commands()), ACCEPTOR);
        assert_eq!(missed_by(stalled, FromPeer, &prepare()), ACCEPTOR);
        assert_eq!(missed_by(stalled, FromPeer, &Message::Acceptor(confirm)), []);
        assert_eq!(stalled.admit(ToPeer, false, &FETCH), MessageAdmission::Withheld);
    }

    #[test]
    fn a_slow_state_machine_first_stops_reads_then_fetches_and_then_the_learner() {
        let with = |apply_queue| NodeLoad { apply_queue, ..IDLE };
        assert!(with(50).accepts_reads() && !with(51).accepts_reads());
        assert_eq!(with(75).admit(ToPeer, false, &FETCH), MessageAdmission::TO_ALL);
        assert_eq!(with(76).admit(ToPeer, false, &FETCH), MessageAdmission::Withheld);
        assert_eq!(missed_by(with(100), FromPeer, &commands()), []);
        assert_eq!(missed_by(with(101), FromPeer, &commands()), [RoleKind::Learner]);
        assert_eq!(missed_by(with(101), Own, &commands()), []);
    }

    #[test]
    fn only_local_messages_pass_a_fork() {
        for route in [ToPeer, FromPeer, Own] {
            assert_eq!(IDLE.admit(route, true, &commands()), MessageAdmission::Forked);
        }
        let local = Message::Local(LocalMessage::ReportSynced);
        assert_eq!(IDLE.admit(Own, true, &local), MessageAdmission::TO_ALL);
    }
}
