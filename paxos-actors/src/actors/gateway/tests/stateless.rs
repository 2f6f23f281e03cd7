//! The gateway of a node that stores no state.

use super::*;

fn witness() -> RequestTable {
    let mut table = table(GatewayOptions::default()).without_state(vec![OTHER, NodeId(3)]);
    table.on_effect(Time(0), led_by(Some(OTHER)));
    table
}

fn query(id: u64, level: ReadLevel) -> ClientRequest {
    let call = Call::Query { query: Bytes::from_static(b"q"), level, next: Slot(0) };
    ClientRequest { id, timeout_ms: 1000, call }
}

#[test]
fn reads_are_relayed_to_the_leader_like_commands() {
    let mut table = witness();
    let requests = vec![run(1, 1000), read(2), query(3, ReadLevel::Lease)];
    table.requests(Time(0), caller(), requests);
    let asked: Vec<_> = relays(table.actions())
        .into_iter()
        .flat_map(|relay| match relay {
            Relay::Requests(forwarded) => forwarded,
            Relay::Responses(_) => Vec::new(),
        })
        .map(|forwarded| forwarded.request)
        .collect();
    assert_eq!(asked.len(), 3);
    let answer = Bytes::from_static(b"a");
    let level = ReadLevel::Linearizable;
    let answer = Response::Answer { answer, level, next: Slot(7), behind_ms: None };
    table.relayed(Time(1), OTHER, relayed_reply(asked[1].id, answer.clone()));
    assert_eq!(answers(&mut table), [(2, answer)]);
    assert_eq!(table.waiting(), 2);
}

#[test]
fn a_stale_read_is_refused_with_the_nodes_that_store_the_state() {
    let mut table = witness();
    let stale = ReadLevel::Stale;
    table.requests(Time(0), caller(), vec![query(1, stale)]);
    let refused = Response::Refused(Refused::NoState { ask: vec![OTHER, NodeId(3)] });
    assert_eq!(answers(&mut table), [(1, refused)]);
}
