//! Nodes with small queues, which drop messages by the production rule of [`NodeLoad`].

use derive_more::AddAssign;
use paxos_actors::internal::{MessageAdmission, MessageRoute, NodeLoad, QueueLimits};
use paxos_actors::log::DiskSpace;
use paxos_core::{Envelope, NodeId, Random};
use serde::{Deserialize, Serialize};

use super::node::Running;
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
    /// In half of the seeds, limits each queue to about 2, 8 or 32 values, so nodes drop messages.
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
    pub(super) fn admission_at_sender(&mut self, envelope: &Envelope) -> Option<MessageAdmission> {
        let is_own = envelope.from == envelope.to;
        let route = if is_own { MessageRoute::Own } else { MessageRoute::ToPeer };
        let admission = self.admission(route, envelope)?;
        self.counts.queues.fetches += u64::from(admission == MessageAdmission::Withheld);
        Some(admission)
    }

    /// What the receiver does with a message; `None` if it does not run.
    pub(super) fn admission_at_receiver(&self, envelope: &Envelope) -> Option<MessageAdmission> {
        let is_own = envelope.from == envelope.to;
        self.admission(if is_own { MessageRoute::Own } else { MessageRoute::FromPeer }, envelope)
    }

    /// Whether a node runs, and its state machine has room for a query.
    pub(super) fn accepts_reads(&self, node: NodeId) -> bool {
        self.running.get(&node).is_some_and(|running| self.load_of(running).accepts_reads())
    }

    fn admission(&self, route: MessageRoute, envelope: &Envelope) -> Option<MessageAdmission> {
        let Envelope { from, to, message } = envelope;
        let (node, peer) = if route == MessageRoute::ToPeer { (from, to) } else { (to, from) };
        let running = self.running.get(node)?;
        Some(self.load_of(running).admit(route, !running.forks.admit_messages(*peer), message))
    }

    fn load_of(&self, running: &Running) -> NodeLoad {
        NodeLoad {
            limits: self.plan.queue_limits,
            log_queue: running.unwritten_bytes,
            apply_queue: running.mailbox_bytes + running.applier.queued_bytes(),
            unsaved: running.applier.unsaved_bytes(),
            // A disk that is almost full drops no message: only the gateway holds back commands.
            log_space: if running.full { DiskSpace::Full } else { DiskSpace::Enough },
            database_space: DiskSpace::Enough,
        }
    }
}
