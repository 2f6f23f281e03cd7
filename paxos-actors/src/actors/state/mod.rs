//! Where a node keeps the state of its service: in memory with snapshots, or in a database.
//!
//! Each of the two implements [`StateStore`] for the apply actor, and
//! [`SnapshotKind`](crate::actors::snapshot_store::SnapshotKind) for the snapshot store.

pub(crate) mod database;
pub(crate) mod memory;

use paxos_core::{Slot, SnapshotSchedule, Time};

use crate::database::progress::ProgressScope;
use crate::runtime::messages::QueryGroup;
use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica};

/// Makes the state of a replica durable. The apply actor owns the store and the replica.
pub(crate) trait StateStore: Send {
    /// While the result lives, a long call into the service can show that it advances.
    fn watch_progress(&self) -> Option<ProgressScope>;

    /// Whether the replica may apply a further slot now.
    fn has_room(&self, replica: &dyn AnyReplica) -> bool;

    /// Fails if the store has failed in a call of the replica. Its result must not be used then.
    fn check(&self, replica: &mut dyn AnyReplica) -> Result<(), ApplyError>;

    /// Call it after each slot, and after each input.
    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError>;

    /// Call it once a second.
    fn maintain(&mut self, replica: &mut dyn AnyReplica) -> Result<(), ApplyError>;

    /// Offers queries about the present state. `now` is the replicated time.
    fn offer_queries(
        &mut self,
        replica: &mut dyn AnyReplica,
        now: Time,
        groups: Vec<QueryGroup>,
    ) -> Result<OfferedQueries, ApplyError>;

    /// Lets a fetched replica take the place of the live one.
    fn replace(&mut self, live: &mut BoxedReplica, fetched: BoxedReplica)
    -> Result<(), ApplyError>;

    /// The log has overtaken the fetched replica that ends before this slot.
    fn discard(&self, end: Slot);
}

/// The result of [`StateStore::offer_queries`].
pub(crate) enum OfferedQueries {
    /// The store answers them.
    Taken,
    /// The replica must answer them.
    Returned(Vec<QueryGroup>),
    /// They must be offered again at this time.
    Postponed(Vec<QueryGroup>, Time),
}

/// What the gateway must know about the store of its node.
#[derive(Clone, Copy)]
pub(crate) struct StoreRules {
    /// Whether an encoded command is refused while the store is short of space.
    pub(crate) adds_data: fn(&[u8]) -> bool,
    /// Whether the answers to queries can overtake each other.
    pub(crate) has_query_pool: bool,
}

impl Default for StoreRules {
    fn default() -> Self {
        StoreRules { adds_data: |_| false, has_query_pool: false }
    }
}
