//! Whether a member may begin a rejoin.

use paxos_core::internal::MembershipStatus;
use paxos_core::{FrameworkVersion, NodeId};

use crate::runtime::router::Router;

/// Why `node` cannot rejoin, even if all other members work.
pub(crate) fn obstacle(router: &Router, known: &MembershipStatus, node: NodeId) -> Option<String> {
    let membership = &known.configurations.newest().1;
    let number = node.0;
    let others: Vec<_> =
        membership.members.keys().copied().filter(|member| *member != node).collect();
    let framework = router.upkeep.status().replica.map(|replica| replica.framework);
    if !framework.is_some_and(FrameworkVersion::has_lives) {
        Some("the log has not switched to this release yet: upgrade all nodes".to_owned())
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
