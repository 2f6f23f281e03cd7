//! Takes, sends, fetches and restores snapshots.

use std::time::Duration;

use bytes::Bytes;
use paxos_actors::internal::ChunkResult;
use paxos_core::internal::{
    CommandPlace, Manifest, Replica, SnapshotMessage, StateDigest, UpkeepInput,
};
use paxos_core::{Envelope, LocalMessage, Message, NodeId, Slot, Value};

use super::events::Event;
use super::old_disks::point_of;
use super::planted_bug::Comparison;
use super::services::Services;
use super::situations::Situation;
use super::world::World;
use crate::checkers::ancestry::Point;

/// A snapshot that is not stored yet.
#[derive(Debug)]
pub(super) struct DueSnapshot {
    /// The values since the previous snapshot.
    pub(super) values: Vec<(Slot, Value)>,
    /// The drops that the applier had reported when it sent these values.
    pub(super) drops: Vec<CommandPlace>,
    /// The state after them, if it was encoded directly.
    pub(super) state: Option<EncodedState>,
}

/// The state after every slot below `end`.
#[derive(Debug)]
pub(super) struct EncodedState {
    pub(super) end: Slot,
    pub(super) bytes: Bytes,
    pub(super) digest: StateDigest,
    point: Point,
}

impl EncodedState {
    pub(super) fn of(replica: &Replica<Services>) -> Self {
        EncodedState {
            end: replica.next(),
            bytes: replica.snapshot(),
            digest: replica.state_digest(),
            point: point_of(replica),
        }
    }
}

impl World<'_> {
    /// Lets the replica of a node begin a snapshot, if one is due.
    pub(super) fn snapshot_if_due(&mut self, node: NodeId) -> Result<(), String> {
        self.call_applier(node, |applier, host| applier.save_if_due(host))?;
        self.perform_outputs(node)
    }

    /// A snapshot takes up to four times as long as a sync.
    pub(super) fn schedule_snapshot(
        &mut self,
        node: NodeId,
        values: Vec<(Slot, Value)>,
        state: Option<EncodedState>,
    ) -> Result<(), String> {
        let is_checked = self.bug.comparison() != Comparison::ByNodes && self.has_all_votes();
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let mut is_current = true;
        if let Some(((first, _), (last, _))) = values.first().zip(values.last()) {
            if is_checked {
                let interval = self.plan.settings.snapshots.every_bytes;
                let first = running.skipped_below.max(*first);
                self.timeline.check_snapshot(first, *last, interval)?;
            }
            is_current = last.next() == running.replica().next();
        }
        let is_direct = state.is_some();
        self.counts.direct_snapshots += u64::from(is_direct);
        let drops = running.drops_for_snapshots.clone();
        running.due_snapshot = Some(DueSnapshot { values, drops, state });
        let incarnation = running.incarnation();
        let delay = self.random_duration(self.plan.sync * 4);
        self.schedule(delay, Event::Snapshot(node, incarnation));
        // A rebuilt snapshot must equal the live state.
        if is_current && !is_direct { self.compare_live_state(node) } else { Ok(()) }
    }

    /// Requests a snapshot from one replica. Returns false if none runs.
    pub(super) fn back_up(&mut self) -> Result<bool, String> {
        let mut replicas: Vec<_> =
            self.running.iter_mut().filter(|(_, running)| running.hosted.learns).collect();
        if replicas.is_empty() {
            return Ok(false);
        }
        let index = self.random.below(replicas.len() as u64) as usize;
        let (&node, running) = replicas.swap_remove(index);
        running.snapshot_schedule().request();
        self.snapshot_if_due(node).map(|()| true)
    }

    /// Takes the scheduled snapshot.
    pub(super) fn take_snapshot(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        let genesis = self.genesis();
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if running.incarnation() != incarnation {
            return Ok(());
        }
        match running.take_snapshot(genesis, self.bug) {
            Ok(Some(EncodedState { end, bytes, digest, point })) => {
                self.send_to_upkeep(node, UpkeepInput::Snapshot(digest));
                self.snapshots_taken += 1;
                self.trace(node, || format!("saves a snapshot of every slot below {end}"));
                self.compare_state(node, end, &bytes)?;
                self.report_snapshots(node, point)?;
            }
            Ok(None) if running.due_snapshot.is_some() => self.retry_snapshot(node),
            Ok(None) => {}
            // A replay has lacked evicted values.
            Err(error) if error.starts_with("snapshots: ") => return Err(error),
            Err(error) => self.stop_on_error(node, &error)?,
        }
        self.snapshot_if_due(node)
    }

    /// Reports the stored snapshots to the snapshot sync role.
    fn report_snapshots(&mut self, node: NodeId, newest: Point) -> Result<(), String> {
        self.snapshots.stored(node, newest.0);
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        if self.plan.late_faults.rolls_back_disks {
            self.ancestry.stored(node, point_of(running.replica()), newest)?;
        }
        let snapshots = running.snapshots.stored().to_vec();
        self.send_local(node, LocalMessage::SnapshotsStored { snapshots });
        Ok(())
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
        self.bug.snapshot(node, &mut state);
        let replica = Replica::<Services>::restore(&state)
            .map_err(|error| format!("snapshots: {node} fetched an invalid snapshot: {error}"))?;
        if !running.forks.admit_snapshot(replica.lineage()) {
            self.situations.record(Situation::ForkedSnapshotIsRefused);
            running.snapshots.discard().map_err(|error| format!("snapshots: {node}: {error}"))?;
            return self.store_forks(node);
        }
        if let Err(error) = running.snapshots.store() {
            if error.is_no_space() {
                self.retry_fetch(node, end);
            } else {
                self.stop_on_error(node, &error)?;
            }
            return Ok(());
        }
        let restored = replica.restored();
        let point = point_of(&replica);
        running.applier.add_fetched(Box::new(replica));
        self.report_snapshots(node, point)?;
        self.send_local(node, LocalMessage::Restored(restored));
        Ok(())
    }

    /// A fetched snapshot of every slot below `next` has replaced the state `before`.
    pub(super) fn on_restored(
        &mut self,
        node: NodeId,
        before: Point,
        next: Slot,
    ) -> Result<(), String> {
        let running = &self.running[&node];
        if self.plan.late_faults.rolls_back_disks {
            self.ancestry.restored(node, before, point_of(running.replica()))?;
        }
        self.restored += 1;
        self.counts.drops.passed_states += u64::from(running.learner_restored != Some(next));
        self.compare_live_state(node)
    }
}
