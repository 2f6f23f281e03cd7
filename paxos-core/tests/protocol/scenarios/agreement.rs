//! Scenarios S: mistakes about which values may be proposed and which messages count.

use std::time::Duration;

use paxos_core::{Ballot, LocalMessage, Message, NodeId, ProposerMessage, Random, Slot};

use super::cluster::{Cluster, TicketState};
use super::{SECONDS, elect, retransmit, with_x_in_flight};
use crate::repetitions::short_or_full;

#[test]
fn s1_a_late_accept_with_a_lower_ballot_does_not_replace_a_value() {
    let mut cluster = with_x_in_flight(3);
    cluster.campaign(2);
    cluster.propose(2, "y");
    for acceptor in [2, 3] {
        cluster.deliver(&format!("n2 -> n{acceptor} prepare"));
        cluster.deliver(&format!("n{acceptor} -> n2 promise"));
    }
    // n1 accepts the higher ballot without a promise before. This must raise its promise.
    cluster.deliver("n2 -> n1 accept");
    cluster.deliver("n2 -> n2 accept");
    assert_eq!(cluster.chosen.len(), 1, "y is chosen");
    cluster.deliver("n1 -> n1 accept");
    assert_eq!(cluster.accepted(1, 1).as_deref(), Some("2.n2.1 'y'"));
    // A later leader learns y from n1. If it learned x, slot 1 would have two chosen values.
    cluster.lose("n2 -> n3 accept");
    elect(&mut cluster, 3, &[1, 3]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3)[0], "'y'");
}

#[test]
fn s2_a_restart_after_accept_without_prepare_keeps_the_promise() {
    let mut cluster = Cluster::of(3);
    cluster.campaign(1);
    cluster.propose(1, "x");
    cluster.deliver("n1 -> n1 prepare");
    cluster.deliver("n1 -> n3 prepare");
    cluster.deliver("n1 -> n1 promise");
    cluster.deliver("n3 -> n1 promise");
    cluster.campaign(2);
    cluster.propose(2, "y");
    cluster.deliver("n2 -> n2 prepare");
    cluster.deliver("n2 -> n1 prepare");
    cluster.deliver("n2 -> n2 promise");
    cluster.deliver("n1 -> n2 promise");
    cluster.lose("n2 -> n3 prepare");
    cluster.deliver("n2 -> n3 accept");
    cluster.crash(3);
    cluster.restart(3);
    assert_eq!(cluster.promised(3).to_string(), "1.n2.1", "the accepted value implies the promise");
    cluster.deliver("n1 -> n3 accept");
    assert_eq!(cluster.in_flight("n3 -> n1"), ["n3 -> n1 nack 1.n1.1 promised 1.n2.1"]);
    assert_eq!(cluster.accepted(3, 1).as_deref(), Some("1.n2.1 'y'"));
}

#[test]
fn s3_a_restarted_proposer_never_reuses_a_ballot() {
    let mut cluster = with_x_in_flight(3);
    let first = cluster.ballot(1).unwrap();
    cluster.deliver("n1 -> n2 accept");
    cluster.crash(1);
    cluster.restart(1);
    cluster.lose("n1 -> n3 prepare");
    cluster.campaign(1);
    cluster.propose(1, "y");
    assert!(cluster.ballot(1) > Some(first), "{:?} again", cluster.ballot(1));
    for acceptor in [1, 3] {
        cluster.deliver(&format!("n1 -> n{acceptor} prepare"));
        cluster.deliver(&format!("n{acceptor} -> n1 promise"));
    }
    cluster.deliver("n1 -> n1 accept");
    // n3 receives x late, and n1 receives a late vote for x. Neither counts for y.
    cluster.deliver("n1 -> n3 accept 1.n1.1");
    cluster.deliver("n2 -> n1 accepted 1.n1.1");
    assert!(cluster.chosen.is_empty() && cluster.applied(1).is_empty());
    cluster.deliver("n1 -> n3 accept 1.n1.2");
    cluster.deliver_all();
    elect(&mut cluster, 2, &[2, 3]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2)[0], "'y'");
}

#[test]
fn s4_b8_a_first_leader_runs_phase_1_too() {
    let mut cluster = with_x_in_flight(3);
    cluster.deliver("n1 -> n1 accept");
    cluster.deliver("n1 -> n2 accept");
    assert_eq!(cluster.chosen.len(), 1, "x is chosen under the lowest ballot there is");
    // The first ballot of n3 is higher, but n3 must still run phase 1.
    cluster.campaign(3);
    cluster.propose(3, "y");
    cluster.propose(3, "z");
    let asked = (1..=3).map(|node| format!("n3 -> n{node} prepare 1.n3.1 from #1"));
    assert_eq!(cluster.in_flight("n3 ->"), asked.collect::<Vec<_>>());
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), ["'x'", "'y'", "'z'"]);
}

#[test]
fn s5_b9_a_leader_does_not_adopt_a_higher_ballot_without_phase_1() {
    let mut cluster = with_x_in_flight(3);
    cluster.deliver_all();
    let higher = Ballot { round: 5, node: NodeId(3), incarnation: 1 };
    let ballot = cluster.ballot(1).unwrap();
    let nack = ProposerMessage::Nack { ballot, promised: higher };
    cluster.inject(3, 1, Message::Proposer(nack));
    cluster.deliver_all();
    cluster.send_local(1, LocalMessage::BallotPromised { ballot: higher });
    cluster.propose(1, "y");
    // The test cluster checks that every accept has a promised ballot.
    assert_eq!(cluster.in_flight("n1 -> n2"), ["n1 -> n2 accept 1.n1.1 #2 'y'"]);
    cluster.deliver_all();
    cluster.run_for(SECONDS);
    assert_eq!(cluster.ballot(1).unwrap().round, 6, "it campaigned again with a higher round");
    cluster.propose(1, "z");
    cluster.deliver_all();
    assert!(cluster.applied(2).ends_with(&["'z'".to_owned()]));
}

#[test]
fn s6_a_value_in_any_promise_is_adopted() {
    for order in [[2, 3], [3, 2]] {
        let mut cluster = with_x_in_flight(3);
        cluster.deliver("n1 -> n1 accept");
        cluster.deliver("n1 -> n2 accept");
        cluster.crash(1);
        cluster.campaign(3);
        cluster.propose(3, "y");
        for acceptor in order {
            cluster.deliver(&format!("n3 -> n{acceptor} prepare"));
            cluster.deliver(&format!("n{acceptor} -> n3 promise"));
        }
        cluster.lose("n1 -> n3 accept");
        cluster.deliver_all();
        assert_eq!(cluster.applied(3), ["'x'", "'y'"], "promises in the order {order:?}");
    }
}

#[test]
fn s7_b10_repeated_promises_and_votes_count_once() {
    let mut cluster = Cluster::of(5);
    cluster.campaign(1);
    cluster.propose(1, "x");
    cluster.deliver("n1 -> n1 prepare");
    cluster.deliver("n1 -> n2 prepare");
    cluster.deliver("n1 -> n1 promise");
    for _ in 0..4 {
        cluster.deliver_copy("n2 -> n1 promise");
    }
    assert!(!cluster.leads(1), "two promises of five");
    cluster.deliver("n1 -> n3 prepare");
    cluster.deliver("n3 -> n1 promise");
    assert!(cluster.leads(1));
    cluster.deliver("n1 -> n1 accept ");
    cluster.deliver_copy("n1 -> n2 accept ");
    cluster.deliver("n1 -> n1 accepted");
    for _ in 0..4 {
        cluster.deliver_copy("n2 -> n1 accepted");
        cluster.deliver_copy("n1 -> n2 accept");
    }
    assert!(cluster.applied(1).is_empty(), "two votes of five");
    cluster.deliver("n1 -> n3 accept");
    cluster.deliver("n3 -> n1 accepted");
    assert_eq!(cluster.applied(1), ["'x'"]);
}

#[test]
fn s8_acceptors_with_a_higher_promise_reject_an_accept() {
    let mut cluster = with_x_in_flight(3);
    elect(&mut cluster, 3, &[2, 3]);
    cluster.deliver("n1 -> n2 accept");
    cluster.deliver("n1 -> n3 accept");
    assert_eq!((cluster.accepted(2, 1), cluster.accepted(3, 1)), (None, None));
    cluster.deliver("n2 -> n1 nack 1.n1.1 promised 1.n3.1");
    cluster.deliver("n3 -> n1 nack 1.n1.1 promised 1.n3.1");
    assert!(!cluster.leads(1), "two of three acceptors have rejected it");
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), ["noop"], "only n1 has accepted x, and it is not in the quorum");
}

#[test]
fn s9_no_promise_is_sent_before_its_sync_even_if_the_request_is_repeated() {
    let mut cluster = Cluster::of(3);
    cluster.stall_disk(2);
    cluster.campaign(1);
    cluster.deliver_copy("n1 -> n2 prepare");
    cluster.deliver_copy("n1 -> n2 prepare");
    assert_eq!(cluster.times_sent("n2 ->"), 0, "the promise is not durable yet");
    cluster.crash(2);
    cluster.restart(2);
    assert_eq!(cluster.promised(2), Ballot::ZERO, "the promise is lost, and it was never sent");
    cluster.deliver_copy("n1 -> n2 prepare");
    cluster.deliver("n1 -> n2 prepare");
    assert_eq!(cluster.times_sent("n2 -> n1 promise 1.n1.1"), 2);
    cluster.crash(2);
    cluster.restart(2);
    assert_eq!(cluster.promised(2).to_string(), "1.n1.1", "now it is durable");
}

#[test]
fn s10_answers_that_share_a_sync_keep_their_ballots() {
    for crash in [false, true] {
        let mut cluster = with_x_in_flight(3);
        elect(&mut cluster, 2, &[1, 2]);
        cluster.stall_disk(3);
        cluster.deliver("n1 -> n3 prepare");
        cluster.deliver("n2 -> n3 accept");
        assert_eq!(cluster.times_sent("n3 ->"), 0);
        if crash {
            cluster.crash(3);
            cluster.restart(3);
            assert_eq!(cluster.promised(3), Ballot::ZERO);
            assert_eq!(cluster.times_sent("n3 ->"), 0);
        } else {
            cluster.sync(3);
            // The promise is for the ballot of its request, not for the later one.
            let answers = ["n3 -> n1 promise 1.n1.1 #1..end []", "n3 -> n2 accepted 2.n2.1 #1"];
            assert_eq!(cluster.in_flight("n3 ->"), answers);
        }
    }
}

#[test]
fn s11_two_campaigns_that_block_each_other_end_with_a_leader() {
    let mut cluster = Cluster::with_elections(5);
    cluster.crash(5);
    cluster.campaign(1);
    cluster.campaign(2);
    // n3 and n4 receive the higher ballot of n2 first. It never reaches n1 and n2.
    cluster.deliver("n2 -> n3 prepare");
    cluster.deliver("n2 -> n4 prepare");
    cluster.lose("n2 -> n1 prepare");
    cluster.lose("n2 -> n2 prepare");
    cluster.deliver("n1 -> n");
    for answer in ["n1 -> n1 promise", "n2 -> n1 promise", "n3 -> n2 promise", "n4 -> n2 promise"] {
        cluster.deliver(answer);
    }
    cluster.deliver("n3 -> n1 nack");
    cluster.deliver("n4 -> n1 nack");
    assert!(
        !cluster.leads(1) && !cluster.leads(2),
        "each has two promises of five, and n5 is down"
    );
    cluster.run_for(SECONDS);
    let leader = (1..=4).find(|node| cluster.leads(*node)).expect("a node leads");
    let ticket = cluster.propose(leader, "x");
    cluster.deliver_all();
    assert!(cluster.is_chosen(ticket));
}

#[test]
fn s12_b23_an_accept_repeated_for_an_old_slot_changes_nothing() {
    let mut cluster = with_x_in_flight(3);
    // Copies of the accepts stay in flight.
    for node in [1, 2] {
        cluster.deliver_copy(&format!("n1 -> n{node} accept "));
        cluster.deliver(&format!("n{node} -> n1 accepted"));
    }
    assert_eq!(cluster.applied(1), ["'x'"]);
    let sent = cluster.times_sent("n1 -> n2 accept 1.n1.1 #1 ");
    cluster.propose(1, "y");
    cluster.deliver_copy("n1 -> n2 accept 1.n1.1 #1 ");
    cluster.deliver_all();
    cluster.run_for(SECONDS);
    assert_eq!(cluster.times_sent("n1 -> n2 accept 1.n1.1 #1 "), sent, "it is not sent again");
    assert_eq!(cluster.applied(1), ["'x'", "'y'"]);
    assert_eq!(cluster.applied(2), ["'x'", "'y'"]);
}

#[test]
fn s15_b24_a_message_for_the_next_slot_is_kept() {
    let mut cluster = with_x_in_flight(3);
    cluster.propose(1, "y");
    for node in [1, 2] {
        cluster.deliver(&format!("n1 -> n{node} accept"));
        cluster.deliver(&format!("n{node} -> n1 accepted"));
    }
    // n3 receives all messages for slot 2 first, then those for slot 1.
    cluster.deliver("n1 -> n3 accept 1.n1.1 #2");
    cluster.deliver("n1 -> n3 chosen 1.n1.1 #2");
    assert!(cluster.applied(3).is_empty());
    cluster.deliver("n1 -> n3 chosen 1.n1.1 #1");
    cluster.deliver("n1 -> n3 accept 1.n1.1 #1");
    assert_eq!(cluster.applied(3), ["'x'", "'y'"], "immediately, without a timeout");
    assert_eq!(cluster.times_sent("n3 -> n1 fetch"), 0);
}

#[test]
fn s16_one_retransmission_replaces_lost_accepts() {
    let mut cluster = with_x_in_flight(3);
    cluster.lose("n1 -> n1 accept");
    cluster.lose("n1 -> n2 accept");
    cluster.lose("n1 -> n3 accept");
    assert!(cluster.chosen.is_empty());
    cluster.run_for(retransmit() * 11 / 10);
    assert_eq!(cluster.applied(1), ["'x'"]);
    assert_eq!(cluster.times_sent("n1 -> n2 accept"), 2);
    // The same with connections that fail and recover.
    cluster.disconnect(1, 2);
    cluster.disconnect(1, 3);
    let ticket = cluster.propose(1, "y");
    cluster.deliver_all();
    cluster.heal();
    assert!(!cluster.is_chosen(ticket));
    cluster.run_for(2 * retransmit());
    assert!(cluster.is_chosen(ticket));
}

#[test]
fn s17_every_concurrent_proposal_gets_an_answer() {
    let (mut refused, mut replaced) = (0, 0);
    let seeds = short_or_full(20, 200);
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let mut cluster = Cluster::with_elections(3);
        let mut tickets = Vec::new();
        for round in 0..6 {
            for node in [1, 2] {
                cluster.campaign(node);
                tickets.push(cluster.propose(node, &format!("r{round}n{node}")));
            }
            cluster.run_shuffled(Duration::from_millis(random.below(60)), &mut random);
        }
        cluster.run_for(SECONDS);
        // A slot after the end of the log gets its value when the log has grown past it.
        let leader = (1..=3).find(|node| cluster.leads(*node)).expect("a node leads");
        let last: Vec<_> = (0..12).map(|n| cluster.propose(leader, &format!("last{n}"))).collect();
        cluster.run_for(SECONDS);
        for ticket in tickets.into_iter().chain(last) {
            match cluster.ticket_state(ticket) {
                TicketState::Refused => {
                    assert!(!cluster.is_chosen(ticket), "seed {seed}: refused but chosen");
                    refused += 1;
                }
                TicketState::Proposed(slot) => {
                    let held = cluster.chosen.get(&slot);
                    assert!(held.is_some(), "seed {seed}: {slot} has no chosen value");
                    replaced += u64::from(!cluster.is_chosen(ticket));
                }
                other => panic!("seed {seed}: ticket {ticket} is still {other:?}"),
            }
        }
        assert_eq!(cluster.applied(1), cluster.applied(2), "seed {seed}");
    }
    assert!(refused > seeds / 2 && replaced > seeds / 20, "{refused} refused, {replaced} replaced");
}

#[test]
fn s18_repeated_late_and_reordered_messages_change_nothing() {
    for seed in 0..short_or_full(5, 50) {
        let mut random = Random::new(seed);
        let mut cluster = Cluster::with_elections(3);
        cluster.run_for(SECONDS / 5);
        for round in 0..3 {
            for node in 1..=3 {
                cluster.campaign(node);
                cluster.propose(node, &format!("r{round}n{node}"));
            }
            cluster.run_shuffled(SECONDS / 50, &mut random);
        }
        cluster.run_for(SECONDS);
        let before = cluster.applied(1);
        assert!(!before.is_empty(), "seed {seed}: the repeated messages must meet chosen values");
        cluster.replay(&mut random);
        cluster.deliver_all();
        assert!(cluster.applied(1).starts_with(&before), "seed {seed}");
        cluster.run_for(SECONDS);
        let leader = (1..=3).find(|node| cluster.leads(*node)).expect("a node leads");
        let ticket = cluster.propose(leader, "x");
        cluster.run_for(SECONDS);
        assert!(cluster.is_chosen(ticket), "seed {seed}: the cluster still works");
        assert_eq!(cluster.applied(1), cluster.applied(3), "seed {seed}");
    }
}

#[test]
fn s21_no_value_is_treated_as_missing_and_the_first_slot_is_1() {
    let values = ["0", "", "\0", "None", "noop", "null", "false"];
    let mut cluster = Cluster::of(3);
    cluster.campaign(1);
    let tickets: Vec<_> = values.iter().map(|value| cluster.propose(1, value)).collect();
    // The first accepts are lost. The repeated ones must contain the same values.
    cluster.deliver("n1 -> n1 prepare");
    cluster.deliver("n1 -> n2 prepare");
    cluster.deliver("n1 -> n1 promise");
    cluster.deliver("n2 -> n1 promise");
    cluster.lose("n1 -> n1 accept");
    cluster.lose("n1 -> n2 accept");
    cluster.lose("n1 -> n3");
    cluster.run_for(2 * retransmit());
    assert_eq!(cluster.chosen.keys().next(), Some(&Slot(1)));
    assert_eq!(cluster.ticket_state(tickets[0]), TicketState::Proposed(Slot::FIRST));
    assert_eq!(cluster.applied(1).len(), values.len());
    assert!(tickets.iter().all(|ticket| cluster.is_chosen(*ticket)));
    let sent = cluster.times_sent("n1 -> n2 accept");
    // A new leader finds all values and treats none of these slots as free.
    cluster.crash(1);
    cluster.campaign(3);
    let fresh = cluster.propose(3, "after");
    cluster.deliver_all();
    assert_eq!(cluster.ticket_state(fresh), TicketState::Proposed(Slot(values.len() as u64 + 1)));
    cluster.run_for(SECONDS);
    assert_eq!(cluster.times_sent("n1 -> n2 accept"), sent);
    assert_eq!(cluster.applied(2).len(), values.len() + 1);
}
