//! The gateway of a node that stores no state.

use std::assert_matches;
use std::time::Duration;

use paxos_core::internal::ElectionPhase;

use super::*;

fn witness() -> RequestTable {
    let mut table = table_led_by(OTHER);
    let remote_replicas = Some(vec![OTHER, NodeId(3)]);
    table.set_condition(Time(0), &GatewayCondition { remote_replicas, ..healthy() });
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

/// The requests that return to their client, with the leader that each response names.
fn returned(table: &mut RequestTable) -> Vec<(u64, Option<NodeId>)> {
    let unknown = |action| match action {
        GatewayAction::Reply(_, reply) if matches!(reply.response, Response::Unknown { .. }) => {
            Some((reply.id, reply.leader))
        }
        _ => None,
    };
    table.actions().into_iter().filter_map(unknown).collect()
}

#[test]
fn a_query_returns_to_its_client_once_when_its_leader_vanishes() {
    fn suspect(table: &mut RequestTable) {
        let took = Some(ElectionPhase::Detect(Duration::ZERO));
        let change = LeaderChange { leader: None, why: String::new(), took };
        table.on_effect(Time(0), Effect::LeaderChanged(change));
    }
    let signs: [fn(&mut RequestTable); 3] = [
        suspect,
        |table| table.link_changed(Time(0), OTHER, false),
        |table| table.on_effect(Time(0), led_by(Some(NodeId(3)))),
    ];
    for sign in signs {
        let mut table = witness();
        table.requests(Time(0), caller(), vec![run(1, 1000), read(2)]);
        table.actions();
        sign(&mut table);
        assert_eq!(returned(&mut table), [(2, Some(OTHER))]);
    }

    let mut table = witness();
    table.link_changed(Time(0), OTHER, false);
    table.requests(Time(0), caller(), vec![read(1)]);
    table.actions();
    suspect(&mut table);
    assert_eq!(returned(&mut table), [], "the leader had vanished before");
}

#[test]
fn a_query_follows_a_leader_that_leaves_in_order() {
    let mut table = witness();
    table.requests(Time(0), caller(), vec![read(1)]);
    table.actions();
    table.on_effect(Time(0), led_by(None));
    table.link_changed(Time(0), OTHER, false);
    table.on_effect(Time(0), led_by(Some(NodeId(3))));
    assert_matches!(table.actions()[..], [GatewayAction::Relay(NodeId(3), _)]);
}

#[test]
fn a_stale_read_is_refused_with_the_nodes_that_store_the_state() {
    let mut table = witness();
    let stale = ReadLevel::Stale;
    table.requests(Time(0), caller(), vec![query(1, stale)]);
    let refused = Response::Refused(Refused::NoState { ask: vec![OTHER, NodeId(3)] });
    assert_eq!(answers(&mut table), [(1, refused)]);
}
