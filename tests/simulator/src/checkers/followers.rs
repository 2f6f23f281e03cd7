//! Followers of a chat room receive every message of the room exactly once, in order, and the same
//! messages as all others.

use std::collections::BTreeMap;

use chat::ChatMessage;
use chat::message::CHAIN_BEGINS;

/// Checks the messages that followers receive.
#[derive(Debug, Default)]
pub struct Followers {
    /// The id of the last message that each follower has received.
    last_ids: BTreeMap<usize, u64>,
    /// All received messages, by room and id.
    messages: BTreeMap<(u64, u64), ChatMessage>,
}

impl Followers {
    /// A follower receives a message of its room.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn received(
        &mut self,
        follower: usize,
        room: u64,
        message: &ChatMessage,
    ) -> Result<(), String> {
        let last = self.last_ids.entry(follower).or_default();
        let (id, expected) = (message.id, *last + 1);
        if id != expected {
            return Err(format!(
                "followers: {follower} receives message {id} instead of {expected}"
            ));
        }
        *last = id;
        let known = self.messages.entry((room, id)).or_insert_with(|| message.clone());
        if known != message {
            return Err(format!(
                "followers: {follower} receives {message:?}, and another one received {known:?}"
            ));
        }
        let before = match id {
            1 => Some(CHAIN_BEGINS),
            id => self.messages.get(&(room, id - 1)).map(|before| before.chain),
        };
        if before.is_some_and(|before| message.continues(before)) {
            return Ok(());
        }
        Err(format!("followers: {message:?} does not continue the chain of earlier messages"))
    }

    /// The id of the last message that a follower has received; 0 before the first one.
    pub fn last(&self, follower: usize) -> u64 {
        self.last_ids.get(&follower).copied().unwrap_or(0)
    }

    /// The number of different messages that were received.
    pub fn message_count(&self) -> usize {
        self.messages.len()
    }

    /// A client received the reply that its message has this id in a room.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn acknowledged(&self, room: u64, id: u64, text: &str) -> Result<(), String> {
        match self.messages.get(&(room, id)) {
            Some(message) if message.text == text => Ok(()),
            other => {
                Err(format!("followers: {text} has the id {id}, but followers received {other:?}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chat::Line;
    use chat::room::{Room, Span};

    fn messages(texts: &[&str]) -> Vec<ChatMessage> {
        let mut room = Room::default();
        for text in texts {
            room.say("ada", Line { said_at: 0, text: (*text).to_owned() });
        }
        room.page(Span::After(0), 9).messages
    }

    fn receive(received: &[(usize, u64, &ChatMessage)]) -> Result<Followers, String> {
        let mut checker = Followers::default();
        for (follower, room, message) in received {
            checker.received(*follower, *room, message)?;
        }
        Ok(checker)
    }

    #[test]
    fn every_message_once_in_order_is_accepted() {
        let all = messages(&["a", "b"]);
        let checker = receive(&[(0, 7, &all[0]), (1, 7, &all[0]), (1, 7, &all[1])]).unwrap();
        assert_eq!((checker.last(0), checker.last(1), checker.last(2)), (1, 2, 0));
        assert_eq!(checker.message_count(), 2);
        assert!(checker.acknowledged(7, 2, "b").is_ok());
        assert!(checker.acknowledged(7, 2, "c").is_err());
        assert!(checker.acknowledged(7, 3, "c").is_err());
        assert!(checker.acknowledged(8, 2, "b").is_err());
    }

    #[test]
    fn gaps_repeats_and_differences_are_detected() {
        let (all, other) = (messages(&["a", "b", "c"]), messages(&["a", "x", "c"]));
        assert!(receive(&[(0, 7, &all[0]), (0, 7, &all[2])]).is_err(), "a gap");
        assert!(receive(&[(0, 7, &all[0]), (0, 7, &all[0])]).is_err(), "a repeat");
        assert!(receive(&[(0, 7, &all[1])]).is_err(), "the first message is missing");
        let one = [(0, 7, &all[0]), (0, 7, &all[1]), (1, 7, &all[0])];
        assert!(receive(&[&one[..], &[(1, 7, &other[1])]].concat()).is_err(), "another text");
        assert!(
            receive(&[(0, 7, &other[0]), (0, 7, &all[1]), (0, 7, &other[2])]).is_err(),
            "a broken chain"
        );
    }
}
