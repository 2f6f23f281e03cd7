//! The heartbeats that this node has received from its peers. The election role decides with them
//! when this node may campaign.
//!
//! A closed port makes a leader suspected as soon as a heartbeat is overdue, which is faster than
//! any timeout. It is no proof, so the lease stays valid.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::cluster::evidence::{ClusterEvidence, NodeCondition};
use crate::cluster::membership::{Configurations, Membership};
use crate::cluster::status::Status;
use crate::protocol::message::Heartbeat;
use crate::roles::lease;

/// A node that lags by more slots than this ranks after all others in an election. Heartbeats
/// report the progress of a node up to one interval late, so the limit is higher than the number of
/// slots that any cluster chooses in one interval.
pub const MAX_LAG: u64 = 10_000;

/// The last heartbeat of each peer.
///
/// Under every policy, the election role starts a campaign only if a phase 1 quorum, this node
/// included, has no leader. So a single node with a bad link cannot depose a leader that a quorum
/// can reach.
///
/// Two kinds of campaigns do not depend on this condition: the campaign of a successor after
/// `TimeoutNow`, and a campaign that the proposer repeats with a higher ballot
/// (`Proposer::campaign_again`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PeerTable {
    me: NodeId,
    configurations: Configurations,
    next: Slot,
    /// The first slot that the newest settled membership governs.
    settled: Slot,
    fresh_for: Duration,
    peers: BTreeMap<NodeId, LastHeartbeat>,
    /// A peer has trimmed all slots before this one. If some of them are missing here, that peer
    /// provides them only as a snapshot.
    trimmed: Slot,
    /// Whether the process of this node hosts a proposer.
    pub(super) has_proposer: bool,
    /// The longest time between two heartbeats that the link to each peer explains.
    #[serde(default)]
    pub(super) gaps: BTreeMap<NodeId, Duration>,
    /// The length of leases; `None`: that of the membership.
    lease: Option<Duration>,
    /// An earlier, longer length, and until when acceptors may still have stored it.
    #[serde(default)]
    longer_lease: (Duration, Time),
    /// The peers that have reported that they reach no quorum.
    #[serde(default)]
    pub(super) cut_off: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct LastHeartbeat {
    at: Time,
    /// When the peer sent the heartbeat, by its own clock.
    sent: Time,
    mark: (u64, u64),
    has_leader: bool,
    #[serde(default)]
    leader: Option<Ballot>,
    can_lead: bool,
    full: bool,
    service_version: u32,
    next: Slot,
    /// The longest lease that its acceptor may have stored at that time.
    #[serde(default)]
    lease: Duration,
    /// By this time the acceptor of the peer has outwaited the leases of its previous run.
    #[serde(default)]
    promises_from: Time,
}

impl PeerTable {
    /// The table of node `me`. A heartbeat counts as recent for `fresh_for`.
    pub fn new(me: NodeId, configurations: Configurations, fresh_for: Duration) -> Self {
        PeerTable {
            me,
            configurations,
            next: Slot::FIRST,
            settled: Slot::FIRST,
            fresh_for,
            peers: BTreeMap::new(),
            trimmed: Slot(0),
            has_proposer: true,
            gaps: BTreeMap::new(),
            lease: None,
            longer_lease: Default::default(),
            cut_off: BTreeSet::new(),
        }
    }

    /// Records a heartbeat. Returns `false` if it is not newer than the last one, since heartbeats
    /// can be reordered or duplicated.
    pub fn record(&mut self, now: Time, from: NodeId, heartbeat: &Heartbeat) -> bool {
        let mark = (heartbeat.incarnation, heartbeat.sequence);
        if self.peers.get(&from).is_some_and(|last_heartbeat| last_heartbeat.mark >= mark) {
            return false;
        }
        let lease = self.stored_lease(now);
        let promises_from = match self.peers.get(&from) {
            Some(last) if last.mark.0 == heartbeat.incarnation => last.promises_from,
            // It has stored the length with which it stopped.
            last => now.after(last.map_or(lease, |last| last.lease)),
        };
        let last = LastHeartbeat {
            lease,
            promises_from,
            at: now,
            sent: heartbeat.sent,
            mark,
            has_leader: heartbeat.leader.is_some(),
            leader: heartbeat.leader,
            can_lead: heartbeat.can_lead,
            full: heartbeat.full,
            service_version: heartbeat.service_version,
            next: heartbeat.next,
        };
        self.peers.insert(from, last);
        true
    }

    /// Whether the clock of this node has stopped since the last heartbeat of a peer, like the
    /// clock of a virtual machine that is paused or migrated. In that case more time has passed on
    /// the peer's clock than on this one, by more than the allowed drift.
    ///
    /// The result is also `true` if the clock has not stopped, but the previous heartbeat arrived
    /// late. Such a false alarm costs one `Confirm` round.
    pub(crate) fn clock_stopped(&self, now: Time, from: NodeId, heartbeat: &Heartbeat) -> bool {
        let Some(last) = self.peers.get(&from) else { return false };
        let same_run = last.mark.0 == heartbeat.incarnation;
        let membership = self.membership();
        let here = now.since(last.at);
        let drift = here.as_micros() * u128::from(membership.drift_ppm) / 1_000_000;
        let length = self.lease.unwrap_or(membership.lease);
        let margin = length.saturating_sub(lease::held_duration(self.lease, membership));
        let there = heartbeat.sent.since(last.sent).saturating_sub(here + margin);
        same_run && there.as_micros() > drift
    }

    /// An acceptor stores a shorter length only after its grants have expired.
    pub(super) fn set_lease(&mut self, now: Time, length: Duration) {
        let stored = self.stored_lease(now);
        self.longer_lease = (stored, now.after(stored));
        self.lease = Some(length);
    }

    fn stored_lease(&self, now: Time) -> Duration {
        let (longer, until) = self.longer_lease;
        let length = self.lease.unwrap_or(self.membership().lease);
        if now <= until { length.max(longer) } else { length }
    }

    /// Records that a peer has trimmed the slots below `below`, and that some of them are missing
    /// here.
    pub(crate) fn record_missing_below(&mut self, below: Slot) {
        self.trimmed = self.trimmed.max(below);
    }

    /// Whether this node is missing trimmed slots that another suitable candidate has. This node
    /// could be elected, but it would have to fetch these slots first, as values or as a snapshot.
    /// Until then, it answers no reads, and it proposes values only if the missing slots are fewer
    /// than its window.
    ///
    /// If no such candidate was heard recently, this node may be the only one left that can lead.
    pub(crate) fn lacks_slots_of_another_candidate(&self, now: Time) -> bool {
        let suits = |last_heartbeat: &LastHeartbeat| {
            last_heartbeat.can_lead && last_heartbeat.next >= self.trimmed
        };
        self.next < self.trimmed && self.recent(now, suits).len() > 1
    }

    /// Whether a peer can lead: its last heartbeat does not say otherwise.
    pub(crate) fn can_node_lead(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_none_or(|last_heartbeat| last_heartbeat.can_lead)
    }

    /// When the last heartbeat of a node arrived.
    pub(crate) fn last_heartbeat(&self, node: NodeId) -> Option<Time> {
        self.peers.get(&node).map(|last_heartbeat| last_heartbeat.at)
    }

    /// The log has advanced to `next`.
    pub fn advance(&mut self, next: Slot, configurations: Configurations) {
        if next > self.next {
            self.next = next;
            self.configurations = configurations;
        }
    }

    /// A node without a learner uses the membership that a peer has reported.
    pub(super) fn set_reported(&mut self, configurations: Configurations) {
        self.configurations = configurations;
    }

    /// The first slot not known to be chosen.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// The membership that governs from slot `from` on is settled.
    pub fn settle(&mut self, from: Slot) {
        self.settled = self.settled.max(from);
    }

    /// Whether the log has advanced to the last membership that was reported as settled.
    pub(super) fn knows_settled_membership(&self) -> bool {
        self.settled <= self.next
    }

    /// The nodes that receive heartbeats from this one: the members, the previous members until the
    /// newest membership is settled, and every node that was heard recently. The last group matters
    /// if this node does not know the newest membership yet.
    pub fn others(&self, now: Time) -> Vec<NodeId> {
        let (from, newest) = self.configurations.newest();
        let settled = *from <= self.settled;
        let needed = |node: &NodeId| !settled || newest.members.contains_key(node);
        let mut nodes = self.configurations.nodes();
        nodes.retain(needed);
        nodes.extend(self.recent(now, |_| true));
        nodes.remove(&self.me);
        nodes.into_iter().collect()
    }

    /// The newest membership and its first slot.
    pub(crate) fn newest_membership(&self) -> &(Slot, Membership) {
        self.configurations.newest()
    }

    /// The highest version of the service that the programs of all members support, if the cluster
    /// runs a lower one. `mine` is that of this node. `None` while a member is silent, or
    /// until the newest membership has settled: a removed node with an old program may be needed.
    pub(crate) fn common_service_version(&self, now: Time, mine: u32) -> Option<u32> {
        let (from, newest) = self.configurations.newest();
        let recent = self.recent(now, |_| true);
        if *from > self.next.min(self.settled)
            || !newest.members.keys().all(|node| recent.contains(node))
        {
            return None;
        }
        let others = newest.members.keys().filter_map(|node| self.peers.get(node));
        let common = others.map(|last| last.service_version).chain([mine]).min();
        common.filter(|version| *version > newest.service_version)
    }

    /// Whether this node can lead under the current membership.
    pub fn can_lead(&self) -> bool {
        let member = self.membership().members.get(&self.me);
        self.has_proposer && member.is_some_and(|member| member.role.leads())
    }

    /// Whether a phase 1 quorum has no leader, as far as recent heartbeats say. This node is
    /// counted.
    pub(crate) fn quorum_has_no_leader(&self, now: Time) -> bool {
        let agreeing = self.recent(now, |last_heartbeat| !last_heartbeat.has_leader);
        self.membership().quorums.is_phase1(&agreeing)
    }

    /// Whether a phase 2 quorum follows this ballot, as far as recent heartbeats say. This node is
    /// counted.
    pub(super) fn quorum_follows(&self, now: Time, ballot: Ballot) -> bool {
        let followers = self.recent(now, |last_heartbeat| last_heartbeat.leader == Some(ballot));
        self.membership().quorums.is_phase2(&followers)
    }

    /// What this node knows about an election of another node by the time `by`. `promises`: the
    /// acceptor of this node would answer.
    ///
    /// The links between the peers are unknown. So every peer may be elected, even a silent one,
    /// unless it has reported that it reaches no quorum.
    pub(super) fn evidence(&self, now: Time, by: Time, promises: bool) -> ClusterEvidence {
        let voters = self.recent(now, |last| last.promises_from <= by);
        let mut evidence = ClusterEvidence::default();
        for node in self.membership().members.keys() {
            let votes = if *node == self.me { promises } else { voters.contains(node) };
            let leads = *node != self.me && !self.cut_off.contains(node);
            evidence.set_condition(*node, NodeCondition::of(votes, leads));
        }
        evidence
    }

    /// The number of candidates that rank before this node. `counts` selects the nodes to consider.
    /// Candidates with an up-to-date log rank first, then acceptors before pure learners, then
    /// lower ids before higher ones. Thus most nodes compute the same order.
    pub fn rank(&self, counts: impl Fn(NodeId) -> bool) -> u32 {
        self.rank_with(counts, |_| 0)
    }

    /// Like [`Self::rank`]. Among the candidates with an up-to-date log, the priority counts first.
    pub(super) fn rank_with(
        &self,
        counts: impl Fn(NodeId) -> bool,
        priority: impl Fn(NodeId) -> u8,
    ) -> u32 {
        let members = &self.membership().members;
        let known = |node| match self.peers.get(&node) {
            Some(last_heartbeat) if node != self.me => last_heartbeat.next,
            _ => self.next,
        };
        let counted = |node| node == self.me || (self.can_node_lead(node) && counts(node));
        let candidates =
            members.iter().filter(|(node, member)| member.role.leads() && counted(**node));
        let candidates: Vec<_> =
            candidates.map(|(node, member)| (*node, member.role.accepts())).collect();
        let newest = candidates.iter().map(|(node, _)| known(*node)).max().unwrap_or(self.next);
        let key = |(node, is_acceptor): (NodeId, bool)| {
            (known(node).plus(MAX_LAG) < newest, Reverse(priority(node)), !is_acceptor, node)
        };
        let is_acceptor = members.get(&self.me).is_some_and(|member| member.role.accepts());
        let mine = key((self.me, is_acceptor));
        candidates.into_iter().filter(|other| key(*other) < mine).count() as u32
    }

    /// Adds to a status which nodes are reachable, and whether too many disks are full. `full`: the
    /// disk of this node is full.
    pub fn describe(&self, now: Time, full: bool, status: &mut Status) {
        let reached = self.recent(now, |_| true);
        let quorums = &self.membership().quorums;
        let all: Vec<_> = quorums.acceptors().collect();
        status.reached_weight = quorums.weight(&reached);
        status.total_weight = quorums.weight(&all);
        status.needed_weight = quorums.phase1().max(quorums.phase2());
        status.reached = reached.into_iter().collect();
        let is_full = |node: &NodeId| {
            if *node == self.me {
                full
            } else {
                self.peers.get(node).is_some_and(|last_heartbeat| last_heartbeat.full)
            }
        };
        status.no_space = !quorums.is_phase2(all.iter().filter(|node| !is_full(node)));
    }

    /// The membership that governs the first slot not known to be chosen.
    pub fn membership(&self) -> &Membership {
        self.configurations.at(self.next)
    }

    /// Whether the last heartbeat of a peer still counts.
    pub(super) fn is_recent(&self, now: Time, node: NodeId) -> bool {
        let fresh_for = self.fresh_for.max(self.gaps.get(&node).copied().unwrap_or_default());
        self.last_heartbeat(node).is_some_and(|last| now.since(last) < fresh_for)
    }

    fn recent(&self, now: Time, counts: impl Fn(&LastHeartbeat) -> bool) -> Vec<NodeId> {
        let recent =
            self.peers.iter().filter(|(node, last)| self.is_recent(now, **node) && counts(last));
        recent.map(|(node, _)| *node).chain([self.me]).collect()
    }
}
