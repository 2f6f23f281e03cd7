//! Checks where the lists of peers lead.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::is_forming;
use paxos_core::{MemberRole, Membership, NodeId};
use paxos_net::internal::{ClusterSearch, PeerAnswer, PeerAnswers};
use paxos_net::{HealthFinding, NodeStatus, PeerList, Symptom};

use crate::subcommands::quorums::node_list;

/// One problem for each cluster, if the listed addresses lead to more than one.
pub(super) fn several_clusters(search: &ClusterSearch) -> Vec<HealthFinding> {
    let Some(several) = &search.several else { return Vec::new() };
    let chosen = search.found.iter().flatten().next().map(|member| member.cluster);
    let count = several.addresses().len();
    let mut problems = Vec::new();
    for (cluster, addresses) in several.addresses() {
        let remedy = match chosen {
            Some(chosen) if chosen == *cluster => "Commands use this one",
            Some(_) => "Stop its hosts, or take them off the list",
            None => "Keep one of them: stop the hosts of the others, or take those off the list",
        };
        let text = format!(
            "PAXOS_PEERS leads to {count} clusters, and {cluster} answers at {}. {remedy}",
            addresses.join(" and ")
        );
        problems.push(HealthFinding::new(Symptom::SeveralClusters, None, text));
    }
    problems
}

/// What an operator should know, although the cluster works. `answers` are those of the addresses
/// in the list of this command.
pub(super) fn advice<'a>(
    membership: &Membership,
    nodes: impl Iterator<Item = &'a NodeStatus>,
    answers: &PeerAnswers,
) -> Vec<String> {
    let mut lines = Vec::new();
    let lists = lists(nodes);
    if lists.len() > 1 {
        let each = lists.iter().map(|(list, nodes)| format!("{list} on {}", node_list(nodes)));
        lines.push(format!(
            "give all hosts the same PAXOS_PEERS for their next start: it is {}",
            each.collect::<Vec<_>>().join(", and ")
        ));
    }
    let of_nodes = lists.keys().flat_map(|list| list.addresses());
    let listed: BTreeSet<_> = of_nodes.chain(answers.keys()).collect();
    for (node, member) in membership.members.iter().filter(|_| !is_forming(membership)) {
        let is_listed = listed.iter().any(|address| PeerList::is_same(address, &member.address));
        if member.role == MemberRole::Learner && is_listed {
            lines.push(format!(
                "node {0} is a listed peer, but does not vote. Once it has caught up, run `members \
                 promote {0}`",
                node.0
            ));
        }
    }
    for address in listed {
        if membership.members.values().any(|member| PeerList::is_same(address, &member.address)) {
            continue;
        }
        let remedy = match answers.get(address) {
            // A member that has moved and a node of another cluster are problems of their own.
            Some(Ok(PeerAnswer::Member(_))) => continue,
            Some(Ok(PeerAnswer::Waiting(_))) => {
                format!("its host waits for `members add {address}`")
            }
            _ => "start its host, or take it off the list".to_owned(),
        };
        lines.push(format!("PAXOS_PEERS has {address}, which is no member: {remedy}"));
    }
    lines
}

/// The nodes with each list.
fn lists<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> BTreeMap<&'a PeerList, Vec<NodeId>> {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for status in nodes {
        if let Some(formation) = &status.formation {
            lists.entry(&formation.peers).or_default().push(status.node);
        }
    }
    lists
}
