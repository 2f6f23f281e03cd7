//! Which members are ready, and whether they could run the cluster after a membership change.

use std::collections::BTreeMap;

use paxos_core::membership::Shortfall;
use paxos_core::{MemberRole, Membership, NodeId};

/// What the leader knows about one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberCondition {
    Ready,
    /// It is up to date, but its disk or its service stalls, or it has no proposer.
    CannotLead,
    /// Its acceptor has not synced the probe.
    Unsynced,
    /// Its learner does not know the probe.
    Lagging,
    Full,
    /// It sends no heartbeats, or receives none of the leader.
    Unreachable,
}

/// The present members with their conditions.
#[derive(Debug)]
pub(super) struct Readiness<'a> {
    present: &'a Membership,
    conditions: BTreeMap<NodeId, MemberCondition>,
}

impl<'a> Readiness<'a> {
    pub(super) fn new(
        present: &'a Membership,
        condition: impl Fn(NodeId, MemberRole) -> MemberCondition,
    ) -> Self {
        let members = present.members.iter();
        let conditions = members.map(|(node, it)| (*node, condition(*node, it.role))).collect();
        Readiness { present, conditions }
    }

    /// Checks that the ready members can run `next`. Fails with the text for the operator.
    pub(super) fn check(&self, next: &Membership) -> Result<(), String> {
        self.shortfall(next).map_or(Ok(()), |shortfall| Err(self.explain(next, shortfall)))
    }

    /// Checks that the ready members can continue while one that is down rejoins. Its new life does
    /// not count in advance: that life is lost if the answer to its request is.
    pub(super) fn check_rejoin(&self) -> Result<(), String> {
        let Some(shortfall) = self.shortfall(self.present) else { return Ok(()) };
        let unready = self.conditions.iter().filter(|(_, it)| **it != MemberCondition::Ready);
        let causes: Vec<_> =
            unready.map(|(node, _)| format!("node {} {}", node.0, self.cause(*node))).collect();
        Err(format!("there is {shortfall}, because {}", causes.join(" and ")))
    }

    /// Whether the members can run `next` once the slow ones are ready.
    pub(super) fn suffices_after_catching_up(&self, next: &Membership) -> bool {
        let later = Self::new(self.present, |node, _| match self.conditions[&node] {
            MemberCondition::Lagging | MemberCondition::Unsynced => MemberCondition::Ready,
            other => other,
        });
        later.shortfall(next).is_none()
    }

    /// Whether `next` could not run if the disks of the learners stalled.
    pub(super) fn relies_on_learner(&self, next: &Membership) -> bool {
        let stalled = Self::new(self.present, |node, role| match role {
            MemberRole::Learner => MemberCondition::CannotLead,
            _ => self.conditions[&node],
        });
        stalled.shortfall(next).is_some()
    }

    fn shortfall(&self, next: &Membership) -> Option<Shortfall> {
        let working = self.conditions.keys().copied().filter(|node| self.can_vote(*node));
        let working: Vec<_> = working.chain(self.awaited_acceptor(next)).collect();
        let can_lead = |node| self.conditions.get(&node) == Some(&MemberCondition::Ready);
        let lacks_candidate = !next.candidates().any(can_lead);
        next.shortfall(&working).or(lacks_candidate.then_some(Shortfall::Candidate))
    }

    fn can_vote(&self, node: NodeId) -> bool {
        match self.conditions.get(&node) {
            Some(MemberCondition::Ready) => true,
            // Only an acceptor has shown with the probe that its disk works.
            Some(MemberCondition::CannotLead) => self.present.quorums.contains(node),
            _ => false,
        }
    }

    /// A new node can start only after the change. It counts in advance if it is the only acceptor
    /// that does not work yet, and no working acceptor leaves.
    fn awaited_acceptor(&self, next: &Membership) -> Option<NodeId> {
        let mut missing = next.quorums.acceptors().filter(|node| !self.can_vote(*node));
        let new = missing.next().filter(|node| !self.conditions.contains_key(node))?;
        let mut working = self.present.quorums.acceptors().filter(|node| self.can_vote(*node));
        (missing.next().is_none() && working.all(|node| next.quorums.contains(node))).then_some(new)
    }

    fn explain(&self, next: &Membership, shortfall: Shortfall) -> String {
        let needed: Vec<_> = match shortfall {
            Shortfall::Candidate => next.candidates().collect(),
            _ => next.quorums.acceptors().filter(|node| !self.can_vote(*node)).collect(),
        };
        let causes: Vec<_> =
            needed.iter().map(|node| format!("node {} {}", node.0, self.cause(*node))).collect();
        let (failed, new): (Vec<_>, Vec<_>) =
            needed.into_iter().partition(|node| self.conditions.contains_key(node));
        let mut steps: Vec<_> = failed.into_iter().map(|node| self.remedy(node)).collect();
        if !new.is_empty() {
            steps.push("add a new node as a learner, start it and promote it".to_owned());
        }
        format!(
            "it would leave {shortfall}, because {}. First {}. Then make the remaining changes",
            causes.join(" and "),
            steps.join("; then ")
        )
    }

    fn cause(&self, node: NodeId) -> &'static str {
        match self.conditions.get(&node) {
            None => "has yet to start",
            Some(MemberCondition::Ready) => "is ready",
            Some(MemberCondition::CannotLead) => "cannot lead now",
            Some(MemberCondition::Unsynced) => "does not sync its log in time",
            Some(MemberCondition::Lagging) => "is not up to date",
            Some(MemberCondition::Full) => "has a full disk",
            Some(MemberCondition::Unreachable) => "is down or cut off from the leader",
        }
    }

    fn remedy(&self, node: NodeId) -> String {
        let number = node.0;
        match self.conditions[&node] {
            MemberCondition::Lagging => format!("wait until node {number} has caught up"),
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
    use MemberCondition::{CannotLead, Ready, Unreachable};

    use super::*;

    fn voters(count: u64) -> Membership {
        Membership::of_voters((1..=count).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
    }

    fn with_voter(members: &Membership) -> Membership {
        members.added(MemberRole::Voter, format!("{}:1", members.next_id)).unwrap()
    }

    fn refusal(present: &Membership, conditions: &[MemberCondition], next: &Membership) -> String {
        let readiness = Readiness::new(present, |node, _| conditions[node.0 as usize - 1]);
        readiness.check(next).err().unwrap_or_default()
    }

    #[test]
    fn one_new_voter_counts_in_advance_while_all_others_work_and_stay() {
        let (one, two, three) = (voters(1), voters(2), voters(3));
        assert_eq!(refusal(&one, &[Ready], &two), "");
        assert!(refusal(&one, &[Ready], &three).contains("node 3 has yet to start"));
        let replaced = with_voter(&two.without(NodeId(2)).unwrap());
        assert!(refusal(&two, &[Ready; 2], &replaced).contains("as a learner"));
        let why = refusal(&three, &[Ready, Ready, Unreachable], &with_voter(&three));
        assert!(why.contains("node 3 is down") && why.contains("`members remove 3`"), "{why}");
    }

    #[test]
    fn a_rejoin_needs_both_quorums_of_the_others() {
        let mut five = voters(5);
        five.quorums = paxos_core::Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
        let check = |ready| {
            Readiness::new(&five, |node, _| if node.0 <= ready { Ready } else { Unreachable })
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
                let (nodes, phase2) = (members.members.keys().copied(), count + 1 - phase1);
                members.quorums = paxos_core::Quorums::flexible(nodes, phase1, phase2).unwrap();
                members
            };
            let present = flexible(voters(count));
            let replaced = flexible(with_voter(&voters(count).without(NodeId(count)).unwrap()));
            for ready in 1..count {
                let condition = |node: NodeId, _| if node.0 <= ready { Ready } else { Unreachable };
                let readiness = Readiness::new(&present, condition);
                assert_eq!(readiness.check_rejoin().is_ok(), readiness.check(&replaced).is_ok());
            }
        }
    }

    #[test]
    fn a_node_that_cannot_lead_keeps_its_vote_and_gets_no_new_one() {
        let (two, conditions) = (voters(2), [Ready, CannotLead]);
        assert_eq!(refusal(&two, &conditions, &two), "");
        let why = refusal(&two, &conditions, &two.without(NodeId(1)).unwrap());
        assert!(why.contains("no node that can lead, because node 2 cannot"), "{why}");
        let demoted = two.with_role(NodeId(2), MemberRole::Learner).unwrap();
        assert!(refusal(&demoted, &conditions, &two).contains("no quorum for commands"));
    }
}
