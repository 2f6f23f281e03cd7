use std::time::Duration;

use super::runs::RUNS_MAX;
use super::runs::{LostData, RunAncestry};
use super::*;
use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::base::random::Random;
use crate::cluster::membership::Membership;
use crate::protocol::announcement::Announcement;
use crate::protocol::entry::ClusterEntry;
use crate::protocol::lineage::Lineage;
use crate::protocol::lineage::{Descent, EPOCHS_MAX};
use crate::protocol::record::{PeerRun, Synced};
use crate::protocol::value::{Batch, Value};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

fn ballot(round: u64) -> Ballot {
    Ballot { round, node: ONE, incarnation: 1 }
}

/// The value of a leader. Round 0 stands for a no-op.
fn value(round: u64) -> Value {
    let batch = Batch { stamp: Time(0), by: ballot(round), bytes: vec![7].into() };
    if round == 0 { Value::Noop } else { Value::Commands(batch) }
}

fn lineage(rounds: &[u64]) -> Lineage {
    let mut lineage = Lineage::begin(Slot(3), 9);
    rounds.iter().for_each(|round| lineage.push(&value(*round)));
    lineage
}

fn check(me: NodeId, rounds: &[u64], date: u64) -> ForkCheck {
    let mut check = ForkCheck::new(me, &[]);
    check.on_restored(&lineage(rounds), Some(Duration::from_secs(date)));
    check
}

fn members() -> Membership {
    Membership::of_voters((1..=3).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
}

fn report(from: (NodeId, &ForkCheck), to: &mut ForkCheck) {
    to.on_report(from.0, &from.1.report().unwrap(), &members());
}

fn stopped(check: &ForkCheck) -> Vec<NodeId> {
    check.forks().map(|fork| fork.node).collect()
}

#[test]
fn a_log_continues_exactly_its_prefixes() {
    let mut random = Random::new(1);
    let mut forks = 0;
    for _ in 0..20_000 {
        let mut draw = || (0..random.below(7)).map(|_| random.below(3)).collect::<Vec<_>>();
        let common = draw();
        let one = draw();
        let other = draw();
        let one = [&common[..], &one].concat();
        let other = [&common[..], &other].concat();
        let is_prefix = one.starts_with(&other) || other.starts_with(&one);
        let expected = if is_prefix { Descent::Continues } else { Descent::Forks };
        assert_eq!(lineage(&one).compare(&lineage(&other)), expected, "{one:?}, {other:?}");
        forks += u32::from(!is_prefix);
    }
    assert!((5_000..15_000).contains(&forks), "{forks}");
}

#[test]
fn a_ballot_that_is_used_again_begins_another_epoch() {
    let date = Duration::from_secs(5);
    let bytes = ClusterEntry::Announce(Announcement { date, types: None }).encode();
    let mut again = lineage(&[1]);
    again.push(&Value::Commands(Batch { stamp: Time(0), by: ballot(1), bytes }));
    assert_eq!(again.compare(&lineage(&[1, 1])), Descent::Forks);
}

#[test]
fn slots_from_before_the_switch_raise_no_alarm() {
    let before = |next| Lineage::before_switch(Slot(next));
    assert_eq!(before(1).compare(&before(900)), Descent::Continues);
    assert_eq!(before(2).compare(&lineage(&[1, 2])), Descent::Continues);
    assert_eq!(before(3).compare(&lineage(&[1, 2])), Descent::Forks, "slot 2 was the switch");
    assert_eq!(before(900).compare(&lineage(&[1])), Descent::Forks);
}

#[test]
fn a_node_that_is_applying_the_switch_raises_no_alarm() {
    let mut switching = ForkCheck::new(ONE, &[]);
    let mut ahead = check(TWO, &[1], 5);
    switching.on_restored(&Lineage::before_switch(Slot(2)), None);
    assert!(switching.admit_value(&value(1)));
    report((ONE, &switching), &mut ahead);
    report((TWO, &check(TWO, &[], 5)), &mut switching);
    assert!(switching.admit_snapshot(&lineage(&[1])));
    assert_eq!([&switching, &ahead].map(stopped), [[], []]);
}

#[test]
fn only_one_of_two_nodes_with_equal_dates_stops() {
    let mut one = check(ONE, &[1], 5);
    let mut two = check(TWO, &[2], 5);
    let earlier = one.clone();
    report((TWO, &two), &mut one);
    report((ONE, &earlier), &mut two);
    assert_eq!([&one, &two].map(stopped), [[TWO], [TWO]]);
}

#[test]
fn a_node_that_has_stopped_replays_only_what_it_had_applied() {
    let mut one = check(ONE, &[1], 5);
    let mut two = check(TWO, &[2, 2], 6);
    report((ONE, &one), &mut two);
    assert!(one.admit_value(&value(1)));
    report((TWO, &two), &mut one);
    let restarted = ForkCheck::new(ONE, &one.forks().copied().collect::<Vec<_>>());
    assert!(restarted.replays(Slot(4)) && !restarted.replays(Slot(5)));
    assert!(two.replays(Slot(5)));
}

#[test]
fn a_node_stores_no_snapshot_that_lacks_its_slots() {
    let mut node = check(ONE, &[1, 1], 5);
    assert!(node.admit_snapshot(&lineage(&[1])), "the log has overtaken this one");
    assert!(node.admit_snapshot(&lineage(&[1, 1, 0, 2])));
    assert!(!node.take_changed());

    for rounds in [&[1, 0, 2, 2][..], &[1, 2], &[2]] {
        let mut node = check(ONE, &[1, 1], 5);
        assert!(!node.admit_snapshot(&lineage(rounds)));
        assert!(node.take_changed() && stopped(&node) == [ONE]);
        assert!(!node.admit_value(&value(1)) && !node.admit_messages(TWO));
        assert!(!node.admit_snapshot(&lineage(&[1, 1, 1])));
    }
}

#[test]
fn a_node_applies_no_slot_that_its_stored_snapshot_lacks() {
    let mut node = check(ONE, &[1], 5);
    assert!(node.admit_snapshot(&lineage(&[1, 1, 2, 2])));
    assert!(!node.clone().admit_snapshot(&lineage(&[1, 1, 1, 1, 1])));
    assert!(node.admit_value(&value(1)));
    assert!(!node.admit_value(&value(1)));
    assert_eq!(node.forks().map(|fork| fork.next).collect::<Vec<_>>(), [Slot(5)]);
}

#[test]
fn a_node_stops_if_a_snapshot_no_longer_has_its_epoch() {
    let rounds: Vec<_> = (1..=EPOCHS_MAX as u64 + 1).collect();
    assert!(check(ONE, &[1, 2], 5).admit_snapshot(&lineage(&rounds)));
    let mut new_member = ForkCheck::new(ONE, &[]);
    new_member.on_restored(&Lineage::before_switch(Slot::FIRST), None);
    assert!(new_member.admit_snapshot(&lineage(&rounds)));

    let mut behind = check(ONE, &[1], 5);
    let mut ahead = check(TWO, &rounds, 9);
    report((ONE, &behind), &mut ahead);
    assert_eq!(stopped(&ahead), []);
    assert!(!behind.admit_snapshot(&lineage(&rounds)));
    assert!(behind.forks().all(|fork| fork.to_string().contains("changes of leader")));
}

#[test]
fn the_side_with_the_earlier_date_stops_and_all_nodes_show_it() {
    for continued in [&[1, 2][..], &[1, 2, 2], &[1, 2, 2, 2]] {
        let mut one = check(ONE, &[1, 1, 1], 5);
        let mut two = check(TWO, continued, 6);
        let mut lagging = check(THREE, &[1], 4);
        let mut witness = ForkCheck::new(NodeId(4), &[]);
        for _ in 0..2 {
            report((ONE, &one), &mut two);
            report((TWO, &two), &mut one);
        }
        report((TWO, &two), &mut lagging);
        report((TWO, &two), &mut witness);
        for node in [&one, &two, &lagging, &witness] {
            assert_eq!(stopped(node), [ONE]);
        }
        assert!(!two.admit_messages(ONE) && two.admit_messages(THREE));

        let without = members().without(ONE).unwrap();
        one.forget_removed(&without);
        two.forget_removed(&without);
        two.on_report(ONE, &one.report().unwrap(), &without);
        report((TWO, &two), &mut witness);
        report((ONE, &one), &mut witness);
        assert_eq!([&one, &two, &witness].map(stopped), [vec![ONE], vec![], vec![]]);
    }
}

#[test]
fn an_old_disk_cannot_outgrow_its_ancestry() {
    let synced = |next| Synced { promised: ballot(1), next: Slot(next) };
    let ancestry = |runs: &[(u64, u64, u64)]| {
        let mut ancestry = RunAncestry::default();
        runs.iter().for_each(|(run, nonce, next)| ancestry.push(*run, *nonce, synced(*next)));
        ancestry
    };
    let known = PeerRun { incarnation: 2, nonce: 22, synced: synced(50), address: String::new() };
    let lost = |runs| ancestry(runs).lost_since(&known);
    assert_eq!(lost(&[(1, 11, 0), (2, 22, 10)]), None);
    assert_eq!(lost(&[(2, 22, 10), (3, 33, 50), (4, 44, 900)]), None);
    assert_eq!(lost(&[(1, 11, 0), (4, 44, 900)]), None, "runs 2 and 3 were not stored");
    assert_eq!(lost(&[(2, 22, 10), (3, 33, 49), (4, 44, 900)]), Some(LostData::Votes(synced(49))));
    assert_eq!(lost(&[(1, 11, 0), (2, 99, 10), (3, 33, 900)]), Some(LostData::Run));

    let many: Vec<_> = (2..).zip(0..RUNS_MAX as u64).map(|(run, _)| (run, 99, 900)).collect();
    assert_eq!(ancestry(&many).lost_since(&known), Some(LostData::Run));
}
