//! The cluster as a state machine: the state of every node, and the set of all messages ever sent.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::RwLock;
use paxos_core::{Envelope, Membership, Message, NodeId, Proposer, RoleKind, Slot, receivers};
use stateright::{Model, Property};

use super::bug::Bug;
use super::configuration::Configuration;
use super::interner::Interner;
use super::node::{Node, NodeFacts, Read, Step};
use super::properties::{self, Rule};

/// A state of the cluster. Nodes and messages are stored in [`System`] and referenced by numbers;
/// equal ones have the same number.
///
/// The network is the set of all messages ever sent, and no message is ever removed from it. Each
/// message can therefore arrive late, out of order, many times or never. Loss, duplication and
/// reordering are unbounded and need no actions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    pub(super) nodes: Vec<u32>,
    /// In ascending order.
    pub(super) sent: Vec<u32>,
}

/// A step: an event at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Action {
    /// The index of the node in the state.
    pub(super) index: usize,
    /// The event.
    pub event: Event,
}

/// The events at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// One of the roles that a message is for receives it.
    Deliver {
        /// The number of the message.
        envelope: u32,
        /// The role.
        to: RoleKind,
    },
    /// The election role starts a campaign.
    Campaign,
    /// A client sends a command.
    Propose,
    /// A client sends a linearizable read.
    Read {
        /// Some learner knows that every slot below this one is chosen.
        known: Slot,
    },
    /// The leader starts another round to confirm that it still leads.
    ConfirmAgain,
    /// The oldest pending write is written and synced.
    Sync,
    /// The node crashes and restarts.
    Crash {
        /// The number of unsynced records that survive on the disk.
        kept: usize,
    },
}

/// The result of an event at a node.
#[derive(Debug)]
struct Outcome {
    node: u32,
    sent: Vec<u32>,
}

/// The model: a configuration, and all nodes and messages seen so far.
pub struct System {
    pub(super) configuration: Configuration,
    pub(super) genesis: Membership,
    pub(super) nodes: Interner<NodeFacts>,
    pub(super) envelopes: Interner<Envelope>,
    pub(super) found: AtomicU32,
    pub(super) broken: AtomicBool,
    pub(super) tail_lost: AtomicBool,
    bug: Arc<dyn Bug>,
    rules: Vec<Rule>,
    /// The results of events. The behaviour of a node depends only on its own state, so each event
    /// is executed once for each state of a node, not for each state of the cluster.
    outcomes: RwLock<HashMap<(u32, Event), Outcome>>,
}

impl System {
    /// A cluster with this configuration. `bug` is planted around its roles ([`super::NoBug`]
    /// for none), and `rules` are checked.
    pub fn new(configuration: Configuration, bug: Arc<dyn Bug>, rules: Vec<Rule>) -> Self {
        System {
            genesis: configuration.membership(),
            configuration,
            nodes: Interner::new(),
            envelopes: Interner::new(),
            found: AtomicU32::new(0),
            broken: AtomicBool::new(false),
            tail_lost: AtomicBool::new(false),
            bug,
            rules,
            outcomes: RwLock::new(HashMap::new()),
        }
    }

    /// Describes a step: the event and its results.
    pub fn describe(&self, state: &State, action: Action) -> String {
        let before = self.nodes.at(state.nodes[action.index]);
        let step = self.step(&before.node, action.event);
        let what = match action.event {
            Event::Deliver { envelope, to } => {
                let Envelope { from, message, .. } = &*self.envelopes.at(envelope);
                format!("{to:?} receives from {from}: {message}").to_lowercase()
            }
            Event::Campaign => "campaigns".to_owned(),
            Event::Propose => format!("receives command {}", before.node.commands.len()),
            Event::Read { known } => format!("receives a read that needs every slot below {known}"),
            Event::ConfirmAgain => "starts another confirmation round".to_owned(),
            Event::Sync => "syncs".to_owned(),
            Event::Crash { kept } => {
                format!(
                    "crashes with {kept} of {} unsynced records kept",
                    before.node.unsynced_records()
                )
            }
        };
        let mut line = format!("{} {what}", before.node.me);
        for record in step.node.synced.iter().skip(before.node.synced.len()) {
            line += &format!("; on disk: {record}");
        }
        for persist in step.node.unsynced.iter().skip(before.node.unsynced.len()) {
            line += &format!("; {persist}");
        }
        for Envelope { to, message, .. } in &step.sent {
            line += &format!("; to {to}: {message}");
        }
        line
    }

    fn step(&self, node: &Node, event: Event) -> Step<'_> {
        let mut step = Step::new(node, &self.configuration, &*self.bug);
        match event {
            Event::Deliver { envelope, to } => step.deliver(&self.envelopes.at(envelope), to),
            Event::Campaign => step.campaign(),
            Event::Propose => step.propose(),
            Event::Read { known } => step.read(known),
            Event::ConfirmAgain => step.confirm_again(),
            Event::Sync => step.sync(),
            Event::Crash { kept } => step.crash(kept),
        }
        step
    }

    /// Executes an event at a node and stores the result.
    fn execute(&self, node: u32, event: Event) {
        let Step { node: after, sent, .. } = self.step(&self.nodes.at(node).node, event);
        let sent = sent.into_iter().map(|envelope| self.envelopes.id(envelope)).collect();
        let outcome = Outcome { node: self.nodes.id(NodeFacts::new(after)), sent };
        let mut known = self.outcomes.write();
        known.insert((node, event), outcome);
    }

    /// The state of the cluster after an event at a node; `None` if it does not change.
    fn next(&self, state: &State, action: Action, outcome: &Outcome) -> Option<State> {
        let index = action.index;
        let known = |id: &u32| state.sent.binary_search(id).is_ok();
        if outcome.node == state.nodes[index] && outcome.sent.iter().all(known) {
            return None;
        }
        let mut next = state.clone();
        next.nodes[index] = outcome.node;
        if let Event::Crash { kept } = action.event {
            let before = self.nodes.at(state.nodes[index]);
            self.tail_lost.fetch_or(kept < before.node.unsynced_records(), Ordering::Relaxed);
            self.drop_local_messages(&mut next.sent, before.node.me);
        }
        for id in &outcome.sent {
            if let Err(at) = next.sent.binary_search(id) {
                next.sent.insert(at, *id);
            }
        }
        Some(next)
    }

    /// Lists the events at a node that need no message.
    fn own_events(&self, node: &Node, mut add: impl FnMut(Event)) {
        let bounds = &self.configuration;
        if node.proposer.is_some() && node.campaigns < bounds.campaigns {
            add(Event::Campaign);
        }
        if node.ballot().is_some() && node.commands.len() < bounds.commands {
            add(Event::Propose);
        }
        if !node.unsynced.is_empty() {
            add(Event::Sync);
        }
        // One more round is enough: a further one would give the same result.
        let waits = |read: Read| read.ready.is_none() && !read.repeated && node.next() > read.next;
        if node.read.is_some_and(waits) && node.ballot().is_some() {
            add(Event::ConfirmAgain);
        }
        if bounds.crashes(node.me, node.incarnation) {
            (0..=node.unsynced_records()).for_each(|kept| add(Event::Crash { kept }));
        }
    }

    /// Adds the reads that a client can send to a leader. They are interesting only if the leader
    /// knows fewer chosen slots than another node.
    fn reads(&self, state: &State, nodes: &[Arc<NodeFacts>], actions: &mut Vec<Action>) {
        let nodes = || state.nodes.iter().map(|id| &nodes[*id as usize].node);
        let Some(known) = nodes().map(Node::next).max() else { return };
        for (index, node) in nodes().enumerate() {
            if node.proposer.as_ref().is_some_and(Proposer::leads) && node.next() < known {
                actions.push(Action { index, event: Event::Read { known } });
            }
        }
    }

    /// Removes the messages between the roles of a node when it crashes.
    fn drop_local_messages(&self, sent: &mut Vec<u32>, node: NodeId) {
        let envelopes = self.envelopes.all();
        sent.retain(|id| {
            let envelope = &envelopes[*id as usize];
            envelope.to != node || !matches!(envelope.message, Message::Local(_))
        });
    }
}

impl Model for System {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = |id| self.nodes.id(NodeFacts::new(Node::new(id, &self.configuration)));
        vec![State { nodes: self.configuration.nodes().map(node).collect(), sent: Vec::new() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // Steps after a violation do not matter, and a role could detect the violation and panic.
        if self.broken.load(Ordering::Relaxed) {
            return;
        }
        let (nodes, envelopes) = (self.nodes.all(), self.envelopes.all());
        let node = |index: usize| &nodes[state.nodes[index] as usize].node;
        let reader = (0..state.nodes.len()).find_map(|index| Some((index, node(index).read?)));
        if reader.is_some_and(|(_, read)| read.ready.is_some()) {
            return;
        }
        // After a read was sent, steps of the other proposer can only cause its rejection.
        let steps = |index: usize| {
            reader.is_none_or(|(reader, _)| index == reader || node(index).proposer.is_none())
        };
        for index in (0..state.nodes.len()).filter(|index| steps(*index)) {
            self.own_events(node(index), |event| actions.push(Action { index, event }));
        }
        if self.configuration.reads && reader.is_none() {
            self.reads(state, &nodes, actions);
        }
        for id in &state.sent {
            let envelope = &envelopes[*id as usize];
            let index = envelope.to.0 as usize - 1;
            for kind in receivers(&envelope.message) {
                if steps(index) && self.configuration.hosts(envelope.to, *kind) {
                    let event = Event::Deliver { envelope: *id, to: *kind };
                    actions.push(Action { index, event });
                }
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let key = (state.nodes[action.index], action.event);
        loop {
            let outcomes = self.outcomes.read();
            if let Some(outcome) = outcomes.get(&key) {
                return self.next(state, action, outcome);
            }
            drop(outcomes);
            self.execute(key.0, key.1);
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(&self.configuration, &self.rules)
    }
}
