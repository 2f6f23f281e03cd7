//! The inputs and effects of [`Upkeep`](super::Upkeep), and the table that connects it to the other
//! parts of a node. [`receivers`](crate::receivers) is the table for the roles.
//!
//! | from | what | to |
//! |---|---|---|
//! | a role | an effect for which [`UpkeepInput::of_effect`] succeeds | upkeep |
//! | the proposer | [`Effect::Stamps`](crate::Effect::Stamps) | upkeep |
//! | a peer | an [`UpkeepMessage`], except for the following ones | upkeep |
//! | a peer | [`UpkeepMessage::History`] | the fork check, at once |
//! | a peer | [`UpkeepMessage::Members`] | the links; on a witness also election and upkeep |
//! | a peer | [`UpkeepMessage::Survey`] and its answer | the gateway |
//! | a peer | [`UpkeepMessage::Drops`] | the replica |
//! | replica, snapshot store, log, links | the other inputs | upkeep |
//! | upkeep | each [`UpkeepEffect`] | the part that its variant names |

use std::time::Duration;

use bytes::Bytes;

use super::replica_report::ReplicaReport;
use crate::base::ids::{NodeId, Slot, Time};
use crate::base::version::FrameworkVersion;
use crate::cluster::measurements::{LinkMeasurement, Measurements};
use crate::drops::output::DropOutput;
use crate::protocol::comparison::{LiveDigest, OpenDifference};
use crate::protocol::digests::StateDigest;
use crate::protocol::effect::{Effect, Input, LeaderChange, MembershipStatus};
use crate::protocol::key_limits::KeyUsage;
use crate::protocol::local::{DiskCondition, LocalMessage};
use crate::protocol::upkeep_message::HistoryReport;
use crate::protocol::upkeep_message::UpkeepMessage;
use crate::protocol::value::Proposal;
use crate::upkeep::divergence::Divergence;

/// What a driver reads just before each call of [`Upkeep::handle`](super::Upkeep::handle).
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Readings {
    /// The clock of the roles.
    pub now: Time,
    /// The time since 1970 by the clock of the host.
    pub date: Duration,
    /// Whether the log has no room for new values, here or on too many acceptors.
    pub is_log_full: bool,
    /// A number for the current call into the service; `None` while there is none.
    pub service_call: Option<u64>,
    /// Whether the node has stopped serving at a fork.
    pub has_stopped: bool,
    /// Whether a continuous backup may follow the cluster that a switch of the framework would end.
    pub has_outdated_backup: bool,
}

impl Readings {
    /// The readings of an idle node without a problem.
    pub fn at(now: Time, date: Duration) -> Self {
        Readings { now, date, ..Self::default() }
    }
}

/// An input of [`Upkeep`](super::Upkeep).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum UpkeepInput {
    /// The deadline has come. An early call is harmless.
    Timeout,
    /// The links to all peers, every [`Measurements::INTERVAL`] and after each `LinkUp`.
    Measured(Measurements),
    /// The link to a peer has come up.
    LinkUp(NodeId),
    /// A message of a peer. It may be dropped, because the peer repeats it.
    Message(NodeId, UpkeepMessage),
    /// The election role reports its leader.
    Leader(LeaderChange),
    /// The learner reports its memberships. On a witness, a peer has reported the newest one.
    Members(MembershipStatus),
    /// The proposer has refused the proposal with this ticket.
    Refused(u64),
    /// The replica has advanced.
    Applied(Box<ReplicaReport>),
    /// The idempotency keys of the replica.
    Keys(Box<KeyUsage>),
    /// The node has stored a snapshot of its own, or has read the same state again.
    Snapshot(StateDigest),
    /// Why the node lacks a readable snapshot; `None` if it has one again.
    UnreadableSnapshot(Option<String>),
    /// The condition of the log has changed.
    Disk(DiskCondition),
    /// The data directory names this version now.
    FormatStored(FrameworkVersion),
    /// The proposer has given this slot to an announcement of the date.
    Announced(Slot),
    /// See [`Effect::Stamps`](crate::Effect::Stamps).
    Stamps {
        /// The stamp of a batch that gets its slot at that time.
        stamp: Time,
        /// The time by the clock of the roles.
        at: Time,
    },
    /// From the replica or an operator, about the comparison of live states.
    Comparison(ComparisonInput),
    /// From the replica, about commands that fail.
    Drops(DropOutput),
}

impl UpkeepInput {
    /// The input for an effect of a role.
    ///
    /// # Errors
    /// The effect itself, if another part of the node performs it.
    #[inline]
    #[allow(clippy::result_large_err, reason = "a box would cost an allocation for each effect")]
    pub fn of_effect(effect: Effect) -> Result<Self, Effect> {
        match effect {
            Effect::LeaderChanged(change) => Ok(Self::Leader(change)),
            Effect::MembershipChanged(members) => Ok(Self::Members(members)),
            Effect::Refuse { ticket, .. } if ticket >= Duty::FIRST_TICKET => {
                Ok(Self::Refused(ticket))
            }
            Effect::Proposed { ticket, slot } if ticket == Duty::Date.ticket() => {
                Ok(Self::Announced(slot))
            }
            other => Err(other),
        }
    }

    /// The input for a message of a peer.
    ///
    /// # Errors
    /// A report for the `ForkCheck`. It must arrive there before the roles get the next message of
    /// that peer.
    pub fn of_message(from: NodeId, message: UpkeepMessage) -> Result<Self, HistoryReport> {
        match message {
            UpkeepMessage::History(report) => Err(report),
            other => Ok(Self::Message(from, other)),
        }
    }
}

/// An input of the comparison of live states.
#[derive(Clone, Copy, Debug)]
pub enum ComparisonInput {
    /// The replica has applied a `ClusterEntry::Compare` in this slot, and hashes its state.
    Began(Slot),
    /// The digest of a live state, and how long its computation took.
    Digest(LiveDigest, Duration),
    /// The store needs a further such entry. It was busy at the last one, or it can save its live
    /// state only after a new slot.
    Missed,
    /// The live state before this slot is durable. A snapshot from a replay does not count.
    Saved(Slot),
    /// The answer to [`UpkeepEffect::Pause`]: the replica waits before this slot.
    Paused(Slot),
    /// An operator keeps the state of this node, from this slot on. The operator's command repeats
    /// that for as long as it runs.
    Keep(Slot),
}

/// An action that [`Upkeep`](super::Upkeep) requests. The driver performs them in order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum UpkeepEffect {
    /// To a peer.
    Send(NodeId, UpkeepMessage),
    /// To the roles that [`receivers`](crate::receivers) names.
    Local(LocalMessage),
    /// To every role.
    Roles(Input),
    /// To every role that has room for it. A newer input of the same kind follows soon.
    RolesIfIdle(Input),
    /// To the gateway. A new leader has already proposed what must precede its first command.
    Leader(LeaderChange),
    /// To the gateway.
    Paths(Box<Paths>),
    /// To the log: mark the data directory with the format of this version.
    RaiseFormat(FrameworkVersion),
    /// To the fork check: send the report to this peer.
    ReportHistory(NodeId),
    /// To the operator: this node and a peer differ.
    Diverged(Divergence),
    /// To the operator, and to the replica, which stores it: the live state provably differs from
    /// others, or agrees again.
    Difference(Option<OpenDifference>),
    /// To the replica: apply no further slot, or continue. It answers the first with
    /// [`ComparisonInput::Paused`].
    Pause(bool),
    /// To the snapshot store: save the present state, as for an operator.
    TakeSnapshot,
    /// To the replica: make the live state durable. It is repeated until
    /// [`ComparisonInput::Saved`] answers it.
    SaveLiveState,
    /// To the operator: a call into the service does not return, or has returned at last.
    Blocked(bool),
}

/// The links that the requests of a gateway wait for.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Paths {
    /// The link that completes the nearest quorum.
    pub quorum: LinkMeasurement,
    /// The link to the leader.
    pub leader: LinkMeasurement,
    /// The slowest link that an election can need.
    pub slowest: LinkMeasurement,
    /// This node and the peers with working links, if they are no quorum.
    pub minority: Option<Vec<NodeId>>,
}

/// The duties that propose. Their tickets are the highest ones, which no gateway reaches.
#[derive(Clone, Copy, Debug)]
pub(super) enum Duty {
    Drops,
    Date,
    Framework,
    Setting,
    Comparison,
    FirstBatch,
}

impl Duty {
    const FIRST_TICKET: u64 = u64::MAX - Duty::FirstBatch as u64;

    pub(super) fn ticket(self) -> u64 {
        Self::FIRST_TICKET + self as u64
    }

    pub(super) fn propose(self, bytes: Bytes) -> LocalMessage {
        let proposal = Proposal::Commands(bytes);
        LocalMessage::Propose { ticket: self.ticket(), proposal }
    }
}
