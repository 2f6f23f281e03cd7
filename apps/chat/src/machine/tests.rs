//! The commands of the first version.

use super::*;
use crate::machine::message::CHAIN_BEGINS;
use paxos_actors::StateMachine;
use paxos_testkit::Local;
use proptest::prelude::*;

fn say(room: &str, texts: &[&str]) -> ChatCommand {
    let line = |text: &&str| Line { said_at: 7, text: (*text).to_owned() };
    ChatCommand::Say { room: room.to_owned(), lines: texts.iter().map(line).collect() }
}

fn history(chat: &Local<ChatService>, room: &str, span: Span, limit: u64) -> RoomPage {
    match chat.query(Query::History { room: room.to_owned(), span, limit }) {
        Answer::History(page) => page,
        other => panic!("{other:?}"),
    }
}

#[test]
fn messages_are_numbered_per_room_and_carry_the_name_in_the_certificate() {
    let mut chat = Local::<ChatService>::new();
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
    let mut chat = Local::<ChatService>::new();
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
    paxos_testkit::check::<ChatService>()
        .commands(|random, _| say(random.pick(["tea", "coffee", ""]).unwrap(), &["hi", "you"]))
        .queries(|_, _| Query::Rooms)
        .invariant(|chat| chat.rooms.values().all(|room| room.last() % 2 == 0))
        .seeds(0..20)
        .run();
}

#[test]
fn a_command_adds_all_of_its_messages_or_none() {
    let mut chat = Local::<ChatService>::new();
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
    assert_eq!(*chat.state(), ChatService::default(), "a rejected command changes nothing");
}

#[test]
fn the_number_of_rooms_is_limited() {
    let mut chat = Local::<ChatService>::new();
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
    let chat = Local::<ChatService>::new();
    let nothing = RoomPage { first: 1, last: 0, messages: vec![] };
    assert_eq!(history(&chat, "tea", Span::Before(9), 9), nothing);
    let query = Query::Digest { room: "tea".to_owned(), upto: 0 };
    let digest = Digest { first: 1, last: 0, chain: Some(CHAIN_BEGINS) };
    assert_eq!(chat.query(query), Answer::Digest(digest));
}

fn any_command() -> impl Strategy<Value = ChatCommand> {
    let line = (any::<u64>(), "[a-z\u{1b}\u{202e}]{0,3}")
        .prop_map(|(said_at, text)| Line { said_at, text });
    let lines = proptest::collection::vec(line, 0..5);
    ("[a-c ]{0,2}", lines).prop_map(|(room, lines)| ChatCommand::Say { room, lines })
}

fn any_query() -> impl Strategy<Value = Query> {
    let id = || prop_oneof![0u64..40, any::<u64>()];
    let span = prop_oneof![id().prop_map(Span::After), id().prop_map(Span::Before)];
    let room = || "[a-c ]{0,2}";
    prop_oneof![
        (room(), span, id()).prop_map(|(room, span, limit)| Query::History { room, span, limit }),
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
        let mut chat = Local::<ChatService>::new();
        let mut said: BTreeMap<String, Vec<(String, Line)>> = BTreeMap::new();
        for (command, identity) in commands {
            let (room, lines) = match command.clone() {
                ChatCommand::Say { room, lines } => (room, lines),
                ChatCommand::SayByHttp { room, line, .. } => (room, vec![line]),
                other => unreachable!("{other:?} is not generated"),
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
            let mut chain = CHAIN_BEGINS;
            let page = history(&chat, room, Span::After(0), 500);
            prop_assert_eq!(page.messages.len(), lines.len());
            for (message, (author, line)) in page.messages.iter().zip(lines) {
                prop_assert_eq!((&message.author, &message.text), (author, &line.text));
                prop_assert!(message.continues(chain));
                chain = message.chain;
            }
        }
        let restored = ChatService::restore(&chat.state().snapshot(1), 1).unwrap();
        prop_assert_eq!(&restored, chat.state());
        for query in queries {
            prop_assert_eq!(chat.query(query.clone()), restored.query(query));
        }
    }
}

#[test]
fn a_read_finds_each_acknowledged_message_despite_faults() {
    paxos_testkit::cluster::<ChatService>()
        .caller(async |client, random| {
            let text = random.below(1_000_000).to_string();
            let Ok(said) = client.execute(&say("tea", &[&text])).await else { return };
            let span = Span::After(said.unwrap().first - 1);
            let query = Query::History { room: "tea".to_owned(), span, limit: 1 };
            if let Ok(Answer::History(page)) = client.query(&query).await {
                assert_eq!(page.messages[0].text, text);
            }
        })
        .eventually(|chat| chat.rooms.contains_key("tea"))
        .seeds([0])
        .run();
}
