//! Frames on a QUIC stream: their format and their reader. Each frame is a length of 4 bytes,
//! little-endian, and that number of bytes.

mod send_queue;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use paxos_core::internal::{BATCH_MAX, RESULT_MAX, TOPIC_MAX};
use paxos_core::service::batch::COMMAND_MAX;
use quinn::RecvStream;
use serde::Serialize;
use thiserror::Error;
use tokio::time::{Instant, timeout_at};

use crate::wire::codec::{Codec, SHARED_BYTES_MIN};
use crate::wire::receipts::ReadBytes;

pub(crate) use self::send_queue::{NotQueued, SendQueue, SendQueueTotal};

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

/// The maximum size of a frame with a reply, an answer or an event. JSON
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
            if received > 0
                && let Some(frame) = &self.incomplete
            {
                let end = *deadline.get_or_insert_with(|| Instant::now() + frame.timeout);
                timeout_at(end, self.read_more()).await.map_err(|_| Ended::Stalled)??;
            } else {
                self.read_more().await?;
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
        self.decoder.allocates_early =
            self.incomplete.as_ref().is_none_or(|incomplete| incomplete.total.is_low());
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

    pub(super) fn proposal(bytes: usize) -> (Proposal, Bytes) {
        let payload: Bytes = (0..bytes).map(|index| (index % 251) as u8).collect();
        (Proposal::Commands(payload.clone()), payload)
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
            let mut decoder = FrameDecoder::new(1 << 20);
            let mut shared = Vec::new();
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
        let total = IncompleteTotal::new(1 << 20);
        let mut early = 0;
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
}
