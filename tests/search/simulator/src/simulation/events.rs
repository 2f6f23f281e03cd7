//! The queue of simulated events, ordered by time.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use paxos_core::internal::VoteFetch;
use paxos_core::{Envelope, NodeId, RoleKind, Time};

use super::local_order::HeldMessage;
use super::plan::FaultKind;
use super::state_machine::ReplicaTimer;
use super::upkeep::UpkeepEvent;

/// A simulated event.
#[derive(Debug)]
pub(super) enum Event {
    /// A message arrives. A local message is only for the incarnation that sent it.
    Deliver(Box<Envelope>, u64),
    /// A local message that was held back arrives.
    DeliverHeld(Box<HeldMessage>),
    /// Something happens to the upkeep of an incarnation.
    Upkeep(NodeId, u64, Box<UpkeepEvent>),
    /// A timer of the state machine of an incarnation expires.
    Replica(NodeId, u64, ReplicaTimer),
    /// An operator deploys the next program.
    Deploy,
    /// An operator changes the length of leases.
    ChangeLease,
    /// The length of leases that an incarnation has requested reaches its disk.
    WriteLease(NodeId, u64),
    /// An incarnation learns of that.
    LeaseStored(NodeId, u64),
    /// The quiet hours begin if the cluster is idle.
    CheckQuiet,
    /// The timer of a role may have expired.
    Timer(NodeId, RoleKind),
    /// The disk has synced the writes of an incarnation.
    Synced(NodeId, u64),
    /// An incarnation takes a snapshot.
    Snapshot(NodeId, u64),
    /// An incarnation with a full disk checks for free space.
    CheckDiskSpace(NodeId, u64),
    /// A full disk has free space again.
    DiskSpaceFreed(NodeId),
    /// The state machine of an incarnation is no longer busy.
    StateMachineIdle(NodeId, u64),
    /// A fault occurs.
    Fault(FaultKind),
    /// A stopped node restarts.
    Restart(NodeId),
    /// A node without data takes the next step of its rejoin.
    Rejoin(NodeId),
    /// An incarnation shuts down and restarts with another role.
    ChangeRoles(NodeId, u64),
    /// A network partition ends.
    EndPartition(u64),
    /// A client starts its next operation.
    StartOperation(usize),
    /// An attempt of a client times out.
    AttemptTimeout(usize, u64),
    /// A follower polls its node.
    PollFollower(usize),
    /// All faults end.
    EndFaults,
    /// An incarnation reads a page of a promise from its disk.
    ReadVotes(NodeId, u64, Box<VoteFetch>),
}

/// Scheduled events, ordered by time and then by insertion.
#[derive(Debug, Default)]
pub(super) struct Events {
    queue: BinaryHeap<Scheduled>,
    added: u64,
}

impl Events {
    /// Schedules an event.
    pub(super) fn add(&mut self, time: Time, event: Event) {
        self.added += 1;
        self.queue.push(Scheduled { time, order: self.added, event });
    }

    /// The number of scheduled events.
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Removes the next event unless it is later than `until`. Returns its time, its insertion
    /// number and the event.
    pub(super) fn next_until(&mut self, until: Time) -> Option<(Time, u64, Event)> {
        if self.queue.peek()?.time > until {
            return None;
        }
        self.queue.pop().map(|Scheduled { time, order, event }| (time, order, event))
    }
}

#[derive(Debug)]
struct Scheduled {
    time: Time,
    order: u64,
    event: Event,
}

impl Scheduled {
    /// One number compares without a branch.
    fn priority(&self) -> Reverse<u128> {
        Reverse(u128::from(self.time.0) << 64 | u128::from(self.order))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        self.priority().cmp(&other.priority())
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.priority() == other.priority()
    }
}

impl Eq for Scheduled {}
