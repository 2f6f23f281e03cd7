//! Scenarios B: which values a new leader adopts, under which ballot, and which votes count.

use std::assert_matches;

use paxos_core::internal::{Promise, Quorums};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Input, Learner, LearnerMessage, Membership, Message,
    NodeId, ProposerMessage, Random, Role, Slot, Time, Value,
};

use super::cluster::{Cluster, TicketState};
use super::{SECONDS, elect, put_x_in_flight, retransmit, with_x_in_flight};

use crate::values::batch;

#[test]
fn b1_the_value_with_the_highest_ballot_is_adopted_from_any_promise() {
    for order in [[4, 5], [5, 4]] {
        let mut cluster = with_x_in_flight(5);
        cluster.propose(1, "more");
        cluster.deliver("n1 -> n4 accept");
        cluster.campaign(2);
        cluster.propose(2, "y");
        elect(&mut cluster, 2, &[2, 3, 5]);
        cluster.deliver("n2 -> n5 accept");
        cluster.crash(1);
        cluster.crash(2);
        // n4 reports the longer log and n5 the newer one. Either promise may complete the quorum.
        elect(&mut cluster, 3, &[3, order[0], order[1]]);
        cluster.deliver_all();
        assert_eq!(cluster.applied(3), ["'y'", "'more'"], "promises in the order {order:?}");
    }
}

#[test]
fn b2_an_announcement_does_not_choose_a_value_of_another_ballot() {
    let mut cluster = put_x_in_flight(Cluster::with_elections(3), 3);
    cluster.deliver("n1 -> n3 accept");
    cluster.lose("n1 -> n1 accept");
    cluster.lose("n1 -> n2 accept");
    cluster.campaign(2);
    cluster.propose(2, "y");
    elect(&mut cluster, 2, &[1, 2]);
    cluster.lose("n2 -> n3 accept");
    for node in [1, 2] {
        cluster.deliver(&format!("n2 -> n{node} accept"));
        cluster.deliver(&format!("n{node} -> n2 accepted 2.n2.1"));
    }
    // The announcement for slot 1 contains no value, because n3 is an acceptor. It holds x there.
    let chosen = cluster.in_flight("n2 -> n3 chosen");
    assert_eq!(chosen, ["n2 -> n3 chosen 2.n2.1 #1"]);
    assert_eq!(cluster.accepted(3, 1).as_deref(), Some("1.n1.1 'x'"));
    cluster.deliver("n2 -> n3 chosen");
    assert!(cluster.applied(3).is_empty(), "x has another ballot");
    cluster.run_for(SECONDS);
    assert_eq!(cluster.applied(3), ["'y'"]);
}

/// A cluster in which n1 has proposed v1 to v12, and all these messages are in flight.
fn with_twelve_in_flight(n: u64) -> Cluster {
    let mut cluster = Cluster::of(n);
    cluster.campaign(1);
    let tickets: Vec<_> = (1..=12).map(|slot| cluster.propose(1, &format!("v{slot}"))).collect();
    let quorum: Vec<_> = (1..=n / 2 + 1).collect();
    elect(&mut cluster, 1, &quorum);
    assert_eq!(cluster.ticket_state(tickets[11]), TicketState::Proposed(Slot(12)));
    cluster
}

#[test]
fn b3_a_gap_below_a_reported_slot_is_filled_before_anything_above_it_is_applied() {
    let mut cluster = with_twelve_in_flight(3);
    cluster.lose("n1 -> n2 accept 1.n1.1 #11 ");
    cluster.deliver("n1 -> n2 accept");
    cluster.crash(1);
    cluster.lose("n1 -> n3");
    elect(&mut cluster, 3, &[2, 3]);
    let ballot = cluster.ballot(3).unwrap();
    assert!(ballot > Ballot { round: 1, node: NodeId(1), incarnation: 1 });
    let filled = format!("n3 -> n2 accept {ballot} #11 ");
    assert_eq!(cluster.in_flight(&filled), [format!("{filled}noop")]);
    cluster.lose(&filled);
    cluster.lose(&format!("n3 -> n3 accept {ballot} #11 "));
    cluster.deliver_all();
    assert_eq!(cluster.chosen.get(&Slot(12)).unwrap().to_string(), "'v12'");
    assert_eq!(cluster.applied(3).len(), 10, "12 waits for 11");
    cluster.run_for(retransmit() * 2);
    assert_eq!(cluster.applied(3)[9..], ["'v10'", "noop", "'v12'"]);
}

#[test]
fn b3_a_gap_in_one_promise_is_filled_from_another() {
    for order in [[2, 4], [4, 2]] {
        let mut cluster = with_twelve_in_flight(5);
        cluster.lose("n1 -> n2 accept 1.n1.1 #11 ");
        cluster.deliver("n1 -> n2 accept");
        cluster.deliver("n1 -> n4 accept 1.n1.1 #11 ");
        cluster.lose("n1 -> n4 accept");
        cluster.crash(1);
        cluster.lose("n1 -> n5");
        cluster.lose("n1 -> n3");
        elect(&mut cluster, 5, &[5, order[0], order[1]]);
        cluster.deliver_all();
        assert_eq!(cluster.applied(5)[9..], ["'v10'", "'v11'", "'v12'"], "{order:?}");
    }
}

#[test]
fn b4_a_lost_page_of_a_promise_does_not_count_as_empty() {
    let mut cluster = Cluster::paged(3, 1);
    cluster.campaign(1);
    for value in ["x", "y", "z"] {
        cluster.propose(1, value);
    }
    elect(&mut cluster, 1, &[1, 2]);
    cluster.deliver("n1 -> n2 accept");
    cluster.crash(1);
    cluster.lose("n1 -> n3");
    cluster.campaign(3);
    let fresh = cluster.propose(3, "w");
    cluster.deliver("n3 -> n3 prepare");
    cluster.deliver("n3 -> n3 promise");
    cluster.deliver("n3 -> n2 prepare");
    cluster.deliver("n2 -> n3 promise");
    let ballot = cluster.ballot(3).unwrap();
    cluster.deliver(&format!("n3 -> n2 prepare {ballot} from #2"));
    cluster.lose(&format!("n2 -> n3 promise {ballot} #2..#3"));
    // The third page arrives first. This can happen if a request was sent twice.
    let third = AcceptorMessage::Prepare { ballot, first: Slot(3), given_up: None };
    cluster.inject(3, 2, Message::Acceptor(third));
    cluster.deliver("n3 -> n2 prepare");
    cluster.deliver(&format!("n2 -> n3 promise {ballot} #3..end [#3"));
    assert!(cluster.leads(3));
    assert_eq!(cluster.in_flight("n3 -> n2 accept").len(), 1, "nothing is known about slot 2");
    assert_eq!(cluster.ticket_state(fresh), TicketState::Pending);
    cluster.run_for(SECONDS);
    assert_eq!(cluster.applied(3), ["'x'", "'y'", "'z'", "'w'"]);
}

#[test]
fn b5_trimmed_slots_are_learned_and_never_proposed_again() {
    let mut cluster = put_x_in_flight(Cluster::with_elections(3), 3);
    cluster.propose(1, "y");
    cluster.disconnect(1, 3);
    cluster.lose("n1 -> n3");
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), ["'x'", "'y'"]);
    cluster.crash(1);
    cluster.heal();
    // n3 has missed slots 1 and 2, and n2 has trimmed them.
    cluster.campaign(3);
    let fresh = cluster.propose(3, "z");
    cluster.deliver("n3 -> n3 prepare");
    cluster.deliver("n3 -> n3 promise");
    cluster.deliver("n3 -> n2 prepare");
    cluster.lose("n2 -> n3 promise");
    let ballot = cluster.ballot(3).unwrap();
    let (first, trimmed) = (Slot::FIRST, Slot(3));
    let promise = Promise { ballot, first, next: None, trimmed, accepted: vec![] };
    cluster.inject(2, 3, Message::Proposer(ProposerMessage::Promise(promise)));
    cluster.deliver("n2 -> n3 promise");
    assert!(cluster.leads(3));
    assert_eq!(cluster.ticket_state(fresh), TicketState::Proposed(Slot(3)));
    let read = cluster.read(3);
    cluster.deliver("n3 -> n2 accept");
    cluster.deliver("n3 -> n3 accept");
    assert!(cluster.applied(3).is_empty() && cluster.ticket_state(read) == TicketState::Pending);
    cluster.run_for(SECONDS);
    assert_eq!(cluster.applied(3), ["'x'", "'y'", "'z'"], "it fetched them from n2");
    for slot in ["#1 ", "#2 "] {
        assert_eq!(cluster.times_sent(&format!("n3 -> n2 accept {ballot} {slot}")), 0);
    }
    assert_matches!(cluster.ticket_state(read), TicketState::Readable(_));
}

#[test]
fn b7_two_nodes_with_one_id_raise_an_alarm_and_choose_nothing() {
    let mut cluster = with_x_in_flight(3);
    cluster.deliver("n1 -> n2 accept");
    cluster.deliver("n2 -> n1 accepted");
    assert_eq!(cluster.alarms(2), 0);
    // The other n1 has the same incarnation and so the same ballot.
    let ballot = cluster.ballot(1).unwrap();
    let value = batch(0, "y");
    let duplicate = AcceptorMessage::Accept { ballot, slot: Slot(1), value };
    cluster.inject(1, 2, Message::Acceptor(duplicate));
    cluster.deliver("n1 -> n2 accept 1.n1.1 #1 'y'");
    assert!(cluster.alarms(2) > 0, "n2 detects the contradiction");
    assert_eq!(cluster.accepted(2, 1).as_deref(), Some("1.n1.1 'x'"));
    assert!(cluster.in_flight("n2 -> n1 accepted").is_empty(), "there is no vote for y");
    cluster.crash(2);
    cluster.restart(2);
    assert_eq!(cluster.accepted(2, 1).as_deref(), Some("1.n1.1 'x'"));
    cluster.deliver_all();
    assert_eq!(cluster.applied(1), ["'x'"]);
}

#[test]
fn b11_a_majority_of_four_nodes_is_three_for_writes_and_reads() {
    let mut cluster = Cluster::of(4);
    cluster.campaign(1);
    cluster.propose(1, "x");
    cluster.deliver("n1 -> n");
    for node in [1, 2] {
        cluster.deliver(&format!("n{node} -> n1 promise"));
    }
    assert!(!cluster.leads(1), "two promises of four");
    cluster.deliver("n3 -> n1 promise");
    cluster.deliver("n1 -> n");
    for node in [1, 2] {
        cluster.deliver(&format!("n{node} -> n1 accepted"));
    }
    assert!(cluster.applied(1).is_empty(), "two votes of four");
    cluster.deliver("n3 -> n1 accepted");
    assert_eq!(cluster.applied(1), ["'x'"]);
    cluster.deliver_all();
    let read = cluster.read(1);
    cluster.deliver("n1 -> n");
    for node in [1, 2] {
        cluster.deliver(&format!("n{node} -> n1 confirmed"));
    }
    assert_eq!(cluster.ticket_state(read), TicketState::Pending, "two answers of four");
    cluster.deliver("n4 -> n1 confirmed");
    assert_eq!(cluster.ticket_state(read), TicketState::Readable(Slot(2)));
    // Other quorum sizes are possible only if the quorums intersect.
    let four = || (1..=4).map(NodeId);
    assert!(Quorums::flexible(four(), 2, 2).is_err());
    assert!(Quorums::flexible(four(), 3, 2).is_ok());
}

#[test]
fn b12_only_votes_for_a_slot_choose_it_in_any_order() {
    const SLOTS: u64 = 6;
    let ballot = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
    let voters = (1..=5).map(|node| (NodeId(node), String::new()));
    let genesis = Configurations::genesis(Membership::of_voters(voters).unwrap());
    for seed in 0..2000 {
        let mut random = Random::new(seed);
        let mut learner = Learner::new(NodeId(1), genesis.clone());
        let mut out = Vec::new();
        let mut hear = |from, message| {
            learner.handle(Time(0), Input::Message(NodeId(from), message), &mut out);
            learner.next()
        };
        for slot in (1..=SLOTS).map(Slot) {
            let value = Value::Noop;
            hear(1, Message::Acceptor(AcceptorMessage::Accept { ballot, slot, value }));
        }
        // The acceptors vote out of order, and not for every slot.
        let mut votes = std::collections::BTreeMap::<u64, std::collections::BTreeSet<u64>>::new();
        for _ in 0..random.below(50) {
            let (from, slot) = (1 + random.below(5), 1 + random.below(SLOTS));
            let vote = LearnerMessage::Accepted { ballot, slot: Slot(slot) };
            let next = hear(from, Message::Learner(vote));
            votes.entry(slot).or_default().insert(from);
            let chosen = |slot: &u64| votes.get(slot).is_some_and(|from| from.len() >= 3);
            let expected = (1..=SLOTS).find(|slot| !chosen(slot)).unwrap_or(SLOTS + 1);
            assert_eq!(next, Slot(expected), "seed {seed}: {votes:?}");
        }
    }
}

#[test]
fn b13_votes_for_an_old_ballot_of_a_reelected_leader_do_not_count() {
    let mut cluster = with_x_in_flight(5);
    cluster.deliver("n1 -> n2 accept");
    assert_eq!(cluster.in_flight("n2 -> n1 accepted"), ["n2 -> n1 accepted 1.n1.1 #1"]);
    // n5 leads for a while, then n1 again, elected by acceptors that do not have x.
    elect(&mut cluster, 5, &[3, 4, 5]);
    for node in 1..=5 {
        cluster.lose(&format!("n5 -> n{node} accept"));
    }
    cluster.deliver("n1 -> n3 accept");
    cluster.deliver("n1 -> n4 accept");
    cluster.deliver("n1 -> n5 accept");
    cluster.lose("n1 -> n1 accept");
    for node in [3, 4, 5] {
        cluster.deliver(&format!("n{node} -> n1 nack"));
    }
    assert!(!cluster.leads(1));
    cluster.campaign(1);
    cluster.propose(1, "y");
    let ballot = cluster.ballot(1).unwrap();
    for node in [1, 3, 4] {
        cluster.deliver(&format!("n1 -> n{node} prepare {ballot}"));
        cluster.deliver(&format!("n{node} -> n1 promise {ballot}"));
    }
    for node in [1, 3] {
        cluster.deliver(&format!("n1 -> n{node} accept {ballot} #1 'y'"));
        cluster.deliver(&format!("n{node} -> n1 accepted {ballot}"));
    }
    cluster.deliver("n2 -> n1 accepted 1.n1.1 #1");
    assert!(cluster.applied(1).is_empty(), "two votes for y and one for another ballot");
    cluster.deliver(&format!("n1 -> n4 accept {ballot}"));
    cluster.deliver(&format!("n4 -> n1 accepted {ballot}"));
    assert_eq!(cluster.applied(1), ["'y'"]);
}

#[test]
fn b27_messages_with_the_highest_round_do_not_prevent_later_elections() {
    let mut cluster = with_x_in_flight(3);
    cluster.deliver_all();
    let highest = |node| Ballot { round: Ballot::ROUND_MAX, node: NodeId(node), incarnation: 1 };
    let ballot = highest(3);
    let prepare = AcceptorMessage::Prepare { ballot, first: Slot::FIRST, given_up: None };
    cluster.inject(3, 2, Message::Acceptor(prepare));
    let accept = AcceptorMessage::Accept { ballot, slot: Slot(9), value: Value::Noop };
    cluster.inject(3, 2, Message::Acceptor(accept));
    let nack = ProposerMessage::Nack { ballot: cluster.ballot(1).unwrap(), promised: ballot };
    cluster.inject(3, 1, Message::Proposer(nack));
    cluster.deliver_all();
    assert!(cluster.promised(2) < ballot && cluster.leads(1));
    elect(&mut cluster, 2, &[2, 3]);
    elect(&mut cluster, 3, &[2, 3]);
}
