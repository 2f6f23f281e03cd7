//! Messages between the roles of one node.
//!
//! They may overtake each other, so a driver needs no common queue. A role keeps the highest ballot
//! or slot, and acts on an early report once it applies. A driver only repeats `DiskCondition`, and
//! keeps `Suspected` and `Trusted` for one node in order.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Manifest, NodeId, Slot, Time};
use crate::cluster::membership::Configurations;
use crate::protocol::record::Synced;
use crate::protocol::value::Proposal;

/// Messages between the roles of one node. They are lost only if the process crashes. They can
/// overtake each other, and reach their receivers at different times.
///
/// Two kinds of reports do not show which one is newer, so the last one to arrive counts. The
/// driver repeats `DiskCondition`, and keeps the order of `Suspected` and `Trusted` for one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LocalMessage {
    /// Gateway to proposer: propose this value. The date of an
    /// `Announcement` advances while it waits for a slot.
    Propose {
        /// The gateway's number for the request.
        ticket: u64,
        /// The value.
        proposal: Proposal,
    },
    /// Gateway to learner: a read that must see every command acknowledged before it.
    Read {
        /// The gateway's number for the request.
        ticket: u64,
        /// How the leader confirms the read.
        level: ReadLevel,
    },
    /// Learner to proposer: the same read with its stamp.
    ConfirmRead {
        /// The gateway's number for the request.
        ticket: u64,
        /// The first slot not known to be chosen when the learner received the read.
        next: Slot,
        /// How the leader confirms the read.
        level: ReadLevel,
    },
    /// Learner to proposer, election and snapshot sync: more slots are known to be chosen.
    Advanced {
        /// The first slot not known to be chosen.
        next: Slot,
        /// The memberships that govern from `next` on.
        configurations: Configurations,
        /// Replicated time: the highest stamp below `next`.
        clock: Time,
    },
    /// Learner to snapshot sync and election: a peer has trimmed slots that are missing here. It
    /// offers a snapshot.
    MissingSlots {
        /// The peer; this node itself if it gets the values and needs no snapshot.
        peer: NodeId,
        /// The first slot that the snapshot does not cover.
        end: Slot,
    },
    /// Driver to snapshot sync: these snapshots are stored and synced, oldest first.
    SnapshotsStored {
        /// The snapshots.
        snapshots: Vec<Manifest>,
    },
    /// Driver to snapshot sync, at the start: this part of a peer's snapshot is stored and intact.
    PartialSnapshot {
        /// The snapshot.
        snapshot: Manifest,
        /// The number of bytes stored, from the beginning of the snapshot.
        offset: u64,
    },
    /// Driver to snapshot sync: a chunk of a fetched snapshot is written.
    ChunkWritten {
        /// The first slot that the snapshot does not cover.
        end: Slot,
        /// The number of bytes written so far; 0 if the snapshot was corrupt.
        offset: u64,
    },
    /// Driver to proposer: the replica has applied a slot, and its next timer may have changed.
    ServiceDeadline {
        /// The first slot that is not applied.
        next: Slot,
        /// When the next timer is due, in replicated time: `Replica::next_deadline`.
        at: Option<Time>,
    },
    /// Driver to proposer: more scheduled messages are due than the last slot could run. The next
    /// batch follows at once, although batches without commands usually keep a distance.
    ServiceBacklog {
        /// The first slot that is not applied.
        next: Slot,
    },
    /// Driver to learner: a fetched snapshot is stored and synced. The learner continues after it.
    Restored(Restored),
    /// Snapshot sync to acceptor, learner and election: synced snapshots cover these slots.
    SnapshotsDurable {
        /// The first slot that the newest snapshot does not cover.
        end: Slot,
        /// The first slot that the oldest snapshot does not cover. Slots below may be trimmed.
        oldest: Slot,
        /// The checksum of the newest snapshot.
        checksum: u32,
    },
    /// Election to acceptor: report how far the log is synced.
    ReportSynced,
    /// Acceptor to election: the log is synced this far.
    Synced(Synced),
    /// Learner to proposer: enough replicas have a synced snapshot of every slot below `below`.
    TrimAllowed {
        /// The first slot to keep.
        below: Slot,
    },
    /// Learner to election: the newest membership governs, and enough of its replicas have
    /// snapshots of all earlier slots. Removed nodes are no longer needed.
    Settled {
        /// The first slot that the newest membership governs.
        from: Slot,
    },
    /// Acceptor to proposer and election: the acceptor has promised this ballot.
    BallotPromised {
        /// The ballot.
        ballot: Ballot,
    },
    /// Election to proposer: start a campaign.
    Campaign {
        /// In a leadership transfer: the ballot that the previous leader gave up.
        given_up: Option<Ballot>,
    },
    /// Election to proposer: stop leading under this ballot.
    Resign {
        /// The ballot.
        ballot: Ballot,
    },
    /// Election to proposer: the clock of this node has stopped for some time. A lease measured
    /// with it may have expired.
    ClockStopped,
    /// Gateway to election: transfer leadership to another node, if this one leads.
    Transfer {
        /// The successor; `None`: the first suitable node that has caught up.
        to: Option<NodeId>,
    },
    /// Election to proposer: accept no more commands, and report when all proposals are chosen.
    PauseProposals {
        /// The leader's ballot.
        ballot: Ballot,
        /// When the leader accepts commands again if the transfer has not succeeded.
        until: Time,
    },
    /// Election to proposer: give up the ballot and tell the successor to campaign.
    TransferTo {
        /// The leader's ballot.
        ballot: Ballot,
        /// The successor.
        to: NodeId,
    },
    /// Proposer to election: all proposals of this leader are chosen, and no more will follow.
    ProposalsChosen {
        /// The leader's ballot.
        ballot: Ballot,
        /// The first slot without a proposal.
        next: Slot,
    },
    /// Proposer to election: a phase 1 quorum has promised the ballot. This node leads.
    Elected {
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// Proposer to election: the proposer has given up the ballot, whether it was elected or not.
    Resigned {
        /// The ballot.
        ballot: Ballot,
        /// The reason.
        reason: Resignation,
    },
    /// Proposer to election: the first slot of this leadership is chosen. It may not be applied
    /// yet.
    Ready {
        /// The ballot.
        ballot: Ballot,
    },
    /// External detector to election: the given node is suspected. It can be any node, including
    /// the one that receives this message.
    Suspected {
        /// The suspected node.
        node: NodeId,
        /// The reason, as text.
        why: String,
    },
    /// External detector to election: the given node is no longer suspected.
    Trusted {
        /// The trusted node.
        node: NodeId,
    },
    /// Driver to election: the host of a peer reports that the peer's port is closed. Its process
    /// has probably ended.
    PortClosed {
        /// The peer.
        node: NodeId,
    },
    /// Driver to election: the condition of this node's disk. The driver repeats it.
    DiskCondition {
        /// The condition.
        condition: DiskCondition,
    },
}

/// The guarantee of a read.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum ReadLevel {
    /// The state contains every command that was acknowledged before the read began. For this, a
    /// quorum has confirmed after the read arrived that it has promised no higher ballot.
    #[default]
    Linearizable,
    /// The same guarantee while clocks drift less than the membership allows: the leader holds a
    /// lease. Without a lease, a quorum confirms the read.
    Lease,
    /// Any replica answers from its own state, which may lack recent commands. The roles never
    /// receive such a read.
    Stale,
}

impl ReadLevel {
    /// Every level.
    #[doc(hidden)]
    pub const ALL: [ReadLevel; 3] = [ReadLevel::Linearizable, ReadLevel::Lease, ReadLevel::Stale];

    /// Its name on the command line and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            ReadLevel::Linearizable => "linearizable",
            ReadLevel::Lease => "lease",
            ReadLevel::Stale => "stale",
        }
    }
}

/// What a learner needs from a snapshot to continue after it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Restored {
    /// The first slot that the snapshot does not cover.
    pub next: Slot,
    /// Replicated time: the highest stamp below `next`.
    pub clock: Time,
    /// The memberships that govern from `next` on.
    pub configurations: Configurations,
}

impl Restored {
    /// The state without a snapshot: the log starts at its first slot.
    pub fn nothing(genesis: Configurations) -> Self {
        Restored { next: Slot::FIRST, clock: Time(0), configurations: genesis }
    }
}

/// Why a proposer gave up its ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Resignation {
    /// Acceptors have promised this higher ballot. Either the others form no quorum, or the
    /// proposer campaigns again with a ballot above it.
    Outvoted(Ballot),
    /// No quorum has answered for this long.
    NoQuorum(Duration),
    /// An acceptor has trimmed the slots below this one, and this node could not learn them in
    /// time.
    MissingSlots(Slot),
    /// The election role requested it.
    Requested,
    /// Leadership was transferred to the given node.
    Transferred(NodeId),
}

/// Whether the disk of a node can write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DiskCondition {
    /// The disk works.
    #[default]
    Healthy,
    /// Writes do not complete.
    Stalled,
    /// There is no space for new values.
    Full,
}
