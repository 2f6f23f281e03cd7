//! Derives replicated time and the date from the stamps of batches.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Slot, Time};
use crate::cluster::membership::Configurations;
use crate::protocol::value::Batch;

/// What separates the highest stamp from replicated time and from the date.
///
/// A new leader continues from the last stamp in the log, so its stamps lack the idle time before
/// its election. A late batch of the old leader still contains that time, which can be hours. The
/// proposers follow its stamp, but replicated time does not.
///
/// Ballots are ordered only among the same acceptors: new ones may elect a leader with a lower
/// ballot than the old ones have promised. So the order begins again with their first batch.
///
/// Invariant: a batch with a lower ballot than `newest_leader` never advances replicated time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StampOffsets {
    /// The highest ballot that has stamped a batch under the quorums of the last batch.
    newest_leader: Ballot,
    /// Whether the quorums have changed since the last batch.
    has_new_quorums: bool,
    /// By how much late batches have raised the highest stamp, in microseconds.
    skipped: u64,
    /// The last announced date, and replicated time at that moment.
    announced: Option<(Duration, Time)>,
    date: Option<Duration>,
}

impl StampOffsets {
    /// Replicated time while this is the highest stamp.
    #[inline]
    pub(super) fn time(&self, stamp: Time) -> Time {
        Time(stamp.0.saturating_sub(self.skipped))
    }

    /// The stamp that advances replicated time to `time`.
    pub(super) fn stamp(&self, time: Time) -> Time {
        Time(time.0.saturating_add(self.skipped))
    }

    pub(super) fn date(&self) -> Option<Duration> {
        self.date
    }

    /// What the clocks of the nodes showed at the highest stamp. Unlike the date, it can decrease.
    pub(super) fn clock(&self, highest: Time) -> Option<Duration> {
        self.announced.map(|(date, at)| date.saturating_add(self.time(highest).since(at)))
    }

    pub(super) fn newest_leader(&self) -> Ballot {
        self.newest_leader
    }

    pub(super) fn is_late(&self, batch: &Batch) -> bool {
        batch.by < self.newest_leader && !self.has_new_quorums
    }

    /// `configurations` are the memberships after the slot.
    pub(super) fn on_slot(&mut self, slot: Slot, configurations: &Configurations) {
        let (from, newest) = configurations.newest();
        self.has_new_quorums |=
            *from == slot.next() && newest.quorums != configurations.at(slot).quorums;
    }

    /// `highest` is the highest stamp before the batch. `date` is the one that the batch announces.
    pub(super) fn on_batch(&mut self, highest: Time, batch: &Batch, date: Option<Duration>) {
        if batch.by < self.newest_leader {
            self.skipped = self.skipped.saturating_add(batch.stamp.0.saturating_sub(highest.0));
        }
        if self.is_late(batch) {
            return;
        }
        self.newest_leader = batch.by;
        self.has_new_quorums = false;
        let now = self.time(highest.max(batch.stamp));
        self.announced = date.map(|date| (date, now)).or(self.announced);
        self.date = self.date.max(self.clock(highest.max(batch.stamp)));
    }

    /// The ballots of a new cluster begin again. So does its date, which wrong clocks may have
    /// moved into the future.
    pub(super) fn forget_leaders(&mut self) {
        *self = StampOffsets { skipped: self.skipped, ..Self::default() };
    }
}
