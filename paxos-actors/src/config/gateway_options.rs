//! The limits of a gateway.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Limits of a gateway. The fields that a cluster file can set form its section `[gateway]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewayOptions {
    /// Maximum number of batches in flight. Further commands wait for the next batch. Default: 8.
    pub batches_in_flight: usize,
    /// Maximum size of a batch in bytes. A larger command gets its own batch. Default: 256 KiB.
    /// Batches of commands of 64 KiB or more grow up to 4 times while commits are quick.
    pub batch_bytes: usize,
    /// Maximum number of waiting requests. One identity may use a quarter of them. Further requests
    /// are answered "busy". Default: 32,768.
    #[serde(skip)]
    pub requests_max: usize,
    /// Maximum payload of all waiting requests in bytes, as above. Further large commands can wait
    /// in twice this memory. Default: 64 MiB.
    #[serde(skip)]
    pub bytes_max: usize,
    /// Maximum number of read confirmations in flight for each read level. Default: 2.
    #[serde(skip)]
    pub reads_in_flight: usize,
    /// How long requests wait for a leader before they are refused, since another node may reach
    /// one. They are refused at once if this node reaches too few nodes to elect a leader. A node
    /// sets this to twice the suspicion timeout of its elections. Default: 500 ms.
    #[serde(skip)]
    pub leader_timeout: Duration,
}

impl Default for GatewayOptions {
    fn default() -> Self {
        GatewayOptions {
            batches_in_flight: 8,
            batch_bytes: 256 << 10,
            requests_max: 32_768,
            bytes_max: 64 << 20,
            reads_in_flight: 2,
            leader_timeout: Duration::from_millis(500),
        }
    }
}
