//! One node of the model: its roles, its disk, and a driver that follows the rules of the
//! production driver.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use paxos_core::internal::{
    AcceptorOptions, LearnerOptions, Record, Recovered, Restored, SnapshotSync, VoteFetch,
};
use paxos_core::{
    Acceptor, Ballot, Effect, Envelope, Input, Learner, LearnerMessage, LocalMessage, Message,
    NodeId, Persist, Proposer, ProposerOptions, ReadLevel, Role, RoleKind, Slot, Time, Value,
    receivers,
};

use super::bug::Bug;
use super::compaction::store::Store;
use super::configuration::Configuration;

/// The clock does not advance, since no role depends on it for safety.
pub(super) const NOW: Time = Time(0);

/// The complete state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    /// Its id.
    pub me: NodeId,
    /// The incarnation: the number of starts.
    pub incarnation: u64,
    /// Its acceptor, if it hosts one.
    pub acceptor: Option<Acceptor>,
    /// Its proposer, if it hosts one.
    pub proposer: Option<Proposer>,
    /// Its learner, if it hosts one.
    pub learner: Option<Learner>,
    /// Its snapshot sync role, if it hosts one.
    pub snapshot_sync: Option<SnapshotSync>,
    /// Its state and its snapshots, if it hosts a snapshot sync role.
    pub store: Option<Store>,
    /// Whether an operator has wiped its disk. It then has no roles.
    pub is_wiped: bool,
    /// The synced records on its disk, including those of trimmed slots.
    pub synced: Vec<Record>,
    /// The records that wait to be written and synced, and the messages that depend on them.
    pub unsynced: VecDeque<Persist>,
    /// The last page of evicted votes that each proposer has requested, until it is read.
    pub(super) vote_reads: BTreeMap<NodeId, VoteRead>,
    /// The number of campaigns that it has started.
    pub campaigns: u64,
    /// The state of each command that it received from clients. The index of a command is its
    /// ticket.
    pub commands: Vec<CommandState>,
    /// The linearizable read that it received from a client.
    pub read: Option<Read>,
}

/// A page of a promise that waits for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct VoteRead {
    pub(super) fetch: VoteFetch,
    /// The number of unsynced writes before it.
    pub(super) writes: usize,
}

/// A linearizable read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Read {
    /// When the client sent the read, some learner knew that every slot below this one is chosen,
    /// and clients may have received the results.
    pub known: Slot,
    /// The first slot that the node itself did not know to be chosen at that time.
    pub next: Slot,
    /// If the read is confirmed: a state that contains every slot below this one may answer it.
    pub ready: Option<Slot>,
    /// Whether the leader has started another confirmation round since.
    pub repeated: bool,
}

/// The ticket of the read. No command has it.
const READ: u64 = u64::MAX;

/// A time at which the next confirmation round of the leader is due, and no other deadline.
const NEXT_ROUND: Time = Time(50_000);

/// The state of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CommandState {
    /// The command waits for a slot.
    Waiting,
    /// The command was proposed in this slot.
    Proposed(Slot),
    /// The command was rejected, or lost in a crash before it had a slot.
    Rejected,
}

impl Node {
    /// A node that starts for the first time.
    pub fn new(me: NodeId, configuration: &Configuration) -> Self {
        Self::start(me, 1, Vec::new(), Store::default(), configuration)
    }

    fn start(
        me: NodeId,
        incarnation: u64,
        synced: Vec<Record>,
        mut store: Store,
        of: &Configuration,
    ) -> Self {
        let mut recovered = recover(&synced);
        let hosts = |kind| of.hosts(me, kind).then_some(());
        let proposer = ProposerOptions::default();
        let beside_acceptor = of.hosts(me, RoleKind::Acceptor);
        let learner = LearnerOptions { beside_acceptor, ..LearnerOptions::default() };
        let page_values = of.page_values;
        let beside_replica = of.hosts(me, RoleKind::Learner);
        let acceptor = AcceptorOptions { page_values, beside_replica, ..Default::default() };
        let restored = match store.snapshots.last() {
            Some(newest) => newest.restored(of.genesis()),
            None => Restored::nothing(of.genesis()),
        };
        let learner =
            hosts(RoleKind::Learner).map(|()| Learner::recover(me, learner, restored, &recovered));
        let end = store.snapshot_end();
        store.restore(end);
        let chosen = learner.iter().flat_map(|learner| learner.chosen(end));
        store.applied.extend(chosen.map(|(slot, value)| (slot, value.clone())));
        let compaction = of.compaction.filter(|_| beside_replica);
        if of.vote_bytes.is_some() {
            recovered.evict();
        }
        let mut node = Node {
            me,
            incarnation,
            acceptor: hosts(RoleKind::Acceptor)
                .map(|()| Acceptor::recover(me, acceptor, &recovered, Time(0))),
            proposer: hosts(RoleKind::Proposer)
                .map(|()| Proposer::new(me, incarnation, proposer, of.genesis())),
            learner,
            snapshot_sync: compaction
                .map(|compaction| SnapshotSync::new(me, compaction.sync_options())),
            store: compaction.map(|_| store),
            is_wiped: false,
            synced,
            unsynced: VecDeque::new(),
            vote_reads: BTreeMap::new(),
            campaigns: 0,
            commands: Vec::new(),
            read: None,
        };
        if let (Some(acceptor), Some(bytes)) = (&mut node.acceptor, of.vote_bytes) {
            acceptor.limit_votes(bytes);
        }
        node.meet_peers(of.peers(me, RoleKind::SnapshotSync));
        node
    }

    /// The ballot with which its proposer campaigns or leads.
    pub fn ballot(&self) -> Option<Ballot> {
        self.proposer.as_ref().and_then(Proposer::ballot)
    }

    /// The first slot that its learner does not know to be chosen.
    pub fn next(&self) -> Slot {
        self.learner.as_ref().map_or(Slot::FIRST, Learner::next)
    }

    /// The number of unsynced records.
    pub fn unsynced_records(&self) -> usize {
        self.unsynced.iter().map(|persist| persist.records.len()).sum()
    }
}

/// One event at a node, and the messages that the node sends as a result.
pub(super) struct Step<'a> {
    pub(super) node: Node,
    pub(super) sent: Vec<Envelope>,
    pub(super) configuration: &'a Configuration,
    pub(super) bug: &'a dyn Bug,
}

impl<'a> Step<'a> {
    pub(super) fn new(node: &Node, configuration: &'a Configuration, bug: &'a dyn Bug) -> Self {
        Step { node: node.clone(), sent: Vec::new(), configuration, bug }
    }

    /// Delivers a message to one of its roles. An acceptor with too many unsynced writes drops it.
    pub(super) fn deliver(&mut self, envelope: &Envelope, kind: RoleKind) {
        let waiting = self.node.unsynced.len();
        let full = waiting > 0 && waiting >= self.configuration.unsynced;
        if kind != RoleKind::Acceptor || !full {
            self.handle(kind, Input::Message(envelope.from, envelope.message.clone()));
        }
    }

    /// The election role starts a campaign. The proposer first gives up its previous ballot.
    pub(super) fn campaign(&mut self) {
        self.node.campaigns += 1;
        if let Some(ballot) = self.node.ballot() {
            self.send_to_proposer(LocalMessage::Resign { ballot });
        }
        self.send_to_proposer(LocalMessage::Campaign { given_up: None });
        if self.node.commands.is_empty() && self.configuration.commands > 0 {
            self.propose();
        }
    }

    /// A client sends a command.
    pub(super) fn propose(&mut self) {
        let ticket = self.node.commands.len();
        let proposal = self.configuration.request(self.node.me, ticket);
        self.node.commands.push(CommandState::Waiting);
        self.send_to_proposer(LocalMessage::Propose { ticket: ticket as u64, proposal });
    }

    /// A client sends a linearizable read.
    pub(super) fn read(&mut self, known: Slot) {
        let next = self.node.next();
        self.node.read = Some(Read { known, next, ready: None, repeated: false });
        let read = LocalMessage::Read { ticket: READ, level: ReadLevel::Linearizable };
        self.handle(RoleKind::Learner, Input::Message(self.node.me, Message::Local(read)));
    }

    /// The leader starts another round to confirm that it still leads.
    pub(super) fn confirm_again(&mut self) {
        if let Some(read) = &mut self.node.read {
            read.repeated = true;
        }
        self.handle_at(NEXT_ROUND, RoleKind::Proposer, Input::Timeout);
    }

    /// Syncs the oldest pending write and sends the messages that depend on it.
    pub(super) fn sync(&mut self) {
        let Some(persist) = self.node.unsynced.pop_front() else { return };
        append(&mut self.node.synced, persist.records);
        self.normalize_log();
        for read in self.node.vote_reads.values_mut() {
            read.writes = read.writes.saturating_sub(1);
        }
        persist.then.into_iter().for_each(|envelope| self.send(envelope));
    }

    /// The node crashes and restarts. The first `kept` unsynced records survive on the disk and are
    /// synced before any other step. The messages that depended on unsynced records are lost.
    pub(super) fn crash(&mut self, kept: usize) {
        let unsynced = self.node.unsynced.drain(..).flat_map(|persist| persist.records);
        let mut records = self.node.synced.clone();
        append(&mut records, unsynced.take(kept));
        let Node { me, incarnation, campaigns, .. } = self.node;
        // The incarnation matters only in ballots, so it changes only on nodes with a proposer.
        let counted = incarnation + u64::from(self.configuration.hosts(me, RoleKind::Proposer));
        let (run, found) = self.bug.restarts(counted, records.clone());
        let store = self.node.store.take().unwrap_or_default();
        let mut node = Node::start(me, run, found, store, self.configuration);
        node.synced = records;
        node.campaigns = campaigns;
        node.commands = std::mem::take(&mut self.node.commands);
        for state in &mut node.commands {
            *state = if *state == CommandState::Waiting { CommandState::Rejected } else { *state };
        }
        self.node = node;
        if let Some(learner) = &self.node.learner {
            let message = Message::Local(learner.advanced());
            self.send(Envelope { from: me, to: me, message });
        }
        self.normalize_log();
        self.report_store();
    }

    /// In searches with snapshots: merges logs that differ only in what no recovery can notice.
    fn normalize_log(&mut self) {
        if self.configuration.compaction.is_none() {
            return;
        }
        let Node { me, incarnation, synced, .. } = &mut self.node;
        if !self.configuration.crashes(*me, *incarnation) {
            synced.retain(|record| !matches!(record, Record::Chosen { .. }));
        }
        let promised = recover(synced).promised;
        synced.retain(|record| !matches!(record, Record::Promised(_)));
        synced.extend((promised > Ballot::ZERO).then_some(Record::Promised(promised)));
        synced.sort_by_key(|record| match record {
            Record::Accepted { slot, .. } => (1, *slot),
            Record::Chosen { slot, .. } => (2, *slot),
            Record::Trimmed(below) => (3, *below),
            _ => (0, Slot(0)),
        });
    }

    fn send_to_proposer(&mut self, message: LocalMessage) {
        let input = Input::Message(self.node.me, Message::Local(message));
        self.handle(RoleKind::Proposer, input);
    }

    fn handle(&mut self, kind: RoleKind, input: Input) {
        self.handle_at(NOW, kind, input);
    }

    pub(super) fn handle_at(&mut self, now: Time, kind: RoleKind, input: Input) {
        for input in self.bug.inputs(kind, input) {
            let before = self.node.clone();
            let mut effects = Vec::new();
            let role: Option<&mut dyn Role> = match kind {
                RoleKind::Acceptor => self.node.acceptor.as_mut().map(|role| role as _),
                RoleKind::Proposer => self.node.proposer.as_mut().map(|role| role as _),
                RoleKind::Learner => self.node.learner.as_mut().map(|role| role as _),
                RoleKind::SnapshotSync => self.node.snapshot_sync.as_mut().map(|role| role as _),
                RoleKind::Election => None,
            };
            let Some(role) = role else { return };
            role.handle(now, input, &mut effects);
            if self.bug.allows_role_checks() {
                assert_eq!(role.check_invariants(now), Ok(()), "after an input of {before:?}");
            }
            self.bug.handled(kind, &before, &mut self.node);
            let effects = self.bug.effects(kind, &before, effects);
            // A message that arrives immediately can cause later slots to be applied.
            if let Some(store) = &mut self.node.store {
                effects.iter().for_each(|effect| store.apply(effect));
            }
            effects.into_iter().for_each(|effect| self.perform(effect));
        }
        while self.configuration.unsynced == 0 && !self.node.unsynced.is_empty() {
            self.sync();
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Send(envelope) => self.send(envelope),
            Effect::Persist(persist) if self.configuration.has_disk(self.node.me) => {
                self.node.unsynced.push_back(persist);
            }
            Effect::Proposed { ticket, slot } => {
                self.set_command_state(ticket, CommandState::Proposed(slot))
            }
            Effect::Refuse { ticket, .. } => self.set_command_state(ticket, CommandState::Rejected),
            Effect::ReadReady { next, .. } => {
                if let Some(read) = &mut self.node.read {
                    read.ready = Some(next);
                }
            }
            Effect::ReadChunk { to, snapshot, offset, bytes } => {
                self.read_chunk(to, snapshot, offset, bytes)
            }
            Effect::WriteChunk { snapshot, offset, bytes } => {
                self.write_chunk(&snapshot, offset, &bytes)
            }
            // The page is read after the writes so far.
            Effect::ReadVotes(fetch) => {
                let read = VoteRead { fetch, writes: self.node.unsynced.len() };
                self.node.vote_reads.insert(fetch.ballot.node, read);
            }
            Effect::Persist(_)
            | Effect::StoreLease(_)
            | Effect::ReadLog(_)
            | Effect::Beat { .. }
            | Effect::Stamps { .. }
            | Effect::Apply { .. }
            | Effect::Restore { .. }
            | Effect::LeaderChanged(_)
            | Effect::MembershipChanged(_)
            | Effect::Alarm(_) => {}
        }
    }

    fn set_command_state(&mut self, ticket: u64, state: CommandState) {
        if let Some(known) = self.node.commands.get_mut(ticket as usize) {
            *known = state;
        }
    }

    pub(super) fn send(&mut self, mut envelope: Envelope) {
        // The progress of a peer only decides whom a learner asks, and here it asks all of them.
        if let Message::Learner(LearnerMessage::Fill { end, .. }) = &mut envelope.message {
            *end = Slot(0);
        }
        if !self.configuration.delivers(&envelope) {
            return;
        }
        if !(self.configuration.immediate && envelope.to == self.node.me) {
            return self.sent.push(envelope);
        }
        for kind in receivers(&envelope.message) {
            self.deliver(&envelope, *kind);
        }
    }
}

/// A value that was accepted for a slot under a ballot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Vote {
    pub(super) slot: Slot,
    pub(super) ballot: Ballot,
    pub(super) value: Value,
}

/// A node and the data that the properties derive from it.
#[derive(Debug)]
pub(super) struct NodeFacts {
    pub(super) node: Node,
    /// The state recovered from its synced records.
    pub(super) durable: Recovered,
    /// Every accepted value that was ever synced, including overwritten ones.
    pub(super) votes: Vec<Vote>,
    /// The values that its learner knows to be chosen.
    pub(super) learned: Vec<(Slot, Value)>,
}

impl NodeFacts {
    pub(super) fn new(node: Node) -> Self {
        let vote = |record: &Record| match record {
            Record::Accepted { slot, ballot, value } => {
                Some(Vote { slot: *slot, ballot: *ballot, value: value.clone() })
            }
            _ => None,
        };
        let chosen = node.learner.iter().flat_map(|learner| learner.chosen(Slot::FIRST));
        NodeFacts {
            durable: recover(&node.synced),
            votes: node.synced.iter().filter_map(vote).collect(),
            learned: chosen.map(|(slot, value)| (slot, value.clone())).collect(),
            node,
        }
    }
}

/// The other fields are computed from the node.
impl PartialEq for NodeFacts {
    fn eq(&self, other: &Self) -> bool {
        self.node == other.node
    }
}

impl Eq for NodeFacts {}

impl Hash for NodeFacts {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.node.hash(state);
    }
}

/// Skips records that the log already contains. They add no information, and without them the
/// number of states is finite.
fn append(log: &mut Vec<Record>, records: impl IntoIterator<Item = Record>) {
    for record in records {
        if !log.contains(&record) {
            log.push(record);
        }
    }
}

pub(super) fn recover(records: &[Record]) -> Recovered {
    let mut recovered = Recovered::default();
    records.iter().for_each(|record| recovered.absorb(record.clone()));
    recovered
}
