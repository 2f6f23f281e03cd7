//! Work that a service has left for later: scheduled messages, and the effects in its outboxes.
//!
//! The table belongs to the replica, beside the sessions and the keys. So it works the same in
//! memory and on every database, and the cluster can drop a message that panics.
//!
//! A call never sees the table. It lists its changes in its `Context`, and the replica stores them
//! afterwards. So an `Err` only shortens that list, and SQLite can repeat a call.

pub(crate) mod changes;
pub(crate) mod entry;
pub(crate) mod requests;
pub(crate) mod table;
