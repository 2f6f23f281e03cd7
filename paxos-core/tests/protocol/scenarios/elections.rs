//! Scenarios B, continued: which node campaigns, when, and how often.

use std::time::Duration;

use paxos_core::internal::{ElectionMessage, Heartbeat};
use paxos_core::{
    Ballot, ElectionPolicy, Message, NodeId, ProposerMessage, ProposerOptions, Slot, Time,
};

use super::cluster::Cluster;
use super::{SECONDS, elect};

#[test]
fn b14_nacks_cause_at_most_one_new_campaign_per_timeout() {
    let mut cluster = Cluster::of(5);
    elect(&mut cluster, 1, &[1, 2, 3]);
    cluster.deliver_all();
    let quorum_timeout = ProposerOptions::default().quorum_timeout;
    let step = quorum_timeout / 10;
    let (steps, first) = (100, cluster.ballot(1).unwrap());
    for _ in 0..steps {
        // Two of five acceptors send several nacks each, always with a higher ballot.
        let ballot = cluster.ballot(1).expect("three of five acceptors still support it");
        let promised = Ballot { round: ballot.round + 1, node: NodeId(5), incarnation: 1 };
        for (from, times) in [(4, 3), (5, 3)] {
            for _ in 0..times {
                let nack = ProposerMessage::Nack { ballot, promised };
                cluster.inject(from, 1, Message::Proposer(nack));
            }
        }
        for node in [4, 5] {
            cluster.disconnect(1, node);
        }
        cluster.run_for(step);
    }
    let campaigns = cluster.times_sent("n1 -> n1 prepare") - 1;
    assert!((5..=steps / 10 + 1).contains(&campaigns), "{campaigns} campaigns");
    assert!(cluster.ballot(1).unwrap().round <= first.round + 2 * campaigns as u64);
    let ticket = cluster.propose(1, "x");
    cluster.run_for(SECONDS);
    assert!(cluster.is_chosen(ticket), "it still leads");
}

#[test]
fn b14_proc2_an_old_leader_does_not_depose_the_new_one_after_its_first_nack() {
    for second in ["n1 -> n1 nack", "n2 -> n1 nack"] {
        let mut cluster = Cluster::of(3);
        elect(&mut cluster, 1, &[1, 2, 3]);
        cluster.deliver_all();
        // n1 does not run for 5 seconds, and the others elect n3.
        cluster.now = cluster.now.after(SECONDS);
        elect(&mut cluster, 3, &[1, 2, 3]);
        let ballot = cluster.ballot(3);
        cluster.propose(1, "x");
        cluster.deliver("n1 -> n");
        cluster.deliver("n3 -> n1 nack");
        assert_eq!(cluster.times_sent("n1 -> n2 prepare 1.n1.1"), 1);
        assert_eq!(cluster.times_sent("n1 -> n2 prepare"), 1, "it waits for more nacks");
        cluster.deliver(second);
        assert_eq!(cluster.ballot(1), None, "two of three nacks depose it");
        cluster.deliver_all();
        cluster.run_for(SECONDS);
        assert!(cluster.leads(3) && cluster.ballot(3) == ballot, "n3 still leads");
    }
}

#[test]
fn b18_heartbeats_of_an_old_leader_do_not_prevent_an_election() {
    assert_eq!(ElectionPolicy::built_in().count(), 3);
    for policy in ElectionPolicy::built_in() {
        let mut cluster = Cluster::with_policy(5, policy);
        elect(&mut cluster, 1, &[1, 2, 3, 4, 5]);
        cluster.deliver_all();
        let old = cluster.ballot(1).unwrap();
        elect(&mut cluster, 2, &[2, 3, 4, 5]);
        cluster.crash(2);
        for node in 2..=5 {
            cluster.disconnect(1, node);
        }
        cluster.deliver_all();
        // n1 does not know that it was replaced, and the others still receive its heartbeats.
        let interval = Duration::from_millis(50);
        let leader = |cluster: &Cluster| (3..=5).find(|node| cluster.leads(*node));
        for sequence in 1..=100 {
            for node in 3..=5 {
                let heartbeat = Heartbeat {
                    incarnation: 1,
                    sequence: 1_000_000 + sequence,
                    sent: Time(0),
                    leading: Some(old),
                    leader: Some(old),
                    next: Slot(1),
                    snapshot_end: Slot(0),
                    can_lead: true,
                    ..Heartbeat::default()
                };
                let heartbeat = ElectionMessage::Heartbeat(heartbeat);
                cluster.inject(1, node, Message::Election(heartbeat));
            }
            cluster.run_for(interval);
            if leader(&cluster).is_some() {
                break;
            }
        }
        let leader = leader(&cluster).expect("a node that promised the higher ballot leads");
        let ticket = cluster.propose(leader, "x");
        cluster.run_for(SECONDS);
        assert!(cluster.is_chosen(ticket));
    }
}
