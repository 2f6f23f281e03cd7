//! The answer of a node without data to the question for its cluster.
//!
//! The caller opens one stream and ends it. The node answers with a [`WaitingPeer`] in JSON.

use serde::{Deserialize, Serialize};

use crate::wire::peer_list::PeerList;

/// Only a node that waits accepts this protocol.
pub(crate) const DISCOVERY_ALPN: &str = "paxos-discovery/1";

/// Why any other handshake with such a node fails. quinn passes on only the text of that error.
/// `doctor` recognises it, so these words are a part of the protocol.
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
    /// Its configuration.
    pub terms: FormationTerms,
    /// Invariant: this is never `None`. A node of release 0.5.0 founds a cluster by itself once no
    /// peer has an objection.
    pub objection: Option<String>,
    /// Why it waits, for people.
    pub reason: String,
    /// `None` if the node runs release 0.5.0, which takes no order.
    #[serde(default)]
    pub founding: Option<FoundingStance>,
}

/// What decides whether an order may found a cluster with a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingStance {
    /// Why it may not; `None` if the node is empty.
    pub obstacle: Option<String>,
    /// The clock of the node, in seconds since 1970.
    pub date_s: u64,
}

impl WaitingPeer {
    /// The answer of a node with this entry.
    pub fn new(
        address: String,
        nonce: u64,
        terms: FormationTerms,
        founding: FoundingStance,
        reason: String,
    ) -> Self {
        let objection = "runs a newer release, in which only `init` or `restore` founds a cluster: \
                         upgrade this host";
        let objection = Some(objection.to_owned());
        WaitingPeer { address, nonce, terms, objection, reason, founding: Some(founding) }
    }
}

/// The configuration of a waiting node. All peers of a new cluster must have the same list, service
/// and policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormationTerms {
    /// The list.
    pub peers: PeerList,
    /// The name of the service.
    pub service: String,
    /// The name of the election policy.
    pub policy: String,
    /// Whether the node has `PAXOS_RESTORE` or `PAXOS_RESTORE_UNTIL`, and so refuses `init`.
    pub restores: bool,
}

/// The variables of a node that has started from a list of peers.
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
