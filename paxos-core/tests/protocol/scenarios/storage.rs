//! Scenarios A: promises and votes when disks are slow or lose unsynced data.

use std::assert_matches;

use super::cluster::{Cluster, TicketState};
use super::{elect, with_x_in_flight};

#[test]
fn a5_a_promise_reports_votes_that_are_not_synced_yet() {
    let mut cluster = with_x_in_flight(3);
    cluster.stall_disk(2);
    cluster.deliver("n1 -> n2 accept");
    cluster.campaign(3);
    cluster.deliver("n3 -> n2 prepare");
    assert_eq!(cluster.times_sent("n2 -> n1 accepted"), 0, "the vote is not durable");
    assert_eq!(cluster.times_sent("n2 -> n3 promise"), 0);
    cluster.sync(2);
    // The vote is sent late, but the promise contains x, so n3 proposes it.
    assert_eq!(cluster.in_flight("n2 -> n1"), ["n2 -> n1 accepted 1.n1.1 #1"]);
    let promise = "n2 -> n3 promise 1.n3.1 #1..end [#1 1.n1.1 'x']";
    assert_eq!(cluster.in_flight("n2 -> n3"), [promise]);
    cluster.deliver("n3 -> n3");
    cluster.deliver("n3 -> n3 promise");
    cluster.deliver("n2 -> n3 promise");
    cluster.deliver("n1 -> n1 accept");
    cluster.deliver_all();
    assert_eq!(cluster.applied(3)[0], "'x'");
}

#[test]
fn a5_a_promise_rejects_lower_ballots_before_it_is_durable() {
    let mut cluster = with_x_in_flight(3);
    cluster.stall_disk(2);
    cluster.campaign(3);
    cluster.deliver("n3 -> n2 prepare");
    cluster.deliver("n1 -> n2 accept");
    assert_eq!(cluster.in_flight("n2 -> n1"), ["n2 -> n1 nack 1.n1.1 promised 1.n3.1"]);
    cluster.sync(2);
    assert_eq!(cluster.in_flight("n2 -> n3"), ["n2 -> n3 promise 1.n3.1 #1..end []"]);
    assert_eq!(cluster.times_sent("n2 -> n1 accepted"), 0);
}

#[test]
fn a6_the_sync_of_a_write_does_not_confirm_a_later_write_to_the_same_slot() {
    for writes in 1..=2 {
        let mut cluster = with_x_in_flight(3);
        cluster.stall_disk(2);
        cluster.deliver("n1 -> n2 accept");
        cluster.campaign(3);
        cluster.propose(3, "y");
        elect(&mut cluster, 3, &[1, 3]);
        cluster.deliver("n3 -> n2 accept");
        (0..writes).for_each(|_| assert!(cluster.sync_one(2)));
        let first = "n2 -> n1 accepted 1.n1.1 #1".to_owned();
        let second = "n2 -> n3 accepted 1.n3.1 #1".to_owned();
        assert_eq!(cluster.in_flight("n2 ->"), [first, second][..writes]);
        cluster.deliver("n3 -> n3 accept");
        cluster.deliver("n3 -> n3 accepted");
        if writes == 1 {
            assert!(cluster.applied(3).is_empty(), "only x is durable at n2");
            cluster.crash(2);
            cluster.restart(2);
            assert_eq!(cluster.accepted(2, 1).as_deref(), Some("1.n1.1 'x'"));
        } else {
            cluster.deliver("n2 -> n3 accepted");
            assert_eq!(cluster.applied(3), ["'y'"]);
        }
    }
}

#[test]
fn a7_the_vote_of_a_leader_waits_for_its_own_disk() {
    // In a cluster of one node, nothing is chosen before its disk has synced.
    let mut single = Cluster::of(1);
    single.campaign(1);
    single.deliver_all();
    single.stall_disk(1);
    let ticket = single.propose(1, "x");
    single.deliver_all();
    assert!(!single.applied(1).contains(&"'x'".to_owned()), "a crash would lose it");
    single.sync(1);
    single.deliver_all();
    assert!(single.is_chosen(ticket));
    // In a cluster of three, the leader and one more node are a quorum after both have synced.
    let mut cluster = with_x_in_flight(3);
    cluster.stall_disk(1);
    cluster.lose("n1 -> n3 accept");
    cluster.deliver_all();
    assert_eq!(cluster.accepted(2, 1).as_deref(), Some("1.n1.1 'x'"));
    assert!(cluster.applied(1).is_empty() && cluster.chosen.is_empty());
    cluster.crash(1);
    // n1 has lost its vote, but n2 still has x.
    elect(&mut cluster, 3, &[2, 3]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), ["'x'"]);
    cluster.restart(1);
    assert_eq!(cluster.accepted(1, 1), None);
}

#[test]
fn a7_a_value_that_a_leader_has_applied_survives_its_crash() {
    let mut cluster = with_x_in_flight(3);
    cluster.stall_disk(1);
    cluster.lose("n1 -> n3 accept");
    cluster.deliver_all();
    cluster.sync(1);
    cluster.deliver_all();
    assert_eq!(cluster.applied(1), ["'x'"]);
    let read = cluster.read(1);
    cluster.deliver_all();
    assert_matches!(cluster.ticket_state(read), TicketState::Readable(_));
    cluster.crash(1);
    elect(&mut cluster, 3, &[2, 3]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3)[0], "'x'");
}
