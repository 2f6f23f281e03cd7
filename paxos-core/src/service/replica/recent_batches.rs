//! Recognises a batch whose idempotency keys may have expired while it waited in a log.

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Slot, Time};
use crate::protocol::value::Batch;

/// The batches and expiries of the last `alpha` slots, from
/// [`FrameworkVersion::V3`](crate::FrameworkVersion::V3) on.
///
/// A batch can wait in the log of a failed leader for any time. Meanwhile a repeat of its command
/// can run, and the key can expire. But a leader proposes a slot only if it knows all slots up to
/// `alpha` before it. So everything that has happened meanwhile lies within these slots.
///
/// Invariant: a key that expired after a batch was proposed does not run in that batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RecentBatches {
    /// The last batch of each leader.
    batches: Vec<RecentBatch>,
    /// The last slot in which a key has expired.
    expiry: Option<Slot>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct RecentBatch {
    slot: Slot,
    by: Ballot,
    stamp: Time,
}

impl RecentBatches {
    /// The state after the switch in `slot`. Nothing is known of the slots before it, except their
    /// highest ballot and stamp.
    pub(super) fn at_switch(slot: Slot, by: Ballot, stamp: Time) -> Self {
        RecentBatches { batches: vec![RecentBatch { slot, by, stamp }], expiry: Some(slot) }
    }

    /// Adds a batch. `has_expired` says whether it has made a key expire.
    pub(super) fn add(&mut self, slot: Slot, batch: &Batch, has_expired: bool, alpha: u64) {
        let is_recent = |earlier: Slot| earlier.plus(alpha) > slot;
        self.batches.retain(|earlier| is_recent(earlier.slot) && earlier.by != batch.by);
        self.batches.push(RecentBatch { slot, by: batch.by, stamp: batch.stamp });
        self.expiry =
            has_expired.then_some(slot).or(self.expiry.filter(|expiry| is_recent(*expiry)));
    }

    /// Whether a key may have expired since the last batch was proposed: one has expired recently,
    /// and a batch with a higher ballot or a later stamp has overtaken this one.
    pub(super) fn may_have_lost_keys(&self) -> bool {
        let Some((last, earlier)) = self.batches.split_last() else { return false };
        self.expiry.is_some()
            && earlier.iter().any(|batch| batch.by > last.by || batch.stamp > last.stamp)
    }
}
