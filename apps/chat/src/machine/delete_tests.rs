//! The commands of later versions.

use paxos_actors::StateMachine;
use std::collections::BTreeMap;

use paxos_actors::Time;
use paxos_actors::service::{SessionId, Slot};
use paxos_testkit::{Local, Random};

use paxos_actors::service::FrameworkVersion;

use super::*;
use crate::machine::limits::{DELETED_ROOMS_MAX, ROOMS_MAX};
use crate::machine::room::{RoomPage, Span};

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

fn apply_in(version: u32, chat: &mut ChatService, command: ChatCommand) -> MessageIds {
    apply_under(FrameworkVersion::LATEST, version, chat, command)
}

fn apply_under(
    framework: FrameworkVersion,
    version: u32,
    chat: &mut ChatService,
    command: ChatCommand,
) -> MessageIds {
    let mut events = Vec::new();
    let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/ada", &mut events);
    context.version = version;
    chat.apply(&mut context.with_framework_version(framework), command).unwrap()
}

/// Sends messages to a room and deletes it. Returns their ids.
fn use_room(version: u32, chat: &mut ChatService, room: &str, count: u64) -> MessageIds {
    (0..count).for_each(|_| _ = apply_in(version, chat, say(room)));
    apply_in(version, chat, delete(room))
}

/// A chat that has forgotten the room `tea` with three messages, in this version.
fn without_tea(version: u32) -> ChatService {
    let mut chat = ChatService::default();
    use_room(version, &mut chat, "tea", 3);
    (0..DELETED_ROOMS_MAX)
        .for_each(|number| _ = use_room(version, &mut chat, &number.to_string(), 4));
    assert!(chat.rooms.len() == DELETED_ROOMS_MAX && !chat.rooms.contains_key("tea"));
    chat
}

#[test]
fn a_forgotten_room_continues_above_its_ids_since_version_3() {
    for forgotten_in in [2, 3] {
        let mut chat = without_tea(forgotten_in);
        assert_eq!(apply_in(2, &mut chat.clone(), say("tea")).first, 1, "old slots replay");
        let mut restored = ChatService::restore(&chat.snapshot(2), 2).unwrap();
        assert_eq!(apply_in(3, &mut chat, say("tea")).first, 5);
        assert_eq!(apply_in(3, &mut restored, say("tea")).first, 5);
    }
}

#[test]
fn a_service_that_contains_the_chat_keeps_the_old_rule_until_the_framework_switches() {
    let chat = without_tea(2);
    for (framework, first) in [(FrameworkVersion::V2, 1), (FrameworkVersion::V3, 5)] {
        assert_eq!(apply_under(framework, 7, &mut chat.clone(), say("tea")).first, first);
    }
}

#[test]
fn no_order_of_deletions_lets_an_id_return() {
    let mut chat = ChatService::default();
    let mut random = Random::new(1);
    let mut highest = BTreeMap::new();
    let mut returned = 0;
    let names = DELETED_ROOMS_MAX + 50;
    for step in 0..3 * names {
        let version = if step < names + 300 { 2 } else { 3 };
        let room = if step < names { step as u64 } else { random.below(names as u64) };
        let is_forgotten = !chat.rooms.contains_key(&room.to_string());
        let ids = use_room(version, &mut chat, &room.to_string(), 1 + random.below(4));
        let highest = highest.entry(room).or_insert(0);
        if version == 3 && is_forgotten {
            assert!(ids.first > *highest, "room {room} has {ids:?} after {highest}");
            returned += 1;
        }
        *highest = ids.last.max(*highest);
    }
    assert!(returned > 30 && chat.rooms.len() == DELETED_ROOMS_MAX, "{returned}");
}

#[test]
fn the_bound_covers_a_forgotten_room_beside_a_lower_one() {
    let mut chat = ChatService::default();
    (0..DELETED_ROOMS_MAX).for_each(|number| _ = use_room(2, &mut chat, &number.to_string(), 2));
    // The room that is being deleted stays, although it has the lowest id.
    use_room(2, &mut chat, "low", 1);
    assert_eq!(apply_in(3, &mut chat, say("0")).first, 3);
}
