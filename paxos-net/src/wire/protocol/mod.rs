//! The messages that nodes and clients exchange in addition to those of the consensus protocol.
//! Their encodings are frozen. A new call is an [`ExtendedCall`](crate::ExtendedCall).

use std::collections::BTreeMap;

use bytes::Bytes;
use paxos_core::payload;
use paxos_core::service::events::{FILTER_BYTES_MAX, FILTERS_MAX};
use paxos_core::{
    ClusterId, FrameworkVersion, LeaderChange, Manifest, MemberRole, Membership, NodeId, Operation,
    Outcome, Page, Position, ReadLevel, Rejection, RoleKind, Slot, Status, Synced, TopicFilter,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::pki::credentials::CertificateReport;

pub use crate::wire::unavailable::Unavailable;

#[doc(hidden)]
pub use crate::compat::in_protocol::*;

/// The highest version of the network protocol that this crate implements. A connection uses the
/// lower version of its two ends: see [`FrameworkVersion::negotiate`].
pub const VERSION: u32 = FrameworkVersion::LATEST.protocol();

/// The first frame between two nodes, sent in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster that the sender belongs to.
    pub cluster: ClusterId,
    /// A hash of the membership that the sender's cluster was bootstrapped with. It covers the name
    /// of the service.
    pub genesis: u64,
    /// The highest version of the service that the sender's program supports.
    pub service_version: u32,
    /// The sender. Its certificate must name the same node.
    pub node: NodeId,
    /// How many times that node has started.
    pub incarnation: u64,
    /// A random number chosen at every start. It distinguishes two processes with the same
    /// incarnation.
    pub nonce: u64,
    /// How far the sender's log reached when it started.
    pub synced: Synced,
    /// The newest protocol version that the sender supports.
    pub version: u32,
}

/// The answer to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloAnswer {
    /// The connection is up.
    Welcome {
        /// The hello of the answering node.
        hello: Hello,
    },
    /// The connection is refused and will be closed.
    Refused(PeerRefusal),
}

/// Why a node refused a connection from another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum PeerRefusal {
    /// The two nodes belong to different clusters.
    #[error(
        "this is cluster {ours}, not {theirs}: check whether the cluster file contains an address \
         of another cluster"
    )]
    ForeignCluster {
        /// The value of the refusing node.
        ours: ClusterId,
        /// The value of the refused node.
        theirs: ClusterId,
    },
    /// The two nodes were bootstrapped with different memberships.
    #[error(
        "the nodes were formatted with different memberships (genesis {ours:016x} here, \
         {theirs:016x} there): format one of them again with the cluster file of the other"
    )]
    OtherGenesis {
        /// The value of the refusing node.
        ours: u64,
        /// The value of the refused node.
        theirs: u64,
    },
    /// The certificate belongs to another node than the hello claims.
    #[error(
        "the certificate belongs to node {certified}, not {claimed}: give each node its own \
         certificate",
        certified = .certified.0,
        claimed = .claimed.0
    )]
    WrongNode {
        /// The node that the certificate names.
        certified: NodeId,
        /// The node that the hello names.
        claimed: NodeId,
    },
    /// The refused node connected earlier with a higher incarnation.
    #[error(
        "node {node} connected in run {known} before and is in run {found} now: its data directory \
         is older than its promises, or a copy of it runs elsewhere; use only the newest data \
         directory, or remove the node and add a new one",
        node = .node.0
    )]
    OlderIncarnation {
        /// The refused node.
        node: NodeId,
        /// The highest incarnation seen so far.
        known: u64,
        /// The incarnation that it claims now.
        found: u64,
    },
    /// Another process has already connected as this node with the same incarnation.
    #[error(
        "node {node} connected in run {incarnation} before, as another process: if that process \
         still runs, stop it; otherwise its data directory is older than its promises: use only \
         the newest data directory, or remove the node and add a new one",
        node = .node.0
    )]
    IdentityTaken {
        /// The node.
        node: NodeId,
        /// The incarnation that both processes claim.
        incarnation: u64,
    },
    /// The node has lost promises or votes that it had reported as synced.
    #[error(
        "the data directory of node {node} is an older copy: it ends at {found}, but the node had \
         synced {known}. Use only the newest data directory, or remove the node and add a new one",
        node = .node.0
    )]
    OlderData {
        /// The refused node.
        node: NodeId,
        /// How far its log reached, as the node reported earlier.
        known: Synced,
        /// How far its log reaches now.
        found: Synced,
    },
    /// The program of the node is older than the version of the service that the cluster runs.
    #[error(
        "the cluster runs version {runs} of the service, and the program of node {} supports only \
         version {supports}: start the node with the new program", node.0
    )]
    OldProgram {
        /// The refused node.
        node: NodeId,
        /// The version that the cluster runs.
        runs: u32,
        /// The highest version that the program supports.
        supports: u32,
    },
    /// The node was removed from the cluster.
    #[error(
        "node {} was removed from the cluster, and its id is never used again: delete its folder, \
         or add a new node with `members add`", node.0
    )]
    Removed {
        /// The node.
        node: NodeId,
    },
    /// The two nodes support no common protocol version.
    #[error(
        "this node supports protocol version {ours}, the other node {theirs}: upgrade the older one"
    )]
    Version {
        /// The value of the refusing node.
        ours: u32,
        /// The value of the refused node.
        theirs: u32,
    },
    /// The node cannot decide at the moment.
    #[error("the node cannot accept peers now because it is starting or stopping: try again")]
    NotReady,
}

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
    /// Return the status of the node.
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
    /// Change the membership. For admins only.
    Reconfigure {
        /// The first slot governed by the membership that the change is based on.
        base: Slot,
        /// The new membership.
        membership: Box<Membership>,
    },
    /// Return the next events after a position as soon as there are any, or no events once the
    /// timeout of the request has passed. The node answers from the state that it has applied
    /// itself.
    Watch {
        /// The topics to watch.
        topics: Vec<TopicFilter>,
        /// Only events after this position are returned.
        after: Position,
        /// The maximum number of events to return.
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
        )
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
    pub fn size(&self) -> usize {
        match self {
            Call::Operate(operation) => operation.size(),
            Call::Reconfigure { membership, .. } => 64 * membership.members.len(),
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
    /// The status of the node.
    Status(Box<NodeReport>),
    /// The request had no effect and never will.
    Refused(Refused),
    /// The request may have had an effect, or may still have one.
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
    /// Sent without a request, with the id [`NOTIFICATION_ID`], when the addresses of the nodes
    /// change.
    AddressesChanged {
        /// The first slot governed by the membership with these addresses. Clients ignore the
        /// message if they know a later one.
        from: Slot,
        /// The address of each node.
        addresses: BTreeMap<NodeId, String>,
    },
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
    #[error("the disk with the log is full: free space on the nodes, then try again")]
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
        /// The identity in the client's certificate, as [`crate::IdentityRole`] prints it.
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
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    names.join(" or ")
}

/// A leader change, as a node saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// When it happened, by the clock of the node's host, in milliseconds since 1970.
    pub at_ms: u64,
    /// The new leader, the reason, and how long the change took.
    pub change: LeaderChange,
}

/// The membership, as far as a node knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersReport {
    /// The membership that the cluster was bootstrapped with. New nodes are formatted with it.
    pub genesis: Membership,
    /// The first slot governed by the newest membership.
    pub from: Slot,
    /// The newest membership.
    pub membership: Membership,
    /// Whether the newest membership is in effect and its members have everything before it in
    /// snapshots, so that no former member is needed any more.
    pub settled: bool,
    /// The first slot that the node does not know to be chosen.
    pub next: Slot,
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The node.
    pub node: NodeId,
    /// Its address in the membership.
    pub address: String,
    /// Its role in the newest membership that it knows; `None`: not a member.
    pub role: Option<MemberRole>,
    /// The roles that its process hosts.
    pub hosts: Vec<RoleKind>,
    /// The status that its roles report.
    pub status: Status,
    /// The first slot that its state machine has not applied.
    pub next: Slot,
    /// Its links to the other nodes.
    pub links: BTreeMap<NodeId, LinkReport>,
    /// Its certificate.
    pub certificate: CertificateReport,
    /// The highest version of the service that its program supports.
    pub service_version: u32,
    /// The time of its clock, in milliseconds since 1970.
    pub clock_ms: u64,
    /// The average time of the writes to its log within the last minute, in microseconds.
    pub write_us: u64,
    /// Whether it is creating a snapshot.
    pub creating_snapshot: bool,
    /// The URL of its HTTP server, if it has one.
    pub http: Option<String>,
}

/// The status of a link to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    /// Whether the link is up: the peer has accepted this node's hello.
    pub up: bool,
    /// The address at which the peer answers, as `ip:port`, if the link is up.
    pub address: Option<String>,
    /// Messages passed to QUIC or to a queue.
    pub sent: u64,
    /// Messages dropped because the link was down or a queue was full.
    pub dropped: u64,
    /// Why the link is down, or why it was down last.
    pub last_error: Option<String>,
    /// The round-trip time as QUIC estimates it, in microseconds.
    pub rtt_us: Option<u64>,
}

/// Messages between gateways: requests forwarded to the leader, and their responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relay {
    /// Requests to answer.
    Requests(Vec<Forwarded>),
    /// Responses to forwarded requests.
    Responses(Vec<ClientResponse>),
}

/// A request that a gateway forwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarded {
    /// The identity of the client, as the first gateway read it from the certificate.
    pub identity: String,
    /// The number of the client's connection to the first gateway.
    pub connection: u64,
    /// The request, with an id chosen by the forwarding gateway.
    pub request: ClientRequest,
}
