//! The roles that one process hosts.

use crate::base::ids::{NodeId, Slot};
use crate::cluster::membership::{Configurations, MemberRole};
use crate::cluster::role_kind::RoleKind;

/// The roles that one process hosts in addition to the election role, which every process has. They
/// follow from the memberships and from the role for which the disk of the node was formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostedRoles {
    /// Whether it hosts an acceptor.
    pub accepts: bool,
    /// Whether it hosts a learner, a snapshot sync and the state machine.
    pub learns: bool,
    /// Whether it hosts a proposer.
    pub leads: bool,
}

impl HostedRoles {
    /// The roles of a process that starts as `node` and knows these memberships. `added_as` is the
    /// role with which the node was added to the cluster.
    ///
    /// The process hosts an acceptor if the node votes in any of them. This includes the membership
    /// before the newest, because its quorums may still be needed. An acceptor that is not needed
    /// does no harm: each slot counts only the votes of its own membership.
    pub fn of(node: NodeId, added_as: MemberRole, known: &Configurations) -> Self {
        HostedRoles {
            accepts: !added_as.learns() || may_be_needed(node, known),
            learns: added_as.learns(),
            leads: added_as.leads(),
        }
    }

    /// Whether the process has all roles that the node needs in these memberships. If not, it must
    /// restart: a new acceptor must recover its promises from the log and first wait for the length
    /// of a lease, or it could break an earlier promise or lease.
    pub fn suits(self, node: NodeId, known: &Configurations) -> bool {
        self.accepts || !may_be_needed(node, known)
    }

    /// The hosted roles, in the order of [`RoleKind`].
    pub fn roles(self) -> impl Iterator<Item = RoleKind> {
        let hosted = [
            (RoleKind::Acceptor, self.accepts),
            (RoleKind::Proposer, self.leads),
            (RoleKind::Learner, self.learns),
            (RoleKind::Election, true),
            (RoleKind::SnapshotSync, self.learns),
        ];
        hosted.into_iter().filter(|(_, hosts)| *hosts).map(|(kind, _)| kind)
    }
}

/// Whether the acceptor of a node may be needed for a quorum, either of the newest membership or of
/// the one before it, which may have slots without a chosen value.
fn may_be_needed(node: NodeId, known: &Configurations) -> bool {
    known.from(Slot(0)).any(|membership| membership.quorums.contains(node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Origin;
    use crate::cluster::membership::{Membership, Reconfigure};

    fn three() -> Configurations {
        let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
        Configurations::genesis(Membership::of_voters(voters).unwrap())
    }

    fn changed(known: &Configurations, membership: Membership) -> Configurations {
        let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
        let base = known.newest().0;
        let change = Reconfigure { base, membership, origin, by: String::new() };
        known.changed(base, &change).unwrap()
    }

    #[test]
    fn roles_depend_on_the_memberships_and_on_the_role_of_the_disk() {
        let roles = |node, added_as| {
            HostedRoles::of(NodeId(node), added_as, &three()).roles().collect::<Vec<_>>()
        };
        use RoleKind::{Acceptor, Election, Learner, Proposer, SnapshotSync};
        let all = [Acceptor, Proposer, Learner, Election, SnapshotSync];
        assert_eq!(roles(1, MemberRole::Voter), all);
        assert_eq!(roles(1, MemberRole::Learner), all, "it was promoted");
        assert_eq!(roles(4, MemberRole::Learner), all[1..]);
        assert_eq!(roles(4, MemberRole::ReadReplica), [Learner, Election, SnapshotSync]);
        assert_eq!(roles(4, MemberRole::Witness), [Acceptor, Election]);
    }

    #[test]
    fn a_promoted_node_needs_an_acceptor_and_a_demoted_one_keeps_it_while_needed() {
        let me = NodeId(4);
        let known = three();
        let learner = known.newest().1.added(MemberRole::Learner, "n4:1".to_owned()).unwrap();
        let joined = changed(&known, learner.clone());
        let hosted = HostedRoles::of(me, MemberRole::Learner, &joined);
        assert!(!hosted.accepts && hosted.suits(me, &joined));
        let promoted = changed(&joined, learner.with_role(me, MemberRole::Voter).unwrap());
        assert!(
            !hosted.suits(me, &promoted)
                && HostedRoles::of(me, MemberRole::Learner, &promoted).accepts
        );
        let demoted = changed(&promoted, learner.clone());
        assert!(
            HostedRoles::of(me, MemberRole::Learner, &demoted).accepts,
            "earlier slots may be open"
        );
        let later = changed(&demoted, learner.without(NodeId(1)).unwrap());
        assert!(!HostedRoles::of(me, MemberRole::Learner, &later).accepts);
    }

    /// Found by the simulator with seed 337344058: the slots between the two changes had been
    /// trimmed, so the node learned both changes at once from a snapshot.
    #[test]
    fn a_node_that_learns_of_its_promotion_and_demotion_at_once_needs_an_acceptor() {
        let me = NodeId(4);
        let known = three();
        let learner = known.newest().1.added(MemberRole::Learner, "n4:1".to_owned()).unwrap();
        let joined = changed(&known, learner.clone());
        let hosted = HostedRoles::of(me, MemberRole::Learner, &joined);
        let promoted = changed(&joined, learner.with_role(me, MemberRole::Voter).unwrap());
        let demoted = changed(&promoted, learner);
        assert!(
            !hosted.suits(me, &demoted)
                && HostedRoles::of(me, MemberRole::Learner, &demoted).accepts
        );
    }
}
