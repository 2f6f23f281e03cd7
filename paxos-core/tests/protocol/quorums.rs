//! Checks quorum systems exhaustively: every pair of quorums of up to seven nodes.

use std::assert_matches;

use crate::repetitions::short_or_full;
use std::collections::BTreeMap;

use paxos_core::NodeId;
use paxos_core::internal::{Quorums, QuorumsError};
use proptest::collection::vec;
use proptest::prelude::*;

/// Whether every set of weight `phase1` or more intersects every set of weight `phase2` or more.
fn all_intersect(weights: &[u64], phase1: u64, phase2: u64) -> bool {
    let weigh = |set: u32| -> u64 {
        let members = weights.iter().enumerate().filter(|(place, _)| set >> place & 1 == 1);
        members.map(|(_, weight)| weight).sum()
    };
    let sets = 0..1u32 << weights.len();
    let of = |needed| sets.clone().filter(move |set| weigh(*set) >= needed);
    of(phase1).all(|one| of(phase2).all(|other| one & other != 0))
}

fn nodes(set: u32) -> Vec<NodeId> {
    (0..7).filter(|place| set >> place & 1 == 1).map(|place| NodeId(place + 1)).collect()
}

fn cases() -> ProptestConfig {
    ProptestConfig {
        cases: short_or_full(200, 1500),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(cases())]

    /// With equal weights, a system is valid exactly if its quorums intersect and can be reached.
    #[test]
    fn s19_equal_weights_are_valid_if_and_only_if_their_quorums_intersect(
        n in 0..=7u64, phase1 in 0..=8u64, phase2 in 0..=8u64,
    ) {
        let votes = vec![1; n as usize];
        let reachable = [phase1, phase2].iter().all(|needed| (1..=n).contains(needed));
        let sound = reachable && all_intersect(&votes, phase1, phase2);
        let built = Quorums::flexible((1..=n).map(NodeId), phase1, phase2);
        prop_assert_eq!(built.is_ok(), sound, "{:?}", built);
    }

    /// With other weights, no valid system has quorums that do not intersect. Some systems are
    /// rejected although theirs do, because only the thresholds are compared with the total weight.
    #[test]
    fn s19_weights_with_quorums_that_do_not_intersect_are_rejected(
        weights in vec(0..6u64, 0..=7), phase1 in 0..=24u64, phase2 in 0..=24u64,
    ) {
        let total: u64 = weights.iter().sum();
        let by_node: BTreeMap<_, _> = (1..).map(NodeId).zip(weights.iter().copied()).collect();
        match Quorums::weighted(by_node, phase1, phase2) {
            Ok(quorums) => {
                prop_assert!(all_intersect(&weights, phase1, phase2));
                // A set is a quorum exactly if its weight reaches the threshold.
                for set in 0..1u32 << weights.len() {
                    let nodes = nodes(set);
                    let weight: u64 = nodes.iter().map(|n| weights[n.0 as usize - 1]).sum();
                    prop_assert_eq!(quorums.is_phase1(&nodes), weight >= phase1);
                    prop_assert_eq!(quorums.is_phase2(&nodes), weight >= phase2);
                }
            }
            Err(QuorumsError::Empty) => prop_assert_eq!(total, 0),
            Err(QuorumsError::Disjoint { .. }) => prop_assert!(phase1 + phase2 <= total),
            Err(QuorumsError::Unreachable { needed, .. }) => {
                prop_assert!(needed == 0 || needed > total);
            }
            Err(other) => prop_assert!(false, "{other}"),
        }
    }
}

#[test]
fn s19_thresholds_based_on_an_old_total_weight_are_rejected() {
    // 51 was a majority of an old total weight of 100. Of 166, two disjoint sets reach it.
    let grown: BTreeMap<_, _> = [(NodeId(1), 83), (NodeId(2), 83), (NodeId(3), 0)].into();
    let rejected = Quorums::weighted(grown, 51, 51);
    assert_matches!(rejected, Err(QuorumsError::Disjoint { total: 166, .. }));
}
