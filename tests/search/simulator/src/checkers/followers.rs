//! Followers of a chat room receive every message of the room exactly once and in order. They miss
//! only deleted messages, and are told about those.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chat::client::cursor::RoomUpdate;

use super::rooms::RoomHistory;

/// Checks the updates that followers receive.
#[derive(Debug, Default)]
pub struct Followers {
    places: BTreeMap<usize, Place>,
    received: usize,
}

/// The place of a follower in the history of its room.
#[derive(Debug, Default)]
struct Place {
    /// The index after that of its last message.
    next: usize,
    /// The ids that were reported as deleted since that message.
    gone: Vec<RangeInclusive<u64>>,
}

impl Followers {
    /// A follower receives an update of its room.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn received(
        &mut self,
        follower: usize,
        room: &RoomHistory,
        update: &RoomUpdate,
    ) -> Result<(), String> {
        let place = self.places.entry(follower).or_default();
        let message = match update {
            RoomUpdate::Said(message) => message,
            RoomUpdate::Gone { first, last } => {
                place.gone.push(*first..=*last);
                return Ok(());
            }
        };
        let Some(skips) = room.messages[place.next..].iter().position(|said| said == message)
        else {
            return Err(format!("followers: {follower} receives {message:?}, which is not due"));
        };
        let index = place.next + skips;
        let passed = &room.messages[place.next.saturating_sub(1)..=index];
        // Excluded: a missing notice of deleted messages whose ids version 2 has used again. They
        // may leave no trace in a page.
        let reuses_ids = !passed.is_sorted_by(|one, other| one.id < other.id);
        if skips > 0 && (index > room.deleted || !(reuses_ids || place.knows_of(room, index))) {
            let missed = &room.messages[place.next..index];
            return Err(format!("followers: {follower} misses {missed:?}"));
        }
        if place.next > 0 && message.id <= passed[0].id && place.gone.is_empty() {
            return Err(format!("followers: {follower} goes back to {message:?} without a notice"));
        }
        *place = Place { next: index + 1, gone: Vec::new() };
        self.received += 1;
        Ok(())
    }

    /// Whether a follower has every stored message, and knows of the deleted ones.
    pub fn is_done(&self, follower: usize, room: &RoomHistory, may_be_forgotten: bool) -> bool {
        let start = Place::default();
        let place = self.places.get(&follower).unwrap_or(&start);
        let end = room.messages.len();
        // Excluded: a missing notice of the last deleted messages, if the chat may have forgotten
        // the room. It then reports them only with its next message.
        place.next == end || room.deleted == end && (may_be_forgotten || place.knows_of(room, end))
    }

    /// The number of messages that all followers have received.
    pub fn message_count(&self) -> usize {
        self.received
    }
}

impl Place {
    /// Whether the follower was told that its next messages below this index are deleted.
    fn knows_of(&self, room: &RoomHistory, end: usize) -> bool {
        let mut missed = room.messages[self.next..end].iter();
        missed.all(|message| self.gone.iter().any(|ids| ids.contains(&message.id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chat::ChatMessage;

    /// A room with these ids, of which the first `deleted` are deleted.
    fn room(ids: &[u64], deleted: usize) -> RoomHistory {
        let author = String::new;
        let text = String::new;
        let message =
            |(&id, said_at)| ChatMessage { id, author: author(), said_at, text: text(), chain: 0 };
        RoomHistory { messages: ids.iter().zip(0..).map(message).collect(), deleted }
    }

    /// Receives the messages with these indexes. `None` reports the ids 1 and 2 as deleted. Returns
    /// whether the follower is done.
    fn receive(room: &RoomHistory, indexes: &[Option<usize>]) -> Result<bool, String> {
        let mut checker = Followers::default();
        for index in indexes {
            let said = index.map(|index| RoomUpdate::Said(room.messages[index].clone()));
            checker.received(0, room, &said.unwrap_or(RoomUpdate::Gone { first: 1, last: 2 }))?;
        }
        Ok(checker.is_done(0, room, false))
    }

    #[test]
    fn gaps_repeats_and_differences_are_detected() {
        let stored = room(&[1, 2, 3], 0);
        assert_eq!(receive(&stored, &[Some(0), Some(1), Some(2)]), Ok(true));
        assert_eq!(receive(&stored, &[Some(0), Some(1)]), Ok(false));
        assert!(receive(&stored, &[Some(0), Some(2)]).is_err(), "a gap");
        assert!(receive(&stored, &[Some(0), Some(0)]).is_err(), "a repeat");
        assert!(receive(&stored, &[None, Some(2)]).is_err(), "the messages are not deleted");
        let other = ChatMessage { text: "other".to_owned(), ..stored.messages[0].clone() };
        assert!(Followers::default().received(0, &stored, &RoomUpdate::Said(other)).is_err());
    }

    #[test]
    fn deleted_messages_and_reused_ids_need_a_notice() {
        assert_eq!(receive(&room(&[1, 2, 3], 2), &[None, Some(2)]), Ok(true));
        assert!(receive(&room(&[1, 2, 3], 2), &[Some(2)]).is_err());
        assert_eq!(receive(&room(&[1, 2], 2), &[]), Ok(false));
        assert_eq!(receive(&room(&[1, 2], 2), &[None]), Ok(true));
        let reused = room(&[1, 1, 2], 1);
        assert_eq!(receive(&reused, &[Some(0), None, Some(1), Some(2)]), Ok(true));
        assert!(receive(&reused, &[Some(0), Some(1)]).is_err(), "no notice");
        assert!(receive(&reused, &[Some(0), None, Some(2)]).is_err(), "a stored message is lost");
    }
}
