//! Checks the slots that a replica runs again, and records the results of all its slots.

use std::time::Duration;

use paxos_core::internal::{
    ComparisonInput, LiveDigest, LogDigest, ReplayCheck, ResultPoint, StateCopy, StateHash,
    UpkeepInput,
};
use paxos_core::{Slot, Time};

use super::LOG_TARGET;
use super::host::{ApplyHost, ApplyOutput};
use super::store::hash_copy;
use crate::log::results::ResultFiles;
use crate::log::{Disk, DiskError, RetainedLog, is_temporary};
use crate::runtime::service::{AnyReplica, ApplyError};

/// A state is small if its encoding has at most this many bytes. Each point then has its hash.
const SMALL_STATE_BYTES: usize = 256 << 10;

/// The same limit at a clean stop, where a pause delays no client.
const STATE_BYTES_AT_STOP: usize = 16 << 20;

/// After a state has turned out to be large, the next attempt waits at least this long.
const LARGE_STATE_PAUSE: Duration = Duration::from_secs(10);

/// A replica that catches up passes many seconds of replicated time at once. It still makes only
/// one point within this time.
const POINT_PAUSE: Duration = Duration::from_millis(500);

/// A point with this many slots is full. A backup gets whole points, so they must fit its frames.
const POINT_SLOTS_MAX: usize = 4096;

/// What a node does if a replay reaches other results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnChangedResults {
    /// It stops, and leaves its files as they are.
    Refuse,
    /// It logs a warning, and continues with the new results.
    Accept,
}

/// Each run records all slots from its first one on. It replaces the files of the previous run
/// once its replay has passed them, so one file never mixes the results of two programs.
pub(super) struct ResultKeeper {
    check: ReplayCheck,
    policy: OnChangedResults,
    files: ResultFiles,
    /// The points that the files lack, oldest first.
    unwritten: Vec<ResultPoint>,
    /// The replica after the point that waits for the hash of its state.
    hashing: Option<LogDigest>,
    /// The second of replicated time in which the last slot lies.
    second: u64,
    /// The earliest time for a point after a slot; `None` until the node has started.
    point_at: Option<Time>,
    /// The earliest time for a copy of the state.
    copy_at: Time,
    /// The size of the last copy.
    copy_bytes: usize,
}

impl ResultKeeper {
    /// Reads the results of the previous run. The node knows all chosen slots below `learned`.
    pub(super) fn open(
        mut disk: Box<dyn Disk + Send>,
        log: RetainedLog,
        replica: &dyn AnyReplica,
        learned: Slot,
        policy: OnChangedResults,
    ) -> Result<Self, DiskError> {
        let types = replica.result_types();
        let mut check = ReplayCheck::new(types.clone(), replica.next());
        for record in ResultFiles::read(&mut *disk)? {
            check.expect(record, replica.next());
        }
        check.will_reach(learned);
        Ok(ResultKeeper {
            check,
            policy,
            files: ResultFiles::new(disk, types, log),
            unwritten: Vec::new(),
            hashing: None,
            second: 0,
            point_at: None,
            copy_at: Time(0),
            copy_bytes: 0,
        })
    }

    /// The node has started.
    pub(super) fn connect(&mut self, now: Time) {
        self.point_at = Some(now);
    }

    /// Invariant: this precedes every reply, answer, event, commit and snapshot with the slot.
    pub(super) fn on_slot(
        &mut self,
        slot: Slot,
        replica: &mut dyn AnyReplica,
        host: &mut dyn ApplyHost,
    ) -> Result<(), ApplyError> {
        let result = replica.slot_result();
        if !self.check.is_done()
            && let Err(changed) = self.check.on_slot(slot, result, || hash_state(replica))
        {
            if self.policy == OnChangedResults::Refuse {
                return Err(ApplyError::ChangedResults(changed));
            }
            tracing::warn!(
                target: LOG_TARGET,
                "{}. The node accepts that, as `serve` only does with --allow-differences",
                changed.finding()
            );
            self.check.end();
        }
        self.open_point(slot).slots.push(result);
        // The timers of a busy node are late, so the slots themselves must cause points.
        let second = replica.time().0 / 1_000_000;
        if std::mem::replace(&mut self.second, second) != second
            && self.point_at.is_some_and(|at| at <= host.now())
        {
            self.point_at = Some(host.now().after(POINT_PAUSE));
            self.make_point(replica, host)?;
        }
        Ok(())
    }

    /// A fetched state has replaced the replica, so no earlier result leads to it.
    pub(super) fn on_restored(&mut self) {
        self.check.end();
        self.files.disown();
        self.unwritten.clear();
        self.hashing = None;
    }

    /// Records the slots since the last point, if there are any.
    pub(super) fn make_point(
        &mut self,
        replica: &mut dyn AnyReplica,
        host: &mut dyn ApplyHost,
    ) -> Result<(), DiskError> {
        if self.unwritten.is_empty() || self.hashing.is_some() || !self.check.is_done() {
            return Ok(());
        }
        host.begin_call();
        let copy = self.copy_small_state(replica, host.now());
        host.end_call();
        let Some(copy) = copy else {
            return self.write(self.unwritten.len(), host);
        };
        self.hashing = Some(replica.log_digest());
        host.send(ApplyOutput::HashState(copy));
        Ok(())
    }

    /// The driver has hashed the copy of the state before slot `next`.
    pub(super) fn on_hashed(
        &mut self,
        next: Slot,
        hash: Option<StateHash>,
        host: &mut dyn ApplyHost,
    ) -> Result<(), DiskError> {
        let Some(log) = self.hashing.take_if(|log| log.next() == next) else { return Ok(()) };
        if let Some(hash) = hash {
            let digest = ComparisonInput::Digest(LiveDigest::new(log, hash), Duration::ZERO);
            host.send(ApplyOutput::Upkeep(UpkeepInput::Comparison(digest)));
        }
        let count = self.unwritten.partition_point(|point| point.end() <= next);
        self.unwritten[count - 1].state = hash;
        self.write(count, host)
    }

    /// Records all slots and the state, durably. The replica must run no further slot.
    pub(super) fn close(
        &mut self,
        replica: &mut dyn AnyReplica,
        host: &mut dyn ApplyHost,
    ) -> Result<(), DiskError> {
        let has_slots = self.files.is_own() || !self.unwritten.is_empty();
        if !has_slots || !self.check.is_done() {
            return Ok(());
        }
        let may_fit = self.copy_bytes <= STATE_BYTES_AT_STOP;
        self.open_point(replica.next()).state = may_fit.then(|| hash_state(replica)).flatten();
        self.write(self.unwritten.len(), host)?;
        if self.files.is_own() { self.files.sync() } else { Ok(()) }
    }

    /// The point that takes this slot.
    fn open_point(&mut self, slot: Slot) -> &mut ResultPoint {
        let is_closed = |point: &ResultPoint| {
            point.slots.len() == POINT_SLOTS_MAX
                || point.state.is_some()
                || self.hashing.is_some_and(|log| log.next() == slot)
        };
        if self.unwritten.last().is_none_or(is_closed) {
            self.unwritten.push(ResultPoint { first: slot, slots: Vec::new(), state: None });
        }
        self.unwritten.last_mut().expect("a point was just added")
    }

    fn copy_small_state(&mut self, replica: &mut dyn AnyReplica, now: Time) -> Option<StateCopy> {
        if now < self.copy_at {
            return None;
        }
        let copy = replica.copy_state(SMALL_STATE_BYTES);
        self.copy_bytes = copy.as_ref().map_or(0, StateCopy::size);
        let excess = copy.as_ref().map_or(1, |copy| copy.size() / SMALL_STATE_BYTES);
        // An own `snapshot` can be far larger than what serde shows of the state. A pause that
        // grows with the size keeps the cost of the attempts constant.
        self.copy_at = now.after(LARGE_STATE_PAUSE.saturating_mul(excess as u32));
        copy.filter(|_| excess == 0)
    }

    /// Writes the oldest points. Without space or descriptors, they wait for the next attempt.
    fn write(&mut self, count: usize, host: &mut dyn ApplyHost) -> Result<(), DiskError> {
        // A stalled disk is no fault of the service.
        host.end_call();
        match self.files.write(&self.unwritten[..count]) {
            Err(error) if error.is_no_space() || is_temporary(&error) => return Ok(()),
            written => written?,
        }
        host.send(ApplyOutput::Results(self.unwritten.drain(..count).collect()));
        Ok(())
    }
}

/// The hash of the present state, unless it is too large for a point at a stop.
pub(crate) fn hash_state(replica: &mut dyn AnyReplica) -> Option<StateHash> {
    let copy = replica.copy_state(STATE_BYTES_AT_STOP);
    hash_copy(&copy.filter(|copy| copy.size() <= STATE_BYTES_AT_STOP)?)
}
