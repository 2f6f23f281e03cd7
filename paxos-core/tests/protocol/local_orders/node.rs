//! Node 1 of three voters, with all five roles. Its local messages wait until a test delivers them.
//! The acceptors of its peers answer at once; the test plays their other roles.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    AcceptorOptions, ElectionMessage, ElectionPhase, Heartbeat, Origin, Reconfigure, Record,
    SnapshotMessage, SnapshotSync, SnapshotSyncOptions,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Election, ElectionOptions,
    ElectionPolicy, Envelope, Input, Learner, LocalMessage, Membership, Message, NodeId, Proposal,
    Proposer, ProposerOptions, ReadLevel, Role, RoleKind, Slot, Status, Time, Value, receivers,
};

use crate::support::voters;

pub const ME: NodeId = NodeId(1);

const ROLES: [RoleKind; 5] = [
    RoleKind::Acceptor,
    RoleKind::Proposer,
    RoleKind::Learner,
    RoleKind::Election,
    RoleKind::SnapshotSync,
];

#[derive(Clone, Hash)]
pub struct Node {
    pub now: Time,
    acceptor: Acceptor,
    pub proposer: Proposer,
    pub learner: Learner,
    pub election: Election,
    pub snapshot_sync: SnapshotSync,
    /// The acceptors of the peers that are reachable.
    pub peers: BTreeMap<NodeId, Acceptor>,
    heartbeats: u64,
    /// The local messages in transit, once for each receiver, in the order of sending.
    pub mail: Vec<Letter>,
    pub seen: Seen,
}

/// A local message for one of its receivers.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Letter {
    pub to: RoleKind,
    /// The first word of the message in a trace.
    pub kind: String,
    pub message: LocalMessage,
}

/// What the driver and the peers have seen of the node.
#[derive(Clone, Debug, Default, Hash)]
pub struct Seen {
    /// The last reported leader.
    pub leader: Option<Ballot>,
    /// Whether that leader was reported as ready since.
    pub is_ready: bool,
    /// The receiver of `TimeoutNow`.
    pub successor: Option<NodeId>,
    /// The newest snapshot in the last heartbeat.
    pub snapshot_end: Slot,
    /// Whether the last heartbeat said that the node can lead.
    pub can_lead: bool,
    /// The end and the offset of the last requested chunk.
    pub fetched: Option<(Slot, u64)>,
    /// The end of the last snapshot from which the driver had to read a chunk.
    pub served: Option<Slot>,
    /// The last trim that each role has written.
    pub trimmed: BTreeMap<RoleKind, Slot>,
    /// The last slot below which the witnesses may trim.
    pub trim_allowed: Slot,
    /// Whether the newest membership was reported as settled.
    pub is_settled: bool,
    /// The highest stamp of an applied batch.
    pub stamp: Time,
    /// How many transfers have begun.
    pub transfers: u32,
    /// The first slot that the replica has not applied.
    applied: Slot,
    /// The requests without an answer, each with `applied` at its start.
    open: BTreeMap<u64, Slot>,
}

/// Three voters with a window of two slots.
pub fn genesis(lease: Duration) -> Configurations {
    let membership = voters(3).with_alpha(2).unwrap();
    Configurations::genesis(Membership { lease, ..membership })
}

/// A change of the initial membership.
pub fn change(change: impl FnOnce(&Membership) -> Membership) -> Reconfigure {
    let (base, first) = genesis(Duration::ZERO).newest().clone();
    let origin = Origin { node: ME, incarnation: 1, number: 1 };
    Reconfigure { base, membership: change(&first), origin, by: "admin/ada".to_owned() }
}

impl Node {
    /// A node that has just started, and campaigns as soon as it hears a peer without a leader.
    pub fn new(policy: ElectionPolicy) -> Self {
        Self::with_lease(policy, Duration::ZERO)
    }

    pub fn with_lease(policy: ElectionPolicy, lease: Duration) -> Self {
        let options = ElectionOptions { policy, ..ElectionOptions::default() };
        let acceptor = |node| {
            let options = AcceptorOptions { lease, ..Default::default() };
            Acceptor::recover(node, options, &Default::default(), Time(0))
        };
        let mut node = Node {
            now: Time(0),
            acceptor: acceptor(ME),
            proposer: Proposer::new(ME, 1, ProposerOptions::default(), genesis(lease)),
            learner: Learner::new(ME, genesis(lease)),
            election: Election::new(ME, 1, options, genesis(lease), 1, Time(0)),
            snapshot_sync: SnapshotSync::new(ME, SnapshotSyncOptions::default()),
            peers: [NodeId(2), NodeId(3)].map(|peer| (peer, acceptor(peer))).into(),
            heartbeats: 0,
            mail: Vec::new(),
            seen: Seen { applied: Slot::FIRST, ..Seen::default() },
        };
        // Acceptors promise nothing for one lease after their start.
        node.wait(2 * lease.as_millis() as u64);
        node.deliver_in_order();
        node
    }

    /// A node that leads, with no message in transit.
    pub fn leader(policy: ElectionPolicy) -> Self {
        let mut node = Self::new(policy);
        node.hear(2);
        node.deliver_in_order();
        assert!(node.seen.is_ready);
        node
    }

    /// The driver sends a local message.
    pub fn post(&mut self, message: LocalMessage) {
        match message {
            LocalMessage::PauseProposals { .. } => self.seen.transfers += 1,
            LocalMessage::TrimAllowed { below } => self.seen.trim_allowed = below,
            _ => {}
        }
        let kind = message.to_string().split(' ').next().unwrap().to_owned();
        for to in receivers(&Message::Local(message.clone())) {
            self.mail.push(Letter { to: *to, kind: kind.clone(), message: message.clone() });
        }
    }

    /// The gateway sends a batch.
    pub fn propose(&mut self, ticket: u64) {
        self.request(ticket, Proposal::Commands(Bytes::from_static(b"x")));
    }

    pub fn request(&mut self, ticket: u64, proposal: Proposal) {
        self.seen.open.insert(ticket, self.seen.applied);
        self.post(LocalMessage::Propose { ticket, proposal });
    }

    /// The gateway sends a read.
    pub fn read(&mut self, ticket: u64) {
        self.seen.open.insert(ticket, self.seen.applied);
        self.post(LocalMessage::Read { ticket, level: ReadLevel::Linearizable });
    }

    /// A heartbeat arrives from a peer that is up to date and knows no leader.
    pub fn hear(&mut self, from: u64) {
        self.hear_with(from, |_| {});
    }

    pub fn hear_with(&mut self, from: u64, change: impl FnOnce(&mut Heartbeat)) {
        self.heartbeats += 1;
        let (sequence, sent, next) = (self.heartbeats, self.now, self.learner.next());
        let rest = Heartbeat { incarnation: 1, can_lead: true, ..Heartbeat::default() };
        let mut heartbeat = Heartbeat { sequence, sent, next, ..rest };
        change(&mut heartbeat);
        self.receive(from, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
    }

    /// A message of a peer arrives.
    pub fn receive(&mut self, from: u64, message: Message) {
        self.transmit([Envelope { from: NodeId(from), to: ME, message }].into());
    }

    /// The acceptor of a peer promises a ballot of that peer.
    pub fn promise_at(&mut self, ballot: Ballot) {
        let prepare = AcceptorMessage::Prepare { ballot, first: Slot::FIRST, given_up: None };
        self.peers.get_mut(&ballot.node).unwrap().step(self.now, ballot.node, prepare);
    }

    /// Time passes and timers fire, while the local messages stay in transit.
    pub fn wait(&mut self, millis: u64) {
        let end = self.now.after(Duration::from_millis(millis));
        loop {
            let deadlines = ROLES.map(|kind| Some((self.role(kind).next_deadline()?, kind)));
            let Some((due, kind)) = deadlines.into_iter().flatten().min().filter(|it| it.0 <= end)
            else {
                return self.now = end;
            };
            self.now = self.now.max(due);
            let sent = self.handle(kind, Input::Timeout);
            self.transmit(sent);
        }
    }

    /// Time passes, and local messages arrive in order within 10 ms.
    pub fn run(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.wait(10);
            self.deliver_in_order();
        }
    }

    pub fn deliver(&mut self, index: usize) {
        let Letter { to, message, .. } = self.mail.remove(index);
        let sent = self.handle(to, Input::Message(ME, Message::Local(message)));
        self.transmit(sent);
    }

    pub fn deliver_in_order(&mut self) {
        while !self.mail.is_empty() {
            self.deliver(0);
        }
    }

    pub fn status(&self) -> Status {
        let mut status = Status::default();
        self.election.describe(&mut status);
        self.snapshot_sync.describe(&mut status);
        status
    }

    /// What must hold whenever no message is in transit.
    pub fn assert_roles_agree(&self) {
        let leading = self.proposer.ballot().filter(|_| self.proposer.leads());
        let reported = self.seen.leader.filter(|ballot| ballot.node == ME);
        assert_eq!(reported, leading, "the election role disagrees with the proposer");
        assert!(self.seen.open.is_empty(), "requests have no answer: {:?}", self.seen.open);
        assert_eq!(self.seen.applied, self.learner.next());
    }

    fn role(&mut self, kind: RoleKind) -> &mut dyn Role {
        match kind {
            RoleKind::Acceptor => &mut self.acceptor,
            RoleKind::Proposer => &mut self.proposer,
            RoleKind::Learner => &mut self.learner,
            RoleKind::Election => &mut self.election,
            RoleKind::SnapshotSync => &mut self.snapshot_sync,
        }
    }

    /// Passes an input to a role. Returns the messages that it sends.
    fn handle(&mut self, kind: RoleKind, input: Input) -> VecDeque<Envelope> {
        let (now, mut effects) = (self.now, Vec::new());
        self.role(kind).handle(now, input, &mut effects);
        assert_eq!(self.role(kind).check_invariants(now), Ok(()), "{kind:?}");
        effects.iter().for_each(|effect| self.seen.record(kind, effect));
        effects.into_iter().flat_map(messages).collect()
    }

    fn transmit(&mut self, mut sent: VecDeque<Envelope>) {
        while let Some(Envelope { from, to, message }) = sent.pop_front() {
            match message {
                Message::Local(message) if to == ME => self.post(message),
                message if to == ME => {
                    for kind in receivers(&message) {
                        sent.extend(self.handle(*kind, Input::Message(from, message.clone())));
                    }
                }
                Message::Acceptor(_) => {
                    let Some(peer) = self.peers.get_mut(&to) else { continue };
                    let mut effects = Vec::new();
                    peer.handle(self.now, Input::Message(from, message), &mut effects);
                    sent.extend(effects.into_iter().flat_map(messages));
                }
                Message::Election(ElectionMessage::TimeoutNow { .. }) => {
                    self.seen.successor = Some(to);
                }
                Message::Election(ElectionMessage::Heartbeat(heartbeat)) => {
                    self.seen.snapshot_end = heartbeat.snapshot_end;
                    self.seen.can_lead = heartbeat.can_lead;
                }
                Message::Snapshot(SnapshotMessage::FetchChunk { end, offset }) => {
                    self.seen.fetched = Some((end, offset));
                }
                _ => {}
            }
        }
    }
}

/// The messages of an effect. Disks sync at once.
fn messages(effect: Effect) -> Vec<Envelope> {
    match effect {
        Effect::Send(envelope) => vec![envelope],
        Effect::Persist(persist) => persist.then,
        _ => Vec::new(),
    }
}

impl Seen {
    /// Records an effect, and checks what must hold at every moment.
    fn record(&mut self, role: RoleKind, effect: &Effect) {
        match effect {
            Effect::LeaderChanged(change) => {
                let was_mine = self.leader.is_some_and(|ballot| ballot.node == ME);
                match change.took {
                    Some(ElectionPhase::Detect(_)) => assert!(!was_mine, "it suspects itself"),
                    Some(ElectionPhase::Elect(_)) if was_mine => {
                        assert!(change.leader > self.leader, "it returns to an earlier ballot");
                    }
                    Some(ElectionPhase::Ready(_)) => {
                        assert_eq!(change.leader, self.leader, "ready, but not elected");
                        assert!(!self.is_ready, "ready twice");
                        self.is_ready = true;
                    }
                    _ => {}
                }
                self.is_ready &= change.leader == self.leader;
                self.leader = change.leader;
            }
            Effect::Apply { slot, value } => {
                assert_eq!(*slot, self.applied, "a slot is skipped or repeated");
                self.applied = slot.next();
                if let Value::Commands(batch) = value {
                    self.stamp = self.stamp.max(batch.stamp);
                }
            }
            Effect::Restore { next } => {
                assert!(*next > self.applied, "the replica returns to an earlier state");
                self.applied = *next;
            }
            Effect::Proposed { ticket, .. } | Effect::Refuse { ticket, .. } => {
                assert!(self.open.remove(ticket).is_some(), "a second answer");
            }
            Effect::ReadReady { ticket, next, .. } => {
                let applied = self.open.remove(ticket).expect("one answer");
                assert!(*next >= applied, "a read misses a slot that was applied before it");
            }
            Effect::Persist(persist) => {
                for record in &persist.records {
                    if let Record::Trimmed(below) = record {
                        assert!(self.trimmed.insert(role, *below) < Some(*below));
                    }
                }
            }
            Effect::ReadChunk { snapshot, .. } => self.served = Some(snapshot.end),
            Effect::MembershipChanged(status) => self.is_settled = status.settled,
            Effect::StoreLease(_)
            | Effect::ReadLog(_)
            | Effect::ReadVotes(_)
            | Effect::Beat { .. }
            | Effect::Stamps { .. } => {}
            Effect::Alarm(why) => panic!("an alarm: {why}"),
            Effect::Send(_) | Effect::WriteChunk { .. } => {}
        }
    }
}
