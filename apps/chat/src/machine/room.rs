//! A room: its newest messages, in order.

use std::collections::VecDeque;

use paxos_actors::data;
use serde::{Deserialize, Serialize};

use crate::machine::message::{CHAIN_BEGINS, ChatMessage, Line, RESTORED_ID_MIN, chained};

/// Maximum number of messages in a room. Beyond it, the oldest ones are deleted.
pub(crate) const ROOM_MESSAGES_MAX: usize = 100_000;

/// Maximum size of a room in bytes, by [`ChatMessage::size`]. Beyond it, the oldest messages are
/// deleted.
pub(crate) const ROOM_BYTES_MAX: u64 = 8 << 20;

/// Maximum number of messages in one page.
pub const PAGE_MESSAGES_MAX: usize = 500;

/// Maximum size of a page in bytes, by [`ChatMessage::size`]. A single message always fits.
pub(crate) const PAGE_BYTES_MAX: u64 = 256 << 10;

/// A room with its newest messages.
///
/// Invariant: the ids of the stored messages rise by 1, except where the cluster was restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// The id after that of the last deleted message; 1 if none is deleted.
    first: u64,
    /// The hash of all messages before `first`.
    before: u64,
    messages: VecDeque<ChatMessage>,
    bytes: u64,
}

/// Selects messages of a room.
#[data]
#[derive(Copy, Eq, Hash)]
pub enum Span {
    /// The oldest messages after this id.
    After(u64),
    /// The newest messages before this id.
    Before(u64),
}

/// Some messages of a room, in order, and the range of ids in the room.
#[data]
#[derive(Eq)]
pub struct RoomPage {
    /// Messages below this id are deleted. It is the id of the oldest stored message, unless a
    /// restore has skipped it.
    pub first: u64,
    /// The id of the newest message; 0 if the room never existed, or is deleted and forgotten.
    pub last: u64,
    /// The messages.
    pub messages: Vec<ChatMessage>,
}

/// The hash of a room up to a given message.
#[data]
#[derive(Copy, Eq)]
pub struct Digest {
    /// The id of the oldest stored message.
    pub first: u64,
    /// The id of the newest message.
    pub last: u64,
    /// The hash of all messages up to the requested one; `None` if that one does not exist yet or
    /// is deleted.
    pub chain: Option<u64>,
}

impl RoomPage {
    /// Whether a restore may have skipped ids between `first` and `last`. The difference of two ids
    /// is then no number of messages.
    pub fn may_have_gaps(&self) -> bool {
        self.last >= RESTORED_ID_MIN
    }
}

impl Default for Room {
    fn default() -> Self {
        Room { first: 1, before: CHAIN_BEGINS, messages: VecDeque::new(), bytes: 0 }
    }
}

impl Room {
    /// An empty room in which the ids up to `last` count as deleted.
    pub(crate) fn after(last: u64) -> Room {
        Room { first: last + 1, ..Room::default() }
    }

    /// The id of the oldest stored message, or of the next one if there is none.
    pub fn first(&self) -> u64 {
        self.messages.front().map_or(self.first, |oldest| oldest.id)
    }

    /// The id of the newest message; 0 if there is none yet.
    pub fn last(&self) -> u64 {
        self.newest().map_or(self.first - 1, |newest| newest.id)
    }

    /// The newest message.
    pub fn newest(&self) -> Option<&ChatMessage> {
        self.messages.back()
    }

    pub(crate) fn messages(&self) -> impl Iterator<Item = &ChatMessage> {
        self.messages.iter()
    }

    /// Adds a message, and deletes the oldest ones if the room exceeds its limits.
    pub fn say(&mut self, author: &str, line: Line) -> &ChatMessage {
        self.say_with_id(self.last() + 1, author, line)
    }

    /// Like [`Room::say`], with an id above [`Room::last`].
    pub(crate) fn say_with_id(&mut self, id: u64, author: &str, line: Line) -> &ChatMessage {
        let Line { said_at, text } = line;
        let mut message = ChatMessage { id, author: author.to_owned(), said_at, text, chain: 0 };
        message.chain = chained(self.chain(), &message);
        self.bytes += message.size();
        while self.messages.len() >= ROOM_MESSAGES_MAX || self.bytes > ROOM_BYTES_MAX {
            let Some(oldest) = self.messages.pop_front() else { break };
            self.bytes -= oldest.size();
            self.first = oldest.id + 1;
            self.before = oldest.chain;
        }
        self.messages.push_back(message);
        let newest = self.messages.len() - 1;
        &self.messages[newest]
    }

    /// Deletes all messages. The ids and the hash continue.
    pub(crate) fn clear(&mut self) {
        *self = Room { first: self.last() + 1, before: self.chain(), ..Room::default() };
    }

    /// Whether [`Room::clear`] was called after its last message.
    pub(crate) fn is_deleted(&self) -> bool {
        self.messages.is_empty()
    }

    /// The selected messages: at most `limit`, and no more than fit into a page.
    pub fn page(&self, span: Span, limit: u64) -> RoomPage {
        let limit = limit.min(PAGE_MESSAGES_MAX as u64) as usize;
        let messages = match span {
            Span::After(id) => {
                let begin = self.index(id.saturating_add(1));
                fitting(self.messages.range(begin..), limit)
            }
            Span::Before(id) => {
                let end = self.index(id);
                let mut messages = fitting(self.messages.range(..end).rev(), limit);
                messages.reverse();
                messages
            }
        };
        RoomPage { first: self.first, last: self.last(), messages }
    }

    /// The hash of all messages up to `upto`.
    pub fn digest(&self, upto: u64) -> Digest {
        let chain = (self.first - 1..=self.last()).contains(&upto).then(|| {
            let newest = self.messages.range(..self.index(upto + 1)).next_back();
            newest.map_or(self.before, |message| message.chain)
        });
        Digest { first: self.first(), last: self.last(), chain }
    }

    /// The hash of all messages so far.
    fn chain(&self) -> u64 {
        self.messages.back().map_or(self.before, |newest| newest.chain)
    }

    /// The index of the first message with this id or a higher one; the length if there is none.
    fn index(&self, id: u64) -> usize {
        self.messages.partition_point(|message| message.id < id)
    }
}

fn fitting<'a>(messages: impl Iterator<Item = &'a ChatMessage>, limit: usize) -> Vec<ChatMessage> {
    let mut bytes = 0;
    let mut taken = Vec::new();
    for message in messages.take(limit) {
        bytes += message.size();
        if bytes > PAGE_BYTES_MAX && !taken.is_empty() {
            break;
        }
        taken.push(message.clone());
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::message::TEXT_MAX;

    fn line(text: &str) -> Line {
        Line { said_at: 0, text: text.to_owned() }
    }

    fn room(count: usize, text: &str) -> Room {
        let mut room = Room::default();
        (0..count).for_each(|_| {
            room.say("ada", line(text));
        });
        room
    }

    fn ids(page: &RoomPage) -> Vec<u64> {
        page.messages.iter().map(|message| message.id).collect()
    }

    #[test]
    fn messages_are_numbered_from_1_and_read_in_order() {
        let mut room = room(5, "hi");
        assert_eq!((room.first(), room.last()), (1, 5));
        assert_eq!(ids(&room.page(Span::After(0), 9)), [1, 2, 3, 4, 5]);
        assert_eq!(ids(&room.page(Span::After(2), 2)), [3, 4]);
        assert_eq!(ids(&room.page(Span::After(5), 9)), [0u64; 0]);
        assert_eq!(ids(&room.page(Span::After(u64::MAX), 9)), [0u64; 0]);
        assert_eq!(ids(&room.page(Span::Before(5), 2)), [3, 4]);
        assert_eq!(ids(&room.page(Span::Before(u64::MAX), 2)), [4, 5]);
        assert_eq!(ids(&room.page(Span::Before(1), 2)), [0u64; 0]);
        assert_eq!(ids(&room.page(Span::Before(0), 2)), [0u64; 0]);
        assert_eq!(room.say("bob", line("ho")).id, 6);
        let nothing = Room::default().page(Span::After(0), 9);
        assert_eq!(nothing, RoomPage { first: 1, last: 0, messages: vec![] });
    }

    #[test]
    fn a_page_has_a_limit_in_messages_and_in_bytes() {
        let many = room(PAGE_MESSAGES_MAX + 7, "hi");
        assert_eq!(many.page(Span::After(0), u64::MAX).messages.len(), PAGE_MESSAGES_MAX);
        let long = "x".repeat(TEXT_MAX);
        let heavy = room(100, &long);
        for span in [Span::After(0), Span::Before(u64::MAX)] {
            let page = heavy.page(span, u64::MAX);
            let bytes: u64 = page.messages.iter().map(ChatMessage::size).sum();
            assert!(bytes <= PAGE_BYTES_MAX && page.messages.len() > 50, "{bytes}");
        }
        const { assert!(PAGE_BYTES_MAX > 2 * TEXT_MAX as u64) }
    }

    #[test]
    fn the_oldest_messages_are_deleted_and_their_ids_are_not_reused() {
        let long = "x".repeat(TEXT_MAX);
        let mut room = room(3000, &long);
        assert!(room.first() > 1 && room.last() == 3000);
        assert!(room.bytes <= ROOM_BYTES_MAX);
        let page = room.page(Span::After(0), 1);
        assert_eq!((page.first, page.messages[0].id), (room.first(), room.first()));
        // The hash chain still links the oldest stored message to the deleted ones.
        let before = room.digest(room.first() - 1).chain.unwrap();
        assert!(page.messages[0].continues(before));
        assert_eq!(room.digest(room.first() - 2).chain, None);
        let short = ROOM_MESSAGES_MAX + 10;
        (0..short).for_each(|_| {
            room.say("a", line("x"));
        });
        assert_eq!(room.last(), 3000 + short as u64);
        assert!(room.messages.len() <= ROOM_MESSAGES_MAX);
    }

    #[test]
    fn a_digest_is_the_hash_at_the_given_message() {
        let room = room(3, "hi");
        assert_eq!(room.digest(0).chain, Some(CHAIN_BEGINS));
        assert_eq!(room.digest(2).chain, Some(room.messages[1].chain));
        assert_eq!(room.digest(4), Digest { first: 1, last: 3, chain: None });
        assert_eq!(room.digest(u64::MAX).chain, None);
        assert_eq!(Room::default().digest(0).chain, Some(CHAIN_BEGINS));
    }

    const JUMP: u64 = RESTORED_ID_MIN + 7;

    /// A room with `count` messages before a restore, and two after it.
    fn restored(count: usize) -> Room {
        let mut room = room(count, "old");
        room.say_with_id(JUMP, "ada", line("new"));
        room.say("ada", line("new"));
        room
    }

    #[test]
    fn pages_and_digests_cross_the_gap_of_a_restore() {
        let room = restored(2);
        assert_eq!(ids(&room.page(Span::After(1), 2)), [2, JUMP]);
        assert_eq!(ids(&room.page(Span::After(5), 9)), [JUMP, JUMP + 1]);
        assert_eq!(ids(&room.page(Span::Before(JUMP + 1), 2)), [2, JUMP]);
        assert_eq!(ids(&room.page(Span::Before(5), 9)), [1, 2]);
        // The search for a difference between nodes also probes skipped ids.
        assert_eq!(room.digest(JUMP / 2).chain, Some(room.messages[1].chain));
        assert_eq!(room.digest(JUMP).chain, Some(room.messages[2].chain));
    }

    #[test]
    fn skipped_ids_do_not_count_as_deleted() {
        let new = restored(0);
        assert_eq!((new.first(), new.page(Span::After(0), 9).first), (JUMP, 1));
        let mut full = restored(2);
        while full.first() < JUMP {
            full.say("", line("x"));
        }
        assert_eq!((full.first(), full.page(Span::After(0), 9).first), (JUMP, 3));
        assert!(full.messages[0].continues(full.digest(JUMP - 1).chain.unwrap()));
    }
}
