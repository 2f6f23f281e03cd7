//! Checks the chat against its log: each command publishes its messages and returns their ids, a
//! deletion removes all messages, and the ids of a room never go back.

use std::collections::BTreeMap;

use chat::machine::message::CHAIN_BEGINS;
use chat::machine::{RoomSummary, topic};
use chat::{ChatCommand, ChatEvent, ChatMessage, Line, MessageIds};
use paxos_core::Event;

use crate::simulation::chat_requests::{REJECTED, encode_ids};

/// The chat promises to remember this number of deleted rooms.
const REMEMBERED_ROOMS: usize = 1_000;

/// All rooms that the log has ever had.
#[derive(Debug, Default)]
pub struct Rooms(BTreeMap<String, RoomHistory>);

/// Everything that was said under the name of a room.
#[derive(Debug, Default)]
pub struct RoomHistory {
    /// The messages, in the order of the log.
    pub messages: Vec<ChatMessage>,
    /// How many of them are deleted.
    pub deleted: usize,
}

impl Rooms {
    /// Checks commands that run in one slot, with the reply to the last one.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(
        &mut self,
        version: u32,
        author: &str,
        commands: &[ChatCommand],
        reply: u64,
        events: &[Event],
    ) -> Result<(), String> {
        let mut events = events.iter();
        let mut expected = Vec::new();
        for command in commands {
            let (room, lines) = match command {
                ChatCommand::Say { room, lines } => (room, lines.as_slice()),
                ChatCommand::SayByHttp { room, line, .. } => (room, std::slice::from_ref(line)),
                ChatCommand::Delete { room } => {
                    expected = self.delete(room);
                    continue;
                }
                // They publish nothing, and the list of public rooms must omit their room.
                ChatCommand::Invite { .. } | ChatCommand::Remove { .. } => continue,
            };
            let mut said = |line| self.say(version, room, (author, line), events.next());
            let ids = lines.iter().map(&mut said).collect::<Result<Vec<_>, _>>()?;
            let ids = ids.first().zip(ids.last()).map(|(&first, &last)| MessageIds { first, last });
            expected = vec![ids.map_or(REJECTED, encode_ids)];
        }
        match events.next() {
            Some(event) => Err(format!("rooms: {commands:?} also publishes {event:?}")),
            None if expected.contains(&reply) => Ok(()),
            None => Err(format!("rooms: {commands:?} returns {reply:x}, expected {expected:x?}")),
        }
    }

    /// The history of a room.
    pub fn history(&self, room: &str) -> &RoomHistory {
        static EMPTY: RoomHistory = RoomHistory { messages: Vec::new(), deleted: 0 };
        self.0.get(room).unwrap_or(&EMPTY)
    }

    /// Whether there have been enough rooms for the chat to forget a deleted one.
    pub fn may_forget(&self) -> bool {
        self.0.len() >= REMEMBERED_ROOMS
    }

    /// Checks the list of rooms on a node that has applied all slots.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_list(&self, list: &[RoomSummary]) -> Result<(), String> {
        let stored = self.0.iter().filter_map(|(name, room)| Some((name, room.stored()?)));
        let shown = list
            .iter()
            .map(|listed| (&listed.room, MessageIds { first: listed.first, last: listed.last }));
        if stored.eq(shown) { Ok(()) } else { Err(format!("rooms: a node lists {list:?}")) }
    }

    /// Checks the event of a message. Returns its id.
    fn say(
        &mut self,
        version: u32,
        name: &str,
        (author, line): (&str, &Line),
        event: Option<&Event>,
    ) -> Result<u64, String> {
        let event = event.filter(|event| event.topic == topic(name));
        let message = event.and_then(|event| postcard::from_bytes(&event.bytes).ok());
        let message = message.map(|ChatEvent::Said(message)| message);
        let Some(message) =
            message.filter(|message| message.author == author && message.text == line.text)
        else {
            return Err(format!("rooms: {line:?} of {author} in {name} has the event {event:?}"));
        };
        let may_forget = self.may_forget();
        let room = self.0.entry(name.to_owned()).or_default();
        let (last, chain) =
            room.messages.last().map_or((0, CHAIN_BEGINS), |message| (message.id, message.chain));
        let id = message.id;
        let is_next = id == last + 1 && message.continues(chain);
        let is_new_room = || match version {
            // Excluded: ids that begin again in a room that version 2 has forgotten. Its slots must
            // replay as they ran.
            ..=2 => id == 1,
            _ => room.messages.iter().all(|earlier| earlier.id < id),
        };
        let may_be_new = may_forget && room.stored().is_none() && message.continues(CHAIN_BEGINS);
        if !(is_next || may_be_new && is_new_room()) {
            return Err(format!("rooms: {name} continues after #{last} with {message:?}"));
        }
        room.messages.push(message);
        Ok(id)
    }

    /// Deletes a room. Returns the correct replies.
    fn delete(&mut self, name: &str) -> Vec<u64> {
        let may_forget = self.may_forget();
        let none_after = |last| encode_ids(MessageIds { first: last + 1, last });
        let Some(room) = self.0.get_mut(name) else { return vec![none_after(0)] };
        let stored = room.stored();
        let last = room.messages.last().map_or(0, |message| message.id);
        room.deleted = room.messages.len();
        match stored {
            Some(ids) => vec![encode_ids(ids)],
            // Excluded: the last id in the reply for an empty room that may be forgotten. The chat
            // then knows no id of that room, and replies with 0.
            None if may_forget => vec![none_after(last), none_after(0)],
            None => vec![none_after(last)],
        }
    }
}

impl RoomHistory {
    fn stored(&self) -> Option<MessageIds> {
        Some(MessageIds {
            first: self.messages.get(self.deleted)?.id,
            last: self.messages.last()?.id,
        })
    }
}
