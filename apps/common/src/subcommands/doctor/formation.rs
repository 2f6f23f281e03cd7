//! Checks what the nodes with a list of peers would do after the loss of their disks.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::{is_forming, works_without_listed};
use paxos_core::{ClusterId, MemberRole, Membership, NodeId};
use paxos_net::NodeDetails;
use paxos_net::wire::PeerList;

use super::findings::{Check, Problem};
use crate::subcommands::quorums::node_list;

/// The nodes with each list.
fn lists(details: &BTreeMap<NodeId, NodeDetails>) -> BTreeMap<&PeerList, Vec<NodeId>> {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for (node, details) in details {
        if let Some(formation) = &details.formation {
            lists.entry(&formation.peers).or_default().push(*node);
        }
    }
    lists
}

/// The lists that lack a peer in some quorum.
pub(super) fn short_lists(
    membership: &Membership,
    details: &BTreeMap<NodeId, NodeDetails>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (list, nodes) in lists(details) {
        if works_without_listed(membership, |address| list.contains(address)) {
            let text = format!(
                "PAXOS_PEERS of {} is {list}, and the cluster could work without all of these. \
                 With empty disks, they could found a second one: list the present voters",
                node_list(&nodes)
            );
            problems.push(Problem::new(Check::Settings, None, text));
        }
    }
    problems
}

/// What an operator should know, although the cluster works.
pub(super) fn advice(
    cluster: ClusterId,
    membership: &Membership,
    details: &BTreeMap<NodeId, NodeDetails>,
) -> Vec<String> {
    let mut lines = Vec::new();
    let is_unpinned =
        |details: &NodeDetails| details.formation.as_ref().is_some_and(|own| !own.is_pinned);
    let unpinned: Vec<_> =
        details.keys().copied().filter(|node| is_unpinned(&details[node])).collect();
    if !unpinned.is_empty() && !is_forming(membership) {
        lines.push(format!(
            "set PAXOS_CLUSTER_ID={cluster} for {}. Without it, the hosts found a new, empty \
             cluster if all their disks are lost or not mounted",
            node_list(&unpinned)
        ));
    }
    let lists = lists(details);
    if lists.len() > 1 {
        let each = lists.iter().map(|(list, nodes)| format!("{list} on {}", node_list(nodes)));
        lines.push(format!(
            "give all hosts the same PAXOS_PEERS: it is {}",
            each.collect::<Vec<_>>().join(", and ")
        ));
    }
    let is_listed = |address: &str| lists.keys().any(|list| list.contains(address));
    for (node, member) in membership.members.iter().filter(|_| !is_forming(membership)) {
        if member.role == MemberRole::Learner && is_listed(&member.address) {
            lines.push(format!(
                "node {0} is a listed peer, but does not vote. If its log names no reason, run \
                 `members promote {0}`",
                node.0
            ));
        }
    }
    let members =
        membership.members.values().filter_map(|member| PeerList::normalise(&member.address).ok());
    let members: BTreeSet<_> = members.collect();
    let listed: BTreeSet<_> = lists.keys().flat_map(|list| list.addresses()).collect();
    for address in listed.into_iter().filter(|address| !members.contains(*address)) {
        lines.push(format!(
            "PAXOS_PEERS has {address}, which is no member: start its host, record its move with \
             `members move`, or take it off the list"
        ));
    }
    lines
}
