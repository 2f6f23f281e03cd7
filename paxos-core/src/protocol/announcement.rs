//! What a leader writes to the log before its first command.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::encoding::Encoding;
use crate::encoding::layout::{FieldCounts, TypeLayout};

/// The content of [`ClusterEntry::Announce`](crate::protocol::entry::ClusterEntry::Announce).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Announcement {
    /// The time since 1970 when the leader gave this entry its slot.
    pub date: Duration,
    /// The types of the leader's program, if the cluster runs its version of the service.
    pub types: Option<ServiceTypes>,
}

impl Announcement {
    /// An announcement that leaves the types as they are.
    pub fn of_date(date: Duration) -> Self {
        Announcement { date, types: None }
    }
}

/// The types of a service in one program: see `Replica::types`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTypes {
    pub(crate) version: u32,
    pub(crate) encoding: Encoding,
    /// The layouts of the types with [`TYPE_NAMES`].
    pub(crate) layouts: [TypeLayout; 4],
}

const TYPE_NAMES: [&str; 4] = ["Command", "Reply", "Query", "Answer"];

impl ServiceTypes {
    /// The same types in a program with another version. The test kit plays older leaders with it.
    #[doc(hidden)]
    #[must_use]
    pub fn in_version(self, version: u32) -> Self {
        ServiceTypes { version, ..self }
    }

    /// The change by which a program with the types `new` would misread compact data of these.
    /// Queries and answers are not stored, so a higher version may change them.
    pub(crate) fn conflict(&self, new: &Self) -> Option<String> {
        let compared = if new.version > self.version { 2 } else { TYPE_NAMES.len() };
        self.conflict_in_first(compared, new, FieldCounts::MayChange)
    }

    /// The same for commands alone.
    pub(crate) fn conflict_of_commands(&self, new: &Self, counts: FieldCounts) -> Option<String> {
        self.conflict_in_first(1, new, counts)
    }

    /// Whether a compact client with these types can use a program with the types `new`.
    pub(crate) fn can_call(&self, new: &Self) -> bool {
        new.encoding.is_compact()
            || self.conflict_in_first(TYPE_NAMES.len(), new, FieldCounts::Fixed).is_none()
    }

    /// The change by which a node with these types and a client would misread each other's compact
    /// commands or replies.
    pub fn conflict_with_commands_of(&self, client: &Self) -> Option<String> {
        self.change_in(0..2, client, FieldCounts::MayChange)
    }

    /// The change by which they would misread each other's compact queries or answers.
    pub fn conflict_with_queries_of(&self, client: &Self) -> Option<String> {
        self.change_in(2..4, client, FieldCounts::MayChange)
    }

    fn conflict_in_first(&self, types: usize, new: &Self, counts: FieldCounts) -> Option<String> {
        let change = self.change_in(0..types, new, counts)?;
        Some(format!(
            "{change}. The cluster has compact data, which stores positions and no names. Undo \
             that change, and add variants only at the end"
        ))
    }

    /// `types` selects among the [`TYPE_NAMES`].
    fn change_in(
        &self,
        mut types: Range<usize>,
        new: &Self,
        counts: FieldCounts,
    ) -> Option<String> {
        types.find_map(|at| self.layouts[at].conflict(&new.layouts[at], TYPE_NAMES[at], counts))
    }

    /// Two programs with the same result have equal hashes for equal replies and states. With the
    /// compact encoding, that holds for all programs that can share a cluster.
    pub(crate) fn family(&self, state: &TypeLayout) -> u64 {
        match self.encoding {
            Encoding::Compact => 0,
            Encoding::SelfDescribing => {
                let layouts = postcard::to_stdvec(&(self, state));
                XxHash3_64::oneshot(&layouts.expect("layouts are plain data and always encode"))
            }
        }
    }
}
