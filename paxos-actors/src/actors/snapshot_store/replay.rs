//! Gives a new snapshot the values since the previous one, from memory and from the log.

use paxos_core::{RestoreError, Slot, Value};

use super::{LOG_TARGET, SnapshotStore};
use crate::log::evicted::EvictedLog;
use crate::runtime::service::AnyReplica;

impl SnapshotStore {
    pub(crate) fn with_log(mut self, log: Option<EvictedLog>) -> Self {
        self.log = log;
        self
    }

    /// Applies the slots up to the last of `values`. The log has those in their gaps. Returns false
    /// if it is unreadable: a snapshot of the live state is then requested.
    pub(super) fn replay(
        &mut self,
        replica: &mut dyn AnyReplica,
        values: &[(Slot, Value)],
    ) -> Result<bool, RestoreError> {
        let (Some(log), Some((last, _))) = (&mut self.log, values.last()) else {
            return replica.apply_missing(values).map(|()| true);
        };
        while replica.next() <= *last {
            match log.chosen(replica.next()..last.next(), values) {
                Ok(page) => replica.apply_missing(&page)?,
                Err(error) => {
                    tracing::error!(
                        target: LOG_TARGET,
                        %error, "cannot replay the log, saving the live state: check the disk"
                    );
                    if self.router.snapshots.on_unreadable_log(&error.path) {
                        self.kind.on_damage();
                    }
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
