//! The hashes by which nodes compare their replies and states.

#![allow(clippy::disallowed_types, reason = "services may use unordered maps")]

use std::collections::HashMap;

use paxos_core::internal::{ContentHash, DivergenceCheck, Replica};
use paxos_core::{Configurations, Context, Encoding, Membership, NodeId, StateMachine};
use serde::{Deserialize, Serialize};

/// Each instance encodes its entries in another order.
#[derive(Serialize, Deserialize)]
struct Table<const VALUE: u8>(HashMap<u8, u8>);

impl<const VALUE: u8> Default for Table<VALUE> {
    fn default() -> Self {
        Table((0..100).map(|key| (key, VALUE)).collect())
    }
}

impl<const VALUE: u8> StateMachine for Table<VALUE> {
    const NAME: &'static str = "table";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (): ()) {}

    fn query(&self, (): ()) {}
}

/// The check of a node that has made a snapshot of the initial state.
fn check<S: StateMachine>(node: u64) -> DivergenceCheck {
    let membership = Membership::of_voters([(NodeId(1), String::new())]).unwrap();
    let replica = Replica::<S>::new(Configurations::genesis(membership));
    let mut check = DivergenceCheck::new(NodeId(node), 1, Replica::<S>::family());
    check.on_restored(replica.log_digest());
    check.on_snapshot(replica.state_digest());
    check
}

fn hash(value: impl Serialize) -> ContentHash {
    ContentHash::of_value(&value).unwrap()
}

#[test]
fn every_kind_of_number_changes_the_hash() {
    assert_ne!(hash(1u8), hash(2u8));
    assert_ne!(hash(-1i64), hash(-2i64));
    assert_ne!(hash(1u128 << 100), hash(1u128 << 101));
    assert_ne!(hash(-1i128 << 100), hash(-1i128 << 101));
    assert_ne!(hash(0.5f32), hash(0.25f32));
    assert_ne!(hash(0.5f64), hash(0.25f64));
}

#[test]
fn the_bits_of_a_nan_do_not_change_the_hash() {
    assert_eq!(hash(f64::NAN), hash(-f64::NAN));
    assert_ne!(hash(f64::NAN), hash(f64::INFINITY));
}

#[test]
fn states_differ_by_the_content_of_a_map_and_not_by_its_order() {
    let report = check::<Table<1>>(2).report().unwrap();
    assert_eq!(check::<Table<1>>(1).on_report(NodeId(2), &report), []);
    assert_eq!(check::<Table<2>>(1).on_report(NodeId(2), &report).len(), 1);
}
