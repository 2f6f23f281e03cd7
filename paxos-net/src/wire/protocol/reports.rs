//! What a node reports about its links, the membership and leader changes.

use paxos_core::{LeaderChange, Membership, Slot};
use serde::{Deserialize, Serialize};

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

/// The status of a link to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = PeerLink))]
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
