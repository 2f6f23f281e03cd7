//! Whether a set of nodes can elect a leader and choose commands.
//!
//! This is the only copy of that rule. The guard of membership changes, transfers and the status
//! differ only in how they collect their [`ClusterEvidence`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::base::ids::NodeId;
use crate::cluster::membership::{Membership, Shortfall};

/// What a node can do now. Only the first three conditions count for anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    /// It does all that its role allows.
    Ready,
    /// It only votes: its service is blocked, or it has no proposer.
    CannotLead,
    /// It only leads: its acceptor has yet to start, or to outwait a lease.
    CannotVote,
    /// Its disk completes no sync in time.
    Unsynced,
    /// Its disk is full.
    Full,
    /// Its learner lacks chosen slots.
    Lagging,
    /// Another life of the node is the member, so its votes do not count.
    FormerLife,
    /// It is down, has stopped serving, or has no link to the leader.
    Unreachable,
}

impl NodeCondition {
    /// The condition of a node that votes, leads, does both or does neither.
    pub fn of(votes: bool, leads: bool) -> Self {
        match (votes, leads) {
            (true, true) => NodeCondition::Ready,
            (true, false) => NodeCondition::CannotLead,
            (false, true) => NodeCondition::CannotVote,
            (false, false) => NodeCondition::Unreachable,
        }
    }
}

/// The conditions of some nodes, and the links between them. Any other node is unreachable.
///
/// A leader exchanges messages with each acceptor directly, and no node forwards votes. So the
/// nodes work if one that can lead has links to a quorum of each phase. Two followers need no link
/// to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterEvidence {
    conditions: BTreeMap<NodeId, NodeCondition>,
    /// The peers from which each node receives messages. A node without an entry hears all.
    heard: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl ClusterEvidence {
    /// Sets the condition of a node.
    pub fn set_condition(&mut self, node: NodeId, condition: NodeCondition) {
        self.conditions.insert(node, condition);
    }

    /// Sets the peers from which a node receives messages. Without this call, its links are
    /// unknown, and count as working.
    pub fn set_heard(&mut self, node: NodeId, peers: BTreeSet<NodeId>) {
        self.heard.insert(node, peers);
    }

    /// Counts the vote of a node that has yet to start, and assumes that all its links will work.
    pub fn expect_voter(&mut self, node: NodeId) {
        self.set_condition(node, NodeCondition::CannotLead);
        for heard in self.heard.values_mut() {
            heard.insert(node);
        }
    }

    /// This node remains the leader, so those without a link to it do not count. A leader keeps
    /// its leadership while a quorum confirms it, even over links that carry no large values.
    pub fn keep_leader(&mut self, leader: NodeId) {
        let nodes = self.conditions.keys().copied();
        let cut_off: Vec<_> = nodes.filter(|node| !self.are_linked(leader, *node)).collect();
        for node in cut_off {
            self.set_condition(node, NodeCondition::Unreachable);
        }
    }

    /// The condition of a node.
    pub fn condition(&self, node: NodeId) -> NodeCondition {
        self.conditions.get(&node).copied().unwrap_or(NodeCondition::Unreachable)
    }

    /// Whether a node would vote if it were an acceptor.
    pub fn can_vote(&self, node: NodeId) -> bool {
        matches!(self.condition(node), NodeCondition::Ready | NodeCondition::CannotLead)
    }

    /// Whether a node would lead if its role allowed that.
    pub fn can_lead(&self, node: NodeId) -> bool {
        matches!(self.condition(node), NodeCondition::Ready | NodeCondition::CannotVote)
    }

    /// Whether two nodes hear each other.
    pub fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        let hears = |node, peer| self.heard.get(&node).is_none_or(|heard| heard.contains(&peer));
        one == other || (hears(one, other) && hears(other, one))
    }

    /// The first thing that the nodes lack to run a membership, under its best possible leader.
    pub fn shortfall(&self, membership: &Membership) -> Option<Shortfall> {
        let votes = self.leaders(membership).map(|leader| self.votes_for(membership, leader));
        match votes.max() {
            Some(votes) => lack_of_votes(membership, votes),
            None => {
                let voters: Vec<_> = self.voters(membership).collect();
                let votes = membership.quorums.weight(&voters);
                lack_of_votes(membership, votes).or(Some(Shortfall::Candidate))
            }
        }
    }

    /// The first thing that the nodes lack to run a membership under this leader.
    pub fn shortfall_under(&self, membership: &Membership, leader: NodeId) -> Option<Shortfall> {
        if !self.leaders(membership).any(|node| node == leader) {
            return Some(Shortfall::Candidate);
        }
        lack_of_votes(membership, self.votes_for(membership, leader))
    }

    /// How many further nodes may fail, whichever they are.
    ///
    /// The nodes survive f failures if more than f possible leaders each keep their quorums
    /// without their f heaviest voters. That is exact if all links work. With several broken links,
    /// the true number can be higher.
    pub fn survivable_failures(&self, membership: &Membership) -> usize {
        let margins = self.leaders(membership).filter_map(|leader| self.margin(membership, leader));
        let mut margins: Vec<_> = margins.collect();
        margins.sort_by_key(|margin| Reverse(*margin));
        (1..margins.len()).take_while(|failures| margins[*failures] >= *failures).count()
    }

    /// The pairs of a possible leader and a voter that do not hear each other, lower id first.
    pub fn missing_links(&self, membership: &Membership) -> BTreeSet<(NodeId, NodeId)> {
        let mut missing = BTreeSet::new();
        for leader in self.leaders(membership) {
            for voter in self.voters(membership).filter(|voter| !self.are_linked(leader, *voter)) {
                missing.insert((leader.min(voter), leader.max(voter)));
            }
        }
        missing
    }

    fn leaders(&self, membership: &Membership) -> impl Iterator<Item = NodeId> {
        membership.candidates().filter(|node| self.can_lead(*node))
    }

    fn voters(&self, membership: &Membership) -> impl Iterator<Item = NodeId> {
        membership.quorums.acceptors().filter(|node| self.can_vote(*node))
    }

    fn voters_for(&self, membership: &Membership, leader: NodeId) -> Vec<NodeId> {
        self.voters(membership).filter(|voter| self.are_linked(leader, *voter)).collect()
    }

    fn votes_for(&self, membership: &Membership, leader: NodeId) -> u64 {
        membership.quorums.weight(&self.voters_for(membership, leader))
    }

    /// How many of its heaviest other voters a leader can lose; `None` if it lacks votes already.
    fn margin(&self, membership: &Membership, leader: NodeId) -> Option<usize> {
        let quorums = &membership.quorums;
        let mut others = self.voters_for(membership, leader);
        let mut votes = quorums.weight(&others);
        if lack_of_votes(membership, votes).is_some() {
            return None;
        }
        others.retain(|voter| *voter != leader);
        others.sort_by_key(|voter| Reverse(quorums.weight([voter])));
        let first_fatal = others.iter().position(|voter| {
            votes -= quorums.weight([voter]);
            lack_of_votes(membership, votes).is_some()
        });
        Some(first_fatal.unwrap_or(usize::MAX))
    }
}

impl Membership {
    /// The first thing that these nodes lack to elect a leader and to choose commands, if all of
    /// them work and hear each other. Nodes that are not members count for nothing.
    #[doc(hidden)]
    pub fn shortfall(&self, nodes: &[NodeId]) -> Option<Shortfall> {
        let mut evidence = ClusterEvidence::default();
        for node in nodes {
            evidence.set_condition(*node, NodeCondition::Ready);
        }
        evidence.shortfall(self)
    }
}

fn lack_of_votes(membership: &Membership, votes: u64) -> Option<Shortfall> {
    let quorums = &membership.quorums;
    if votes < quorums.phase2() {
        Some(Shortfall::Commands { votes, needed: quorums.phase2() })
    } else if votes < quorums.phase1() {
        Some(Shortfall::Elections { votes, needed: quorums.phase1() })
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::cluster::membership::MemberRole;
    use crate::cluster::quorums::Quorums;

    fn voters(count: u64) -> Membership {
        Membership::of_voters((1..=count).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
    }

    /// All members are ready. The first node of each pair does not hear the second one.
    fn with_cuts(members: &Membership, cuts: &[(u64, u64)]) -> ClusterEvidence {
        let mut evidence = ClusterEvidence::default();
        for node in members.members.keys() {
            evidence.set_condition(*node, NodeCondition::Ready);
            let heard = members.members.keys().filter(|peer| !cuts.contains(&(node.0, peer.0)));
            evidence.set_heard(*node, heard.copied().collect());
        }
        evidence
    }

    #[test]
    fn only_a_leader_needs_links_to_a_quorum() {
        let three = voters(3);
        let evidence = with_cuts(&three, &[(3, 2)]);
        assert_eq!(evidence.shortfall(&three), None);
        let two = three.without(NodeId(1)).unwrap();
        assert_eq!(evidence.shortfall(&two), Some(Shortfall::Commands { votes: 1, needed: 2 }));
        assert_eq!(evidence.missing_links(&two), [(NodeId(2), NodeId(3))].into());

        let five = voters(5);
        let star = with_cuts(&five, &[(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)]);
        assert_eq!(star.shortfall(&five), None);
        assert!(star.shortfall_under(&five, NodeId(2)).is_some());
        assert_eq!(star.survivable_failures(&five), 0);
        assert_eq!(with_cuts(&five, &[(2, 3)]).survivable_failures(&five), 2);
    }

    #[test]
    fn a_leader_that_stays_needs_the_links_itself() {
        let four = voters(4);
        let mut evidence = with_cuts(&four, &[(1, 3), (1, 4)]);
        assert_eq!(evidence.shortfall(&four), None);
        evidence.keep_leader(NodeId(1));
        assert_eq!(evidence.shortfall(&four), Some(Shortfall::Commands { votes: 2, needed: 3 }));
    }

    #[test]
    fn a_node_counts_only_for_what_it_can_do() {
        use NodeCondition::*;
        let two = voters(2);
        for condition in [CannotVote, Unsynced, Full, Lagging, FormerLife, Unreachable] {
            let mut evidence = with_cuts(&two, &[]);
            evidence.set_condition(NodeId(2), condition);
            assert_eq!(evidence.shortfall(&two), Some(Shortfall::Commands { votes: 1, needed: 2 }));
        }
        let mut evidence = with_cuts(&two, &[]);
        evidence.set_condition(NodeId(2), CannotLead);
        assert_eq!(evidence.shortfall(&two), None);
        assert_eq!(evidence.shortfall_under(&two, NodeId(2)), Some(Shortfall::Candidate));
    }

    #[test]
    fn survivable_failures_are_exact_with_all_links_and_never_too_many() {
        let mut random = Random::new(1);
        for _ in 0..500 {
            let count = 1 + random.below(6);
            let mut members = voters(count);
            let weights: BTreeMap<_, _> =
                (1..=count).map(|id| (NodeId(id), 1 + random.below(3))).collect();
            let total: u64 = weights.values().sum();
            let phase2 = 1 + random.below(total);
            members.quorums = Quorums::weighted(weights, total + 1 - phase2, phase2).unwrap();
            for member in members.members.values_mut().skip(1).filter(|_| random.below(3) == 0) {
                member.role = MemberRole::Witness;
            }
            let cuts: Vec<_> = (0..random.below(4))
                .map(|_| (1 + random.below(count), 1 + random.below(count)))
                .collect();
            let evidence = with_cuts(&members, &cuts);
            let is_fatal = |failed: &u32| {
                let mut rest = evidence.clone();
                for id in (1..=count).filter(|id| failed >> (id - 1) & 1 == 1) {
                    rest.set_condition(NodeId(id), NodeCondition::Unreachable);
                }
                rest.shortfall(&members).is_some()
            };
            let fewest_fatal = (0..1 << count).filter(is_fatal).map(u32::count_ones).min().unwrap();
            let exact = fewest_fatal.saturating_sub(1) as usize;
            let reported = evidence.survivable_failures(&members);
            assert!(reported == exact || (reported < exact && !cuts.is_empty()), "{evidence:?}");
        }
    }
}
