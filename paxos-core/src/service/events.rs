//! Events that a state machine publishes to watchers.

use std::fmt;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::Slot;
use crate::base::payload;

/// The position of an event: the same on every node, ordered by slot, then by index.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub struct Position {
    /// The slot that published the event when it was applied.
    pub slot: Slot,
    /// The number of the event within its slot, from 1.
    pub index: u32,
}

impl Position {
    /// The position before the first event of a slot, and after all events of earlier slots. A
    /// client that has read the state with every slot below `slot` applied watches from here.
    pub fn start_of(slot: Slot) -> Self {
        Position { slot, index: 0 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.index {
            0 => write!(f, "the start of {}", self.slot),
            index => write!(f, "{}.{index}", self.slot),
        }
    }
}

/// An event that a state machine published.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Event {
    /// The position.
    pub position: Position,
    /// The topic; watchers filter by it.
    pub topic: String,
    /// The encoded content.
    #[serde(with = "payload")]
    pub bytes: Bytes,
}

/// The topics that a watcher subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TopicFilter {
    /// One topic.
    Exact(String),
    /// All topics with this prefix; an empty prefix matches every topic.
    Prefix(String),
}

/// The maximum number of filters of one watcher.
pub const FILTERS_MAX: usize = 64;

/// The maximum size of a filter in bytes.
pub const FILTER_BYTES_MAX: usize = 4096;

impl TopicFilter {
    /// Whether the filter matches a topic.
    pub fn matches(&self, topic: &str) -> bool {
        match self {
            TopicFilter::Exact(exact) => topic == exact,
            TopicFilter::Prefix(prefix) => topic.starts_with(prefix.as_str()),
        }
    }

    /// The size of the text in bytes.
    pub fn size(&self) -> usize {
        self.text().len()
    }

    /// The topic or the prefix.
    pub fn text(&self) -> &str {
        match self {
            TopicFilter::Exact(text) | TopicFilter::Prefix(text) => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_ordered_like_the_log() {
        let at = |slot, index| Position { slot: Slot(slot), index };
        assert!(at(1, 9) < at(2, 0) && at(2, 0) < at(2, 1));
        assert!(at(2, 7) < Position::start_of(Slot(3)) && Position::start_of(Slot(3)) < at(3, 1));
        assert_eq!(at(2, 7).to_string(), "#2.7");
        assert_eq!(Position::start_of(Slot(2)).to_string(), "the start of #2");
    }
}
