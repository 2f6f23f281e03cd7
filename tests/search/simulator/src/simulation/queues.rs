//! Nodes with small queues, which drop messages by the production rule of [`NodeLoad`].
//!
//! In half of the seeds of `simulate`, the queues of the log and of the state machine, and the
//! values without a snapshot, each have a small limit. Overloaded nodes then drop messages and
//! withhold fetches, and a leader has fewer slots in flight.

use std::time::Duration;

use derive_more::AddAssign;
use paxos_actors::internal::{DiskSpace, MessageAdmission, MessageRoute, NodeLoad, QueueLimits};
use paxos_core::{Envelope, NodeId, Random};
use serde::{Deserialize, Serialize};

use super::node::Running;
use super::plan::Plan;
use super::world::World;

/// What the batch of one command needs at most in the queue of a log.
const SLOT_BYTES_MAX: u64 = 176;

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

    /// The number of slots that a leader can surely propose at once. It fills only half of the
    /// queue of a log.
    pub(super) fn slots_in_flight(&self) -> u64 {
        let window = self.membership.alpha.min(self.settings.proposer.in_flight_max as u64);
        window.min(1 + self.queue_limits.log_queue as u64 / 2 / SLOT_BYTES_MAX)
    }
}

impl World<'_> {
    /// How long learners have waited, because their nodes have withheld fetches. Each one costs a
    /// timeout, and a small queue is full again after a few slots. At most one for each operation
    /// counts, so that a node that withholds all fetches still fails the run.
    pub(super) fn time_of_withheld_fetches(&self) -> Duration {
        let operations = self.plan.clients.saturating_mul(self.plan.operations);
        let fetches = u32::try_from(self.counts.queues.fetches.min(operations)).unwrap_or(u32::MAX);
        self.plan.settings.learner.fetch_timeout.saturating_mul(fetches)
    }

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
