//! The random steps of a run. proptest draws and shrinks them.

use std::ops::RangeInclusive;
use std::time::Duration;

use paxos_core::Random;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::shrink_budget::ShrinkBudget;

/// The identities of the clients, unless the test names others.
pub(super) const CLIENTS: [&str; 3] = ["client/ada", "client/bob", "client/eve"];

/// One pass of shrinking ends after this many runs.
const SHRINK_RUNS_MAX: usize = 4096;

/// A step has a seed instead of its command. When other steps are removed, the command is generated
/// again, and so still fits the state.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// One batch, with a command each of this client and the following ones.
    Commands {
        client: usize,
        seeds: Vec<u64>,
    },
    KeyedCommand {
        seed: u64,
    },
    Query {
        seed: u64,
    },
    Advance(Duration),
    EndSession {
        client: usize,
    },
    ChangeLeader,
    Snapshot,
}

/// The steps of a seed, and their simpler forms.
pub(super) struct StepSource {
    runner: TestRunner,
    tree: Box<dyn ValueTree<Value = Vec<Step>>>,
}

impl StepSource {
    pub(super) fn new(seed: u64, length: RangeInclusive<usize>, clients: usize) -> Self {
        let mut random = Random::new(seed);
        let bytes = [random.draw(), random.draw()].map(u64::to_le_bytes);
        let rng = TestRng::from_seed(RngAlgorithm::XorShift, bytes.as_flattened());
        let mut runner = TestRunner::new_with_rng(Config::default(), rng);
        let tree = vec(step(clients), length).new_tree(&mut runner).expect("no value is rejected");
        StepSource { runner, tree: Box::new(tree) }
    }

    pub(super) fn steps(&self) -> Vec<Step> {
        self.tree.current()
    }

    /// The simplest steps that still fail. `fails` is last true for the result.
    pub(super) fn shrink(
        mut self,
        budget: &mut ShrinkBudget,
        mut fails: impl FnMut(&[Step]) -> bool,
    ) -> Vec<Step> {
        let mut steps = simplest(&mut self.tree, budget, &mut fails);
        // proptest tries to remove each step only once, but a removal can allow an earlier one.
        loop {
            let kept = vec![proptest::bool::weighted(1.0); steps.len()].prop_map(|kept| {
                steps
                    .iter()
                    .zip(kept)
                    .filter(|(_, kept)| *kept)
                    .map(|(step, _)| step.clone())
                    .collect()
            });
            let mut tree = kept.new_tree(&mut self.runner).expect("no value is rejected");
            let fewer = simplest(&mut tree, budget, &mut fails);
            if fewer.len() == steps.len() {
                return fewer;
            }
            steps = fewer;
        }
    }
}

fn simplest(
    tree: &mut impl ValueTree<Value = Vec<Step>>,
    budget: &mut ShrinkBudget,
    fails: &mut impl FnMut(&[Step]) -> bool,
) -> Vec<Step> {
    let mut simplest = tree.current();
    let mut has_next = tree.simplify();
    for _ in 0..SHRINK_RUNS_MAX {
        if !has_next || !budget.take_run(simplest.len()) {
            break;
        }
        let steps = tree.current();
        has_next = if fails(&steps) {
            simplest = steps;
            tree.simplify()
        } else {
            tree.complicate()
        };
    }
    simplest
}

fn step(clients: usize) -> impl Strategy<Value = Step> {
    let seed = || any::<u64>().no_shrink();
    let client = || 0..clients;
    let commands = |most: usize| {
        (client(), vec(seed(), 1..=most))
            .prop_map(|(client, seeds)| Step::Commands { client, seeds })
    };
    prop_oneof![
        16 => commands(1),
        4 => commands(clients),
        2 => seed().prop_map(|seed| Step::KeyedCommand { seed }),
        4 => seed().prop_map(|seed| Step::Query { seed }),
        // From 1 ms to 37 hours, with every magnitude equally often.
        4 => (0..=27u32).prop_map(|bits| Step::Advance(Duration::from_millis(1 << bits))),
        1 => client().prop_map(|client| Step::EndSession { client }),
        1 => Just(Step::ChangeLeader),
        2 => Just(Step::Snapshot),
    ]
}
