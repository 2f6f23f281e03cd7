//! The configuration of a search: the cluster, and the bounds that make its histories finite.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Origin, Quorums, Reconfigure};
use paxos_core::{
    AcceptorMessage, Configurations, Envelope, LearnerMessage, Member, MemberRole, Membership,
    Message, NodeId, Proposal, ProposerMessage, RoleKind, SessionLimits, Slot, receivers,
};

use super::change::Change;
use super::compaction::Compaction;

/// The bytes of memory that hold one vote, but not two.
const ONE_VOTE: usize = 400;

/// The proposers, the acceptors, and the bounds of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// The name in the table of results.
    pub name: &'static str,
    /// The number of acceptors in all memberships together.
    pub acceptors: u64,
    /// The size of a phase 1 quorum of the first membership.
    pub phase1: u64,
    /// The size of a phase 2 quorum of the first membership.
    pub phase2: u64,
    /// The nodes that host the proposers.
    pub placement: Placement,
    /// The last slot. Proposals for later slots are lost. Without membership changes this is also
    /// the size of the window.
    pub slots: u64,
    /// The number of values in a page of a promise.
    pub page_values: usize,
    /// The number of campaigns of each proposer, over all its runs.
    pub campaigns: u64,
    /// The number of commands that clients send to each proposer. The first one arrives when the
    /// proposer starts its first campaign, the others at any time.
    pub commands: usize,
    /// Whether acceptors crash and restart, any number of times. The disk keeps any prefix of the
    /// unsynced records.
    pub crashes: bool,
    /// The number of crashes of each node with a proposer.
    pub restarts: u64,
    /// Whether rejections reach their proposer. Otherwise all of them are lost.
    pub nacks: bool,
    /// Whether there are learners.
    pub learners: bool,
    /// The number of unsynced writes that may wait for a disk. An acceptor with this many drops new
    /// messages. With 0, every record is synced immediately: without crashes, an answer that waits
    /// for a disk is equivalent to a late message.
    pub unsynced: usize,
    /// Whether messages between the roles of one node arrive immediately.
    pub immediate: bool,
    /// The membership changes, which are requested before the commands.
    pub change: Option<Change>,
    /// Whether a client sends a linearizable read to a leader.
    pub reads: bool,
    /// The members and bounds of a search with snapshots. It replaces `placement` and `change`.
    pub compaction: Option<Compaction>,
    /// The bytes of votes that an acceptor keeps in memory; `None`: all.
    pub vote_bytes: Option<usize>,
    /// A search fails unless it finds more states than this.
    pub too_few_states: usize,
}

/// Which roles share a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Every acceptor has its own node. Two further nodes each host a proposer and a learner.
    Separate,
    /// The first two acceptors each share their node with a proposer and a learner.
    Collapsed,
}

impl Configuration {
    /// Three acceptors, majority quorums and one slot. The proposers have separate nodes, one
    /// campaign and one command each. Rejections are lost, no node crashes, and there are no
    /// learners.
    pub const SMALL: Configuration = Configuration {
        name: "majority of 3",
        acceptors: 3,
        phase1: 2,
        phase2: 2,
        placement: Placement::Separate,
        slots: 1,
        page_values: 1,
        campaigns: 1,
        commands: 1,
        crashes: false,
        restarts: 0,
        nacks: false,
        learners: false,
        unsynced: 0,
        immediate: false,
        change: None,
        reads: false,
        compaction: None,
        vote_bytes: None,
        too_few_states: 0,
    };

    /// Three acceptors. A phase 1 quorum is all of them, a phase 2 quorum is one. There are few
    /// states, and every acceptor matters.
    pub const FLEXIBLE: Configuration = Configuration { phase1: 3, phase2: 1, ..Self::SMALL };

    /// The same with two acceptors.
    pub const PAIR: Configuration = Configuration { acceptors: 2, phase1: 2, ..Self::FLEXIBLE };

    /// One acceptor, which is replaced by another one.
    pub const REPLACED: Configuration = Self::with_change("replaced", &[1], [&[2], &[]], 1);

    /// One acceptor, which a second one joins.
    pub const JOINED: Configuration = Self::with_change("joined", &[1], [&[1, 2], &[]], 1);

    /// Like `replaced`, with one slot between the change and the first slot that it governs.
    pub const AHEAD: Configuration = Self::with_change("ahead", &[1], [&[2], &[]], 2);

    /// One acceptor. The proposers request different changes of the same membership.
    pub const RIVALS: Configuration = Self::with_change("rivals", &[1], [&[2], &[1, 2]], 1);

    /// Like `ahead`, with a read and one request for each proposer.
    pub const READS: Configuration = Configuration {
        name: "reads",
        commands: 1,
        reads: true,
        too_few_states: 100_000,
        ..Self::AHEAD
    };

    /// Two acceptors that crash, and keep no vote in memory.
    pub const EVICTED: Configuration = Configuration {
        name: "evicted",
        vote_bytes: Some(0),
        crashes: true,
        unsynced: 1,
        ..Self::PAIR
    };

    /// One such acceptor without crashes, and four ballots: a slot has several votes on the disk.
    pub const EVICTED_ROUNDS: Configuration = Configuration {
        name: "evicted-rounds",
        vote_bytes: Some(0),
        acceptors: 1,
        phase1: 1,
        campaigns: 2,
        ..Self::PAIR
    };

    /// Like `recovered`, without votes in memory: trims overtake reads.
    pub const EVICTED_TRIMS: Configuration =
        Configuration { name: "evicted-trims", vote_bytes: Some(0), ..Self::RECOVERED };

    /// The configurations that `cargo run --release -p paxos-tests --bin model` searches.
    pub fn standard() -> Vec<Configuration> {
        let majority = Self::SMALL;
        let flexible = Self::FLEXIBLE;
        let pair = Self::PAIR;
        let pages = Configuration { commands: 2, ..pair.with_two_slots() };
        let without_snapshots = [
            majority.with_nacks().named("nacks"),
            majority.with_crashes(1).named("crashes"),
            pair.with_crashes(2).named("tail"),
            flexible.with_crashes(0).with_restarts().on_shared_nodes().named("synced"),
            pair.with_crashes(1).with_restarts().on_shared_nodes().named("restarts"),
            flexible.with_learners().on_shared_nodes().named("inside"),
            flexible.with_two_slots().named("slots"),
            pages.with_crashes(1).named("pages"),
            pair.with_two_rounds().with_crashes(1).named("rounds"),
            Self::REPLACED,
            Self::JOINED,
            Self::with_change("moved", &[1, 2], [&[2, 3], &[]], 1),
            Self::RIVALS,
            Self::AHEAD,
            Self::READS,
            Self::RIVALS.with_nacks().named("refused"),
            Self::RIVALS.with_restarts().named("resumed"),
            Self::RIVALS.with_crashes(1).named("unsynced"),
            Self::EVICTED,
            Self::EVICTED_ROUNDS,
            Self::EVICTED_TRIMS,
            Configuration { vote_bytes: Some(ONE_VOTE), ..pages }.named("evicted-pages"),
        ];
        [&without_snapshots[..], &Self::standard_with_snapshots()].concat()
    }

    /// Configurations that take too long for every commit.
    pub fn large() -> Vec<Configuration> {
        let majority = Self::SMALL;
        let flexible = Self::FLEXIBLE;
        let without_snapshots = [
            flexible.with_learners().with_nacks().named("learners-3"),
            flexible.with_crashes(2).named("tail-3"),
            flexible.with_two_rounds().named("rounds-3"),
            flexible.with_two_slots().with_crashes(1).named("slots-3"),
            flexible.with_crashes(1).with_restarts().on_shared_nodes().named("restarts-3"),
            majority.with_learners().named("learners-majority"),
            majority.with_two_slots().named("slots-majority"),
            Self::JOINED.with_nacks().named("joined-refused"),
            Configuration { vote_bytes: Some(0), ..Self::WITNESS }.named("evicted-witness"),
        ];
        [&without_snapshots[..], &Self::large_with_snapshots()].concat()
    }

    /// Two proposers that request membership changes and propose one command each.
    const fn with_change(
        name: &'static str,
        before: &'static [u64],
        into: [&'static [u64]; 2],
        alpha: u64,
    ) -> Configuration {
        let change = Change { before, into, alpha };
        let majority = before.len() as u64 / 2 + 1;
        Configuration {
            name,
            acceptors: change.acceptors(),
            phase1: majority,
            phase2: majority,
            slots: 1 + change.alpha,
            page_values: 8,
            commands: 2,
            learners: true,
            immediate: true,
            change: Some(change),
            too_few_states: 5_000,
            ..Self::SMALL
        }
    }

    fn named(self, name: &'static str) -> Self {
        Configuration { name, ..self }
    }

    fn with_nacks(self) -> Self {
        Configuration { nacks: true, ..self }
    }

    fn with_learners(self) -> Self {
        Configuration { learners: true, ..self }
    }

    fn with_crashes(self, unsynced: usize) -> Self {
        Configuration { crashes: true, unsynced, ..self }
    }

    fn with_restarts(self) -> Self {
        Configuration { restarts: 1, ..self }
    }

    fn on_shared_nodes(self) -> Self {
        Configuration { placement: Placement::Collapsed, ..self }
    }

    fn with_two_slots(self) -> Self {
        Configuration { slots: 2, ..self }
    }

    fn with_two_rounds(self) -> Self {
        Configuration { campaigns: 2, ..self }
    }

    /// The maximum number of crashes for the table: of a node without a proposer, then of a node
    /// with one.
    pub fn crash_bounds(&self) -> String {
        let acceptors = if self.crashes { "any" } else { "none" };
        match self.restarts {
            0 => acceptors.to_owned(),
            restarts => format!("{acceptors}, {restarts}"),
        }
    }

    /// The optional features of the configuration, for the table.
    pub fn features(&self) -> String {
        let features = [
            (self.change.is_some(), "change"),
            (self.removed().is_some(), "removal"),
            (self.placement == Placement::Collapsed, "shared"),
            (self.nacks, "nacks"),
            (self.learners && self.compaction.is_none(), "learners"),
            (self.compaction.is_some(), "snapshots"),
            (self.reads, "reads"),
            (self.vote_bytes.is_some(), "evicts"),
        ];
        let words: Vec<_> = features.iter().filter(|(on, _)| *on).map(|(_, word)| *word).collect();
        words.join(", ")
    }

    /// The nodes, numbered from 1. Nodes with an acceptor come first.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let proposer_nodes = match self.placement {
            Placement::Separate => 2,
            Placement::Collapsed => 0,
        };
        let members = self.compaction.map(|compaction| compaction.members.len() as u64);
        (1..=members.unwrap_or(self.acceptors + proposer_nodes)).map(NodeId)
    }

    /// The nodes that host a role.
    pub fn hosts_of(&self, kind: RoleKind) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(move |node| self.hosts(*node, kind))
    }

    /// The nodes except `me` that host a role.
    pub fn peers(&self, me: NodeId, kind: RoleKind) -> impl Iterator<Item = NodeId> {
        self.hosts_of(kind).filter(move |node| *node != me)
    }

    /// The member that a client asks to remove.
    pub fn removed(&self) -> Option<NodeId> {
        self.compaction?.removes.map(NodeId)
    }

    /// Whether clients request a membership change.
    pub fn has_change(&self) -> bool {
        self.change.is_some() || self.removed().is_some()
    }

    /// Whether the node hosts the role.
    pub fn hosts(&self, node: NodeId, kind: RoleKind) -> bool {
        let accepts = node.0 <= self.acceptors;
        let proposes = match self.placement {
            Placement::Separate => !accepts,
            Placement::Collapsed => node.0 <= 2,
        };
        match (kind, &self.compaction) {
            (RoleKind::Acceptor, _) => accepts,
            (RoleKind::Proposer, None) => proposes,
            (RoleKind::Proposer, Some(compaction)) => compaction.proposers.contains(&node.0),
            (RoleKind::Learner, None) => proposes && self.learners,
            (RoleKind::Learner | RoleKind::SnapshotSync, Some(compaction)) => {
                compaction.role(node).learns()
            }
            (RoleKind::Election, _) | (RoleKind::SnapshotSync, None) => false,
        }
    }

    /// Whether a node may crash in its `incarnation`-th run.
    pub fn crashes(&self, node: NodeId, incarnation: u64) -> bool {
        if self.hosts(node, RoleKind::Proposer) {
            incarnation <= self.restarts
        } else {
            self.crashes
        }
    }

    /// Whether the node can ever read the records that it writes.
    pub fn has_disk(&self, node: NodeId) -> bool {
        self.hosts(node, RoleKind::Acceptor) || self.restarts > 0 || self.compaction.is_some()
    }

    /// Whether the destination hosts a role for the message and the message is within the bounds.
    pub fn delivers(&self, envelope: &Envelope) -> bool {
        let within = match &envelope.message {
            Message::Acceptor(AcceptorMessage::Accept { slot, .. }) => *slot <= Slot(self.slots),
            Message::Proposer(ProposerMessage::Nack { .. }) => self.nacks,
            Message::Learner(LearnerMessage::Fill { chosen, snapshot, .. }) => {
                !chosen.is_empty() || snapshot.is_some()
            }
            _ => true,
        };
        within && receivers(&envelope.message).iter().any(|kind| self.hosts(envelope.to, *kind))
    }

    /// The quorums of the first membership.
    ///
    /// # Panics
    /// If the quorums do not intersect.
    pub fn quorums(&self) -> Quorums {
        let standard: Vec<u64> = (1..=self.acceptors).collect();
        let acceptors = self.change.map_or(&standard[..], |change| change.before);
        Quorums::flexible(acceptors.iter().copied().map(NodeId), self.phase1, self.phase2)
            .expect("a configuration of the model has quorums that intersect")
    }

    /// The first membership.
    pub fn membership(&self) -> Membership {
        self.membership_of(self.quorums())
    }

    /// The membership that every role starts with.
    pub fn genesis(&self) -> Configurations {
        Configurations::genesis(self.membership())
    }

    /// The request with this number that a client sends to the proposer of a node. The first
    /// request is a membership change if the configuration has one for this proposer.
    ///
    /// # Panics
    /// If the quorums of the new membership do not intersect.
    pub fn request(&self, node: NodeId, ticket: usize) -> Proposal {
        let index = self.hosts_of(RoleKind::Proposer).take_while(|other| *other != node).count();
        let Some(membership) = self.requested_membership(index).filter(|_| ticket == 0) else {
            return Proposal::Commands(Bytes::from(format!("{node}/{ticket}")));
        };
        let origin = Origin { node, incarnation: 1, number: 1 };
        Proposal::Reconfigure(Box::new(Reconfigure {
            base: Slot::FIRST,
            membership,
            origin,
            by: String::new(),
        }))
    }

    /// The membership that a client requests from the proposer with this index.
    fn requested_membership(&self, proposer: usize) -> Option<Membership> {
        if let Some(removed) = self.removed().filter(|_| proposer == 0) {
            return Some(self.membership().without(removed).expect("other acceptors remain"));
        }
        let into = self.change?.into.get(proposer).copied().filter(|into| !into.is_empty())?;
        let quorums = self.quorums().of(into.iter().copied().map(NodeId));
        Some(self.membership_of(quorums.expect("the new quorums intersect like the old ones")))
    }

    fn membership_of(&self, quorums: Quorums) -> Membership {
        let member = |node| {
            let accepts = quorums.contains(node);
            let learns = self.hosts(node, RoleKind::Learner) || self.change.is_some();
            let role = match (accepts, learns) {
                (true, true) => MemberRole::Voter,
                (true, false) => MemberRole::Witness,
                (false, _) => MemberRole::Learner,
            };
            (node, Member { role, address: String::new() })
        };
        let members: BTreeMap<_, _> = self.nodes().map(member).collect();
        let window = if self.removed().is_some() { 1 } else { self.slots };
        Membership {
            service: String::new(),
            service_version: 1,
            next_id: NodeId(members.len() as u64 + 1),
            members,
            quorums,
            alpha: self.change.map_or(window, |change| change.alpha),
            lease: Duration::ZERO,
            drift_ppm: 0,
            sessions: SessionLimits::default(),
            snapshot_replicas: 1,
        }
    }
}
