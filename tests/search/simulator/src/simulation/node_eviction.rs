//! The part of a simulated node that reads evicted values.

use std::ops::Range;

use paxos_actors::internal::{DiskError, EvictedLog, Log};
use paxos_core::internal::{LoggedPage, Recovered, VoteFetch};
use paxos_core::{Slot, Value};

#[derive(Debug)]
pub(super) struct NodeEviction {
    pub(super) log: EvictedLog,
    /// The promises that wait for the next write, and for the current one.
    pub(super) queued: Vec<VoteFetch>,
    pub(super) syncing: Vec<VoteFetch>,
}

impl NodeEviction {
    /// `None` if the node evicts nothing.
    pub(super) fn of(log: &Log) -> Option<Self> {
        Some(NodeEviction { log: log.evicted_log()?, queued: Vec::new(), syncing: Vec::new() })
    }

    /// For the checkers: the recovered state with all values that the reader finds.
    pub(super) fn with_values(&mut self, recovered: Recovered) -> Result<Recovered, DiskError> {
        if !recovered.is_evicted() {
            return Ok(recovered);
        }
        let all = LoggedPage::new(recovered.trimmed..Slot(u64::MAX), usize::MAX, usize::MAX);
        Ok(self.log.fill(all)?.expect("nothing trims the log at a start").restore(recovered))
    }

    /// The values of these slots, without the gaps of `in_memory`.
    pub(super) fn without_gaps(
        &mut self,
        slots: Range<Slot>,
        in_memory: &[(Slot, Value)],
    ) -> Result<Vec<(Slot, Value)>, DiskError> {
        let mut values = Vec::new();
        while let next = slots.start.plus(values.len() as u64)
            && next < slots.end
        {
            values.extend(self.log.chosen(next..slots.end, in_memory)?);
        }
        Ok(values)
    }
}
