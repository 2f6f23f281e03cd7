//! The position of a follower in a room, as a pure state machine without I/O.

use std::collections::VecDeque;

use paxos_core::Slot;
use thiserror::Error;

use crate::message::ChatMessage;
use crate::room::{PAGE_MESSAGES_MAX, RoomPage, Span};

#[doc(hidden)]
pub use crate::compat::in_cursor::*;

/// What a follower receives from a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoomUpdate {
    /// The next message.
    Said(ChatMessage),
    /// These messages were deleted before the follower read them.
    Gone {
        /// The first deleted message.
        first: u64,
        /// The last deleted message.
        last: u64,
    },
}

/// A page of a node lacks a message or is not ordered by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("received message {found} instead of message {due}")]
pub struct OutOfOrder {
    /// The id that was received.
    pub found: u64,
    /// The id that was expected.
    pub due: u64,
}

/// The position of a follower in a room.
///
/// Invariant: the follower receives messages in the order of their ids, each once, and a
/// [`RoomUpdate::Gone`] in place of missing ones. This holds even if pages and events are repeated
/// or come from different nodes. Ids that a restore has skipped are not missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    next: u64,
    next_slot: Slot,
    caught_up: bool,
}

impl Cursor {
    /// A cursor that expects the message with this id next.
    pub fn before(id: u64) -> Cursor {
        Cursor { next: id.max(1), next_slot: Slot(0), caught_up: false }
    }

    /// The id of the next message.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// The follower has seen a state with every slot below this one applied. It must not read an
    /// older state.
    pub fn next_slot(&self) -> Slot {
        self.next_slot
    }

    /// Whether the follower has every message below [`Cursor::next_slot`], so that later events
    /// suffice. Otherwise it must read a page first.
    pub fn is_caught_up(&self) -> bool {
        self.caught_up
    }

    /// The next messages to read, and their maximum number.
    pub fn wants(&self) -> (Span, u64) {
        (Span::After(self.next - 1), PAGE_MESSAGES_MAX as u64)
    }

    /// Records that events may have been missed, so the follower must read pages again.
    pub fn lag(&mut self) {
        self.caught_up = false;
    }

    /// Processes a page that was read from a state with every slot below `next_slot` applied.
    ///
    /// # Errors
    /// [`OutOfOrder`]; the cursor is then unchanged.
    pub fn read(
        &mut self,
        next_slot: Slot,
        page: RoomPage,
        news: &mut VecDeque<RoomUpdate>,
    ) -> Result<(), OutOfOrder> {
        let mut due = self.next.max(page.first);
        let mut chain = None;
        for message in &page.messages {
            let follows_restore =
                message.may_skip(due) && chain.is_none_or(|chain| message.continues(chain));
            if message.id != due && !follows_restore {
                return Err(OutOfOrder { found: message.id, due });
            }
            due = message.id.saturating_add(1);
            chain = Some(message.chain);
        }
        if page.first > self.next {
            news.push_back(RoomUpdate::Gone { first: self.next, last: page.first - 1 });
        }
        self.next = due;
        news.extend(page.messages.into_iter().map(RoomUpdate::Said));
        self.next_slot = self.next_slot.max(next_slot);
        self.caught_up = self.next > page.last;
        Ok(())
    }

    /// Processes the event of a message that was applied in `slot`. A repeated message is ignored.
    /// If an earlier message is missing, the follower must read a page first.
    pub fn receive(&mut self, slot: Slot, message: ChatMessage, news: &mut VecDeque<RoomUpdate>) {
        if message.id > self.next {
            return self.lag();
        }
        self.next_slot = self.next_slot.max(slot.next());
        if message.id == self.next {
            self.next += 1;
            news.push_back(RoomUpdate::Said(message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Line, RESTORED_ID_MIN};
    use crate::room::Room;

    fn room(count: u64) -> Room {
        let mut room = Room::default();
        (0..count).for_each(|_| {
            room.say("ada", Line { said_at: 0, text: "hi".to_owned() });
        });
        room
    }

    fn ids(news: &mut VecDeque<RoomUpdate>) -> Vec<u64> {
        let id = |news| match news {
            RoomUpdate::Said(message) => message.id,
            RoomUpdate::Gone { first, last } => panic!("{first} to {last} are gone"),
        };
        news.drain(..).map(id).collect()
    }

    fn message(id: u64) -> ChatMessage {
        room(id).page(Span::After(id - 1), 1).messages.remove(0)
    }

    #[test]
    fn pages_are_read_until_the_cursor_has_caught_up() {
        let (room, mut cursor, mut news) = (room(1200), Cursor::before(3), VecDeque::new());
        let mut pages = 0;
        while !cursor.is_caught_up() {
            let (span, limit) = cursor.wants();
            cursor.read(Slot(7), room.page(span, limit), &mut news).unwrap();
            pages += 1;
        }
        assert_eq!((pages, cursor.next_slot()), (3, Slot(7)));
        assert_eq!(ids(&mut news), (3..=1200).collect::<Vec<_>>());
    }

    #[test]
    fn repeated_events_are_ignored_and_missing_messages_are_read() {
        let (mut cursor, mut news) = (Cursor::before(1), VecDeque::new());
        cursor.read(Slot(4), room(2).page(Span::After(0), 9), &mut news).unwrap();
        for id in [1, 2, 3, 3, 2] {
            cursor.receive(Slot(5), message(id), &mut news);
        }
        assert_eq!(ids(&mut news), [1, 2, 3]);
        assert!(cursor.is_caught_up() && cursor.next_slot() == Slot(6));
        cursor.receive(Slot(6), message(5), &mut news);
        assert!(!cursor.is_caught_up() && cursor.next_slot() == Slot(6) && news.is_empty());
        cursor.read(Slot(6), room(5).page(Span::After(3), 9), &mut news).unwrap();
        assert_eq!(ids(&mut news), [4, 5]);
    }

    #[test]
    fn deleted_messages_are_reported_in_their_place() {
        let (mut cursor, mut news) = (Cursor::before(2), VecDeque::new());
        let page = RoomPage { first: 5, last: 5, messages: vec![message(5)] };
        cursor.read(Slot(1), page, &mut news).unwrap();
        let gone = RoomUpdate::Gone { first: 2, last: 4 };
        assert_eq!(news, [gone, RoomUpdate::Said(message(5))]);
        assert!(cursor.is_caught_up());
    }

    #[test]
    fn a_page_out_of_order_is_rejected() {
        let (mut cursor, mut news) = (Cursor::before(1), VecDeque::new());
        for messages in
            [vec![message(1), message(3)], vec![message(2)], vec![message(2), message(1)]]
        {
            let before = cursor;
            let page = RoomPage { first: 1, last: 3, messages };
            assert!(cursor.read(Slot(1), page, &mut news).is_err());
            assert!(cursor == before && news.is_empty());
        }
    }

    #[test]
    fn a_cursor_of_the_old_cluster_continues_after_a_restore() {
        let mut room = room(2);
        let new = [0, 1, 2].map(|offset| RESTORED_ID_MIN + offset);
        for id in new {
            room.say_with_id(id, "ada", Line { said_at: 0, text: "new".to_owned() });
        }
        let mut news = VecDeque::new();
        for (next, old) in [(2, &[2][..]), (3, &[]), (9, &[])] {
            let mut cursor = Cursor::before(next);
            let (span, limit) = cursor.wants();
            cursor.read(Slot(1), room.page(span, limit), &mut news).unwrap();
            assert_eq!(ids(&mut news), [old, &new].concat());
            assert!(cursor.is_caught_up());
        }
        for missing in 1..=3 {
            let mut page = room.page(Span::After(0), 9);
            page.messages.remove(missing);
            assert!(Cursor::before(1).read(Slot(1), page, &mut news).is_err());
        }
    }
}
