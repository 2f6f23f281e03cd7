//! Requests at a node that is forming, has forked, or lacks space for its database.

use std::assert_matches;

use super::alone::watch;
use super::*;

fn unavailable(ids: &[u64]) -> Vec<(u64, Response)> {
    let refused = Response::Refused(Refused::Unavailable(Unavailable::default()));
    ids.iter().map(|id| (*id, refused.clone())).collect()
}

#[test]
fn a_cluster_that_is_forming_serves_no_client() {
    let mut table = table_led_by(ME);
    table.set_condition(Time(0), &GatewayCondition { is_forming: true, ..healthy() });
    table.requests(Time(0), caller(), vec![run(1, 1000), read(2), watch(3)]);
    assert_eq!(answers(&mut table), unavailable(&[1, 2, 3]));
}

#[test]
fn after_a_fork_a_node_only_answers_requests_about_itself() {
    let mut table = table(GatewayOptions::default());
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    let forked = GatewayCondition { has_forked: true, ..healthy() };
    table.set_condition(Time(1), &forked);
    assert_matches!(
        table.actions()[..],
        [GatewayAction::Reply(..), GatewayAction::RejectWatchers(_)]
    );
    table.set_condition(Time(2), &GatewayCondition { answering: 1, ..forked });
    let status = ClientRequest { id: 2, timeout_ms: 1000, call: Call::Status };
    table.requests(Time(2), caller(), vec![status]);
    assert_matches!(table.actions()[..], [GatewayAction::Serve(..)]);
    table.requests(Time(2), caller(), vec![run(3, 1000), read(4), watch(5)]);
    assert_eq!(answers(&mut table), unavailable(&[3, 4, 5]));
}

#[test]
fn a_database_that_lacks_space_gets_only_commands_that_add_no_data() {
    let store = StoreRules { adds_data: |command| command == b"x", ..StoreRules::default() };
    for (is_database_short, waiting) in [(false, 2), (true, 1)] {
        let mut table = table_with(ServiceRules { store, ..rules() });
        table.on_effect(Time(0), led_by(Some(ME)));
        table.set_condition(Time(0), &GatewayCondition { is_database_short, ..healthy() });
        table.requests(Time(0), caller(), vec![run(1, 1000), add(2, 2, 5)]);
        let refused = answers(&mut table) == [(1, Response::Refused(Refused::NoSpace))];
        assert_eq!((refused, table.waiting()), (is_database_short, waiting));
    }
}
