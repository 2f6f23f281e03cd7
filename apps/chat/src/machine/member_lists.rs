//! The encodings of the state and of the queries are released, also as parts of other services.
//! They know only rooms. So a list of members is stored and read as a room with one message for
//! each member. Its name has spaces, which no release accepts for a real room. The list of a
//! closed name has no messages.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::machine::members::{MEMBERS_MAX, MemberList};
use crate::machine::message::Line;
use crate::machine::room::{PAGE_MESSAGES_MAX, Room, Span};

const PREFIX: &str = "members of ";

/// Selects all members.
pub(crate) const WHOLE_LIST: (Span, u64) = (Span::After(0), u64::MAX);

const _: () = assert!(MEMBERS_MAX <= PAGE_MESSAGES_MAX, "a list is read as one page");

type ByName<T> = BTreeMap<String, T>;

/// The encoded form of the state.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Chat")]
pub(crate) struct StoredChat<'a> {
    rooms: ByName<Cow<'a, Room>>,
}

impl<'a> StoredChat<'a> {
    pub(crate) fn join(
        rooms: &'a ByName<Room>,
        members: &ByName<MemberList>,
        closed: &BTreeSet<String>,
    ) -> Self {
        let rooms = rooms.iter().map(|(name, room)| (name.clone(), Cow::Borrowed(room)));
        let lists = members.iter().map(|(name, list)| (list_name(name), Cow::Owned(as_room(list))));
        let closed = closed.iter().map(|name| (list_name(name), Cow::Owned(Room::default())));
        StoredChat { rooms: rooms.chain(lists).chain(closed).collect() }
    }

    /// The rooms, the members of the private ones, and the closed names.
    pub(crate) fn split(self) -> (ByName<Room>, ByName<MemberList>, BTreeSet<String>) {
        let mut rooms = BTreeMap::new();
        let mut members = BTreeMap::new();
        let mut closed = BTreeSet::new();
        for (name, room) in self.rooms {
            let Some(listed) = listed_room(&name) else {
                rooms.insert(name, room.into_owned());
                continue;
            };
            if let Some(list) = as_list(&room) {
                members.insert(listed.to_owned(), list);
            } else {
                closed.insert(listed.to_owned());
            }
        }
        (rooms, members, closed)
    }
}

/// The name under which the members of a room are stored and read.
pub(crate) fn list_name(room: &str) -> String {
    format!("{PREFIX}{room}")
}

/// The reverse of [`list_name`].
pub(crate) fn listed_room(name: &str) -> Option<&str> {
    name.strip_prefix(PREFIX)
}

pub(crate) fn as_room(list: &MemberList) -> Room {
    let mut room = Room::default();
    // The first author has the other fields. A topic contains no line break.
    let mut author = format!("{}\n{}", list.topic, list.creator);
    for identity in &list.identities {
        room.say(&std::mem::take(&mut author), Line { said_at: 0, text: identity.clone() });
    }
    room
}

fn as_list(room: &Room) -> Option<MemberList> {
    let (topic, creator) = room.messages().next()?.author.split_once('\n')?;
    let identities = room.messages().map(|message| message.text.clone()).collect();
    Some(MemberList { topic: topic.to_owned(), creator: creator.to_owned(), identities })
}
