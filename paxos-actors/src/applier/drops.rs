//! Connects the [gate](DropGate) of the replica to the peers, the upkeep and the snapshot store.

use std::sync::Arc;

use paxos_core::NodeId;
use paxos_core::internal::{
    CommandPlace, DropGate, DropMessage, DropOutput, DropStatus, UpkeepInput,
};
use paxos_net::internal::FailedCommand;

use super::Applier;
use super::host::{ApplyHost, ApplyOutput, ApplyTimer};
use crate::runtime::failure_reports::LOG_TARGET;
use crate::runtime::service::ApplyError;
use crate::runtime::stuck_call::StuckCall;

impl Applier {
    /// Passes a message of another replica to the [gate](DropGate). The driver then tries further
    /// steps.
    ///
    /// # Errors
    /// If the gate cannot store what it learns.
    pub fn on_drop_message(
        &mut self,
        from: NodeId,
        message: DropMessage,
        host: &mut dyn ApplyHost,
    ) -> Result<(), ApplyError> {
        if let Some(answer) = self.runner.stored().update(|gate| gate.on_message(from, message))? {
            host.send(ApplyOutput::Upkeep(UpkeepInput::Drops(answer)));
        }
        Ok(())
    }

    /// Polls the [gate](DropGate) if it needs that and no timer will, and reports its wait.
    ///
    /// # Errors
    /// If the gate cannot store its [note](paxos_core::internal::SlotNote).
    pub(crate) fn poll_gate(&mut self, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        let framework = self.replica.framework_version();
        if !self.will_poll() && self.gate().needs_polls(framework) {
            let now = host.now();
            let has_leader = host.has_leader();
            let poll = |gate: &mut DropGate| gate.poll(now, framework, has_leader);
            for output in self.runner.stored().update(poll)? {
                host.send(ApplyOutput::Upkeep(UpkeepInput::Drops(output)));
            }
            self.start_timer(ApplyTimer::PollGate, DropGate::POLL_INTERVAL, host);
        }
        if self.will_poll() || self.drops.wait.is_some() {
            let wait = self.gate().wait(host.now());
            if wait != self.drops.wait {
                self.publish_drops(DropStatus { wait, ..DropStatus::clone(&self.drops) }, host);
            }
        }
        let lacks_space = !self.held.is_empty() && self.runner.stored().lacks_space();
        if lacks_space != self.drops.lacks_space {
            self.publish_drops(DropStatus { lacks_space, ..DropStatus::clone(&self.drops) }, host);
        }
        self.report_failed_hook(host);
        Ok(())
    }

    /// The [gate](DropGate) of the replica.
    pub fn gate(&self) -> &DropGate {
        self.runner.gate()
    }

    /// The report of a command at which this replica has failed.
    pub(crate) fn failed_command(&mut self, place: CommandPlace) -> Option<FailedCommand> {
        self.runner.failed_command(place)
    }

    /// Invariant: the snapshot store knows a drop before it gets the value of its slot.
    pub(super) fn report_new_drops(&mut self, host: &mut dyn ApplyHost) {
        let history = self.replica.drop_history();
        let count = history.places().len() as u64;
        if count == self.drops.count {
            return;
        }
        host.send(ApplyOutput::Drops(history.places().to_vec()));
        let recent = history.recent().to_vec();
        self.publish_drops(DropStatus { count, recent, ..DropStatus::default() }, host);
    }

    pub(super) fn report_failed_hook(&mut self, host: &mut dyn ApplyHost) {
        if self.failed_hook() != self.drops.failed_hook.as_ref() {
            let failed_hook = self.failed_hook().cloned();
            if let Some(wait) = &failed_hook {
                tracing::error!(target: LOG_TARGET, "{}", StuckCall::of_hook(wait).with_cause());
            }
            self.publish_drops(DropStatus { failed_hook, ..DropStatus::clone(&self.drops) }, host);
        }
    }

    fn will_poll(&self) -> bool {
        self.timers.contains(&ApplyTimer::PollGate)
    }

    fn publish_drops(&mut self, status: DropStatus, host: &mut dyn ApplyHost) {
        self.drops = Arc::new(status);
        host.send(ApplyOutput::Upkeep(UpkeepInput::Drops(DropOutput::Status(self.drops.clone()))));
    }
}
