//! What the plans of the simulator and of virtual time draw in the same way.

use std::collections::BTreeMap;

use paxos_core::internal::Quorums;
use paxos_core::{NodeId, Random};

/// The drift between two clocks at the rates 0.5 and 1.5: one is three times as fast.
pub const DRIFT_PPM: u64 = 2_000_000;

/// A separate random generator, which does not change the later draws of `random`.
pub fn separate_random(random: &Random) -> Random {
    Random::new(!random.clone().draw())
}

/// Majority quorums of `count` acceptors in half of the draws, otherwise flexible or weighted ones.
pub fn quorums(random: &mut Random, count: u64) -> Quorums {
    let acceptors = (1..=count).map(NodeId);
    let quorums = match random.below(4) {
        0 => {
            let phase2 = 1 + random.below(count);
            Quorums::flexible(acceptors, count + 1 - phase2, phase2)
        }
        1 => {
            let weights: BTreeMap<_, _> =
                acceptors.map(|node| (node, 1 + random.below(3))).collect();
            let total: u64 = weights.values().sum();
            Quorums::weighted(weights, total / 2 + 1, total / 2 + 1)
        }
        _ => Quorums::majority(acceptors),
    };
    quorums.expect("the thresholds exceed the total")
}
