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
use paxos_actors::{AccessContext, Context, NodeId, Topic, actor, data};
use serde::{Deserialize, Serialize, Serializer};
use thiserror::Error;

use crate::legacy;
use crate::machine::limits::DELETED_ROOMS_MAX;
use crate::machine::member_lists::{StoredChat, as_room, listed_room};
use crate::machine::members::MemberList;
use crate::machine::message::{ChatMessage, Line, TEXT_MAX};
use crate::machine::room::{Digest, Room, RoomPage, Span};

pub use self::{
    ChatServiceAnswer as Answer, ChatServiceCommand as ChatCommand, ChatServiceQuery as Query,
};
pub use crate::machine::limits::{
    AUTHOR_MAX, LINES_MAX, NAME_MAX, PRIVATE_ROOMS_MAX, ROOMS_MAX, ROOMS_PER_CREATOR_MAX,
};

const TOPIC_PREFIX: &str = "room/";

const NO_MESSAGES: MessageIds = MessageIds { first: 1, last: 0 };

/// The chat service. Since version 3, a room can be private, and a new room begins above the ids
/// of all forgotten rooms. Since version 4, the name of a private room stays closed after the room
/// has ended. A service that contains this one must forward `allows` and `query_for`, or no room is
/// private.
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

/// The ids of the messages that a command added.
#[data]
#[derive(Copy, Eq)]
pub struct MessageIds {
    /// The id of the first message.
    pub first: u64,
    /// The id of the last message.
    pub last: u64,
}

/// A summary of a room.
#[data]
#[derive(Eq)]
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
#[data]
#[derive(Eq)]
pub enum ChatEvent {
    /// A message was added.
    Said(ChatMessage),
}

/// Why a command was rejected. It changed nothing.
#[data]
#[derive(Eq, Error)]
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
///
/// Each private room has a topic of its own, so that a later room of the same name cannot read its
/// events. A member that watches only `topic(room)` gets no event and no error.
pub fn topic_filters(room: &str) -> Vec<TopicFilter> {
    vec![TopicFilter::Exact(topic(room)), TopicFilter::Prefix(private_topic_prefix(room))]
}

fn private_topic_prefix(room: &str) -> String {
    topic(room) + " "
}

// Clusters and clients of earlier releases have these bytes, so the order of the methods and of
// their arguments is the protocol. The rules need no version, because earlier versions have no
// private rooms and no closed names.
#[actor(
    name = "chat",
    version = 4,
    allow = true,
    encoding = Compact,
    reply = Result<MessageIds, ChatError>
)]
impl ChatService {
    /// The new messages of each room. [`topic_filters`] selects those of one.
    #[topic(allow = self.may_watch(caller, key))]
    pub const SAID: Topic<ChatEvent> = Topic::new(TOPIC_PREFIX);

    #[hook]
    const STREAMS_SNAPSHOTS: bool = true;

    /// Adds messages to a room: all of them, with consecutive ids, or none.
    #[command(allow = self.may_say(caller, room))]
    fn say(
        &mut self,
        context: &mut Context,
        room: String,
        lines: Vec<Line>,
    ) -> Result<MessageIds, ChatError> {
        self.append(context, &room, ChatMessage::author_of(context.identity), lines)
    }

    /// Adds a message that a node has received over HTTP. If the caller has a certificate, the
    /// author has the name in the certificate.
    #[command(allow = self.may_say(caller, room))]
    fn say_by_http(
        &mut self,
        context: &mut Context,
        room: String,
        /// The name that the person has chosen.
        name: String,
        node: NodeId,
        line: Line,
    ) -> Result<MessageIds, ChatError> {
        let author = ChatMessage::http_author(context.identity, &name, node);
        self.append(context, &room, &author.ok_or(ChatError::AuthorName)?, vec![line])
    }

    /// Deletes a room with its messages, and returns their ids.
    ///
    /// `first` exceeds `last` if there were none. A new room of this name continues with higher
    /// ids. A private room keeps its members.
    #[command(since = 2, allow = self.admits(caller, room))]
    fn delete(&mut self, room: String) -> Result<MessageIds, ChatError> {
        self.clear(&room)
    }

    /// Adds a member to a private room.
    ///
    /// If the name is free, it first creates a private room with the caller as a member. It is
    /// denied for a public room. Only an admin can use the name of a deleted room.
    ///
    /// The result has no ids. `AuthorName` means that `member` is no identity, `Count` that the
    /// room is full, and `TooMany` that there are too many private rooms, in all or of this caller.
    #[command(since = 3, allow = self.may_invite(caller, room))]
    fn invite(
        &mut self,
        context: &Context,
        room: String,
        /// An identity, such as `client/ada`.
        member: String,
    ) -> Result<MessageIds, ChatError> {
        self.add_member(context, &room, member)
    }

    /// Removes a member from a private room.
    ///
    /// Only an admin can remove the last one, which deletes the room, and closes its name until an
    /// admin invites again. The result has the ids of the deleted messages.
    #[command(since = 3, allow = self.may_remove(caller, room, member))]
    fn remove(
        &mut self,
        context: &Context,
        room: String,
        /// An identity, such as `client/ada`.
        member: String,
    ) -> Result<MessageIds, ChatError> {
        self.remove_member(context, &room, &member)
    }

    /// Returns messages of a room. The page is empty if the room does not exist.
    #[query(allow = self.may_read(caller, room))]
    fn history(
        &self,
        room: String,
        span: Span,
        /// Maximum number of messages. With `After` and exactly 500, a page ends before ids that a
        /// restore has skipped, and the next page reports them as deleted.
        limit: u64,
    ) -> RoomPage {
        let list = listed_room(&room).and_then(|room| self.members.get(room)).map(as_room);
        let room = list.as_ref().or(self.rooms.get(&room));
        let page = room.map(|room| room.page(span, limit));
        page.unwrap_or(RoomPage { first: 1, last: 0, messages: Vec::new() })
    }

    /// Returns all rooms that the caller may read, ordered by name.
    #[query]
    fn rooms(&self, caller: &AccessContext) -> Vec<RoomSummary> {
        // A private room exists also without messages.
        let mut names: BTreeSet<_> = self.existing().map(|(name, _)| name).collect();
        for (name, list) in &self.members {
            if list.admits(*caller) {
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

    /// Returns the hash of all messages of a room up to the id `upto`.
    #[query(allow = self.may_read(caller, room))]
    fn digest(&self, room: String, upto: u64) -> Digest {
        let digest = self.rooms.get(&room).map(|room| room.digest(upto));
        digest.unwrap_or_else(|| Room::default().digest(upto))
    }

    #[hook]
    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }

    fn append(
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
    fn clear(&mut self, name: &str) -> Result<MessageIds, ChatError> {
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
    /// forgotten room. [`ChatService::clear`] forgets only the lowest of `DELETED_ROOMS_MAX` or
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
