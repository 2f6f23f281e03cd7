//! Requests of an administrator. Each runs as its own task, because a faulty cluster may not
//! answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use paxos_core::{Ballot, MemberRole, NodeId};
use paxos_net::Client;

use crate::trace::Trace;

/// Requests a leadership transfer, to this node or to any. Counts successful ones in `transfers`.
pub fn transfer_leadership(
    admin: Client,
    trace: &Trace,
    transfers: &Arc<AtomicU64>,
    (leader, to): (Ballot, Option<NodeId>),
) {
    let transfers = transfers.clone();
    let trace = trace.clone();
    trace.event("admin", &(leader.node, to), || {
        format!("requests a leadership transfer from {leader}")
    });
    tokio::spawn(async move {
        let answer = admin.transfer(leader.node, to).await;
        transfers.fetch_add(u64::from(answer.is_ok()), Ordering::Relaxed);
        let answer = answer.map_or_else(|error| error.to_string(), |node| format!("{node} leads"));
        trace.event("admin", &answer, || format!("receives: {answer}"));
    });
}

/// Requests a snapshot from a node. Counts those that begin in `begun`.
pub fn take_snapshot(admin: Client, trace: &Trace, begun: &Arc<AtomicU64>, node: NodeId) {
    let begun = begun.clone();
    let trace = trace.clone();
    trace.event("admin", &node, || format!("requests a snapshot from {node}"));
    tokio::spawn(async move {
        let answer = admin.take_snapshot(node).await;
        begun.fetch_add(u64::from(answer.is_ok()), Ordering::Relaxed);
        let answer = answer.map_or_else(|error| error.to_string(), |end| format!("ends at {end}"));
        trace.event("admin", &answer, || format!("receives: {answer}"));
    });
}

/// Makes a voter a learner, or any other member a voter. The change is forced, because the
/// protocol must be safe without the guard. The cluster may still reject it.
pub fn change_role(admin: Client, trace: &Trace, node: NodeId) {
    let trace = trace.clone();
    tokio::spawn(async move {
        let Ok(report) = admin.members().await else { return };
        let Some(member) = report.membership.members.get(&node) else { return };
        let role = match member.role {
            MemberRole::Voter => MemberRole::Learner,
            _ => MemberRole::Voter,
        };
        // Such a membership has no valid quorums, so no request can contain it.
        let Ok(next) = report.membership.with_role(node, role) else { return };
        trace.event("admin", &(node, role), || format!("requests the role {role} for {node}"));
        let answer = admin.force_reconfigure(report.from, next).await;
        let answer =
            answer.map_or_else(|error| error.to_string(), |from| format!("in effect from {from}"));
        trace.event("admin", &answer, || format!("receives: {answer}"));
    });
}
