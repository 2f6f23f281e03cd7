//! Frames on a QUIC stream: their format, the reader, and the queue of frames to write. Each frame
//! is a length of 4 bytes, little-endian, and that number of bytes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use paxos_core::service::batch::{BATCH_MAX, COMMAND_MAX};
use paxos_core::service::limits::{RESULT_MAX, TOPIC_MAX};
use quinn::{RecvStream, SendStream, WriteError};
use serde::Serialize;
use thiserror::Error;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::wire::codec::{Codec, SHARED_BYTES_MIN};
use crate::wire::large_frames::{LargeFrames, LargeTotal};
use crate::wire::receipts::ReadBytes;

/// The first byte of a stream between nodes names its lane.
pub(crate) const CONTROL: u8 = 0;
pub(crate) const VALUES: u8 = 1;
pub(crate) const RELAY: u8 = 2;
pub(crate) const SNAPSHOTS: u8 = 3;
pub(crate) const LANES: [u8; 4] = [CONTROL, VALUES, RELAY, SNAPSHOTS];

/// The size of the length before each frame, in bytes.
pub const HEADER: usize = 4;

/// The maximum size of a frame between nodes, in bytes, unless it has a large result.
pub const PEER_FRAME_MAX: usize = 8 << 20;

/// The maximum size of a frame between a client and a node, in bytes, unless it has a large result.
pub const CLIENT_FRAME_MAX: usize = base64(COMMAND_MAX) + ENVELOPE;

/// The maximum size of a frame with a reply, an answer or an event, from release 0.3.0 on. JSON
/// takes up to 6 bytes for each byte of a topic.
pub(crate) const RESULT_FRAME_MAX: usize = base64(RESULT_MAX) + 6 * TOPIC_MAX + ENVELOPE;

/// An upper limit for the size of everything except the payload, in JSON too.
const ENVELOPE: usize = 4 << 10;

const fn base64(bytes: usize) -> usize {
    bytes.div_ceil(3) * 4
}

// Every command that a gateway accepts must fit into the frames that relay and answer it, with
// either codec. Otherwise a client could send a command that can never reach the leader.
const _: () = assert!(base64(BATCH_MAX) + ENVELOPE <= PEER_FRAME_MAX);
const _: () = assert!(base64(COMMAND_MAX) + ENVELOPE <= CLIENT_FRAME_MAX);
const _: () = assert!(CLIENT_FRAME_MAX + ENVELOPE <= PEER_FRAME_MAX);

/// The length of a frame exceeds the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a frame of {length} bytes exceeds the limit of {limit}: send less in one message")]
pub struct FrameTooLarge {
    /// The length in the header.
    pub length: usize,
    /// The limit.
    pub limit: usize,
}

/// Appends a frame to `out`.
///
/// # Errors
/// [`FrameTooLarge`]; then `out` is unchanged.
pub fn append<T: Serialize>(
    out: &mut Vec<u8>,
    codec: Codec,
    value: &T,
    limit: usize,
) -> Result<usize, FrameTooLarge> {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER]);
    codec.append(value, out);
    let length = out.len() - start - HEADER;
    if length > limit.min(u32::MAX as usize) {
        out.truncate(start);
        return Err(FrameTooLarge { length, limit });
    }
    out[start..start + HEADER].copy_from_slice(&(length as u32).to_le_bytes());
    Ok(HEADER + length)
}

/// A large frame gets its memory once this fraction of it has arrived.
const ARRIVED_ONE_IN: usize = 8;

/// Splits received bytes into frames.
///
/// Invariant: its memory is at most a small multiple of the received bytes that were not taken out
/// yet. A length alone allocates nothing.
///
/// Invariant: a frame of 16 KiB or more has its own memory, so its payload can keep it.
#[derive(Debug)]
pub struct FrameDecoder {
    /// The start of a large frame, and its length. It precedes `received`.
    large: Option<(Vec<u8>, usize)>,
    /// Whether a large frame may get its memory before it is complete.
    allocates_early: bool,
    received: BytesMut,
    limit: usize,
}

impl FrameDecoder {
    /// A decoder that rejects frames longer than `limit`.
    pub fn new(limit: usize) -> Self {
        FrameDecoder { large: None, allocates_early: true, received: BytesMut::new(), limit }
    }

    /// Adds received bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        if let Some((frame, length)) = &mut self.large {
            let (own, later) = bytes.split_at(bytes.len().min(*length - frame.len()));
            frame.extend_from_slice(own);
            bytes = later;
        }
        self.received.extend_from_slice(bytes);
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// [`FrameTooLarge`]. The stream must then be closed, because the start of the next frame is
    /// unknown.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameTooLarge> {
        if self.large.is_some() {
            return Ok(self.take_large());
        }
        let Some(header) = self.received.first_chunk::<HEADER>() else { return Ok(None) };
        let length = u32::from_le_bytes(*header) as usize;
        if length > self.limit {
            return Err(FrameTooLarge { length, limit: self.limit });
        }
        let arrived = length.min(self.received.len() - HEADER);
        let needed = if self.allocates_early { length / ARRIVED_ONE_IN } else { length };
        if length >= SHARED_BYTES_MIN && arrived >= needed {
            let mut frame = Vec::with_capacity(length);
            frame.extend_from_slice(&self.received[HEADER..][..arrived]);
            self.large = Some((frame, length));
            self.received.advance(HEADER + arrived);
            if length > PEER_FRAME_MAX {
                // Otherwise the connection would keep memory in proportion to its largest frame.
                self.received = BytesMut::from(&self.received[..]);
            }
            return Ok(self.take_large());
        }
        if arrived < length {
            return Ok(None);
        }
        self.received.advance(HEADER);
        Ok(Some(self.received.split_to(length).freeze()))
    }

    fn take_large(&mut self) -> Option<Bytes> {
        self.large.take_if(|(frame, length)| frame.len() == *length).map(|(frame, _)| frame.into())
    }

    /// The received bytes that were not taken out yet.
    fn size(&self) -> usize {
        self.received.len() + self.large.as_ref().map_or(0, |(frame, _)| HEADER + frame.len())
    }
}

/// Maximum number of chunks read from QUIC at once. A chunk is the data of one packet.
const CHUNKS_MAX: usize = 64;

/// Reads frames.
pub(crate) struct FrameReader {
    stream: RecvStream,
    decoder: FrameDecoder,
    chunks: Vec<Bytes>,
    /// The chunks that the decoder does not have yet.
    unread: Range<usize>,
    incomplete: Option<IncompleteFrame>,
    /// Where the bytes are counted, and as which lane.
    counted: Option<(Arc<ReadBytes>, u8)>,
}

/// Why there are no further frames.
#[derive(Debug)]
pub(crate) enum Ended {
    /// The other side has finished the stream.
    Finished,
    /// The stream failed. If the connection failed too, its error has the reason.
    Lost,
    /// A frame is too long.
    TooLarge(FrameTooLarge),
    /// A frame did not arrive completely in time.
    Stalled,
    /// The incomplete frames of all readers are too large.
    Overloaded,
}

impl FrameReader {
    pub(crate) fn new(stream: RecvStream, limit: usize) -> Self {
        let decoder = FrameDecoder::new(limit);
        let chunks = vec![Bytes::new(); CHUNKS_MAX];
        FrameReader { stream, decoder, chunks, unread: 0..0, incomplete: None, counted: None }
    }

    /// Counts all following bytes for the receipts of this lane.
    pub(crate) fn count_into(&mut self, read: Arc<ReadBytes>, lane: u8) {
        self.counted = Some((read, lane));
    }

    /// Limits the time from the first to the last byte of each following frame, and the size of all
    /// frames that have arrived in part.
    pub(crate) fn limit_incomplete(&mut self, timeout: Duration, total: &Arc<IncompleteTotal>) {
        self.incomplete = Some(IncompleteFrame { timeout, total: total.clone(), bytes: 0 });
    }

    /// The next frame.
    pub(crate) async fn next(&mut self) -> Result<Bytes, Ended> {
        let mut deadline = None;
        loop {
            if let Some(frame) = self.next_arrived().map_err(Ended::TooLarge)? {
                return Ok(frame);
            }
            let received = self.decoder.size();
            if self.incomplete.as_mut().is_some_and(|frame| !frame.update(received)) {
                return Err(Ended::Overloaded);
            }
            match self.incomplete.as_ref().filter(|_| received > 0) {
                None => self.read_more().await?,
                Some(frame) => {
                    let end = *deadline.get_or_insert_with(|| Instant::now() + frame.timeout);
                    timeout_at(end, self.read_more()).await.map_err(|_| Ended::Stalled)??;
                }
            }
        }
    }

    /// The next frame and all others that have arrived with it.
    pub(crate) async fn batch(&mut self) -> Result<Vec<Bytes>, Ended> {
        let mut frames = vec![self.next().await?];
        // A frame that is too large is reported by the next call, after these frames were
        // processed.
        while let Ok(Some(frame)) = self.next_arrived() {
            frames.push(frame);
        }
        Ok(frames)
    }

    /// The decoder gets one chunk at a time, so that most of a large frame is copied only once.
    fn next_arrived(&mut self) -> Result<Option<Bytes>, FrameTooLarge> {
        loop {
            if let Some(frame) = self.decoder.next_frame()? {
                return Ok(Some(frame));
            }
            let Some(index) = self.unread.next() else { return Ok(None) };
            self.decoder.push(&std::mem::take(&mut self.chunks[index]));
        }
    }

    async fn read_more(&mut self) -> Result<(), Ended> {
        let read = self.stream.read_chunks(&mut self.chunks).await.map_err(|_| Ended::Lost)?;
        let count = read.ok_or(Ended::Finished)?;
        if let Some((read, lane)) = &self.counted {
            read.add(*lane, self.chunks[..count].iter().map(Bytes::len).sum());
        }
        self.unread = 0..count;
        self.decoder.allocates_early = self.incomplete.as_ref().is_none_or(|it| it.total.is_low());
        Ok(())
    }
}

/// The size of all frames that have arrived in part.
///
/// If it exceeds the limit, a reader gives up if its frame needs more than an equal share of the
/// limit. So small frames still arrive while others send large ones and never finish them.
#[derive(Debug)]
pub(crate) struct IncompleteTotal {
    limit: usize,
    bytes: AtomicUsize,
    count: AtomicUsize,
}

impl IncompleteTotal {
    /// A total with a limit in bytes.
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let bytes = AtomicUsize::new(0);
        let count = AtomicUsize::new(0);
        Arc::new(IncompleteTotal { limit, bytes, count })
    }

    /// Whether a frame may get its memory early. Such frames then take about half of the limit.
    fn is_low(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) < self.limit / (2 * ARRIVED_ONE_IN)
    }
}

/// The limits of a frame that has arrived in part.
#[derive(Debug)]
struct IncompleteFrame {
    timeout: Duration,
    total: Arc<IncompleteTotal>,
    bytes: usize,
}

impl IncompleteFrame {
    /// Counts the bytes that have arrived. Returns whether the reader may continue.
    fn update(&mut self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before == bytes {
            return true;
        }
        let IncompleteTotal { limit, bytes: total, count } = &*self.total;
        if before == 0 {
            count.fetch_add(1, Ordering::Relaxed);
        } else if bytes == 0 {
            count.fetch_sub(1, Ordering::Relaxed);
        }
        total.fetch_add(bytes, Ordering::Relaxed);
        let total = total.fetch_sub(before, Ordering::Relaxed) - before;
        total <= *limit || bytes.saturating_mul(count.load(Ordering::Relaxed)) <= *limit
    }
}

impl Drop for IncompleteFrame {
    fn drop(&mut self) {
        self.update(0);
    }
}

/// An outbox keeps a buffer of up to this many bytes. One copy is cheaper than growing a new one.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// Frames that wait to be written. Frames that are queued during a write are sent together in the
/// next one.
#[derive(Debug)]
pub(crate) struct Outbox {
    /// Payloads that were not copied, each after the bytes that precede it. `waiting` follows, and
    /// is locked first.
    shared: Mutex<Vec<Bytes>>,
    waiting: Mutex<Vec<u8>>,
    /// They count neither towards `bytes` nor towards `limit`.
    large: Mutex<LargeFrames>,
    wake: Notify,
    limit: usize,
    /// The size of the frames that are not written yet.
    bytes: AtomicUsize,
    total: Arc<OutboxTotal>,
}

/// The size of all frames that wait in several outboxes.
#[derive(Debug)]
pub(crate) struct OutboxTotal {
    limit: usize,
    bytes: AtomicUsize,
    large: Arc<Mutex<LargeTotal>>,
    /// Notified when the limit is exceeded.
    pub(crate) exceeded: Notify,
}

impl OutboxTotal {
    /// A total with a limit in bytes.
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let (bytes, large) = Default::default();
        Arc::new(OutboxTotal { limit, bytes, large, exceeded: Notify::new() })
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

impl Outbox {
    /// An empty queue for up to `limit` bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self::within(limit, &OutboxTotal::new(usize::MAX))
    }

    /// An empty queue for up to `limit` bytes that counts towards a total.
    pub(crate) fn within(limit: usize, total: &Arc<OutboxTotal>) -> Self {
        let (shared, waiting) = Default::default();
        let bytes = AtomicUsize::new(0);
        let large = Mutex::new(LargeFrames::new(total.large.clone()));
        Outbox { shared, waiting, large, wake: Notify::new(), limit, bytes, total: total.clone() }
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

    /// Like [`Outbox::push`], and returns the size of the frames.
    pub(crate) fn push_counted<T: Serialize>(
        &self,
        codec: Codec,
        values: &[T],
        frame_max: usize,
    ) -> Result<usize, NotQueued> {
        let mut waiting = self.waiting.lock();
        let bytes = self.size();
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

    /// Like [`Outbox::push_counted`] for one value. If `payload` is large and its last field, QUIC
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
        let (bytes, added) = (self.size(), HEADER + length);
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

    /// Drops all frames, also those that were being written. [`Outbox::drain_into`] must not run.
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

impl Drop for Outbox {
    fn drop(&mut self) {
        self.total.bytes.fetch_sub(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::Proposal;
    use proptest::prelude::*;

    #[test]
    fn small_frames_arrive_while_large_ones_fill_the_memory() {
        let total = IncompleteTotal::new(1_000);
        let begin = || IncompleteFrame { timeout: Duration::ZERO, total: total.clone(), bytes: 0 };
        let mut large: Vec<_> = (0..4).map(|_| begin()).collect();
        let fits: Vec<_> = large.iter_mut().map(|frame| frame.update(300)).collect();
        assert_eq!(fits, [true, true, true, false]);
        let mut small = begin();
        assert!(small.update(150) && !small.update(250));
        drop((large, small));
        // The worst case: each frame is as large as the limit permits.
        let mut frames: Vec<_> = (0..1_000).map(|_| begin()).collect();
        for (frame, count) in frames.iter_mut().zip(1..) {
            assert!(frame.update(1_000 / count));
        }
        assert!(!begin().update(1));
        assert!(total.bytes.load(Ordering::Relaxed) < 8_000);
        drop(frames);
        assert_eq!(total.bytes.load(Ordering::Relaxed), 0);
        assert_eq!(total.count.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn g4_a_huge_length_allocates_nothing() {
        let mut decoder = FrameDecoder::new(PEER_FRAME_MAX);
        decoder.push(&u32::MAX.to_le_bytes());
        decoder.push(&[1, 2, 3]);
        assert!(decoder.next_frame().is_err());
        assert!(decoder.received.capacity() <= 64, "{}", decoder.received.capacity());
        let mut decoder = FrameDecoder::new(PEER_FRAME_MAX);
        decoder.push(&(PEER_FRAME_MAX as u32).to_le_bytes());
        decoder.push(&[1, 2, 3]);
        assert_eq!(decoder.next_frame(), Ok(None));
        assert!(decoder.large.is_none());
        assert!(decoder.received.capacity() <= 64, "{}", decoder.received.capacity());
    }

    fn proposal(bytes: usize) -> (Proposal, Bytes) {
        let payload: Bytes = (0..bytes).map(|index| (index % 251) as u8).collect();
        (Proposal::Commands(payload.clone()), payload)
    }

    #[tokio::test]
    async fn a_large_payload_is_sent_in_order_and_without_a_copy() {
        let (value, payload) = proposal(SHARED_BYTES_MIN);
        for (codec, shared) in [(Codec::Binary, 1), (Codec::Json, 0)] {
            let (outbox, mut expected, mut chunks) = (Outbox::new(1 << 20), Vec::new(), Vec::new());
            // Only the second frame ends with its payload.
            for frame in [Err((&value, 1)), Ok(&value), Err((&value, 2))] {
                let size = append(&mut expected, codec, &frame, 1 << 20).unwrap();
                assert_eq!(outbox.push_sharing(codec, &frame, Some(&payload), 1 << 20), Ok(size));
            }
            outbox.take(&mut chunks).await;
            assert!(chunks.concat() == expected && outbox.size() == expected.len());
            assert_eq!(chunks.iter().filter(|it| it.as_ptr() == payload.as_ptr()).count(), shared);
        }
    }

    #[test]
    fn a_shared_payload_counts_towards_the_limits() {
        let ((value, payload), outbox) = (proposal(20_000), Outbox::new(30_000));
        let push = |max| outbox.push_sharing(Codec::Binary, &value, Some(&payload), max).err();
        let expected = [Some(NotQueued::TooLarge), None, Some(NotQueued::Full)];
        assert_eq!([20_000, 21_000, 21_000].map(push), expected);
        outbox.clear();
        assert!(outbox.size() == 0 && outbox.shared.lock().is_empty());
    }

    #[test]
    fn a_received_payload_keeps_its_frame_only_if_it_fills_it() {
        let sizes = [(9, 9), (70_000, 9), (20_000, 20_000), (9, 9), (20_000, 9)];
        let sent = sizes.map(|(first, second)| (proposal(first).0, proposal(second).0));
        let mut bytes = Vec::new();
        for value in &sent {
            append(&mut bytes, Codec::Binary, value, 1 << 20).unwrap();
        }
        for chunk_size in [3, 1200, 1 << 20] {
            let (mut decoder, mut shared) = (FrameDecoder::new(1 << 20), Vec::new());
            for chunk in bytes.chunks(chunk_size) {
                decoder.push(chunk);
                while let Some(frame) = decoder.next_frame().unwrap() {
                    let has_own_memory = frame.is_unique();
                    let value: (Proposal, Proposal) = Codec::Binary.decode_frame(&frame).unwrap();
                    assert!(value == sent[shared.len()]);
                    shared.push(has_own_memory && !frame.is_unique());
                }
            }
            assert_eq!((shared, decoder.size()), (vec![false, true, false, false, true], 0));
        }
    }

    #[test]
    fn stalled_frames_allocate_at_most_half_of_the_limit_early() {
        let (total, mut early) = (IncompleteTotal::new(1 << 20), 0);
        for _ in 0..100 {
            let mut decoder = FrameDecoder::new(1 << 20);
            decoder.allocates_early = total.is_low();
            decoder.push(&(64_u32 << 10).to_le_bytes());
            decoder.push(&[0; 8 << 10]);
            assert_eq!(decoder.next_frame(), Ok(None));
            total.bytes.fetch_add(decoder.size(), Ordering::Relaxed);
            early += decoder.large.map_or(0, |(frame, _)| frame.capacity());
        }
        assert_eq!(early, 512 << 10);
    }

    #[test]
    fn a_value_beyond_the_limit_is_not_appended() {
        let mut out = vec![7];
        assert!(append(&mut out, Codec::Binary, &"0123456789", 10).is_err());
        assert_eq!(out, [7]);
        assert_eq!(append(&mut out, Codec::Binary, &"0123456789", 11), Ok(15));
    }

    proptest! {
        #[test]
        fn decoded_frames_equal_the_encoded_ones(
            texts in prop::collection::vec(".{0,40}", 0..20),
            chunk_size in 1usize..50,
        ) {
            let mut bytes = Vec::new();
            for text in &texts {
                append(&mut bytes, Codec::Json, text, 1 << 20).unwrap();
            }
            let mut decoder = FrameDecoder::new(1 << 20);
            let mut found: Vec<String> = Vec::new();
            for chunk in bytes.chunks(chunk_size) {
                decoder.push(chunk);
                while let Some(frame) = decoder.next_frame().unwrap() {
                    found.push(Codec::Json.decode(&frame).unwrap());
                }
            }
            prop_assert_eq!(found, texts);
            prop_assert!(decoder.received.is_empty());
        }
    }

    #[tokio::test]
    async fn a_lost_connection_leaves_no_bytes_behind() {
        let outbox = Outbox::new(16);
        outbox.push(Codec::Binary, &["a text longer than that"], 100).unwrap();
        // The connection is lost while these bytes are written.
        outbox.take(&mut Vec::new()).await;
        assert_eq!(outbox.push(Codec::Binary, &["b"], 100), Err(NotQueued::Full));
        outbox.clear();
        assert_eq!((outbox.size(), outbox.push(Codec::Binary, &["b"], 100)), (0, Ok(())));
    }

    #[test]
    fn the_total_counts_all_frames_that_are_not_written() {
        let total = OutboxTotal::new(100);
        let queues = [(); 2].map(|()| Outbox::within(1000, &total));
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
        let outbox = Outbox::new(16);
        assert_eq!(outbox.push(Codec::Binary, &["a text longer than that"], 100), Ok(()));
        assert_eq!(outbox.push(Codec::Binary, &["b"], 100), Err(NotQueued::Full));
        outbox.clear();
        let several = ["a text longer than that", "b"];
        assert_eq!(outbox.push(Codec::Binary, &several, 100), Err(NotQueued::Full));
        assert_eq!(outbox.push(Codec::Binary, &["a", "b"], 100), Ok(()));
        assert_eq!(outbox.push(Codec::Binary, &["0123456789", "b"], 9), Err(NotQueued::TooLarge));
        assert_eq!(outbox.waiting.lock().len(), 12);
    }
}
