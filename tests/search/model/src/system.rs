//! The cluster as a state machine: the state of every node, and the set of all messages ever sent.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use paxos_core::internal::SnapshotMessage;
use paxos_core::{
    AcceptorMessage, Envelope, Learner, LearnerMessage, Membership, Message, NodeId, Proposer,
    Role, RoleKind, Slot, receivers,
};
use rustc_hash::FxHashMap;
use stateright::{Model, Property};

use super::bug::Bug;
use super::compaction::obsolete::is_obsolete;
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
#[derive(Clone, Debug, Default, Eq)]
pub struct State {
    pub(super) nodes: Vec<u32>,
    /// In ascending order.
    sent: Vec<u32>,
    /// The messages that a search with snapshots has lost as obsolete. The rules still see them,
    /// but they do not distinguish states.
    obsolete: Vec<u32>,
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
    /// The disk is read for the promise to this proposer.
    ReadVotes(NodeId),
    /// The node crashes and restarts.
    Crash {
        /// The number of unsynced records that survive on the disk.
        kept: usize,
    },
    /// The replica takes and syncs a snapshot.
    Snapshot {
        /// The first slot that the snapshot does not cover.
        end: Slot,
    },
    /// The fetch of a snapshot makes no progress for a long time.
    Stall,
    /// An operator wipes the disk of the removed node.
    Wipe,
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
    pub(super) found: AtomicU64,
    pub(super) broken: AtomicBool,
    pub(super) tail_lost: AtomicBool,
    pub(super) restarted_after_trim: AtomicBool,
    bug: Arc<dyn Bug>,
    rules: Vec<Rule>,
    /// The results of events. The behaviour of a node depends only on its own state, so each event
    /// is executed once for each state of a node, not for each state of the cluster.
    outcomes: RwLock<FxHashMap<(u32, Event), Outcome>>,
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
            found: AtomicU64::new(0),
            broken: AtomicBool::new(false),
            tail_lost: AtomicBool::new(false),
            restarted_after_trim: AtomicBool::new(false),
            bug,
            rules,
            outcomes: RwLock::default(),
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
            Event::ReadVotes(proposer) => format!("reads its votes for {proposer}"),
            Event::Snapshot { end } => format!("stores a snapshot of every slot below {end}"),
            Event::Stall => "gives up the fetch of a snapshot".to_owned(),
            Event::Wipe => "is removed, and its disk is wiped".to_owned(),
            Event::Crash { kept } => {
                format!(
                    "crashes with {kept} of {} unsynced records kept",
                    before.node.unsynced_records()
                )
            }
        };
        let mut line = format!("{} {what}", before.node.me);
        for record in step.node.synced.iter().filter(|record| !before.node.synced.contains(record))
        {
            line += &format!("; on disk: {record}");
        }
        for persist in step.node.unsynced.iter().skip(before.node.unsynced.len()) {
            line += &format!("; {persist}");
        }
        // Periodic messages would fill every line.
        let is_new =
            |envelope: &&Envelope| !properties::is_sent(self, state, |sent| sent == *envelope);
        for Envelope { to, message, .. } in step.sent.iter().filter(is_new) {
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
            Event::ReadVotes(proposer) => step.read_votes(proposer),
            Event::Crash { kept } => step.crash(kept),
            Event::Snapshot { end } => step.take_snapshot(end),
            Event::Stall => step.stall(),
            Event::Wipe => step.wipe(),
        }
        step.finish();
        step
    }

    /// Passes the result of an event at a node to `read`.
    fn with_outcome<T>(&self, node: u32, event: Event, read: impl FnOnce(&Outcome) -> T) -> T {
        loop {
            let outcomes = self.outcomes.read();
            if let Some(outcome) = outcomes.get(&(node, event)) {
                return read(outcome);
            }
            drop(outcomes);
            self.execute(node, event);
        }
    }

    /// Executes an event at a node and stores the result.
    fn execute(&self, node: u32, event: Event) {
        let outcome = self.outcome(self.step(&self.nodes.at(node).node, event));
        self.outcomes.write().insert((node, event), outcome);
    }

    fn outcome(&self, Step { node, sent, .. }: Step<'_>) -> Outcome {
        let sent = sent.into_iter().map(|envelope| self.envelopes.id(envelope)).collect();
        Outcome { node: self.nodes.id(NodeFacts::new(node)), sent }
    }

    /// The state of the cluster after an event at a node; `None` if it does not change.
    fn next(&self, state: &State, action: Action, outcome: &Outcome) -> Option<State> {
        let index = action.index;
        // A restart can leave the node unchanged, so no state shows it.
        if let Event::Crash { .. } = action.event {
            let has_trimmed = self.nodes.at(state.nodes[index]).durable.trimmed > Slot::FIRST;
            self.restarted_after_trim.fetch_or(has_trimmed, Ordering::Relaxed);
        }
        let known = |id: &u32| state.sent.binary_search(id).is_ok() || state.obsolete.contains(id);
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
        next.add_sent(&outcome.sent);
        Some(next)
    }

    /// Answers every request that leaves its receiver unchanged. This loses no history, because the
    /// network can delay or lose the answers. It saves a state for each subset of them.
    fn answer_requests(&self, before: &State, next: &mut State) {
        let envelopes = self.envelopes.all();
        let requests = next.sent.iter().filter_map(|id| {
            let Envelope { to, message, .. } = &*envelopes[*id as usize];
            let index = to.0 as usize - 1;
            let to = match message {
                Message::Acceptor(AcceptorMessage::Prepare { .. }) => RoleKind::Acceptor,
                Message::Learner(LearnerMessage::Fetch { .. }) => RoleKind::Learner,
                Message::Snapshot(SnapshotMessage::FetchChunk { .. }) => RoleKind::SnapshotSync,
                _ => return None,
            };
            let is_answered =
                before.nodes[index] == next.nodes[index] && before.sent.binary_search(id).is_ok();
            (!is_answered).then_some((next.nodes[index], Event::Deliver { envelope: *id, to }))
        });
        let requests: Vec<_> = requests.collect();
        drop(envelopes);
        for (node, event) in requests {
            self.with_outcome(node, event, |outcome| {
                if outcome.node == node {
                    next.add_sent(&outcome.sent);
                }
            });
        }
    }

    fn lose_obsolete(&self, State { nodes, sent, obsolete }: &mut State) {
        let facts = self.nodes.all();
        let envelopes = self.envelopes.all();
        let node = |id: &NodeId| &*facts[nodes[id.0 as usize - 1] as usize];
        obsolete.extend(sent.extract_if(.., |id| {
            let Envelope { from, to, message } = &*envelopes[*id as usize];
            is_obsolete(message, &node(from).node, node(to), &self.configuration)
        }));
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
        for (proposer, read) in &node.vote_reads {
            if read.writes == 0 {
                add(Event::ReadVotes(*proposer));
            }
        }
        // One more round is enough: a further one would give the same result.
        let waits = |read: Read| read.ready.is_none() && !read.repeated && node.next() > read.next;
        if node.read.is_some_and(waits) && node.ballot().is_some() {
            add(Event::ConfirmAgain);
        }
        if bounds.crashes(node.me, node.incarnation) && !node.is_wiped {
            (0..=node.unsynced_records()).for_each(|kept| add(Event::Crash { kept }));
        }
        let (Some(compaction), Some(store)) = (&bounds.compaction, &node.store) else { return };
        for &(replica, end) in compaction.snapshots {
            if replica == node.me.0 && store.snapshot_end().0 < end && end <= store.next().0 {
                add(Event::Snapshot { end: Slot(end) });
            }
        }
        if compaction.stalls && node.snapshot_sync.as_ref().and_then(Role::next_deadline).is_some()
        {
            add(Event::Stall);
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

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        (&self.nodes, &self.sent) == (&other.nodes, &other.sent)
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.nodes, &self.sent).hash(hasher);
    }
}

impl State {
    /// All messages that were sent.
    pub(super) fn messages(&self) -> impl Iterator<Item = &u32> {
        self.sent.iter().chain(&self.obsolete)
    }

    fn add_sent(&mut self, envelopes: &[u32]) {
        for id in envelopes {
            if let Err(at) = self.sent.binary_search(id)
                && !self.obsolete.contains(id)
            {
                self.sent.insert(at, *id);
            }
        }
    }
}

/// Whether `members list` at the node of this learner shows that a node is no longer needed.
fn has_released(learner: &Learner, node: NodeId) -> bool {
    let status = learner.membership_status();
    status.settled && status.configurations.newest().1.has_removed(node)
}

impl Model for System {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        for id in self.configuration.nodes() {
            let node = Node::new(id, &self.configuration);
            let mut step = Step::new(&node, &self.configuration, &*self.bug);
            step.finish();
            let outcome = self.outcome(step);
            state.nodes.push(outcome.node);
            state.add_sent(&outcome.sent);
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // Steps after a violation do not matter, and a role could detect the violation and panic.
        if self.broken.load(Ordering::Relaxed) {
            return;
        }
        let nodes = self.nodes.all();
        let envelopes = self.envelopes.all();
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
        if let Some(removed) = self.configuration.removed() {
            let mut learners = (0..state.nodes.len()).flat_map(|index| &node(index).learner);
            if learners.any(|learner| has_released(learner, removed)) {
                actions.push(Action { index: removed.0 as usize - 1, event: Event::Wipe });
            }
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
        let node = state.nodes[action.index];
        let mut next =
            self.with_outcome(node, action.event, |outcome| self.next(state, action, outcome))?;
        if let Some(compaction) = &self.configuration.compaction {
            self.answer_requests(state, &mut next);
            if !compaction.delivers_obsolete {
                self.lose_obsolete(&mut next);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(&self.configuration, &self.rules)
    }
}
