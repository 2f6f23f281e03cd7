//! Commands while the log of the leader cannot accept them.

use super::*;
use crate::runtime::admission::LogCapacity;

/// Without disk space and another leader, commands are refused after this time, in microseconds.
const PATIENCE: u64 = 750_000;

fn with_log(log_capacity: LogCapacity) -> GatewayCondition {
    GatewayCondition { log_capacity, ..healthy() }
}

#[test]
fn commands_wait_while_the_disk_stalls() {
    let mut table = table_led_by(ME);
    table.set_condition(Time(1), &with_log(LogCapacity::Stalled));
    table.requests(Time(1), caller(), vec![run(1, 10_000)]);
    table.tick(Time(PATIENCE + 1));
    assert!(table.actions().is_empty());
    table.set_condition(Time(PATIENCE + 2), &with_log(LogCapacity::Open));
    table.tick(Time(PATIENCE + 2));
    assert_eq!(batches(&mut table).len(), 1);
}

#[test]
fn commands_are_refused_if_the_disk_is_full_and_no_other_node_leads() {
    let mut table = table_led_by(ME);
    table.set_condition(Time(1), &with_log(LogCapacity::Full));
    table.requests(Time(1), caller(), vec![run(1, 10_000)]);
    table.tick(Time(PATIENCE));
    assert!(table.actions().is_empty(), "another node may have space");
    table.tick(Time(PATIENCE + 1));
    let refused = |id| (id, Response::Refused(Refused::NoSpace));
    assert_eq!(answers(&mut table), [refused(1)]);
    table.requests(Time(PATIENCE + 2), caller(), vec![run(2, 10_000), read(3)]);
    let actions = table.actions();
    assert!(
        actions
            .iter()
            .any(|action| matches!(action, GatewayAction::Send(LocalMessage::Read { .. }))),
        "{actions:?}"
    );
    table.set_condition(Time(PATIENCE + 3), &with_log(LogCapacity::Open));
    table.requests(Time(PATIENCE + 3), caller(), vec![run(4, 10_000)]);
    assert_eq!(batches(&mut table).len(), 1);
}
