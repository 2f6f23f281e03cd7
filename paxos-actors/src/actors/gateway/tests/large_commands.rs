//! Large commands, which must not delay small ones.

use std::assert_matches;
use std::time::Duration;

use super::*;

/// The size of a large command in bytes.
const SIZE: usize = 1 << 20;

pub(super) fn command(id: u64, size: usize) -> ClientRequest {
    let command = Bytes::from(vec![0; size]);
    let operation = Operation::Run { session: SessionId(1), sequence: id, command };
    ClientRequest { id, timeout_ms: 5000, call: Call::Operate(operation) }
}

fn large(id: u64) -> ClientRequest {
    command(id, SIZE)
}

pub(super) fn ms(ms: u64) -> Time {
    Time(0).after(Duration::from_millis(ms))
}

fn leading(options: GatewayOptions) -> RequestTable {
    let mut table = table(options);
    table.on_effect(ms(0), led_by(Some(ME)));
    table
}

/// All commands of a batch are applied.
pub(super) fn apply(
    table: &mut RequestTable,
    at: Time,
    (ticket, commands): (u64, usize),
    slot: u64,
) {
    let outcomes = vec![Outcome::Replied(Bytes::new()); commands];
    table.applied(at, applied(ticket, outcomes), Slot(slot));
}

#[test]
fn large_commands_pause_while_there_are_small_ones() {
    let mut table = leading(GatewayOptions::default());
    let commands = (2..6).map(|id| command(id, 100_000));
    table.requests(ms(0), caller(), [run(1, 5000)].into_iter().chain(commands).collect());
    let [first @ (_, 2), small @ (_, 1)] = batches(&mut table)[..] else {
        panic!("one batch of two large commands, and the small one")
    };
    apply(&mut table, ms(10), first, 1);
    apply(&mut table, ms(10), small, 2);
    assert!(batches(&mut table).is_empty(), "the other large commands wait");
    table.requests(ms(11), caller(), vec![run(6, 5000)]);
    let [small @ (_, 1)] = batches_after_turns(&mut table, ms(11))[..] else {
        panic!("a small command waits")
    };
    table.tick(ms(40));
    apply(&mut table, ms(50), small, 3);
    table.tick(ms(54));
    assert!(batches(&mut table).is_empty());
    table.tick(ms(55));
    assert_eq!(batches(&mut table).len(), 1, "no small command came for 5 ms");
}

#[test]
fn large_commands_of_a_slow_disk_pause_for_half_a_second() {
    let mut table = leading(GatewayOptions::default());
    table.requests(ms(0), caller(), vec![large(1)]);
    let first = batches(&mut table)[0];
    table.requests(ms(999), caller(), vec![run(2, 5000), large(3)]);
    assert_eq!(batches(&mut table).len(), 1, "the small command, which stays in flight");
    apply(&mut table, ms(1000), first, 1);
    table.tick(ms(1499));
    assert!(batches(&mut table).is_empty());
    table.tick(ms(1500));
    assert_eq!(batches(&mut table).len(), 1);
}

#[test]
fn a_large_command_that_waits_too_long_is_refused_as_busy() {
    let mut table = leading(GatewayOptions::default());
    table.requests(ms(0), caller(), vec![run(1, 60_000), large(2), large(3)]);
    table.actions();
    table.tick(ms(5000));
    let busy = Response::Refused(Refused::Busy);
    let answers = answers(&mut table);
    assert_matches!(answers[0], (3, ref response) if *response == busy, "{answers:?}");
    assert_matches!(answers[1], (2, Response::Unknown { .. }), "{answers:?}");
}

#[test]
fn a_gateway_relays_one_large_command_at_a_time() {
    let mut follower = table(GatewayOptions::default());
    follower.on_effect(Time(0), led_by(Some(OTHER)));
    follower.requests(Time(0), caller(), vec![large(1), large(2), run(3, 5000)]);
    let sent = relayed(&mut follower);
    assert_eq!(sent.len(), 2, "the small command and one large one");
    let done = |id| relayed_reply(id, Response::Done(Outcome::Replied(Bytes::new())));
    sent.iter().for_each(|id| follower.relayed(Time(1), OTHER, done(*id)));
    assert_eq!(relayed(&mut follower).len(), 1);
}

#[test]
fn clients_that_disconnect_cannot_fill_the_leader_with_large_commands() {
    let mut follower = table(GatewayOptions::default());
    follower.on_effect(Time(0), led_by(Some(OTHER)));
    let caller = caller();
    let replies = caller.replies.clone();
    follower.requests(Time(0), caller.clone(), vec![large(1), large(2)]);
    assert_eq!(relayed(&mut follower).len(), 1);
    replies.close();
    follower.drop_disconnected();
    follower.tick(Time(1));
    assert_eq!((relayed(&mut follower).len(), follower.waiting()), (0, 1));
    follower.tick(ms(5000));
    assert_eq!(follower.waiting(), 0);
}

#[test]
fn large_commands_leave_room_for_small_ones_of_the_same_identity() {
    let mut table = leading(GatewayOptions { bytes_max: 16 * SIZE, ..GatewayOptions::default() });
    table.requests(ms(0), caller(), vec![large(1), large(2)]);
    assert_eq!(answers(&mut table), [(2, Response::Refused(Refused::Busy))]);
    // Another gateway relays few of them, so that they need not be refused.
    let forwarded =
        |id| Forwarded { identity: "client/ada".to_owned(), connection: 1, request: large(id) };
    for id in 3..9 {
        table.relayed(ms(0), OTHER, Relay::Requests(vec![forwarded(id)]));
    }
    table.requests(ms(0), caller(), vec![run(9, 5000)]);
    assert_eq!(answers(&mut table), []);
}

#[test]
fn batches_of_large_commands_grow_only_after_a_quick_commit() {
    for (took, commands) in [(5, 15), (100, 3)] {
        let mut table = leading(GatewayOptions::default());
        table.requests(ms(0), caller(), (0..9).map(|id| command(id, 65_536)).collect());
        for (batch, slot) in batches(&mut table).into_iter().zip(1..) {
            apply(&mut table, ms(took), batch, slot);
        }
        table.requests(ms(took), caller(), (9..24).map(|id| command(id, 65_536)).collect());
        assert_eq!(batches(&mut table)[0].1, commands);
    }
}
