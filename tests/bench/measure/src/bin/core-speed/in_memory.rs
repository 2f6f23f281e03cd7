//! Runs the roles, sessions and state machines of three nodes without a network, disks or a clock.
//! Every message arrives, every record is synced at once, and the time is constant.

use std::collections::VecDeque;

use bytes::Bytes;
use counter::{CounterCommand, CounterService};
use paxos_core::internal::{
    Commands, Entry, LearnerOptions, Operation, Origin, Outcome, Recovered, Replica, Restored,
};
use paxos_core::{
    Acceptor, Configurations, Effect, Envelope, Input, Learner, LocalMessage, Membership, NodeId,
    Proposal, Proposer, ProposerOptions, Role, RoleKind, SessionId, Time, receivers,
};

/// The node that leads.
const LEADER: NodeId = NodeId(1);
/// The clock of all nodes.
const NOW: Time = Time(1);

struct Node {
    acceptor: Acceptor,
    proposer: Proposer,
    learner: Learner,
    replica: Replica<CounterService>,
}

/// Three nodes, and clients that each have one command outstanding.
pub struct Cluster {
    nodes: Vec<Node>,
    queue: VecDeque<Envelope>,
    effects: Vec<Effect>,
    /// The outcomes of the last batch.
    outcomes: Vec<Outcome>,
    sessions: Vec<SessionId>,
    /// The number of batches so far.
    batches: u64,
}

impl Cluster {
    /// A cluster with a leader and this number of clients.
    ///
    /// # Panics
    /// If a session cannot be opened.
    pub fn new(clients: usize) -> Self {
        let addresses = (1..=3).map(|node| (NodeId(node), format!("n{node}:1")));
        let membership = Membership::of_voters(addresses).expect("three voters are a membership");
        let genesis = Configurations::genesis(membership);
        let nodes = (1..=3).map(|id| {
            let me = NodeId(id);
            let recovered = Recovered::default();
            let restored = Restored::nothing(genesis.clone());
            let learner = Learner::recover(me, LearnerOptions::default(), restored, &recovered);
            Node {
                acceptor: Acceptor::new(me),
                proposer: Proposer::new(me, 1, ProposerOptions::default(), genesis.clone()),
                learner: learner.beside_acceptor(true),
                replica: Replica::new(genesis.clone()),
            }
        });
        let nodes: Vec<_> = nodes.collect();
        let (queue, effects, outcomes) = Default::default();
        let mut cluster =
            Cluster { nodes, queue, effects, outcomes, sessions: Vec::new(), batches: 0 };
        let advanced = cluster.nodes[0].learner.advanced();
        cluster.send(advanced);
        cluster.send(LocalMessage::Campaign { given_up: None });
        cluster.run(vec![Operation::Open; clients]);
        let opened = cluster.outcomes.iter().map(|outcome| match outcome {
            Outcome::Opened(session) => *session,
            other => panic!("a session was not opened: {other:?}"),
        });
        cluster.sessions = opened.collect();
        cluster
    }

    /// Each client sends an increment, and all are applied together. `sequence` is the number of
    /// this round, from 1.
    ///
    /// # Panics
    /// If a command gets no reply.
    pub fn increment(&mut self, sequence: u64) {
        let command = CounterCommand::Incr { name: "hits".to_owned(), by: 1 };
        let command = Bytes::from(postcard::to_stdvec(&command).expect("a command always encodes"));
        let run = |session: &SessionId| Operation::Run {
            session: *session,
            sequence,
            command: command.clone(),
        };
        let operations = self.sessions.iter().map(run).collect();
        self.run(operations);
        let replied =
            self.outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Replied(_))).count();
        assert_eq!(replied, self.sessions.len(), "every command gets a reply");
    }

    fn run(&mut self, operations: Vec<Operation>) {
        self.batches += 1;
        let number = self.batches;
        let entries = operations.into_iter().map(|operation| Entry { identity: 0, operation });
        let commands = Commands {
            origin: Origin { node: LEADER, incarnation: 1, number },
            identities: vec!["client/ada".to_owned()],
            entries: entries.collect(),
        };
        let proposal = Proposal::Commands(commands.encode());
        self.send(LocalMessage::Propose { ticket: number, proposal });
    }

    /// Sends a message to the roles of the leader, and delivers everything that follows from it.
    fn send(&mut self, message: LocalMessage) {
        self.queue.push_back(Envelope::local(LEADER, message));
        while let Some(Envelope { from, to, message }) = self.queue.pop_front() {
            let node = &mut self.nodes[to.0 as usize - 1];
            for role in receivers(&message) {
                let role: &mut dyn Role = match role {
                    RoleKind::Acceptor => &mut node.acceptor,
                    RoleKind::Proposer => &mut node.proposer,
                    RoleKind::Learner => &mut node.learner,
                    RoleKind::Election | RoleKind::SnapshotSync => continue,
                };
                role.handle(NOW, Input::Message(from, message.clone()), &mut self.effects);
            }
            for effect in self.effects.drain(..) {
                match effect {
                    Effect::Send(envelope) => self.queue.push_back(envelope),
                    Effect::Persist(persist) => self.queue.extend(persist.then),
                    Effect::Apply { slot, value } => {
                        let applied = node.replica.apply(slot, &value);
                        let applied = applied.expect("every command can be decoded");
                        if to == LEADER {
                            self.outcomes = applied.outcomes;
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_applies_every_increment() {
        let mut cluster = Cluster::new(5);
        (1..=4).for_each(|sequence| cluster.increment(sequence));
        // A message without a value tells the others, so all have applied the last round.
        for node in &cluster.nodes {
            assert_eq!(node.replica.machine().value("hits"), 20);
        }
    }
}
