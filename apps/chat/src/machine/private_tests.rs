//! Private rooms.

use paxos_actors::StateMachine;
use paxos_testkit::{DENIED, Local};
use serde_json::to_value;

use super::*;
use crate::machine::member_lists::list_name;
use crate::machine::members::{MEMBER_NAME_MAX, MEMBERS_MAX, parse_member};
use crate::machine::message::CHAIN_BEGINS;

const ADA: &str = "client/ada";
const BOB: &str = "client/bob";
const EVE: &str = "client/eve";
const ADMIN: &str = "admin/root";

fn line() -> Line {
    Line { said_at: 7, text: "hi".to_owned() }
}

fn say(room: &str) -> ChatCommand {
    ChatCommand::Say { room: room.to_owned(), lines: vec![line()] }
}

fn invite(room: &str, member: &str) -> ChatCommand {
    ChatCommand::Invite { room: room.to_owned(), member: member.to_owned() }
}

fn remove(room: &str, member: &str) -> ChatCommand {
    ChatCommand::Remove { room: room.to_owned(), member: member.to_owned() }
}

fn history(room: &str) -> Query {
    Query::History { room: room.to_owned(), span: Span::After(0), limit: u64::MAX }
}

/// The room `plans` of Ada and Bob, and the topic of its one message.
fn plans() -> (Local<ChatService>, TopicFilter) {
    let mut chat = Local::<ChatService>::new();
    chat.execute(invite("plans", BOB)).unwrap();
    chat.execute(say("plans")).unwrap();
    let topic = chat.driver().events[0].topic.clone();
    assert!(topic_filters("plans").iter().any(|filter| filter.matches(&topic)));
    chat.restart();
    (chat, TopicFilter::Exact(topic))
}

#[test]
fn only_members_and_administrators_use_a_private_room() {
    let room = || "plans".to_owned();
    for caller in [ADA, BOB, ADMIN, EVE, "user/ada", "http", "app"] {
        let is_allowed = [ADA, BOB, ADMIN].contains(&caller);
        let denial = (!is_allowed).then(|| DENIED.to_owned());
        let (mut chat, events) = plans();
        // The deletion comes first: the room must stay private after it.
        for command in [
            ChatCommand::Delete { room: room() },
            say("plans"),
            ChatCommand::SayByHttp {
                room: room(),
                name: ADA.into(),
                node: NodeId(1),
                line: line(),
            },
            invite("plans", EVE),
            remove("plans", EVE),
        ] {
            assert_eq!(chat.try_execute_as(caller, command).err(), denial, "{caller}");
        }
        assert!(chat.try_query_as(EVE, history("plans")).is_err());
        let digest = Query::Digest { room: room(), upto: 1 };
        for query in [history("plans"), history(&list_name("plans")), digest] {
            assert_eq!(chat.try_query_as(caller, query).err(), denial, "{caller}");
        }
        for filter in [events, TopicFilter::Exact(topic("plans"))] {
            assert_eq!(chat.may_watch(caller, &filter), is_allowed, "{caller}");
        }
        assert_eq!(chat.query_as(caller, Query::Rooms) != Answer::Rooms(vec![]), is_allowed);
    }
}

#[test]
fn a_public_room_does_not_become_private() {
    let mut chat = Local::<ChatService>::new();
    chat.execute(say("tea")).unwrap();
    assert_eq!(chat.try_execute(invite("tea", BOB)).unwrap_err(), DENIED);
    assert_eq!(chat.execute(remove("tea", ADA)), Ok(NO_MESSAGES));
    assert_eq!(chat.execute_as(EVE, say("tea")), Ok(MessageIds { first: 2, last: 2 }));
    assert_eq!(chat.execute(say(&list_name("tea"))), Err(ChatError::NameCharacters));
}

#[test]
fn only_an_administrator_makes_a_deleted_room_private() {
    let mut chat = Local::<ChatService>::new();
    chat.execute(say("tea")).unwrap();
    chat.execute_as(EVE, ChatCommand::Delete { room: "tea".to_owned() }).unwrap();
    assert_eq!(chat.try_execute_as(EVE, invite("tea", EVE)).unwrap_err(), DENIED);
    assert_eq!(chat.execute_as(ADMIN, invite("tea", EVE)), Ok(NO_MESSAGES));
}

#[test]
fn members_cannot_make_a_late_message_public() {
    let (mut chat, _) = plans();
    chat.execute(remove("plans", BOB)).unwrap();
    assert_eq!(chat.execute(remove("plans", BOB)), Ok(NO_MESSAGES));
    assert_eq!(chat.try_execute(remove("plans", ADA)).unwrap_err(), DENIED);
    assert_eq!(chat.try_execute_as(BOB, say("plans")).unwrap_err(), DENIED);
}

#[test]
fn a_private_room_counts_for_its_creator_even_after_it_has_left() {
    let mut chat = Local::<ChatService>::new();
    for room in (0..ROOMS_PER_CREATOR_MAX).map(|number| number.to_string()) {
        chat.execute(invite(&room, BOB)).unwrap();
        chat.execute(remove(&room, ADA)).unwrap();
    }
    chat.restart();
    assert_eq!(chat.execute(invite("new", BOB)), Err(ChatError::TooMany));
    assert_eq!(chat.execute_as(BOB, invite("new", ADA)), Ok(NO_MESSAGES));
}

#[test]
fn a_room_that_has_ended_shows_nothing_to_the_next_users_of_its_name() {
    let (mut chat, events) = plans();
    assert_eq!(chat.execute(remove("plans", BOB)), Ok(NO_MESSAGES));
    assert_eq!(chat.execute_as(ADMIN, remove("plans", ADA)), Ok(MessageIds { first: 1, last: 1 }));
    assert!(!chat.may_watch(EVE, &events));
    chat.execute_as(ADMIN, invite("plans", EVE)).unwrap();
    let digest = chat.query_as(EVE, Query::Digest { room: "plans".to_owned(), upto: 1 });
    assert_eq!(digest, Answer::Digest(Digest { first: 2, last: 1, chain: Some(CHAIN_BEGINS) }));
    assert!(!chat.may_watch(EVE, &events));
}

/// The private room `plans` of Ada has ended in this version, and has never had a message.
fn ended_in(version: u32) -> Local<ChatService> {
    let mut chat = Local::<ChatService>::in_version(version);
    chat.execute(invite("plans", ADA)).unwrap();
    chat.execute_as(ADMIN, remove("plans", ADA)).unwrap();
    chat.restart();
    chat
}

#[test]
fn the_name_of_a_room_that_has_ended_is_closed_until_an_administrator_invites() {
    let mut chat = ended_in(ChatService::VERSION);
    chat.execute_as(ADMIN, ChatCommand::Delete { room: "plans".to_owned() }).unwrap();
    for caller in [ADA, EVE, ADMIN] {
        assert_eq!(chat.try_execute_as(caller, say("plans")).unwrap_err(), DENIED, "{caller}");
    }
    assert_eq!(chat.try_execute_as(EVE, invite("plans", EVE)).unwrap_err(), DENIED);
    assert_eq!(chat.try_query_as(EVE, history("plans")).unwrap_err(), DENIED);
    chat.execute_as(ADMIN, invite("plans", ADA)).unwrap();
    chat.restart();
    assert_eq!(chat.execute(say("plans")), Ok(MessageIds { first: 1, last: 1 }));
}

#[test]
fn version_3_frees_the_name_of_a_room_that_has_ended() {
    assert_eq!(ended_in(3).execute(say("plans")), Ok(MessageIds { first: 1, last: 1 }));
}

#[test]
fn members_and_private_rooms_have_limits() {
    let mut chat = Local::<ChatService>::new();
    let room = "x".repeat(NAME_MAX);
    let member = |number: usize| format!("user/{number:0MEMBER_NAME_MAX$}");
    (1..MEMBERS_MAX)
        .for_each(|number| assert!(chat.execute(invite(&room, &member(number))).is_ok()));
    assert_eq!(chat.execute(invite(&room, BOB)), Err(ChatError::Count { count: 501 }));
    assert!(chat.execute(invite(&room, ADA)).is_ok());
    let Answer::History(list) = chat.query(history(&list_name(&room))) else { panic!("no page") };
    assert_eq!(list.messages.len(), MEMBERS_MAX);
    for invalid in ["", "client/", "root/ada", "user/a\nb", &format!("{}0", member(0))] {
        assert_eq!(chat.execute(invite("new", invalid)), Err(ChatError::AuthorName));
        assert!(parse_member(invalid).is_err());
    }
    chat.execute(say(&room)).unwrap();
    for name in (1..PRIVATE_ROOMS_MAX).map(|number| number.to_string()) {
        let creator = format!("client/{name}");
        chat.execute_as(&creator, invite(&name, &creator)).unwrap();
        chat.execute_as(&creator, say(&name)).unwrap();
    }
    assert!(chat.execute(say("public")).is_ok());
    assert_eq!(chat.execute(invite("new", BOB)), Err(ChatError::TooMany));
    chat.execute_as(ADMIN, remove("1", "client/1")).unwrap();
    assert!(chat.execute(invite("new", BOB)).is_ok());
}

#[test]
fn a_state_without_private_rooms_has_its_released_bytes_and_hash() {
    #[derive(Serialize)]
    struct Chat<'a> {
        rooms: &'a BTreeMap<String, Room>,
    }
    let mut chat = Local::<ChatService>::new();
    chat.execute(say("tea")).unwrap();
    let released = Chat { rooms: &chat.state().rooms };
    assert_eq!(chat.state().snapshot(2), postcard::to_stdvec(&released).unwrap());
    // Replicas compare a hash of the serialised fields.
    assert_eq!(to_value(chat.state()).unwrap(), to_value(&released).unwrap());
}

#[test]
fn random_changes_of_members_survive_snapshots() {
    paxos_testkit::check::<ChatService>()
        .commands(|random, _| {
            let room = random.pick(["a", "z"]).unwrap();
            let member = random.pick([ADA, BOB, EVE]).unwrap();
            let delete = ChatCommand::Delete { room: room.to_owned() };
            random.pick([say(room), delete, invite(room, member), remove(room, member)]).unwrap()
        })
        .queries(|random, _| random.pick([Query::Rooms, history(&list_name("a"))]).unwrap())
        .invariant(|chat| chat.members.values().all(|list| !list.identities.is_empty()))
        .seeds(0..20)
        .run();
}

#[test]
fn a_name_that_no_caller_can_have_is_not_invited() {
    let mut chat = Local::<ChatService>::with_old_rules(3);
    assert!(chat.execute(invite("plans", "client/one,two")).is_ok(), "the rule of old slots");
    chat.driver().switch_framework();
    let long = format!("client/{}", "x".repeat(65));
    for name in ["client/one,two", "client/ada ", "admin/zoë", "peer/x", "peer/01", &long] {
        assert_eq!(chat.execute(invite("plans", name)), Err(ChatError::AuthorName), "{name}");
        assert!(parse_member(name).is_ok(), "{name} can still be removed");
    }
    for name in ["user/one,two", "peer/1", "admin/a-b_c.d"] {
        assert!(chat.execute(invite("plans", name)).is_ok(), "{name}");
    }
}
