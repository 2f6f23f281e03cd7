//! The commands and queries of the store.

use paxos_actors::ServiceRefusal;
use serde::{Deserialize, Serialize};

/// The most bytes of a key with its value. A range ends after this many, so each answer fits.
pub const ENTRY_MAX: usize = 256 << 10;

/// Version 2 refuses an entry that is too large.
pub(crate) const VERSION: u32 = 2;

#[derive(Debug, Serialize, Deserialize)]
pub enum StoreCommand {
    Put {
        key: String,
        value: String,
    },
    Append {
        key: String,
        value: String,
    },
    Delete {
        key: String,
    },
    /// `None` stands for a key that does not exist.
    CompareAndSet {
        key: String,
        expected: Option<String>,
        /// `None` deletes the key, so JSON must contain this field. With a function of its own,
        /// serde does not take a missing field for `None`.
        #[serde(deserialize_with = "Option::deserialize")]
        value: Option<String>,
    },
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreReply {
    Done,
    Differs {
        present: Option<String>,
    },
    /// Only in version 1.
    TooLarge,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum StoreQuery {
    Get {
        key: String,
    },
    /// At most `limit` entries with `from <= key < to`. Only an empty answer means the end.
    Range {
        from: String,
        to: Option<String>,
        limit: usize,
    },
}

impl StoreCommand {
    pub(crate) fn adds_data(&self) -> bool {
        !matches!(self, Self::Delete { .. } | Self::CompareAndSet { value: None, .. })
    }
}

impl StoreReply {
    /// The outcome of a command in this version of the service.
    pub(crate) fn in_version(self, version: u32) -> Result<Self, ServiceRefusal> {
        if self == Self::TooLarge && version >= 2 {
            let reason = format!("a key with its value may have at most {ENTRY_MAX} bytes");
            return Err(ServiceRefusal::new(reason));
        }
        Ok(self)
    }
}
