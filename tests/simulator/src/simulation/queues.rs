//! Nodes with small queues, which drop messages by the production rule of [`NodeCondition`].

use derive_more::AddAssign;
use paxos_actors::internal::{Admission, MessageRoute, NodeCondition, QueueLimits};
use paxos_actors::log::DiskSpace;
use paxos_core::{Envelope, Random};
use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::world::World;

/// The messages that overloaded nodes have dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, AddAssign)]
pub struct QueueCounts {
    /// Messages to an acceptor.
    pub to_acceptors: u64,
    /// Messages to a learner.
    pub to_learners: u64,
    /// Fetches that a node has not sent.
    pub fetches: u64,
}

impl Plan {
    /// The same plan. For half of the seeds, each limit of a queue allows about 2, 8 or 32 values.
    pub fn with_small_queues(self) -> Self {
        let mut random = Random::new(self.adaptation.seed.rotate_left(40));
        if random.below(2) == 0 {
            return self;
        }
        let mut limit = || 150 << (2 * random.below(3));
        let queue_limits =
            QueueLimits { log_queue: limit(), apply_queue: limit(), unsaved: limit() as u64 };
        Plan { queue_limits, ..self }
    }
}

impl World<'_> {
    /// What the sender does with a message; `None` if it does not run.
    pub(super) fn admission_at_sender(&mut self, envelope: &Envelope) -> Option<Admission> {
        let is_own = envelope.from == envelope.to;
        let route = if is_own { MessageRoute::Own } else { MessageRoute::ToPeer };
        let admission = self.admission(route, envelope)?;
        self.counts.queues.fetches += u64::from(admission == Admission::Withheld);
        Some(admission)
    }

    /// What the receiver does with a message; `None` if it does not run.
    pub(super) fn admission_at_receiver(&self, envelope: &Envelope) -> Option<Admission> {
        let is_own = envelope.from == envelope.to;
        self.admission(if is_own { MessageRoute::Own } else { MessageRoute::FromPeer }, envelope)
    }

    fn admission(&self, route: MessageRoute, envelope: &Envelope) -> Option<Admission> {
        let Envelope { from, to, message } = envelope;
        let (node, peer) = if route == MessageRoute::ToPeer { (from, to) } else { (to, from) };
        let running = self.running.get(node)?;
        let condition = NodeCondition {
            limits: self.plan.queue_limits,
            log_queue: running.unwritten_bytes,
            apply_queue: running.mailbox_bytes + running.applier.queued_bytes(),
            unsaved: running.applier.unsaved_bytes(),
            log_space: if running.full { DiskSpace::Full } else { DiskSpace::Enough },
            database_space: DiskSpace::Enough,
        };
        Some(condition.admit(route, !running.forks.admit_messages(*peer), message))
    }
}
