//! An acceptor that has granted a lease.

use std::assert_matches;
use std::time::Duration;

use paxos_core::internal::{AcceptorOptions, AcceptorReply, Recovered, RoundId, Unsynced};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Effect, Input, Message, NodeId, ProposerMessage, Role, Slot,
    Time, Value,
};

const HOLDER: Ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
const RIVAL: Ballot = Ballot { round: 2, node: NodeId(3), incarnation: 1 };

fn grants(acceptor: &mut Acceptor, id: RoundId) -> bool {
    let confirm = AcceptorMessage::Confirm { ballot: HOLDER, round: id.0 };
    let reply = acceptor.step(Time(1), HOLDER.node, confirm);
    matches!(reply, AcceptorReply::Now(Unsynced::Confirmed { granted: true, .. }))
}

/// An acceptor that grants 100 ms at each of these times, and then blocks the rival's campaign.
fn blocking_acceptor(grants: &[Time]) -> Acceptor {
    let options = AcceptorOptions { lease: Duration::from_millis(100), ..Default::default() };
    let mut acceptor = Acceptor::recover(NodeId(1), options, &Recovered::default(), Time(0));
    for (round, now) in (1..).zip(grants) {
        let confirm = AcceptorMessage::Confirm { ballot: HOLDER, round };
        let reply = acceptor.step(*now, HOLDER.node, confirm);
        assert_matches!(reply, AcceptorReply::Now(Unsynced::Confirmed { granted: true, .. }));
    }
    let prepare = AcceptorMessage::Prepare { ballot: RIVAL, first: Slot::FIRST, given_up: None };
    let reply = acceptor.step(*grants.last().unwrap(), RIVAL.node, prepare);
    assert_eq!(reply, AcceptorReply::Dropped);
    acceptor
}

#[test]
fn the_holder_renews_a_lease_that_is_still_valid() {
    let acceptor = blocking_acceptor(&[Time(200_000), Time(250_000)]);
    assert_eq!(acceptor.next_deadline(), Some(Time(350_001)));
}

#[test]
fn a_blocked_campaign_gets_its_answer_only_when_the_lease_has_expired() {
    let mut acceptor = blocking_acceptor(&[Time(200_000)]);
    let promised = Ballot { round: 3, ..HOLDER };
    let accept =
        AcceptorMessage::Accept { ballot: promised, slot: Slot::FIRST, value: Value::Noop };
    drop(acceptor.step(Time(200_000), HOLDER.node, accept));
    let mut effects = Vec::new();
    acceptor.handle(Time(300_000), Input::Timeout, &mut effects);
    assert_eq!(effects, []);
    acceptor.handle(Time(300_001), Input::Timeout, &mut effects);
    let nack = Message::Proposer(ProposerMessage::Nack { ballot: RIVAL, promised });
    assert_matches!(&effects[..], [Effect::Send(sent)] if sent.message == nack, "{effects:?}");
}

#[test]
fn after_a_start_an_acceptor_is_silent_for_the_stored_length() {
    let stored = Duration::from_millis(700);
    let acceptor = Acceptor::new(NodeId(1)).with_stored_lease(stored, Time(5));
    assert_eq!(acceptor.silent_until(), Time(700_005));
}

#[test]
fn a_longer_lease_is_granted_only_once_its_length_is_stored() {
    let mut acceptor = Acceptor::new(NodeId(1));
    let length = Duration::from_millis(700);
    let confirm =
        AcceptorMessage::Confirm { ballot: HOLDER, round: RoundId::new(1, Some(length)).0 };
    let mut effects = Vec::new();
    acceptor.handle(Time(1), Input::Message(HOLDER.node, Message::Acceptor(confirm)), &mut effects);
    assert_eq!(effects.pop(), Some(Effect::StoreLease(length)));
    acceptor.handle(Time(1), Input::Beat, &mut Vec::new());
    assert!(!grants(&mut acceptor, RoundId::new(2, Some(length))));
    acceptor.handle(Time(1), Input::LeaseStored, &mut Vec::new());
    assert!(grants(&mut acceptor, RoundId::new(3, Some(length))));
}
