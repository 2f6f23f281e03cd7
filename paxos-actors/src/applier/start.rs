//! Creates the [`Applier`] of a starting node, and replays the log that follows its state.

use std::collections::BTreeMap;
use std::sync::Arc;

use paxos_core::internal::{
    AppliedSlots, EventBufferOptions, ForkCheck, GateOptions, Recovered, SnapshotSchedule,
    UpkeepInput,
};
use paxos_core::{Effect, Learner, Time};

use super::failed_hook::HookOptions;
use super::held::HeldEffects;
use super::host::{ApplyHost, ApplyOutput};
use super::results::{OnChangedResults, ResultKeeper};
use super::slot_runner::SlotRunner;
use super::watches::{WatchOptions, Watches};
use super::{Applier, ApplyStep};
use crate::log::difference::DifferenceFile;
use crate::log::{Disk, DiskError, Log, OpenError};
use crate::runtime::service::{ApplyError, BoxedReplica};
use crate::runtime::supervision::KeptEvents;

/// The [gate](paxos_core::internal::DropGate) of a starting node, before its replica exists.
pub struct OpenedGate(SlotRunner);

impl OpenedGate {
    /// Reads the [note](paxos_core::internal::SlotNote) and the
    /// [ledger](paxos_core::internal::DropLedger). Without a disk, the
    /// [gate](paxos_core::internal::DropGate) agrees to no drop. With `hooks`, the replica waits
    /// before a slot in which a hook keeps failing.
    ///
    /// # Errors
    /// If the disk fails, or if the ledger is lost.
    pub fn open(
        disk: Option<Box<dyn Disk + Send>>,
        options: GateOptions,
        hooks: Option<HookOptions>,
    ) -> Result<Self, OpenError> {
        SlotRunner::open(disk, options, hooks).map(OpenedGate)
    }
}

impl Applier {
    /// Takes the replica that a node has restored from its newest snapshot or commit.
    ///
    /// # Errors
    /// If the [gate](paxos_core::internal::DropGate) cannot store the drops of that state.
    pub fn new(
        replica: BoxedReplica,
        OpenedGate(mut runner): OpenedGate,
        snapshot_schedule: SnapshotSchedule,
        events: EventBufferOptions,
        log: &Log,
    ) -> Result<Self, ApplyError> {
        runner.on_state(&*replica)?;
        Ok(Applier {
            runner,
            results: None,
            difference: None,
            is_connected: false,
            is_paused: false,
            held: HeldEffects::new(log.evicted_log()),
            queued_bytes: 0,
            fetched: BTreeMap::new(),
            snapshot_schedule,
            log: log.evicted_log(),
            watches: Watches::new(WatchOptions::default(), events, replica.next()),
            waiting: BTreeMap::new(),
            advanced: (replica.time(), Time(0)),
            unreported: AppliedSlots::default(),
            drops: Arc::default(),
            key_limits: replica.key_limits(),
            key_warning_at: Time(0),
            timers: Vec::new(),
            replica,
        })
    }

    /// Continues with the events of the last run in this process, and leaves its own to the next.
    /// Call it before the replay.
    pub(crate) fn keep_events_in(&mut self, kept: KeptEvents) {
        self.watches.keep_events_in(kept);
    }

    /// The first pass over the chosen values of the log: the [gate](paxos_core::internal::DropGate)
    /// must know all verdicts before the first slot runs. Afterwards the learner knows all these
    /// slots, and those that precede a fork wait for [`replay`](Self::replay).
    ///
    /// # Errors
    /// Disk errors, and damage.
    pub fn learn(
        &mut self,
        learner: &mut Learner,
        recovered: &Recovered,
        forks: &ForkCheck,
    ) -> Result<(), DiskError> {
        let Some(log) = self.log.as_mut().filter(|_| recovered.is_evicted()) else {
            let chosen = learner.chosen(self.replica.next());
            for (slot, value) in chosen.filter(|(slot, _)| forks.replays(*slot)) {
                self.runner.on_chosen(slot, value)?;
                self.held.push(Effect::Apply { slot, value: value.clone() });
            }
            return Ok(());
        };
        while let page = log.advance(learner)?
            && !page.is_empty()
        {
            for (slot, value) in page.into_iter().filter(|(slot, _)| forks.replays(*slot)) {
                self.runner.on_chosen(slot, &value)?;
                self.held.push_logged(slot, value);
            }
        }
        Ok(())
    }

    /// Compares the replay with the results of the previous run, and records those of this one.
    /// Call it between [`learn`](Self::learn) and the replay.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn keep_results_in(
        &mut self,
        disk: Box<dyn Disk + Send>,
        log: &Log,
        policy: OnChangedResults,
    ) -> Result<(), DiskError> {
        self.difference = disk.for_replica().map(DifferenceFile::open).transpose()?;
        let learned = self.learned_end();
        let retained = log.retained().clone();
        self.results = Some(ResultKeeper::open(disk, retained, &*self.replica, learned, policy)?);
        Ok(())
    }

    /// A [`step`](Self::step) of the second pass. No timer runs yet, so it reads its own pages.
    ///
    /// # Errors
    /// If the service, its store or the disk fails.
    pub fn replay(&mut self, host: &mut dyn ApplyHost) -> Result<ApplyStep, ApplyError> {
        if let Some(log) = &self.log {
            log.evict_replayed(&mut self.snapshot_schedule);
        }
        self.held.read_page()?;
        self.step(host)
    }

    /// Ends the start. The other parts of the node run now. They have started from the replayed
    /// state, and have received no output of the replay.
    pub fn connect(&mut self, host: &mut dyn ApplyHost) {
        self.is_connected = true;
        self.unreported = AppliedSlots::default();
        self.drops = Arc::default();
        self.key_limits = self.replica.key_limits();
        self.advanced = (self.replica.time(), host.now());
        host.send(ApplyOutput::Upkeep(UpkeepInput::Keys(Box::new(self.replica.key_usage()))));
        host.on_restored(&*self.replica);
        self.runner.connect(host.now());
        if let Some(results) = &mut self.results {
            results.connect(host.now());
        }
        self.report_failed_hook(host);
        self.limit_held(host);
    }
}
