//! The surroundings of the production [`Applier`] in a simulated node.

use std::any::Any;
use std::collections::VecDeque;

use paxos_actors::internal::{
    AnyReplica, Applier, ApplyError, ApplyHost, ApplyOutput, DiskOperation, SlotWatch, StateStore,
};
use paxos_core::internal::{Applied, ForkCheck, Replica, SnapshotSchedule, UpkeepStatus};
use paxos_core::{NodeId, Slot, StateMachine, Time, Value};

use super::failing_commands::Defects;
use super::planted_bug::PlantedBug;
use super::services::Services;
use super::snapshots::EncodedState;
use super::world::World;

/// What the applier and its store have sent, until the world handles it.
#[derive(Debug)]
pub(super) enum ReplicaOutput {
    Applier(ApplyOutput),
    /// A snapshot is due after these values. It has the live state, or is rebuilt from them.
    Snapshot(Vec<(Slot, Value)>, Option<EncodedState>),
    /// The node makes no regular snapshot below this slot.
    SkippedBelow(Slot),
}

/// What the commands of a slot have done, in a run with failing commands.
#[derive(Debug, Default)]
pub(super) struct CommandLog {
    /// The indexes of the commands that have changed the state.
    pub(super) executed: Vec<u32>,
    /// Whether some program fails at one of them.
    pub(super) has_defect: bool,
    /// The first call in which this program fails.
    failure: Option<FailedCall>,
}

#[derive(Clone, Copy, Debug)]
enum FailedCall {
    Command(Slot, u64),
    Hook(Slot),
}

/// A simulated node during one call of its applier.
pub(super) struct SimulatedHost<'a> {
    me: NodeId,
    now: Time,
    upkeep: &'a UpkeepStatus,
    /// `None` during the replay at a start, which has selected its slots already.
    forks: Option<&'a mut ForkCheck>,
    /// The failing commands, and the program of this process. `None` in runs without them.
    defects: Option<(&'a Defects, u64)>,
    outputs: &'a mut VecDeque<ReplicaOutput>,
    /// The slot that has run since the last call of the store.
    new_slot: Option<(Slot, Value)>,
    pub(super) commands: CommandLog,
    pub(super) bug: &'a mut dyn PlantedBug,
}

/// The replica of a simulated node, with its type.
pub(super) fn typed(replica: &dyn AnyReplica) -> &Replica<Services> {
    (replica as &dyn Any).downcast_ref().expect("every simulated replica runs `Services`")
}

/// The replica of a simulated node, for a change that needs its type.
pub(super) fn typed_mut(replica: &mut dyn AnyReplica) -> &mut Replica<Services> {
    (replica as &mut dyn Any).downcast_mut().expect("every simulated replica runs `Services`")
}

impl World<'_> {
    /// Calls the applier of a node. Returns `None` if the node does not run, or if its process ends
    /// in the call. The outputs wait for [`World::perform_outputs`].
    pub(super) fn call_applier<T>(
        &mut self,
        node: NodeId,
        call: impl FnOnce(&mut Applier, &mut SimulatedHost<'_>) -> Result<T, ApplyError>,
    ) -> Result<Option<T>, String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(None) };
        let mut host = SimulatedHost {
            me: node,
            now: self.hosts[&node].clock.time_at(self.now),
            upkeep: running.upkeep.status(),
            forks: if running.is_starting { None } else { Some(&mut running.forks) },
            defects: self.plan.failing_commands.map(|_| (&self.defects, self.hosts[&node].program)),
            outputs: &mut running.outputs,
            new_slot: None,
            commands: CommandLog::default(),
            bug: self.bug,
        };
        match call(&mut running.applier, &mut host) {
            Ok(result) => Ok(Some(result)),
            Err(error) => {
                let failure = host.commands.failure;
                self.end_process(node, error, failure).map(|()| None)
            }
        }
    }

    fn end_process(
        &mut self,
        node: NodeId,
        error: ApplyError,
        failure: Option<FailedCall>,
    ) -> Result<(), String> {
        match (error, failure) {
            (_, Some(FailedCall::Hook(slot))) => self.fail_in_hook(node, slot),
            (_, Some(FailedCall::Command(slot, command))) => {
                self.fail_in_command(node, slot, command);
                Ok(())
            }
            // No simulated fault fails a read, so the log has lacked an evicted value.
            (ApplyError::Disk(error), None) if error.operation == DiskOperation::Read => {
                Err(format!("replication: {node}: {error}"))
            }
            (ApplyError::Disk(error), None) => self.stop_on_error(node, &error),
            (ApplyError::ChangedResults(changed), None) => {
                Err(format!("replay: {node} refuses to run: {}", changed.finding()))
            }
            (error, None) => Err(format!("replication: {node} cannot apply a slot: {error:?}")),
        }
    }
}

impl ApplyHost for SimulatedHost<'_> {
    fn now(&self) -> Time {
        self.now
    }

    fn has_leader(&self) -> bool {
        self.upkeep.leader.is_some()
    }

    fn store(&mut self) -> &mut dyn StateStore {
        self
    }

    fn send(&mut self, output: ApplyOutput) {
        self.outputs.push_back(ReplicaOutput::Applier(output));
    }

    fn has_stopped(&self) -> bool {
        self.forks.as_ref().is_some_and(|forks| forks.has_stopped(self.me))
    }

    fn admit_value(&mut self, value: &Value) -> bool {
        self.forks.as_mut().is_none_or(|forks| forks.admit_value(value))
    }

    fn on_applied(&mut self, replica: &dyn AnyReplica) {
        if let Some(forks) = &mut self.forks {
            forks.on_applied(replica.lineage(), replica.date());
        }
    }

    fn on_restored(&mut self, replica: &dyn AnyReplica) {
        if let Some(forks) = &mut self.forks {
            forks.on_restored(replica.lineage(), replica.date());
        }
    }

    /// It catches no panics, because assertions of the product detect some planted bugs.
    fn run(
        &mut self,
        replica: &mut dyn AnyReplica,
        slot: Slot,
        value: &Value,
        mut watch: Option<SlotWatch<'_>>,
    ) -> Result<Applied, ApplyError> {
        let replica = typed_mut(replica);
        self.new_slot = Some((slot, value.clone()));
        self.bug.live_replica(self.me, replica);
        let Some((defects, program)) = self.defects else {
            return self.bug.apply(self.me, replica, slot, value).map_err(ApplyError::Undecodable);
        };
        // Nothing panics at a failing command. The slot runs on without further notes, and then the
        // process ends before it reveals anything.
        let log = &mut self.commands;
        if defects.hooks.fails(slot, program) {
            watch.inspect(|watch| (watch.on_hook)("on_timer", Some("a simulated panic")));
            log.failure = Some(FailedCall::Hook(slot));
            return Err(ApplyError::Aborted);
        }
        let mut begun = None;
        let applied = replica.apply_watched(slot, value, &mut |machine: &mut Services, index| {
            // The growth of the sum shows which command has run.
            let sum = machine.query(());
            if let Some((index, earlier)) = begun
                && sum > earlier
            {
                let command = sum - earlier;
                log.executed.push(index);
                log.has_defect |= defects.contains(command);
                if defects.fails(command, self.me, program) {
                    log.failure.get_or_insert(FailedCall::Command(slot, command));
                }
            }
            begun = index.map(|index| (index, sum));
            if let Some(watch) = &mut watch
                && log.failure.is_none()
            {
                (watch.on_command)(index);
            }
        });
        let applied = applied.map_err(ApplyError::Undecodable)?;
        if log.failure.is_some() { Err(ApplyError::Aborted) } else { Ok(applied) }
    }
}

impl StateStore for SimulatedHost<'_> {
    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError> {
        let replica = typed(replica);
        if let Some((slot, value)) = self.new_slot.take() {
            self.bug.on_scheduled(schedule, replica, slot, &value);
        }
        // A starting node begins no snapshot.
        if self.forks.is_none() || !schedule.is_due() {
            return Ok(());
        }
        schedule.skip_round(self.upkeep.turn, u64::MAX);
        if let Some(values) = schedule.due() {
            let is_current = values.last().is_none_or(|(last, _)| last.next() == replica.next());
            let is_direct = is_current && schedule.encodes_live_state(self.upkeep.turn);
            let state = is_direct.then(|| EncodedState::of(replica));
            self.outputs.push_back(ReplicaOutput::Snapshot(values, state));
        } else {
            self.outputs.push_back(ReplicaOutput::SkippedBelow(replica.next()));
        }
        Ok(())
    }
}
