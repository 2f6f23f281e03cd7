//! Fetched snapshots, trims, and memberships that settle.

use std::time::Duration;

use paxos_core::ElectionPolicy::{External, Fixed};
use paxos_core::internal::{Manifest, Reconfigure, Restored, SnapshotMessage};
use paxos_core::{
    Ballot, LearnerMessage, LocalMessage, MemberRole, Message, NodeId, Role, RoleKind, Slot, Time,
    Value,
};

use super::node::{Node, change, genesis};
use super::search::{ANY_TIME, Situation};

const LEADER: Ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };

/// The first slot after the snapshots of the peers.
const END: Slot = Slot(9);

fn file(end: u64) -> Manifest {
    Manifest { end: Slot(end), bytes: 30, crc32c: 7 }
}

fn stored(snapshots: &[Manifest]) -> LocalMessage {
    LocalMessage::SnapshotsStored { snapshots: snapshots.to_vec() }
}

fn addition_of_node_4() -> Reconfigure {
    change(|it| it.added(MemberRole::Learner, "n4:1".to_owned()).unwrap())
}

/// A node with an empty log. Both peers have a snapshot of the slots below [`END`].
fn follower(mut node: Node) -> Node {
    for peer in [2, 3] {
        node.hear_with(peer, |it| (it.leader, it.next, it.snapshot_end) = (Some(LEADER), END, END));
    }
    node
}

/// Node 2 has trimmed the missing slots.
fn offer_snapshot(node: &mut Node) {
    let (first, chosen, snapshot) = (Slot::FIRST, Vec::new(), Some(END));
    node.receive(2, Message::Learner(LearnerMessage::Fill { first, chosen, end: END, snapshot }));
}

/// Node 3 still has them.
fn fill_log(node: &mut Node) {
    let (first, chosen) = (Slot::FIRST, vec![(LEADER, Value::Noop); 8]);
    let fill = LearnerMessage::Fill { first, chosen, end: END, snapshot: None };
    node.receive(3, Message::Learner(fill));
}

/// The driver has fetched a snapshot in which node 4 is a member from slot 3 on.
fn restore(node: &mut Node, end: u64) {
    let configurations = genesis(Duration::ZERO).changed(Slot(1), &addition_of_node_4()).unwrap();
    node.post(stored(&[file(end)]));
    node.post(LocalMessage::Restored(Restored { next: Slot(end), clock: Time(0), configurations }));
}

#[test]
fn a_restored_node_trims_its_log_and_settles_the_membership() {
    for beside_acceptor in [true, false] {
        let mut start = follower(Node::new(Fixed));
        start.learner = start.learner.beside_acceptor(beside_acceptor);
        restore(&mut start, END.0);
        Situation {
            start,
            steps: &[],
            reordered: &["stored", "restored", "durable", "settled"],
            outcome: &|node| {
                let trims = if beside_acceptor { RoleKind::Acceptor } else { RoleKind::Learner };
                assert_eq!((node.learner.next(), node.seen.trim_allowed), (END, END));
                assert_eq!(node.seen.trimmed.get(&trims), Some(&END));
                assert!(node.seen.is_settled);
            },
        }
        .try_orders()
        .assert_covers(50, &[("durable", "restored")]);
    }
}

#[test]
fn a_node_continues_from_the_newer_of_two_fetched_snapshots() {
    let mut start = follower(Node::new(Fixed));
    restore(&mut start, 5);
    restore(&mut start, END.0);
    Situation {
        start,
        steps: &[],
        reordered: &["stored", "restored"],
        outcome: &|node| assert_eq!((node.learner.next(), node.status().snapshot_end), (END, END)),
    }
    .try_orders()
    .assert_covers(24, &[("restored", "restored"), ("stored", "stored")]);
}

#[test]
fn the_suspicion_of_a_new_member_outlasts_the_change() {
    let mut start = follower(Node::new(External));
    start.post(LocalMessage::Suspected { node: NodeId(4), why: "broken fan".to_owned() });
    restore(&mut start, END.0);
    Situation {
        start,
        steps: &[],
        reordered: &["suspected", "restored", "advanced", "settled"],
        outcome: &|node| assert_eq!(node.status().suspicion.get(&NodeId(4)), Some(&1000)),
    }
    .try_orders()
    .assert_covers(100, &[("settled", "advanced")]);
}

#[test]
fn a_node_that_has_caught_up_fetches_no_snapshot() {
    let mut start = follower(Node::new(Fixed));
    start.post(LocalMessage::PartialSnapshot { snapshot: file(END.0), offset: 10 });
    Situation {
        start,
        steps: &[(ANY_TIME, &offer_snapshot), (ANY_TIME, &fill_log)],
        reordered: &["partial", "missing-slots", "advanced"],
        outcome: &|mut node| {
            assert_eq!(node.snapshot_sync.next_deadline(), None, "it still fetches");
            node.run(50);
            assert!(node.seen.can_lead);
        },
    }
    .try_orders()
    .assert_covers(1000, &[("missing-slots", "advanced"), ("partial", "advanced")]);
}

#[test]
fn a_restarted_node_fetches_only_the_rest_of_a_snapshot() {
    let mut start = follower(Node::new(Fixed));
    start.post(start.learner.advanced());
    start.post(stored(&[]));
    start.post(LocalMessage::PartialSnapshot { snapshot: file(END.0), offset: 10 });
    let sends_chunk = |node: &mut Node| {
        let (snapshot, bytes) = (file(END.0), vec![0; 10].into());
        node.receive(2, Message::Snapshot(SnapshotMessage::Chunk { snapshot, offset: 10, bytes }));
        node.post(LocalMessage::ChunkWritten { end: END, offset: 20 });
    };
    Situation {
        start,
        steps: &[
            (ANY_TIME, &offer_snapshot),
            (|node| node.seen.fetched == Some((END, 10)), &sends_chunk),
        ],
        reordered: &["advanced", "stored", "partial", "missing-slots", "written"],
        outcome: &|mut node| {
            node.run(50);
            assert_eq!(node.seen.fetched, Some((END, 20)));
        },
    }
    .try_orders()
    .assert_covers(1000, &[("partial", "missing-slots"), ("written", "stored")]);
}

/// The second node has a database, and exports its last commit.
#[test]
fn a_node_trims_and_serves_by_its_last_list_of_snapshots() {
    let commit = |end| Manifest::unexported(Slot(end));
    for lists in [
        [[file(3), file(5)], [file(5), file(7)], [file(7), file(9)]],
        [[file(5), commit(7)], [commit(7), commit(9)], [commit(7), file(9)]],
    ] {
        let mut start = follower(Node::new(Fixed));
        fill_log(&mut start);
        start.deliver_in_order();
        lists.iter().for_each(|list| start.post(stored(list)));
        Situation {
            start,
            steps: &[],
            reordered: &["stored", "durable"],
            outcome: &|mut node| {
                assert_eq!(node.snapshot_sync.newest(), Some(&file(9)));
                let request = SnapshotMessage::FetchChunk { end: END, offset: 10 };
                node.receive(2, Message::Snapshot(request));
                node.run(50);
                assert_eq!((node.seen.served, node.seen.snapshot_end), (Some(END), END));
                assert_eq!(node.seen.trimmed[&RoleKind::Acceptor], Slot(7));
                assert_eq!(node.learner.chosen(Slot::FIRST).count(), 2);
            },
        }
        .try_orders()
        .assert_covers(1000, &[("stored", "stored"), ("durable", "durable")]);
    }
}
