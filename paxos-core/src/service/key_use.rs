//! Whether a command has run under an idempotency key, for a caller that sends none.
//!
//! A repeated request may end without the command of its first attempt, so nothing in the log
//! compares the two. Its node asks with a marked query instead, which the replica answers without
//! the service. Releases up to 0.4.0 reject that query.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::ids::IdempotencyKey;
use crate::encoding::marks::{self, KEY_LOOKUP};
use crate::service::batch::{decode, encode};

/// What is stored under a key. Invariant: its layout never changes, because other releases decode
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyUse {
    /// No command has the key.
    Unused,
    /// A command of another request has the key.
    OtherRequest,
    /// A command of the same request has the key.
    Used {
        /// False if the command was refused, denied or dropped.
        has_effect: bool,
        /// Whether a repeat can replay the reads before the command.
        has_memo: bool,
    },
}

impl KeyUse {
    /// The query for the use of this key. The key must have no
    /// [basis](crate::service::command_basis::CommandBasis).
    pub fn lookup(key: &IdempotencyKey) -> Bytes {
        [KEY_LOOKUP.as_slice(), encode(key).as_slice()].concat().into()
    }

    /// Decodes the answer to a lookup; `None` if the replica has not understood the query.
    pub fn from_answer(answer: &[u8]) -> Option<Self> {
        decode(answer.strip_prefix(&KEY_LOOKUP)?)
    }

    /// The key, if the query is a [lookup](Self::lookup).
    pub(super) fn key_in_lookup(query: &[u8]) -> Option<IdempotencyKey> {
        decode(query.strip_prefix(&KEY_LOOKUP)?)
    }

    /// The use of a key that has this reply.
    pub(super) fn of_reply(reply: &[u8], has_memo: bool) -> Self {
        let has_effect = marks::refusal_in(reply).is_none() && !marks::is_denial(reply);
        KeyUse::Used { has_effect, has_memo }
    }

    pub(super) fn to_answer(self) -> Bytes {
        [KEY_LOOKUP.as_slice(), encode(&self).as_slice()].concat().into()
    }
}
