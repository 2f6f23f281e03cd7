//! Clusters with separate roles: witnesses without state, and replicas without a vote.

use paxos_core::{MemberRole, NodeId};
use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;

use super::seconds;

/// A cluster of witnesses, which have the lowest ids, and learners.
fn apart(witnesses: u64, learners: u64, change: impl FnOnce(Plan) -> Plan) -> Cluster {
    Cluster::planned(3, 1, |plan| {
        let mut plan = plan.with_separate_roles(witnesses, learners);
        plan.settings.snapshots.every_bytes = 256;
        change(plan)
    })
}

#[test]
fn witnesses_trim_slots_if_more_replicas_have_them_than_can_be_lost() {
    let mut cluster = apart(3, 3, |plan| plan);
    cluster.crash(6);
    cluster.run_until_more(200);
    let all_trimmed = |cluster: &Cluster| (1..=3).all(|node| cluster.trimmed(node) > 50);
    cluster.run_until("all witnesses have trimmed their logs", seconds(10), all_trimmed);
    // The node fetches a snapshot, because no node has the slots that it missed.
    cluster.restart(6);
    cluster.run_until_more(100);
    // The cluster tolerates the loss of one replica and one witness.
    cluster.crash(4);
    cluster.crash(1);
    cluster.run_until_more(100);
    cluster.finish();
}

#[test]
fn witnesses_do_not_trim_slots_that_only_one_replica_has() {
    let mut cluster = apart(3, 2, |plan| plan);
    cluster.run_until_led();
    cluster.crash(5);
    let before = cluster.trimmed(1);
    cluster.run_until_more(200);
    assert!(
        cluster.trimmed(1) <= before + 64,
        "at most one window and the slots of the other replica are trimmed"
    );
    cluster.restart(5);
    let has_trimmed = |cluster: &Cluster| cluster.trimmed(1) > before + 64;
    cluster.run_until("the other has caught up", seconds(10), has_trimmed);
    cluster.finish();
}

#[test]
fn a_read_replica_never_leads_and_is_never_a_successor() {
    let mut cluster = apart(3, 3, |mut plan| {
        if let Some(last) = plan.membership.members.get_mut(&NodeId(6)) {
            last.role = MemberRole::ReadReplica;
        }
        plan
    });
    for round in 0..6 {
        let leader = cluster.run_until_led();
        assert!(leader == 4 || leader == 5, "{leader} leads");
        let to = [None, Some(6), Some(9 - leader)][round % 3];
        cluster.transfer(leader, to);
        cluster.run_for(seconds(3));
        let next = cluster.leader();
        assert_eq!(next, Some(if to == Some(6) { leader } else { 9 - leader }), "{to:?}");
    }
    cluster.crash(4);
    cluster.crash(5);
    cluster.run_for(seconds(10));
    assert_eq!(cluster.leader(), None, "the read replica does not campaign");
    cluster.finish();
}

#[test]
fn a_learner_can_become_a_voter_and_a_learner_again() {
    let mut cluster = apart(3, 2, |plan| plan);
    let leader = cluster.run_until_led();
    cluster.change_membership(leader, |known| known.with_role(NodeId(leader), MemberRole::Voter));
    cluster.run_until_settled(1);
    cluster.run_until_more(50);
    // With four acceptors, three are needed, including the new one.
    cluster.crash(1);
    cluster.run_until_more(50);
    cluster.restart(1);
    let leads = cluster.leader().expect("a quiet cluster is led");
    cluster.change_membership(leads, |known| known.with_role(NodeId(leader), MemberRole::Learner));
    cluster.run_until_settled(2);
    cluster.crash(leader);
    cluster.run_until_more(50);
    cluster.restart(leader);
    cluster.run_until_more(50);
    cluster.finish();
}
