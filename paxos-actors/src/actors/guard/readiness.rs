//! Whether the members could run the cluster after a change or a transfer, in words for an
//! operator. [`ClusterEvidence`] has the rule.

use std::cmp::Reverse;

use paxos_core::internal::{ClusterEvidence, NodeCondition, Shortfall, successors};
use paxos_core::{MemberRole, Membership, NodeId, Slot};

/// The present members, and the evidence about them.
#[derive(Clone, Debug)]
pub(super) struct Readiness<'a> {
    present: &'a Membership,
    evidence: ClusterEvidence,
}

impl<'a> Readiness<'a> {
    pub(super) fn new(present: &'a Membership, evidence: ClusterEvidence) -> Self {
        Readiness { present, evidence }
    }

    /// Checks that the ready members can run `next`. Fails with the text for the operator.
    pub(super) fn check(&self, next: &Membership) -> Result<(), String> {
        self.shortfall(next).map_or(Ok(()), |shortfall| Err(self.explain(next, shortfall)))
    }

    /// Checks that the ready members can continue while one that is down rejoins. Its new life does
    /// not count in advance: that life is lost if the answer to its request is.
    pub(super) fn check_rejoin(&self) -> Result<(), String> {
        let Some(shortfall) = self.shortfall(self.present) else { return Ok(()) };
        let members = self.present.members.keys().copied();
        let unready = members.filter(|node| self.evidence.condition(*node) != NodeCondition::Ready);
        let links = self.evidence.missing_links(self.present);
        Err(format!("there is {shortfall}, because {}", self.causes(unready, links)))
    }

    /// The successor to name in a transfer from `leader` to `to`. Without `to`, it is `None` if
    /// each node that the election role might choose could run the cluster.
    pub(super) fn choose_successor(
        &self,
        leader: NodeId,
        to: Option<NodeId>,
        progress: impl Fn(NodeId) -> Slot,
    ) -> Result<Option<NodeId>, String> {
        let mut possible = to.map_or_else(|| successors(self.present, leader), |to| vec![to]);
        let Some(first) = possible.first().copied() else {
            return Err("no other node can lead".to_owned());
        };
        possible.retain(|node| self.evidence.can_lead(*node));
        let suits = |node: &NodeId| self.evidence.shortfall_under(self.present, *node).is_none();
        match possible.iter().copied().filter(suits).min_by_key(|node| Reverse(progress(*node))) {
            Some(_) if possible.iter().all(suits) => Ok(to),
            Some(successor) => Ok(Some(successor)),
            None => Err(self.explain_successor(possible.first().copied().unwrap_or(first))),
        }
    }

    /// Whether the members can run `next` once the slow ones are ready.
    pub(super) fn suffices_after_catching_up(&self, next: &Membership) -> bool {
        let later = self.with_conditions(|_, condition| match condition {
            NodeCondition::Lagging | NodeCondition::Unsynced => NodeCondition::Ready,
            other => other,
        });
        later.shortfall(next).is_none()
    }

    /// Whether `next` could not run if the disks of the learners stalled.
    pub(super) fn relies_on_learner(&self, next: &Membership) -> bool {
        let stalled = self.with_conditions(|role, condition| match role {
            MemberRole::Learner => NodeCondition::Unsynced,
            _ => condition,
        });
        stalled.shortfall(next).is_some()
    }

    /// Whether `next` passes only because an acceptor that leaves seems not to work. Its report may
    /// still be on its way.
    pub(super) fn relies_on_failure(&self, next: &Membership) -> bool {
        let mut reported = self.clone();
        for node in self.present.quorums.acceptors().filter(|node| !next.quorums.contains(*node)) {
            reported.evidence.set_condition(node, NodeCondition::Ready);
        }
        reported.shortfall(next).is_some()
    }

    fn with_conditions(&self, change: impl Fn(MemberRole, NodeCondition) -> NodeCondition) -> Self {
        let mut changed = self.clone();
        for (node, member) in &self.present.members {
            changed
                .evidence
                .set_condition(*node, change(member.role, self.evidence.condition(*node)));
        }
        changed
    }

    fn shortfall(&self, next: &Membership) -> Option<Shortfall> {
        self.evidence_for(next).shortfall(next)
    }

    /// The evidence about the members of `next`.
    fn evidence_for(&self, next: &Membership) -> ClusterEvidence {
        let mut evidence = self.evidence.clone();
        for node in self.present.members.keys().copied() {
            if self.evidence.can_vote(node) && !self.can_vote(node) {
                evidence.set_condition(node, NodeCondition::Unsynced);
            }
        }
        if let Some(new) = self.awaited_acceptor(next) {
            evidence.expect_voter(new);
        }
        evidence
    }

    fn can_vote(&self, node: NodeId) -> bool {
        // A learner that cannot lead may have a stalled disk. An acceptor has synced the probe.
        let has_working_disk = self.evidence.can_lead(node) || self.present.quorums.contains(node);
        self.evidence.can_vote(node) && has_working_disk
    }

    fn is_new(&self, node: NodeId) -> bool {
        !self.present.members.contains_key(&node)
    }

    /// A new node can start only after the change. It counts in advance if it is the only acceptor
    /// that does not work yet, and no working acceptor leaves.
    fn awaited_acceptor(&self, next: &Membership) -> Option<NodeId> {
        let mut missing = next.quorums.acceptors().filter(|node| !self.can_vote(*node));
        let new = missing.next().filter(|node| self.is_new(*node))?;
        let mut working = self.present.quorums.acceptors().filter(|node| self.can_vote(*node));
        (missing.next().is_none() && working.all(|node| next.quorums.contains(node))).then_some(new)
    }

    fn explain(&self, next: &Membership, shortfall: Shortfall) -> String {
        let needed: Vec<_> = match shortfall {
            Shortfall::Candidate => next.candidates().collect(),
            _ => next.quorums.acceptors().filter(|node| !self.can_vote(*node)).collect(),
        };
        let links = self.evidence_for(next).missing_links(next);
        let failed = needed.iter().filter(|node| !self.is_new(**node));
        let mut steps: Vec<_> = failed.map(|node| self.remedy(*node)).collect();
        if !links.is_empty() {
            steps.push("repair the network: see `doctor`".to_owned());
        }
        if needed.iter().any(|node| self.is_new(*node)) {
            steps.push("add a new node as a learner, start it and promote it".to_owned());
        }
        format!(
            "it would leave {shortfall}, because {}. First {}. Then make the remaining changes",
            self.causes(needed, links),
            steps.join("; then ")
        )
    }

    fn explain_successor(&self, node: NodeId) -> String {
        if !self.present.candidates().any(|candidate| candidate == node) {
            return format!("node {} is no member that can lead", node.0);
        }
        let shortfall = self.evidence.shortfall_under(self.present, node);
        let Some(shortfall) = shortfall.filter(|shortfall| *shortfall != Shortfall::Candidate)
        else {
            return self.causes([node], []);
        };
        let unready = self.present.quorums.acceptors().filter(|voter| !self.can_vote(*voter));
        let mut links = self.evidence.missing_links(self.present);
        links.retain(|(one, other)| node == *one || node == *other);
        format!("node {} would have {shortfall}, because {}", node.0, self.causes(unready, links))
    }

    fn causes(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        links: impl IntoIterator<Item = (NodeId, NodeId)>,
    ) -> String {
        let of_nodes =
            nodes.into_iter().map(|node| format!("node {} {}", node.0, self.cause(node)));
        let of_links = links
            .into_iter()
            .map(|(one, other)| format!("nodes {} and {} do not hear each other", one.0, other.0));
        of_nodes.chain(of_links).collect::<Vec<_>>().join(" and ")
    }

    fn cause(&self, node: NodeId) -> &'static str {
        match self.evidence.condition(node) {
            _ if self.is_new(node) => "has yet to start",
            NodeCondition::Ready => "is ready",
            NodeCondition::CannotLead => "cannot lead now",
            NodeCondition::CannotVote => "cannot vote now",
            NodeCondition::Unsynced => "does not sync its log in time",
            NodeCondition::Lagging => "is not up to date",
            NodeCondition::Full => "has a full disk",
            NodeCondition::FormerLife => "runs as a former life",
            NodeCondition::Unreachable => "is down or cut off from the leader",
        }
    }

    fn remedy(&self, node: NodeId) -> String {
        let number = node.0;
        match self.evidence.condition(node) {
            NodeCondition::Lagging => format!("wait until node {number} has caught up"),
            _ if self.present.without(node).is_ok_and(|rest| self.shortfall(&rest).is_none()) => {
                // The new node gets the same votes, and cannot use them before its start.
                let replace = match self.shortfall(self.present) {
                    None => format!(" or `members replace {number} HOST:PORT`"),
                    Some(_) => String::new(),
                };
                format!("bring node {number} back, or run `members remove {number}`{replace}")
            }
            _ => format!("bring node {number} back"),
        }
    }
}

#[cfg(test)]
mod tests {
    use NodeCondition::{CannotLead, Ready, Unreachable};

    use super::*;

    fn voters(count: u64) -> Membership {
        Membership::of_voters((1..=count).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
    }

    fn with_voter(members: &Membership) -> Membership {
        members.added(MemberRole::Voter, format!("{}:1", members.next_id)).unwrap()
    }

    fn readiness(present: &Membership, of: impl Fn(NodeId) -> NodeCondition) -> Readiness<'_> {
        let mut evidence = ClusterEvidence::default();
        for node in present.members.keys() {
            evidence.set_condition(*node, of(*node));
        }
        Readiness::new(present, evidence)
    }

    /// Node 3 hears only node 1.
    fn with_cut_link(present: &Membership) -> Readiness<'_> {
        let mut readiness = readiness(present, |_| Ready);
        readiness.evidence.set_heard(NodeId(3), [NodeId(1)].into());
        readiness
    }

    fn refusal(present: &Membership, conditions: &[NodeCondition], next: &Membership) -> String {
        let readiness = readiness(present, |node| conditions[node.0 as usize - 1]);
        readiness.check(next).err().unwrap_or_default()
    }

    #[test]
    fn one_new_voter_counts_in_advance_while_all_others_work_and_stay() {
        let one = voters(1);
        let two = voters(2);
        let three = voters(3);
        assert_eq!(refusal(&one, &[Ready], &two), "");
        assert!(refusal(&one, &[Ready], &three).contains("node 3 has yet to start"));
        let replaced = with_voter(&two.without(NodeId(2)).unwrap());
        assert!(refusal(&two, &[Ready; 2], &replaced).contains("as a learner"));
        let why = refusal(&three, &[Ready, Ready, Unreachable], &with_voter(&three));
        assert!(why.contains("node 3 is down") && why.contains("`members remove 3`"), "{why}");
    }

    #[test]
    fn the_only_node_with_links_to_a_quorum_is_needed() {
        let three = voters(3);
        let readiness = with_cut_link(&three);
        let why = readiness.check(&three.without(NodeId(1)).unwrap()).unwrap_err();
        assert!(why.contains("nodes 2 and 3 do not hear each other"), "{why}");
        assert_eq!(readiness.check(&three.without(NodeId(2)).unwrap()), Ok(()));
        assert_eq!(readiness.check(&with_voter(&three)), Ok(()));
    }

    #[test]
    fn a_transfer_avoids_a_successor_without_a_quorum() {
        let five = voters(5);
        let choose = |to: Option<u64>| {
            with_cut_link(&five).choose_successor(NodeId(1), to.map(NodeId), |_| Slot(1))
        };
        assert_eq!(choose(None), Ok(Some(NodeId(2))));
        assert_eq!(choose(Some(4)), Ok(Some(NodeId(4))));
        let why = choose(Some(3)).unwrap_err();
        assert!(why.starts_with("node 3 would have no quorum for commands (2 of the 3"), "{why}");
        assert_eq!(
            with_cut_link(&voters(3)).choose_successor(NodeId(1), None, |_| Slot(1)),
            Ok(None)
        );
    }

    #[test]
    fn a_transfer_that_must_name_a_successor_avoids_one_that_lags() {
        let progress = |node| Slot(if node == NodeId(2) { 1 } else { 900 });
        let chosen = with_cut_link(&voters(5)).choose_successor(NodeId(1), None, progress);
        assert_eq!(chosen, Ok(Some(NodeId(4))));
    }

    #[test]
    fn a_rejoin_needs_both_quorums_of_the_others() {
        let mut five = voters(5);
        five.quorums = paxos_core::internal::Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
        let check = |ready| {
            readiness(&five, |node| if node.0 <= ready { Ready } else { Unreachable })
                .check_rejoin()
        };
        assert_eq!(check(4), Ok(()));
        let why = check(3).unwrap_err();
        assert!(why.contains("no quorum for elections") && why.contains("node 4 is down"), "{why}");
    }

    #[test]
    fn a_rejoin_has_the_rules_of_a_replacement_if_the_quorums_tolerate_one_loss() {
        let sizes = (3..=7).flat_map(|count| (2..count).map(move |phase1| (count, phase1)));
        for (count, phase1) in sizes {
            let flexible = |mut members: Membership| {
                let nodes = members.members.keys().copied();
                let phase2 = count + 1 - phase1;
                members.quorums =
                    paxos_core::internal::Quorums::flexible(nodes, phase1, phase2).unwrap();
                members
            };
            let present = flexible(voters(count));
            let replaced = flexible(with_voter(&voters(count).without(NodeId(count)).unwrap()));
            for ready in 1..count {
                let condition = |node: NodeId| if node.0 <= ready { Ready } else { Unreachable };
                let readiness = readiness(&present, condition);
                assert_eq!(readiness.check_rejoin().is_ok(), readiness.check(&replaced).is_ok());
            }
        }
    }

    #[test]
    fn a_node_that_cannot_lead_keeps_its_vote_and_gets_no_new_one() {
        let two = voters(2);
        let conditions = [Ready, CannotLead];
        assert_eq!(refusal(&two, &conditions, &two), "");
        let why = refusal(&two, &conditions, &two.without(NodeId(1)).unwrap());
        assert!(why.contains("no node that can lead, because node 2 cannot"), "{why}");
        let demoted = two.with_role(NodeId(2), MemberRole::Learner).unwrap();
        assert!(refusal(&demoted, &conditions, &two).contains("no quorum for commands"));
    }
}
