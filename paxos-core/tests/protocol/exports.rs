//! Snapshot transfers between nodes that export their databases on demand.

use std::assert_matches;

use paxos_core::internal::{Manifest, SnapshotMessage, SnapshotSync, SnapshotSyncOptions};
use paxos_core::{Effect, Envelope, Input, LocalMessage, Message, NodeId, Role, Slot, Time};

const EXPORT: Manifest = Manifest { end: Slot(50), bytes: 1000, crc32c: 7 };

fn node(id: u64, snapshots: Vec<Manifest>) -> SnapshotSync {
    let mut node =
        SnapshotSync::new(NodeId(id), SnapshotSyncOptions::default()).exports_on_demand(true);
    local(&mut node, 0, LocalMessage::SnapshotsStored { snapshots });
    node
}

fn handle(node: &mut SnapshotSync, seconds: u64, input: Input) -> Vec<Effect> {
    let mut effects = Vec::new();
    node.handle(Time(seconds * 1_000_000), input, &mut effects);
    effects
}

fn local(node: &mut SnapshotSync, seconds: u64, message: LocalMessage) -> Vec<Effect> {
    handle(node, seconds, Input::Message(NodeId(0), Message::Local(message)))
}

/// Passes the messages among the effects to a node, and returns its effects.
fn deliver(effects: Vec<Effect>, to: &mut SnapshotSync, seconds: u64) -> Vec<Effect> {
    let deliver = |effect| match effect {
        Effect::Send(Envelope { from, message, .. }) => {
            handle(to, seconds, Input::Message(from, message))
        }
        _ => Vec::new(),
    };
    effects.into_iter().flat_map(deliver).collect()
}

fn offer(node: &mut SnapshotSync, peer: u64) -> Vec<Effect> {
    local(node, 0, LocalMessage::MissingSlots { peer: NodeId(peer), end: Slot(90) })
}

fn requested_offset(effects: &[Effect]) -> Option<u64> {
    effects.iter().find_map(|effect| match effect {
        Effect::Send(Envelope {
            message: Message::Snapshot(SnapshotMessage::FetchChunk { offset, .. }),
            ..
        }) => Some(*offset),
        _ => None,
    })
}

fn read(effects: &[Effect]) -> Option<(Manifest, u64)> {
    effects.iter().find_map(|effect| match effect {
        Effect::ReadChunk { snapshot, offset, .. } => Some((snapshot.clone(), *offset)),
        _ => None,
    })
}

#[test]
fn a_receiver_waits_for_a_long_export_and_then_gets_it() {
    let commit = Manifest::unexported(Slot(90));
    let (mut sender, mut receiver) = (node(1, vec![commit.clone()]), node(3, Vec::new()));
    let mut request = offer(&mut receiver, 1);
    for second in 0..60 {
        let answer = deliver(request, &mut sender, second);
        assert_eq!(read(&answer), Some((commit.clone(), 0)), "after {second} s");
        let wait =
            SnapshotMessage::Chunk { snapshot: commit.clone(), offset: 0, bytes: [][..].into() };
        handle(&mut receiver, second, Input::Message(NodeId(1), Message::Snapshot(wait)));
        request = handle(&mut receiver, second + 1, Input::Timeout);
    }
    let export = Manifest { end: Slot(95), ..EXPORT };
    let snapshots = vec![commit, export.clone(), Manifest::unexported(Slot(99))];
    local(&mut sender, 60, LocalMessage::SnapshotsStored { snapshots });
    assert_eq!(read(&deliver(request, &mut sender, 60)), Some((export, 0)));
}

#[test]
fn an_interrupted_fetch_waits_for_its_sender_before_it_begins_again() {
    let mut receiver = node(3, Vec::new());
    local(&mut receiver, 0, LocalMessage::PartialSnapshot { snapshot: EXPORT, offset: 600 });
    let mut owner = node(2, vec![EXPORT, Manifest::unexported(Slot(90))]);
    let mut other = node(1, vec![Manifest { end: Slot(90), ..EXPORT }]);

    let refusal = deliver(offer(&mut receiver, 1), &mut other, 0);
    assert_eq!(read(&refusal), None);
    deliver(refusal, &mut receiver, 0);
    let request = offer(&mut receiver.clone(), 2);
    assert_eq!(read(&deliver(request, &mut owner, 0)), Some((EXPORT, 600)));
    assert_eq!(requested_offset(&offer(&mut receiver, 1)), None);
    let later = LocalMessage::MissingSlots { peer: NodeId(1), end: Slot(90) };
    assert_eq!(requested_offset(&local(&mut receiver, 30, later)), Some(0));
}

#[test]
fn the_chunks_of_an_export_grow_with_the_bandwidth_up_to_a_limit() {
    for (bandwidth, expected) in [(64 << 20, 512 << 10), (256 << 20, 2 << 20), (1 << 40, 4 << 20)] {
        let options = SnapshotSyncOptions::paced(bandwidth);
        let mut sender = SnapshotSync::new(NodeId(1), options).exports_on_demand(true);
        let snapshots = vec![Manifest { bytes: 1 << 30, ..EXPORT }];
        local(&mut sender, 0, LocalMessage::SnapshotsStored { snapshots });
        let answer = deliver(offer(&mut node(3, Vec::new()), 1), &mut sender, 0);
        assert_matches!(answer[..], [Effect::ReadChunk { bytes, .. }] if bytes == expected);
    }
}

#[test]
fn a_peer_with_an_older_snapshot_does_not_restart_an_interrupted_fetch() {
    let partial = || LocalMessage::PartialSnapshot { snapshot: EXPORT, offset: 600 };
    let older = || LocalMessage::MissingSlots { peer: NodeId(1), end: Slot(40) };
    for has_database in [true, false] {
        for messages in [[partial(), older()], [older(), partial()]] {
            let mut receiver = node(3, Vec::new()).exports_on_demand(has_database);
            messages.into_iter().for_each(|message| drop(local(&mut receiver, 0, message)));
            assert_eq!(requested_offset(&offer(&mut receiver.clone(), 2)), Some(600));
            let without_sender = local(&mut receiver, 30, older());
            assert_eq!(requested_offset(&without_sender), Some(0));
        }
    }
}

#[test]
fn no_export_is_requested_while_another_peer_may_have_the_log() {
    let missing = |peer, end| LocalMessage::MissingSlots { peer: NodeId(peer), end: Slot(end) };
    let imported = LocalMessage::SnapshotsStored { snapshots: vec![EXPORT] };
    let has_got_values = missing(3, 90);
    for event in [imported, has_got_values] {
        let mut receiver = node(3, Vec::new());
        local(&mut receiver, 0, missing(1, EXPORT.end.0));
        local(&mut receiver, 0, event);
        let requests = [2, 3].map(|second| local(&mut receiver, second, missing(2, 90)));
        assert_eq!(requests.map(|effects| requested_offset(&effects)), [None, Some(0)]);
    }
}

#[test]
fn a_removed_export_is_made_again_without_a_further_commit() {
    let mut sender = node(1, vec![EXPORT]);
    let commit = Manifest::unexported(EXPORT.end);
    for (exports, expected) in [(vec![EXPORT], EXPORT), (Vec::new(), commit)] {
        local(&mut sender, 0, LocalMessage::SnapshotsStored { snapshots: vec![expected.clone()] });
        sender.handle(Time(0), Input::Exports(exports), &mut Vec::new());
        let answer = deliver(offer(&mut node(3, Vec::new()), 1), &mut sender, 0);
        assert_eq!(read(&answer), Some((expected, 0)));
    }
}

#[test]
fn only_the_refusal_of_the_requested_chunk_ends_a_fetch() {
    for (peer, offset, repeated) in [(1, 600, None), (2, 600, Some(600)), (1, 300, Some(600))] {
        let mut receiver = node(3, Vec::new());
        local(&mut receiver, 0, LocalMessage::PartialSnapshot { snapshot: EXPORT, offset: 600 });
        offer(&mut receiver, 1);
        let snapshot = Manifest::unexported(Slot(90));
        let refusal = SnapshotMessage::Chunk { snapshot, offset, bytes: [][..].into() };
        handle(&mut receiver, 0, Input::Message(NodeId(peer), Message::Snapshot(refusal)));
        assert_eq!(requested_offset(&handle(&mut receiver, 1, Input::Timeout)), repeated);
    }
}
