//! The order with which an admin founds a cluster at a waiting node.
//!
//! The admin opens one stream. It sends the length of a [`FoundingOrder`] in four bytes, that order
//! in JSON, and then the snapshot file of a backup, if there is one. The node sends an
//! [`OrderAnswer`] in JSON, and may do so before it has read the file.

use std::time::Duration;

use paxos_core::internal::ClusterId;
use serde::{Deserialize, Serialize};

use crate::wire::peer_list::PeerList;

/// Only a node that waits accepts this protocol.
pub(crate) const FOUNDING_ALPN: &str = "paxos-founding/1";

/// The maximum size of an order or an answer in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The connection of a command that was killed ends after this time, and its order with it.
pub const ORDER_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The order to found a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingOrder {
    /// The hosts of the new cluster.
    pub peers: PeerList,
    /// The name of its service.
    pub service: String,
    /// The cluster that has written the snapshot file. `None`: no file follows.
    pub backup_of: Option<ClusterId>,
}

/// What has become of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderAnswer {
    /// The node has the data directory of a new cluster.
    Founded {
        /// Its id.
        cluster: ClusterId,
        /// What the operator should know about its first state.
        warning: Option<String>,
    },
    /// Nothing has changed.
    Refused {
        /// Why, for people.
        reason: String,
        /// The exit code for the command, as defined in sysexits.h.
        exit_code: u8,
    },
}
