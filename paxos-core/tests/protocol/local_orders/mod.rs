//! The roles of a node work in every order of their local messages. Each test describes a situation
//! and its outcome, and [`search`] tries the orders.

mod leaders;
mod node;
mod search;
mod snapshots;

use std::cell::RefCell;
use std::collections::BTreeSet;

use paxos_core::{ElectionPolicy, Proposal, Slot};

use node::Node;
use search::Situation;

/// The slots of four batches show the order in which they arrived.
#[test]
fn the_search_tries_each_order_of_independent_messages() {
    let mut start = Node::leader(ElectionPolicy::Fixed);
    for ticket in 1..=4 {
        start.request(ticket, Proposal::Commands(vec![0; ticket as usize].into()));
    }
    let logs = RefCell::new(BTreeSet::new());
    let outcome = |node: Node| {
        let sizes: Vec<_> = node.learner.chosen(Slot(2)).map(|(_, value)| value.size()).collect();
        logs.borrow_mut().insert(sizes);
    };
    let situation = Situation { start, steps: &[], reordered: &["propose"], outcome: &outcome };
    assert_eq!(situation.try_orders().orders, 24);
    assert_eq!(logs.into_inner().len(), 24);
}
