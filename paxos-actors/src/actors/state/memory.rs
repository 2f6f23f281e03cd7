//! A state in memory. Each snapshot is a file with the whole state.

use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use actix::Recipient;
use paxos_core::internal::{Manifest, Restored, SnapshotSchedule, StateHash};
use paxos_core::{LocalMessage, Slot, Value};

use super::NodeStore;
use crate::actors::snapshot_store::creation::LiveState;
use crate::actors::snapshot_store::{SnapshotKind, SnapshotStore, StoreJob};
use crate::applier::store::{StateStore, hash_copy};
use crate::database::progress::ProgressScope;
use crate::log::Snapshots;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, SnapshotInput, SnapshotRequest};
use crate::runtime::router::{STACK_BYTES, SharedRouter};
use crate::runtime::service::pipe::pipe;
use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica};

/// A state with a longer encoding is large: a further copy of it would matter.
const LARGE_BYTES: u64 = 8 << 20;

/// A state that was small at its last snapshot is encoded into memory up to this size. The leader
/// encodes it too, so commands would otherwise wait for the disk.
const GROWN_BYTES_MAX: u64 = 64 << 20;

/// A disk is slow if the replica has waited longer than this for it during one snapshot.
const DISK_WAIT_MAX: Duration = Duration::from_secs(1);

/// It has no state of its own, so the apply actor and the snapshot store each get a copy.
#[derive(Clone)]
pub(crate) struct MemoryStore {
    router: SharedRouter,
    /// The snapshot store, if it has its own thread. Otherwise no state counts as large.
    jobs: Option<Recipient<StoreJob>>,
}

impl MemoryStore {
    /// `snapshot_bytes` is the size of the newest snapshot.
    pub(crate) fn new(router: SharedRouter, snapshot_bytes: u64) -> Self {
        let store = MemoryStore { router, jobs: None };
        store.report_size(snapshot_bytes);
        store
    }

    /// With the mailbox of a snapshot store on its own thread, large states are streamed to it.
    pub(crate) fn with_threads(self, jobs: Option<Recipient<StoreJob>>) -> Self {
        MemoryStore { jobs, ..self }
    }

    /// The retained log leaves room for the next snapshot, which may have doubled.
    fn report_size(&self, snapshot_bytes: u64) {
        self.router.chosen_log.retained.set_state(snapshot_bytes, snapshot_bytes.saturating_mul(2));
    }

    /// The apply actor has only one state again.
    fn report_release(&self) {
        if let Some(jobs) = &self.jobs {
            jobs.do_send(StoreJob(Box::new(SnapshotStore::on_released)));
        }
    }

    /// Runs work on the whole live state. It can take longer than a call that counts as blocked.
    fn pause_for<T>(&self, work: impl FnOnce() -> T) -> T {
        let is_excused = self.router.upkeep.step().is_some();
        if is_excused {
            self.router.upkeep.become_idle();
        }
        self.router.backpressure.begin_encoding();
        let result = work();
        self.router.backpressure.end_encoding(&self.router.clock);
        if is_excused {
            self.router.upkeep.begin_step();
        }
        result
    }

    /// Lets the snapshot store decode and hash a large state while it is encoded. That thread has
    /// the memory for a second state, and no whole encoding is needed.
    fn hash_streamed(&self, replica: &dyn AnyReplica) -> Option<StateHash> {
        let jobs = self.jobs.as_ref()?;
        replica.snapshot_encoder().filter(|encoder| encoder.bytes() > LARGE_BYTES)?;
        let (mut to, mut from) = pipe();
        let (send_hash, hashed) = sync_channel(1);
        let hash_stream = replica.stream_hasher();
        jobs.do_send(StoreJob(Box::new(move |_| {
            send_hash.send(hash_stream(&mut from)).ok();
            Ok(())
        })));
        let is_complete = replica.write_state(&mut to);
        drop(to);
        hashed.recv().ok()?.filter(|_| is_complete)
    }

    /// Begins a snapshot of the live state. Above `buffer_bytes`, it goes straight into its file.
    fn save_live(
        &self,
        replica: &dyn AnyReplica,
        values: Vec<(Slot, Value)>,
        schedule: &mut SnapshotSchedule,
        buffer_bytes: u64,
    ) {
        let end = replica.next();
        let encoder = replica.snapshot_encoder();
        if let Some(jobs) = &self.jobs
            && let Some(encoder) = &encoder
            && encoder.bytes() > buffer_bytes
        {
            let (mut to, from) = pipe();
            let live = LiveState::Piped { end, bytes: encoder.bytes(), from };
            jobs.do_send(StoreJob(Box::new(|store| store.create(values, live))));
            // The store notices an incomplete state, and handles its own errors.
            encoder.write(&mut to).ok();
            if to.waited() > DISK_WAIT_MAX {
                schedule.on_slow_disk();
            }
            return;
        }
        // The snapshot store raises the alarm for a state without a complete encoding.
        let state = match encoder {
            Some(encoder) => {
                let mut state = Vec::with_capacity(encoder.bytes() as usize);
                encoder.write(&mut state).ok().map(|()| state.into())
            }
            None => replica.verify_encoding().ok().map(|()| replica.snapshot()),
        };
        let state = state.map(|state| (end, state));
        self.router.send_to_snapshot_store(SnapshotInput::Create { values, state });
    }
}

impl NodeStore for MemoryStore {
    fn watch_progress(&self) -> Option<ProgressScope> {
        None
    }
}

impl StateStore for MemoryStore {
    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError> {
        if !schedule.is_due() {
            return Ok(());
        }
        let upkeep = self.router.upkeep.status();
        let turn = upkeep.turn;
        // A replay may not reproduce a disputed state, which a backup or a peer must get.
        let is_disputed = upkeep.comparison.is_disputed();
        drop(upkeep);
        let needs_live_state = self.router.snapshots.needs_repair() || is_disputed;
        if !needs_live_state {
            schedule.skip_round(turn, self.router.chosen_log.retained.spare_bytes());
        }
        let Some(mut values) = schedule.due() else { return Ok(()) };
        // Under load, the replica may have passed the slot of every regular snapshot.
        if is_disputed {
            values.extend(schedule.take_later());
        }
        let is_current = values.last().is_none_or(|(last, _)| last.next() == replica.next());
        let uses_live_state = is_current && (schedule.encodes_live_state(turn) || needs_live_state);
        if !uses_live_state {
            self.router.send_to_snapshot_store(SnapshotInput::Create { values, state: None });
        } else if schedule.has_small_state() {
            self.save_live(replica, values, schedule, GROWN_BYTES_MAX);
        } else {
            self.pause_for(|| self.save_live(replica, values, schedule, LARGE_BYTES));
        }
        Ok(())
    }

    fn hash_live_state(&mut self, replica: &mut dyn AnyReplica) -> Option<StateHash> {
        self.pause_for(|| {
            self.hash_streamed(replica).or_else(|| hash_copy(&replica.copy_state(usize::MAX)?))
        })
    }

    fn replace(
        &mut self,
        live: &mut BoxedReplica,
        fetched: BoxedReplica,
    ) -> Result<(), ApplyError> {
        let old = std::mem::replace(live, fetched);
        // The allocator keeps the memory of the old state for this thread. The snapshot store needs
        // that of the fetched state for its next replay, or the node would occupy three states.
        if self.jobs.is_some() {
            self.pause_for(|| {
                drop(old);
                if live.snapshot_encoder().is_some_and(|encoder| encoder.bytes() > LARGE_BYTES) {
                    let encoder = thread::Builder::new().name("state-copy".to_owned());
                    live.reallocate(encoder.stack_size(STACK_BYTES));
                }
            });
        }
        self.report_release();
        Ok(())
    }

    fn discard(&self, _: Slot) {
        self.report_release();
    }
}

impl SnapshotKind for MemoryStore {
    fn has_exports(&self) -> bool {
        false
    }

    fn on_request(&self, request: SnapshotRequest) {
        match request {
            SnapshotRequest::Take => self.router.send_to_state_machine(ApplyInput::RequestSnapshot),
            // The log after each stored snapshot is always kept.
            SnapshotRequest::UpdateOffer => {}
        }
    }

    fn on_damage(&self) {
        self.on_request(SnapshotRequest::Take);
    }

    fn admits_read(&self, _: &SnapshotInput) -> bool {
        true
    }

    fn store_received(
        &self,
        snapshots: &mut Snapshots,
        _: &mut dyn AnyReplica,
        _: u64,
    ) -> Result<bool, Failure> {
        snapshots.store()?;
        Ok(true)
    }

    fn reports_releases(&self) -> bool {
        self.jobs.is_some()
    }

    fn on_stored(&self, files: Vec<Manifest>, fetched: Option<Restored>) {
        self.report_size(files.last().map_or(0, |newest| newest.bytes));
        self.router.send_local(LocalMessage::SnapshotsStored { snapshots: files });
        if let Some(restored) = fetched {
            self.router.send_local(LocalMessage::Restored(restored));
        }
    }
}

#[cfg(test)]
mod tests;
