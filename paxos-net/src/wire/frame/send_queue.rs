//! The queue of frames to write to a stream.
//!
//! Each command and each reply has its own frame: the frames that wait already share one write and
//! their packets, so one frame for all of them gains nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use quinn::{SendStream, WriteError};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::{ENVELOPE, HEADER, append};
use crate::wire::codec::Codec;
use crate::wire::large_frames::{LargeFrames, LargeTotal};

/// A queue keeps a buffer of up to this many bytes. One copy is cheaper than growing a new one.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// A new buffer begins with the size of the last write, up to this many bytes.
const EXPECTED_BYTES_MAX: usize = 32 << 10;

/// Frames that wait to be written. Frames that are queued during a write are sent together in the
/// next one.
#[derive(Debug)]
pub(crate) struct SendQueue {
    /// Payloads that were not copied, each after the bytes that precede it. `waiting` follows, and
    /// is locked first.
    shared: Mutex<Vec<Bytes>>,
    waiting: Mutex<Vec<u8>>,
    /// The size of the last buffer that was not kept. Under load, the next one is similar.
    expected_bytes: AtomicUsize,
    /// They count neither towards `bytes` nor towards `limit`.
    large: Mutex<LargeFrames>,
    wake: Notify,
    limit: usize,
    /// The size of the frames that are not written yet.
    bytes: AtomicUsize,
    total: Arc<SendQueueTotal>,
}

/// The size of all frames that wait in several queues.
#[derive(Debug)]
pub(crate) struct SendQueueTotal {
    limit: usize,
    bytes: AtomicUsize,
    large: Arc<Mutex<LargeTotal>>,
    /// Notified when the limit is exceeded.
    pub(crate) exceeded: Notify,
}

impl SendQueueTotal {
    /// A total with a limit in bytes.
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let (bytes, large) = Default::default();
        Arc::new(SendQueueTotal { limit, bytes, large, exceeded: Notify::new() })
    }

    /// Whether the limit is exceeded.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.limit
    }
}

/// A frame that was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotQueued {
    /// The queue is full.
    Full,
    /// The frame exceeds the limit.
    TooLarge,
}

impl SendQueue {
    /// An empty queue for up to `limit` bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self::within(limit, &SendQueueTotal::new(usize::MAX))
    }

    /// An empty queue for up to `limit` bytes that counts towards a total.
    pub(crate) fn within(limit: usize, total: &Arc<SendQueueTotal>) -> Self {
        let (shared, waiting) = Default::default();
        let bytes = AtomicUsize::new(0);
        let large = Mutex::new(LargeFrames::new(total.large.clone()));
        let expected_bytes = AtomicUsize::new(0);
        let total = total.clone();
        SendQueue {
            shared,
            waiting,
            expected_bytes,
            large,
            wake: Notify::new(),
            limit,
            bytes,
            total,
        }
    }

    /// Queues the frames of several values: all or none. An empty queue accepts one frame above its
    /// limit, up to `frame_max`. Otherwise a large frame could never be sent.
    pub(crate) fn push<T: Serialize>(
        &self,
        codec: Codec,
        values: &[T],
        frame_max: usize,
    ) -> Result<(), NotQueued> {
        self.push_counted(codec, values, frame_max).map(drop)
    }

    /// Like [`SendQueue::push`], and returns the size of the frames.
    pub(crate) fn push_counted<T: Serialize>(
        &self,
        codec: Codec,
        values: &[T],
        frame_max: usize,
    ) -> Result<usize, NotQueued> {
        let mut waiting = self.waiting.lock();
        let bytes = self.size();
        if waiting.capacity() == 0 {
            waiting.reserve(self.expected_bytes.swap(0, Ordering::Relaxed));
        }
        let before = waiting.len();
        let mut added = 0;
        for value in values {
            let result = match append(&mut waiting, codec, value, frame_max) {
                Err(_) => Err(NotQueued::TooLarge),
                Ok(size) if bytes + added > 0 && bytes + added + size > self.limit => {
                    Err(NotQueued::Full)
                }
                Ok(size) => Ok(size),
            };
            added += result.inspect_err(|_| waiting.truncate(before))?;
        }
        self.add(added);
        drop(waiting);
        self.wake.notify_one();
        Ok(added)
    }

    /// Like [`Self::push_counted`] for one value. If `payload` is large and its last field, QUIC
    /// gets it without a copy.
    pub(crate) fn push_sharing(
        &self,
        codec: Codec,
        value: &impl Serialize,
        payload: Option<&Bytes>,
        frame_max: usize,
    ) -> Result<usize, NotQueued> {
        let start = payload.and_then(|payload| codec.encode_before(value, payload));
        let Some((start, payload)) = start.zip(payload) else {
            return self.push_counted(codec, &[value], frame_max);
        };
        let length = start.len() + payload.len();
        if length > frame_max {
            return Err(NotQueued::TooLarge);
        }
        let mut waiting = self.waiting.lock();
        let bytes = self.size();
        let added = HEADER + length;
        if bytes > 0 && bytes + added > self.limit {
            return Err(NotQueued::Full);
        }
        waiting.extend_from_slice(&(length as u32).to_le_bytes());
        waiting.extend_from_slice(&start);
        self.shared.lock().extend([std::mem::take(&mut *waiting).into(), payload.clone()]);
        self.add(added);
        drop(waiting);
        self.wake.notify_one();
        Ok(added)
    }

    /// Queues a value with a large payload of this size, and returns the size of its frame. Other
    /// frames can overtake it.
    pub(crate) fn push_large(
        &self,
        codec: Codec,
        value: &impl Serialize,
        payload: usize,
        frame_max: usize,
    ) -> Result<usize, NotQueued> {
        if payload > frame_max {
            return Err(NotQueued::TooLarge);
        }
        let mut large = self.large.lock();
        if !large.has_room(payload) {
            return Err(NotQueued::Full);
        }
        let mut frame = Vec::with_capacity(payload + ENVELOPE);
        let size = append(&mut frame, codec, value, frame_max).map_err(|_| NotQueued::TooLarge)?;
        // Only the length counts towards the limit.
        frame.shrink_to_fit();
        large.push(frame.into());
        self.wake.notify_one();
        Ok(size)
    }

    /// The size of the frames that are not written yet, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the small frames take at most half of the limit.
    pub(crate) fn is_half_empty(&self) -> bool {
        self.size() <= self.limit / 2
    }

    /// For how many further bytes of results a client need not repeat its calls. The rest of the
    /// limit is for the last of them, for their growth in JSON, and for other responses.
    pub(crate) fn room_for_results(&self) -> usize {
        let is_crowded = self.total.bytes.load(Ordering::Relaxed) > self.total.limit / 2;
        let share = if is_crowded { self.limit / 16 } else { self.limit / 8 * 5 };
        share.saturating_sub(self.size())
    }

    /// Drops all frames, also those that were being written. [`Self::drain_into`] must not run.
    pub(crate) fn clear(&self) {
        let mut waiting = self.waiting.lock();
        waiting.clear();
        self.shared.lock().clear();
        self.large.lock().clear();
        self.remove(self.size());
    }

    fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.total.bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.total.is_exceeded() {
            self.total.exceeded.notify_one();
        }
    }

    fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.total.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Moves all small frames to `small`, and returns the oldest large one. Waits for a frame.
    async fn take(&self, small: &mut Vec<Bytes>) -> Option<Bytes> {
        loop {
            {
                let mut waiting = self.waiting.lock();
                small.append(&mut self.shared.lock());
                if waiting.capacity() > KEPT_BYTES_MAX {
                    let last = std::mem::take(&mut *waiting);
                    let expected = (last.len() + last.len() / 8).min(EXPECTED_BYTES_MAX);
                    self.expected_bytes.store(expected, Ordering::Relaxed);
                    small.extend((!last.is_empty()).then(|| last.into()));
                } else if !waiting.is_empty() {
                    small.push(Bytes::copy_from_slice(&waiting));
                    waiting.clear();
                }
            }
            let large = self.large.lock().oldest();
            if !small.is_empty() || large.is_some() {
                return large;
            }
            self.wake.notified().await;
        }
    }

    /// Writes queued frames until the stream fails. Returns `Ok` if the other side reads nothing
    /// for `patience` although frames wait, or if its large frames block other streams after that
    /// time. Only one task may call it at a time.
    pub(crate) async fn drain_into(
        &self,
        stream: &mut SendStream,
        patience: Duration,
    ) -> Result<(), WriteError> {
        let mut small = Vec::new();
        loop {
            let large = self.take(&mut small).await;
            while !small.is_empty() {
                let Ok(written) = timeout(patience, stream.write_chunks(&mut small)).await else {
                    return Ok(());
                };
                let written = written?;
                self.remove(written.bytes);
                small.drain(..written.chunks);
                if !small.is_empty() && self.large.lock().blocks_others(patience) {
                    return Ok(());
                }
            }
            let Some(mut rest) = large else { continue };
            while !rest.is_empty() {
                // This copies. A chunk that waits in QUIC would keep the memory of the whole frame.
                let Ok(written) = timeout(patience, stream.write(&rest)).await else {
                    return Ok(());
                };
                rest.advance(written?);
                if !rest.is_empty() && self.large.lock().blocks_others(patience) {
                    return Ok(());
                }
            }
            self.large.lock().remove_oldest();
        }
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.total.bytes.fetch_sub(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::SHARED_BYTES_MIN;
    use crate::wire::frame::tests::proposal;

    #[tokio::test]
    async fn a_large_payload_is_sent_in_order_and_without_a_copy() {
        let (value, payload) = proposal(SHARED_BYTES_MIN);
        for (codec, shared) in [(Codec::Binary, 1), (Codec::Json, 0)] {
            let send_queue = SendQueue::new(1 << 20);
            let mut expected = Vec::new();
            let mut chunks = Vec::new();
            // Only the second frame ends with its payload.
            for frame in [Err((&value, 1)), Ok(&value), Err((&value, 2))] {
                let size = append(&mut expected, codec, &frame, 1 << 20).unwrap();
                assert_eq!(
                    send_queue.push_sharing(codec, &frame, Some(&payload), 1 << 20),
                    Ok(size)
                );
            }
            send_queue.take(&mut chunks).await;
            assert!(chunks.concat() == expected && send_queue.size() == expected.len());
            assert_eq!(
                chunks.iter().filter(|chunk| chunk.as_ptr() == payload.as_ptr()).count(),
                shared
            );
        }
    }

    #[test]
    fn a_shared_payload_counts_towards_the_limits() {
        let (value, payload) = proposal(20_000);
        let send_queue = SendQueue::new(30_000);
        let push = |max| send_queue.push_sharing(Codec::Binary, &value, Some(&payload), max).err();
        let expected = [Some(NotQueued::TooLarge), None, Some(NotQueued::Full)];
        assert_eq!([20_000, 21_000, 21_000].map(push), expected);
        send_queue.clear();
        assert!(send_queue.size() == 0 && send_queue.shared.lock().is_empty());
    }

    #[tokio::test]
    async fn a_lost_connection_leaves_no_bytes_behind() {
        let send_queue = SendQueue::new(16);
        send_queue.push(Codec::Binary, &["a text longer than that"], 100).unwrap();
        // The connection is lost while these bytes are written.
        send_queue.take(&mut Vec::new()).await;
        assert_eq!(send_queue.push(Codec::Binary, &["b"], 100), Err(NotQueued::Full));
        send_queue.clear();
        assert_eq!((send_queue.size(), send_queue.push(Codec::Binary, &["b"], 100)), (0, Ok(())));
    }

    #[test]
    fn the_total_counts_all_frames_that_are_not_written() {
        let total = SendQueueTotal::new(100);
        let queues = [(); 2].map(|()| SendQueue::within(1000, &total));
        let text = "x".repeat(55);
        queues.iter().for_each(|queue| queue.push(Codec::Binary, &[&text], 1000).unwrap());
        assert!(total.is_exceeded() && queues[0].size() == 60);
        queues[0].clear();
        assert!(!total.is_exceeded());
        drop(queues);
        assert_eq!(total.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_full_queue_drops_the_newest_and_an_empty_one_takes_any_frame() {
        let send_queue = SendQueue::new(16);
        assert_eq!(send_queue.push(Codec::Binary, &["a text longer than that"], 100), Ok(()));
        assert_eq!(send_queue.push(Codec::Binary, &["b"], 100), Err(NotQueued::Full));
        send_queue.clear();
        let several = ["a text longer than that", "b"];
        assert_eq!(send_queue.push(Codec::Binary, &several, 100), Err(NotQueued::Full));
        assert_eq!(send_queue.push(Codec::Binary, &["a", "b"], 100), Ok(()));
        assert_eq!(
            send_queue.push(Codec::Binary, &["0123456789", "b"], 9),
            Err(NotQueued::TooLarge)
        );
        assert_eq!(send_queue.waiting.lock().len(), 12);
    }
}
