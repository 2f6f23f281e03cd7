//! The values that slots contain.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Time};

#[doc(hidden)]
pub use crate::base::payload;
#[doc(hidden)]
pub use crate::cluster::membership::Reconfigure;

/// The value of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Value {
    /// No operation. A leader proposes it to fill gaps, to have a first slot chosen under its own
    /// ballot, and to reach the slot in which a membership change takes effect.
    Noop,
    /// A batch of client commands.
    Commands(Batch),
    /// A change of membership. Its field `base` identifies the membership that it changes. The
    /// change has no effect unless this is the newest membership and already governs the slot of
    /// the change.
    Reconfigure(Box<Reconfigure>),
}

impl Value {
    /// The size of the payload in bytes, as counted by the limits.
    pub fn size(&self) -> usize {
        match self {
            Value::Noop => 0,
            Value::Commands(batch) => batch.bytes.len(),
            Value::Reconfigure(change) => {
                let members = change.membership.members.values();
                40 + change.by.len()
                    + members.map(|member| member.address.len() + 32).sum::<usize>()
            }
        }
    }

    /// The time stamp of the leader, if the value has one.
    #[doc(hidden)]
    pub fn stamp(&self) -> Option<Time> {
        match self {
            Value::Commands(batch) => Some(batch.stamp),
            Value::Noop | Value::Reconfigure(_) => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Noop => f.write_str("noop"),
            Value::Commands(batch) => match std::str::from_utf8(&batch.bytes) {
                Ok(text) if text.bytes().all(|byte| byte.is_ascii_graphic()) => {
                    write!(f, "'{text}'")
                }
                _ => write!(f, "{} bytes", batch.bytes.len()),
            },
            Value::Reconfigure(change) => write!(f, "reconfigure on {}", change.base),
        }
    }
}

/// A batch of commands. A gateway encodes it once, messages and log records carry it unchanged, and
/// only `apply` decodes it. An empty batch only advances replicated time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Batch {
    /// The replicated time at which the leader proposed the batch: the last one that it knew, plus
    /// the time that has passed since then on its clock. Replicated time is the highest stamp
    /// applied so far.
    pub stamp: Time,
    /// The ballot of that leader. A later leader that proposes the batch again does not change it.
    pub by: Ballot,
    /// An encoded [`crate::service::batch::Commands`] or [`crate::protocol::entry::ClusterEntry`].
    #[serde(with = "payload")]
    pub bytes: Bytes,
}

/// A value that a gateway wants to add to the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Proposal {
    /// An encoded [`crate::service::batch::Commands`].
    Commands(#[serde(with = "payload")] Bytes),
    /// A change of membership.
    Reconfigure(Box<Reconfigure>),
}

impl Proposal {
    /// The value for a slot. A batch of commands gets the time stamp and the ballot of the leader.
    #[doc(hidden)]
    pub fn stamped(self, stamp: Time, by: Ballot) -> Value {
        match self {
            Proposal::Commands(bytes) => Value::Commands(Batch { stamp, by, bytes }),
            Proposal::Reconfigure(change) => Value::Reconfigure(change),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::NodeId;
    use crate::base::ids::{Origin, Slot};
    use crate::cluster::membership::Membership;

    #[test]
    fn the_size_of_a_membership_change_is_close_to_its_encoded_length() {
        let lengths = [0, 20, 200];
        let members = (1..).zip(lengths).map(|(id, length)| (NodeId(id), "a".repeat(length)));
        let membership = Membership::of_voters(members).unwrap();
        let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
        let by = "admin/ada".to_owned();
        let change = Reconfigure { base: Slot::FIRST, membership, origin, by };
        let value = Value::Reconfigure(Box::new(change));
        let encoded = postcard::to_stdvec(&value).unwrap().len();
        let size = value.size();
        assert!((encoded..=encoded + 32 * lengths.len()).contains(&size), "{encoded}, {size}");
    }

    #[test]
    fn a_trace_shows_only_printable_values_as_text() {
        let value = |bytes: &'static [u8]| {
            Value::Commands(Batch { stamp: Time(0), by: Ballot::ZERO, bytes: bytes.into() })
                .to_string()
        };
        assert_eq!(value(b"ab"), "'ab'");
        assert_eq!(value(b"a b"), "3 bytes");
        assert_eq!(value(b"a\n"), "2 bytes");
        assert_eq!(value(b"\xff"), "1 bytes");
    }
}
