//! The service that the program runs: [`Chat`], and the commands of later versions.

use paxos_core::migrated::StoredPart;
use paxos_core::{Context, NodeId, StateMachine};
use serde::{Deserialize, Serialize};

use super::{Answer, Chat, ChatError, Command, MessageIds, Query};
use crate::message::Line;

/// Version 2 of the chat service. It can delete rooms.
///
/// [`Command`] cannot grow, because programs match on all its variants. So [`Chat`] remains
/// version 1. Its clients and nodes work in a cluster of either version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChatService(Chat);

/// A command of [`ChatService`]. It begins with the variants of [`Command`], so both have the same
/// encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChatCommand {
    /// See [`Command::Say`].
    Say {
        /// The name of the room.
        room: String,
        /// The messages, in order.
        lines: Vec<Line>,
    },
    /// See [`Command::SayByHttp`].
    SayByHttp {
        /// The name of the room.
        room: String,
        /// The name that the person has chosen.
        name: String,
        /// The node.
        node: NodeId,
        /// The message.
        line: Line,
    },
    /// Deletes a room with its messages. The reply has their ids; `first` exceeds `last` if there
    /// were none. A new room of this name continues with the next id. Since version 2.
    Delete {
        /// The name of the room.
        room: String,
    },
}

impl StateMachine for ChatService {
    const NAME: &'static str = Chat::NAME;
    const VERSION: u32 = 2;
    type Command = ChatCommand;
    type Reply = Result<MessageIds, ChatError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &ChatCommand) -> u32 {
        if matches!(command, ChatCommand::Delete { .. }) { 2 } else { 1 }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: ChatCommand) -> Self::Reply {
        match command {
            ChatCommand::Say { room, lines } => self.0.apply(context, Command::Say { room, lines }),
            ChatCommand::SayByHttp { room, name, node, line } => {
                self.0.apply(context, Command::SayByHttp { room, name, node, line })
            }
            ChatCommand::Delete { room } => self.0.delete(&room),
        }
    }

    fn query(&self, query: Query) -> Answer {
        self.0.query(query)
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        Chat::migrate(part, bytes)
    }
}

#[cfg(test)]
mod tests {
    use paxos_testkit::Local;

    use super::*;
    use crate::limits::{DELETED_ROOMS_MAX, ROOMS_MAX};
    use crate::room::{RoomPage, Span};

    fn say(room: &str) -> ChatCommand {
        let lines = vec![Line { said_at: 7, text: "hi".to_owned() }];
        ChatCommand::Say { room: room.to_owned(), lines }
    }

    fn delete(room: &str) -> ChatCommand {
        ChatCommand::Delete { room: room.to_owned() }
    }

    fn ids(first: u64, last: u64) -> Result<MessageIds, ChatError> {
        Ok(MessageIds { first, last })
    }

    #[test]
    fn a_deleted_room_makes_space_for_another_one() {
        let mut chat = Local::<ChatService>::new();
        (0..ROOMS_MAX).for_each(|room| assert!(chat.execute(say(&room.to_string())).is_ok()));
        assert_eq!(chat.execute(say("new")), Err(ChatError::TooMany));
        assert_eq!(chat.execute(delete("0")), ids(1, 1));
        assert_eq!(chat.execute(say("new")), ids(1, 1));
        assert_eq!(chat.execute(say("0")), Err(ChatError::TooMany));
        let Answer::Rooms(rooms) = chat.query(Query::Rooms) else { panic!("no rooms") };
        assert_eq!((rooms.len(), rooms[0].room.as_str()), (ROOMS_MAX, "1"));
    }

    #[test]
    fn a_deleted_room_does_not_reuse_its_ids() {
        let mut chat = Local::<ChatService>::new();
        assert_eq!(chat.execute(delete("tea")), ids(1, 0));
        (0..3).for_each(|_| assert!(chat.execute(say("tea")).is_ok()));
        assert_eq!(chat.execute(delete("tea")), ids(1, 3));
        assert_eq!(chat.execute(delete("tea")), ids(4, 3));
        chat.restart();
        let query = Query::History { room: "tea".to_owned(), span: Span::After(0), limit: 9 };
        let empty = RoomPage { first: 4, last: 3, messages: Vec::new() };
        assert_eq!(chat.query(query), Answer::History(empty));
        assert_eq!(chat.execute(say("tea")), ids(4, 4));
    }

    #[test]
    fn the_names_of_deleted_rooms_are_limited() {
        let mut chat = Local::<ChatService>::new();
        for room in (0..=DELETED_ROOMS_MAX).map(|room| room.to_string()) {
            assert!(chat.execute(say(&room)).is_ok() && chat.execute(delete(&room)).is_ok());
        }
        assert_eq!((chat.execute(say("0")), chat.execute(say("1"))), (ids(1, 1), ids(2, 2)));
    }
}
