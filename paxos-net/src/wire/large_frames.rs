//! Frames with a large reply, answer or event. They wait apart from the other frames of their
//! stream, so they never fill its queue.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::service::limits::RESULT_MAX;

/// The memory for the large frames to all clients of a node, or to one peer, in bytes.
const TOTAL_MAX: usize = 4 * RESULT_MAX;

/// The large frames of one stream. A frame keeps its memory until all of it is written.
#[derive(Debug)]
pub(super) struct LargeFrames {
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// The size of the frames of all streams that share [`TOTAL_MAX`].
    total: Arc<Mutex<usize>>,
}

impl LargeFrames {
    pub(super) fn new(total: Arc<Mutex<usize>>) -> Self {
        LargeFrames { frames: VecDeque::new(), bytes: 0, total }
    }

    /// Whether a further payload fits. A stream gets at most half of the free memory, so a slow
    /// reader leaves room for others, and the frame fits with either codec.
    pub(super) fn has_room(&self, payload: usize) -> bool {
        self.bytes + payload <= TOTAL_MAX.saturating_sub(*self.total.lock()) / 2
    }

    pub(super) fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        *self.total.lock() += frame.len();
        self.frames.push_back(frame);
    }

    pub(super) fn oldest(&self) -> Option<Bytes> {
        self.frames.front().cloned()
    }

    pub(super) fn remove_oldest(&mut self) {
        let size = self.frames.pop_front().map_or(0, |frame| frame.len());
        self.bytes -= size;
        *self.total.lock() -= size;
    }

    pub(super) fn clear(&mut self) {
        self.frames.clear();
        *self.total.lock() -= std::mem::take(&mut self.bytes);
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

    #[test]
    fn streams_that_are_not_read_stay_within_the_total_and_leave_room() {
        let (total, frame) = (Arc::new(Mutex::new(0)), Bytes::from(vec![0; 1 << 20]));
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
        assert!(*total.lock() <= TOTAL_MAX);
        drop((first, others));
        assert_eq!(*total.lock(), 0);
    }
}
