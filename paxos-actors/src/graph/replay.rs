//! Drives the [`Applier`] of a starting node through its log.
//!
//! The replay commits during the start. It begins no snapshot and sends nothing, because no actor
//! runs yet.

use std::sync::Arc;
use std::time::Instant;

use paxos_core::internal::{Applied, DivergenceCheck, SnapshotSchedule};
use paxos_core::{Slot, Time, Value};

use crate::actors::state::database::commits::Committer;
use crate::applier::host::{ApplyHost, ApplyOutput};
use crate::applier::store::StateStore;
use crate::applier::{Applier, ApplyStep};
use crate::config::start_error::StartError;
use crate::database::progress::report_progress;
use crate::log::DiskSpace;
use crate::runtime::service::current_call::CurrentCall;
use crate::runtime::service::{AnyReplica, ApplyError, SlotWatch};

/// The name of the start in the log and in `RUST_LOG`.
pub(super) const LOG_TARGET: &str = "paxos_actors::start";

/// Applies slots until none is left, or one waits: for a verdict, for disk space, or because a
/// hook has failed in it. `free_bytes` is the free space on the disk of the log.
pub(super) fn replay(
    applier: &mut Applier,
    committer: Option<&mut Committer>,
    divergence: &mut DivergenceCheck,
    call: &Arc<CurrentCall>,
    free_bytes: u64,
) -> Result<(), StartError> {
    let begun = Instant::now();
    let space = committer.as_ref().map(|committer| committer.folder.space(0));
    let is_full = space == Some(DiskSpace::Full);
    let mut node = StartingNode { committer, is_full, free_bytes, divergence, call };
    let mut commands = 0;
    while let ApplyStep::Completed { applied, .. } = applier.replay(&mut node)? {
        commands += applied.outcomes.len();
    }
    if let Some(conflict) = applier.replica().type_conflict() {
        return Err(StartError::Types(conflict));
    }
    let seconds = begun.elapsed().as_secs_f64();
    tracing::info!(
        target: LOG_TARGET,
        commands, "commands after the snapshot applied in {seconds:.3} s"
    );
    Ok(())
}

/// A node in which no actor runs yet. It has no clock, begins no snapshot or export, and sends
/// nothing. Its fork check has already selected the slots, in [`Applier::learn`].
struct StartingNode<'a> {
    /// `None` if the state is in memory.
    committer: Option<&'a mut Committer>,
    /// Whether the disk has no room for a commit.
    is_full: bool,
    free_bytes: u64,
    divergence: &'a mut DivergenceCheck,
    call: &'a Arc<CurrentCall>,
}

impl ApplyHost for StartingNode<'_> {
    fn now(&self) -> Time {
        Time(0)
    }

    fn has_leader(&self) -> bool {
        false
    }

    fn store(&mut self) -> &mut dyn StateStore {
        self
    }

    fn send(&mut self, _: ApplyOutput) {}

    fn has_stopped(&self) -> bool {
        false
    }

    fn admit_value(&mut self, _: &Value) -> bool {
        true
    }

    fn on_applied(&mut self, replica: &dyn AnyReplica) {
        self.divergence.on_applied(replica.log_digest());
    }

    fn on_restored(&mut self, _: &dyn AnyReplica) {
        unreachable!("a node fetches no state before it runs")
    }

    fn run(
        &mut self,
        replica: &mut dyn AnyReplica,
        slot: Slot,
        value: &Value,
        watch: Option<SlotWatch<'_>>,
    ) -> Result<Applied, ApplyError> {
        self.call.in_slot(slot, || replica.apply(slot, value, watch))
    }
}

impl StateStore for StartingNode<'_> {
    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError> {
        match &mut self.committer {
            Some(_) if self.is_full => {}
            Some(committer) => self.is_full = !committer.commit_if_wanted(replica)?,
            None => schedule.skip_unless_overdue(self.free_bytes),
        }
        Ok(())
    }

    fn has_room(&self, replica: &dyn AnyReplica) -> bool {
        !self.is_full
            || self.committer.as_ref().is_none_or(|committer| !committer.is_at_limit(replica))
    }

    fn check(&self, replica: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        if let Some(committer) = &self.committer {
            committer.folder.check(replica)?;
            report_progress();
        }
        Ok(())
    }
}
