//! Requests at a gateway that knows no leader, or gets no answers from it.

use std::assert_matches;

use paxos_core::TopicFilter;

use super::*;

const PATIENCE: u64 = 500_000;
const QUORUM: Unavailable = Unavailable { reached: 2, total: 3, needed: 2 };
const TOO_FEW: Unavailable = Unavailable { reached: 1, total: 3, needed: 2 };

fn leaderless(reach: Unavailable) -> RequestTable {
    let mut table = table_led_by(OTHER);
    table.on_effect(Time(1), led_by(None));
    table.set_condition(Time(1), &GatewayCondition { reach, ..healthy() });
    table.tick(Time(2));
    table.actions();
    table
}

pub(super) fn watch(id: u64) -> ClientRequest {
    let topics = vec![TopicFilter::Prefix(String::new())];
    let after = Default::default();
    ClientRequest { id, timeout_ms: 10_000, call: Call::Watch { topics, after, max: 10 } }
}

fn stale(id: u64) -> ClientRequest {
    let query = Bytes::from_static(b"q");
    let level = ReadLevel::Stale;
    let call = Call::Query { query, level, next: Slot(9) };
    ClientRequest { id, timeout_ms: 10_000, call }
}

fn unavailable(id: u64, why: Unavailable) -> (u64, Response) {
    (id, Response::Refused(Refused::Unavailable(why)))
}

#[test]
fn requests_without_a_leader_are_refused_except_stale_reads() {
    let mut table = leaderless(QUORUM);
    table.requests(Time(3), caller(), vec![run(1, 10_000), read(2), stale(3)]);
    table.tick(Time(1 + PATIENCE));
    assert!(answers(&mut table).is_empty());
    table.tick(Time(2 + PATIENCE));
    assert_eq!(answers(&mut table), [unavailable(1, QUORUM), unavailable(2, QUORUM)]);
    assert_eq!(table.waiting(), 1);
    // Later requests are refused too, until there is a leader.
    table.requests(Time(3 + PATIENCE), caller(), vec![run(4, 10_000)]);
    table.tick(Time(4 + PATIENCE));
    assert_eq!(answers(&mut table), [unavailable(4, QUORUM)]);
    table.on_effect(Time(5 + PATIENCE), led_by(Some(ME)));
    table.requests(Time(6 + PATIENCE), caller(), vec![run(5, 10_000)]);
    table.tick(Time(6 + 2 * PATIENCE));
    assert_eq!(batches(&mut table).len(), 1, "a leader does not wait for other nodes");
    assert_eq!(table.waiting(), 2);
}

#[test]
fn a_node_that_reaches_no_quorum_refuses_requests_immediately() {
    let mut table = leaderless(TOO_FEW);
    table.requests(Time(3), caller(), vec![run(1, 10_000)]);
    table.tick(Time(3));
    assert_eq!(answers(&mut table), [unavailable(1, TOO_FEW)]);
}

#[test]
fn a_command_that_may_have_been_logged_is_never_refused() {
    let mut table = table_led_by(ME);
    table.set_condition(Time(0), &GatewayCondition { reach: TOO_FEW, ..healthy() });
    table.requests(Time(1), caller(), vec![run(1, 10_000)]);
    table.actions();
    table.on_effect(Time(2), led_by(None));
    table.tick(Time(3));
    assert_eq!(answers(&mut table), [(1, Response::Unknown { why: TOO_FEW })]);
}

#[test]
fn requests_to_an_unresponsive_leader_time_out() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(1), caller(), vec![run(1, 10_000)]);
    let asked = relayed(&mut table);
    table.relayed(Time(PATIENCE - 1), OTHER, Relay::Responses(Vec::new()));
    table.tick(Time(PATIENCE));
    assert!(answers(&mut table).is_empty(), "the leader answers other requests");
    table.tick(Time(2 * PATIENCE - 1));
    assert_eq!(answers(&mut table), [(1, Response::Unknown { why: Unavailable::default() })]);
    let reply = Response::Done(Outcome::Replied(Bytes::new()));
    table.relayed(Time(2 * PATIENCE), OTHER, relayed_reply(asked[0], reply));
    assert!(answers(&mut table).is_empty(), "the request is already answered");
    // A link that accepts no relays has the same effect.
    table.tick(Time(3 * PATIENCE));
    table.requests(Time(3 * PATIENCE), caller(), vec![run(2, 10_000)]);
    for relay in relays(table.actions()) {
        table.relay_failed(Time(3 * PATIENCE), relay);
    }
    table.tick(Time(4 * PATIENCE));
    let answers = answers(&mut table);
    assert_eq!(answers, [unavailable(2, Unavailable::default())], "it was never sent");
}

#[test]
fn a_former_leader_that_gets_no_answers_ends_the_wait_for_its_proposals() {
    let mut table = table_led_by(ME);
    table.requests(Time(1), caller(), vec![run(1, 10_000)]);
    table.on_effect(Time(2), led_by(Some(OTHER)));
    table.relayed(Time(PATIENCE), OTHER, Relay::Responses(Vec::new()));
    table.tick(Time(2 * PATIENCE - 1));
    assert!(answers(&mut table).is_empty(), "the outcome may still arrive");
    table.tick(Time(2 * PATIENCE));
    assert_eq!(answers(&mut table), [(1, Response::Unknown { why: Unavailable::default() })]);
}

#[test]
fn a_leader_with_a_stalled_disk_is_not_given_up() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(1), caller(), vec![run(1, 10_000)]);
    let asked = relayed(&mut table);
    let mut questions = 0;
    for at in (10_000..6 * PATIENCE).step_by(10_000) {
        table.tick(Time(at));
        // The leader answers other questions without its disk.
        for id in relayed(&mut table).into_iter().filter(|id| !asked.contains(id)) {
            questions += 1;
            let next = Slot(1);
            let level = ReadLevel::Lease;
            table.relayed(Time(at + 1), OTHER, relayed_reply(id, Response::Index { next, level }));
        }
        assert!(answers(&mut table).is_empty(), "at {at}");
    }
    assert!((5..15).contains(&questions), "{questions} questions, expected about one every 250 ms");
    let response = Response::Done(Outcome::Replied(Bytes::new()));
    table.relayed(Time(6 * PATIENCE), OTHER, relayed_reply(asked[0], response.clone()));
    assert_eq!(answers(&mut table), [(1, response)]);
}

#[test]
fn watchers_of_a_node_without_a_leader_are_rejected_once() {
    let rejections = |table: &mut RequestTable| {
        let actions = table.actions();
        actions.iter().filter(|action| matches!(action, GatewayAction::RejectWatchers(_))).count()
    };
    let mut table = leaderless(QUORUM);
    table.tick(Time(1 + PATIENCE));
    assert_eq!(rejections(&mut table), 0);
    for at in 2..5 {
        table.tick(Time(at + PATIENCE));
    }
    assert_eq!(rejections(&mut table), 1);
    table.requests(Time(5 + PATIENCE), caller(), vec![watch(1)]);
    assert_eq!(answers(&mut table), [unavailable(1, QUORUM)]);
    table.on_effect(Time(6 + PATIENCE), led_by(Some(OTHER)));
    table.requests(Time(7 + PATIENCE), caller(), vec![watch(2)]);
    table.tick(Time(7 + 3 * PATIENCE));
    let actions = table.actions();
    assert_matches!(actions[..], [GatewayAction::Watch(_)], "{actions:?}");
}
