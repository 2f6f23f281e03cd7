//! The inputs that a role gets from its driver, and the effects that it returns.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::base::ids::Manifest;
use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::cluster::measurements::Measurements;
use crate::cluster::membership::Configurations;
use crate::cluster::status::Status;
use crate::protocol::local::{LocalMessage, ReadLevel};
use crate::protocol::log_fetch::LogFetch;
use crate::protocol::logged_slots::LoggedSlots;
use crate::protocol::record::Record;
use crate::protocol::routing::{Envelope, Message};
use crate::protocol::value::Value;
use crate::protocol::vote_fetch::VoteFetch;

/// A role as its driver sees it: it takes inputs, returns effects and has one deadline. A role that
/// wraps another one passes on every input.
///
/// **The rules for a driver:**
///
/// - Send each [`Effect::Send`] immediately. A message to this node comes back as an input of the
///   roles that [`crate::receivers`] names.
/// - Apply each [`Effect::Apply`] in order.
/// - Pass each [`Persist`], in order, to a writer. The writer appends the records, syncs them and
///   only then sends `then`. A `Persist` without records waits for the earlier ones, too.
/// - After every `handle`, call `next_deadline`. When that time has come, call `handle` with
///   [`Input::Timeout`].
pub trait Role {
    /// Handles one input and appends the resulting effects to `out`. `now` must be read after the
    /// input was taken from the queue, and it must never decrease.
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>);

    /// When the driver must call `handle` with [`Input::Timeout`]; `None` if no timeout is needed.
    fn next_deadline(&self) -> Option<Time>;

    /// Adds the state of this role to a status.
    fn describe(&self, status: &mut Status);

    /// The chosen values that the role has in memory from slot `first` on, and the first slot that
    /// it does not know to be chosen. Default: `None`, because only a learner has them.
    fn chosen_in_memory(&self, first: Slot) -> Option<(ChosenValues<'_>, Slot)> {
        let _ = first;
        None
    }

    /// Checks the state of the role between two inputs, for tests. `now` is the time of the last
    /// input. The error is the name of a broken invariant.
    #[doc(hidden)]
    fn check_invariants(&self, now: Time) -> Result<(), &'static str> {
        let _ = now;
        Ok(())
    }
}

/// The values of consecutive slots.
pub type ChosenValues<'a> = Box<dyn Iterator<Item = &'a Value> + 'a>;

/// An input of a role. The driver passes a message to its receivers, a timeout to one role, and any
/// other input to all roles of the node. Without those, a role keeps the timers of its options and
/// the initial lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A message and the node that sent it. For messages within a node, this is the node itself.
    Message(NodeId, Message),
    /// The deadline has come. An early call is harmless.
    Timeout,
    /// The newest measurements of the links.
    Measured(Measurements),
    /// The length of leases according to the replica: [`crate::service::replica::Replica::lease`].
    Lease(Duration),
    /// The last [`Effect::StoreLease`] is durable.
    LeaseStored,
    /// The priority of this node, or `UpkeepMessage::Priority` of a peer.
    Priority {
        /// The node.
        node: NodeId,
        /// Nodes with a higher number are preferred as leaders.
        priority: u8,
        /// Whether the node has working links to a quorum.
        reaches_quorum: bool,
    },
    /// Whether the log of this node completes no write, so that its acceptor can promise nothing.
    LogStalled(bool),
    /// Whether the replica of this node applies no commands, whatever its log does. A slow log then
    /// does not excuse [`DiskCondition::Stalled`](crate::protocol::local::DiskCondition::Stalled).
    ReplicaStuck(bool),
    /// Whether this node waits for the switch to a version of the framework. Meanwhile it proposes
    /// no higher version of the service, which may need what the switch brings.
    #[doc(hidden)]
    AwaitsSwitch(bool),
    /// The node offers its peers no snapshot that ends before this slot. A replica that differs
    /// from others offers none at all, and a kept one only its live state.
    #[doc(hidden)]
    OldestOffer(Slot),
    /// An operator replaces the state of this node by that of this peer. Until `None` follows, the
    /// node fetches only a snapshot of that peer that covers all slots below this one.
    #[doc(hidden)]
    FetchKeptState(Option<(NodeId, Slot)>),
    /// The stored exports after which the disk has the whole log, oldest first. Peers can fetch
    /// them, but unlike [`LocalMessage::SnapshotsStored`] they keep no values in memory.
    Exports(Vec<Manifest>),
    /// The election role has reported [`Effect::Beat`]. Only the proposer needs it.
    Beat,
    /// From now on, this node announces the date in each of its leaderships, and repeats a refused
    /// announcement. The proposer refuses commands that would overtake one.
    AnnouncesDates,
    /// The newest membership that a peer has reported, as if it governed every slot. Only the
    /// election role of a witness needs it, because no learner informs that role.
    Members(Configurations),
    /// The time that the slowest node takes for a write to its log; zero if it is unknown. A
    /// promise waits for up to two writes, so campaigns get more time. A stall of the log that
    /// lasts as long as such writes does not keep a node from leading.
    WriteTime(Duration),
    /// The learner may evict these values. Only for the drivers of this workspace.
    #[doc(hidden)]
    Logged(LoggedSlots),
}

/// An action that a role requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Send the message immediately.
    Send(Envelope),
    /// Write and sync the records, then send the messages.
    Persist(Persist),
    /// The slot is chosen, and all slots below it were applied before. Apply it.
    Apply {
        /// The slot: one more than in the previous `Apply`, or the `next` of the previous
        /// `Restore`.
        slot: Slot,
        /// The chosen value.
        value: Value,
    },
    /// Replace the state of the replica by that of the newest snapshot stored on this node.
    Restore {
        /// The first slot that the snapshot does not cover. The next `Apply` has this slot.
        next: Slot,
    },
    /// Send a chunk of a snapshot stored on this node, as `SnapshotMessage::Chunk`.
    ReadChunk {
        /// The receiver.
        to: NodeId,
        /// The snapshot.
        snapshot: Manifest,
        /// The position of the chunk in bytes.
        offset: u64,
        /// The length of the chunk in bytes.
        bytes: u64,
    },
    /// Append a chunk to a snapshot that is being fetched, and answer with
    /// [`LocalMessage::ChunkWritten`]. After the last chunk: verify the snapshot, store and sync
    /// it, and send [`LocalMessage::Restored`] to the learner.
    WriteChunk {
        /// The snapshot.
        snapshot: Manifest,
        /// The position of the chunk in bytes; 0 starts a new snapshot.
        offset: u64,
        /// The content of the chunk.
        bytes: Bytes,
    },
    /// The leader has assigned a slot to a batch. If another value is chosen for that slot, the
    /// batch is certainly not applied.
    Proposed {
        /// The gateway's number for the request.
        ticket: u64,
        /// The only slot in which the batch can be chosen.
        slot: Slot,
    },
    /// A batch or a read was rejected. It certainly has no effect.
    Refuse {
        /// The gateway's number for the request.
        ticket: u64,
        /// The reason.
        refusal: Refusal,
    },
    /// A read can be answered once every slot below `next` is applied.
    ReadReady {
        /// The gateway's number for the request.
        ticket: u64,
        /// The first slot that the read does not wait for.
        next: Slot,
        /// How the leader confirmed the read.
        level: ReadLevel,
    },
    /// This node reports its leader: after a change, after a phase of an election, or after a
    /// failed transfer.
    LeaderChanged(LeaderChange),
    /// A problem that needs an operator, described in this text.
    Alarm(String),
    /// The memberships have changed, or the newest one is settled.
    MembershipChanged(MembershipStatus),
    /// Replace the stored length of leases in one step, sync it, and answer with
    /// [`Input::LeaseStored`]. At each start, pass the stored length to
    /// [`Acceptor::with_stored_lease`](crate::Acceptor::with_stored_lease).
    StoreLease(Duration),
    /// Read chosen values from the log on disk, and send [`LogFetch::answer`]. A busy driver may
    /// drop it. Only a learner [`with_log_on_disk`](crate::Learner::with_log_on_disk) asks.
    ReadLog(LogFetch),
    /// This node has sent its heartbeats. Periodic work that is done now needs no wake-up and no
    /// packet of its own. Only a role [`with_beat`](crate::Election::with_beat) reports it.
    Beat {
        /// The peers with punctual heartbeats. Until the next beat, they need no probes.
        punctual: Vec<NodeId>,
    },
    /// The stamps of this leader continue from `stamp` at the local time `at`. Pass it on as
    /// [`UpkeepInput::Stamps`](crate::upkeep::UpkeepInput::Stamps). Only a proposer that has got
    /// an announcement of the date reports it.
    Stamps {
        /// The stamp of a batch that gets its slot at that time.
        stamp: Time,
        /// The time by the clock of the roles.
        at: Time,
    },
    /// Answer a `Prepare` from the log on disk. Only the drivers of this workspace get it.
    #[doc(hidden)]
    ReadVotes(VoteFetch),
}

impl Effect {
    /// How long work with this interval waits for the next [`Beat`](Self::Beat).
    #[doc(hidden)]
    pub fn beat_timeout(interval: Duration) -> Duration {
        interval.saturating_add(interval / 5)
    }

    /// Sends a message to the roles of the same node.
    pub(crate) fn local(node: NodeId, message: LocalMessage) -> Effect {
        Effect::Send(Envelope::local(node, message))
    }
}

/// The memberships that a learner knows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MembershipStatus {
    /// The memberships, from the current to the newest.
    pub configurations: Configurations,
    /// Whether the newest membership governs and enough of its replicas have snapshots of all
    /// earlier slots. Removed nodes are then no longer needed: connections from them are refused,
    /// and they get no messages.
    pub settled: bool,
}

/// Records to write and sync, and messages to send after the sync.
///
/// An acceptor can send a promise or a vote only inside a `Persist`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[must_use = "the messages inside would never be sent"]
pub struct Persist {
    /// The records to append. If there are none, `then` still waits for the earlier records.
    pub records: Vec<Record>,
    /// The messages to send once these records and all earlier ones are synced.
    pub then: Vec<Envelope>,
}

/// Why a proposer rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// This node does not lead, or it accepts no commands because it transfers its leadership.
    #[error("this node does not lead")]
    NotLeader,
    /// A queue is full, or the date must be announced first.
    #[error("the queue is full: try again")]
    Busy,
}

/// The leader as one node sees it, with the reason for the report.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaderChange {
    /// The ballot of the current leader; `None` if the node knows no leader.
    pub leader: Option<Ballot>,
    /// The reason, as text.
    pub why: String,
    /// The phase of the election that ended with this change, and its duration.
    pub took: Option<ElectionPhase>,
}

impl LeaderChange {
    /// Precedes the successor in the reason for a transfer. The record has no other field for the
    /// reason, and clients of other releases read it, so these words are a part of the protocol.
    pub(crate) const TRANSFERRED: &str = "it transferred leadership to";

    /// Whether the node reports that it has transferred its leadership.
    #[doc(hidden)]
    pub fn is_transfer(&self) -> bool {
        self.why.contains(Self::TRANSFERRED)
    }

    /// The effect that reports a change, with its reason.
    pub(crate) fn effect(leader: Option<Ballot>, why: String) -> Effect {
        Effect::LeaderChanged(LeaderChange { leader, why, took: None })
    }

    /// The same, with the duration of the phase that ended.
    pub(crate) fn effect_after(
        phase: ElectionPhase,
        leader: Option<Ballot>,
        why: String,
    ) -> Effect {
        Effect::LeaderChanged(LeaderChange { leader, why, took: Some(phase) })
    }
}

/// A phase of an election, measured by the node that performs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ElectionPhase {
    /// From the last heartbeat of the old leader until it was suspected: T_detect.
    Detect(Duration),
    /// From the loss or transfer of leadership until this node was elected: T_elect.
    Elect(Duration),
    /// From the election of this node until its proposer knows that the first slot of its
    /// leadership is chosen: T_ready. It does not include the time to apply that slot.
    Ready(Duration),
}
