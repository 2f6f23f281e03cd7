//! Runs slots as the [`DropGate`] allows, and logs [holds](paxos_core::internal::SlotHold) and
//! drops.

use std::cell::RefCell;
use std::rc::Rc;

use paxos_core::internal::{
    Applied, CommandPlace, DropGate, GateDecision, GateOptions, HookWait, SlotAttempt,
};
use paxos_core::{Slot, Time, Value};
use paxos_net::internal::FailedCommand;

use super::failed_hook::{HookOptions, HookWatch};
use super::host::ApplyHost;
use crate::log::stored_gate::StoredGate;
use crate::log::{Disk, DiskError, OpenError};
use crate::runtime::failure_reports::{FailureReports, LOG_TARGET};
use crate::runtime::service::{AnyReplica, ApplyError, SlotWatch};

/// For each slot: [`admit`](Self::admit), [`run`](Self::run), the check of the store, and
/// [`complete`](Self::complete).
pub(super) struct SlotRunner {
    stored: StoredGate,
    reports: FailureReports,
    /// `None` unless a hook may have ended the last run, and the first new slot is still to come.
    hooks: Option<HookWatch>,
    /// Whether the slot that was admitted last is watched.
    is_watched: bool,
    /// This run has logged a [hold](paxos_core::internal::SlotHold), and is not past its slot yet.
    has_logged_hold: bool,
    /// An earlier run has logged the drops below this slot.
    replays_below: Slot,
}

impl SlotRunner {
    pub(super) fn open(
        disk: Option<Box<dyn Disk + Send>>,
        options: GateOptions,
        hook_options: Option<HookOptions>,
    ) -> Result<Self, OpenError> {
        let same_disk = || disk.as_ref().and_then(|disk| disk.for_replica());
        let reports = FailureReports::new(same_disk());
        let for_hooks = hook_options.and_then(|options| Some((same_disk()?, options)));
        let stored = StoredGate::open(disk, options)?;
        let hooks = for_hooks.and_then(|(disk, options)| HookWatch::open(disk, options, &stored));
        let replays_below = stored.gate().note().completed_below;
        Ok(SlotRunner {
            stored,
            reports,
            hooks,
            is_watched: false,
            has_logged_hold: false,
            replays_below,
        })
    }

    pub(super) fn gate(&self) -> &DropGate {
        self.stored.gate()
    }

    pub(super) fn stored(&mut self) -> &mut StoredGate {
        &mut self.stored
    }

    pub(super) fn failed_command(&mut self, place: CommandPlace) -> Option<FailedCommand> {
        self.reports.read(place)
    }

    /// The node has started.
    pub(super) fn connect(&mut self, now: Time) {
        if let Some(hooks) = &mut self.hooks {
            hooks.begin_wait(now);
        }
    }

    /// The hook that keeps failing in the slot `next`.
    pub(super) fn failed_hook(&self, next: Slot) -> Option<&HookWait> {
        self.hooks.as_ref()?.failure(next)
    }

    /// Passes a chosen value to the [gate](DropGate). The value may drop a command of an earlier
    /// slot.
    pub(super) fn on_chosen(&mut self, slot: Slot, value: &Value) -> Result<(), DiskError> {
        self.stored.update(|gate| gate.on_chosen(slot, value))
    }

    /// The replica continues with this stored or fetched state.
    pub(super) fn on_state(&mut self, replica: &dyn AnyReplica) -> Result<(), ApplyError> {
        let drops = replica.drop_history().places().iter().copied();
        self.stored.update(|gate| gate.on_state(replica.next(), drops))?;
        self.report_end_of_hold();
        Ok(())
    }

    /// Whether the replica may run its next slot, which has this value.
    pub(super) fn admit(
        &mut self,
        replica: &mut dyn AnyReplica,
        value: &Value,
        host: &dyn ApplyHost,
    ) -> Result<bool, ApplyError> {
        let slot = replica.next();
        let had_hold = self.gate().holds();
        let decision =
            self.stored.admit(slot, replica.framework_version(), replica.configurations())?;
        if decision == GateDecision::Wait {
            if !had_hold && self.gate().holds() {
                self.report_hold(replica, value);
            }
            return Ok(false);
        }
        if self.hooks.as_ref().is_some_and(|hooks| hooks.delays(slot, host.now())) {
            return Ok(false);
        }
        for place in self.gate().ledger().drops_in(slot, slot.next()) {
            replica.plan_drops(&[place]);
        }
        self.is_watched = decision == GateDecision::RunWatched;
        Ok(true)
    }

    /// Applies the admitted slot.
    pub(super) fn run(
        &mut self,
        replica: &mut dyn AnyReplica,
        slot: Slot,
        value: &Value,
        host: &mut dyn ApplyHost,
    ) -> Result<Applied, ApplyError> {
        let attempt = self.hooks.as_ref().and_then(|hooks| hooks.attempt(slot));
        if !self.is_watched && attempt.is_none() {
            return host.run(replica, slot, value, None);
        }
        let attempt = attempt.map(|attempt| Rc::new(RefCell::new(attempt)));
        let end_hook = || {
            if let Some(attempt) = &attempt {
                attempt.borrow_mut().on_return();
            }
        };
        let mut noted = Ok(());
        let mut on_command = |index: Option<u32>| {
            end_hook();
            if self.is_watched && noted.is_ok() {
                noted = self.stored.update(|gate| gate.on_command(index));
            }
        };
        let reports = self.is_watched.then(|| self.reports.clone());
        let recording = attempt.clone();
        let watch = SlotWatch {
            on_command: &mut on_command,
            on_failure: Rc::new(move |command, cause: &str| {
                if let Some(mut reports) = reports.clone() {
                    reports.store(slot, command, Some(cause));
                }
            }),
            on_hook: Rc::new(move |hook, cause: Option<&str>| {
                if let Some(attempt) = &recording {
                    attempt.borrow_mut().on_hook(hook, cause);
                }
            }),
        };
        let applied = host.run(replica, slot, value, Some(watch));
        end_hook();
        let applied = applied?;
        noted?;
        Ok(applied)
    }

    /// Invariant: this precedes every reply, answer, event, commit and snapshot with the slot.
    pub(super) fn complete(&mut self, slot: Slot) -> Result<(), ApplyError> {
        self.stored.update(|gate| gate.on_completed(slot))?;
        self.hooks.take_if(|hooks| hooks.ends_with(slot));
        if slot >= self.replays_below {
            self.report_drops(slot);
        }
        self.report_end_of_hold();
        Ok(())
    }

    /// Only for a completed slot: one with a second bad command begins several times.
    fn report_drops(&self, slot: Slot) {
        for place in self.gate().ledger().drops_in(slot, slot.next()) {
            tracing::warn!(
                target: LOG_TARGET,
                slot = slot.0, index = place.index,
                "the cluster has dropped a command at which every replica had failed"
            );
        }
    }

    fn report_end_of_hold(&mut self) {
        if std::mem::take(&mut self.has_logged_hold) {
            tracing::info!(target: LOG_TARGET, "this node is past the failed slot, and resumes");
        }
    }

    /// After an abort or a kill, the failed run has left no report.
    fn report_hold(&mut self, replica: &dyn AnyReplica, value: &Value) {
        let Some(SlotAttempt { round, blamed: Some(index), .. }) = self.gate().ledger().attempt
        else {
            return;
        };
        let slot = replica.next();
        tracing::warn!(
            target: LOG_TARGET,
            slot = slot.0, index,
            "this node has failed in a command, and waits until the other replicas have tried it. \
             Without a verdict, it asks for a retry in {} s",
            self.gate().hold_time(round).as_secs()
        );
        self.has_logged_hold = true;
        if self.reports.read(CommandPlace { slot, index }).is_none()
            && let Some(command) = replica.command_in(value, index)
        {
            self.reports.store(slot, command, None);
        }
    }
}
