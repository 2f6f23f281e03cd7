//! What an [`Applier`](super::Applier) needs of the place that keeps the state.

use paxos_core::internal::{SnapshotSchedule, StateCopy, StateHash};
use paxos_core::{Slot, Time};

use crate::runtime::messages::QueryGroup;
use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica, panics};

/// Makes the state of a replica durable. The defaults are those of a state in memory.
///
/// After any error of these methods, the node must stop.
pub trait StateStore {
    /// Commits, or begins a snapshot. It is called after each slot, and after each input.
    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError>;

    /// Whether the replica may apply a further slot now.
    fn has_room(&self, _replica: &dyn AnyReplica) -> bool {
        true
    }

    /// Fails if the store has failed in a call of the replica. Its result must not be used then.
    fn check(&self, _replica: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        Ok(())
    }

    /// Looks after the disk space of the store. It is called once a second.
    fn maintain(&mut self, _replica: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        Ok(())
    }

    /// Hashes the present state for the peers. A store that returns `None` may send the hash to the
    /// upkeep by itself, later.
    fn hash_live_state(&mut self, replica: &mut dyn AnyReplica) -> Option<StateHash> {
        hash_copy(&replica.copy_state(usize::MAX)?)
    }

    /// Offers queries about the present state. `now` is the replicated time.
    fn offer_queries(
        &mut self,
        _replica: &mut dyn AnyReplica,
        _now: Time,
        groups: Vec<QueryGroup>,
    ) -> Result<OfferedQueries, ApplyError> {
        Ok(OfferedQueries::Returned(groups))
    }

    /// Lets a fetched replica take the place of the live one.
    fn replace(
        &mut self,
        live: &mut BoxedReplica,
        fetched: BoxedReplica,
    ) -> Result<(), ApplyError> {
        *live = fetched;
        Ok(())
    }

    /// The log has overtaken the fetched replica that ends before this slot.
    fn discard(&self, _end: Slot) {}
}

/// The result of [`StateStore::offer_queries`].
#[derive(Debug)]
pub enum OfferedQueries {
    /// The store answers them.
    Taken,
    /// The replica must answer them.
    Returned(Vec<QueryGroup>),
    /// They must be offered again at this time.
    Postponed(Vec<QueryGroup>, Time),
}

/// The hash for [`Applier::on_hashed`](super::Applier::on_hashed).
pub fn hash_copy(copy: &StateCopy) -> Option<StateHash> {
    // A state that the service cannot decode raises an alarm at its next snapshot.
    panics::catch(|| copy.hash()).ok().flatten()
}
