//! The newest results of the replica, which a continuous backup stores beside its slots.

use std::collections::VecDeque;
use std::ops::Range;

use parking_lot::Mutex;
use paxos_core::Slot;
use paxos_core::internal::{ResultPoint, ResultRecord, ResultTypes};

/// The node keeps this many points. An answer has at most `ANSWER_POINTS_MAX` of them, which take
/// up to 700 KiB as JSON.
const POINTS_MAX: usize = 64;
const ANSWER_POINTS_MAX: usize = 4;

/// Only the apply actor adds points.
#[derive(Default)]
pub(crate) struct RecentResults {
    /// `None` on a witness.
    types: Option<ResultTypes>,
    points: Mutex<VecDeque<ResultPoint>>,
}

impl RecentResults {
    pub(crate) fn new(types: Option<ResultTypes>) -> Self {
        RecentResults { types, points: Mutex::default() }
    }

    pub(crate) fn add(&self, new: Vec<ResultPoint>) {
        let mut points = self.points.lock();
        points.extend(new);
        let excess = points.len().saturating_sub(POINTS_MAX);
        points.drain(..excess);
    }

    /// The types, and the oldest points that end within these slots. Empty without such points.
    pub(crate) fn within(&self, slots: Range<Slot>) -> Vec<ResultRecord> {
        let points = self.points.lock();
        let is_wanted =
            |point: &&ResultPoint| slots.start < point.end() && point.end() <= slots.end;
        let mut wanted = points.iter().filter(is_wanted).take(ANSWER_POINTS_MAX).peekable();
        let types = wanted.peek().and(self.types.clone()).map(ResultRecord::Types);
        types.into_iter().chain(wanted.cloned().map(ResultRecord::Point)).collect()
    }
}
