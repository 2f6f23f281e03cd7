//! The messages between a client and a node: the hello, requests and responses.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use paxos_core::internal::{
    ClusterId, CommandPlace, Descent, FILTER_BYTES_MAX, FILTERS_MAX, HistoryMark, KeepProgress,
    LeaseChange, Life, Manifest, Operation, Outcome, Page, ResultRecord, payload,
};
use paxos_core::{
    FrameworkVersion, KeyLimitsChange, NodeId, Position, ReadLevel, Rejection, Slot, TopicFilter,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::change::MembershipRequest;
use super::reports::{ChangeRecord, MembersReport};
use super::status::{HeartbeatPage, NodeStatus};
use super::unavailable::Unavailable;
use crate::wire::backup::{BackupProgress, LogPage, LogPageRequest};
use crate::wire::drops::FailurePage;

/// The first frame of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientHello {
    /// The newest protocol version that the client supports.
    pub version: u32,
}

/// The answer to a [`ClientHello`]: the connection is up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientWelcome {
    /// The protocol version used on this connection.
    pub version: u32,
    /// The cluster.
    pub cluster: ClusterId,
    /// The service that the cluster runs.
    pub service: String,
    /// The answering node.
    pub node: NodeId,
    /// The leader, as far as the answering node knows.
    pub leader: Option<NodeId>,
    /// The first slot governed by the membership with `addresses`.
    pub from: Slot,
    /// The addresses of the nodes, as far as the answering node knows.
    pub addresses: BTreeMap<NodeId, String>,
    /// The number of requests that may be in progress on this connection. The node refuses further
    /// requests as busy.
    pub requests: u64,
}

impl ClientWelcome {
    /// Whether the next frame has the types of the service.
    pub(crate) fn precedes_types(&self) -> bool {
        self.version >= FrameworkVersion::V5.protocol()
    }
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest {
    /// Chosen by the client, unique among its requests in flight. The response carries the same id.
    pub id: u64,
    /// How long the client waits for the response, in milliseconds.
    pub timeout_ms: u64,
    /// The requested operation.
    pub call: Call,
}

/// The operations that a client can request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Append an operation to the log.
    Operate(Operation),
    /// Read the state.
    Query {
        /// The encoded query.
        #[serde(with = "payload")]
        query: Bytes,
        /// The guarantee that the answer must meet.
        level: ReadLevel,
        /// For [`ReadLevel::Stale`]: the node answers as soon as it has applied every slot below
        /// this one.
        next: Slot,
    },
    /// Return the frozen part of the status of the node.
    Status,
    /// Check that the node is reachable. Its endpoint answers immediately.
    Ping,
    /// Return the first slot that a state need not have applied to contain everything answered
    /// before this request. A gateway sends this to the gateway of the leader and then reads its
    /// own state.
    ReadIndex {
        /// How the leader confirms that it still leads.
        level: ReadLevel,
    },
    /// Transfer leadership to another node. For admins only.
    Transfer {
        /// The current leader, as far as the client knows. If another node leads by now, nothing
        /// happens, so a repeated request transfers leadership only once.
        from: NodeId,
        /// The successor; `None`: the first voter that has caught up.
        to: Option<NodeId>,
    },
    /// Change the membership. For admins only, except for a rejoin.
    Reconfigure(Box<MembershipRequest>),
    /// Return the next events after a position as soon as there are any, or no events once the
    /// timeout of the request has passed. The node answers from the state that it has applied
    /// itself.
    Watch {
        /// The topics to watch.
        topics: Vec<TopicFilter>,
        /// Only events after this position are returned.
        after: Position,
        /// The maximum number of events to return. With 0, the node only checks the access.
        max: u64,
    },
    /// Return the membership that the node knows.
    Members,
    /// Return the leader changes that the node remembers.
    Changes,
    /// Take a snapshot on this node. For admins only.
    TakeSnapshot,
    /// Return a chunk of a snapshot stored on this node. For admins only.
    SnapshotChunk {
        /// The first slot that the snapshot does not cover; `None`: the newest snapshot.
        end: Option<Slot>,
        /// The offset of the chunk in the snapshot, in bytes.
        offset: u64,
    },
    /// Return the other fields of the status.
    Details,
    /// Propose a change of the lease. Only an admin may ask, and only the leader. The details show
    /// when the change is applied.
    ChangeLease(LeaseChange),
    /// Return the [`HeartbeatPage`] that begins with this number.
    Heartbeats(u64),
    /// Propose a change of the limits on idempotency keys, with the rules of `ChangeLease`.
    ChangeKeyLimits(KeyLimitsChange),
    /// Return a [`LogPage`]. Only an admin may ask.
    ReadLog(LogPageRequest),
    /// Note the progress of a continuous backup. Only an admin may ask.
    ReportBackup(BackupProgress),
    /// Return the life of a member, or why it cannot rejoin.
    Life(NodeId),
    /// Compare the applied slots with the log of a backup. Only an admin may ask.
    CompareHistory(HistoryMark),
    /// Forget the continuous backups that no longer report. Only an admin may ask.
    ForgetBackups,
    /// Return a command in which the node has failed. Only an admin may ask.
    ReadFailure {
        /// The command.
        place: CommandPlace,
        /// The bytes of its JSON that the caller has.
        offset: usize,
    },
    /// Return hashes of the results of these slots, if the node still has them. Only an admin may
    /// ask.
    ReadResults(Range<Slot>),
    /// Let all replicas take the state that the called node has after this slot, and return how far
    /// they are. The order ends unless the call is repeated. Only an admin may ask.
    KeepState(Slot),
}

impl Call {
    /// Whether only an admin may call it.
    pub fn needs_admin(&self) -> bool {
        matches!(
            self,
            Call::Reconfigure { .. }
                | Call::Transfer { .. }
                | Call::TakeSnapshot
                | Call::SnapshotChunk { .. }
                | Call::ChangeLease(_)
                | Call::ChangeKeyLimits(_)
                | Call::ReadLog(_)
                | Call::ReportBackup(_)
                | Call::CompareHistory(_)
                | Call::ForgetBackups
                | Call::ReadFailure { .. }
                | Call::ReadResults(_)
                | Call::KeepState(_)
        )
    }

    /// Whether the called node answers it without its gateway. Such a call is never relayed, and
    /// travels in a JSON frame.
    #[inline]
    pub fn bypasses_gateway(&self) -> bool {
        matches!(
            self,
            Call::Details
                | Call::ChangeLease(_)
                | Call::Heartbeats(_)
                | Call::ChangeKeyLimits(_)
                | Call::ReadLog(_)
                | Call::ReportBackup(_)
                | Call::Life(_)
                | Call::CompareHistory(_)
                | Call::ForgetBackups
                | Call::ReadFailure { .. }
                | Call::ReadResults(_)
                | Call::KeepState(_)
        )
    }

    /// Whether it uses the service, so that a replica with a wrong state must refuse it.
    pub fn uses_service(&self) -> bool {
        matches!(self, Call::Operate(_) | Call::Query { .. } | Call::Watch { .. })
    }

    /// Whether the called node must answer from its own state.
    pub fn needs_state_here(&self) -> bool {
        match self {
            Call::Query { level, .. } => *level == ReadLevel::Stale,
            Call::TakeSnapshot | Call::SnapshotChunk { .. } | Call::Watch { .. } => true,
            _ => false,
        }
    }

    /// Whether the request concerns the called node itself, so that no other node can answer it.
    pub fn is_for_called_node(&self) -> bool {
        matches!(
            self,
            Call::Status
                | Call::Members
                | Call::Changes
                | Call::TakeSnapshot
                | Call::SnapshotChunk { .. }
                | Call::Watch { .. }
        )
    }

    /// The size of the command, query or topics in bytes, which `COMMAND_MAX` limits.
    #[inline]
    pub fn payload_size(&self) -> usize {
        match self {
            Call::Operate(Operation::RunOnce { key, command }) => key.size() + command.len(),
            Call::Operate(operation) => operation.command().map_or(0, Bytes::len),
            Call::Query { query, .. } => query.len(),
            Call::Watch { topics, .. } => topics.iter().map(TopicFilter::size).sum(),
            _ => 0,
        }
    }

    /// The approximate size in bytes that counts towards the limits of queues and batches.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Call::Operate(operation) => operation.size(),
            Call::Reconfigure(request) => 64 * request.membership.members.len(),
            _ => self.payload_size() + 32,
        }
    }

    /// Whether it appends an entry to the log.
    pub fn is_logged(&self) -> bool {
        matches!(self, Call::Operate(_) | Call::Reconfigure { .. })
    }
}

/// The response to a [`ClientRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse {
    /// The id of the request.
    pub id: u64,
    /// The leader, as far as the answering node knows.
    pub leader: Option<NodeId>,
    /// The result.
    pub response: Response,
}

/// The id of messages that answer no request. The ids of requests begin at 1.
pub const NOTIFICATION_ID: u64 = 0;

/// A leader treats a ping with this id as a request to open a session. Other nodes answer the ping.
/// So a client can send it with its hello to every node, before it knows the leader.
/// That saves a round trip.
pub(crate) const EARLY_OPEN_ID: u64 = u64::MAX;

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The operation was logged and applied.
    Done(Outcome),
    /// The answer to a query.
    Answer {
        /// The encoded answer.
        #[serde(with = "payload")]
        answer: Bytes,
        /// The guarantee that the answer meets.
        level: ReadLevel,
        /// The first slot that the state that was read has not applied.
        next: Slot,
        /// For [`ReadLevel::Stale`]: the state contains everything that was answered up to this
        /// many milliseconds ago, by the clock of the answering node; `None`: unknown.
        behind_ms: Option<u64>,
    },
    /// The answer to [`Call::Status`].
    Status(#[serde(with = "super::status_parts")] Box<NodeStatus>),
    /// The request had no effect and never will.
    Refused(Refused),
    /// The request may have had an effect, or may still have one. For a query: the node had relayed
    /// it to [`ClientResponse::leader`], and has lost that leader.
    Unknown {
        /// Why the outcome is unknown.
        why: Unavailable,
    },
    /// The answer to a ping.
    Pong,
    /// The answer to [`Call::ReadIndex`]: a state that has applied every slot below `next` is
    /// recent enough.
    Index {
        /// The first slot that need not be applied.
        next: Slot,
        /// How the leader confirmed it.
        level: ReadLevel,
    },
    /// The node that the transfer named no longer leads.
    Leader {
        /// The current leader.
        leader: NodeId,
    },
    /// A snapshot of every slot below this one is being taken, or exists already.
    TakingSnapshot {
        /// The first slot that it does not cover.
        end: Slot,
    },
    /// A chunk of a snapshot.
    SnapshotChunk {
        /// The snapshot.
        snapshot: Manifest,
        /// The bytes from the requested offset on; empty at the end of the snapshot.
        #[serde(with = "payload")]
        bytes: Bytes,
    },
    /// Events.
    Watched(Page),
    /// The membership, as far as the node knows.
    Members(Box<MembersReport>),
    /// The latest leader changes that the node saw, oldest first.
    Changes(Vec<ChangeRecord>),
    /// Sent without a request, with the id `NOTIFICATION_ID`, when the addresses of the nodes
    /// change.
    AddressesChanged {
        /// The first slot governed by the membership with these addresses. Clients ignore the
        /// message if they know a later one.
        from: Slot,
        /// The address of each node.
        addresses: BTreeMap<NodeId, String>,
    },
    /// The answer to [`Call::Details`].
    Details(Box<NodeStatus>),
    /// The change is passed to the proposer. It is lost if the leader fails.
    Proposed,
    /// The answer to [`Call::Heartbeats`].
    Heartbeats(HeartbeatPage),
    /// The answer to [`Call::ReadLog`]; `None` if the node does not have the slot.
    Log(Option<LogPage>),
    /// The answer to [`Call::ReportBackup`].
    Noted,
    /// The answer to [`Call::Life`].
    Life {
        /// The first slot of the newest membership.
        from: Slot,
        /// The life that is a member of it.
        life: Life,
    },
    /// The answer to [`Call::CompareHistory`]; `None` if the node has fewer slots.
    History(Option<Descent>),
    /// The answer to [`Call::ForgetBackups`], with their numbers.
    Forgotten(Vec<u64>),
    /// The answer to [`Call::ReadFailure`]; `None` if the node has no such report.
    Failure(Option<Box<FailurePage>>),
    /// The answer to [`Call::ReadResults`]. It may cover only the first of the slots.
    Results(Vec<ResultRecord>),
    /// The answer to [`Call::KeepState`], for each replica. It is empty while the node does not
    /// have that order: at the first call, and after a later order has replaced it.
    Keeping(Vec<(NodeId, KeepProgress)>),
}

/// Why a request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum Refused {
    /// Too many requests are in flight.
    #[error("too many requests are waiting: try again, or send fewer at once")]
    Busy,
    /// The command is too long.
    #[error("a command of {size} bytes exceeds the limit of {limit}: split it")]
    TooLarge {
        /// Its size in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The cluster could not process the request in time.
    #[error(transparent)]
    Unavailable(Unavailable),
    /// The session or the command was rejected.
    #[error(transparent)]
    Rejected(Rejection),
    /// The disk of the leader is full.
    #[error("the disk is full: free space on the nodes or delete data, then try again")]
    NoSpace,
    /// The request watches too many topics, or their names are too long.
    #[error(
        "one watch can name at most {FILTERS_MAX} topics of {FILTER_BYTES_MAX} bytes each: name \
         fewer topics, or a common prefix"
    )]
    TooManyTopics,
    /// The node has no such snapshot.
    #[error(
        "the node does not have this snapshot, or has deleted it: take a new one and try again"
    )]
    NoSnapshot,
    /// Only an admin may make this request.
    #[error("{identity} is not an admin, and this request needs an admin's certificate")]
    NotAllowed {
        /// The identity in the client's certificate, as `IdentityRole` prints it.
        identity: String,
    },
    /// Only the leader accepts the request. Nodes do not relay the requests of admins, because a
    /// stolen certificate of a node could forge them.
    #[error("this request needs the leader: ask {leader}")]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: NodeId,
    },
    /// The node stores no state.
    #[error("this node stores no state: ask {}", names(.ask))]
    NoState {
        /// Nodes that store the state, as far as this node knows.
        ask: Vec<NodeId>,
    },
    /// The leadership transfer failed, and the leader did not change.
    #[error("leadership was not transferred: {why}; check the status and try again")]
    TransferFailed {
        /// Why.
        why: String,
    },
    /// The node does not know the call.
    #[error("unsupported: the node does not know this call; upgrade the node")]
    Unsupported,
    /// The nodes that work now could not run the cluster after this membership change.
    /// [`Client::force_reconfigure`](crate::Client::force_reconfigure) makes it anyway.
    #[error("the membership change is refused: {why}. `--force` overrides this check")]
    UnsafeChange {
        /// The nodes that do not work, and the safe order of steps.
        why: String,
    },
    /// The node cannot rejoin now.
    #[error("{why}")]
    Rejoin {
        /// The obstacle, and what to do.
        why: String,
    },
    /// The rule of the service denies the watch.
    #[error("access denied: the service does not allow this call for this identity")]
    Denied,
    /// The table of scheduled messages and effects is full.
    #[error(
        "the cluster has no room for further scheduled messages and effects, so it refuses \
         commands that add data: try again later. An admin sees the cause with `pending list`"
    )]
    PendingFull,
}

/// Checks the topics of one watch.
///
/// # Errors
/// [`Refused::TooManyTopics`].
pub fn check_topics(topics: &[TopicFilter]) -> Result<(), Refused> {
    if topics.len() > FILTERS_MAX || topics.iter().any(|topic| topic.size() > FILTER_BYTES_MAX) {
        return Err(Refused::TooManyTopics);
    }
    Ok(())
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    names.join(" or ")
}
