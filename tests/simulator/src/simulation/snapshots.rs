//! Takes, sends, fetches and restores snapshots.

use std::time::Duration;

use bytes::Bytes;
use paxos_actors::log::ChunkResult;
use paxos_core::{
    Envelope, LocalMessage, Manifest, Message, NodeId, Replica, Slot, SnapshotMessage,
};

use super::events::Event;
use super::node::Running;
use super::world::World;

impl World<'_> {
    /// Schedules a snapshot of a node. It takes up to four times as long as a sync.
    pub(super) fn schedule_snapshot(&mut self, node: NodeId) {
        let delay = self.random_duration(self.plan.sync * 4);
        let incarnation = self.running.get(&node).map_or(0, Running::incarnation);
        self.schedule(delay, Event::Snapshot(node, incarnation));
    }

    /// Takes the scheduled snapshot.
    pub(super) fn take_snapshot(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        let genesis = self.genesis();
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if running.incarnation() != incarnation {
            return Ok(());
        }
        match running.take_snapshot(genesis, self.bug) {
            Ok(Some((end, state))) => {
                self.snapshots_taken += 1;
                self.trace(node, || format!("saves a snapshot of every slot below {end}"));
                self.replication.state(node, Slot(end.0 - 1), &state)?;
                self.report_snapshots(node, end);
                if self.running.get_mut(&node).is_some_and(Running::is_snapshot_due) {
                    self.schedule_snapshot(node);
                }
            }
            Ok(None) => {
                if self.running.get(&node).is_some_and(|running| running.snapshot_values.is_some())
                {
                    self.retry_snapshot(node);
                }
            }
            Err(error) => self.stop_on_error(node, &error)?,
        }
        Ok(())
    }

    /// Reports the stored snapshots to the snapshot sync role.
    fn report_snapshots(&mut self, node: NodeId, end: Slot) {
        self.snapshots.stored(node, end);
        let Some(running) = self.running.get(&node) else { return };
        let snapshots = running.snapshots.stored().to_vec();
        self.send_local(node, LocalMessage::SnapshotsStored { snapshots });
    }

    /// Reports the next deadline of the replica to the proposer, if it changed.
    pub(super) fn report_deadline(&mut self, node: NodeId) {
        let Some(running) = self.running.get_mut(&node).filter(|_| self.plan.service_timers) else {
            return;
        };
        if let Some(due) = running.replica.report_deadline() {
            self.send_local(node, due);
        }
    }

    pub(super) fn send_local(&mut self, node: NodeId, message: LocalMessage) {
        let delay = self.random_duration(Duration::from_micros(50));
        let message = Message::Local(message);
        self.post(delay, Envelope { from: node, to: node, message });
    }

    pub(super) fn read_chunk(
        &mut self,
        node: NodeId,
        to: NodeId,
        (snapshot, offset): (Manifest, u64),
        bytes: u64,
    ) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let chunk = running.snapshots.read_chunk(&snapshot, offset, bytes);
        let Some(bytes) = chunk.map_err(|error| format!("snapshots: {node}: {error}"))? else {
            return Ok(());
        };
        let chunk = SnapshotMessage::Chunk { snapshot, offset, bytes: Bytes::from(bytes) };
        self.send(Envelope { from: node, to, message: Message::Snapshot(chunk) })
    }

    pub(super) fn write_chunk(
        &mut self,
        node: NodeId,
        snapshot: &Manifest,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), String> {
        let end = snapshot.end;
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let is_same = running.fetching.replace(end) == Some(end);
        self.resumed += u64::from(offset > 0 && !is_same);
        match running.snapshots.write_chunk(snapshot, offset, bytes) {
            Ok(ChunkResult::Written(offset)) => {
                self.send_local(node, LocalMessage::ChunkWritten { end, offset })
            }
            Ok(ChunkResult::Damaged) => {
                self.send_local(node, LocalMessage::ChunkWritten { end, offset: 0 })
            }
            Ok(ChunkResult::Complete(state)) => return self.fetched(node, end, state),
            Err(error) if error.is_no_space() => self.retry_fetch(node, end),
            Err(error) => self.stop_on_error(node, &error)?,
        }
        Ok(())
    }

    /// Stores a fetched snapshot. Its state is kept until the learner continues from it.
    fn fetched(&mut self, node: NodeId, end: Slot, mut state: Vec<u8>) -> Result<(), String> {
        self.trace(node, || format!("has fetched a snapshot of every slot below {end}"));
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if let Err(error) = running.snapshots.store() {
            match error.is_no_space() {
                true => self.retry_fetch(node, end),
                false => self.stop_on_error(node, &error)?,
            }
            return Ok(());
        }
        self.bug.snapshot(node, &mut state);
        let replica = Replica::restore(&state)
            .map_err(|error| format!("snapshots: {node} fetched an invalid snapshot: {error}"))?;
        let restored = replica.restored();
        running.restored.insert(restored.next, replica);
        self.report_snapshots(node, end);
        self.send_local(node, LocalMessage::Restored(restored));
        Ok(())
    }

    /// Continues the state machine from a fetched snapshot.
    pub(super) fn restore(&mut self, node: NodeId, next: Slot) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let Some(replica) = running.restored.remove(&next) else {
            return Err(format!("snapshots: {node} has no snapshot of every slot below {next}"));
        };
        running.restored = running.restored.split_off(&next);
        self.replication.state(node, Slot(next.0 - 1), &replica.snapshot())?;
        running.recent_events.restored(next);
        running.replica = replica;
        self.restored += 1;
        running.snapshot_schedule.restored();
        self.report_deadline(node);
        self.answer_reads(node)?;
        Ok(())
    }
}
