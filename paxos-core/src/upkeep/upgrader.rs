//! Decides when a cluster switches to a higher version of the framework.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::ids::{Ballot, NodeId, Time};
use crate::base::version::FrameworkVersion;
use crate::protocol::effect::{ElectionPhase, LeaderChange, MembershipStatus};
use crate::protocol::entry::ClusterEntry;
use crate::protocol::local::LocalMessage;
use crate::protocol::upkeep_message::UpkeepMessage;
use crate::protocol::value::Proposal;

/// The length of a round, and the time between two proposals. It must exceed every round trip.
const INTERVAL: Duration = Duration::from_secs(2);

/// The part of a node that raises the framework version of its cluster.
///
/// While the node offers a higher version than the cluster requires, it asks its peers for their
/// versions in rounds. If all members offer a higher version in one round, the leader proposes
/// [`ClusterEntry::Upgrade`]. A witness applies no slots, and learns the result from the answers.
///
/// Invariant: the switch begins only if all members ran a new program at the same moment, the start
/// of a round. So every node can go back to its old program as long as one member has an old one.
///
/// The driver calls [`ask`](Self::ask) and [`propose`](Self::propose) periodically. It delivers a
/// question only to processes that ran when the question was sent, as a connection does.
#[derive(Clone, Debug)]
pub struct Upgrader {
    me: NodeId,
    offered: FrameworkVersion,
    required: FrameworkVersion,
    /// While this is set, the node offers only the required version.
    is_waiting: bool,
    /// The version of the replica on this node.
    applied: FrameworkVersion,
    /// The ballot under which this node leads, once it knows the slots of earlier leaders.
    leading: Option<Ballot>,
    /// Whether this node leads, even if it does not know these slots yet.
    is_elected: bool,
    round: (u64, u64),
    /// The members at the start of the round, with the offers of those that have answered.
    offers: BTreeMap<NodeId, Option<FrameworkVersion>>,
    ask_at: Time,
    propose_at: Time,
}

impl Upgrader {
    /// The upgrader of a node that agrees to switch up to the version `offered`. `required` is the
    /// version that its data directory names.
    pub fn new(
        me: NodeId,
        incarnation: u64,
        offered: FrameworkVersion,
        required: FrameworkVersion,
    ) -> Self {
        Upgrader {
            me,
            offered,
            required,
            is_waiting: false,
            applied: FrameworkVersion::V1,
            leading: None,
            is_elected: false,
            round: (incarnation, 0),
            offers: BTreeMap::new(),
            ask_at: Time(0),
            propose_at: Time(0),
        }
    }

    /// The version that the program of every member must support. It never decreases.
    pub fn required(&self) -> FrameworkVersion {
        self.required
    }

    /// Whether this node keeps the cluster below the latest version of its program.
    pub fn holds(&self) -> bool {
        self.offered.max(self.required) < FrameworkVersion::LATEST
    }

    /// Says whether the switch has to wait for something besides the members.
    pub fn set_waiting(&mut self, is_waiting: bool) {
        self.is_waiting = is_waiting;
    }

    /// The replica on this node runs this version.
    pub fn on_applied(&mut self, version: FrameworkVersion) {
        self.applied = version;
        self.required = self.required.max(version);
    }

    /// The election role of this node reports its leader.
    pub fn on_leader_change(&mut self, change: &LeaderChange) {
        self.is_elected = change.leader.is_some_and(|ballot| ballot.node == self.me);
        // Before it is ready, a leader may not know all members.
        let is_ready = matches!(change.took, Some(ElectionPhase::Ready(_)));
        self.leading = change.leader.filter(|ballot| is_ready || self.leading == Some(*ballot));
    }

    /// Handles a message of a peer, and returns the answer.
    pub fn on_message(&mut self, from: NodeId, message: &UpkeepMessage) -> Option<UpkeepMessage> {
        match *message {
            UpkeepMessage::AskVersions { round } => Some(UpkeepMessage::Versions {
                round,
                offered: self.offer(),
                required: self.required,
            }),
            UpkeepMessage::Versions { round, offered, required } => {
                self.required = self.required.max(required.min(FrameworkVersion::LATEST));
                if round == self.round {
                    self.record_offer(from, offered);
                }
                None
            }
            _ => None,
        }
    }

    /// Starts a round if one is due, and returns the question for all peers.
    pub fn ask(&mut self, now: Time, known: &MembershipStatus) -> Option<UpkeepMessage> {
        if self.required >= self.offered || now < self.ask_at {
            return None;
        }
        self.ask_at = now.after(INTERVAL);
        self.round.1 += 1;
        self.offers = needed(known).into_iter().map(|node| (node, None)).collect();
        self.record_offer(self.me, self.offer());
        Some(UpkeepMessage::AskVersions { round: self.round })
    }

    /// The message that makes the proposer of this node propose the switch, if that is due.
    pub fn propose(&mut self, now: Time, known: &MembershipStatus) -> Option<LocalMessage> {
        let is_done = self.applied >= self.offered.max(self.required);
        if is_done || !self.is_elected || now < self.propose_at {
            return None;
        }
        // A new or migrated cluster requires a version before its log has switched to it. That
        // switch needs no round, and precedes the first command.
        let offer = self.leading.and_then(|_| self.common_offer(known));
        let version = offer.map_or(self.required, |offer| offer.max(self.required));
        if version <= self.applied {
            return None;
        }
        self.propose_at = now.after(INTERVAL);
        let proposal = Proposal::Commands(ClusterEntry::Upgrade(version).encode());
        // No gateway waits for the result, and no ticket of a gateway is 0.
        Some(LocalMessage::Propose { ticket: 0, proposal })
    }

    fn offer(&self) -> FrameworkVersion {
        if self.is_waiting { self.offered.min(self.required) } else { self.offered }
    }

    fn record_offer(&mut self, node: NodeId, offered: FrameworkVersion) {
        if let Some(offer) = self.offers.get_mut(&node) {
            *offer = Some(offered.min(self.offered));
        }
    }

    /// The lowest offer of the round; `None` if an answer is missing or the members have changed.
    fn common_offer(&self, known: &MembershipStatus) -> Option<FrameworkVersion> {
        let lowest = self.offers.values().copied().min().flatten()?;
        self.offers.keys().eq(&needed(known)).then_some(lowest)
    }
}

/// The members, and removed nodes for as long as the cluster needs them.
fn needed(known: &MembershipStatus) -> BTreeSet<NodeId> {
    if known.settled {
        known.configurations.newest().1.members.keys().copied().collect()
    } else {
        known.configurations.nodes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::membership::{Configurations, Membership};

    const V1: FrameworkVersion = FrameworkVersion::V1;
    const V2: FrameworkVersion = FrameworkVersion::V2;

    fn members(count: u64) -> MembershipStatus {
        let voters = (1..=count).map(|id| (NodeId(id), format!("h{id}:1")));
        let configurations = Configurations::genesis(Membership::of_voters(voters).unwrap());
        MembershipStatus { configurations, settled: true }
    }

    fn leader(phase: fn(Duration) -> ElectionPhase, required: FrameworkVersion) -> Upgrader {
        let mut upgrader = Upgrader::new(NodeId(1), 1, V2, required);
        upgrader.on_leader_change(&LeaderChange {
            leader: Some(Ballot { round: 1, node: NodeId(1), incarnation: 1 }),
            why: String::new(),
            took: Some(phase(Duration::ZERO)),
        });
        upgrader
    }

    fn answer(to: &mut Upgrader, question: &UpkeepMessage, node: u64, offer: FrameworkVersion) {
        let answer = Upgrader::new(NodeId(node), 1, offer, V1).on_message(NodeId(1), question);
        to.on_message(NodeId(node), &answer.unwrap());
    }

    #[test]
    fn all_members_must_offer_the_version_in_the_same_round() {
        let mut leader = leader(ElectionPhase::Ready, V1);
        let first = leader.ask(Time(0), &members(3)).unwrap();
        answer(&mut leader, &first, 2, V2);
        answer(&mut leader, &first, 3, V1);
        assert_eq!(leader.propose(Time(0), &members(3)), None);

        let now = Time(0).after(INTERVAL);
        let second = leader.ask(now, &members(3)).unwrap();
        answer(&mut leader, &first, 2, V2);
        answer(&mut leader, &second, 3, V2);
        assert_eq!(leader.propose(now, &members(3)), None);

        answer(&mut leader, &second, 2, V2);
        assert_eq!(leader.propose(now, &members(4)), None, "a member was added");
        assert!(leader.propose(now, &members(3)).is_some());
        assert_eq!(leader.required(), V1, "a proposal may be lost");

        leader.on_applied(V2);
        let later = now.after(INTERVAL);
        assert_eq!(leader.ask(later, &members(3)), None);
        assert_eq!(leader.propose(later, &members(3)), None);
    }

    #[test]
    fn one_waiting_member_holds_the_switch() {
        let mut leader = leader(ElectionPhase::Ready, V1);
        let mut member = Upgrader::new(NodeId(2), 1, V2, V1);
        for (round, (leader_waits, member_waits)) in
            (0..).zip([(true, false), (false, true), (false, false)])
        {
            let now = Time(0).after(INTERVAL * round);
            leader.set_waiting(leader_waits);
            member.set_waiting(member_waits);
            let question = leader.ask(now, &members(2)).unwrap();
            leader.on_message(NodeId(2), &member.on_message(NodeId(1), &question).unwrap());
            assert_eq!(leader.propose(now, &members(2)).is_some(), round == 2);
        }
    }

    #[test]
    fn only_a_new_cluster_switches_before_its_leader_is_ready() {
        assert!(leader(ElectionPhase::Elect, V2).propose(Time(0), &members(3)).is_some());
        for (phase, switches) in
            [(ElectionPhase::Elect as fn(_) -> _, false), (ElectionPhase::Ready, true)]
        {
            let mut leader = leader(phase, V1);
            leader.ask(Time(0), &members(1));
            assert_eq!(leader.propose(Time(0), &members(1)).is_some(), switches);
        }
    }
}
