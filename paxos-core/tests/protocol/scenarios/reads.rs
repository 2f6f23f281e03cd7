//! Scenarios C: reads that a leader must not answer, or must answer later.

use std::time::Duration;

use paxos_core::{LearnerMessage, MemberRole, Message, NodeId, Slot};

use super::cluster::{Cluster, TicketState};
use super::{SECONDS, elect, with_x_in_flight};

#[test]
fn c1_c2_a_new_leader_answers_reads_after_it_has_applied_all_reported_values() {
    let mut cluster = with_x_in_flight(3);
    for acceptor in [1, 2] {
        cluster.deliver(&format!("n1 -> n{acceptor} accept"));
        cluster.deliver(&format!("n{acceptor} -> n1 accepted"));
    }
    assert_eq!(cluster.applied(1), ["'x'"], "x is chosen and its client may have the reply");
    // The other nodes do not learn this.
    cluster.lose("n1 -> n3 accept");
    cluster.lose("n1 -> n2 chosen");
    cluster.lose("n1 -> n3 chosen");
    elect(&mut cluster, 2, &[2, 3]);
    let read = cluster.read(2);
    assert!(cluster.applied(2).is_empty());
    assert_eq!(cluster.ticket_state(read), TicketState::Pending, "n2 has not applied x yet");
    // Confirmations of its leadership are not enough.
    cluster.run_for(std::time::Duration::ZERO);
    cluster.deliver_all();
    cluster.run_for(SECONDS);
    let TicketState::Readable(next) = cluster.ticket_state(read) else {
        panic!("{:?}", cluster.ticket_state(read))
    };
    assert!(next >= Slot(2), "the read includes x");
    assert_eq!(cluster.applied(2)[0], "'x'");
}

#[test]
fn c4_a_leader_that_reaches_no_quorum_answers_no_read() {
    let mut cluster = with_x_in_flight(3);
    cluster.deliver_all();
    assert_eq!(cluster.applied(1)[0], "'x'");
    cluster.disconnect(1, 2);
    cluster.disconnect(1, 3);
    let read = cluster.read(1);
    cluster.deliver_all();
    assert_eq!(
        cluster.ticket_state(read),
        TicketState::Pending,
        "one confirmation is not a quorum"
    );
    cluster.run_for(SECONDS);
    assert_eq!(cluster.ticket_state(read), TicketState::Refused);
    assert!(!cluster.leads(1));
}

/// A quorum of the new membership confirms a read that the leader received under the old one. It
/// does not know which node leads in the slots before the change, so the read must wait for these
/// slots.
#[test]
fn c12_a_read_across_a_membership_change_sees_what_the_old_members_acknowledged() {
    let mut cluster = Cluster::with_extra_node(3);
    elect(&mut cluster, 1, &[1, 2, 3]);
    cluster.deliver_all();
    // Slot 2: n4 replaces n2. The new membership takes effect in slot 18.
    cluster.change(1, |known| {
        let left = known.without(NodeId(2)).unwrap();
        left.added(MemberRole::Voter, "n4:1".to_owned()).unwrap()
    });
    vote(&mut cluster, 1, &[1, 2]);
    assert_eq!(cluster.next(1), Slot(3));
    // The old members 2 and 3 lose the connection to n1, elect n3 and acknowledge z in slot 3.
    for member in [2, 3] {
        cluster.disconnect(1, member);
        cluster.lose(&format!("n1 -> n{member}"));
    }
    cluster.campaign(3);
    cluster.propose(3, "z");
    for member in [2, 3] {
        cluster.deliver(&format!("n3 -> n{member} prepare"));
        cluster.deliver(&format!("n{member} -> n3 promise"));
    }
    while !cluster.in_flight("n3 -> n2 accept").is_empty() {
        vote(&mut cluster, 3, &[2, 3]);
    }
    assert_eq!((cluster.applied(3)[2].as_str(), cluster.next(3)), ("'z'", Slot(18)));
    // n4 learns the log from n3 but does not learn its ballot.
    fetch(&mut cluster, 4, 3);
    cluster.disconnect(2, 4);
    cluster.disconnect(3, 4);
    cluster.lose("n3 -> n4");

    let read = cluster.read(1);
    assert_eq!(cluster.ticket_state(read), TicketState::Pending);
    fetch(&mut cluster, 1, 4);
    assert_eq!(cluster.next(1), Slot(18));
    cluster.run_for(Duration::from_millis(100));
    let TicketState::Readable(next) = cluster.ticket_state(read) else {
        panic!("{:?}", cluster.ticket_state(read))
    };
    assert!(next > Slot(3), "a replica that has applied the slots below {next} may lack z");
}

/// Delivers all proposals of the leader to these acceptors, and their votes to the leader.
fn vote(cluster: &mut Cluster, leader: u64, acceptors: &[u64]) {
    for acceptor in acceptors {
        cluster.deliver(&format!("n{leader} -> n{acceptor} accept"));
        cluster.deliver(&format!("n{acceptor} -> n{leader} accepted"));
    }
}

/// Lets a node fetch its missing slots from another node.
fn fetch(cluster: &mut Cluster, node: u64, from: u64) {
    let first = cluster.next(node);
    cluster.inject(node, from, Message::Learner(LearnerMessage::Fetch { first }));
    cluster.deliver(&format!("n{node} -> n{from} fetch"));
    cluster.deliver(&format!("n{from} -> n{node} fill"));
}
