//! A small cluster under full control of a test: the test delivers, copies or loses each message,
//! decides when a disk syncs, and advances the time.
//!
//! A test selects messages by the beginning of their trace, such as `"n1 -> n2 accept"`. Every test
//! also checks three invariants: the disks contain at most one chosen value per slot, a ballot has
//! at most one value per slot, and a leader proposes only after phase 1 for its ballot.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    AcceptorOptions, LearnerOptions, Origin, Reconfigure, Record, Recovered, Restored,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Election, ElectionOptions,
    ElectionPolicy, Envelope, Input, Learner, LocalMessage, Membership, Message, NodeId, Persist,
    Proposal, Proposer, ProposerMessage, ProposerOptions, Random, ReadLevel, Role, RoleKind, Slot,
    Status, Time, Value, receivers,
};

/// The maximum number of events in one call. A test that reaches it is in an endless loop.
const EVENTS_MAX: u64 = 1_000_000;

/// The state of a proposal or a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TicketState {
    /// There is no answer yet.
    Pending,
    /// The batch was proposed in this slot.
    Proposed(Slot),
    /// The proposer refused it.
    Refused,
    /// The read may be answered once every slot below this one is applied.
    Readable(Slot),
}

pub struct Cluster {
    pub now: Time,
    genesis: Configurations,
    /// All memberships so far, by their first slots.
    memberships: BTreeMap<Slot, Membership>,
    nodes: BTreeMap<NodeId, Node>,
    messages: Vec<Envelope>,
    disconnected: BTreeSet<(NodeId, NodeId)>,
    /// All messages that were ever sent.
    sent: Vec<Envelope>,
    pub chosen: BTreeMap<Slot, Value>,
    votes: BTreeMap<(Slot, Ballot), (Value, BTreeSet<NodeId>)>,
    promised: BTreeMap<Ballot, BTreeSet<NodeId>>,
    tickets: BTreeMap<u64, (TicketState, Bytes)>,
    acceptors: AcceptorOptions,
}

#[derive(Default)]
struct Node {
    roles: Option<Roles>,
    /// The policy of its election role. Without one, only the test starts campaigns.
    policy: Option<ElectionPolicy>,
    incarnation: u64,
    synced: Vec<Record>,
    unsynced: VecDeque<Persist>,
    stalled: bool,
    applied: Vec<Value>,
}

struct Roles {
    acceptor: Acceptor,
    proposer: Proposer,
    learner: Learner,
    election: Option<Election>,
}

impl Roles {
    fn all(&mut self) -> Vec<(RoleKind, &mut dyn Role)> {
        let mut all: Vec<(RoleKind, &mut dyn Role)> = vec![
            (RoleKind::Acceptor, &mut self.acceptor),
            (RoleKind::Proposer, &mut self.proposer),
            (RoleKind::Learner, &mut self.learner),
        ];
        if let Some(election) = &mut self.election {
            all.push((RoleKind::Election, election));
        }
        all
    }
}

impl Cluster {
    /// A cluster of voters 1 to `n` without election roles: only the test starts campaigns.
    pub fn of(n: u64) -> Self {
        Self::with(n, None, AcceptorOptions::default())
    }

    /// The same, with at most this many values in each page of a promise.
    pub fn paged(n: u64, values: usize) -> Self {
        let acceptors = AcceptorOptions { page_values: values, ..AcceptorOptions::default() };
        Self::with(n, None, acceptors)
    }

    /// The same, with election roles that use the policy `heartbeat`.
    pub fn with_elections(n: u64) -> Self {
        Self::with_policy(n, ElectionPolicy::Heartbeat)
    }

    /// The same, with election roles that use this policy.
    pub fn with_policy(n: u64, policy: ElectionPolicy) -> Self {
        Self::with(n, Some(policy), AcceptorOptions::default())
    }

    /// The same, with one more node that runs but is not a member yet.
    pub fn with_extra_node(n: u64) -> Self {
        Self::of_nodes(n, n + 1, None, AcceptorOptions::default())
    }

    fn with(n: u64, policy: Option<ElectionPolicy>, acceptors: AcceptorOptions) -> Self {
        Self::of_nodes(n, n, policy, acceptors)
    }

    fn of_nodes(
        voters: u64,
        all: u64,
        policy: Option<ElectionPolicy>,
        acceptors: AcceptorOptions,
    ) -> Self {
        let nodes = (1..=all).map(NodeId);
        let addresses = (1..=voters).map(|node| (NodeId(node), format!("n{node}:1")));
        let membership = Membership::of_voters(addresses).unwrap().with_alpha(16).unwrap();
        let mut cluster = Cluster {
            now: Time(0),
            memberships: BTreeMap::from([(Slot::FIRST, membership.clone())]),
            genesis: Configurations::genesis(membership),
            nodes: nodes.clone().map(|node| (node, Node { policy, ..Node::default() })).collect(),
            messages: Vec::new(),
            disconnected: BTreeSet::new(),
            sent: Vec::new(),
            chosen: BTreeMap::new(),
            votes: BTreeMap::new(),
            promised: BTreeMap::new(),
            tickets: BTreeMap::new(),
            acceptors,
        };
        nodes.for_each(|node| cluster.restart(node.0));
        cluster
    }

    /// The membership in effect in a slot.
    fn membership(&self, slot: Slot) -> &Membership {
        let membership = self.memberships.range(..=slot).next_back();
        membership
            .map(|(_, membership)| membership)
            .expect("the first membership covers every slot")
    }

    fn node(&mut self, node: u64) -> &mut Node {
        self.nodes.get_mut(&NodeId(node)).expect("the test names a node of the cluster")
    }

    fn roles(&self, node: u64) -> &Roles {
        self.nodes[&NodeId(node)].roles.as_ref().expect("the node runs")
    }

    // Control of nodes.

    /// Stops the process. Records that are not synced are lost, and so are the messages that wait
    /// for them.
    pub fn crash(&mut self, node: u64) {
        let node = self.node(node);
        node.roles = None;
        node.unsynced.clear();
        node.stalled = false;
    }

    pub fn restart(&mut self, node: u64) {
        let (me, now, genesis) = (NodeId(node), self.now, self.genesis.clone());
        let acceptors = self.acceptors.clone();
        let this = self.node(node);
        this.incarnation += 1;
        let mut log = Recovered::default();
        this.synced.iter().for_each(|record| log.absorb(record.clone()));
        let (run, to) = (this.incarnation, || genesis.clone());
        let learner =
            Learner::recover(me, LearnerOptions::default(), Restored::nothing(to()), &log);
        this.applied = learner.chosen(Slot::FIRST).map(|(_, value)| value.clone()).collect();
        let election = this.policy.map(|policy| {
            let options = ElectionOptions { policy, ..ElectionOptions::default() };
            Election::new(me, run, options, to(), node + 100 * run, now)
        });
        let advanced = learner.advanced();
        this.roles = Some(Roles {
            acceptor: Acceptor::recover(me, acceptors, &log, now),
            proposer: Proposer::new(me, run, ProposerOptions::default(), to()),
            learner,
            election,
        });
        self.send_local(node, advanced);
    }

    /// From now on, the disk of the node accepts records but does not sync them.
    pub fn stall_disk(&mut self, node: u64) {
        self.node(node).stalled = true;
    }

    /// Syncs all waiting records, and all later ones immediately.
    pub fn sync(&mut self, node: u64) {
        self.node(node).stalled = false;
        while self.sync_one(node) {}
    }

    /// Syncs only the oldest waiting write. Returns false if there is none.
    pub fn sync_one(&mut self, node: u64) -> bool {
        let Some(Persist { records, then }) = self.node(node).unsynced.pop_front() else {
            return false;
        };
        for record in records {
            self.check_vote(NodeId(node), &record);
            self.node(node).synced.push(record);
        }
        then.into_iter().for_each(|envelope| self.send(envelope));
        true
    }

    pub fn campaign(&mut self, node: u64) {
        self.send_local(node, LocalMessage::Campaign { given_up: None });
    }

    /// Asks the node to propose a batch. The ticket is never used again.
    pub fn propose(&mut self, node: u64, batch: &str) -> u64 {
        let bytes = Bytes::copy_from_slice(batch.as_bytes());
        let ticket = self.ticket(bytes.clone());
        let proposal = Proposal::Commands(bytes);
        self.send_local(node, LocalMessage::Propose { ticket, proposal });
        ticket
    }

    /// Asks the node to propose a change of the newest membership that it knows.
    pub fn change(&mut self, node: u64, next: impl FnOnce(&Membership) -> Membership) {
        let (base, newest) = self.roles(node).learner.configurations().newest().clone();
        let ticket = self.ticket(Bytes::new());
        let origin = Origin { node: NodeId(node), incarnation: 1, number: ticket };
        let change =
            Reconfigure { base, membership: next(&newest), origin, by: "admin/ada".to_owned() };
        let proposal = Proposal::Reconfigure(Box::new(change));
        self.send_local(node, LocalMessage::Propose { ticket, proposal });
    }

    /// Asks the node for a linearizable read.
    pub fn read(&mut self, node: u64) -> u64 {
        let ticket = self.ticket(Bytes::new());
        self.send_local(node, LocalMessage::Read { ticket, level: ReadLevel::Linearizable });
        ticket
    }

    fn ticket(&mut self, bytes: Bytes) -> u64 {
        let ticket = self.tickets.len() as u64 + 1;
        self.tickets.insert(ticket, (TicketState::Pending, bytes));
        ticket
    }

    pub fn send_local(&mut self, node: u64, message: LocalMessage) {
        let (from, message) = (NodeId(node), Message::Local(message));
        self.receive(&Envelope { from, to: from, message });
    }

    // Control of the network.

    /// From now on, messages between the two nodes are lost in both directions.
    pub fn disconnect(&mut self, one: u64, other: u64) {
        self.disconnected.extend([(NodeId(one), NodeId(other)), (NodeId(other), NodeId(one))]);
    }

    pub fn heal(&mut self) {
        self.disconnected.clear();
    }

    /// Delivers the matching messages in flight. There must be at least one.
    pub fn deliver(&mut self, name: &str) {
        let found = self.take_matching(name);
        assert!(!found.is_empty(), "no message {name:?} to deliver: {:#?}", self.in_flight(""));
        found.iter().for_each(|envelope| self.receive(envelope));
    }

    /// Delivers a copy of each matching message. The messages stay in flight.
    pub fn deliver_copy(&mut self, name: &str) {
        let found = self.take_matching(name);
        assert!(!found.is_empty(), "no message {name:?} to copy: {:#?}", self.in_flight(""));
        found.iter().for_each(|envelope| self.receive(envelope));
        self.messages.extend(found);
    }

    /// Drops the matching messages in flight. There must be at least one.
    pub fn lose(&mut self, name: &str) {
        let found = self.take_matching(name);
        assert!(!found.is_empty(), "no message {name:?} to lose: {:#?}", self.in_flight(""));
    }

    fn take_matching(&mut self, name: &str) -> Vec<Envelope> {
        let messages = std::mem::take(&mut self.messages);
        let matching = |envelope: &Envelope| envelope.to_string().starts_with(name);
        let (found, rest) = messages.into_iter().partition(matching);
        self.messages = rest;
        found
    }

    /// Puts a message in flight that no role has sent.
    pub fn inject(&mut self, from: u64, to: u64, message: Message) {
        self.messages.push(Envelope { from: NodeId(from), to: NodeId(to), message });
    }

    /// Puts all messages that were ever sent in flight again, in random order.
    pub fn replay(&mut self, random: &mut Random) {
        let mut again = self.sent.clone();
        while !again.is_empty() {
            let index = random.below(again.len() as u64) as usize;
            self.messages.push(again.swap_remove(index));
        }
    }

    /// The traces of the matching messages in flight.
    pub fn in_flight(&self, name: &str) -> Vec<String> {
        let messages = self.messages.iter().map(Envelope::to_string);
        messages.filter(|text| text.starts_with(name)).collect()
    }

    /// Delivers all messages in flight, and those sent in response, until none is left.
    pub fn deliver_all(&mut self) {
        while !self.messages.is_empty() {
            let next = self.messages.remove(0);
            self.receive(&next);
        }
    }

    // Control of time.

    /// Advances the time. Messages arrive immediately, and roles are called at their deadlines.
    pub fn run_for(&mut self, duration: Duration) {
        self.advance_time(duration, &mut |_, count| (count > 0).then_some(0));
    }

    /// The same, with messages in random order.
    pub fn run_shuffled(&mut self, duration: Duration, random: &mut Random) {
        let mut pick = |_: Time, count: usize| {
            (count > 0 && random.below(4) > 0).then(|| random.below(count as u64) as usize)
        };
        self.advance_time(duration, &mut pick);
    }

    /// `pick` chooses the next message to deliver. On `None`, the next deadline comes first.
    fn advance_time(
        &mut self,
        duration: Duration,
        pick: &mut dyn FnMut(Time, usize) -> Option<usize>,
    ) {
        let end = self.now.after(duration);
        for _ in 0..EVENTS_MAX {
            if let Some(index) = pick(self.now, self.messages.len()) {
                let next = self.messages.remove(index);
                self.receive(&next);
                continue;
            }
            let due = self.next_deadline().filter(|(due, ..)| *due <= end);
            let Some((due, node, kind)) = due else {
                self.now = end;
                return;
            };
            self.now = self.now.max(due);
            self.input(node, kind, Input::Timeout);
        }
        panic!("the same deadlines repeat without end");
    }

    fn next_deadline(&mut self) -> Option<(Time, NodeId, RoleKind)> {
        let mut deadlines = Vec::new();
        for (id, node) in &mut self.nodes {
            let Some(roles) = &mut node.roles else { continue };
            for (kind, role) in roles.all() {
                deadlines.extend(role.next_deadline().map(|due| (due, *id, kind)));
            }
        }
        deadlines.into_iter().min()
    }

    // Queries.

    /// The first slot that the node does not know to be chosen.
    pub fn next(&self, node: u64) -> Slot {
        self.roles(node).learner.next()
    }

    /// The values that the node has applied, as text.
    pub fn applied(&self, node: u64) -> Vec<String> {
        self.nodes[&NodeId(node)].applied.iter().map(Value::to_string).collect()
    }

    pub fn leads(&self, node: u64) -> bool {
        self.roles(node).proposer.leads()
    }

    pub fn ballot(&self, node: u64) -> Option<Ballot> {
        self.roles(node).proposer.ballot()
    }

    pub fn promised(&self, node: u64) -> Ballot {
        self.roles(node).acceptor.promised()
    }

    /// The value that the node's acceptor has accepted in the slot, with its ballot, as text.
    pub fn accepted(&self, node: u64, slot: u64) -> Option<String> {
        let held = self.roles(node).acceptor.accepted(Slot(slot));
        held.map(|(ballot, value)| format!("{ballot} {value}"))
    }

    /// The number of contradictions that the acceptor and the learner of the node have found.
    pub fn alarms(&self, node: u64) -> u64 {
        let mut status = Status::default();
        self.roles(node).acceptor.describe(&mut status);
        self.roles(node).learner.describe(&mut status);
        status.alarms
    }

    pub fn ticket_state(&self, ticket: u64) -> TicketState {
        self.tickets[&ticket].0.clone()
    }

    /// Whether the batch is chosen in any slot.
    pub fn is_chosen(&self, ticket: u64) -> bool {
        let bytes = &self.tickets[&ticket].1;
        let holds = |value: &Value| matches!(value, Value::Commands(batch) if batch.bytes == bytes);
        self.chosen.values().any(holds)
    }

    /// How many matching messages were sent so far.
    pub fn times_sent(&self, name: &str) -> usize {
        self.sent.iter().filter(|envelope| envelope.to_string().starts_with(name)).count()
    }

    // The driver of the roles, and the checks.

    fn send(&mut self, envelope: Envelope) {
        if let Message::Local(_) = envelope.message {
            return self.receive(&envelope);
        }
        self.sent.push(envelope.clone());
        if let Message::Acceptor(AcceptorMessage::Accept { ballot, slot, .. }) = envelope.message {
            let promises = self.promised.get(&ballot).into_iter().flatten();
            let quorums = &self.membership(slot).quorums;
            assert!(quorums.is_phase1(promises), "sent without phase 1: {envelope}");
        }
        if !self.disconnected.contains(&(envelope.from, envelope.to)) {
            self.messages.push(envelope);
        }
    }

    fn receive(&mut self, envelope: &Envelope) {
        let Envelope { from, to, message } = envelope;
        if self.nodes[to].roles.is_none() {
            return;
        }
        if let Message::Proposer(ProposerMessage::Promise(page)) = message {
            self.promised.entry(page.ballot).or_default().insert(*from);
        }
        for kind in receivers(message) {
            self.input(*to, *kind, Input::Message(*from, message.clone()));
        }
    }

    fn input(&mut self, node: NodeId, kind: RoleKind, input: Input) {
        let now = self.now;
        let Some(roles) = &mut self.node(node.0).roles else { return };
        let mut all = roles.all();
        let Some((_, role)) = all.iter_mut().find(|(this, _)| *this == kind) else { return };
        let mut effects = Vec::new();
        role.handle(now, input, &mut effects);
        assert_eq!(role.check_invariants(now), Ok(()), "{kind:?} of {node}");
        effects.into_iter().for_each(|effect| self.perform(node, effect));
    }

    fn perform(&mut self, node: NodeId, effect: Effect) {
        let set_state = |ticket, state, tickets: &mut BTreeMap<u64, (TicketState, Bytes)>| {
            tickets.get_mut(&ticket).expect("a ticket of this test").0 = state;
        };
        match effect {
            Effect::Send(envelope) => self.send(envelope),
            Effect::Persist(persist) => {
                let this = self.node(node.0);
                this.unsynced.push_back(persist);
                if !this.stalled {
                    self.sync(node.0);
                }
            }
            Effect::Apply { slot, value } => {
                let known = self.chosen.get(&slot);
                assert_eq!(known, Some(&value), "{node} applies {slot}, which is not chosen");
                let this = self.node(node.0);
                this.applied.push(value);
                assert_eq!(this.applied.len() as u64, slot.0, "{node} skips or repeats a slot");
            }
            Effect::Proposed { ticket, slot } => {
                set_state(ticket, TicketState::Proposed(slot), &mut self.tickets);
            }
            Effect::Refuse { ticket, .. } => {
                set_state(ticket, TicketState::Refused, &mut self.tickets)
            }
            Effect::ReadReady { ticket, next, .. } => {
                set_state(ticket, TicketState::Readable(next), &mut self.tickets);
            }
            Effect::Restore { .. } | Effect::ReadChunk { .. } | Effect::WriteChunk { .. } => {
                panic!("{node} uses a snapshot, but these tests have none");
            }
            Effect::MembershipChanged(membership_status) => {
                let (from, newest) = membership_status.configurations.newest();
                let known = self.memberships.entry(*from).or_insert_with(|| newest.clone());
                assert_eq!(known, newest, "{node} has another membership from slot {from}");
            }
            Effect::LeaderChanged(_) => {}
            Effect::StoreLease(_)
            | Effect::ReadLog(_)
            | Effect::ReadVotes(_)
            | Effect::Beat { .. }
            | Effect::Stamps { .. } => {}
            Effect::Alarm(why) => panic!("{node} raises an alarm: {why}"),
        }
    }

    /// Counts a synced vote, and checks that each slot has at most one chosen value.
    fn check_vote(&mut self, node: NodeId, record: &Record) {
        let Record::Accepted { slot, ballot, value } = record else { return };
        let no_votes = || (value.clone(), BTreeSet::new());
        let (known, voters) = self.votes.entry((*slot, *ballot)).or_insert_with(no_votes);
        assert_eq!(known, value, "{ballot} proposed two values for {slot}");
        voters.insert(node);
        let voters = voters.clone();
        if self.membership(*slot).quorums.is_phase2(&voters) {
            let first = self.chosen.entry(*slot).or_insert_with(|| value.clone());
            assert_eq!(first, value, "{slot} has two chosen values");
        }
    }
}
