//! Private rooms: the access rule, and the commands that change their members.

use paxos_actors::client::TopicFilter;
use paxos_actors::{Access, AccessContext, Context};

use super::{
    ChatCommand, ChatError, ChatService, MessageIds, NO_MESSAGES, PRIVATE_ROOMS_MAX, Query,
    ROOMS_PER_CREATOR_MAX, TOPIC_PREFIX, check_name, private_topic_prefix,
};
use crate::legacy;
use crate::machine::member_lists::listed_room;
use crate::machine::members::{MEMBERS_MAX, MemberList, check_invited, is_identity};
use crate::machine::room::Room;

impl ChatService {
    /// The access rule. It needs no version, because earlier versions have no private rooms and no
    /// closed names.
    pub(crate) fn rule(
        &self,
        caller: AccessContext<'_>,
        access: Access<'_, ChatCommand, Query>,
    ) -> bool {
        match access {
            Access::Command(ChatCommand::Invite { room, .. }) if self.is_public(room) => false,
            // Every client may delete a public room, but must not lock its users out afterwards.
            Access::Command(ChatCommand::Invite { room, .. })
                if self.rooms.contains_key(room) && !self.members.contains_key(room) =>
            {
                caller.is_admin()
            }
            // Only an admin could open the name again.
            Access::Command(ChatCommand::Remove { room, member })
                if self.members.get(room).is_some_and(|list| list.has_only(member)) =>
            {
                caller.is_admin()
            }
            Access::Command(
                ChatCommand::Say { room, .. } | ChatCommand::SayByHttp { room, .. },
            ) => self.may_say(caller, room),
            Access::Command(
                ChatCommand::Delete { room }
                | ChatCommand::Invite { room, .. }
                | ChatCommand::Remove { room, .. },
            ) => self.admits(caller, room),
            Access::Query(Query::History { room, .. } | Query::Digest { room, .. }) => {
                self.admits(caller, listed_room(room).unwrap_or(room))
            }
            Access::Watch(TopicFilter::Exact(topic)) => self.may_watch(caller, topic),
            // The list omits the rooms of others. Under a prefix, the node asks for each topic.
            Access::Query(Query::Rooms) | Access::Watch(TopicFilter::Prefix(_)) => true,
            _ => false,
        }
    }

    /// Even the message of an admin to a closed name is denied, because it would be public.
    pub(crate) fn may_say(&self, caller: AccessContext<'_>, room: &str) -> bool {
        !self.closed.contains(room) && self.admits(caller, room)
    }

    pub(super) fn invite(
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

    pub(super) fn remove(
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
        let deleted = self.delete(name)?;
        // The next users of the name can read its hash. It would confirm a guess of a message.
        if let Some(room) = self.rooms.get_mut(name) {
            *room = Room::after(room.last());
        }
        Ok(deleted)
    }

    fn admits(&self, caller: AccessContext<'_>, room: &str) -> bool {
        match self.members.get(room) {
            Some(list) => list.admits(caller),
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

    fn may_watch(&self, caller: AccessContext<'_>, topic: &str) -> bool {
        let Some(name) = topic.strip_prefix(TOPIC_PREFIX) else { return true };
        let Some((room, _)) = name.split_once(' ') else { return self.admits(caller, name) };
        self.members.get(room).is_some_and(|list| list.topic == topic && list.admits(caller))
    }
}
