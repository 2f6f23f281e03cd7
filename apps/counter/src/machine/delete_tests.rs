//! The commands of later versions.

use paxos_testkit::Local;

use super::*;

#[test]
fn a_deleted_counter_is_0_and_not_listed() {
    let mut service = Local::<CounterService>::new();
    let delete = |if_value| CounterCommand::Delete { name: "x".to_owned(), if_value };
    assert_eq!(service.execute(CounterCommand::Incr { name: "x".to_owned(), by: 5 }), Ok(5));
    assert_eq!(service.execute(delete(Some(4))), Err(CounterError::Differs { present: 5 }));
    assert_eq!(service.execute(delete(Some(5))), Ok(5));
    assert_eq!(service.execute(delete(None)), Ok(0));
    assert_eq!(service.query(Query::List { after: None }), Answer::Page(Vec::new()));
    assert_eq!(service.take_events::<u64>("x"), [5, 0]);
}
