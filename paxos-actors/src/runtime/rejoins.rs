//! What a running node knows about rejoins: whether a member may begin one, and which one is not
//! complete.

use paxos_core::{FrameworkVersion, Life, MembershipStatus, NodeId, Slot};

use crate::runtime::router::Router;

/// Why `node` cannot rejoin, even if all other members work.
pub(crate) fn obstacle(router: &Router, known: &MembershipStatus, node: NodeId) -> Option<String> {
    let (membership, number) = (&known.configurations.newest().1, node.0);
    let others: Vec<_> = membership.members.keys().copied().filter(|it| *it != node).collect();
    let framework = router.upkeep.status().replica.map(|replica| replica.framework);
    if framework < Some(FrameworkVersion::V3) {
        Some("the cluster has not switched to release 0.3.0: use `members replace`".to_owned())
    } else if !router.forks.admit_messages(node) {
        Some(format!(
            "the cluster has an alarm about the history of node {number}: read it in `status`"
        ))
    } else {
        let shortfall = membership.shortfall(&others)?;
        Some(format!(
            "without node {number} there is {shortfall}: use `members replace`, or `backup` and \
             `restore`"
        ))
    }
}

/// The node with a rejoin that is not complete, as far as this one knows. A witness knows of none.
pub(crate) fn incomplete(router: &Router) -> Option<NodeId> {
    let applied = router.upkeep.status().replica?.next;
    let known = router.peers.get()?.known();
    let life = Life::of(router.incarnation);
    match known.configurations.life_at(router.me, applied) < life {
        true => Some(router.me),
        false => known.configurations.newest_rejoin().filter(|_| !is_complete(&known, applied)),
    }
}

/// A membership with too few replicas never settles. Its witnesses keep their whole log.
fn is_complete(known: &MembershipStatus, applied: Slot) -> bool {
    let (from, newest) = known.configurations.newest();
    known.settled || (!newest.can_have_enough_snapshots() && *from <= applied)
}
