//! Slots in which a hook fails until the next program. No drop helps, so replicas wait before them.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_actors::internal::HookOptions;
use paxos_core::{NodeId, Slot};

use super::faults::StopKind;
use super::plan::Plan;
use super::world::World;

/// During the fault period, a hook fails in one of this many slots.
const ONE_IN: u64 = 20;

/// It is shorter than the time for a correction, so that some retries fail too.
const FIRST_WAIT: Duration = Duration::from_millis(200);

/// For each slot that a node has learned, the last program with a hook that fails in it.
#[derive(Debug, Default)]
pub(super) struct HookDefects(BTreeMap<Slot, Option<u64>>);

impl Plan {
    /// Like [`with_failing_commands`](Self::with_failing_commands), and hooks fail too.
    pub fn with_failing_hooks(self) -> Self {
        Plan { failing_hooks: true, ..self.with_failing_commands() }
    }

    /// The options of a node that runs this program.
    pub(super) fn hook_options(&self, program: u64) -> Option<HookOptions> {
        self.failing_hooks.then_some(HookOptions { program, first_wait: FIRST_WAIT })
    }
}

impl HookDefects {
    pub(super) fn fails(&self, slot: Slot, program: u64) -> bool {
        self.0.get(&slot).is_some_and(|last| last.is_some_and(|last| program <= last))
    }
}

impl World<'_> {
    /// A node has learned a slot. The first one decides whether a hook fails in it.
    pub(super) fn draw_failing_hook(&mut self, slot: Slot) {
        let defects = &mut self.defects;
        if self.plan.failing_hooks && !defects.hooks.0.contains_key(&slot) {
            let fails = self.healed.is_none() && defects.random.below(ONE_IN) == 0;
            defects.hooks.0.insert(slot, fails.then_some(defects.program));
        }
    }

    /// The process of a node ends within a hook.
    pub(super) fn fail_in_hook(&mut self, node: NodeId, slot: Slot) -> Result<(), String> {
        self.trace(node, || format!("-- fails in a hook in {slot}"));
        let running = &self.running[&node];
        if running.applier.failed_hook().is_some() {
            if running.is_starting {
                return Err(format!("hooks: {node} runs {slot} at its start, and does not wait"));
            }
            self.counts.drops.hook_waits += 1;
        }
        if self.defects.hooks.fails(slot, self.defects.program) {
            self.await_correction();
        }
        let stop_kind = self.or_power_failure(StopKind::Kill);
        self.stop(node, stop_kind);
        Ok(())
    }
}
