//! Values for the log. Tests of other crates include this file too.

use bytes::Bytes;
use paxos_core::internal::{Batch, Commands, Entry, Operation, Origin};
use paxos_core::{Ballot, NodeId, Time, Value};

/// A batch with any content.
pub fn batch(stamp: u64, bytes: impl Into<Bytes>) -> Value {
    Value::Commands(Batch { stamp: Time(stamp), by: Ballot::ZERO, bytes: bytes.into() })
}

/// A batch with one operation of a client. The slot is also its stamp.
pub fn batch_of(slot: u64, identity: &str, operation: Operation) -> Value {
    let origin = Origin { node: NodeId(1), incarnation: 1, number: slot };
    let entries = vec![Entry { identity: 0, operation }];
    batch(slot, Commands { origin, identities: vec![identity.to_owned()], entries }.encode())
}
