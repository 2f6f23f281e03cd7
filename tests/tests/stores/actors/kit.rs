//! The methods of actors in the test kit.

use std::panic::catch_unwind;

use paxos_app::client::TopicFilter;
use paxos_app::{Context, Rollback, StateMachine, Time, Topic, actor, data};
use paxos_kv::{KvService, KvStore, KvTransaction, OnDisk};
use paxos_testkit::{DENIED, Local, check};

use super::seats::{BookError, Seats, SeatsCommand, calls, on_keys, on_sqlite};

macro_rules! an_error_has_no_effect {
    ($test:ident, $service:ty, $calls:ident) => {
        #[test]
        fn $test() {
            let mut seats = Local::<$service>::new();
            let book = |holder: &str, seats: &[u32]| $calls::Book {
                holder: holder.into(),
                seats: seats.into(),
            };
            assert_eq!(seats.send(book("ada", &[1, 2])), Ok(2));
            assert_eq!(seats.send(book("bob", &[3, 2])), Err(BookError::Taken { seat: 2 }));
            assert_eq!(seats.try_send_as("client/eve", book("eve", &[3])), Err(DENIED.into()));
            seats.restart();
            assert_eq!(seats.send($calls::Holder { seat: 2 }), Ok(Some("ada".into())));
            assert_eq!(seats.send($calls::Holder { seat: 3 }), Ok(None));
            assert_eq!(seats.send($calls::Holder { seat: 100 }), Err(BookError::NoSuchSeat));
            let of_user = seats.try_send_as("user/bob", $calls::Holder { seat: 2 });
            assert_eq!(of_user, Err(DENIED.into()));
            assert_eq!(seats.take_published(Seats::BOOKED, "ada"), [1, 2]);
            assert_eq!(seats.take_published(Seats::BOOKED, "bob"), [0; 0]);
            assert_eq!(seats.state().read_gauges(), [2.0]);
        }
    };
}

use on_keys::calls as key_calls;
use on_sqlite::calls as sql_calls;

an_error_has_no_effect!(an_error_in_memory_has_no_effect, Seats, calls);
an_error_has_no_effect!(an_error_on_keys_has_no_effect, on_keys::Service, key_calls);
an_error_has_no_effect!(an_error_on_sqlite_has_no_effect, on_sqlite::Service, sql_calls);

#[test]
fn an_error_of_the_store_is_a_refusal_with_its_text() {
    let book = sql_calls::Book { holder: String::new(), seats: vec![1] };
    let refusal = Local::<on_sqlite::Service>::new().try_send_as("app", book).unwrap_err();
    assert!(refusal.contains("CHECK constraint failed"), "{refusal}");
}

struct Parser;

#[data]
struct Odd;

impl std::fmt::Display for Odd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("it is odd")
    }
}

impl std::error::Error for Odd {}

#[actor(name = "parser", store = KvStore, calls = parser_calls)]
impl Parser {
    #[command(adds_data = false)]
    fn halve(_: &mut KvTransaction, text: String) -> Result<u32, Rollback<Odd>> {
        let number: u32 = text.parse()?;
        Ok(number.is_multiple_of(2).then_some(number / 2).ok_or(Odd)?)
    }
}

#[test]
fn the_question_mark_keeps_the_type_of_the_own_error_only() {
    let mut parser = Local::<OnDisk<KvStore<Parser>>>::new();
    let halve = |text: &str| parser_calls::Halve { text: text.into() };
    assert_eq!(parser.send(halve("4")), Ok(2));
    assert_eq!(parser.send(halve("3")), Err(Odd));
    assert_eq!(parser.try_send_as("app", halve("x")), Err("invalid digit found in string".into()));
    assert!(!Parser::adds_data(&halve("").into()));
}

/// It is private, and so is its error.
#[data]
#[derive(Default)]
struct Careless(u32);

#[data]
struct TooLarge;

#[actor(name = "careless", calls = careless_calls)]
impl Careless {
    #[topic]
    const ADDED: Topic<u32> = Topic::new("added");

    /// The arguments have the names of variables in the generated code.
    #[command]
    fn add(
        &mut self,
        own: &mut Context,
        time: &Time,
        context: u32,
        now: u32,
    ) -> Result<(), TooLarge> {
        assert_eq!(*time, own.time);
        self.0 += context + now;
        Self::ADDED.publish(own, "", &self.0);
        if self.0 > 10 { Err(TooLarge) } else { Ok(()) }
    }
}

#[test]
fn the_kit_finds_an_error_that_has_changed_the_state() {
    let add = |amount| careless_calls::Add { context: amount, now: 1 };
    let panic = catch_unwind(|| {
        let mut careless = Local::<Careless>::new();
        assert_eq!(careless.send(add(3)), Ok(()));
        careless.send(add(30))
    });
    let text = panic.unwrap_err().downcast::<String>().unwrap();
    assert!(text.contains("changed the state, and then returned an error"), "{text}");
    let finding = check::<Careless>().commands(|_, _| add(3).into()).try_run().unwrap_err();
    assert_eq!(finding.problem, *text);
}

#[test]
fn without_a_rule_only_users_are_denied() {
    let mut careless = Local::<Careless>::new();
    let add = careless_calls::Add { context: 0, now: 0 };
    for (identity, is_allowed) in [("client/a", true), ("http", true), ("user/a", false)] {
        assert_eq!(careless.try_send_as(identity, add.clone()).is_ok(), is_allowed, "{identity}");
        assert_eq!(careless.may_watch(identity, &Careless::ADDED.filter("")), is_allowed);
    }
}

#[data]
#[derive(Default)]
struct Board;

#[actor(name = "board", calls = board_calls)]
impl Board {
    #[topic(allow = key != "hidden")]
    const NEWS: Topic<()> = Topic::new("news/");

    #[topic(allow = caller.is_admin())]
    const STAFF_NEWS: Topic<()> = Topic::new("news/staff/");
}

#[test]
fn the_longest_prefix_has_the_rule_and_an_undeclared_topic_has_none() {
    let board = Local::<Board>::new();
    let may_watch =
        |identity, topic: &str| board.may_watch(identity, &TopicFilter::Exact(topic.into()));
    assert!(may_watch("user/a", "news/today") && !may_watch("user/a", "news/hidden"));
    assert!(may_watch("admin/a", "news/staff/pay") && !may_watch("user/a", "news/staff/pay"));
    assert!(!may_watch("admin/a", "other"));
    assert!(board.may_watch("user/a", &Board::NEWS.prefix_filter("")));
    assert!(board.may_watch("user/a", &Board::STAFF_NEWS.prefix_filter("")));
}

#[test]
fn a_method_without_arguments_has_braces_so_that_it_can_gain_one() {
    let json = serde_json::to_string(&SeatsCommand::from(calls::Clear)).unwrap();
    assert_eq!(json, r#"{"Clear":{}}"#);
}
