//! The chat service: rooms as a deterministic state machine.

pub(crate) mod limits;
pub(crate) mod member_lists;
pub mod members;
pub mod message;
pub mod room;

#[cfg(test)]
mod delete_tests;
mod private_rooms;
#[cfg(test)]
mod private_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use paxos_actors::client::TopicFilter;
use paxos_actors::service::migrated::StoredPart;
use paxos_actors::{Access, AccessContext, Context, Encoding, NodeId, StateMachine, Time};
use serde::{Deserialize, Serialize, Serializer};
use thiserror::Error;

use crate::legacy;
use crate::machine::limits::DELETED_ROOMS_MAX;
use crate::machine::member_lists::{StoredChat, as_room, listed_room};
use crate::machine::members::MemberList;
use crate::machine::message::{ChatMessage, Line, TEXT_MAX};
use crate::machine::room::{Digest, Room, RoomPage, Span};

pub use crate::machine::limits::{
    AUTHOR_MAX, LINES_MAX, NAME_MAX, PRIVATE_ROOMS_MAX, ROOMS_MAX, ROOMS_PER_CREATOR_MAX,
};

const TOPIC_PREFIX: &str = "room/";

const NO_MESSAGES: MessageIds = MessageIds { first: 1, last: 0 };

/// The chat service. Since version 3, a room can be private, and a new room begins above the ids
/// of all forgotten rooms. Since version 4, the name of a private room stays closed after the room
/// has ended. A service that contains this one must forward [`StateMachine::allows`] and
/// [`StateMachine::query_for`], or no room is private.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "StoredChat<'static>")]
pub struct ChatService {
    /// The first message to a room creates it.
    rooms: BTreeMap<String, Room>,
    /// The members of each private room.
    members: BTreeMap<String, MemberList>,
    /// The names of private rooms that have ended. Only an admin can add one, and none is ever
    /// forgotten, because a late message to it would be public.
    closed: BTreeSet<String>,
}

/// A command that changes the rooms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChatCommand {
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
    /// Deletes a room with its messages. The reply has their ids; `first` exceeds `last` if there
    /// were none. A new room of this name continues with higher ids. A private room keeps its
    /// members. Since version 2.
    Delete {
        /// The name of the room.
        room: String,
    },
    /// Adds a member to a private room. If the name is free, it first creates a private room with
    /// the caller as a member. It is denied for a public room. Only an admin can use the name of a
    /// deleted room. Since version 3.
    ///
    /// The reply has no ids. [`ChatError::AuthorName`] means that `member` is no identity,
    /// [`ChatError::Count`] that the room has [`MEMBERS_MAX`](crate::machine::members::MEMBERS_MAX)
    /// members, and [`ChatError::TooMany`] that [`PRIVATE_ROOMS_MAX`] or [`ROOMS_PER_CREATOR_MAX`]
    /// is reached.
    Invite {
        /// The name of the room.
        room: String,
        /// An identity, such as `client/ada`.
        member: String,
    },
    /// Removes a member from a private room. Only an admin can remove the last one, which deletes
    /// the room, and closes its name until an admin invites again. The reply has the ids of the
    /// deleted messages. Since version 3.
    Remove {
        /// The name of the room.
        room: String,
        /// An identity, such as `client/ada`.
        member: String,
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
        /// that a restore has skipped, and the next page reports them as deleted.
        /// [`crate::client::history`] avoids that.
        limit: u64,
    },
    /// All rooms that the caller may read, ordered by name; the answer is [`Answer::Rooms`].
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
    /// The id of the oldest stored message. It exceeds `last` in a private room without messages.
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

/// The topic of the [`ChatEvent`] events of a public room.
pub fn topic(room: &str) -> String {
    format!("{TOPIC_PREFIX}{room}")
}

/// The filters for the [`ChatEvent`] events of a room, whether it is public or private.
pub fn topic_filters(room: &str) -> Vec<TopicFilter> {
    vec![TopicFilter::Exact(topic(room)), TopicFilter::Prefix(private_topic_prefix(room))]
}

fn private_topic_prefix(room: &str) -> String {
    topic(room) + " "
}

impl StateMachine for ChatService {
    const NAME: &'static str = "chat";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = 4;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = ChatCommand;
    type Reply = Result<MessageIds, ChatError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &ChatCommand) -> u32 {
        match command {
            ChatCommand::Say { .. } | ChatCommand::SayByHttp { .. } => 1,
            ChatCommand::Delete { .. } => 2,
            ChatCommand::Invite { .. } | ChatCommand::Remove { .. } => 3,
        }
    }

    fn allows(&self, caller: AccessContext<'_>, access: Access<'_, ChatCommand, Query>) -> bool {
        self.rule(caller, access)
    }

    fn apply(&mut self, context: &mut Context<'_>, command: ChatCommand) -> Self::Reply {
        match command {
            ChatCommand::Say { room, lines } => {
                self.say(context, &room, ChatMessage::author_of(context.identity), lines)
            }
            ChatCommand::SayByHttp { room, name, node, line } => {
                let author = ChatMessage::http_author(context.identity, &name, node);
                self.say(context, &room, &author.ok_or(ChatError::AuthorName)?, vec![line])
            }
            ChatCommand::Delete { room } => self.delete(&room),
            ChatCommand::Invite { room, member } => self.invite(context, &room, member),
            ChatCommand::Remove { room, member } => self.remove(context, &room, &member),
        }
    }

    fn query(&self, query: Query) -> Answer {
        self.answer(None, query)
    }

    fn query_for(&self, caller: AccessContext<'_>, _: Time, query: Query) -> Answer {
        self.answer(Some(caller), query)
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }
}

impl ChatService {
    pub(crate) fn answer(&self, caller: Option<AccessContext<'_>>, query: Query) -> Answer {
        match query {
            Query::History { room, span, limit } => {
                let list = listed_room(&room).and_then(|room| self.members.get(room)).map(as_room);
                let room = list.as_ref().or(self.rooms.get(&room));
                let page = room.map(|room| room.page(span, limit));
                let empty = RoomPage { first: 1, last: 0, messages: Vec::new() };
                Answer::History(page.unwrap_or(empty))
            }
            Query::Rooms => Answer::Rooms(self.summaries(caller)),
            Query::Digest { room, upto } => {
                let digest = self.rooms.get(&room).map(|room| room.digest(upto));
                Answer::Digest(digest.unwrap_or_else(|| Room::default().digest(upto)))
            }
        }
    }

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
        for line in &lines {
            check_text(&line.text)?;
        }
        if self.rooms.get(name).is_none_or(Room::is_deleted) && self.existing().count() >= ROOMS_MAX
        {
            return Err(ChatError::TooMany);
        }
        let is_new = !self.rooms.contains_key(name);
        let skips_ids = legacy::skips_forgotten_ids(context);
        let used = if is_new && skips_ids { self.forgotten_id_bound() } else { 0 };
        let room = self.rooms.entry(name.to_owned()).or_insert_with(|| Room::after(used));
        let first = (room.last() + 1).max(context.first_number());
        let topic = self.members.get(name).map_or_else(|| topic(name), |list| list.topic.clone());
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
            return Ok(NO_MESSAGES);
        };
        let ids = MessageIds { first: room.first(), last: room.last() };
        room.clear();
        if self.rooms.len() - self.existing().count() > DELETED_ROOMS_MAX {
            let others =
                self.rooms.iter().filter(|(other, room)| room.is_deleted() && *other != name);
            if let Some(least) =
                others.min_by_key(|(_, room)| room.last()).map(|(name, _)| name.clone())
            {
                self.rooms.remove(&least);
            }
        }
        Ok(ids)
    }

    /// No forgotten room has had a higher id than this, whichever version has forgotten it.
    ///
    /// Invariant: `DELETED_ROOMS_MAX - 1` rooms have a last id at least as high as that of every
    /// forgotten room. [`ChatService::delete`] forgets only the lowest of `DELETED_ROOMS_MAX` or
    /// more, and the last id of a room never falls. So the bound needs no state of its own.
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

    /// The rooms that the caller may read. A private room exists also without messages.
    fn summaries(&self, caller: Option<AccessContext<'_>>) -> Vec<RoomSummary> {
        let mut names: BTreeSet<_> = self.existing().map(|(name, _)| name).collect();
        for (name, list) in &self.members {
            if caller.is_some_and(|caller| list.admits(caller)) {
                names.insert(name);
            } else {
                names.remove(name);
            }
        }
        let empty = Room::default();
        let summary = |name: &String| {
            let room = self.rooms.get(name).unwrap_or(&empty);
            let said_at = room.newest().map_or(0, |newest| newest.said_at);
            RoomSummary { room: name.clone(), first: room.first(), last: room.last(), said_at }
        };
        names.into_iter().map(summary).collect()
    }
}

impl Serialize for ChatService {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredChat::join(&self.rooms, &self.members, &self.closed).serialize(serializer)
    }
}

impl From<StoredChat<'_>> for ChatService {
    fn from(stored: StoredChat<'_>) -> Self {
        let (rooms, members, closed) = stored.split();
        ChatService { rooms, members, closed }
    }
}
