//! Membership changes and leadership transfers, before and after the verdict of the guard.

use std::assert_matches;
use std::time::Duration;

use paxos_core::internal::ElectionPhase;

use super::*;

fn transfer(to: Option<NodeId>) -> ClientRequest {
    ClientRequest { id: 5, timeout_ms: 1000, call: Call::Transfer { from: ME, to } }
}

fn admin() -> Caller {
    Caller { identity: "admin/ada".into(), ..caller() }
}

/// The guard passes the first transfer as it is. Returns the successor that the roles are told.
fn pass_transfer(table: &mut RequestTable) -> Option<NodeId> {
    assert!(table.actions().is_empty(), "a transfer waits for the guard");
    table.decide_transfer(Ok(table.first_transfer().unwrap().to));
    let [GatewayAction::Send(LocalMessage::Transfer { to })] = table.actions()[..] else {
        panic!("the transfer starts")
    };
    to
}

#[test]
fn only_an_admin_can_transfer_leadership() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![transfer(None)]);
    let identity = "client/ada".to_owned();
    assert_eq!(answers(&mut table), [(5, Response::Refused(Refused::NotAllowed { identity }))]);
}

#[test]
fn a_repeated_transfer_request_has_no_effect() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), admin(), vec![transfer(Some(OTHER))]);
    assert_eq!(pass_transfer(&mut table), Some(OTHER));
    table.on_effect(Time(1), led_by(None));
    assert!(table.actions().is_empty(), "there is no new leader yet");
    table.on_effect(Time(2), led_by(Some(OTHER)));
    assert_eq!(answers(&mut table), [(5, Response::Leader { leader: OTHER })]);
    // A repeated request finds that the node no longer leads.
    table.requests(Time(3), admin(), vec![transfer(None)]);
    assert_eq!(answers(&mut table), [(5, Response::Leader { leader: OTHER })]);
    assert_eq!(table.waiting(), 0);
}

#[test]
fn a_failed_transfer_is_refused() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), admin(), vec![transfer(None)]);
    pass_transfer(&mut table);
    table.on_effect(Time(1), led_by(Some(ME)));
    let refused = Response::Refused(Refused::TransferFailed { why: String::new() });
    assert_eq!(answers(&mut table), [(5, refused)]);
}

#[test]
fn a_transfer_starts_again_if_its_leader_is_elected_again() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), admin(), vec![transfer(Some(OTHER))]);
    pass_transfer(&mut table);
    table.on_effect(Time(1), led_by(None));
    let Effect::LeaderChanged(change) = led_by(Some(ME)) else { unreachable!() };
    let took = Some(ElectionPhase::Elect(Duration::ZERO));
    table.on_effect(Time(2), Effect::LeaderChanged(LeaderChange { took, ..change }));
    assert_eq!(pass_transfer(&mut table), Some(OTHER));
    table.on_effect(Time(3), led_by(Some(OTHER)));
    assert_eq!(answers(&mut table), [(5, Response::Leader { leader: OTHER })]);
}

fn change(id: u64) -> ClientRequest {
    let call = Call::Reconfigure(Box::new(MembershipRequest::checked(Slot(1), membership())));
    ClientRequest { id, timeout_ms: 1000, call }
}

#[test]
fn a_transfer_starts_with_the_successor_that_the_guard_names_or_not_at_all() {
    let mut table = table_led_by(ME);
    table.requests(
        Time(0),
        admin(),
        vec![transfer(None), ClientRequest { id: 6, ..transfer(None) }],
    );
    assert!(table.actions().is_empty());
    let refused = Refused::TransferFailed { why: "no other node can lead".to_owned() };
    table.decide_transfer(Err(refused.clone()));
    assert_eq!(answers(&mut table), [(5, Response::Refused(refused))]);
    table.decide_transfer(Ok(Some(OTHER)));
    assert_matches!(
        table.actions()[..],
        [GatewayAction::Send(LocalMessage::Transfer { to: Some(OTHER) })]
    );
}

#[test]
fn changes_wait_for_the_guard_in_turn_and_delay_no_command() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), admin(), vec![change(1), change(2), run(3, 1000)]);
    let first = table.first_change().unwrap().ticket;
    let [(batch, 1)] = batches(&mut table)[..] else { panic!("only the command is proposed") };
    assert_ne!(batch, first, "the guard would take the slot of the batch for that of its probe");
    assert_eq!(table.first_change().unwrap().ticket, first);

    let refused = Refused::UnsafeChange { why: "node 2 is down".to_owned() };
    table.decide_change(Err(refused.clone()));
    assert_eq!(answers(&mut table), [(1, Response::Refused(refused))]);
    assert_ne!(table.first_change().unwrap().ticket, first);
    table.decide_change(Ok(()));
    table.tick(Time(1));
    assert_matches!(
        table.actions()[..],
        [GatewayAction::Send(LocalMessage::Propose { proposal: Proposal::Reconfigure(_), .. })]
    );
}

#[test]
fn a_change_that_expires_leaves_its_probe_to_no_other() {
    let mut table = table_led_by(ME);
    table.requests(
        Time(0),
        admin(),
        vec![change(1), ClientRequest { timeout_ms: 5000, ..change(2) }],
    );
    let first = table.first_change().unwrap().ticket;
    table.tick(Time(1_000_000));
    assert_matches!(answers(&mut table)[..], [(1, Response::Refused(Refused::Unavailable(_)))]);
    assert_ne!(table.first_change().unwrap().ticket, first);
}

#[test]
fn a_change_of_leader_voids_all_that_the_guard_has_found() {
    for has_passed in [false, true] {
        let mut table = table_led_by(ME);
        table.requests(Time(0), admin(), vec![change(1), transfer(None)]);
        table.actions();
        let before = table.first_change().unwrap().ticket;
        if has_passed {
            table.decide_change(Ok(()));
        }
        table.on_effect(Time(1), led_by(None));
        assert!(table.first_change().is_none() && table.first_transfer().is_none());
        table.on_effect(Time(2), led_by(Some(ME)));
        assert!(table.actions().is_empty(), "nothing is proposed or started");
        assert_ne!(table.first_change().unwrap().ticket, before);
        assert_eq!(table.first_transfer().unwrap().since, Time(2));
    }
}

#[test]
fn the_guard_cannot_refuse_a_change_that_may_have_been_logged() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), admin(), vec![change(1)]);
    table.decide_change(Ok(()));
    let [GatewayAction::Send(LocalMessage::Propose { ticket, .. })] = table.actions()[..] else {
        panic!("the change is proposed")
    };
    table.on_effect(Time(0), Effect::Proposed { ticket, slot: Slot(7) });
    table.restored(Time(1), Slot(9));
    table.decide_change(Err(Refused::UnsafeChange { why: String::new() }));
    assert_matches!(answers(&mut table)[..], [(1, Response::Unknown { .. })]);
}
