//! Frames with a large reply, answer or event. They wait apart from the other frames of their
//! stream, so they never fill its queue.
//!
//! Large results have their own memory, so they displace no small ones. Between nodes they take the
//! lane of snapshots, which has the lowest priority.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::RESULT_MAX;
use tokio::time::Instant;

/// The memory for the large frames to all clients of a node, or to one peer, in bytes.
const TOTAL_MAX: usize = 4 * RESULT_MAX;

/// The streams that share [`TOTAL_MAX`].
#[derive(Debug, Default)]
pub(super) struct LargeTotal {
    bytes: usize,
    /// When a stream last found no room only because of other streams.
    blocked_at: Option<Instant>,
}

/// The large frames of one stream. A frame keeps its memory until all of it is written.
#[derive(Debug)]
pub(super) struct LargeFrames {
    /// Each with the time at which it was queued.
    frames: VecDeque<(Bytes, Instant)>,
    bytes: usize,
    total: Arc<Mutex<LargeTotal>>,
}

impl LargeFrames {
    pub(super) fn new(total: Arc<Mutex<LargeTotal>>) -> Self {
        LargeFrames { frames: VecDeque::new(), bytes: 0, total }
    }

    /// Whether a further payload fits. A stream gets at most half of the free memory, so a slow
    /// reader leaves room for others, and the frame fits with either codec.
    pub(super) fn has_room(&self, payload: usize) -> bool {
        let mut total = self.total.lock();
        let fits = self.bytes + payload <= TOTAL_MAX.saturating_sub(total.bytes) / 2;
        if !fits && self.frames.is_empty() {
            total.blocked_at = Some(Instant::now());
        }
        fits
    }

    /// Whether another stream found no room after a frame of this one had waited for `patience`.
    pub(super) fn blocks_others(&self, patience: Duration) -> bool {
        let times = self.frames.front().zip(self.total.lock().blocked_at);
        times.is_some_and(|((_, queued), blocked)| blocked.duration_since(*queued) > patience)
    }

    pub(super) fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        self.total.lock().bytes += frame.len();
        self.frames.push_back((frame, Instant::now()));
    }

    pub(super) fn oldest(&self) -> Option<Bytes> {
        self.frames.front().map(|(frame, _)| frame.clone())
    }

    pub(super) fn remove_oldest(&mut self) {
        let size = self.frames.pop_front().map_or(0, |(frame, _)| frame.len());
        self.bytes -= size;
        self.total.lock().bytes -= size;
    }

    pub(super) fn clear(&mut self) {
        self.frames.clear();
        self.total.lock().bytes -= std::mem::take(&mut self.bytes);
    }
}

impl Drop for LargeFrames {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_stream_must_end_only_if_another_one_needs_its_memory() {
        let total = Arc::new(Mutex::default());
        let patience = Duration::from_secs(1);
        let mut slow = LargeFrames::new(total.clone());
        let other = LargeFrames::new(total);
        slow.push(vec![0; 3 * RESULT_MAX].into());
        assert!(!other.has_room(RESULT_MAX) && !slow.blocks_others(patience));
        tokio::time::advance(2 * patience).await;
        assert!(!slow.has_room(1) && other.has_room(1) && !slow.blocks_others(patience));
        assert!(!other.has_room(RESULT_MAX) && slow.blocks_others(patience));
        assert!(!other.blocks_others(patience));
    }

    #[test]
    fn streams_that_are_not_read_stay_within_the_total_and_leave_room() {
        let total = Arc::new(Mutex::new(LargeTotal::default()));
        let frame = Bytes::from(vec![0; 1 << 20]);
        let filled = || {
            let mut frames = LargeFrames::new(total.clone());
            while frames.has_room(frame.len()) {
                frames.push(frame.clone());
            }
            frames
        };
        let mut first = filled();
        assert!(LargeFrames::new(total.clone()).has_room(RESULT_MAX));
        first.remove_oldest();
        assert!(first.has_room(frame.len()));
        let others: Vec<_> = (0..100).map(|_| filled()).collect();
        assert!(total.lock().bytes <= TOTAL_MAX);
        drop((first, others));
        assert_eq!(total.lock().bytes, 0);
    }
}
