//! A state in memory. Each snapshot is a file with the whole state.

use bytes::Bytes;
use paxos_core::{LocalMessage, Manifest, Restored, Slot, SnapshotSchedule, Time};

use super::{OfferedQueries, StateStore};
use crate::actors::snapshot_store::SnapshotKind;
use crate::database::progress::ProgressScope;
use crate::log::Snapshots;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, QueryGroup, SnapshotInput, SnapshotRequest};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica};

/// It has no state of its own, so the apply actor and the snapshot store each get a copy.
#[derive(Clone)]
pub(crate) struct MemoryStore {
    router: SharedRouter,
}

impl MemoryStore {
    /// `snapshot_bytes` is the size of the newest snapshot.
    pub(crate) fn new(router: SharedRouter, snapshot_bytes: u64) -> Self {
        let store = MemoryStore { router };
        store.report_size(snapshot_bytes);
        store
    }

    /// The retained log leaves room for the next snapshot, which may have doubled.
    fn report_size(&self, snapshot_bytes: u64) {
        self.router.chosen_log.retained.set_state(snapshot_bytes, snapshot_bytes.saturating_mul(2));
    }

    /// `None` if the state has no complete encoding. The snapshot store raises the alarm for that.
    fn encode(&self, replica: &dyn AnyReplica, is_small: bool) -> Option<(Slot, Bytes)> {
        // A large state can take longer than a call that counts as blocked.
        let is_excused = !is_small && self.router.upkeep.step().is_some();
        if is_excused {
            self.router.upkeep.become_idle();
        }
        if !is_small {
            self.router.backpressure.begin_encoding();
        }
        let state = replica.verify_encoding().ok().map(|()| replica.snapshot());
        if !is_small {
            self.router.backpressure.end_encoding(&self.router.clock);
        }
        if is_excused {
            self.router.upkeep.begin_step();
        }
        Some((replica.next(), state?))
    }
}

impl StateStore for MemoryStore {
    fn watch_progress(&self) -> Option<ProgressScope> {
        None
    }

    fn has_room(&self, _: &dyn AnyReplica) -> bool {
        true
    }

    fn check(&self, _: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        Ok(())
    }

    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError> {
        let Some(values) = schedule.due() else { return Ok(()) };
        let is_current = values.last().is_none_or(|(last, _)| last.next() == replica.next());
        let turn = self.router.upkeep.status().turn;
        let encodes = is_current
            && (schedule.encodes_live_state(turn) || self.router.snapshots.needs_repair());
        let state = if encodes { self.encode(replica, schedule.has_small_state()) } else { None };
        self.router.send_to_snapshot_store(SnapshotInput::Create { values, state });
        Ok(())
    }

    fn maintain(&mut self, _: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        Ok(())
    }

    fn offer_queries(
        &mut self,
        _: &mut dyn AnyReplica,
        _: Time,
        groups: Vec<QueryGroup>,
    ) -> Result<OfferedQueries, ApplyError> {
        Ok(OfferedQueries::Returned(groups))
    }

    fn replace(
        &mut self,
        live: &mut BoxedReplica,
        fetched: BoxedReplica,
    ) -> Result<(), ApplyError> {
        *live = fetched;
        Ok(())
    }

    fn discard(&self, _: Slot) {}
}

impl SnapshotKind for MemoryStore {
    fn has_exports(&self) -> bool {
        false
    }

    fn on_request(&self, request: SnapshotRequest) {
        match request {
            SnapshotRequest::Take => self.router.send_to_state_machine(ApplyInput::RequestSnapshot),
            // The log after each stored snapshot is always kept.
            SnapshotRequest::UpdateOffer => {}
        }
    }

    fn on_damage(&self) {
        self.on_request(SnapshotRequest::Take);
    }

    fn admits_read(&self, _: &SnapshotInput) -> bool {
        true
    }

    fn store_received(
        &self,
        snapshots: &mut Snapshots,
        _: &mut dyn AnyReplica,
        _: u64,
    ) -> Result<bool, Failure> {
        snapshots.store()?;
        Ok(true)
    }

    fn on_stored(&self, files: Vec<Manifest>, fetched: Option<Restored>) {
        self.report_size(files.last().map_or(0, |newest| newest.bytes));
        self.router.send_local(LocalMessage::SnapshotsStored { snapshots: files });
        if let Some(restored) = fetched {
            self.router.send_local(LocalMessage::Restored(restored));
        }
    }
}
