//! One scheduled message, or one effect in an outbox.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::ids::Time;
use crate::base::payload;
use crate::encoding::{EncodingError, marks};

/// What an entry counts towards the limit of the table, besides its texts and its content.
const ENTRY_BYTES: usize = 128;

/// A larger entry is dead at once, because it would not fit into the answer to a query.
const CONTENT_BYTES_MAX: usize = 16 << 20;

/// An entry of the table. Snapshots and backups contain it, so its layout is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingEntry {
    /// The method of a message, or the outbox of an effect.
    pub name: Cow<'static, str>,
    /// The caller under which a message runs. It is empty for an effect.
    pub identity: Box<str>,
    /// The encoded command or effect.
    #[serde(with = "payload")]
    pub content: Bytes,
    /// What it waits for.
    pub due: PendingDue,
    /// Whether it may proceed.
    pub state: PendingState,
}

/// What an entry waits for. Dates are microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingDue {
    /// A message waits for this replicated time.
    Time(Time),
    /// A message waits for this date.
    Date(u64),
    /// An effect waits for its delivery.
    Delivery {
        /// Its place in the outbox. A retry moves it to the end, where the leader finds it again.
        position: u64,
        /// The date at which it got that place, or at which an operator resumed the outboxes.
        since: u64,
    },
}

/// Whether an entry may proceed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingState {
    /// It proceeds when it is due.
    Waiting,
    /// The message is due, but the cluster has dropped another one of its method.
    Suspended,
    /// It has failed for this reason, and stays until an operator retries or discards it.
    Dead(Box<str>),
}

impl PendingEntry {
    /// A value that cannot be encoded gives a dead entry. A panic would let the input of one caller
    /// interrupt the cluster.
    pub(crate) fn new(
        name: &'static str,
        identity: &str,
        content: Result<Vec<u8>, EncodingError>,
        due: PendingDue,
    ) -> Self {
        let content = content.and_then(|bytes| match bytes.len() {
            ..=CONTENT_BYTES_MAX => Ok(bytes),
            _ => Err(EncodingError::new("it has more than 16 MiB")),
        });
        let (content, state) = match content {
            // The entry may stay for long, so it keeps no spare capacity.
            Ok(bytes) => (bytes.into_boxed_slice().into(), PendingState::Waiting),
            Err(error) => (
                marks::failure(&error).into(),
                PendingState::dead(&format!("it cannot be stored: {error}")),
            ),
        };
        PendingEntry { name: name.into(), identity: identity.into(), content, due, state }
    }

    /// Whether it is an effect, and no message.
    pub fn is_effect(&self) -> bool {
        matches!(self.due, PendingDue::Delivery { .. })
    }

    /// Whether only an operator can remove or revive it.
    pub fn is_dead(&self) -> bool {
        matches!(self.state, PendingState::Dead(_))
    }

    /// Whether its value could not be stored, so that no retry can help.
    pub(crate) fn has_lost_content(&self) -> bool {
        marks::failure_in(&self.content).is_some()
    }

    /// What it counts towards the limit of the table, in bytes.
    pub(crate) fn size(&self) -> usize {
        let reason = match &self.state {
            PendingState::Dead(reason) => reason.len(),
            PendingState::Waiting | PendingState::Suspended => 0,
        };
        ENTRY_BYTES + self.name.len() + self.identity.len() + self.content.len() + reason
    }
}

impl PendingState {
    pub(crate) fn dead(reason: &str) -> Self {
        PendingState::Dead(marks::printable(reason).into())
    }
}

/// A date in the unit of [`PendingDue`].
pub(crate) fn micros(date: Duration) -> u64 {
    u64::try_from(date.as_micros()).unwrap_or(u64::MAX)
}
