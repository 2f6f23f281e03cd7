//! The chat service: rooms as a deterministic state machine.

mod legacy;
mod service;

use std::collections::BTreeMap;

use paxos_core::migrated::StoredPart;
use paxos_core::{Context, NodeId, ServiceVisitor, StateMachine};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::limits::DELETED_ROOMS_MAX;
use crate::message::{ChatMessage, Line, TEXT_MAX};
use crate::room::{CONSECUTIVE_LIMIT, Digest, Room, RoomPage, Span};

pub use self::service::{ChatCommand, ChatService};

pub use crate::limits::{AUTHOR_MAX, LINES_MAX, NAME_MAX, ROOMS_MAX};

#[doc(hidden)]
pub use crate::compat::in_machine::*;

/// Rooms by name. The first message to a room creates it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chat {
    rooms: BTreeMap<String, Room>,
}

/// A command that changes the rooms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds messages to a room: all of them, with consecutive ids, or none.
    Say {
        /// The name of the room.
        room: String,
        /// The messages, in order.
        lines: Vec<Line>,
    },
    /// Adds a message that a node has received over HTTP. If the caller has a certificate, the
    /// author has the name in the certificate.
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
}

/// The ids of the messages that a command added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageIds {
    /// The id of the first message.
    pub first: u64,
    /// The id of the last message.
    pub last: u64,
}

/// A query about rooms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Messages of a room; the answer is [`Answer::History`], with an empty page if the room does
    /// not exist.
    History {
        /// The room.
        room: String,
        /// Which messages.
        span: Span,
        /// Maximum number of messages. With [`Span::After`] and exactly 500, a page ends before ids
        /// that a restore has skipped, and the next page reports them as deleted. Clients of
        /// release 056cc99 need that; [`crate::client::history`] avoids it.
        limit: u64,
    },
    /// All rooms, ordered by name; the answer is [`Answer::Rooms`].
    Rooms,
    /// The hash of all messages of a room up to a given one; the answer is [`Answer::Digest`].
    Digest {
        /// The room.
        room: String,
        /// The id of the last message.
        upto: u64,
    },
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Messages of a room.
    History(RoomPage),
    /// All rooms.
    Rooms(Vec<RoomSummary>),
    /// A hash of messages.
    Digest(Digest),
}

/// A summary of a room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoomSummary {
    /// Its name.
    pub room: String,
    /// The id of the oldest stored message.
    pub first: u64,
    /// The id of the newest message.
    pub last: u64,
    /// When the newest message was sent, by the client's clock, in milliseconds since 1970 (UTC).
    pub said_at: u64,
}

/// An event for the watchers of a room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChatEvent {
    /// A message was added.
    Said(ChatMessage),
}

/// Why a command was rejected. It changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ChatError {
    /// The name of the room is empty or too long.
    #[error("the name of a room must have 1 to {NAME_MAX} bytes, not {bytes}")]
    NameLength {
        /// Its length.
        bytes: u64,
    },
    /// The name of the room contains spaces or control characters, which would corrupt printed
    /// output.
    #[error("the name of a room must not contain spaces or control characters")]
    NameCharacters,
    /// The text of a message is empty or too long.
    #[error("a message must have 1 to {TEXT_MAX} bytes, not {bytes}")]
    TextLength {
        /// Its length.
        bytes: u64,
    },
    /// The chosen name of the author is empty, too long, or has control characters.
    #[error("your name must have 1 to {AUTHOR_MAX} bytes and no control characters")]
    AuthorName,
    /// The command has too many messages, or none.
    #[error("a command must have 1 to {LINES_MAX} messages, not {count}")]
    Count {
        /// The number of messages.
        count: u64,
    },
    /// [`ROOMS_MAX`] rooms exist already.
    #[error("the limit of {ROOMS_MAX} rooms is reached: use an existing one, or delete one")]
    TooMany,
}

/// Checks the name of a room.
///
/// # Errors
/// [`ChatError::NameLength`] or [`ChatError::NameCharacters`].
pub fn check_name(name: &str) -> Result<(), ChatError> {
    if name.is_empty() || name.len() > NAME_MAX {
        return Err(ChatError::NameLength { bytes: name.len() as u64 });
    }
    if name.chars().any(|c| c.is_control() || c.is_whitespace()) {
        return Err(ChatError::NameCharacters);
    }
    Ok(())
}

/// Checks the text of a message. Control characters are allowed; the command line escapes them.
///
/// # Errors
/// [`ChatError::TextLength`].
pub fn check_text(text: &str) -> Result<(), ChatError> {
    if text.is_empty() || text.len() > TEXT_MAX {
        return Err(ChatError::TextLength { bytes: text.len() as u64 });
    }
    Ok(())
}

/// The topic of a room's [`ChatEvent`] events.
pub fn topic(room: &str) -> String {
    format!("room/{room}")
}

impl StateMachine for Chat {
    const NAME: &'static str = "chat";
    type Command = Command;
    type Reply = Result<MessageIds, ChatError>;
    type Query = Query;
    type Answer = Answer;

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: Command,
    ) -> Result<MessageIds, ChatError> {
        match command {
            Command::Say { room, lines } => {
                self.say(context, &room, ChatMessage::author_of(context.identity), lines)
            }
            Command::SayByHttp { room, name, node, line } => {
                let author = ChatMessage::http_author(context.identity, &name, node);
                self.say(context, &room, &author.ok_or(ChatError::AuthorName)?, vec![line])
            }
        }
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::History { room, span, limit } => {
                let page = self.rooms.get(&room).map(|room| match span {
                    Span::After(id) if limit == CONSECUTIVE_LIMIT => room.consecutive_page(id),
                    _ => room.page(span, limit),
                });
                Answer::History(page.unwrap_or(RoomPage {
                    first: 1,
                    last: 0,
                    messages: Vec::new(),
                }))
            }
            Query::Rooms => Answer::Rooms(self.summaries()),
            Query::Digest { room, upto } => {
                let digest = self.rooms.get(&room).map(|room| room.digest(upto));
                Answer::Digest(digest.unwrap_or_else(|| Room::default().digest(upto)))
            }
        }
    }

    fn with_newest<V: ServiceVisitor>(visitor: V) -> V::Output {
        visitor.visit::<ChatService>()
    }
}

impl Chat {
    fn say(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
        author: &str,
        lines: Vec<Line>,
    ) -> Result<MessageIds, ChatError> {
        check_name(name)?;
        if lines.is_empty() || lines.len() > LINES_MAX {
            return Err(ChatError::Count { count: lines.len() as u64 });
        }
        lines.iter().try_for_each(|line| check_text(&line.text))?;
        if self.rooms.get(name).is_none_or(Room::is_deleted) && self.existing().count() >= ROOMS_MAX
        {
            return Err(ChatError::TooMany);
        }
        let is_new = !self.rooms.contains_key(name);
        let used = if is_new && context.version >= 3 { self.forgotten_id_bound() } else { 0 };
        let room = self.rooms.entry(name.to_owned()).or_insert_with(|| Room::after(used));
        let first = (room.last() + 1).max(context.first_number());
        let topic = topic(name);
        for (id, line) in (first..).zip(lines) {
            let message = room.say_with_id(id, author, line).clone();
            context.publish(&topic, &ChatEvent::Said(message));
        }
        Ok(MessageIds { first, last: room.last() })
    }

    /// Deletes the messages of a room. The empty room keeps its last id until it is forgotten.
    fn delete(&mut self, name: &str) -> Result<MessageIds, ChatError> {
        check_name(name)?;
        let Some(room) = self.rooms.get_mut(name) else {
            return Ok(MessageIds { first: 1, last: 0 });
        };
        let ids = MessageIds { first: room.first(), last: room.last() };
        room.clear();
        if self.rooms.len() - self.existing().count() > DELETED_ROOMS_MAX {
            let others =
                self.rooms.iter().filter(|(other, room)| room.is_deleted() && *other != name);
            if let Some(least) =
                others.min_by_key(|(_, room)| room.last()).map(|(it, _)| it.clone())
            {
                self.rooms.remove(&least);
            }
        }
        Ok(ids)
    }

    /// No forgotten room has had a higher id than this, whichever version has forgotten it.
    ///
    /// Invariant: `DELETED_ROOMS_MAX - 1` rooms have a last id at least as high as that of every
    /// forgotten room. [`Chat::delete`] forgets only the lowest of `DELETED_ROOMS_MAX` or more, and
    /// the last id of a room never falls. So the bound needs no state of its own.
    fn forgotten_id_bound(&self) -> u64 {
        if self.rooms.len() < DELETED_ROOMS_MAX {
            return 0;
        }
        let mut ids: Vec<_> = self.rooms.values().map(Room::last).collect();
        *ids.select_nth_unstable(self.rooms.len() - (DELETED_ROOMS_MAX - 1)).1
    }

    fn existing(&self) -> impl Iterator<Item = (&String, &Room)> {
        self.rooms.iter().filter(|(_, room)| !room.is_deleted())
    }

    fn summaries(&self) -> Vec<RoomSummary> {
        let summary = |(name, room): (&String, &Room)| RoomSummary {
            room: name.clone(),
            first: room.first(),
            last: room.last(),
            said_at: room.newest().map_or(0, |newest| newest.said_at),
        };
        self.existing().map(summary).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::CHAIN_BEGINS;
    use paxos_testkit::Local;
    use proptest::prelude::*;

    fn say(room: &str, texts: &[&str]) -> Command {
        let line = |text: &&str| Line { said_at: 7, text: (*text).to_owned() };
        Command::Say { room: room.to_owned(), lines: texts.iter().map(line).collect() }
    }

    fn history(chat: &Local<Chat>, room: &str, span: Span, limit: u64) -> RoomPage {
        match chat.query(Query::History { room: room.to_owned(), span, limit }) {
            Answer::History(page) => page,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn messages_are_numbered_per_room_and_carry_the_name_in_the_certificate() {
        let mut chat = Local::<Chat>::new();
        let said = |first, last| Ok(MessageIds { first, last });
        assert_eq!(chat.execute_as("client/ada", say("tea", &["hi", "you"])), said(1, 2));
        assert_eq!(chat.execute_as("client/bob", say("tea", &["ho"])), said(3, 3));
        assert_eq!(chat.execute_as("client/bob", say("coffee", &["ha"])), said(1, 1));
        let page = history(&chat, "tea", Span::After(0), 9);
        let told: Vec<_> = page
            .messages
            .iter()
            .map(|message| (message.id, message.author.as_str(), message.text.as_str()))
            .collect();
        assert_eq!(told, [(1, "ada", "hi"), (2, "ada", "you"), (3, "bob", "ho")]);
    }

    #[test]
    fn watchers_receive_the_messages_of_a_room() {
        let mut chat = Local::<Chat>::new();
        let said = chat.execute(say("tea", &["hi", "you"]));
        assert_eq!(said, Ok(MessageIds { first: 1, last: 2 }));
        let events = chat.take_events(&topic("tea")).into_iter();
        let told: Vec<_> = events.map(|ChatEvent::Said(message)| message).collect();
        assert_eq!(told, history(&chat, "tea", Span::After(0), 9).messages);
        assert!(chat.execute(say("tea", &["fine", ""])).is_err());
        assert_eq!(chat.driver().events, []);
    }

    #[test]
    fn replicas_agree() {
        paxos_testkit::check::<Chat>()
            .commands(|random, _| say(random.pick(["tea", "coffee", ""]).unwrap(), &["hi", "you"]))
            .queries(|_, _| Query::Rooms)
            .invariant(|chat| chat.rooms.values().all(|room| room.last() % 2 == 0))
            .seeds(0..20)
            .run();
    }

    #[test]
    fn a_command_adds_all_of_its_messages_or_none() {
        let mut chat = Local::<Chat>::new();
        let long = "x".repeat(TEXT_MAX + 1);
        let refused = [
            (say("tea", &["fine", ""]), ChatError::TextLength { bytes: 0 }),
            (say("tea", &["fine", &long]), ChatError::TextLength { bytes: long.len() as u64 }),
            (say("tea", &[]), ChatError::Count { count: 0 }),
            (say("tea", &["x"; LINES_MAX + 1]), ChatError::Count { count: LINES_MAX as u64 + 1 }),
            (say("", &["x"]), ChatError::NameLength { bytes: 0 }),
            (say("a b", &["x"]), ChatError::NameCharacters),
            (say("a\u{1b}", &["x"]), ChatError::NameCharacters),
            (say(&long, &["x"]), ChatError::NameLength { bytes: long.len() as u64 }),
        ];
        for (command, refusal) in refused {
            assert_eq!(chat.execute_as("client/ada", command), Err(refusal));
        }
        assert_eq!(*chat.state(), Chat::default(), "a rejected command changes nothing");
    }

    #[test]
    fn the_number_of_rooms_is_limited() {
        let mut chat = Local::<Chat>::new();
        for number in 0..ROOMS_MAX {
            chat.execute_as("client/ada", say(&format!("r{number:02}"), &["x"])).unwrap();
        }
        let one_more = chat.execute_as("client/ada", say("more", &["x"]));
        assert_eq!(one_more, Err(ChatError::TooMany));
        assert!(chat.execute_as("client/ada", say("r00", &["x"])).is_ok());
        let Answer::Rooms(rooms) = chat.query(Query::Rooms) else { panic!("no rooms") };
        assert_eq!(rooms.len(), ROOMS_MAX);
        let first = RoomSummary { room: "r00".to_owned(), first: 1, last: 2, said_at: 7 };
        assert_eq!(rooms[0], first);
    }

    #[test]
    fn queries_about_a_missing_room_return_empty_answers() {
        let chat = Local::<Chat>::new();
        let nothing = RoomPage { first: 1, last: 0, messages: vec![] };
        assert_eq!(history(&chat, "tea", Span::Before(9), 9), nothing);
        let query = Query::Digest { room: "tea".to_owned(), upto: 0 };
        let digest = Digest { first: 1, last: 0, chain: Some(CHAIN_BEGINS) };
        assert_eq!(chat.query(query), Answer::Digest(digest));
    }

    fn any_command() -> impl Strategy<Value = Command> {
        let line = (any::<u64>(), "[a-z\u{1b}\u{202e}]{0,3}")
            .prop_map(|(said_at, text)| Line { said_at, text });
        let lines = proptest::collection::vec(line, 0..5);
        ("[a-c ]{0,2}", lines).prop_map(|(room, lines)| Command::Say { room, lines })
    }

    fn any_query() -> impl Strategy<Value = Query> {
        let id = || prop_oneof![0u64..40, any::<u64>()];
        let span = prop_oneof![id().prop_map(Span::After), id().prop_map(Span::Before)];
        let room = || "[a-c ]{0,2}";
        prop_oneof![
            (room(), span, id()).prop_map(|(room, span, limit)| Query::History {
                room,
                span,
                limit
            }),
            Just(Query::Rooms),
            (room(), id()).prop_map(|(room, upto)| Query::Digest { room, upto }),
        ]
    }

    proptest! {
        #[test]
        fn the_state_matches_any_commands_and_survives_a_snapshot(
            commands in proptest::collection::vec((any_command(), "client/[ab]"), 0..40),
            queries in proptest::collection::vec(any_query(), 0..40),
        ) {
            let mut chat = Local::<Chat>::new();
            let mut said: BTreeMap<String, Vec<(String, Line)>> = BTreeMap::new();
            for (command, identity) in commands {
                let (room, lines) = match command.clone() {
                    Command::Say { room, lines } => (room, lines),
                    Command::SayByHttp { room, line, .. } => (room, vec![line]),
                };
                let before = chat.state().clone();
                let heard = said.get(&room).map_or(0, Vec::len) as u64;
                match chat.execute_as(&identity, command) {
                    Ok(told) => {
                        prop_assert_eq!(told.first, heard + 1);
                        prop_assert_eq!(told.last, heard + lines.len() as u64);
                        let author = ChatMessage::author_of(&identity).to_owned();
                        let lines = lines.into_iter().map(|line| (author.clone(), line));
                        said.entry(room).or_default().extend(lines);
                    }
                    Err(_) => prop_assert_eq!(chat.state(), &before),
                }
            }
            for (room, lines) in &said {
                let (mut chain, page) = (CHAIN_BEGINS, history(&chat, room, Span::After(0), 500));
                prop_assert_eq!(page.messages.len(), lines.len());
                for (message, (author, line)) in page.messages.iter().zip(lines) {
                    prop_assert_eq!((&message.author, &message.text), (author, &line.text));
                    prop_assert!(message.continues(chain));
                    chain = message.chain;
                }
            }
            let restored = Chat::restore(&chat.state().snapshot(1), 1).unwrap();
            prop_assert_eq!(&restored, chat.state());
            for query in queries {
                prop_assert_eq!(chat.query(query.clone()), restored.query(query));
            }
        }
    }
}
