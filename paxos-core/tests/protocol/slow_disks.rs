//! When a node with a stalled log offers to lead, and when it leaves as the leader.

use std::time::Duration;

use paxos_core::internal::{DiskCondition, ElectionMessage, Heartbeat, Synced};
use paxos_core::{
    Ballot, Effect, Election, ElectionOptions, Input, LocalMessage, Message, NodeId, Role, Slot,
    Time,
};

use crate::support::{genesis, receive};

const ME: NodeId = NodeId(1);
const BALLOT: Ballot = Ballot { round: 1, node: ME, incarnation: 1 };
const MS: Duration = Duration::from_millis(1);

/// The time of the report that the log has stalled. The leases of the start are over by then.
const STALL_MS: u64 = 1000;

/// The times after the report of the stall, in milliseconds.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    stops_offering: Option<u64>,
    leaves: Option<u64>,
}

fn synced(next: u64) -> Synced {
    Synced { promised: BALLOT, next: Slot(next) }
}

/// Runs a leader whose log stalls before slot 1. For each time since the start, `peers` returns the
/// slot that both followers have reached, and whether they offer to lead.
fn stall(inputs: &[Input], peers: impl Fn(u64) -> (u64, bool)) -> Outcome {
    let mut role = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
    for message in [LocalMessage::Elected { ballot: BALLOT }, LocalMessage::Synced(synced(1))] {
        receive(&mut role, 0, ME.0, Message::Local(message));
    }
    let mut outcome = Outcome::default();
    for millis in (50..20_000).step_by(50) {
        let now = Time(millis * 1000);
        let mut effects = Vec::new();
        if millis == STALL_MS {
            for input in inputs.iter().chain([&Input::LogStalled(true)]) {
                role.handle(now, input.clone(), &mut Vec::new());
            }
            let report = LocalMessage::DiskCondition { condition: DiskCondition::Stalled };
            effects = receive(&mut role, now.0, ME.0, Message::Local(report));
        }
        let (next, can_lead) = peers(millis);
        let synced = synced(next);
        let heartbeat =
            Heartbeat { sequence: millis, sent: now, synced, can_lead, ..Heartbeat::default() };
        for from in [2, 3] {
            let message = Message::Election(ElectionMessage::Heartbeat(heartbeat.clone()));
            effects.extend(receive(&mut role, now.0, from, message));
        }
        for effect in effects {
            let Effect::Send(envelope) = effect else { continue };
            let first = match envelope.message {
                Message::Local(LocalMessage::PauseProposals { .. }) => &mut outcome.leaves,
                Message::Election(ElectionMessage::Heartbeat(own)) if !own.can_lead => {
                    &mut outcome.stops_offering
                }
                _ => continue,
            };
            first.get_or_insert(millis - STALL_MS);
        }
    }
    outcome
}

fn slow_writes() -> Input {
    Input::WriteTime(2000 * MS)
}

#[test]
fn a_leader_leaves_at_once_for_peers_that_sync_much_faster() {
    for inputs in [&[][..], &[slow_writes()]] {
        assert_eq!(stall(inputs, |millis| (millis / 50, true)).leaves, Some(0));
    }
}

#[test]
fn a_peer_that_is_one_write_ahead_gets_time_to_report_its_own_stall() {
    assert_eq!(stall(&[], |_| (2, true)).leaves, Some(500));
    assert_eq!(stall(&[], |millis| (2, millis < STALL_MS + 300)).leaves, None);
    let recovers = |millis| (2, !(STALL_MS + 300..STALL_MS + 2000).contains(&millis));
    assert_eq!(stall(&[], recovers).leaves, Some(2500));
}

#[test]
fn an_idle_leader_leaves_only_a_hung_disk() {
    assert_eq!(stall(&[], |_| (1, true)).leaves, Some(10_000));
}

#[test]
fn a_stall_counts_only_once_it_is_unusual_for_a_slow_disk() {
    let outcome = stall(&[slow_writes()], |_| (2, true));
    assert_eq!(outcome, Outcome { stops_offering: Some(4000), leaves: Some(6500) });
}

#[test]
fn a_slow_disk_does_not_excuse_a_stuck_replica() {
    let outcome = stall(&[slow_writes(), Input::ReplicaStuck(true)], |_| (1, true));
    assert_eq!(outcome, Outcome { stops_offering: Some(50), leaves: Some(0) });
}
