//! Scenarios R and CLUS: membership changes while nodes and links fail.

use std::collections::BTreeMap;
use std::ops::Range;

use paxos_core::{MemberRole, NodeId, ReadLevel};
use paxos_simulator::simulation::cluster::Cluster;
use paxos_simulator::simulation::{FaultKind, FaultRate, Plan, run_with};
use paxos_tests::short_or_full;

use super::seconds;

fn other_than(leader: u64) -> u64 {
    leader % 3 + 1
}

#[test]
fn clus1_the_membership_changes_during_partitions_crashes_and_pauses() {
    assert!(count_changes_under_faults(0..short_or_full(2, 5)) > 0);
}

#[test]
#[ignore = "slow"]
fn clus1_the_membership_changes_often_in_40_seeds() {
    let changes = count_changes_under_faults(0..40);
    assert!(changes > 100, "{changes} changes in 40 runs");
}

fn count_changes_under_faults(seeds: Range<u64>) -> u64 {
    let mut changes = 0;
    for seed in seeds {
        let changing = |plan: Plan| {
            let usual = FaultRate { interval: plan.fault_period / 8, duration: seconds(1) };
            let often = FaultRate { interval: plan.fault_period / 20, ..usual };
            let mut faults = BTreeMap::from([(FaultKind::MembershipChange, often)]);
            for fault in [FaultKind::Partition, FaultKind::Crash, FaultKind::Pause] {
                faults.insert(fault, usual);
            }
            Plan { faults, roles_change: true, ..plan.of_voters(3) }
        };
        let report = run_with(seed, changing).unwrap_or_else(|broken| panic!("{seed}: {broken}"));
        changes += report.faults.counts[&FaultKind::MembershipChange];
    }
    changes
}

#[test]
fn clus2_r6_a_leader_that_removes_itself_stays_until_it_is_not_needed() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.run_until_led();
    cluster.change_membership(leader, |known| known.without(NodeId(leader)));
    cluster.run_until_settled(1);
    cluster.run_until("the old leader has left", seconds(10), |cluster| cluster.is_lost(leader));
    cluster.run_until_more(100);
    assert!(cluster.leader().is_some_and(|next| next != leader));
    cluster.finish();
}

#[test]
fn r10_a_node_that_missed_its_removal_confirms_no_read_and_exits_when_it_learns_of_it() {
    for seed in 0..10 {
        let mut cluster = Cluster::planned(4, seed, |plan| plan);
        let leader = cluster.run_until_led();
        let removed = leader % 4 + 1;
        cluster.run_for(seconds(1));
        cluster.isolate(removed);
        cluster.keep_removed_nodes();
        cluster.change_membership(leader, |known| known.without(NodeId(removed)));
        cluster.run_until_settled(1);
        let (applied, confirmed) = (cluster.applied(removed), cluster.confirmed_reads(removed));
        cluster.read_at(removed, ReadLevel::Linearizable);
        cluster.read_at(removed, ReadLevel::Lease);
        cluster.run_until_more(50);
        assert!(!cluster.is_lost(removed), "the node cannot know of its removal");
        assert_eq!(cluster.applied(removed), applied, "the node receives nothing");
        assert_eq!(cluster.confirmed_reads(removed), confirmed, "the node confirms no read");
        // Every member rejects the removed node.
        cluster.heal();
        cluster.run_until("the removed node has left", seconds(10), |cluster| {
            cluster.is_lost(removed)
        });
        cluster.finish();
    }
}

#[test]
fn clus2_r6_the_remaining_node_of_two_finishes_the_removal_of_the_leader() {
    let mut interrupted = 0;
    for seed in 0..20 {
        let mut cluster = Cluster::planned(2, seed, |plan| plan);
        let leader = cluster.run_until_led();
        let stays = 3 - leader;
        cluster.change_membership(leader, |known| known.without(NodeId(leader)));
        // The link fails for 5 s at a random moment of the change.
        let soon = std::time::Duration::from_millis(cluster.draw(40));
        cluster.run_for(soon);
        cluster.cut(leader, stays);
        cluster.run_for(seconds(5));
        interrupted += usize::from(cluster.leader() != Some(stays) || cluster.changes() == 0);
        cluster.heal();
        cluster.run_until_settled(1);
        cluster.run_until_more(20);
        assert_eq!(cluster.leader(), Some(stays));
        cluster.finish();
    }
    assert!(interrupted > 0, "every change was complete before the link failed");
}

#[test]
fn clus6_r9_a_node_that_missed_its_removal_returns_without_disturbing_the_cluster() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.run_until_led();
    let removed = other_than(leader);
    cluster.isolate(removed);
    cluster.change_membership(leader, |known| known.without(NodeId(removed)));
    cluster.run_until_more(50);
    for _ in 0..5 {
        cluster.campaign(removed);
        cluster.run_for(seconds(2));
    }
    let (led, round) = (cluster.leaders(), cluster.round());
    cluster.heal();
    cluster.run_until("the removed node learns of its removal and exits", seconds(10), |cluster| {
        cluster.is_lost(removed)
    });
    cluster.run_until_more(50);
    assert_eq!((cluster.leader(), cluster.leaders()), (Some(leader), led));
    assert!(cluster.round() <= round, "members ignore the ballots of the removed node");
    assert_eq!(cluster.membership().next_id, NodeId(4), "ids are never reused");
    cluster.finish();
}

#[test]
fn clus7_only_one_of_two_concurrent_changes_takes_effect() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.run_until_led();
    let (one, other) = (other_than(leader), other_than(other_than(leader)));
    cluster.change_membership(leader, |known| known.without(NodeId(one)));
    cluster.change_membership(leader, |known| known.without(NodeId(other)));
    cluster.run_until_settled(1);
    cluster.run_until_more(100);
    assert_eq!((cluster.changes(), cluster.membership().members.len()), (1, 2));
    cluster.finish();
}

#[test]
fn r4_clus8_a_chosen_change_takes_effect_even_if_all_nodes_restart_first() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.run_until_led();
    cluster.change_membership(leader, |known| known.added(MemberRole::Voter, "n4:1".to_owned()));
    cluster.run_until("it is chosen", seconds(10), |cluster| cluster.changes() == 1);
    (1..=3).for_each(|node| cluster.crash(node));
    cluster.run_for(seconds(1));
    (1..=3).for_each(|node| cluster.restart(node));
    cluster.run_until_settled(1);
    assert!(cluster.membership().members.contains_key(&NodeId(4)));
    // With four voters, two are not a quorum.
    cluster.crash(1);
    cluster.crash(2);
    cluster.run_for(seconds(1));
    let answered = cluster.answered();
    cluster.run_for(seconds(10));
    assert_eq!(cluster.answered(), answered);
    cluster.finish();
}

#[test]
fn r3_r5_an_unfinished_change_of_a_deposed_leader_either_completes_or_has_no_effect() {
    for seed in 0..short_or_full(6, 20) {
        let mut cluster = Cluster::planned(3, seed, |plan| plan);
        let leader = cluster.run_until_led();
        let add = |address: &str| {
            let address = address.to_owned();
            move |known: &paxos_core::Membership| known.added(MemberRole::Learner, address)
        };
        cluster.change_membership(leader, add("first:1"));
        let soon = std::time::Duration::from_millis(cluster.draw(8));
        cluster.run_for(soon);
        cluster.isolate(leader);
        cluster.run_until("another leads", seconds(10), |cluster| {
            cluster.leader().is_some_and(|next| next != leader)
        });
        let next = cluster.leader().expect("there was a leader a moment ago");
        cluster.run_until_more(10);
        cluster.change_membership(next, add("second:1"));
        cluster.run_until_more(100);
        cluster.heal();
        cluster.run_until_more(100);
        // In either order, two changes never give the same id to two nodes.
        let members = &cluster.membership().members;
        assert_eq!(members.len(), 3 + cluster.changes());
        assert!((1..=2).contains(&cluster.changes()));
        cluster.finish();
    }
}

#[test]
fn r7_a_voter_that_missed_a_change_votes_for_a_new_member() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.run_until_led();
    let (lags, third) = (other_than(leader), other_than(other_than(leader)));
    cluster.isolate(lags);
    cluster.change_membership(leader, |known| known.added(MemberRole::Voter, "n4:1".to_owned()));
    cluster.run_until_more(50);
    cluster.run_until_settled(1);
    // Three of four voters are needed now, so the two up-to-date ones also need the lagging one.
    cluster.crash(leader);
    cluster.heal();
    cluster.run_until_more(50);
    assert!(cluster.leader().is_some_and(|next| next == third || next == 4 || next == lags));
    cluster.finish();
}

#[test]
fn r11_r12_a_learner_never_votes_even_after_a_restart() {
    let mut cluster = Cluster::of(2);
    let leader = cluster.run_until_led();
    cluster.change_membership(leader, |known| known.added(MemberRole::Learner, "n3:1".to_owned()));
    cluster.run_until_settled(1);
    cluster.run_until_more(50);
    cluster.crash(3);
    cluster.run_until_more(50);
    cluster.restart(3);
    cluster.crash(3 - leader);
    cluster.run_for(seconds(2));
    let answered = cluster.answered();
    cluster.run_for(seconds(10));
    assert_eq!(cluster.answered(), answered, "a voter and a learner are not a majority");
    cluster.restart(3 - leader);
    cluster.run_until_more(50);
    let leader = cluster.leader().expect("there are two voters again");
    cluster.change_membership(leader, |known| known.with_role(NodeId(3), MemberRole::Voter));
    cluster.run_until_settled(2);
    cluster.crash(leader);
    cluster.run_until_more(50);
    cluster.finish();
}

#[test]
fn r1_a_cluster_shrinks_and_grows_again_with_new_ids() {
    let mut cluster = Cluster::of(3);
    for (step, removed) in [3, 2].into_iter().enumerate() {
        cluster.run_until_more(20);
        let leader = cluster.leader().expect("a cluster without faults has a leader");
        cluster.change_membership(leader, |known| known.without(NodeId(removed)));
        cluster.run_until_settled(step + 1);
    }
    for step in 2..4 {
        cluster.run_until_more(20);
        let leader = cluster.leader().expect("a cluster without faults has a leader");
        let address = format!("again-{step}:1");
        cluster.change_membership(leader, |known| known.added(MemberRole::Voter, address));
        cluster.run_until_settled(step + 1);
    }
    let members: Vec<_> = cluster.membership().members.keys().map(|node| node.0).collect();
    assert_eq!(members, [1, 4, 5]);
    cluster.crash(1);
    cluster.run_until_more(50);
    cluster.finish();
}

#[test]
fn clus1_all_voters_are_replaced_one_by_one_under_load() {
    let mut cluster = Cluster::of(3);
    for removed in 1..=3 {
        cluster.run_until_more(30);
        let leader = cluster.leader().expect("a cluster without faults has a leader");
        let address = format!("new-{removed}:1");
        cluster.change_membership(leader, |known| {
            known.without(NodeId(removed))?.added(MemberRole::Voter, address)
        });
        cluster.run_until_settled(removed as usize);
        cluster.run_until("the old node has left", seconds(20), |it| it.is_lost(removed));
        cluster.run_until_more(30);
    }
    let members: Vec<_> = cluster.membership().members.keys().map(|node| node.0).collect();
    assert_eq!(members, [4, 5, 6]);
    cluster.finish();
}
