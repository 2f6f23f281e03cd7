//! Private rooms: the access rules, and the commands that change their members.

use paxos_actors::{AccessContext, Context};

use super::{
    ChatError, ChatService, MessageIds, NO_MESSAGES, PRIVATE_ROOMS_MAX, ROOMS_PER_CREATOR_MAX,
    check_name, private_topic_prefix, topic,
};
use crate::legacy;
use crate::machine::member_lists::listed_room;
use crate::machine::members::{MEMBERS_MAX, MemberList, check_invited, is_identity};
use crate::machine::room::Room;

impl ChatService {
    pub(super) fn may_invite(&self, caller: &AccessContext, room: &str) -> bool {
        if self.is_public(room) {
            return false;
        }
        // Every client may delete a public room, but must not lock its users out afterwards.
        if self.rooms.contains_key(room) && !self.members.contains_key(room) {
            return caller.is_admin();
        }
        self.admits(caller, room)
    }

    pub(super) fn may_remove(&self, caller: &AccessContext, room: &str, member: &str) -> bool {
        // Only an admin could open the name again.
        if self.members.get(room).is_some_and(|list| list.has_only(member)) {
            return caller.is_admin();
        }
        self.admits(caller, room)
    }

    pub(super) fn may_read(&self, caller: &AccessContext, room: &str) -> bool {
        self.admits(caller, listed_room(room).unwrap_or(room))
    }

    /// Even the message of an admin to a closed name is denied, because it would be public.
    pub(super) fn may_say(&self, caller: &AccessContext, room: &str) -> bool {
        !self.closed.contains(room) && self.admits(caller, room)
    }

    pub(super) fn add_member(
        &mut self,
        context: &Context<'_>,
        room: &str,
        member: String,
    ) -> Result<MessageIds, ChatError> {
        check_name(room)?;
        let is_strict = legacy::checks_invited_names(context);
        if !is_identity(&member) || (is_strict && check_invited(&member).is_err()) {
            return Err(ChatError::AuthorName);
        }
        if !self.members.contains_key(room) && !self.may_create(context.identity) {
            return Err(ChatError::TooMany);
        }
        self.closed.remove(room);
        let list = self.members.entry(room.to_owned()).or_insert_with(|| MemberList {
            topic: format!("{}{}.{}", private_topic_prefix(room), context.slot.0, context.index),
            creator: context.identity.to_owned(),
            identities: [context.identity.to_owned()].into(),
        });
        if list.identities.len() >= MEMBERS_MAX && !list.identities.contains(&member) {
            return Err(ChatError::Count { count: list.identities.len() as u64 + 1 });
        }
        list.identities.insert(member);
        Ok(NO_MESSAGES)
    }

    pub(super) fn remove_member(
        &mut self,
        context: &Context<'_>,
        name: &str,
        member: &str,
    ) -> Result<MessageIds, ChatError> {
        check_name(name)?;
        let Some(list) = self.members.get_mut(name) else { return Ok(NO_MESSAGES) };
        list.identities.remove(member);
        if !list.identities.is_empty() {
            return Ok(NO_MESSAGES);
        }
        self.members.remove(name);
        if legacy::closes_ended_rooms(context) {
            self.closed.insert(name.to_owned());
        }
        let deleted = self.clear(name)?;
        // The next users of the name can read its hash. It would confirm a guess of a message.
        if let Some(room) = self.rooms.get_mut(name) {
            *room = Room::after(room.last());
        }
        Ok(deleted)
    }

    pub(super) fn admits(&self, caller: &AccessContext, room: &str) -> bool {
        match self.members.get(room) {
            Some(list) => list.admits(*caller),
            None => caller.is_admin() || !self.closed.contains(room),
        }
    }

    fn may_create(&self, creator: &str) -> bool {
        let created = self.members.values().filter(|list| list.creator == creator).count();
        self.members.len() < PRIVATE_ROOMS_MAX && created < ROOMS_PER_CREATOR_MAX
    }

    fn is_public(&self, room: &str) -> bool {
        !self.members.contains_key(room)
            && self.rooms.get(room).is_some_and(|room| !room.is_deleted())
    }

    pub(super) fn may_watch(&self, caller: &AccessContext, key: &str) -> bool {
        let Some((room, _)) = key.split_once(' ') else { return self.admits(caller, key) };
        let topic = topic(key);
        self.members.get(room).is_some_and(|list| list.topic == topic && list.admits(*caller))
    }
}
