//! A request of a peer for values that only the log on disk may still have.

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot};
use crate::protocol::message::LearnerMessage;
use crate::protocol::routing::{Envelope, Message};
use crate::protocol::value::Value;

/// A `Fetch` that the learner leaves to its driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogFetch {
    /// The node that lacks the values.
    pub peer: NodeId,
    /// The first slot that it lacks.
    pub first: Slot,
    /// The answer has at most this many values.
    pub values_max: usize,
    /// The answer ends with the value that reaches this many bytes.
    pub bytes_max: usize,
    pub(crate) me: NodeId,
    pub(crate) end: Slot,
    pub(crate) snapshot: Slot,
}

impl LogFetch {
    /// The answer with the chosen values from `first` on. Without values, it offers a snapshot.
    pub fn answer(self, chosen: Vec<(Ballot, Value)>) -> Envelope {
        let snapshot = chosen.is_empty().then_some(self.snapshot);
        let fill = LearnerMessage::Fill { first: self.first, chosen, end: self.end, snapshot };
        Envelope { from: self.me, to: self.peer, message: Message::Learner(fill) }
    }
}
