//! How operators and the delivery of outboxes read and change the table.
//!
//! These requests travel as commands and queries with a [mark](marks::PENDING), which the replica
//! answers instead of the service. So an order runs once, like any command.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::entry::PendingEntry;
use crate::base::ids::Time;
use crate::encoding::marks;
use crate::service::batch::{decode, encode};

/// A change of the table. Its reply is the number of entries that it has affected. Logs contain it,
/// so a released variant never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingOrder {
    /// The results of attempts to deliver effects.
    Settle {
        /// These effects are removed.
        delivered: Vec<u64>,
        /// These effects become dead, for these reasons.
        dead: Vec<(u64, String)>,
    },
    /// The selected entries that are dead wait again.
    Retry(PendingSelection),
    /// The selected entries are removed.
    Discard(PendingSelection),
    /// The outboxes of a restored cluster begin to deliver.
    ResumeOutboxes,
    /// The suspended messages of this method run again; `None`: those of all methods.
    ResumeMessages(Option<String>),
}

/// The entries that meet all given conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingSelection {
    /// Unless it is empty: one of these ids.
    pub ids: Vec<u64>,
    /// This method or outbox.
    pub name: Option<String>,
    /// Only dead entries.
    pub is_dead: bool,
}

/// A request for a [`PendingPage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingQuery {
    /// The effects that may be delivered now.
    Deliverable {
        /// Their outbox.
        outbox: String,
        /// First come those after this position.
        after: u64,
        /// Then those with these ids, whose earlier attempts have failed.
        repeats: Vec<u64>,
    },
    /// The selected entries, in the order of their ids.
    List {
        /// The conditions.
        selection: PendingSelection,
        /// The lowest id.
        from: u64,
    },
}

/// Some entries of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingPage {
    /// The entries with their ids.
    pub entries: Vec<(u64, PendingEntry)>,
    /// The ids among `repeats` that no longer wait.
    pub gone: Vec<u64>,
    /// The id from which a list continues; `None` at its end.
    pub rest: Option<u64>,
    /// An estimate of replicated time.
    pub time: Time,
    /// The date at that time, in microseconds since 1970.
    pub date: u64,
    /// The methods whose messages are suspended.
    pub suspended: Vec<String>,
    /// Whether the outboxes wait for an operator.
    pub is_paused: bool,
}

impl PendingOrder {
    /// Whether a command is meant as an order.
    #[inline]
    pub fn is_in(command: &[u8]) -> bool {
        command.starts_with(&marks::PENDING)
    }

    /// The order in a command; `None` if it is no valid one.
    pub fn decode(command: &[u8]) -> Option<Self> {
        decode_marked(command)
    }

    /// The bytes of its command.
    pub fn encode(&self) -> Bytes {
        encode_marked(self)
    }
}

impl PendingQuery {
    /// The request in a query; `None` if it is no valid one.
    #[inline]
    pub fn decode(query: &[u8]) -> Option<Self> {
        decode_marked(query)
    }

    /// The bytes of its query.
    pub fn encode(&self) -> Bytes {
        encode_marked(self)
    }
}

impl PendingSelection {
    /// Whether an entry meets the conditions other than the ids.
    pub(super) fn admits(&self, entry: &PendingEntry) -> bool {
        self.name.as_ref().is_none_or(|name| *name == entry.name)
            && (!self.is_dead || entry.is_dead())
    }
}

fn encode_marked(request: &impl Serialize) -> Bytes {
    [&marks::PENDING[..], &encode(request)].concat().into()
}

#[inline]
fn decode_marked<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode(bytes.strip_prefix(&marks::PENDING)?)
}
