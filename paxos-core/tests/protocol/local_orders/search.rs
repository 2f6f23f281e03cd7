//! Tries the orders in which the local messages of a situation can arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use paxos_core::Random;

use super::node::Node;

/// The number of random orders of all messages, besides all orders of the selected ones.
const RANDOM_ORDERS: u64 = 100;

/// Something that happens to the node from outside, at any time at which its condition holds.
pub type Step<'a> = (fn(&Node) -> bool, &'a dyn Fn(&mut Node));

pub const ANY_TIME: fn(&Node) -> bool = |_| true;

pub struct Situation<'a> {
    pub start: Node,
    /// They happen in this order, between any two deliveries.
    pub steps: &'a [Step<'a>],
    /// The search tries every order of these kinds of messages. The others arrive at once.
    pub reordered: &'a [&'a str],
    /// Checks the node after all steps, when no message is in transit.
    pub outcome: &'a dyn Fn(Node),
}

/// What a search has covered.
#[derive(Default)]
pub struct Tried {
    /// The number of different orders of the selected messages and the steps.
    pub orders: u64,
    /// Each pair is a message that arrived, and one that was still in transit then.
    before: BTreeSet<(String, String)>,
}

/// The part of an order that has happened.
#[derive(Clone)]
struct Prefix {
    node: Node,
    steps: usize,
}

/// Prints the order in which an assertion has failed.
#[derive(Default)]
struct Trail(Vec<String>);

#[derive(Clone, Copy)]
enum Move {
    Deliver(usize),
    Step,
}

struct Search<'a> {
    situation: &'a Situation<'a>,
    /// The number of orders that continue from each visited state.
    visited: BTreeMap<u64, u64>,
    trail: Trail,
    tried: Tried,
}

impl Situation<'_> {
    /// Checks the outcome of every order of the selected messages, and of random orders of all.
    pub fn try_orders(&self) -> Tried {
        let (visited, trail, tried) = Default::default();
        let mut search = Search { situation: self, visited, trail, tried };
        let start = Prefix { node: self.start.clone(), steps: 0 };
        search.tried.orders = search.try_all(start.clone());
        for seed in 0..RANDOM_ORDERS {
            search.try_one(start.clone(), Random::new(seed));
        }
        search.tried
    }
}

impl Tried {
    /// Asserts the number of orders, and that each pair of kinds has arrived in both orders.
    #[track_caller]
    pub fn assert_covers(&self, orders_min: u64, pairs: &[(&str, &str)]) {
        assert!(self.orders >= orders_min, "only {} orders", self.orders);
        for (first, second) in pairs.iter().flat_map(|&(one, other)| [(one, other), (other, one)]) {
            let pair = (first.to_owned(), second.to_owned());
            assert!(self.before.contains(&pair), "`{first}` never arrived before `{second}`");
        }
    }
}

impl Search<'_> {
    /// Returns the number of orders that continue the prefix. Prefixes that reach the same state
    /// have the same continuations, which therefore run once.
    fn try_all(&mut self, mut prefix: Prefix) -> u64 {
        let reordered = self.situation.reordered;
        while let Some(index) =
            prefix.node.mail.iter().position(|letter| !reordered.contains(&&*letter.kind))
        {
            prefix.node.deliver(index);
        }
        prefix.node.mail.sort_by_cached_key(hash);
        let state = hash(&(&prefix.node, prefix.steps));
        if let Some(orders) = self.visited.get(&state) {
            return *orders;
        }
        let mut orders = 0;
        for next in self.moves(&prefix) {
            let mut longer = prefix.clone();
            self.make(next, &mut longer);
            orders += self.try_all(longer);
            self.trail.0.pop();
        }
        if orders == 0 {
            self.finish(prefix);
            orders = 1;
        }
        self.visited.insert(state, orders);
        orders
    }

    fn try_one(&mut self, mut prefix: Prefix, mut random: Random) {
        while let Some(next) = random.pick(self.moves(&prefix)) {
            self.make(next, &mut prefix);
        }
        self.finish(prefix);
        self.trail.0.clear();
    }

    fn moves(&self, Prefix { node, steps }: &Prefix) -> Vec<Move> {
        // Equal messages make no different orders.
        let is_first = |index: &usize| !node.mail[..*index].contains(&node.mail[*index]);
        let step = self.situation.steps.get(*steps).filter(|(condition, _)| condition(node));
        let deliveries = (0..node.mail.len()).filter(is_first).map(Move::Deliver);
        deliveries.chain(step.map(|_| Move::Step)).collect()
    }

    fn make(&mut self, next: Move, Prefix { node, steps }: &mut Prefix) {
        let Move::Deliver(index) = next else {
            self.trail.0.push(format!("step {steps}"));
            self.situation.steps[*steps].1(node);
            return *steps += 1;
        };
        let letter = &node.mail[index];
        self.trail.0.push(format!("{:?} receives {}", letter.to, letter.message));
        let others = node.mail.iter().filter(|other| *other != letter);
        self.tried.before.extend(others.map(|other| (letter.kind.clone(), other.kind.clone())));
        node.deliver(index);
    }

    fn finish(&self, Prefix { node, steps }: Prefix) {
        assert_eq!(steps, self.situation.steps.len(), "the condition of a step never holds");
        node.assert_roles_agree();
        (self.situation.outcome)(node);
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("in this order: {:#?}", self.0);
        }
    }
}

fn hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
