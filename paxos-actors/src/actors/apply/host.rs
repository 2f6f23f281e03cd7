//! Connects the applier of a running node to the router and the store.

use std::time::Duration;

use paxos_core::internal::Applied;
use paxos_core::{Slot, Time, Value};

use crate::actors::state::NodeStore;
use crate::applier::host::{ApplyHost, ApplyOutput, ApplyTimer};
use crate::applier::store::StateStore;
use crate::runtime::messages::{AppliedDrops, GatewayInput, SnapshotInput};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{AnyReplica, ApplyError, SlotWatch};

/// A running node, as its applier sees it.
pub(super) struct ActorHost {
    pub(super) store: Box<dyn NodeStore>,
    pub(super) router: SharedRouter,
    /// The timers that the actor has to start.
    pub(super) new_timers: Vec<(ApplyTimer, Duration)>,
}

impl ApplyHost for ActorHost {
    fn now(&self) -> Time {
        self.router.clock.now()
    }

    fn has_leader(&self) -> bool {
        self.router.upkeep.status().leader.is_some()
    }

    fn store(&mut self) -> &mut dyn StateStore {
        &mut *self.store
    }

    fn send(&mut self, output: ApplyOutput) {
        let router = &self.router;
        match output {
            ApplyOutput::Upkeep(input) => router.upkeep.send(input),
            ApplyOutput::Drops(places) => {
                if let Some(state) = &router.actors.state {
                    state.snapshot_drops.do_send(AppliedDrops(places));
                }
            }
            ApplyOutput::HashState(copy) => {
                router.send_to_snapshot_store(SnapshotInput::Hash(copy));
            }
            ApplyOutput::Results(points) => router.results.add(points),
            ApplyOutput::Answering(ticket) => router.backpressure.set_answering(ticket),
            ApplyOutput::Answers { ticket, next, answers } => {
                router.actors.gateway.do_send(GatewayInput::Answered { ticket, next, answers });
            }
            ApplyOutput::Timer(timer, delay) => self.new_timers.push((timer, delay)),
        }
    }

    fn has_stopped(&self) -> bool {
        self.router.forks.has_stopped()
    }

    fn admit_value(&mut self, value: &Value) -> bool {
        self.router.forks.admit_value(value)
    }

    fn on_applied(&mut self, replica: &dyn AnyReplica) {
        self.router.forks.on_applied(replica.lineage(), replica.date());
    }

    fn on_restored(&mut self, replica: &dyn AnyReplica) {
        self.router.forks.on_restored(replica.lineage(), replica.date());
    }

    /// An aborted node does not wait for this call, so another run may own the files by now. The
    /// slot then writes no further [note](paxos_core::internal::SlotNote), and is not completed.
    fn run(
        &mut self,
        replica: &mut dyn AnyReplica,
        slot: Slot,
        value: &Value,
        watch: Option<SlotWatch<'_>>,
    ) -> Result<Applied, ApplyError> {
        let stop = &self.router.stop;
        let apply = || match watch {
            Some(SlotWatch { on_command, on_failure, on_hook }) => {
                let on_command = &mut |index| {
                    if !stop.is_aborted() {
                        on_command(index);
                    }
                };
                replica.apply(slot, value, Some(SlotWatch { on_command, on_failure, on_hook }))
            }
            None => replica.apply(slot, value, None),
        };
        let applied = self.router.upkeep.call().in_slot(slot, apply)?;
        if stop.is_aborted() { Err(ApplyError::Aborted) } else { Ok(applied) }
    }

    fn begin_call(&self) {
        self.router.upkeep.begin_step();
    }

    fn end_call(&self) {
        self.router.upkeep.become_idle();
    }
}
