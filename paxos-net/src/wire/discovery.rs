//! The answer of a node without data to the question for its cluster.
//!
//! The caller opens one stream and ends it. The node answers with a [`WaitingPeer`] in JSON.

use serde::{Deserialize, Serialize};

use crate::wire::peer_list::PeerList;

/// Only a node that waits accepts this protocol.
pub(crate) const DISCOVERY_ALPN: &str = "paxos-discovery/1";

/// Why any other handshake with such a node fails. quinn passes on only the text of that error.
pub const WAITS_FOR_CLUSTER: &str =
    "it has no data, and waits to join a cluster: its log has the reason";

/// The maximum size of an answer in bytes.
pub(crate) const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The answer of a node that belongs to no cluster yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingPeer {
    /// Its own entry. A caller that has dialled another one must not count it.
    pub address: String,
    /// It changes whenever the node may have had data, and is never stored.
    pub nonce: u64,
    /// What all peers of a new cluster must agree on.
    pub terms: FormationTerms,
    /// Why no cluster may be founded with this node; `None` if it is empty and has no objection.
    pub objection: Option<String>,
    /// Why it waits, for people.
    pub reason: String,
}

/// What all peers of a new cluster must agree on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormationTerms {
    /// The list.
    pub peers: PeerList,
    /// The name of the service.
    pub service: String,
    /// The name of the election policy.
    pub policy: String,
    /// Whether the cluster begins with a backup.
    pub restores: bool,
}

/// How a node that has started from a list of peers would act after the loss of its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerDetails {
    /// Its list.
    pub peers: PeerList,
    /// Whether it has `PAXOS_CLUSTER_ID`, so that it takes part in no founding.
    pub is_pinned: bool,
}

impl PeerDetails {
    /// The details of a node with this list.
    pub fn new(peers: PeerList, is_pinned: bool) -> Self {
        PeerDetails { peers, is_pinned }
    }
}
