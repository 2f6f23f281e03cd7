//! The position of a follower in a room, as a pure state machine without I/O.

use std::collections::VecDeque;

use paxos_actors::service::Slot;
use thiserror::Error;

use crate::machine::message::{CHAIN_BEGINS, ChatMessage, RESTORED_ID_MIN};
use crate::machine::room::{PAGE_MESSAGES_MAX, RoomPage, Span};

/// What a follower receives from a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoomUpdate {
    /// The next message.
    Said(ChatMessage),
    /// These messages were deleted before the follower read them. If `first` is an id that the
    /// follower has passed already, the room begins again: see [`Cursor`].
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
///
/// In version 2 of the service, a forgotten room begins again with its first id. The follower then
/// receives a [`RoomUpdate::Gone`] from 1 to the last old id, and after it all new messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    next: u64,
    next_slot: Slot,
    caught_up: bool,
    /// The highest id that the room is known to have used.
    newest: u64,
    previous: Previous,
}

/// What a cursor knows about the message before its next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Previous {
    Unknown,
    Deleted,
    Hash(u64),
}

impl Cursor {
    /// A cursor that expects the message with this id next.
    pub fn before(id: u64) -> Cursor {
        Cursor {
            next: id.max(1),
            next_slot: Slot(0),
            caught_up: false,
            newest: 0,
            previous: Previous::Unknown,
        }
    }

    /// A cursor for a follower that has received the message with this id. Its first page must come
    /// from a state that has applied this message.
    pub fn after(id: u64) -> Cursor {
        Cursor { newest: id, ..Cursor::before(id.saturating_add(1)) }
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

    /// The page to read next, and its limit. It repeats the previous message. That message's
    /// hash shows whether the room has begun again.
    pub fn next_page(&self) -> (Span, u64) {
        (Span::After(self.next.saturating_sub(2)), PAGE_MESSAGES_MAX as u64 + 1)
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
        if self.has_begun_again(next_slot, &page) {
            self.begin_again(next_slot, news);
            return Ok(());
        }
        let mut messages = VecDeque::from(page.messages);
        let repeated = messages.pop_front_if(|message| message.id == self.next - 1);
        let mut due = self.next.max(page.first);
        let mut chain = repeated.map(|message| message.chain);
        for message in &messages {
            let follows_restore =
                message.may_skip(due) && chain.is_none_or(|chain| message.continues(chain));
            if message.id != due && !follows_restore {
                return Err(OutOfOrder { found: message.id, due });
            }
            due = message.id.saturating_add(1);
            chain = Some(message.chain);
        }
        let has_missed = page.first > self.next;
        if has_missed {
            news.push_back(RoomUpdate::Gone { first: self.next, last: page.first - 1 });
        }
        if let Some(chain) = chain {
            self.previous = Previous::Hash(chain);
        } else if has_missed || (page.first == due && self.previous == Previous::Unknown) {
            self.previous = Previous::Deleted;
        }
        self.next = due;
        news.extend(messages.into_iter().map(RoomUpdate::Said));
        self.newest = self.newest.max(page.last);
        self.next_slot = self.next_slot.max(next_slot);
        self.caught_up = self.next > page.last;
        Ok(())
    }

    /// Processes the event of a message that was applied in `slot`. A repeated message is ignored.
    /// If an earlier message is missing, the follower must read a page first.
    pub fn receive(&mut self, slot: Slot, message: ChatMessage, news: &mut VecDeque<RoomUpdate>) {
        if message.id <= self.newest {
            if slot >= self.next_slot {
                self.begin_again(slot.next(), news);
            } else if slot.next() == self.next_slot && message.continues(CHAIN_BEGINS) {
                // This is a repeat, or the room has begun again within a slot. A page decides.
                self.lag();
            }
        }
        if message.id > self.next || (message.id == self.next && self.contradicts(&message)) {
            return self.lag();
        }
        self.next_slot = self.next_slot.max(slot.next());
        self.newest = self.newest.max(message.id);
        if message.id == self.next {
            self.next += 1;
            self.previous = Previous::Hash(message.chain);
            news.push_back(RoomUpdate::Said(message));
        }
    }

    /// Whether [`Cursor::read`] would find an update in this page.
    pub(crate) fn has_updates(&self, next_slot: Slot, page: &RoomPage) -> bool {
        page.last >= self.next || self.has_begun_again(next_slot, page)
    }

    /// Whether a page belongs to a newer room of the same name that uses the same ids.
    fn has_begun_again(&self, next_slot: Slot, page: &RoomPage) -> bool {
        if next_slot < self.next_slot || page.last == 0 {
            return false;
        }
        let is_shorter = page.last < self.newest;
        match self.previous {
            // The id may be one of the cluster before a restore, which the backup does not contain.
            Previous::Unknown => is_shorter && next_slot.0 < RESTORED_ID_MIN,
            Previous::Deleted => is_shorter || page.first < self.next,
            Previous::Hash(_) => {
                is_shorter || page.messages.first().is_some_and(|oldest| self.contradicts(oldest))
            }
        }
    }

    /// Whether the hash of a message conflicts with the previous message of this cursor.
    fn contradicts(&self, message: &ChatMessage) -> bool {
        match self.previous {
            Previous::Hash(chain) if message.id == self.next - 1 => message.chain != chain,
            // A forgotten room that continues with higher ids begins a new chain.
            Previous::Hash(chain) if message.id == self.next => {
                !message.continues(chain) && !message.continues(CHAIN_BEGINS)
            }
            _ => false,
        }
    }

    fn begin_again(&mut self, next_slot: Slot, news: &mut VecDeque<RoomUpdate>) {
        news.push_back(RoomUpdate::Gone { first: 1, last: self.newest });
        *self = Cursor { next_slot, ..Cursor::before(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::message::{Line, RESTORED_ID_MIN};
    use crate::machine::room::Room;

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
        let room = room(1200);
        let mut cursor = Cursor::before(3);
        let mut news = VecDeque::new();
        let mut pages = 0;
        while !cursor.is_caught_up() {
            let (span, limit) = cursor.next_page();
            cursor.read(Slot(7), room.page(span, limit), &mut news).unwrap();
            pages += 1;
        }
        assert_eq!((pages, cursor.next_slot()), (3, Slot(7)));
        assert_eq!(ids(&mut news), (3..=1200).collect::<Vec<_>>());
    }

    #[test]
    fn repeated_events_are_ignored_and_missing_messages_are_read() {
        let mut cursor = Cursor::before(1);
        let mut news = VecDeque::new();
        cursor.read(Slot(4), room(2).page(Span::After(0), 9), &mut news).unwrap();
        for (slot, id) in [(1, 1), (3, 2), (5, 3), (5, 3), (3, 2)] {
            cursor.receive(Slot(slot), message(id), &mut news);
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
        let mut cursor = Cursor::before(2);
        let mut news = VecDeque::new();
        let page = RoomPage { first: 5, last: 5, messages: vec![message(5)] };
        cursor.read(Slot(1), page, &mut news).unwrap();
        let gone = RoomUpdate::Gone { first: 2, last: 4 };
        assert_eq!(news, [gone, RoomUpdate::Said(message(5))]);
        assert!(cursor.is_caught_up());
    }

    /// A newer room of the same name. Its ids continue after `last`.
    fn new_room(last: u64, count: u64) -> Room {
        let mut room = Room::after(last);
        (0..count).for_each(|_| _ = room.say("bob", Line { said_at: 0, text: "new".to_owned() }));
        room
    }

    fn said(room: &Room) -> Vec<RoomUpdate> {
        room.page(Span::After(0), 9).messages.into_iter().map(RoomUpdate::Said).collect()
    }

    /// The notice that ids 1 to 3 begin again, and all messages of the new room.
    fn begun_again(room: &Room) -> Vec<RoomUpdate> {
        [vec![RoomUpdate::Gone { first: 1, last: 3 }], said(room)].concat()
    }

    fn catch_up(cursor: &mut Cursor, next_slot: u64, room: &Room) -> Vec<RoomUpdate> {
        let mut news = VecDeque::new();
        cursor.lag();
        while !cursor.is_caught_up() {
            let (span, limit) = cursor.next_page();
            cursor.read(Slot(next_slot), room.page(span, limit), &mut news).unwrap();
        }
        news.into()
    }

    /// Cursors that have passed three messages in slots below 5, each in another way.
    fn cursors_after_three() -> [Cursor; 4] {
        let mut deleted = room(3);
        deleted.clear();
        [(1, room(3)), (4, room(3)), (1, deleted.clone()), (4, deleted)].map(|(next, room)| {
            let mut cursor = Cursor::before(next);
            catch_up(&mut cursor, 5, &room);
            cursor
        })
    }

    #[test]
    fn pages_show_that_a_room_has_begun_again() {
        for count in 1..=5 {
            for mut cursor in cursors_after_three() {
                assert_eq!(catch_up(&mut cursor, 6, &Room::default()), [], "it is forgotten");
                let new = new_room(0, count);
                assert_eq!(catch_up(&mut cursor, 7, &new), begun_again(&new), "{count}");
                assert_eq!(catch_up(&mut cursor, 8, &new), []);
            }
        }
    }

    #[test]
    fn events_show_that_a_room_has_begun_again_even_within_a_slot() {
        let new = new_room(0, 5);
        for slot in [4, 5] {
            for mut cursor in cursors_after_three().into_iter().take(2) {
                let mut news = VecDeque::new();
                for message in new.page(Span::After(0), 9).messages {
                    cursor.receive(Slot(slot), message, &mut news);
                }
                assert!(!cursor.is_caught_up());
                assert_eq!(news.len(), if slot == 5 { 6 } else { 0 });
                news.extend(catch_up(&mut cursor, 6, &new));
                assert_eq!(news, begun_again(&new));
            }
        }
    }

    #[test]
    fn a_forgotten_room_with_higher_ids_has_not_begun_again() {
        for mut cursor in cursors_after_three() {
            let next = new_room(3, 2);
            let higher = new_room(4, 2);
            assert_eq!(catch_up(&mut cursor.clone(), 6, &next), said(&next));
            let gone = vec![RoomUpdate::Gone { first: 4, last: 4 }];
            assert_eq!(catch_up(&mut cursor, 6, &higher), [gone, said(&higher)].concat());
        }
    }

    #[test]
    fn a_shorter_room_has_begun_again_only_for_a_follower_that_knows_more() {
        let new = new_room(0, 2);
        assert_eq!(catch_up(&mut Cursor::after(3), 6, &new), begun_again(&new));
        assert_eq!(catch_up(&mut Cursor::before(4), 6, &new), []);
        assert_eq!(catch_up(&mut Cursor::after(3), RESTORED_ID_MIN, &new), [], "it is restored");
    }

    #[test]
    fn a_page_out_of_order_is_rejected() {
        let mut cursor = Cursor::before(1);
        let mut news = VecDeque::new();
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
            let (span, limit) = cursor.next_page();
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
