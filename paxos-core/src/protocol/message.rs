//! The messages between the roles of different nodes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Slot, Time};
use crate::base::payload;
use crate::protocol::record::Synced;
use crate::protocol::value::Value;

#[doc(hidden)]
pub use crate::base::ids::Manifest;

/// Messages to an acceptor. The proposer repeats all of them after a timeout.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AcceptorMessage {
    /// Phase 1a: asks for a promise and for the values accepted from slot `first` on.
    Prepare {
        /// The ballot to promise.
        ballot: Ballot,
        /// The first slot to report.
        first: Slot,
        /// In a leadership transfer: the ballot that the previous leader gave up. Its lease does
        /// not block this campaign.
        given_up: Option<Ballot>,
    },
    /// Phase 2a: asks the acceptor to accept a value. The learner of the same node receives it too.
    Accept {
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The slot of the proposal.
        slot: Slot,
        /// The proposed value.
        value: Value,
    },
    /// The leader asks periodically whether the acceptor has promised a higher ballot. With the
    /// answer, the acceptor can grant a lease.
    Confirm {
        /// The ballot of the leader.
        ballot: Ballot,
        /// The number of the round, as a [`RoundId`](crate::protocol::round_id::RoundId).
        round: u64,
    },
    /// Enough replicas
    /// ([`Membership::has_enough_snapshots`](crate::Membership::has_enough_snapshots)) have a
    /// synced snapshot of every slot below `below`. An acceptor without a replica on its node trims
    /// these slots.
    Trim {
        /// The first slot to keep.
        below: Slot,
    },
}

/// Messages to a proposer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProposerMessage {
    /// Phase 1b. If it is lost, the proposer repeats its `Prepare`.
    Promise(Promise),
    /// A rejection. If it is lost, the next repetition of the rejected message causes another one.
    Nack {
        /// The ballot that was rejected.
        ballot: Ballot,
        /// The higher ballot that the acceptor has promised.
        promised: Ballot,
    },
    /// The acceptor has promised no higher ballot. If the message is lost, the next `Confirm`
    /// causes another one.
    Confirmed {
        /// The ballot of the leader, with the life tag of the acceptor.
        ballot: Ballot,
        /// The number of the `Confirm` round.
        round: u64,
        /// Whether the acceptor also grants a lease.
        granted: bool,
    },
}

/// One page of a promise.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// The promised ballot, with the [life tag](crate::base::life::Life::mark) of the acceptor.
    pub ballot: Ballot,
    /// The first slot that this page reports.
    pub first: Slot,
    /// The first slot of the next page; `None` if this page reaches the end of the log.
    pub next: Option<Slot>,
    /// All slots before this one are chosen and trimmed, so the acceptor does not report them. A
    /// node that lacks them must learn them.
    pub trimmed: Slot,
    /// All values accepted in the slots of this page, in order.
    pub accepted: Vec<AcceptedValue>,
}

/// A value that an acceptor accepted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AcceptedValue {
    /// The slot.
    pub slot: Slot,
    /// The highest ballot under which the acceptor accepted a value in this slot.
    pub ballot: Ballot,
    /// The value.
    pub value: Value,
}

/// Messages to a learner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LearnerMessage {
    /// Phase 2b: a vote. It goes only to the learner on the leader's node. If it is lost, the
    /// leader repeats its `Accept`.
    Accepted {
        /// The accepted ballot, with the [life tag](crate::base::life::Life::mark) of the acceptor.
        ballot: Ballot,
        /// The slot of the value.
        slot: Slot,
    },
    /// A slot is chosen. A learner that misses this message fetches the value.
    Chosen {
        /// A ballot under which the slot was chosen.
        ballot: Ballot,
        /// The slot.
        slot: Slot,
        /// The value. Learners on the nodes of the slot's acceptors get `None`, since they receive
        /// the value with the `Accept`. A learner that missed the `Accept` fetches the value.
        value: Option<Value>,
    },
    /// Asks for the chosen values from slot `first` on. The learner repeats it after a timeout.
    Fetch {
        /// The first slot that is missing.
        first: Slot,
    },
    /// The answer to a `Fetch`.
    Fill {
        /// The slot of the first value.
        first: Slot,
        /// The chosen values of consecutive slots. Each comes with a ballot: the value was chosen
        /// under this ballot or a lower one.
        chosen: Vec<(Ballot, Value)>,
        /// The first slot that the answering learner does not know to be chosen.
        end: Slot,
        /// Set only if the requested slots are trimmed: the learner needs a snapshot that covers
        /// every slot below this one.
        snapshot: Option<Slot>,
    },
}

/// Messages between the election roles of two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ElectionMessage {
    /// Shows that the sender is alive. The learner of the receiving node gets it too. It is sent
    /// periodically.
    Heartbeat(Heartbeat),
    /// The leader has transferred leadership: the receiver campaigns immediately. If the message is
    /// lost, any node campaigns after the usual timeout.
    TimeoutNow {
        /// The ballot that the leader gave up.
        ballot: Ballot,
    },
}

/// The state of a node, which it sends periodically to every other node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// How many times the sender has started.
    pub incarnation: u64,
    /// The number of this heartbeat, counted since the sender started.
    pub sequence: u64,
    /// The sender's clock when it sent the heartbeat.
    pub sent: Time,
    /// The ballot under which the sender leads, if it leads.
    pub leading: Option<Ballot>,
    /// The ballot of the leader that the sender follows, or its own ballot if it leads. `None`: the
    /// sender knows no leader.
    pub leader: Option<Ballot>,
    /// The first slot that the sender does not know to be chosen.
    pub next: Slot,
    /// The first slot that the sender's newest synced snapshot does not cover; 0 if it has no
    /// snapshot.
    pub snapshot_end: Slot,
    /// How far the log of the sender's acceptor is synced.
    pub synced: Synced,
    /// The checksum of the newest synced snapshot.
    pub checksum: u32,
    /// The highest version of the service that the sender's program supports.
    pub service_version: u32,
    /// Whether the sender can lead: its role allows it, its disk works, and it is not missing
    /// trimmed slots that another candidate has.
    pub can_lead: bool,
    /// Whether the sender's disk is full, so that it accepts no new values.
    pub full: bool,
    /// Whether the sender leads and waits for its successor. The other nodes answer with a
    /// heartbeat at once, which reports how far they are.
    pub transferring: bool,
}

/// Messages for the transfer of snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SnapshotMessage {
    /// Asks for a chunk of a snapshot. The receiver of the snapshot repeats it after a timeout.
    FetchChunk {
        /// The first slot that the snapshot does not cover.
        end: Slot,
        /// The position of the chunk in bytes.
        offset: u64,
    },
    /// The requested chunk, or the first chunk of a newer snapshot.
    Chunk {
        /// The snapshot.
        snapshot: Manifest,
        /// The position of the chunk in bytes.
        offset: u64,
        /// The content of the chunk.
        #[serde(with = "payload")]
        bytes: Bytes,
    },
}
