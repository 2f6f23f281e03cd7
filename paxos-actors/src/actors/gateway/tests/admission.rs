//! The order in which a leader admits more requests than it can serve.

use std::assert_matches;
use std::ops::Range;

use super::large_commands::{apply, command, ms};
use super::*;

fn on(connection: u64) -> Caller {
    Caller { connection, ..caller() }
}

/// Each connection sends a command of 1 MB with its own number. Returns the refused ones.
fn send_large(table: &mut RequestTable, connections: Range<u64>) -> Vec<u64> {
    connections.for_each(|id| table.requests(ms(0), on(id), vec![command(id, 1_000_000)]));
    refused(table)
}

fn refused(table: &mut RequestTable) -> Vec<u64> {
    let busy = |(id, response)| (response == Response::Refused(Refused::Busy)).then_some(id);
    answers(table).into_iter().filter_map(busy).collect()
}

fn open(ids: Range<u64>) -> Vec<ClientRequest> {
    let open = |id| ClientRequest { id, timeout_ms: 50, call: Call::Operate(Operation::Open) };
    ids.map(open).collect()
}

/// Applies all batches as if they opened sessions. Returns the number of their requests.
fn serve(table: &mut RequestTable, now: Time) -> usize {
    let mut served = 0;
    for (ticket, count) in batches_after_turns(table, now) {
        table.applied(now, applied(ticket, vec![Outcome::Opened(SessionId(1)); count]), Slot(1));
        served += count;
    }
    served
}

/// Connections 1 to 3 have 16 unused sessions each, and another client is active.
fn flooded() -> RequestTable {
    let mut table = table_led_by(ME);
    table.requests(ms(0), on(9), vec![read(1)]);
    (1..=3).for_each(|connection| table.requests(ms(0), on(connection), open(0..16)));
    assert_eq!(serve(&mut table, ms(0)), 48);
    table
}

#[test]
fn clients_with_large_commands_are_served_in_turn() {
    let mut table = table_led_by(ME);
    let send = |table: &mut RequestTable, id| {
        table.requests(ms(0), on(id), vec![command(id, 1_000_000)]);
    };
    (0..16).for_each(|id| send(&mut table, id));
    let mut served = Vec::new();
    for _ in 0..20 {
        for action in table.actions() {
            match action {
                GatewayAction::Send(LocalMessage::Propose { ticket, .. }) => {
                    apply(&mut table, ms(0), (ticket, 1), 1);
                }
                GatewayAction::Reply(_, ClientResponse { id, response, .. }) => {
                    assert_matches!(response, Response::Done(_), "{id}: {response:?}");
                    served.push(id);
                    send(&mut table, id);
                }
                _ => {}
            }
        }
    }
    assert_eq!(served[..32], Vec::from_iter((0..16).chain(0..16)));
}

#[test]
fn refused_clients_come_before_new_ones_within_a_limited_memory() {
    let mut table = table(GatewayOptions::default());
    assert_eq!(send_large(&mut table, 0..150), Vec::from_iter(75..150));
    assert_eq!(send_large(&mut table, 150..151), [150]);
    assert_eq!(send_large(&mut table, 75..150), Vec::from_iter(108..150));
    for _ in 0..10 {
        send_large(&mut table, 108..150);
    }
    assert_eq!(table.waiting(), 141, "8 MiB and 128 MiB");
    let other = Caller { identity: "client/bob".into(), ..on(200) };
    table.requests(ms(0), other, vec![command(200, 1_000_000)]);
    table.requests(ms(0), on(201), vec![run(201, 5000)]);
    assert_eq!(table.waiting(), 143, "other identities and small commands keep their room");
    table.tick(ms(5000));
    assert_eq!(send_large(&mut table, 300..376), [375], "all memory is free again");
}

#[test]
fn a_large_command_beyond_the_share_is_not_proposed_too_late_for_a_reply() {
    let mut table = table_led_by(ME);
    (0..10).for_each(|id| table.requests(ms(0), on(id), vec![command(id, 1_000_000)]));
    let proposed = batches(&mut table);
    apply(&mut table, ms(2000), proposed[0], 1);
    assert!(refused(&mut table).is_empty(), "one slow commit may be an exception");
    apply(&mut table, ms(2000), proposed[1], 2);
    assert_eq!(refused(&mut table), [8, 9]);
}

#[test]
fn a_large_command_beyond_the_share_is_not_relayed_too_late_for_a_reply() {
    let mut table = table_led_by(OTHER);
    (0..10).for_each(|id| table.requests(ms(0), on(id), vec![command(id, 1_000_000)]));
    for id in relayed(&mut table) {
        let done = Response::Done(Outcome::Replied(Bytes::new()));
        table.relayed(ms(2000), OTHER, relayed_reply(id, done));
    }
    assert_eq!(refused(&mut table), [8, 9]);
}

#[test]
fn connections_with_unused_sessions_take_turns() {
    let mut table = flooded();
    (1..=3).for_each(|number| table.requests(ms(0), on(number), open(0..number)));
    let served = [0, 1, 2, 3, 4].map(|now| {
        table.tick(ms(now));
        serve(&mut table, ms(now))
    });
    assert_eq!(served, [1, 0, 2, 0, 3]);
}

#[test]
fn new_connections_and_those_that_use_a_session_need_no_turn() {
    let mut table = flooded();
    table.requests(ms(0), on(3), vec![run(1, 5000)]);
    (1..=4).for_each(|connection| table.requests(ms(0), on(connection), open(2..3)));
    assert_eq!(serve(&mut table, ms(0)), 4, "only connection 2 waits");
    table.tick(ms(50));
    assert_eq!(refused(&mut table), [2]);
}

#[test]
fn sessions_need_no_turn_while_no_client_is_active() {
    let mut table = flooded();
    (1..=3).for_each(|connection| table.requests(ms(100), on(connection), open(0..1)));
    assert_eq!(serve(&mut table, ms(100)), 3);
}
