//! A short description of a log, from which any of its prefixes can be recognised.
//!
//! A hash of all values shows that two logs differ, but not whether one continues the other. So a
//! snapshot has the epochs of its log, and a node stores a fetched one only if its own last epoch
//! is among them.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::base::ids::{Ballot, Slot};
use crate::base::version::VersionEnvelope;
use crate::protocol::value::Value;

/// The number of epochs that a lineage keeps. A change of leader usually adds two or three.
/// Corrections of the date and of the lease add at most about two per day, so with a weekly change
/// of leader these epochs last for 10 years. A node that has missed more must be replaced.
pub(crate) const EPOCHS_MAX: usize = 16_384;

/// The applied slots of a replica as a list of *epochs*, like the leader epochs of Kafka (KIP-101).
/// It is part of each snapshot from [`FrameworkVersion::V3`](crate::FrameworkVersion::V3) on.
///
/// An epoch is a series of no-ops, a series of batches with one ballot, or a membership change.
/// A ballot has one value for each slot, so the first value of an epoch determines the others.
/// Its hash covers that value and all earlier epochs.
///
/// Invariant: two logs with the same epoch in a slot are equal up to that slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The first slot that is not applied.
    next: Slot,
    /// The slot of the very first epoch; `None` before the cluster has switched.
    since: Option<Slot>,
    /// The newest epochs, oldest first.
    epochs: VecDeque<Epoch>,
    /// What continues the newest epoch.
    series: Option<Series>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Epoch {
    first: Slot,
    hash: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Series {
    Noops,
    Batches(Ballot),
}

/// The end of a lineage. It identifies the whole log before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Tip {
    pub(crate) next: Slot,
    epoch: Option<Epoch>,
}

/// How a log relates to a shorter one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Descent {
    /// It continues the shorter log, or the cluster had not switched at the end of that one.
    Continues,
    /// It has another value in a slot of the shorter log.
    Forks,
    /// It no longer has the epoch in which the shorter log ends.
    Unknown,
}

impl Lineage {
    /// The lineage of a replica whose cluster has not switched. It only counts slots.
    pub(crate) fn before_switch(next: Slot) -> Self {
        Lineage { next, since: None, epochs: VecDeque::new(), series: None }
    }

    /// A lineage that begins with the slot before `next`. `hash` covers all slots up to that one.
    pub(crate) fn begin(next: Slot, hash: u64) -> Self {
        let first = Slot(next.0.saturating_sub(1));
        Lineage { next, since: Some(first), epochs: [Epoch { first, hash }].into(), series: None }
    }

    /// The first slot that is not applied.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// Adds the value of the next slot.
    pub(crate) fn push(&mut self, value: &Value) {
        let Tip { next, epoch } = self.tip_after(value);
        if let Some(epoch) = epoch.filter(|epoch| epoch.first == self.next) {
            if self.epochs.len() >= EPOCHS_MAX {
                self.epochs.pop_front();
            }
            self.epochs.push_back(epoch);
            self.series = Series::of(value);
        }
        self.next = next;
    }

    /// Keeps only what [`Self::push`] and [`Self::tip`] need.
    pub(crate) fn forget_older_epochs(&mut self) {
        self.epochs.drain(..self.epochs.len().saturating_sub(1));
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.since.is_some()
    }

    pub(crate) fn tip(&self) -> Tip {
        Tip { next: self.next, epoch: self.epochs.back().copied() }
    }

    /// The tip that the value of the next slot would give.
    pub(crate) fn tip_after(&self, value: &Value) -> Tip {
        let epoch = self.epochs.back().map(|last| {
            if self.is_continued_by(value) {
                *last
            } else {
                let bytes = postcard::to_stdvec(&(last, self.next, value));
                let hash = XxHash3_64::oneshot(&bytes.expect("plain data always encodes"));
                Epoch { first: self.next, hash }
            }
        });
        Tip { next: self.next.next(), epoch }
    }

    /// How this log relates to the one that ends in `tip`; `None` if that one is longer.
    pub(crate) fn descent_from(&self, tip: Tip) -> Option<Descent> {
        if tip.next > self.next {
            return None;
        }
        let mut own = None;
        if self.since.is_some_and(|since| since < tip.next) {
            let begun = self.epochs.partition_point(|epoch| epoch.first < tip.next);
            let Some(index) = begun.checked_sub(1) else { return Some(Descent::Unknown) };
            own = Some(self.epochs[index]);
        }
        Some(if own == tip.epoch { Descent::Continues } else { Descent::Forks })
    }

    /// How the longer of two logs relates to the shorter one.
    pub(crate) fn compare(&self, other: &Lineage) -> Descent {
        let descent = self.descent_from(other.tip()).or_else(|| other.descent_from(self.tip()));
        descent.expect("one of two logs is not the longer one")
    }

    /// A node on an old disk can use a ballot again. So each cluster entry begins an epoch: every
    /// leadership announces the date before its commands.
    fn is_continued_by(&self, value: &Value) -> bool {
        let is_entry = match value {
            Value::Commands(batch) => VersionEnvelope::split(&batch.bytes).is_some(),
            Value::Noop | Value::Reconfigure(_) => false,
        };
        self.series.is_some() && self.series == Series::of(value) && !is_entry
    }
}

impl Series {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Noop => Some(Series::Noops),
            Value::Commands(batch) => Some(Series::Batches(batch.by)),
            Value::Reconfigure(_) => None,
        }
    }
}
