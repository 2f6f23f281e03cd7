//! Requests that other gateways relay to the leader.

use std::assert_matches;
use std::cell::Cell;

use super::*;

fn leader() -> RequestTable {
    let mut table = table(GatewayOptions { batches_in_flight: 1, ..GatewayOptions::default() });
    table.on_effect(Time(0), led_by(Some(ME)));
    table
}

fn relay(id: u64) -> Relay {
    Relay::Requests(vec![Forwarded {
        identity: "client/ada".to_owned(),
        connection: 1,
        request: run(id, 5000),
    }])
}

#[test]
fn a_repeated_relay_is_not_queued_again_while_the_first_waits() {
    let mut table = leader();
    // The first is proposed, the second waits for it.
    for repetition in 0..3 {
        for id in [1, 2] {
            table.relayed(Time(repetition * 1_000_000), OTHER, relay(id));
        }
        assert_eq!(table.waiting(), 2);
    }
    table.relayed(Time(2_000_000), NodeId(3), relay(1));
    assert_eq!(table.waiting(), 3, "another gateway may use the same id");
}

#[test]
fn a_relay_repeated_after_its_answer_was_lost_is_served_again() {
    let mut table = leader();
    for _ in 0..2 {
        table.relayed(Time(0), OTHER, relay(1));
        let proposed = table.actions().into_iter().find_map(|action| match action {
            GatewayAction::Send(LocalMessage::Propose {
                proposal: Proposal::Commands(bytes),
                ..
            }) => Commands::<Bytes>::decode(&bytes),
            _ => None,
        });
        let outcomes = vec![Outcome::Replied(Bytes::new())];
        let applied = AppliedBatch { origin: proposed.unwrap().origin, outcomes };
        table.applied(Time(1), vec![applied], Slot(1));
        assert_eq!((table.waiting(), answers(&mut table).len()), (0, 1));
    }
}

#[test]
fn a_follower_relays_requests_and_returns_the_answers() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), vec![run(41, 1000)]);
    let actions = table.actions();
    let [GatewayAction::Relay(OTHER, Relay::Requests(forwarded))] = &actions[..] else {
        panic!("{actions:?}")
    };
    let ids: Vec<_> = forwarded.iter().map(|forwarded| forwarded.request.id).collect();
    let response = Response::Done(Outcome::Replied(Bytes::from_static(b"r")));
    let answer = ClientResponse { id: ids[0], leader: Some(OTHER), response: response.clone() };
    table.relayed(Time(1), OTHER, Relay::Responses(vec![answer.clone(), answer]));
    assert_eq!(answers(&mut table), [(41, response)], "exactly once");
}

#[test]
fn only_an_answer_to_an_earlier_relay_postpones_a_repetition() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), (1..=3).map(|id| run(id, 5000)).collect());
    let ids = relayed(&mut table);
    let response = Response::Done(Outcome::Replied(Bytes::new()));
    table.relayed(Time(900_000), OTHER, relayed_reply(ids[1], response));
    table.tick(Time(900_000));
    table.tick(Time(1_000_000));
    assert_eq!(relayed(&mut table), [ids[0]]);
    table.relayed(Time(1_800_000), OTHER, Relay::Responses(Vec::new()));
    table.tick(Time(1_900_000));
    assert_eq!(relayed(&mut table), [ids[2]]);
}

#[test]
fn a_request_relayed_to_a_lost_leader_goes_to_the_next_one() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), vec![run(1, 10)]);
    table.actions();
    table.on_effect(Time(0), led_by(None));
    table.link_changed(Time(0), OTHER, false);
    assert!(table.actions().is_empty(), "no leader is known");
    table.tick(Time(10_000));
    assert_matches!(answers(&mut table)[..], [(1, Response::Unknown { .. })]);

    table.on_effect(Time(10_000), led_by(Some(OTHER)));
    table.requests(Time(10_000), caller(), vec![run(2, 1000)]);
    table.actions();
    table.on_effect(Time(10_001), led_by(Some(ME)));
    assert_eq!(batches(&mut table).len(), 1);
}

#[test]
fn each_node_decodes_a_command_once_when_it_arrives() {
    thread_local!(static CHECKS: Cell<u64> = const { Cell::new(0) });
    for leader in [ME, OTHER] {
        let check_command = |_: &[u8], _| {
            CHECKS.set(CHECKS.get() + 1);
            Ok(())
        };
        let mut table = table_with(ServiceRules { check_command, ..rules() });
        table.requests(Time(0), caller(), vec![run(1, 1000)]);
        assert_eq!(CHECKS.take(), 1, "no leader is known yet");
        table.on_effect(Time(0), led_by(Some(leader)));
        assert_eq!((table.actions().len(), CHECKS.take()), (1, 0));
    }
}

#[test]
fn a_relayed_request_is_never_relayed_again() {
    let mut table = table_led_by(OTHER);
    let forwarded = paxos_net::internal::Forwarded {
        identity: "client/ada".to_owned(),
        connection: 1,
        request: run(9, 1000),
    };
    table.relayed(Time(0), NodeId(3), Relay::Requests(vec![forwarded]));
    let actions = table.actions();
    let [GatewayAction::Reply(Source::Peer(NodeId(3)), response)] = &actions[..] else {
        panic!("{actions:?}")
    };
    assert_eq!(response.response, Response::Refused(Refused::Busy));
}

#[test]
fn requests_of_admins_are_never_relayed() {
    let transfer = || ClientRequest {
        id: 1,
        timeout_ms: 1000,
        call: Call::Transfer { from: OTHER, to: None },
    };
    let mut table = table_led_by(OTHER);
    let admin = Caller { identity: "admin/ada".into(), ..caller() };
    table.requests(Time(0), admin, vec![transfer()]);
    let refused = Response::Refused(Refused::NotLeader { leader: OTHER });
    assert_eq!(answers(&mut table), [(1, refused)]);
    // The certificate of a node was stolen.
    let mut table = leader();
    table.actions();
    let identity = "admin/eve".to_owned();
    let forged = Forwarded { identity: identity.clone(), connection: 1, request: transfer() };
    table.relayed(Time(0), OTHER, Relay::Requests(vec![forged]));
    let actions = table.actions();
    let [GatewayAction::Reply(Source::Peer(OTHER), response)] = &actions[..] else {
        panic!("{actions:?}")
    };
    assert_eq!(response.response, Response::Refused(Refused::NotAllowed { identity }));
}
