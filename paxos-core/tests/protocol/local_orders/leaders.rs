//! Elections, resignations, transfers, and the work of a leader.

use std::time::Duration;

use paxos_core::ElectionPolicy::{External, Fixed};
use paxos_core::internal::DiskCondition;
use paxos_core::{Ballot, LearnerMessage, LocalMessage, Message, NodeId, Proposal, Slot, Time};

use super::node::{ME, Node, change};
use super::search::{ANY_TIME, Situation, Step};

/// A ballot of node 3 above the first ones of node 1.
const RIVAL: Ballot = Ballot { round: 5, node: NodeId(3), incarnation: 1 };

const CAMPAIGNS: Step<'_> = (ANY_TIME, &|node| node.hear(2));

/// One acceptor rejects the leader, which therefore campaigns again by itself.
const CAMPAIGNS_AGAIN: Step<'_> = (leads, &|node| {
    node.promise_at(RIVAL);
    node.wait(400);
});

fn leads(node: &Node) -> bool {
    node.proposer.leads()
}

fn suspicion_of_me() -> LocalMessage {
    LocalMessage::Suspected { node: ME, why: "broken fan".to_owned() }
}

fn assert_leads(node: &Node) {
    assert!(node.proposer.leads() && node.seen.is_ready, "{:?}", node.seen);
}

/// Node 3 can elect a successor, but cannot be one.
fn hear_a_voter(node: &mut Node) {
    node.hear_with(3, |heartbeat| heartbeat.can_lead = false);
}

/// Node 2 reports that it has caught up, and must be asked to campaign.
fn assert_transfers(mut node: Node) {
    hear_a_voter(&mut node);
    node.run(50);
    node.hear(2);
    node.deliver_in_order();
    assert_eq!((node.seen.successor, node.seen.leader), (Some(NodeId(2)), None));
}

#[test]
fn an_elected_node_reports_that_it_is_ready() {
    Situation {
        start: Node::new(Fixed),
        steps: &[CAMPAIGNS],
        reordered: &["campaign", "promised", "elected", "advanced", "ready", "report", "synced"],
        outcome: &|node| assert_leads(&node),
    }
    .try_orders()
    .assert_covers(1000, &[("ready", "elected"), ("advanced", "elected"), ("report", "ready")]);
}

#[test]
fn a_new_leader_answers_each_command_and_read_once() {
    Situation {
        start: Node::new(Fixed),
        steps: &[CAMPAIGNS, (leads, &|node| node.propose(1)), (leads, &|node| node.read(2))],
        reordered: &["propose", "read", "stamped", "advanced"],
        outcome: &|node| assert_eq!(node.learner.next(), Slot(3)),
    }
    .try_orders()
    .assert_covers(1000, &[("stamped", "advanced"), ("read", "propose")]);
}

#[test]
fn a_leader_that_is_elected_again_reports_its_last_ballot() {
    Situation {
        start: Node::new(Fixed),
        steps: &[CAMPAIGNS, CAMPAIGNS_AGAIN],
        reordered: &["elected", "ready", "resigned"],
        outcome: &|node| {
            assert_leads(&node);
            assert!(node.seen.leader > Some(RIVAL));
        },
    }
    .try_orders()
    .assert_covers(120, &[("elected", "elected"), ("ready", "ready"), ("resigned", "elected")]);
}

#[test]
fn a_leader_that_loses_its_quorum_steps_down_and_can_lead_again() {
    let start = Node::new(Fixed);
    let peers = start.peers.clone();
    let loses_quorum = |node: &mut Node| {
        node.peers.clear();
        node.wait(400);
    };
    Situation {
        start,
        steps: &[CAMPAIGNS, CAMPAIGNS_AGAIN, (leads, &loses_quorum)],
        reordered: &["elected", "resigned"],
        outcome: &|mut node| {
            assert_eq!(node.seen.leader, None);
            node.peers = peers.clone();
            node.run(500);
            node.hear(2);
            node.deliver_in_order();
            assert_leads(&node);
        },
    }
    .try_orders()
    .assert_covers(24, &[("resigned", "resigned"), ("resigned", "elected")]);
}

#[test]
fn a_leader_follows_a_higher_ballot() {
    let hears_rival = |node: &mut Node| {
        node.hear_with(3, |it| (it.leading, it.leader) = (Some(RIVAL), Some(RIVAL)));
    };
    Situation {
        start: Node::new(Fixed),
        steps: &[
            CAMPAIGNS,
            (leads, &|node| node.post(LocalMessage::PortClosed { node: NodeId(3) })),
            (ANY_TIME, &hears_rival),
            (ANY_TIME, &|node| node.propose(1)),
        ],
        reordered: &["elected", "ready", "resign", "resigned", "propose", "closed-port"],
        outcome: &|mut node| {
            for _ in 0..2 {
                hears_rival(&mut node);
                node.deliver_in_order();
            }
            assert_eq!((node.seen.leader, node.proposer.ballot()), (Some(RIVAL), None));
        },
    }
    .try_orders()
    .assert_covers(100, &[("resign", "propose"), ("resigned", "ready"), ("closed-port", "ready")]);
}

#[test]
fn a_new_leader_that_is_unfit_transfers_its_leadership() {
    let stalled = LocalMessage::DiskCondition { condition: DiskCondition::Stalled };
    for (report, kind) in [(suspicion_of_me(), "suspected"), (stalled, "disk")] {
        Situation {
            start: Node::new(External),
            steps: &[CAMPAIGNS, (ANY_TIME, &|node| node.post(report.clone()))],
            reordered: &["campaign", "elected", "ready", "pause", "all-chosen", kind],
            outcome: &assert_transfers,
        }
        .try_orders()
        .assert_covers(20, &[(kind, "elected"), ("all-chosen", "ready")]);
    }
}

#[test]
fn a_new_leader_that_removes_itself_transfers_its_leadership() {
    let removal = Proposal::Reconfigure(Box::new(change(|it| it.without(ME).unwrap())));
    let mut start = Node::new(Fixed);
    start.hear(2);
    Situation {
        start,
        steps: &[(leads, &|node| node.request(1, removal.clone()))],
        reordered: &["elected", "advanced"],
        outcome: &|mut node| {
            node.hear(2);
            assert_transfers(node);
        },
    }
    .try_orders()
    .assert_covers(1000, &[("advanced", "elected"), ("advanced", "advanced")]);
}

#[test]
fn a_new_leader_that_lacks_trimmed_slots_resigns() {
    let (first, end) = (Slot::FIRST, Slot(99));
    let offer = LearnerMessage::Fill { first, chosen: Vec::new(), end, snapshot: Some(Slot(90)) };
    Situation {
        start: Node::new(Fixed),
        steps: &[
            (ANY_TIME, &|node| node.hear_with(2, |heartbeat| heartbeat.next = end)),
            (ANY_TIME, &|node| node.receive(2, Message::Learner(offer.clone()))),
        ],
        reordered: &["campaign", "elected", "ready", "missing-slots", "resign", "resigned"],
        outcome: &|node| assert_eq!(node.proposer.ballot(), None),
    }
    .try_orders()
    .assert_covers(100, &[("missing-slots", "elected")]);
}

/// The first transfer times out. Its messages can arrive during the second one.
#[test]
fn a_second_transfer_waits_for_all_slots_and_completes() {
    let transfer = |node: &mut Node| node.post(LocalMessage::Transfer { to: Some(NodeId(2)) });
    Situation {
        start: Node::leader(Fixed),
        steps: &[
            (ANY_TIME, &transfer),
            (|node| node.seen.transfers == 1, &|node| {
                node.wait(1000);
                hear_a_voter(node);
            }),
            (ANY_TIME, &|node| node.propose(1)),
            (ANY_TIME, &transfer),
        ],
        reordered: &["transfer", "pause", "all-chosen", "propose"],
        outcome: &|mut node| {
            node.hear_with(2, |heartbeat| heartbeat.next.0 -= 1);
            node.deliver_in_order();
            assert_eq!(node.seen.successor, None, "the successor lacks a slot");
            assert_transfers(node);
        },
    }
    .try_orders()
    .assert_covers(50, &[("pause", "pause"), ("all-chosen", "all-chosen"), ("pause", "propose")]);
}

#[test]
fn a_transfer_names_one_successor_and_answers_all_requests() {
    let is_paused = |node: &Node| node.seen.transfers == 1;
    let mut start = Node::leader(Fixed);
    start.post(LocalMessage::Transfer { to: None });
    start.propose(1);
    start.read(2);
    Situation {
        start,
        steps: &[(is_paused, &|node| node.hear(2)), (is_paused, &|node| node.hear(2))],
        reordered: &[
            "transfer",
            "pause",
            "all-chosen",
            "give-up",
            "resigned",
            "propose",
            "stamped",
        ],
        outcome: &assert_transfers,
    }
    .try_orders()
    .assert_covers(100, &[("give-up", "propose"), ("give-up", "stamped")]);
}

/// Node 3 never answers.
#[test]
fn a_suspected_leader_transfers_although_another_transfer_fails() {
    let mut start = Node::leader(External);
    start.post(LocalMessage::Transfer { to: Some(NodeId(3)) });
    start.post(suspicion_of_me());
    start.post(LocalMessage::Trusted { node: NodeId(2) });
    Situation {
        start,
        steps: &[],
        reordered: &["transfer", "suspected", "trusted", "pause", "all-chosen"],
        outcome: &|mut node| {
            node.hear(2);
            node.run(1010);
            assert_transfers(node);
        },
    }
    .try_orders()
    .assert_covers(20, &[("transfer", "suspected")]);
}

#[test]
fn a_repeated_disk_condition_corrects_a_late_one() {
    let report = |condition| LocalMessage::DiskCondition { condition };
    let mut start = Node::new(Fixed);
    for condition in [DiskCondition::Stalled, DiskCondition::Full, DiskCondition::Healthy] {
        start.post(report(condition));
    }
    Situation {
        start,
        steps: &[],
        reordered: &["disk"],
        outcome: &|mut node| {
            node.post(report(DiskCondition::Healthy));
            node.run(100);
            assert!(node.seen.can_lead);
        },
    }
    .try_orders()
    .assert_covers(6, &[("disk", "disk")]);
}

/// A second has passed on the clock of node 2, and no time on that of the leader.
#[test]
fn a_stopped_clock_ends_the_lease_of_a_new_leader() {
    let second = Duration::from_secs(1);
    Situation {
        start: Node::with_lease(Fixed, Duration::from_millis(100)),
        steps: &[
            CAMPAIGNS,
            (leads, &|node| node.wait(1)),
            (|node| node.proposer.has_lease(node.now), &|node| {
                node.hear_with(2, |heartbeat| heartbeat.sent = heartbeat.sent.after(second));
            }),
        ],
        reordered: &["elected", "ready", "advanced", "clock"],
        outcome: &|node| assert!(!node.proposer.has_lease(node.now)),
    }
    .try_orders()
    .assert_covers(100, &[("clock", "elected")]);
}

/// Ticks begin or end, so two reports have the same slot. An earlier report has no timer.
#[test]
fn a_leader_stamps_the_log_for_each_deadline_of_the_last_slot() {
    let (tick, deadline) = (Time(100_000), Time(300_000));
    let mut start = Node::leader(Fixed);
    for (next, at) in [(Slot(1), None), (Slot(2), Some(deadline)), (Slot(2), Some(tick))] {
        start.post(LocalMessage::ServiceDeadline { next, at });
    }
    Situation {
        start,
        steps: &[],
        reordered: &["due"],
        outcome: &|mut node| {
            node.run(200);
            assert_eq!(node.seen.stamp, tick);
            node.run(200);
            assert_eq!((node.seen.stamp, node.learner.next()), (deadline, Slot(4)));
        },
    }
    .try_orders()
    .assert_covers(6, &[("due", "due")]);
}
