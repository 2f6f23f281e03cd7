//! The part of the replica in the comparison of live states. The upkeep has all its rules.

use paxos_core::internal::{
    ClusterEntry, ComparisonInput, LiveDigest, OpenDifference, UpkeepInput,
};
use paxos_core::{Slot, Value};

use super::Applier;
use super::host::{ApplyHost, ApplyOutput};
use crate::runtime::service::ApplyError;

impl Applier {
    /// The difference with which the last run has ended.
    pub fn stored_difference(&self) -> Option<OpenDifference> {
        self.difference.as_ref()?.difference()
    }

    /// Stores the difference that the upkeep has found, or its end.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn store_difference(
        &mut self,
        difference: Option<OpenDifference>,
    ) -> Result<(), ApplyError> {
        let Some(file) = &mut self.difference else { return Ok(()) };
        Ok(file.set(difference)?)
    }

    /// Applies no further slot, or continues. The driver then tries further steps.
    pub fn set_paused(&mut self, is_paused: bool, host: &mut dyn ApplyHost) {
        self.is_paused = is_paused;
        if is_paused {
            report(ComparisonInput::Paused(self.replica.next()), host);
        }
    }

    /// Requests a snapshot or a durable commit of the live state. The upkeep repeats the request
    /// until the store reports one.
    pub fn save_live_state(&mut self, host: &mut dyn ApplyHost) {
        if self.snapshot_schedule.is_making() {
            return;
        }
        if self.snapshot_schedule.unsaved() > 0 {
            self.snapshot_schedule.request();
        } else {
            // The newest snapshot may be from a replay, and the store writes no second one of its
            // slot. The entry lets an idle log advance.
            report(ComparisonInput::Missed, host);
        }
    }

    /// Hashes the state, if the slot that has just run orders that.
    pub(super) fn compare_if_ordered(
        &mut self,
        slot: Slot,
        value: &Value,
        host: &mut dyn ApplyHost,
    ) {
        if !self.is_connected || ClusterEntry::of(value) != Some(ClusterEntry::Compare) {
            return;
        }
        report(ComparisonInput::Began(slot), host);
        let began = host.now();
        if let Some(hash) = host.store().hash_live_state(&mut *self.replica) {
            let digest = LiveDigest::new(self.replica.log_digest(), hash);
            report(ComparisonInput::Digest(digest, host.now().since(began)), host);
        }
    }
}

fn report(input: ComparisonInput, host: &mut dyn ApplyHost) {
    host.send(ApplyOutput::Upkeep(UpkeepInput::Comparison(input)));
}
