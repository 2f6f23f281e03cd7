//! The commands of the first version.

use std::cell::RefCell;
use std::collections::BTreeSet;

use super::*;
use paxos_testkit::Local;
use proptest::prelude::*;

fn incr(name: &str, by: u64) -> CounterCommand {
    CounterCommand::Incr { name: name.to_owned(), by }
}

fn set(name: &str, value: u64, if_value: Option<u64>) -> CounterCommand {
    CounterCommand::Set { name: name.to_owned(), value, if_value }
}

#[test]
fn increments_add_up_and_a_new_counter_is_0() {
    let mut counters = Local::<CounterService>::new();
    assert_eq!(counters.state().value("hits"), 0);
    assert_eq!(counters.execute(incr("hits", 2)), Ok(2));
    assert_eq!(counters.execute(incr("hits", 3)), Ok(5));
    assert_eq!(counters.query(Query::Get { name: "hits".into() }), Answer::Value(5));
    assert_eq!(counters.query(Query::Get { name: "other".into() }), Answer::Value(0));
}

#[test]
fn an_overflow_is_rejected_and_changes_nothing() {
    let mut counters = Local::<CounterService>::new();
    counters.execute(set("x", u64::MAX, None)).unwrap();
    let error = CounterError::Overflow { present: u64::MAX, by: 1 };
    assert_eq!(counters.execute(incr("x", 1)), Err(error));
    assert_eq!(counters.execute(incr("x", 0)), Ok(u64::MAX));
}

#[test]
fn set_checks_the_expected_value() {
    let mut counters = Local::<CounterService>::new();
    assert_eq!(counters.execute(set("x", 5, Some(0))), Ok(5));
    let error = Err(CounterError::Differs { present: 5 });
    assert_eq!(counters.execute(set("x", 9, Some(4))), error);
    assert_eq!(counters.execute(set("x", 9, Some(5))), Ok(9));
    assert_eq!(counters.execute(set("x", 1, None)), Ok(1));
}

#[test]
fn each_change_publishes_one_event() {
    let mut counters = Local::<CounterService>::new();
    for command in [incr("x", 2), incr("x", 0), set("x", 2, None), set("x", 9, Some(1))] {
        let _ = counters.execute(command);
    }
    counters.execute(set("x", 1, None)).unwrap();
    assert_eq!(counters.take_events::<u64>("x"), [2, 1]);
    assert_eq!(counters.driver().events, []);
}

#[test]
fn invalid_names_are_rejected() {
    let mut counters = Local::<CounterService>::new();
    let long = "x".repeat(NAME_MAX + 1);
    let refused = CounterError::Name(CounterNameError::Length { bytes: NAME_MAX as u64 + 1 });
    assert_eq!(counters.execute(incr(&long, 1)), Err(refused));
    assert!(counters.execute(incr(&long[1..], 1)).is_ok());
    assert!(counters.execute(incr("", 1)).is_err());
    assert_eq!(counters.execute(incr("a\nb", 1)), Err(CounterNameError::Control.into()));
    assert_eq!(counters.send(calls::List { after: None }).len(), 1);
}

#[test]
fn list_returns_pages_ordered_by_name() {
    let mut counters = Local::<CounterService>::new();
    for number in 0..PAGE_MAX + 2 {
        counters.execute(incr(&format!("c{number:06}"), 1)).unwrap();
    }
    let first = counters.send(calls::List { after: None });
    assert_eq!(first.len(), PAGE_MAX);
    let second = counters.send(calls::List { after: first.last().map(|(name, _)| name.clone()) });
    assert_eq!(second[0].0, format!("c{PAGE_MAX:06}"));
    assert_eq!(second.len(), 2);
    assert!(counters.send(calls::List { after: Some("d".into()) }).is_empty());
}

fn any_command() -> impl Strategy<Value = CounterCommand> {
    let name = || "[a-c]{0,2}";
    prop_oneof![
        (name(), any::<u64>()).prop_map(|(name, by)| CounterCommand::Incr { name, by }),
        (name(), 0u64..9, proptest::option::of(0u64..9))
            .prop_map(|(name, value, if_value)| CounterCommand::Set { name, value, if_value }),
    ]
}

proptest! {
    #[test]
    fn a_snapshot_restores_the_state_after_any_commands(
        commands in proptest::collection::vec(any_command(), 0..40)
    ) {
        let mut counters = Local::<CounterService>::new();
        for command in commands {
            if let Ok(value) = counters.execute(command.clone()) {
                let (CounterCommand::Incr { name, .. }
                    | CounterCommand::Set { name, .. }
                    | CounterCommand::Delete { name, .. }) = command;
                prop_assert_eq!(counters.state().value(&name), value);
            }
        }
        let before = counters.state().clone();
        counters.restart();
        prop_assert_eq!(counters.state(), &before);
    }
}

#[test]
fn replicas_agree() {
    paxos_testkit::check::<CounterService>()
        .commands(|random, counters| {
            let name = random.pick(["a", "b", ""]).unwrap();
            match random.below(2) {
                0 => incr(name, random.draw()),
                _ => set(name, random.below(9), Some(counters.value(name))),
            }
        })
        .queries(|_, _| Query::List { after: None })
        .invariant(|counters| counters.values.keys().all(|name| check_name(name).is_ok()))
        .seeds(0..40)
        .run();
}

#[test]
fn no_two_increments_return_the_same_value_despite_faults() {
    let values = RefCell::new(BTreeSet::new());
    paxos_testkit::cluster::<CounterService>()
        .caller(async move |client, _| {
            if let Ok(reply) = client.execute(&incr("hits", 1)).await {
                assert!(values.borrow_mut().insert(reply.unwrap()));
            }
        })
        .eventually(|counters| counters.value("hits") > 1)
        .seeds([0])
        .run();
}
