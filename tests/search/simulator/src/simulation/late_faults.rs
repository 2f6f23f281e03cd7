//! Faults that need several steps in a fixed order. They follow when the clients have finished, so
//! they take nothing from the checks of the run before them.
//!
//! `simulate` adds them to some of the runs that reach framework version 3. Tests get them from
//! `Plan::with_late_faults`.

use std::time::Duration;

use paxos_core::internal::{Commands, Entry, Operation, Origin, detach_memos};
use paxos_core::{Envelope, FrameworkVersion, LocalMessage, NodeId, Proposal, Random};

use super::faults::StopKind;
use super::plan::Plan;
use super::world::World;

/// Marks the tickets of these faults, so that they match no client.
const TICKETS: u64 = 1 << 61;

/// How often a step checks whether it is complete.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One batch can evict this many sessions, and the clients open far fewer.
pub(super) const SESSIONS_MAX: u64 = 128;

/// The late faults of a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LateFaults {
    /// Batches stay in the log of a failed leader until their keys or sessions have expired.
    pub strands_batches: bool,
    /// Nodes return on older copies of their disks.
    pub rolls_back_disks: bool,
}

impl Plan {
    /// The same plan with the [`LateFaults`] that its seed determines.
    pub fn with_late_faults(mut self) -> Self {
        // Excluded: late faults before framework version 3. Earlier versions do lose commands or
        // run them twice then, and their slots must replay by their own rules.
        if self.framework < FrameworkVersion::V3 && !self.mixed_frameworks {
            return self;
        }
        let mut random = Random::new(self.adaptation.seed.rotate_left(32));
        let strands_batches = random.below(2) == 0;
        let rolls_back_disks = random.below(4) == 0;
        self.late_faults = LateFaults { strands_batches, rolls_back_disks };
        self.membership.sessions.max = SESSIONS_MAX;
        self
    }
}

impl World<'_> {
    /// The late faults that can happen.
    pub(super) fn late_faults(&self) -> LateFaults {
        // Excluded: late faults in a cluster that a lost member keeps at its old version.
        if self.plan.mixed_frameworks && !self.frameworks.switched {
            LateFaults::default()
        } else {
            self.plan.late_faults
        }
    }

    /// Passes a batch with these operations to the proposer of a node. No client waits for it.
    pub(super) fn propose(
        &mut self,
        node: NodeId,
        identity: &str,
        operations: Vec<Operation>,
    ) -> Result<(), String> {
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        let ticket = TICKETS | self.random.below(1 << 32);
        let mut commands = Commands {
            origin: Origin { node, incarnation: running.incarnation(), number: ticket },
            identities: vec![identity.to_owned()],
            entries: operations
                .into_iter()
                .map(|operation| Entry { identity: 0, operation })
                .collect(),
        };
        detach_memos(&mut commands);
        let proposal = Proposal::Commands(commands.encode());
        self.send(Envelope::local(node, LocalMessage::Propose { ticket, proposal }))
    }

    pub(super) fn run_for(&mut self, duration: Duration) -> Result<(), String> {
        self.run_until(self.now.after(duration))
    }

    /// Runs until `find` has a result, or for this time.
    pub(super) fn wait_for<T>(
        &mut self,
        limit: Duration,
        find: impl Fn(&Self) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let end = self.now.after(limit);
        while self.now < end && find(self).is_none() {
            self.run_for(POLL_INTERVAL)?;
        }
        Ok(find(self))
    }

    /// Stops a node until [`World::bring_back`].
    pub(super) fn take_down(&mut self, node: NodeId) {
        let kinds = [StopKind::Shutdown, StopKind::Kill, StopKind::PowerFailure];
        let kind = kinds[self.random.below(3) as usize];
        self.trace(node, || format!("-- stays down after {kind:?}"));
        self.conditions.down.insert(node);
        self.stop(node, kind);
    }

    pub(super) fn bring_back(&mut self, node: NodeId) -> Result<(), String> {
        self.conditions.down.remove(&node);
        self.restart(node)
    }
}
