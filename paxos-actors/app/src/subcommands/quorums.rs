//! The options for quorums and priorities in a new cluster, and the failures that quorums tolerate.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::str::FromStr;

use clap::Args;
use paxos_actors::node::bootstrap::ExtendedInitOptions;
use paxos_core::NodeId;
use paxos_core::internal::Quorums;

use crate::cli::exit::Fault;

/// The options that `init` and `restore` share.
#[derive(Args, Debug)]
pub(super) struct QuorumOptions {
    /// Priorities from 0 to 255, by node; the working node with the highest one leads [default: 0]
    #[arg(long, value_name = "N=PRIORITY,..", value_delimiter = ',')]
    #[arg(value_parser = |text: &str| parse_pair::<u8>(text, u8::MAX.into()))]
    priorities: Vec<(NodeId, u8)>,

    /// The votes of voters and witnesses, by node [default: 1]
    #[arg(long, value_name = "N=VOTES,..", value_delimiter = ',')]
    #[arg(value_parser = |text: &str| parse_pair::<u32>(text, u32::MAX))]
    weights: Vec<(NodeId, u32)>,

    /// Votes needed to elect a leader [default: a majority, or the fewest that suit --phase2]
    ///
    /// The sum of --phase1 and --phase2 must exceed the number of all votes.
    #[arg(long, value_name = "VOTES")]
    phase1: Option<u64>,

    /// Votes needed to accept a command [default: a majority, or the fewest that suit --phase1]
    #[arg(long, value_name = "VOTES")]
    phase2: Option<u64>,
}

impl QuorumOptions {
    pub(super) fn is_given(&self) -> bool {
        !self.priorities.is_empty()
            || !self.weights.is_empty()
            || self.phase1.or(self.phase2).is_some()
    }

    pub(super) fn extended(&self) -> Result<ExtendedInitOptions, Fault> {
        let mut extended = ExtendedInitOptions::default();
        extended.priorities = by_node("--priorities", &self.priorities)?;
        extended.weights = by_node("--weights", &self.weights)?;
        extended.phase1 = self.phase1;
        extended.phase2 = self.phase2;
        Ok(extended)
    }
}

/// Lines that say which failures the quorums tolerate; none for plain majorities.
pub(super) fn tolerance(quorums: &Quorums) -> Vec<String> {
    if Quorums::majority(quorums.acceptors()).as_ref() == Ok(quorums) {
        return Vec::new();
    }
    let mut nodes: Vec<_> = quorums.acceptors().collect();
    nodes.sort_by_key(|node| Reverse(quorums.weight([node])));
    let total = quorums.weight(&nodes);
    let tolerated = |needed: u64| {
        let leaves_quorum = |failed: &usize| quorums.weight(&nodes[*failed..]) >= needed;
        let is_needed = |node: &&NodeId| total - quorums.weight([*node]) < needed;
        let failures = match (1..nodes.len()).take_while(leaves_quorum).count() {
            0 => format!("{} must not fail", node_list(nodes.iter().filter(is_needed))),
            count => format!("any {count} of the {} voting nodes may fail", nodes.len()),
        };
        format!("needs {needed} of {total} votes: {failures}")
    };
    // A new leader also has to get values accepted.
    let mut lines = vec![
        format!("a new leader {}", tolerated(quorums.phase1().max(quorums.phase2()))),
        format!("a running leader {}", tolerated(quorums.phase2())),
    ];
    let alone: Vec<_> = nodes.iter().filter(|node| quorums.is_phase2([*node])).collect();
    if !alone.is_empty() {
        lines.push(format!(
            "warning: {} can accept a command alone, so one lost disk can lose acknowledged \
             commands",
            node_list(alone)
        ));
    }
    lines
}

/// `node 1`, or `nodes 1, 2`.
pub(super) fn node_list<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let numbers: Vec<_> = nodes.into_iter().map(|node| node.0.to_string()).collect();
    let noun = if numbers.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", numbers.join(", "))
}

fn parse_pair<T: FromStr>(text: &str, max: u32) -> Result<(NodeId, T), String> {
    text.trim()
        .split_once('=')
        .and_then(|(node, value)| Some((NodeId(node.parse().ok()?), value.parse().ok()?)))
        .ok_or_else(|| format!("write the number of a node and a value from 0 to {max}, as in 1=2"))
}

fn by_node<T: Copy>(option: &str, pairs: &[(NodeId, T)]) -> Result<BTreeMap<NodeId, T>, Fault> {
    let mut values = BTreeMap::new();
    for (node, value) in pairs {
        if values.insert(*node, *value).is_some() {
            return Err(Fault::usage(format!("{option} names node {} twice", node.0)));
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(weights: &[u64], phase1: u64, phase2: u64) -> Vec<String> {
        let weights = (1..).map(NodeId).zip(weights.iter().copied()).collect();
        tolerance(&Quorums::weighted(weights, phase1, phase2).unwrap())
    }

    #[test]
    fn each_phase_tolerates_its_own_failures() {
        assert!(lines(&[1; 5], 3, 3).is_empty());
        assert_eq!(
            lines(&[1; 5], 4, 2),
            [
                "a new leader needs 4 of 5 votes: any 1 of the 5 voting nodes may fail",
                "a running leader needs 2 of 5 votes: any 3 of the 5 voting nodes may fail",
            ]
        );
        assert!(lines(&[1; 5], 2, 4)[0].contains("needs 4 of 5 votes: any 1 of"));
    }

    #[test]
    fn the_heaviest_nodes_determine_the_tolerance() {
        assert!(lines(&[1, 1, 1, 2], 3, 3)[0].contains("any 1 of the 4"));
        let dominated = lines(&[1, 3, 1], 3, 3);
        assert!(dominated[0].ends_with(": node 2 must not fail"));
        assert!(dominated[2].starts_with("warning: node 2 can accept a command alone"));
    }
}
