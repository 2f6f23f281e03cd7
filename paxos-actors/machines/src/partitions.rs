//! Partitions, and the links that they cut.

use std::collections::BTreeSet;

use paxos_core::{NodeId, Random};

/// The shape of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Shape {
    /// One node can neither send nor receive.
    Isolated,
    /// Two groups cannot communicate with each other.
    Split,
    /// One node can receive but not send.
    ReceiveOnly,
    /// One node can send but not receive.
    SendOnly,
    /// One link is cut in one direction.
    OneWay,
    /// Each node communicates only with its neighbours.
    Chain,
    /// Only the links of one central node work.
    Star,
    /// Two groups are connected only through one node.
    Bridge,
}

const SHAPES: [Shape; 8] = [
    Shape::Isolated,
    Shape::Split,
    Shape::ReceiveOnly,
    Shape::SendOnly,
    Shape::OneWay,
    Shape::Chain,
    Shape::Star,
    Shape::Bridge,
];

/// The cut links, each from a sender to a receiver.
pub type CutLinks = BTreeSet<(NodeId, NodeId)>;

/// Draws a random shape and the links that it cuts.
pub fn draw(random: &mut Random, nodes: &[NodeId]) -> (Shape, CutLinks) {
    let shape = SHAPES[random.below(SHAPES.len() as u64) as usize];
    let mut order = nodes.to_vec();
    for index in (1..order.len()).rev() {
        order.swap(index, random.below(index as u64 + 1) as usize);
    }
    (shape, cut_links(shape, &order))
}

/// The links that a shape cuts between nodes in this order. The first node is the special one.
pub fn cut_links(shape: Shape, order: &[NodeId]) -> CutLinks {
    let half = order.len() / 2;
    let is_cut = |from: usize, to: usize| match shape {
        Shape::Isolated => from == 0 || to == 0,
        Shape::Split => (from <= half) != (to <= half),
        Shape::ReceiveOnly => from == 0,
        Shape::SendOnly => to == 0,
        Shape::OneWay => from == 0 && to == 1,
        Shape::Chain => from.abs_diff(to) > 1,
        Shape::Star => from != 0 && to != 0,
        Shape::Bridge => from != 0 && to != 0 && (from <= half) != (to <= half),
    };
    let indexes = 0..order.len();
    let pairs = indexes.clone().flat_map(|from| indexes.clone().map(move |to| (from, to)));
    pairs
        .filter(|(from, to)| from != to && is_cut(*from, *to))
        .map(|(from, to)| (order[from], order[to]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_cuts_the_described_links() {
        let nodes: Vec<_> = (1..=5).map(NodeId).collect();
        let count = |shape| cut_links(shape, &nodes).len();
        assert_eq!(count(Shape::Isolated), 8);
        assert_eq!(count(Shape::ReceiveOnly), 4);
        assert_eq!(count(Shape::OneWay), 1);
        assert_eq!(count(Shape::Star), 12);
        assert_eq!(count(Shape::Chain), 12);
        assert!(!cut_links(Shape::SendOnly, &nodes).contains(&(NodeId(1), NodeId(2))));
    }
}
