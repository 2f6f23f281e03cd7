//! Detects rare situations, so that a test can assert that its run contains the one that it is
//! about. Detection draws no random number and schedules no event, so it changes no trace.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::{Replica, Resignation};
use paxos_core::{Ballot, Envelope, LocalMessage, Message, NodeId, ProposerMessage, Slot, Value};

use super::services::Services;

/// A rare situation that has revealed a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Situation {
    /// A follower is told that its room, which version 2 of the chat has forgotten, begins again.
    FollowedRoomBeginsAgain,
    /// A follower receives the first message of a forgotten room that continues with higher ids.
    ForgottenRoomContinues,
    /// When the faults end, the planned pauses of a client exceed the time that the run has left.
    LongPausesRemain,
    /// The only replica with the newest snapshot loses its disk, after a witness has trimmed slots.
    OnlySnapshotIsLost,
    /// A disk is damaged while a released segment waits for its removal.
    DamagedDiskHasReleasedSegment,
    /// An elected leader resigns, because it cannot learn the slots that an acceptor has trimmed.
    LeaderLacksTrimmedSlots,
    /// A leadership transfer has not occurred within the fault period, and finds no leader.
    OverdueTransferFindsNoLeader,
    /// An acceptor refuses a lease to a higher ballot than that of its current lease.
    HigherBallotGetsNoLease,
    /// While a lease is valid, a phase 2 quorum grants another one to a leader that lacks promises.
    SecondLeaseLacksPromises,
    /// A batch of an older leader follows one of its successor, with a stamp beyond a deadline.
    LateBatchPassesDeadline,
    /// A leader is elected with a lower ballot than that of the last batch, and stamps the log.
    LowerBallotTakesOver,
    /// A node without an acceptor learns that it needs one, but not for the newest membership.
    FormerVoterNeedsAcceptor,
    /// The clients have finished and all nodes agree, but none knows the last chosen slot.
    LastChosenSlotIsUnknown,
    /// A node has stopped serving, because its history has forked.
    NodeStopsAtFork,
    /// A node refuses a fetched snapshot, because it does not continue its history.
    ForkedSnapshotIsRefused,
}

/// The situations of a run so far.
#[derive(Debug, Default)]
pub(super) struct Situations {
    occurred: BTreeSet<Situation>,
    /// The ballot to which each acceptor granted its latest lease.
    lease_holders: BTreeMap<NodeId, Ballot>,
    /// The highest applied slot with a batch, and the ballot that stamped the batch.
    last_batch: (Slot, Ballot),
    /// The last ballot that was elected after a batch of a higher one was applied.
    lower_leader: Option<Ballot>,
}

impl Situations {
    pub(super) fn occurred(&self) -> &BTreeSet<Situation> {
        &self.occurred
    }

    pub(super) fn record(&mut self, situation: Situation) {
        self.occurred.insert(situation);
    }

    /// A role sends a message. `leaders` are the ballots that have won an election.
    pub(super) fn on_send(&mut self, envelope: &Envelope, leaders: &BTreeSet<Ballot>) {
        match envelope.message {
            Message::Local(LocalMessage::Resigned {
                ballot,
                reason: Resignation::MissingSlots(_),
            }) if leaders.contains(&ballot) => {
                self.record(Situation::LeaderLacksTrimmedSlots);
            }
            Message::Local(LocalMessage::Elected { ballot }) if ballot < self.last_batch.1 => {
                self.lower_leader = Some(ballot);
            }
            Message::Proposer(ProposerMessage::Confirmed { ballot, granted, .. }) => {
                if granted {
                    self.lease_holders.insert(envelope.from, ballot);
                } else if self.lease_holders.get(&envelope.from).is_some_and(|held| *held < ballot)
                {
                    self.record(Situation::HigherBallotGetsNoLease);
                }
            }
            _ => {}
        }
    }

    /// A replica receives a value to apply.
    pub(super) fn on_apply(&mut self, replica: &Replica<Services>, slot: Slot, value: &Value) {
        let Value::Commands(batch) = value else { return };
        let (last_slot, last_leader) = self.last_batch;
        if slot <= last_slot {
            return;
        }
        self.last_batch = (slot, batch.by);
        if self.lower_leader == Some(batch.by) {
            self.record(Situation::LowerBallotTakesOver);
        }
        if batch.by < last_leader
            && replica.next() == slot
            && replica.next_deadline().is_some_and(|due| replica.time() < due && due < batch.stamp)
        {
            self.record(Situation::LateBatchPassesDeadline);
        }
    }
}
