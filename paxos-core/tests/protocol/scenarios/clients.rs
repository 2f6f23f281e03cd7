//! Scenarios with clients: commands arrive complete and run once.

use std::assert_matches;

use bytes::Bytes;
use paxos_core::internal::{
    AcceptorOptions, AcceptorReply, BATCH_MAX, Commands, Entry, Operation, Origin, Outcome, Record,
    Recovered, Replica,
};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Membership, NodeId, Rejection, SessionId,
    SessionLimits, Slot, Time,
};

use crate::sum::Sum;
use crate::values::{batch, batch_of};

#[test]
fn cli6_a_command_of_the_maximum_size_fits_into_all_messages() {
    let session = SessionId(u64::MAX);
    let command: Bytes = vec![0xff; COMMAND_MAX].into();
    let origin = Origin { node: NodeId(u64::MAX), incarnation: u64::MAX, number: u64::MAX };
    let identities = vec!["i".repeat(1024)];
    let operation = Operation::Run { session, sequence: u64::MAX, command };
    let entries = vec![Entry { identity: 0, operation }];
    let bytes = Commands { origin, identities, entries }.encode();
    assert!(bytes.len() <= BATCH_MAX, "{} bytes for the largest command", bytes.len());
    // A value larger than a page gets its own page, so an acceptor can report every accepted value.
    let mut log = Recovered::default();
    for slot in 1..=3 {
        let value = batch(0, bytes.clone());
        let ballot = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
        log.absorb(Record::Accepted { slot: Slot(slot), ballot, value });
    }
    let options = AcceptorOptions { page_bytes: COMMAND_MAX / 2, ..AcceptorOptions::default() };
    let mut acceptor = Acceptor::recover(NodeId(2), options, &log, Time(0));
    let ballot = Ballot { round: 2, node: NodeId(1), incarnation: 1 };
    for slot in 1..=3 {
        let prepare = AcceptorMessage::Prepare { ballot, first: Slot(slot), given_up: None };
        let AcceptorReply::After(persist) = acceptor.step(Time(0), NodeId(1), prepare) else {
            panic!("the acceptor must promise");
        };
        let next = if slot < 3 { format!("#{}", slot + 1) } else { "end".to_owned() };
        let page = format!("n2 -> n1 promise 2.n1.1 #{slot}..{next} [#{slot} 1.n1.1 ");
        assert!(persist.then[0].to_string().starts_with(&page), "{}", persist.then[0]);
    }
}

const SESSIONS_MAX: u64 = 3;

/// A replica that keeps at most `SESSIONS_MAX` sessions.
fn replica() -> Replica<Sum> {
    let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    let sessions = SessionLimits { max: SESSIONS_MAX, ..membership.sessions };
    Replica::new(Configurations::genesis(Membership { sessions, ..membership }))
}

/// Applies one operation of a client in the next slot.
fn apply(replica: &mut Replica<Sum>, identity: &str, operation: Operation) -> Outcome {
    let slot = replica.next();
    replica.apply(slot, &batch_of(slot.0, identity, operation)).unwrap().outcomes.remove(0)
}

fn open(replica: &mut Replica<Sum>, identity: &str) -> SessionId {
    match apply(replica, identity, Operation::Open) {
        Outcome::Opened(session) => session,
        other => panic!("{other:?}"),
    }
}

#[test]
fn d11_a_late_copy_of_a_command_does_not_run_after_its_session_has_ended() {
    let mut replica = replica();
    let first = open(&mut replica, "client/ada");
    let add = |session| {
        let command = postcard::to_stdvec(&5u64).unwrap().into();
        Operation::Run { session, sequence: 1, command }
    };
    assert_matches!(apply(&mut replica, "client/ada", add(first)), Outcome::Replied(_));
    assert_eq!(replica.machine().0, 5);
    // The client opens sessions until this one ends.
    for _ in 0..SESSIONS_MAX {
        open(&mut replica, "client/ada");
    }
    let second = open(&mut replica, "client/ada");
    assert!(second > first);
    let expired = Outcome::Rejected(Rejection::SessionExpired { session: first });
    assert_eq!(apply(&mut replica, "client/ada", add(first)), expired);
    assert_eq!(replica.machine().0, 5, "the command ran once");
    // The same holds after a restart from a snapshot, and when all sessions have ended.
    let mut restored = Replica::<Sum>::restore(&replica.snapshot()).unwrap();
    for session in (1..=second.0).map(SessionId) {
        for client in ["client/ada", "client/eve"] {
            apply(&mut restored, client, Operation::Close { session });
        }
    }
    assert!(open(&mut restored, "client/ada") > second);
    assert_eq!(apply(&mut restored, "client/ada", add(first)), expired);
    assert_eq!(restored.machine().0, 5);
}
