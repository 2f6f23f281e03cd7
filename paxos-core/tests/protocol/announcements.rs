//! What a replica knows from the announcement of a leader: the date, and the types of the service.

use std::marker::PhantomData;
use std::time::Duration;

use paxos_core::internal::{Announcer, Batch, Replica, encode_request, service_of_snapshot};
use paxos_core::{
    Ballot, Configurations, Context, Encoding, LocalMessage, Membership, NodeId, Proposal,
    Rejection, StateMachine, Time, Value,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const LEADER: Ballot = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
const DATE: Duration = Duration::from_secs(1_800_000_000);

trait Number: Default + Serialize + DeserializeOwned + Clone + Send + Sync + Unpin + 'static {}
impl Number for u64 {}
impl Number for i64 {}

/// A compact service. Its programs differ in the types of the state and the command.
#[derive(Default, Serialize, Deserialize)]
struct Register<State, Command>(State, PhantomData<Command>);

type Original = Register<u64, u64>;

impl<State: Number, Command: Number> StateMachine for Register<State, Command> {
    const NAME: &'static str = "register";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, _: Command) {}

    fn query(&self, (): ()) {}
}

fn announcer() -> Announcer {
    Announcer::new(Replica::<Original>::types())
}

/// A replica of the program `S` after the announcement of a leader with the original program.
fn announced<S: StateMachine>() -> Replica<S> {
    let membership = Membership::of_voters([(NodeId(1), String::new())]).unwrap();
    let mut replica = Replica::new(Configurations::genesis(membership.with_service(S::NAME, 1)));
    announce(&mut replica);
    replica
}

fn announce<S: StateMachine>(replica: &mut Replica<S>) {
    let Some(LocalMessage::Propose { proposal: Proposal::Commands(bytes), .. }) =
        announcer().propose(Time(0), LEADER, DATE, 1)
    else {
        panic!("a new leader announces itself");
    };
    let batch = Batch { stamp: Time(0), by: LEADER, bytes };
    replica.apply(replica.next(), &Value::Commands(batch)).unwrap();
}

#[test]
fn the_date_advances_with_replicated_time() {
    let mut replica = announced::<Original>();
    assert_eq!(replica.date(), Some(DATE));
    let tick = Batch { stamp: Time(3_000_000), by: LEADER, bytes: Default::default() };
    replica.apply(replica.next(), &Value::Commands(tick)).unwrap();
    assert_eq!(replica.date(), Some(DATE + Duration::from_secs(3)));
}

#[test]
fn a_restored_cluster_forgets_the_date_and_its_time_advances_under_lower_ballots() {
    let tick = |round, stamp| {
        let by = Ballot { round, ..LEADER };
        Value::Commands(Batch { stamp: Time(stamp), by, bytes: Default::default() })
    };
    let mut replica = announced::<Original>();
    replica.apply(replica.next(), &tick(9, 100)).unwrap();
    replica.begin_cluster(replica.configurations().clone(), 1000);
    replica.apply(replica.next(), &tick(1, 200)).unwrap();
    assert_eq!((replica.time(), replica.date()), (Time(200), None));
}

#[test]
fn a_restored_cluster_asks_for_no_batch_before_it_has_a_date() {
    let mut replica = announced::<Original>();
    replica.begin_cluster(replica.configurations().clone(), 1000);
    assert!(replica.report_deadline_or_tick().is_none());
    announce(&mut replica);
    assert!(replica.report_deadline_or_tick().is_some());
}

#[test]
fn a_refused_announcement_is_proposed_again_after_ten_milliseconds() {
    let mut announcer = announcer();
    assert!(announcer.propose(Time(1), LEADER, DATE, 1).is_some());
    assert!(announcer.propose(Time(2), LEADER, DATE, 1).is_none());
    announcer.on_refusal(Time(5));
    assert!(announcer.propose(Time(10_004), LEADER, DATE, 1).is_none());
    assert!(announcer.propose(Time(10_005), LEADER, DATE, 1).is_some());
}

#[test]
fn a_program_that_would_misread_commands_has_a_conflict() {
    assert_eq!(announced::<Original>().type_conflict(), None);
    let conflict = announced::<Register<u64, i64>>().type_conflict().unwrap();
    assert!(conflict.contains("an unsigned number has become signed"), "{conflict}");
}

#[test]
fn a_snapshot_names_its_service_and_is_refused_by_a_program_that_would_misread_it() {
    let snapshot = announced::<Original>().snapshot();
    assert_eq!(service_of_snapshot(&snapshot).unwrap(), ("register".to_owned(), 1));
    assert!(Replica::<Original>::restore(&snapshot).is_ok());
    let error = Replica::<Register<i64, u64>>::restore(&snapshot).err().unwrap().to_string();
    assert!(error.contains("an unsigned number has become signed"), "{error}");
}

#[test]
fn a_leader_accepts_only_the_bytes_of_a_whole_command() {
    let command = encode_request::<Original, u64>(&300, Encoding::Compact).unwrap();
    assert_eq!(postcard::from_bytes(&command), Ok(300u64));
    assert_eq!(Replica::<Original>::check_command(&command, 1), Ok(()));
    assert_eq!(Replica::<Original>::check_command(&command[..1], 1), Err(Rejection::NotACommand));
    let too_new = Rejection::TooNew { needs: 1, runs: 0 };
    assert_eq!(Replica::<Original>::check_command(&command, 0), Err(too_new));
}
