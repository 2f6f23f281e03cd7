//! Tests of the learner alone: which values it stores, how it counts votes, and how it fetches.

use std::time::Duration;

use paxos_core::internal::{
    ElectionMessage, Heartbeat, LearnerOptions, LoggedSlots, Record, Recovered, Restored,
};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Effect, Input, Learner, LearnerMessage, LocalMessage,
    Member, MemberRole, Message, NodeId, Role, Slot, Status, Time, Value,
};

use crate::support::{receive, voters};
use crate::values::batch;

const ME: NodeId = NodeId(1);
const ALPHA: u64 = 4;

fn learner(options: LearnerOptions) -> Learner {
    let membership = voters(3).with_alpha(ALPHA).unwrap();
    Learner::recover(
        ME,
        options,
        Restored::nothing(Configurations::genesis(membership)),
        &Recovered::default(),
    )
}

fn default_learner() -> Learner {
    learner(LearnerOptions::default())
}

fn ballot(round: u64, node: u64) -> Ballot {
    Ballot { round, node: NodeId(node), incarnation: 1 }
}

fn value(text: &'static str) -> Value {
    batch(0, text)
}

fn accept(learner: &mut Learner, ballot: Ballot, slot: u64, text: &'static str) -> Vec<Effect> {
    let message = AcceptorMessage::Accept { ballot, slot: Slot(slot), value: value(text) };
    receive(learner, 0, ballot.node.0, Message::Acceptor(message))
}

fn vote(learner: &mut Learner, from: u64, ballot: Ballot, slot: u64) -> Vec<Effect> {
    let message = LearnerMessage::Accepted { ballot, slot: Slot(slot) };
    receive(learner, 0, from, Message::Learner(message))
}

fn chosen(learner: &mut Learner, ballot: Ballot, slot: u64, text: Option<&'static str>) {
    let message = LearnerMessage::Chosen { ballot, slot: Slot(slot), value: text.map(value) };
    receive(learner, 0, ballot.node.0, Message::Learner(message));
}

fn fill(learner: &mut Learner, from: u64, first: u64, texts: &[&'static str], end: u64) {
    let chosen = texts.iter().map(|text| (ballot(1, 2), value(text))).collect();
    let (first, end) = (Slot(first), Slot(end));
    let message = LearnerMessage::Fill { first, chosen, end, snapshot: None };
    receive(learner, 0, from, Message::Learner(message));
}

fn heartbeat_from(learner: &mut Learner, now: u64, from: u64, next: u64) -> Vec<Effect> {
    let (incarnation, sequence, sent, next) = (1, now, Time(now), Slot(next));
    let heartbeat = Heartbeat { incarnation, sequence, sent, next, ..Heartbeat::default() };
    receive(learner, now, from, Message::Election(ElectionMessage::Heartbeat(heartbeat)))
}

fn known(learner: &Learner) -> Vec<(u64, Value)> {
    learner.chosen(Slot::FIRST).map(|(slot, value)| (slot.0, value.clone())).collect()
}

fn status(learner: &Learner) -> Status {
    let mut status = Status { dropped: 10, alarms: 20, ..Status::default() };
    learner.describe(&mut status);
    status
}

/// The fetches among the effects: the peer and the first slot.
fn fetches(effects: &[Effect]) -> Vec<(u64, u64)> {
    let fetch = |effect: &Effect| match effect {
        Effect::Send(envelope) => match envelope.message {
            Message::Learner(LearnerMessage::Fetch { first }) => Some((envelope.to.0, first.0)),
            _ => None,
        },
        _ => None,
    };
    effects.iter().filter_map(fetch).collect()
}

#[test]
fn values_are_stored_up_to_twice_the_window() {
    let mut learner = default_learner();
    for slot in (1..=2 * ALPHA + 1).rev() {
        chosen(&mut learner, ballot(1, 2), slot, Some("x"));
    }
    assert_eq!(learner.next(), Slot(2 * ALPHA + 1));
    chosen(&mut learner, ballot(1, 2), 1, Some("y"));
    assert_eq!(known(&learner).len(), 2 * ALPHA as usize, "a late message changes nothing");
}

#[test]
fn status_counts_the_missing_slots_below_the_last_chosen_one() {
    let mut learner = default_learner();
    assert_eq!(status(&learner).gaps, 0);
    for (slot, gaps) in [(4, 3), (2, 2), (1, 1), (3, 0)] {
        chosen(&mut learner, ballot(1, 2), slot, Some("x"));
        assert_eq!(status(&learner).gaps, gaps, "after slot {slot}");
    }
}

/// A node with a stalled or full disk gives an `Accept` to its learner but not to its acceptor. The
/// learner then writes a `Chosen` record without the value.
#[test]
fn a_chosen_record_without_its_value_does_not_make_an_older_value_chosen() {
    let mut learner = default_learner();
    let mut log = Recovered::default();
    let (slot, old) = (Slot(1), ballot(1, 2));
    log.absorb(Record::Accepted { slot, ballot: old, value: value("old") });
    let new = ballot(2, 1);
    accept(&mut learner, new, 1, "new");
    vote(&mut learner, 2, new, 1);
    for effect in vote(&mut learner, 3, new, 1) {
        if let Effect::Persist(persist) = effect {
            persist.records.into_iter().for_each(|record| log.absorb(record));
        }
    }
    assert_eq!(known(&learner), [(1, value("new"))]);
    let restored = Restored::nothing(learner.configurations().clone());
    let again = Learner::recover(ME, LearnerOptions::default(), restored, &log);
    assert_eq!((again.next(), known(&again)), (slot, vec![]), "the value must be fetched");
}

#[test]
fn messages_of_an_invalid_ballot_are_ignored() {
    let mut learner = default_learner();
    let beyond = ballot(Ballot::ROUND_MAX + 1, 2);
    accept(&mut learner, beyond, 1, "x");
    chosen(&mut learner, beyond, 1, None);
    chosen(&mut learner, beyond, 1, Some("x"));
    assert_eq!(learner.next(), Slot::FIRST);
}

#[test]
fn the_value_with_the_higher_ballot_is_stored() {
    for order in [[1, 2], [2, 1]] {
        let mut learner = default_learner();
        for round in order {
            accept(&mut learner, ballot(round, 2), 1, if round == 1 { "old" } else { "new" });
        }
        chosen(&mut learner, ballot(2, 2), 1, None);
        assert_eq!(known(&learner), [(1, value("new"))], "in the order {order:?}");
        assert_eq!(status(&learner).alarms, 20);
    }
}

#[test]
fn a_value_with_a_lower_ballot_than_the_chosen_one_is_not_applied() {
    let mut learner = default_learner();
    accept(&mut learner, ballot(1, 2), 1, "old");
    chosen(&mut learner, ballot(2, 2), 1, None);
    assert_eq!(learner.next(), Slot::FIRST);
    accept(&mut learner, ballot(3, 3), 1, "new");
    assert_eq!(known(&learner), [(1, value("new"))], "a higher ballot has the chosen value");
}

#[test]
fn two_values_of_one_ballot_raise_an_alarm_each_time() {
    let mut learner = default_learner();
    accept(&mut learner, ballot(1, 2), 1, "x");
    accept(&mut learner, ballot(1, 2), 1, "x");
    assert_eq!(status(&learner).alarms, 20);
    accept(&mut learner, ballot(1, 2), 1, "y");
    accept(&mut learner, ballot(1, 2), 1, "z");
    assert_eq!(status(&learner).alarms, 22);
    chosen(&mut learner, ballot(1, 2), 1, None);
    assert_eq!(known(&learner), [(1, value("x"))]);
}

#[test]
fn votes_count_only_within_the_window_and_for_ballots_of_this_node() {
    let mut learner = default_learner();
    for (mine, slot) in [(ballot(1, 1), ALPHA), (ballot(1, 1), ALPHA + 1), (ballot(1, 2), 1)] {
        accept(&mut learner, mine, slot, "x");
        vote(&mut learner, 2, mine, slot);
        let effects = vote(&mut learner, 3, mine, slot);
        assert_eq!(!effects.is_empty(), slot == ALPHA, "{mine} {slot}: {effects:?}");
    }
    assert_eq!(learner.next(), Slot::FIRST);
}

#[test]
fn only_the_node_of_a_ballot_can_announce_its_chosen_values() {
    let mut learner = default_learner();
    let message =
        LearnerMessage::Chosen { ballot: ballot(1, 2), slot: Slot::FIRST, value: Some(value("x")) };
    for _ in 0..2 {
        receive(&mut learner, 0, 3, Message::Learner(message.clone()));
    }
    assert_eq!(learner.next(), Slot::FIRST);
    assert_eq!(status(&learner).dropped, 12);
    receive(&mut learner, 0, 2, Message::Learner(message));
    assert_eq!(status(&learner).next, Slot(2));
}

#[test]
fn the_answer_to_a_fetch_respects_the_limits() {
    let answered = |learner: &mut Learner, first: u64| {
        let fetch = LearnerMessage::Fetch { first: Slot(first) };
        let effects = receive(learner, 0, 3, Message::Learner(fetch));
        let [Effect::Send(envelope)] = effects.as_slice() else { panic!("{effects:?}") };
        match envelope.message.clone() {
            Message::Learner(LearnerMessage::Fill { first, chosen, end, .. }) => {
                (first.0, chosen.len(), end.0)
            }
            other => panic!("{other:?}"),
        }
    };
    let full = |options: LearnerOptions| {
        let mut learner = learner(options);
        (1..=3 * ALPHA).for_each(|slot| chosen(&mut learner, ballot(1, 2), slot, Some("four")));
        learner
    };
    let window = 2 * ALPHA as usize;
    let end = 3 * ALPHA + 1;
    assert_eq!(answered(&mut full(LearnerOptions::default()), 1), (1, window, end));
    assert_eq!(answered(&mut full(LearnerOptions::default()), end), (end, 0, end));
    let values = LearnerOptions { fill_values: 3, ..LearnerOptions::default() };
    assert_eq!(answered(&mut full(values), 2), (2, 3, end));
    // The value that reaches the limit is the last one.
    let size = value("four").size();
    let bytes = LearnerOptions { fill_bytes: 2 * size, ..LearnerOptions::default() };
    assert_eq!(answered(&mut full(bytes), 1), (1, 2, end));
    let bytes = LearnerOptions { fill_bytes: 2 * size + 1, ..LearnerOptions::default() };
    assert_eq!(answered(&mut full(bytes), 1), (1, 3, end));
}

#[test]
fn missing_slots_are_fetched_from_one_peer_after_another() {
    let mut learner = default_learner();
    let options = LearnerOptions::default();
    let after = options.fetch_after.as_micros() as u64;
    let timeout = options.fetch_timeout.as_micros() as u64;
    assert!(heartbeat_from(&mut learner, 0, 2, 1).is_empty() && learner.next_deadline().is_none());
    heartbeat_from(&mut learner, 0, 2, 3);
    heartbeat_from(&mut learner, 0, 3, 3);
    assert_eq!(learner.next_deadline(), Some(Time(after)));
    let on_timeout = |learner: &mut Learner, now: u64| {
        let mut effects = Vec::new();
        learner.handle(Time(now), Input::Timeout, &mut effects);
        fetches(&effects)
    };
    assert_eq!(on_timeout(&mut learner, after - 1), []);
    assert_eq!(on_timeout(&mut learner, after), [(2, 1)]);
    assert_eq!(on_timeout(&mut learner, after + timeout - 1), []);
    assert_eq!(on_timeout(&mut learner, after + timeout), [(3, 1)]);
    assert_eq!(on_timeout(&mut learner, after + 2 * timeout), [(2, 1)]);
    fill(&mut learner, 2, 1, &["x", "y"], 3);
    assert_eq!(learner.next(), Slot(3));
    assert_eq!(learner.next_deadline(), None, "no slot is missing");
}

#[test]
fn an_answer_with_new_slots_is_followed_by_the_next_fetch_immediately() {
    let mut learner = default_learner();
    heartbeat_from(&mut learner, 0, 2, 9);
    let after = Duration::from_secs(1).as_micros() as u64;
    learner.handle(Time(after), Input::Timeout, &mut Vec::new());
    let chosen = vec![(ballot(1, 2), value("x"))];
    let answer = |first: u64| {
        let (first, chosen) = (Slot(first), chosen.clone());
        let end = Slot(9);
        Message::Learner(LearnerMessage::Fill { first, chosen, end, snapshot: None })
    };
    let effects = receive(&mut learner, after, 2, answer(1));
    assert_eq!(fetches(&effects), [(2, 2)]);
    let effects = receive(&mut learner, after, 2, answer(1));
    assert_eq!(fetches(&effects), [], "a repeated answer brings no new slots");
}

#[test]
fn messages_beyond_twice_the_window_are_ignored() {
    let beyond = 2 * ALPHA + 1;
    let fill_up = |learner: &mut Learner| {
        (1..beyond).for_each(|slot| chosen(learner, ballot(1, 2), slot, Some("x")));
    };
    let mut one = default_learner();
    accept(&mut one, ballot(1, 2), beyond, "x");
    fill_up(&mut one);
    chosen(&mut one, ballot(1, 2), beyond, None);
    assert_eq!(one.next(), Slot(beyond), "the value came too early");
    let mut other = default_learner();
    chosen(&mut other, ballot(1, 2), beyond, None);
    fill_up(&mut other);
    accept(&mut other, ballot(1, 2), beyond, "x");
    assert_eq!(other.next(), Slot(beyond), "the announcement came too early");
}

#[test]
fn an_invalid_ballot_provides_no_value_and_causes_no_fetch() {
    let mut learner = default_learner();
    let beyond = ballot(Ballot::ROUND_MAX + 1, 2);
    chosen(&mut learner, beyond, 1, None);
    assert_eq!(learner.next_deadline(), None);
    accept(&mut learner, beyond, 1, "x");
    chosen(&mut learner, ballot(1, 2), 1, None);
    assert_eq!(learner.next(), Slot::FIRST);
}

#[test]
fn a_fetched_value_with_an_invalid_ballot_is_ignored() {
    let mut learner = default_learner();
    let chosen = vec![(ballot(Ballot::ROUND_MAX + 1, 2), value("x"))];
    let fill = LearnerMessage::Fill { first: Slot::FIRST, chosen, end: Slot(2), snapshot: None };
    receive(&mut learner, 0, 2, Message::Learner(fill));
    assert_eq!(known(&learner), []);
}

#[test]
fn only_peers_with_more_slots_are_asked() {
    let mut learner = default_learner();
    heartbeat_from(&mut learner, 0, 2, 1);
    heartbeat_from(&mut learner, 0, 3, 3);
    let mut now = 0;
    for _ in 0..3 {
        now = learner.next_deadline().unwrap().0.max(now);
        let mut effects = Vec::new();
        learner.handle(Time(now), Input::Timeout, &mut effects);
        assert_eq!(fetches(&effects), [(3, 1)]);
    }
}

#[test]
fn announcements_contain_the_value_only_for_nodes_without_an_acceptor() {
    let mut membership = voters(3);
    let reader = Member { role: MemberRole::Learner, address: String::new() };
    membership.members.insert(NodeId(4), reader);
    let mut learner = Learner::new(ME, Configurations::genesis(membership));
    let mine = ballot(1, 1);
    accept(&mut learner, mine, 1, "x");
    vote(&mut learner, 2, mine, 1);
    let effects = vote(&mut learner, 3, mine, 1);
    let announced: Vec<_> = effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Send(envelope) => match &envelope.message {
                Message::Learner(LearnerMessage::Chosen { value, .. }) => {
                    Some((envelope.to.0, value.clone()))
                }
                _ => None,
            },
            _ => None,
        })
        .collect();
    assert_eq!(announced, [(2, None), (3, None), (4, Some(value("x")))]);
}

/// A learner recovered from a log with these slots and a snapshot that ends before `next`.
fn recovered(slots: &[u64], next: u64) -> Learner {
    let mut log = Recovered::default();
    for slot in slots {
        let (slot, value) = (Slot(*slot), Some(value("x")));
        log.absorb(Record::Chosen { slot, ballot: ballot(1, 2), value });
    }
    let next = Slot(next);
    let restored =
        Restored { next, ..Restored::nothing(default_learner().configurations().clone()) };
    Learner::recover(ME, LearnerOptions::default(), restored, &log)
}

#[test]
fn a_restart_continues_after_the_log_and_the_snapshot() {
    let holds = |learner: &Learner| {
        let slots = learner.chosen(Slot::FIRST).map(|(slot, _)| slot.0).collect::<Vec<_>>();
        (slots, learner.next().0)
    };
    assert_eq!(holds(&recovered(&[1, 2, 3], 2)), (vec![1, 2, 3], 4), "the log is longer");
    assert_eq!(holds(&recovered(&[1, 2, 3], 4)), (vec![1, 2, 3], 4), "both end at the same slot");
    assert_eq!(holds(&recovered(&[1, 2, 5, 6], 5)), (vec![5, 6], 7), "the snapshot fills a gap");
    assert_eq!(holds(&recovered(&[1, 2], 5)), (vec![], 5), "the snapshot is longer");
}

/// The slot below which the learner allows trimming after peers reported these snapshots.
fn trim_allowed(replicas: u64, saved: &[(u64, u64)]) -> Option<Slot> {
    let mut membership = voters(5);
    membership.snapshot_replicas = replicas;
    let restored = Restored::nothing(Configurations::genesis(membership));
    let restored = Restored { next: Slot(20), ..restored };
    let mut learner =
        Learner::recover(ME, LearnerOptions::default(), restored, &Recovered::default());
    let mut found = None;
    for (sequence, (from, saved)) in (1..).zip(saved) {
        let heartbeat = Heartbeat {
            incarnation: 1,
            sequence,
            sent: Time(0),
            leading: None,
            leader: None,
            next: Slot::FIRST,
            snapshot_end: Slot(*saved),
            can_lead: true,
            ..Heartbeat::default()
        };
        let message = ElectionMessage::Heartbeat(heartbeat);
        for effect in receive(&mut learner, 0, *from, Message::Election(message)) {
            if let Effect::Send(envelope) = effect
                && let Message::Local(LocalMessage::TrimAllowed { below }) = envelope.message
            {
                found = Some(below);
            }
        }
    }
    found
}

#[test]
fn trimming_needs_enough_replicas_with_a_snapshot_and_one_in_every_quorum() {
    assert_eq!(trim_allowed(1, &[(2, 9), (3, 9)]), None, "the other three are a phase 1 quorum");
    assert_eq!(trim_allowed(1, &[(2, 9), (3, 8), (4, 7)]), Some(Slot(7)));
    assert_eq!(trim_allowed(4, &[(2, 9), (3, 8), (4, 7)]), None);
    assert_eq!(trim_allowed(4, &[(2, 9), (3, 8), (4, 7), (5, 6)]), Some(Slot(6)));
}

#[test]
fn b28_an_answer_that_contradicts_a_chosen_value_is_ignored() {
    let mut learner = default_learner();
    fill(&mut learner, 2, 1, &["x"], 9);
    fill(&mut learner, 3, 1, &["y", "z"], 9);
    assert_eq!(known(&learner), [(1, value("x"))], "the rest of the answer is ignored too");
    assert_eq!(status(&learner).alarms, 21);
    fill(&mut learner, 2, 1, &["x", "y"], 9);
    assert_eq!(learner.next(), Slot(3));
}

/// Reports a stored snapshot of every slot below `next`.
fn restored(next: u64) -> Message {
    let next = Slot(next);
    let restored =
        Restored { next, ..Restored::nothing(default_learner().configurations().clone()) };
    Message::Local(LocalMessage::Restored(restored))
}

/// The effects for the state machine: `r5` restores a snapshot before slot 5, `a5` applies slot 5.
fn state_changes(effects: &[Effect]) -> Vec<String> {
    let change = |effect: &Effect| match effect {
        Effect::Restore { next } => Some(format!("r{}", next.0)),
        Effect::Apply { slot, .. } => Some(format!("a{}", slot.0)),
        _ => None,
    };
    effects.iter().filter_map(change).collect()
}

#[test]
fn d1_d2_d3_snapshots_and_values_reach_the_state_machine_in_order() {
    let mut learner = default_learner();
    let theirs = ballot(1, 2);
    let chosen = |slot| {
        let (slot, value) = (Slot(slot), Some(value("x")));
        Message::Learner(LearnerMessage::Chosen { ballot: theirs, slot, value })
    };
    // Values after a gap wait for the snapshot that fills it.
    for slot in [5, 6] {
        assert_eq!(state_changes(&receive(&mut learner, 0, 2, chosen(slot))), [] as [&str; 0]);
    }
    assert_eq!(state_changes(&receive(&mut learner, 0, 1, restored(5))), ["r5", "a5", "a6"]);
    // Newer snapshots replace the state.
    assert_eq!(state_changes(&receive(&mut learner, 0, 1, restored(9))), ["r9"]);
    assert_eq!(state_changes(&receive(&mut learner, 0, 1, restored(12))), ["r12"]);
    // A snapshot that is not newer than the state is ignored.
    for older in [5, 9, 12] {
        assert_eq!(state_changes(&receive(&mut learner, 0, 1, restored(older))), [] as [&str; 0]);
        assert_eq!(learner.next(), Slot(12));
    }
}

#[test]
fn only_old_values_that_the_log_has_are_evicted() {
    let mut learner = default_learner().with_log_on_disk(true);
    fill(&mut learner, 2, 1, &["a", "b", "c", "d"], 5);
    // This memory is enough for one small value.
    let mut logged = LoggedSlots::new(400);
    for slot in [1, 3, 4] {
        logged.insert(Slot(slot));
    }
    learner.handle(Time(0), Input::Logged(logged), &mut Vec::new());
    let is_kept = |slot: &Slot| learner.chosen(*slot).any(|(kept, _)| kept == *slot);
    assert_eq!((1..5).map(Slot).filter(is_kept).collect::<Vec<_>>(), [Slot(2), Slot(4)]);
    assert_eq!(learner.untrimmed_slots(), 4);
}
