//! What the driver of a node does with snapshots, and the periodic messages that lead to trims and
//! transfers.

use bytes::Bytes;
use paxos_core::internal::{ElectionMessage, Heartbeat, Manifest, SnapshotMessage};
use paxos_core::{
    AcceptorMessage, Effect, Envelope, Input, LearnerMessage, LocalMessage, Message, NodeId, Role,
    RoleKind, Slot, Status, Time,
};
use serde_json::json;

use super::store::Snapshot;
use crate::node::{NOW, Node, Step};
use paxos_checkers::role_state::edit;

/// A time at which a fetch without progress is given up.
const MUCH_LATER: Time = Time(3_600_000_000);

impl Step<'_> {
    /// The replica takes and syncs a snapshot of the slots below `end`.
    pub(crate) fn take_snapshot(&mut self, end: Slot) {
        if let Some(store) = &self.node.store {
            self.store_snapshot(store.snapshot(end));
        }
    }

    /// The fetch of a snapshot makes no progress for a long time.
    pub(crate) fn stall(&mut self) {
        self.handle_at(MUCH_LATER, RoleKind::SnapshotSync, Input::Timeout);
    }

    /// An operator stops the node and wipes its disk. `synced` remains as the history of its votes.
    pub(crate) fn wipe(&mut self) {
        let node = &mut self.node;
        node.acceptor = None;
        node.proposer = None;
        node.learner = None;
        node.snapshot_sync = None;
        node.store = None;
        node.unsynced.clear();
        node.is_wiped = true;
    }

    pub(crate) fn read_chunk(&mut self, to: NodeId, snapshot: Manifest, offset: u64, bytes: u64) {
        let store = self.node.store.as_ref();
        if let Some(bytes) = store.and_then(|store| store.read_chunk(&snapshot, offset, bytes)) {
            self.send_to(to, Message::Snapshot(SnapshotMessage::Chunk { snapshot, offset, bytes }));
        }
    }

    pub(crate) fn write_chunk(&mut self, snapshot: &Manifest, offset: u64, chunk: &Bytes) {
        let Some(store) = &mut self.node.store else { return };
        let offset = store.write_chunk(snapshot, offset, chunk);
        let received = store.take_received();
        self.send_local(LocalMessage::ChunkWritten { end: snapshot.end, offset });
        if let Some(received) = received {
            let restored = received.restored(self.configuration.genesis());
            self.store_snapshot(received);
            self.send_local(LocalMessage::Restored(restored));
        }
    }

    /// After a restart: reports the snapshots on the disk.
    pub(crate) fn report_store(&mut self) {
        let Some(store) = &self.node.store else { return };
        let partial = store.partial.clone().map(|(snapshot, received)| {
            LocalMessage::PartialSnapshot { snapshot, offset: received.len() as u64 }
        });
        for message in [store.stored()].into_iter().chain(partial) {
            self.send_local(message);
        }
    }

    /// Ends every step. The node sends at once what it would send periodically. The network can
    /// delay or lose these messages, so this includes every other timing.
    pub(crate) fn finish(&mut self) {
        let Some(compaction) = self.configuration.compaction else { return };
        self.send_fetches();
        if compaction.has_witness() || compaction.removes.is_some() {
            self.send_heartbeats();
        }
        if compaction.has_witness() {
            self.send_trims();
        }
        self.node.reset_dropped();
        // After the last slot, only a leader's `Trim` messages are within the bounds.
        if self.node.next() > Slot(self.configuration.slots) {
            self.node.proposer.take_if(|proposer| !proposer.leads() || !compaction.has_witness());
        }
    }

    fn store_snapshot(&mut self, snapshot: Snapshot) {
        let (Some(store), Some(compaction)) = (&mut self.node.store, self.configuration.compaction)
        else {
            return;
        };
        store.add(snapshot, compaction.keep);
        let stored = store.stored();
        self.send_local(stored);
    }

    /// The worst case of catching up: the learner asks every peer for its next slot.
    fn send_fetches(&mut self) {
        let first = self.node.next();
        if self.node.learner.is_some() && first <= Slot(self.configuration.slots) {
            for peer in self.configuration.peers(self.node.me, RoleKind::Learner) {
                self.send_to(peer, Message::Learner(LearnerMessage::Fetch { first }));
            }
        }
    }

    /// Reports the newest snapshot to the nodes that can lead.
    fn send_heartbeats(&mut self) {
        let Some(newest) = self.node.snapshot_sync.as_ref().and_then(|sync| sync.newest()) else {
            return;
        };
        let message = heartbeat(newest.end);
        for peer in self.configuration.peers(self.node.me, RoleKind::Proposer) {
            self.send_to(peer, message.clone());
        }
    }

    /// Sends the `Trim` messages of the leader's next `Confirm` round. A copy of the proposer runs
    /// the round, because its count of rounds would make the states endless.
    fn send_trims(&mut self) {
        let Some(mut proposer) = self.node.proposer.clone() else { return };
        let mut effects = Vec::new();
        proposer.handle(NOW, Input::Timeout, &mut effects);
        for effect in effects {
            if let Effect::Send(envelope) = effect
                && matches!(envelope.message, Message::Acceptor(AcceptorMessage::Trim { .. }))
            {
                self.send(envelope);
            }
        }
    }

    fn send_to(&mut self, to: NodeId, message: Message) {
        self.send(Envelope { from: self.node.me, to, message });
    }

    fn send_local(&mut self, message: LocalMessage) {
        self.send(Envelope::local(self.node.me, message));
    }
}

impl Node {
    /// The learner receives a first heartbeat of each peer. Otherwise two states would differ only
    /// by an empty entry for a peer.
    pub(crate) fn meet_peers(&mut self, peers: impl Iterator<Item = NodeId>) {
        let Some(learner) = &mut self.learner else { return };
        for peer in peers {
            learner.handle(NOW, Input::Message(peer, heartbeat(Slot(0))), &mut Vec::new());
        }
    }

    /// Resets the count of dropped chunks, which every repetition of an old chunk raises.
    fn reset_dropped(&mut self) {
        let Some(sync) = &mut self.snapshot_sync else { return };
        let mut status = Status::default();
        sync.describe(&mut status);
        if status.dropped > 0 {
            edit(sync, |state| state["dropped"] = json!(0));
        }
    }
}

fn heartbeat(snapshot_end: Slot) -> Message {
    let heartbeat = Heartbeat { snapshot_end, ..Heartbeat::default() };
    Message::Election(ElectionMessage::Heartbeat(heartbeat))
}
