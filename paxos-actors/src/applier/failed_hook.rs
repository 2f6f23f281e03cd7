//! Lets a replica wait before a slot in which a hook keeps failing. No drop removes a hook, so each
//! start would otherwise end in that slot, before the node could report the reason.
//!
//! After an unclean end, a run records each hook of its first new slot before it calls it. So the
//! record also outlasts an abort or a stack overflow. The next start finds it, and stays before the
//! slot for a while, with an intact replica.
//!
//! Invariant: the record only delays a slot, and the [gate](paxos_core::internal::DropGate) never
//! learns of it. It needs no sync, and errors of its file are only logged.
//!
//! The wait only delays a slot that the gate has admitted. For the safety of drops, the replica is
//! just slow.

use std::time::Duration;

use paxos_core::internal::HookWait;
use paxos_core::{Slot, Time};
use serde::{Deserialize, Serialize};

use crate::log::drop_files::HOOK_RECORD;
use crate::log::stored_gate::StoredGate;
use crate::log::{Disk, DiskError};
use crate::runtime::failure_reports::LOG_TARGET;

/// The first wait doubles with each further failure, up to this many times its length.
const WAIT_FACTOR_MAX: u32 = 6;

/// The settings with which a replica waits before a failing hook.
#[derive(Clone, Copy, Debug)]
pub struct HookOptions {
    /// Identifies the program. A record of another one causes no wait: it may be corrected.
    pub program: u64,
    /// The first wait.
    pub first_wait: Duration,
}

/// The hook that has failed in earlier runs, if any, and the slot in which this run looks for one.
pub(super) struct HookWatch {
    disk: Box<dyn Disk + Send>,
    options: HookOptions,
    /// No run has completed this slot.
    first_new: Slot,
    /// The record of the last run, if it concerns this program and a new slot.
    found: Option<HookRecord>,
    /// The end of the wait; `None` while the node starts.
    retry_at: Option<Time>,
}

/// Records the hooks of one attempt at a slot.
pub(super) struct HookAttempt {
    disk: Box<dyn Disk + Send>,
    record: HookRecord,
    /// Whether the file has `record`.
    is_stored: bool,
}

#[derive(Serialize, Deserialize)]
struct HookRecord {
    failure: HookWait,
    program: u64,
    /// The number of runs that have recorded a failure in this slot.
    attempts: u32,
}

impl HookWatch {
    /// `None` if the last run has neither failed nor waited.
    pub(super) fn open(
        mut disk: Box<dyn Disk + Send>,
        options: HookOptions,
        gate: &StoredGate,
    ) -> Option<Self> {
        let bytes = disk.read(HOOK_RECORD).ok();
        if bytes.is_none() && gate.was_closed() {
            return None;
        }
        let first_new = gate.gate().note().completed_below;
        // A program that cannot replay a completed slot must not run. It would offer its version,
        // and the upgrade to it would become final.
        let applies = |record: &HookRecord| {
            record.program == options.program && record.failure.slot >= first_new
        };
        let found = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).filter(applies);
        Some(HookWatch { disk, options, first_new, found, retry_at: None })
    }

    /// The node has started, so the wait begins.
    pub(super) fn begin_wait(&mut self, now: Time) {
        let attempts = self.found.as_ref().map_or(0, |record| record.attempts);
        let factor = 2u32.saturating_pow(attempts.saturating_sub(1)).min(WAIT_FACTOR_MAX);
        self.retry_at = Some(now.after(self.options.first_wait * factor));
    }

    /// The failure for which a replica before the slot `next` waits, or tries that slot again.
    pub(super) fn failure(&self, next: Slot) -> Option<&HookWait> {
        let HookRecord { failure, attempts, .. } = self.found.as_ref()?;
        // A single end without a cause may have been a kill.
        let repeats = failure.cause.is_some() || *attempts > 1;
        (repeats && failure.slot == next).then_some(failure)
    }

    /// Whether the replica must not run this slot yet.
    pub(super) fn delays(&self, slot: Slot, now: Time) -> bool {
        self.failure(slot).is_some() && self.retry_at.is_none_or(|at| now < at)
    }

    /// `None` if an earlier run has completed the slot.
    pub(super) fn attempt(&self, slot: Slot) -> Option<HookAttempt> {
        let disk = (slot >= self.first_new).then(|| self.disk.for_replica())??;
        let earlier = self.found.as_ref().filter(|record| record.failure.slot == slot);
        let record = HookRecord {
            failure: HookWait { slot, hook: String::new(), cause: None },
            program: self.options.program,
            attempts: earlier.map_or(1, |record| record.attempts.saturating_add(1)),
        };
        Some(HookAttempt { disk, record, is_stored: false })
    }

    /// The replica has completed a slot. Returns whether the watch has ended with that.
    pub(super) fn ends_with(&mut self, slot: Slot) -> bool {
        if slot >= self.first_new {
            remove(&mut *self.disk);
        }
        slot >= self.first_new
    }
}

impl HookAttempt {
    /// A hook begins, or has failed with this cause. Only the first failure counts.
    pub(super) fn on_hook(&mut self, hook: &str, cause: Option<&str>) {
        let failure = &mut self.record.failure;
        let is_known = self.is_stored && failure.hook == hook && cause.is_none();
        if is_known || failure.cause.is_some() {
            return;
        }
        hook.clone_into(&mut failure.hook);
        failure.cause = cause.map(str::to_owned);
        self.is_stored = true;
        let bytes = serde_json::to_vec(&self.record).expect("plain data always encodes");
        let created = self.disk.create(HOOK_RECORD, bytes.len() as u64);
        log_error(created.and_then(|()| self.disk.write_at(HOOK_RECORD, 0, &bytes)));
    }

    /// No hook runs now. A later end of the process has another cause.
    pub(super) fn on_return(&mut self) {
        if self.record.failure.cause.is_none() && std::mem::take(&mut self.is_stored) {
            remove(&mut *self.disk);
        }
    }
}

fn remove(disk: &mut dyn Disk) {
    log_error(disk.remove(HOOK_RECORD));
}

fn log_error(outcome: Result<(), DiskError>) {
    if let Err(error) = outcome
        && !error.is_not_found()
    {
        tracing::warn!(target: LOG_TARGET, %error, "cannot record the running hook");
    }
}
