//! Observes a run: records suspicions, elections and the number of messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_core::internal::ElectionPhase;
use paxos_core::{AcceptorMessage, Ballot, LeaderChange, Message, NodeId, ProposerMessage};
use paxos_virtual::{Listener, Trace};

/// For this long after a fault has ended, leader changes still count as caused by it, because a
/// campaign that has started may finish.
const RECOVERY_TIME: Duration = Duration::from_secs(1);

/// Records the events of all nodes of a run. Clones share their records.
#[derive(Clone)]
pub struct RunObserver {
    trace: Trace,
    observations: Arc<Mutex<Observations>>,
}

/// The observations since the measurement started.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// Whether the measurement has started.
    active: bool,
    /// The first leader that became faulty, and when.
    pub failed: Option<(NodeId, Duration)>,
    /// When another node first suspected the faulty node.
    pub suspected: Option<Duration>,
    /// When another node was first elected during the fault.
    pub replaced: Option<Duration>,
    /// When the first slot of that leader was chosen.
    pub ready: Option<Duration>,
    /// When an acceptor last granted a lease to each node, other than to itself.
    pub leased: BTreeMap<NodeId, Duration>,
    /// False suspicions: a healthy node suspected a healthy leader.
    pub false_suspicions: u64,
    /// Leaderships that have ended: by a resignation, or by an election that any node has won.
    pub changes: u64,
    /// Those of a leader that was healthy, and had been for [`RECOVERY_TIME`].
    pub false_changes: u64,
    /// Those in which the leader resigned before another election.
    pub resignations: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Those that keep or choose a leader: heartbeats and phase 1.
    pub election_messages: u64,
    /// Faulty nodes, and when their fault ended; `None` while it lasts.
    faults: BTreeMap<NodeId, Option<Duration>>,
    /// The leader that each node knows.
    leaders: BTreeMap<NodeId, Ballot>,
    /// The highest ballot that was elected.
    leader: Option<Ballot>,
    /// Whether it has resigned.
    has_resigned: bool,
}

impl RunObserver {
    /// The observer of the run with this trace.
    pub fn new(trace: Trace) -> Self {
        RunObserver { trace, observations: Arc::default() }
    }

    /// The listener that records the events of the cluster.
    pub fn listener(&self) -> Listener {
        let observations = self.observations.clone();
        Arc::new(Mutex::new(move |now: Duration, node: NodeId, shown: &NodeStep<'_>| {
            observations.lock().record(now, node, shown);
        }))
    }

    /// Starts the measurement. Earlier events do not count.
    pub fn start(&self) {
        self.observations.lock().active = true;
    }

    /// Records that a node becomes faulty, or that its fault ends.
    pub fn set_faulty(&self, node: NodeId, faulty: bool) {
        let now = self.trace.elapsed();
        let mut observations = self.observations.lock();
        if faulty && observations.leader.is_some_and(|leader| leader.node == node) {
            observations.failed.get_or_insert((node, now));
        }
        observations.faults.insert(node, (!faulty).then_some(now));
    }

    /// The observations so far.
    pub fn observations(&self) -> Observations {
        self.observations.lock().clone()
    }
}

impl Observations {
    fn record(&mut self, now: Duration, node: NodeId, shown: &NodeStep<'_>) {
        match shown {
            NodeStep::Sent(envelope) if envelope.to != node => {
                self.messages += u64::from(self.active);
                self.election_messages += u64::from(self.active && elects(&envelope.message));
                if let Message::Proposer(ProposerMessage::Confirmed { granted: true, .. }) =
                    envelope.message
                {
                    self.leased.insert(envelope.to, now);
                }
            }
            NodeStep::LeaderChanged(change) => self.record_change(now, node, change),
            _ => {}
        }
    }

    fn record_change(&mut self, now: Duration, node: NodeId, change: &LeaderChange) {
        match (change.leader, change.took) {
            (Some(ballot), Some(ElectionPhase::Elect(_))) => self.record_election(now, ballot),
            (None, Some(ElectionPhase::Detect(_))) => self.record_suspicion(now, node),
            (None, None) if self.leads(node) => {
                self.resignations += u64::from(self.active);
                self.end_leadership(now);
                self.has_resigned = true;
            }
            (Some(_), Some(ElectionPhase::Ready(_))) if self.replaced.is_some() => {
                self.ready.get_or_insert(now);
            }
            _ => {}
        }
        match change.leader {
            Some(ballot) => self.leaders.insert(node, ballot),
            None => self.leaders.remove(&node),
        };
    }

    fn record_election(&mut self, now: Duration, ballot: Ballot) {
        // A rival with late promises is elected too, and learns next that it has lost.
        if Some(ballot) < self.leader {
            return;
        }
        self.end_leadership(now);
        self.leader = Some(ballot);
        self.has_resigned = false;
        if !self.active {
            return;
        }
        let is_faulty = |node: &NodeId| *node != ballot.node && !self.is_healthy(*node, now);
        if self.faults.keys().any(is_faulty) {
            self.replaced.get_or_insert(now);
        }
    }

    fn end_leadership(&mut self, now: Duration) {
        if self.active && !self.has_resigned {
            self.changes += 1;
            let was_healthy = self.leader.is_some_and(|leader| self.is_healthy(leader.node, now));
            self.false_changes += u64::from(was_healthy);
        }
    }

    fn record_suspicion(&mut self, now: Duration, node: NodeId) {
        let Some(leader) = self.leaders.get(&node).map(|ballot| ballot.node) else { return };
        if !self.active || !self.is_healthy(node, now) {
            return;
        }
        if self.is_healthy(leader, now) {
            self.false_suspicions += 1;
        } else {
            self.suspected.get_or_insert(now);
        }
    }

    fn leads(&self, node: NodeId) -> bool {
        self.leader
            .is_some_and(|ballot| ballot.node == node && self.leaders.get(&node) == Some(&ballot))
    }

    fn is_healthy(&self, node: NodeId, now: Duration) -> bool {
        match self.faults.get(&node) {
            None => true,
            Some(None) => false,
            Some(Some(until)) => now >= *until + RECOVERY_TIME,
        }
    }
}

fn elects(message: &Message) -> bool {
    matches!(
        message,
        Message::Election(_)
            | Message::Acceptor(AcceptorMessage::Prepare { .. })
            | Message::Proposer(ProposerMessage::Promise(_) | ProposerMessage::Nack { .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(observations: &mut Observations, node: u64, elected_in: Option<u64>) {
        let node = NodeId(node);
        let change = LeaderChange {
            leader: elected_in.map(|round| Ballot { round, node, incarnation: 1 }),
            why: String::new(),
            took: elected_in.map(|_| ElectionPhase::Elect(Duration::ZERO)),
        };
        observations.record_change(Duration::ZERO, node, &change);
    }

    #[test]
    fn a_leadership_ends_once_by_a_resignation_or_an_election() {
        let mut seen = Observations::default();
        record(&mut seen, 1, Some(1));
        seen.active = true;
        record(&mut seen, 1, None);
        assert_eq!((seen.changes, seen.false_changes, seen.resignations), (1, 1, 1));
        record(&mut seen, 2, Some(2));
        assert_eq!(seen.changes, 1, "the election follows the resignation");
        record(&mut seen, 3, Some(3));
        record(&mut seen, 2, None);
        assert_eq!((seen.changes, seen.resignations), (2, 1), "a deposed leader resigns");
        record(&mut seen, 1, Some(2));
        assert_eq!((seen.changes, seen.leads(NodeId(3))), (2, true), "a rival has lost");
    }
}
