//! Reads on followers and leaders.

use std::assert_matches;

use super::*;

/// The requests for a read index among the pending actions: ticket and level.
fn index_requests(table: &mut RequestTable) -> Vec<(u64, ReadLevel)> {
    let relays = relays(table.actions()).into_iter();
    let asked = relays.flat_map(|relay| match relay {
        Relay::Requests(forwarded) => forwarded,
        Relay::Responses(_) => Vec::new(),
    });
    let index = asked.filter_map(|forwarded| match forwarded.request.call {
        Call::ReadIndex { level } => Some((forwarded.request.id, level)),
        _ => None,
    });
    index.collect()
}

/// The queries for the state machine: ticket, and the first slot that it need not have applied.
fn queries(table: &mut RequestTable) -> Vec<(u64, Slot)> {
    let query = |action| match action {
        GatewayAction::Query(query) => Some((query.ticket, query.next)),
        _ => None,
    };
    table.actions().into_iter().filter_map(query).collect()
}

fn index(next: u64, level: ReadLevel) -> Response {
    Response::Index { next: Slot(next), level }
}

/// Answers a query from the local state. Returns the level and the age that the gateway reports.
fn answer_here(
    table: &mut RequestTable,
    now: u64,
    ticket: u64,
    next: u64,
) -> Vec<(ReadLevel, Option<u64>)> {
    table.answered(Time(now), ticket, Slot(next), vec![Ok(Bytes::from_static(b"a"))]);
    let reported = |(_, response)| match response {
        Response::Answer { level, behind_ms, .. } => Some((level, behind_ms)),
        _ => None,
    };
    answers(table).into_iter().filter_map(reported).collect()
}

#[test]
fn a_follower_reads_its_own_state_after_applying_the_read_index() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), vec![read(1), read_at(2, ReadLevel::Lease, 0), read(3)]);
    let levels = [ReadLevel::Linearizable, ReadLevel::Lease];
    let [(one, first), (two, second)] = index_requests(&mut table)[..] else {
        panic!("one request for each level")
    };
    assert_eq!([first, second], levels);
    // The leader had no valid lease and confirmed both reads with a quorum, which the label shows.
    for (name, slot) in [(one, 7), (two, 8)] {
        let answer = relayed_reply(name, index(slot, ReadLevel::Linearizable));
        table.relayed(Time(1), OTHER, answer);
        assert_eq!(queries(&mut table), [(name, Slot(slot))]);
    }
    table.answered(Time(2), one, Slot(9), vec![Ok(Bytes::new()), Ok(Bytes::new())]);
    assert_eq!(answers(&mut table).len(), 2, "they share one read index");
    assert_eq!(answer_here(&mut table, 2, two, 9), [(ReadLevel::Linearizable, None)]);
}

#[test]
fn c3_a_repeated_read_index_request_ignores_answers_to_the_old_one() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), vec![ClientRequest { timeout_ms: 5000, ..read(1) }]);
    let [(old, _)] = index_requests(&mut table)[..] else { panic!() };
    table.on_effect(Time(1), led_by(None));
    table.on_effect(Time(2), led_by(Some(NodeId(3))));
    let [(new, _)] = index_requests(&mut table)[..] else { panic!("a request to the new leader") };
    assert_ne!(old, new);
    table.relayed(Time(3), OTHER, relayed_reply(old, index(5, ReadLevel::Lease)));
    assert!(queries(&mut table).is_empty());
    // The request is also repeated if it gets no answer, or is refused.
    table.relayed(Time(900_000), NodeId(3), Relay::Responses(Vec::new()));
    table.tick(Time(1_000_002));
    let [(again, _)] = index_requests(&mut table)[..] else { panic!("a repeated request") };
    assert_ne!(again, new);
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), vec![read_at(1, ReadLevel::Lease, 0)]);
    let [(old, _)] = index_requests(&mut table)[..] else { panic!() };
    table.relayed(Time(1), OTHER, relayed_reply(old, Response::Refused(Refused::Busy)));
    assert!(index_requests(&mut table).is_empty(), "not immediately");
    table.tick(Time(20_000));
    assert_eq!(index_requests(&mut table).len(), 1);
}

#[test]
fn a_leader_sends_a_read_index_before_it_has_applied_that_slot() {
    let mut table = table_led_by(ME);
    let call = Call::ReadIndex { level: ReadLevel::Lease };
    let request = ClientRequest { id: 9, timeout_ms: 1000, call };
    let forwarded =
        paxos_net::internal::Forwarded { identity: "peer/2".to_owned(), connection: 1, request };
    table.relayed(Time(0), OTHER, Relay::Requests(vec![forwarded]));
    let actions = table.actions();
    let [GatewayAction::Send(LocalMessage::Read { ticket, level: ReadLevel::Lease })] = actions[..]
    else {
        panic!("{actions:?}")
    };
    table.on_effect(Time(1), Effect::ReadReady { ticket, next: Slot(5), level: ReadLevel::Lease });
    assert_eq!(answers(&mut table), [(9, index(5, ReadLevel::Lease))]);
    assert_eq!(table.waiting(), 0);
}

#[test]
fn c11_a_stale_read_waits_for_its_slot_and_reports_its_age() {
    let mut table = table_led_by(OTHER);
    let stale = |id, next| read_at(id, ReadLevel::Stale, next);
    table.requests(Time(0), caller(), vec![stale(1, 6)]);
    let actions = table.actions();
    let [GatewayAction::Query(query), GatewayAction::Relay(OTHER, Relay::Requests(forwarded))] =
        &actions[..]
    else {
        panic!("one query and one question to the leader: {actions:?}")
    };
    assert_eq!(query.next, Slot(6));
    let ticket = query.ticket;
    let question = forwarded[0].request.id;
    assert_eq!(answer_here(&mut table, 1000, ticket, 6), [(ReadLevel::Stale, None)]);
    // The question was sent at time 0, and the answer names slot 7. So a state with every slot
    // below 7 applied was up to date at time 0. For slot 6, the age is unknown.
    table.relayed(Time(20_000), OTHER, relayed_reply(question, index(7, ReadLevel::Lease)));
    for (next, behind_ms) in [(6, None), (7, Some(30))] {
        table.requests(Time(25_000), caller(), vec![stale(2, 0)]);
        let [(ticket, Slot(0))] = queries(&mut table)[..] else {
            panic!("the leader was asked recently")
        };
        let served = answer_here(&mut table, 30_000, ticket, next);
        assert_eq!(served, [(ReadLevel::Stale, behind_ms)]);
    }
}

/// The request table of a leader that has sent two queries to the state machine, and their ticket.
fn with_queries() -> (RequestTable, u64) {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![read(1), read(2)]);
    let read = |action| match action {
        GatewayAction::Send(LocalMessage::Read { ticket: name, level }) => Some((name, level)),
        _ => None,
    };
    let (name, level) = table.actions().into_iter().find_map(read).unwrap();
    table.on_effect(Time(1), Effect::ReadReady { ticket: name, next: Slot(8), level });
    let [(ticket, _)] = queries(&mut table)[..] else { panic!("one question for both") };
    (table, ticket)
}

#[test]
fn a_slow_query_is_answered_after_its_deadline_and_delays_no_earlier_answer() {
    let (mut table, ticket) = with_queries();
    table.set_condition(Time(1), &GatewayCondition { answering: ticket, ..healthy() });
    table.tick(Time(5_000_000));
    assert!(answers(&mut table).is_empty(), "the state machine is answering them");
    for id in [1, 2] {
        table.answered(Time(5_000_001), ticket, Slot(7), vec![Ok(Bytes::new())]);
        let answers = answers(&mut table);
        assert_matches!(answers[..], [(own, Response::Answer { .. })] if own == id, "{answers:?}");
    }
    assert_eq!(table.waiting(), 0);
    let (mut table, _) = with_queries();
    table.tick(Time(5_000_000));
    assert_eq!(answers(&mut table).len(), 2, "the state machine has not started with these");
}

#[test]
fn queries_are_refused_while_the_state_machine_is_overloaded() {
    let (mut table, ticket) = with_queries();
    table.queries_refused(ticket);
    let busy = |id| (id, Response::Refused(Refused::Busy));
    assert_eq!(answers(&mut table), [busy(1), busy(2)]);
    assert_eq!(table.waiting(), 0);
}

#[test]
fn reads_of_disconnected_clients_do_not_use_up_the_share_of_their_identity() {
    let options = GatewayOptions { requests_max: 8, ..GatewayOptions::default() };
    let mut table = table(options);
    // These slots do not exist yet.
    let stale = |id| read_at(id, ReadLevel::Stale, 100);
    let gone = caller();
    let replies = gone.replies.clone();
    table.requests(Time(0), gone, vec![stale(1), stale(2)]);
    table.requests(Time(0), caller(), vec![stale(3)]);
    assert_eq!(answers(&mut table), [(3, Response::Refused(Refused::Busy))]);
    replies.close();
    table.drop_disconnected();
    answers(&mut table);
    table.requests(Time(0), caller(), vec![stale(4)]);
    assert_eq!((table.waiting(), answers(&mut table).len()), (1, 0));
}

/// The tickets of the rounds among the pending actions.
fn rounds(table: &mut RequestTable) -> Vec<u64> {
    let ticket = |action| match action {
        GatewayAction::Send(LocalMessage::Read { ticket, .. }) => Some(ticket),
        _ => None,
    };
    table.actions().into_iter().filter_map(ticket).collect()
}

#[test]
fn reads_that_arrive_during_a_round_share_the_next_one_which_waits_for_no_query() {
    let ready =
        |ticket| Effect::ReadReady { ticket, next: Slot(8), level: ReadLevel::Linearizable };
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![read(1)]);
    let [first] = rounds(&mut table)[..] else { panic!("a round begins at once") };
    for id in [2, 3] {
        table.requests(Time(1), caller(), vec![read(id)]);
        assert!(rounds(&mut table).is_empty());
    }
    table.on_effect(Time(2), ready(first));
    assert_eq!(table.turn_wait(), None, "a single reader never waits");
    let [second] = rounds(&mut table)[..] else { panic!("one round for both") };
    assert_eq!(answer_here(&mut table, 2, first, 8).len(), 1);

    table.on_effect(Time(3), ready(second));
    table.requests(Time(3), caller(), vec![read(4)]);
    assert!(rounds(&mut table).is_empty());
    assert_eq!(table.turn_wait(), Some(TurnWait { turns: 12, until: Some(Time(2003)) }));
    table.end_turns(Time(3), 12);
    assert_eq!(rounds(&mut table).len(), 1);
}

#[test]
fn reads_gather_for_two_milliseconds_at_most() {
    let (mut table, _) = with_queries();
    table.requests(Time(1), caller(), vec![read(3)]);
    table.end_turns(Time(2000), 1);
    assert!(rounds(&mut table).is_empty());
    table.end_turns(Time(2001), 1);
    assert_eq!(rounds(&mut table).len(), 1);
}

#[test]
fn the_same_turns_count_for_commands_and_for_reads() {
    let (mut table, _) = with_queries();
    table.requests(Time(1), caller(), vec![run(3, 1000), run(4, 1000)]);
    assert_eq!(batches(&mut table).len(), 1);
    table.requests(Time(1), caller(), vec![run(5, 1000), read(6)]);
    // The command has arrived in the fifth turn of the reads.
    for turns in [5, 1, 1] {
        assert!(table.actions().is_empty());
        assert_eq!(table.turn_wait(), Some(TurnWait::ONE));
        table.end_turns(Time(1), turns);
    }
    assert_eq!(batches(&mut table).len(), 1);
    assert_eq!(table.turn_wait().unwrap().turns, 12 - 7);
}
