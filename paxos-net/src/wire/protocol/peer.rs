//! The messages between nodes: the hello, its answer, and the requests that gateways forward.

use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, Synced};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::client::{ClientRequest, ClientResponse};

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
        "node {} was removed from the cluster, and its id is never used again: stop starting it, \
         and delete its folder, or add a new node with `members add`", node.0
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
    /// The node has rejoined since it last used this data directory.
    #[error(
        "node {} has rejoined with another data directory, so this one belongs to a former life: \
         use the newer directory. If that is lost, move this one away and use `serve --rejoin`",
        node.0
    )]
    FormerLife {
        /// The refused node.
        node: NodeId,
    },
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
