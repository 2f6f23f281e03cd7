//! The hashes of what a replica has computed when it first ran its slots. A node keeps them beside
//! its log, and a continuous backup beside its slots.
//!
//! They are no part of the log: one leader with an odd program would otherwise make every correct
//! replica and every backup refuse its replay.

use serde::{Deserialize, Serialize};

use crate::base::ids::Slot;
use crate::encoding::layout::TypeLayout;
use crate::encoding::survey::ContentHash;

/// An item of a record of results. Each point belongs to the last types before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultRecord {
    /// The program that has computed the following points.
    Types(ResultTypes),
    /// The results of some slots.
    Point(ResultPoint),
}

/// What decides whether the hashes of two programs can be compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultTypes {
    /// The `VERSION` of the service.
    pub(crate) version: u32,
    pub(crate) state: TypeLayout,
    pub(crate) slots: SlotEvidence,
}

/// What [`SlotResult::hash`] covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SlotEvidence {
    /// The replies, which have this layout, without the order within their sequences.
    Replies(TypeLayout),
    /// The writes of a ready store, in this version of its engine.
    Writes(u32),
}

/// The results of consecutive slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultPoint {
    /// The first slot.
    pub first: Slot,
    /// One result for each slot.
    pub slots: Vec<SlotResult>,
    /// The hash of the state after the last slot; `None` if the state is not small.
    pub state: Option<StateHash>,
}

/// The hashes of one state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StateHash {
    /// Of its snapshot. The order of a `HashMap` or a new field changes it.
    pub(crate) bytes: u64,
    /// Of what serde shows of the decoded snapshot.
    pub(crate) content: ContentHash,
    /// Whether the service has its own `restore`. Serde may then show only a part of the state, or
    /// converted values.
    pub(crate) has_own_form: bool,
}

/// The result of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotResult {
    /// A part of the hash of all values so far. Results of another history prove nothing.
    pub(crate) values: u32,
    pub(crate) hash: u32,
}

impl ResultPoint {
    /// The first slot after the point.
    pub fn end(&self) -> Slot {
        Slot(self.first.0.saturating_add(self.slots.len() as u64))
    }
}
