//! What one call into a service adds to the table, and what it cancels.
//!
//! The call never sees the table. So an `Err` only has to shorten this list, and a database can
//! repeat the call later with the same results.

use std::any::TypeId;

use super::entry::PendingEntry;

/// The changes of one call. The replica stores them when the call has returned.
#[derive(Debug, Default)]
pub(crate) struct PendingChanges {
    /// No entry has this id or a higher one yet.
    pub(crate) next_id: u64,
    pub(crate) list: Vec<PendingChange>,
}

#[derive(Debug)]
pub(crate) enum PendingChange {
    Add {
        id: u64,
        entry: PendingEntry,
        /// The type of the command in a message.
        command: Option<TypeId>,
    },
    Cancel(u64),
}
