//! Where a node keeps the state of its service: in memory with snapshots, or in a database.
//!
//! Each of the two implements [`NodeStore`] for the apply actor, and
//! [`SnapshotKind`](crate::actors::snapshot_store::SnapshotKind) for the snapshot store.

pub(crate) mod database;
pub(crate) mod memory;

use crate::applier::store::StateStore;
use crate::database::progress::ProgressScope;

/// The store of a running node. The apply actor owns it, on its own thread.
pub(crate) trait NodeStore: StateStore + Send {
    /// While the result lives, a long call into the service can show that it advances.
    fn watch_progress(&self) -> Option<ProgressScope>;
}

/// What the gateway must know about the store of its node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreRules {
    /// Whether an encoded command is refused while the store or the table of pending entries has no
    /// room.
    pub(crate) adds_data: fn(&[u8]) -> bool,
    /// Whether the answers to queries can overtake each other.
    pub(crate) has_query_pool: bool,
}

impl Default for StoreRules {
    fn default() -> Self {
        StoreRules { adds_data: |_| false, has_query_pool: false }
    }
}
