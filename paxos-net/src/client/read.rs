//! The answer to a query, and the guarantee that it meets.

use std::fmt;

use paxos_core::{Position, ReadLevel, Slot};
use serde::{Serialize, Serializer};

/// The answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read<A> {
    /// The answer.
    pub answer: A,
    /// The state that it comes from.
    pub source: ReadSource,
}

impl<A> Read<A> {
    /// A watch from this position receives exactly the events that the answer does not reflect.
    pub fn position(&self) -> Position {
        Position::start_of(self.source.next)
    }

    /// Another answer that comes from the same state.
    pub fn with<B>(&self, answer: B) -> Read<B> {
        Read { answer, source: self.source }
    }
}

/// The state that a query has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct ReadSource {
    /// The guarantee that the answer meets.
    #[serde(rename = "read")]
    pub level: ReadLevel,
    /// The first slot that the state has not applied. In JSON: the last slot that it has applied.
    #[serde(rename = "slot", serialize_with = "serialize_last")]
    pub next: Slot,
    /// The maximum age of the state of a stale read, in milliseconds; `None` if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind_ms: Option<u64>,
}

fn serialize_last<S: Serializer>(next: &Slot, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(next.0.saturating_sub(1))
}

impl fmt::Display for ReadSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.level, self.behind_ms) {
            (ReadLevel::Linearizable, _) => f.write_str("linearizable: confirmed by a quorum"),
            (ReadLevel::Lease, _) => f.write_str("linearizable by the leader's lease"),
            (ReadLevel::Stale, Some(ms)) => write!(f, "stale: up to date {ms} ms ago"),
            (ReadLevel::Stale, None) => {
                f.write_str("stale: the node does not know when it was last up to date")
            }
        }?;
        write!(f, "; slot {}", self.next.0.saturating_sub(1))
    }
}
