//! The rules by which an order forms a cluster from a list of peers. See
//! `docs/internals/formation.md`.
//!
//! One peer founds the cluster as its only voter. The others are its learners, and get their data
//! directories through a rejoin. One change then promotes them all, and opens the cluster.

use crate::base::ids::Slot;
use crate::cluster::membership::{Configurations, MemberRole, Membership, MembershipError};

/// [`Membership::snapshot_replicas`] has this value until the promotion. No rule tells it from 1,
/// because every trim needs at least one snapshot.
const FORMING: u64 = 0;

/// What the founder remembers of the answers of the other listed peers.
///
/// A peer draws a new nonce whenever it may have had data. So if two rounds have the same nonces,
/// all peers were empty at the moment between them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FoundingRounds {
    last: Option<Vec<u64>>,
}

impl FoundingRounds {
    /// Every other listed peer has answered that it is empty, with these nonces. The round must
    /// have begun after the end of the last one. Returns whether the cluster may be founded.
    pub fn confirm(&mut self, nonces: Vec<u64>) -> bool {
        self.last.replace(nonces) == self.last
    }
}

/// The first membership of a cluster that will have these voters. The first one founds it.
///
/// # Errors
/// If a member is no voter.
pub fn founding_membership(voters: &Membership) -> Result<Membership, MembershipError> {
    let mut first = voters.clone();
    for node in voters.members.keys().skip(1) {
        first = first.with_role(*node, MemberRole::Learner)?;
        first.snapshot_replicas = FORMING;
    }
    Ok(first)
}

/// Whether the peers of a new cluster have yet to be promoted.
pub fn is_forming(membership: &Membership) -> bool {
    membership.snapshot_replicas == FORMING
}

/// The membership that completes a formation: every learner votes.
///
/// # Errors
/// If the result has no valid quorums.
pub fn formed_membership(forming: &Membership) -> Result<Membership, MembershipError> {
    let mut formed = Membership { snapshot_replicas: 1, ..forming.clone() };
    for (node, member) in &forming.members {
        if member.role == MemberRole::Learner {
            formed = formed.with_role(*node, MemberRole::Voter)?;
        }
    }
    Ok(formed)
}

/// Whether a node that has applied the slots below `next` must refuse commands, queries and
/// watches. A command could otherwise be acknowledged while only the founder has it.
pub fn refuses_clients(configurations: &Configurations, next: Slot) -> bool {
    configurations.from(next).any(is_forming)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::NodeId;

    fn voters(count: u64) -> Membership {
        Membership::of_voters((1..=count).map(|node| (NodeId(node), format!("h{node}")))).unwrap()
    }

    #[test]
    fn only_two_equal_rounds_in_a_row_allow_a_founding() {
        let mut rounds = FoundingRounds::default();
        let verdicts = [[1, 2], [1, 3], [1, 2], [1, 2]].map(|round| rounds.confirm(round.into()));
        assert_eq!(verdicts, [false, false, false, true]);
    }

    #[test]
    fn a_cluster_is_closed_until_the_promotion_is_in_effect() {
        let first = founding_membership(&voters(3)).unwrap();
        assert!(first.quorums.acceptors().eq([NodeId(1)]));
        let formed = formed_membership(&first).unwrap();
        assert_eq!(formed, voters(3));
        let chain = Configurations::try_from(vec![(Slot(1), first), (Slot(9), formed)]).unwrap();
        assert!(refuses_clients(&chain, Slot(8)) && !refuses_clients(&chain, Slot(9)));
    }

    #[test]
    fn a_single_peer_and_a_chosen_single_voter_are_open() {
        assert!(!is_forming(&founding_membership(&voters(1)).unwrap()));
        assert!(!is_forming(&voters(2).with_role(NodeId(2), MemberRole::Learner).unwrap()));
    }
}
