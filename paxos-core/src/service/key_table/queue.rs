//! Stored replies in the order of their commands, packed into blocks.

use std::collections::VecDeque;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::ids::Time;
use crate::base::payload;

/// A block takes further replies while it has fewer bytes, so each offset fits into 16 bits.
const BLOCK_BYTES: usize = 1 << 16;

/// The hash of an identity and its key.
pub(super) type Fingerprint = [u8; 12];

/// A queue of replies. The place of a reply is the number of its block and its offset, with 16 bits
/// each. Block numbers wrap around. A table of at most 2 GiB has too few blocks to use one twice.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReplyQueue {
    blocks: VecDeque<ReplyBlock>,
    /// The number of the first block.
    first: u16,
    /// The offset of the oldest reply in it.
    offset: u16,
    /// The time from which the delay of the oldest reply counts.
    start: Time,
    /// The time of the newest reply.
    end: Time,
}

/// Replies, each after the microseconds since the one before it.
#[derive(Clone, Debug, Default)]
struct ReplyBlock(Vec<u8>);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct StoredReply<'a> {
    pub(super) fingerprint: Fingerprint,
    pub(super) request: [u8; 4],
    pub(super) owner: u32,
    #[serde(with = "payload", borrow)]
    pub(super) reply: &'a [u8],
}

/// A reply with its position in the queue.
pub(super) struct QueuedReply<'a> {
    pub(super) stored: StoredReply<'a>,
    pub(super) at: Time,
    pub(super) place: u32,
    /// Its bytes in the block.
    pub(super) size: u64,
}

impl ReplyQueue {
    /// Appends a reply, and returns its place and size.
    pub(super) fn push(&mut self, now: Time, stored: StoredReply<'_>) -> (u32, u64) {
        if self.blocks.back().is_none_or(|last| last.0.len() >= BLOCK_BYTES) {
            self.blocks.push_back(ReplyBlock::default());
        }
        let last = self.blocks.len() - 1;
        let delay = now.0.saturating_sub(self.end.0);
        self.end = self.end.max(now);
        let bytes = postcard::to_stdvec(&(delay, stored)).expect("plain data always encodes");
        let block = &mut self.blocks[last].0;
        let offset = block.len();
        if offset + bytes.len() >= BLOCK_BYTES {
            block.reserve_exact(bytes.len());
        }
        block.extend_from_slice(&bytes);
        if block.len() >= BLOCK_BYTES {
            block.shrink_to_fit();
        }
        (self.place(last, offset), bytes.len() as u64)
    }

    /// The reply at a place that [`ReplyQueue::push`] has returned.
    pub(super) fn at(&self, place: u32) -> StoredReply<'_> {
        let block = ((place >> 16) as u16).wrapping_sub(self.first);
        let queued = self.read(block.into(), (place as u16).into(), Time(0));
        queued.expect("the index has only places of replies").stored
    }

    pub(super) fn oldest(&self) -> Option<QueuedReply<'_>> {
        self.read(0, self.offset.into(), self.start)
    }

    /// Removes the oldest reply.
    pub(super) fn pop(&mut self) {
        let Some(QueuedReply { at, size, .. }) = self.oldest() else { return };
        let next = usize::from(self.offset) + size as usize;
        self.start = at;
        self.offset = next as u16;
        if next == self.blocks[0].0.len() {
            self.blocks.pop_front();
            self.first = self.first.wrapping_add(1);
            self.offset = 0;
        }
        // Invariant: an empty queue is the default one, as after a snapshot that leaves it out.
        if self.blocks.is_empty() {
            *self = ReplyQueue::default();
        }
    }

    /// Visits all replies, oldest first. `None` if the visitor fails or the queue is invalid.
    pub(super) fn visit(&self, mut visit: impl FnMut(QueuedReply<'_>) -> Option<()>) -> Option<()> {
        let mut offset = usize::from(self.offset);
        let mut time = self.start;
        for (index, block) in self.blocks.iter().enumerate() {
            while offset < block.0.len() {
                let queued = self.read(index, offset, time)?;
                offset += queued.size as usize;
                time = queued.at;
                visit(queued)?;
            }
            offset = 0;
        }
        Some(())
    }

    /// The reply at this offset of a block. `previous` is the time of the reply before it.
    fn read(&self, block: usize, offset: usize, previous: Time) -> Option<QueuedReply<'_>> {
        if offset >= BLOCK_BYTES {
            return None;
        }
        let bytes = self.blocks.get(block)?.0.get(offset..)?;
        let ((delay, stored), rest) = postcard::take_from_bytes::<(u64, _)>(bytes).ok()?;
        let at = Time(previous.0.checked_add(delay)?);
        let size = (bytes.len() - rest.len()) as u64;
        Some(QueuedReply { stored, at, place: self.place(block, offset), size })
    }

    fn place(&self, block: usize, offset: usize) -> u32 {
        u32::from(self.first.wrapping_add(block as u16)) << 16 | offset as u32
    }
}

impl Serialize for ReplyBlock {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for ReplyBlock {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        bytes::Bytes::deserialize(deserializer).map(|bytes| ReplyBlock(bytes.into()))
    }
}

#[cfg(test)]
impl ReplyQueue {
    pub(super) fn starting_at(first: u16) -> Self {
        ReplyQueue { first, ..ReplyQueue::default() }
    }
}
