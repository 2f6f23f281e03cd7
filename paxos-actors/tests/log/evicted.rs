//! Votes and values that have left memory.

use paxos_actors::internal::{EvictedLog, Inspection, Log, LogOptions, open_log};
use paxos_core::internal::{
    AcceptorOptions, LearnerOptions, Record, Recovered, Restored, SnapshotSchedule, VoteFetch,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Configurations, Effect, Input, Learner, Message, ProposerMessage,
    Random, Role, Slot, Time,
};

use crate::support::{
    CLUSTER, FIRST, FRAMES_FROM, Machine, NODE, accepted, ballot, chosen, fold, identity, trimmed,
};
use crate::values::batch;

fn open(machine: &Machine) -> (Log, Recovered, EvictedLog) {
    let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
    let disk = Box::new(machine.disk.clone());
    let (log, recovered, _) = open_log(disk, CLUSTER, NODE, options, Some(0)).unwrap();
    let evicted = log.evicted_log().unwrap();
    (log, recovered, evicted)
}

fn machine_with(groups: &[Vec<Record>]) -> Machine {
    let machine = Machine::new();
    let mut log = machine.start();
    groups.iter().for_each(|group| log.append(group).unwrap());
    machine
}

/// Votes of 200 ballots, in random ones of 40 slots.
fn scattered_votes() -> Vec<Vec<Record>> {
    let mut random = Random::new(1);
    (1..=200)
        .map(|round| vec![accepted(1 + random.below(40), round, &format!("{round:99}"))])
        .collect()
}

fn prepare(recovered: &Recovered, first: Slot) -> VoteFetch {
    let options = AcceptorOptions { page_values: 3, ..AcceptorOptions::default() };
    let mut acceptor = Acceptor::recover(NODE, options, recovered, Time(0));
    let ballot = ballot(300);
    let prepare = Message::Acceptor(AcceptorMessage::Prepare { ballot, first, given_up: None });
    let mut effects = Vec::new();
    acceptor.handle(Time(1), Input::Message(ballot.node, prepare), &mut effects);
    let Some(Effect::ReadVotes(fetch)) = effects.pop() else { panic!("no read") };
    fetch
}

#[test]
fn pages_have_the_highest_vote_before_the_promise_from_any_segment() {
    let groups = scattered_votes();
    let expected = fold(&groups, 2);
    let (mut log, recovered, mut evicted) = open(&machine_with(&groups));
    assert!(recovered.accepted.is_empty() && log.segments() > 5);
    assert_eq!(recovered.synced(), expected.synced());
    let mut votes = Vec::new();
    let mut next = Some(Slot::FIRST);
    while let Some(first) = next {
        let fetch = prepare(&recovered, first);
        log.append(&[accepted(first.0, 301, "overtakes the read")]).unwrap();
        let message = evicted.promise(fetch).unwrap().unwrap().message;
        let Message::Proposer(ProposerMessage::Promise(page)) = message else {
            panic!("{message}")
        };
        assert!(page.accepted.len() <= 3);
        votes.extend(page.accepted.into_iter().map(|vote| (vote.slot, (vote.ballot, vote.value))));
        next = page.next;
    }
    assert_eq!(votes, Vec::from_iter(expected.accepted));
}

#[test]
fn damage_and_trims_yield_no_page() {
    let groups: Vec<_> = (1..99).map(|slot| vec![accepted(slot, 1, &"v".repeat(99))]).collect();
    let machine = machine_with(&groups);
    let (mut log, recovered, mut evicted) = open(&machine);
    let fetch = prepare(&recovered, Slot::FIRST);
    machine.change(FIRST, |bytes| bytes[FRAMES_FROM..].fill(0));
    assert!(evicted.promise(fetch).unwrap_err().path.ends_with(FIRST));
    machine.change(FIRST, |bytes| bytes.truncate(FRAMES_FROM));
    assert!(evicted.promise(fetch).is_err());
    log.append(&[trimmed(70)]).unwrap();
    assert!(log.release().unwrap() > 0);
    assert_eq!(evicted.promise(fetch).unwrap(), None);
}

#[test]
fn an_acceptor_keeps_the_votes_that_arrived_last() {
    let mut acceptor = Acceptor::new(NODE);
    acceptor.limit_votes(25_000);
    for (slot, round) in [(1, 1), (2, 1), (3, 1), (4, 1), (1, 2)] {
        let ballot = ballot(round);
        let value = batch(slot, vec![0; 10_000]);
        acceptor.step(
            Time(1),
            ballot.node,
            AcceptorMessage::Accept { ballot, slot: Slot(slot), value },
        );
    }
    let kept: Vec<_> = (1..5).filter(|slot| acceptor.accepted(Slot(*slot)).is_some()).collect();
    assert_eq!(kept, [1, 4]);
}

#[test]
fn only_values_that_the_log_has_leave_memory() {
    let complete: Vec<_> =
        (1..=9).map(|slot| vec![accepted(slot, 2, "v"), chosen(slot, 2)]).collect();
    let mut written = complete.clone();
    written[1].reverse();
    written[2] = vec![chosen(3, 2)];
    written[4] = vec![accepted(5, 1, "not chosen"), chosen(5, 2)];
    written[6] = vec![accepted(7, 2, "v")];
    let (_log, _, mut evicted) = open(&machine_with(&written));
    let genesis = Configurations::genesis(identity().genesis);
    let nothing = Restored::nothing(genesis.clone());
    let mut learner =
        Learner::recover(NODE, LearnerOptions::default(), nothing, &fold(&complete, 1))
            .with_log_on_disk(true);
    let mut schedule = SnapshotSchedule::new(1, 0);
    for (slot, value) in learner.chosen(Slot::FIRST) {
        schedule.add(slot, value, &genesis);
        evicted.evict_from(&mut schedule);
    }
    learner.handle(Time(0), Input::Logged(evicted.logged()), &mut Vec::new());
    assert_eq!(Vec::from_iter(learner.chosen(Slot::FIRST).map(|(slot, _)| slot.0)), [3, 5, 7]);
    let due = schedule.due().unwrap();
    assert_eq!(Vec::from_iter(due.iter().map(|(slot, _)| slot.0)), [1, 3, 5, 7, 9]);
    for slot in (1..=9).map(Slot) {
        assert_eq!(evicted.chosen(slot..Slot(10), &due).unwrap(), [(slot, batch(slot.0, "v"))]);
    }
    assert!(evicted.chosen(Slot(5)..Slot(10), &[]).is_err());
}

#[test]
fn an_inspection_for_a_tool_reports_all_votes_and_keeps_none() {
    let groups = scattered_votes();
    let machine = machine_with(&groups);
    let log = Inspection::begin(Box::new(machine.disk.clone()), None, CLUSTER, NODE).unwrap();
    let mut log = log.without_recovered_values();
    let mut records = Vec::new();
    while let Some(report) = log.next_segment().unwrap() {
        assert!(log.recovered().accepted.is_empty());
        records.extend(report.found.into_iter().map(|found| found.record));
    }
    records.retain(|record| matches!(record, Record::Accepted { .. }));
    assert_eq!(records, groups.concat());
    assert_eq!(log.recovered().synced(), fold(&groups, 1).synced());
}
