//! Prefixes that give the bytes of a command, query, reply, event or state another meaning.
//!
//! The messages that carry these bytes are frozen. Each prefix has 10 arbitrary bytes that are no
//! valid varint, so an older program fails to decode prefixed bytes instead of misreading them.

use std::fmt::Display;

use bytes::Bytes;

/// The length of each prefix.
pub(crate) const BYTES: u64 = FAILURE.len() as u64;

pub(super) const SELF_DESCRIBING: [u8; 10] = *b"\xc1\xe7\x9d\xb3\xf5\x8a\xd6\xa9\xec\x81";
const FAILURE: [u8; 10] = *b"\xc1\xe7\x9d\xb3\xf5\x8a\xd6\xa9\xec\x82";
const REPLAYED: [u8; 10] = *b"\xc1\xe7\x9d\xb3\xf5\x8a\xd6\xa9\xec\x83";
pub(crate) const MEMO_LOOKUP: [u8; 10] = *b"\xc1\xe7\x9d\xb3\xf5\x8a\xd6\xa9\xec\x84";
pub(crate) const KEY_LOOKUP: [u8; 10] = *b"\xc1\xe7\x9d\xb3\xf5\x8a\xd6\xa9\xec\x85";
pub(crate) const PENDING: [u8; 10] = *b"\xc1\xe7\x9d\xb3\xf5\x8a\xd6\xa9\xec\x86";

/// The reason of a failure begins with this if it is a refusal. So an older client shows it too.
const REFUSED: &str = "refused: ";

/// The reason of a denial. Invariant: it never changes, because replicas store and compare it.
const DENIED: &str = "access was denied, and nothing has changed";

/// The reason of the refusal for a dropped command. Invariant: it never changes either.
const DROPPED: &str =
    "the command has failed on every replica, so the cluster has dropped it. It had no effect";

/// The maximum length of a text that may contain input of a client, in characters.
const TEXT_MAX: usize = 1000;

/// Bytes that stand for a value that does not exist, with the reason.
pub fn failure(reason: impl Display) -> Vec<u8> {
    [&FAILURE, printable(reason).as_bytes()].concat()
}

/// The reason, if the bytes are a [`failure`].
pub fn failure_in(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes.strip_prefix(&FAILURE)?).ok()
}

/// Bytes that stand for a command or query that the service has refused. They are a [`failure`].
pub fn refusal(reason: impl Display) -> Vec<u8> {
    failure(format_args!("{REFUSED}{reason}"))
}

/// The reason, if the bytes are a [`refusal`].
pub fn refusal_in(bytes: &[u8]) -> Option<&str> {
    failure_in(bytes)?.strip_prefix(REFUSED)
}

/// Bytes that stand for a command or query that the rule for access has denied. They are a
/// [`failure`].
pub fn denial() -> Vec<u8> {
    failure(DENIED)
}

/// Whether the bytes are a [`denial`].
pub fn is_denial(bytes: &[u8]) -> bool {
    failure_in(bytes) == Some(DENIED)
}

/// Bytes that stand for a command that the cluster has dropped. They are a [`refusal`].
pub fn dropped() -> Vec<u8> {
    refusal(DROPPED)
}

/// Whether the bytes are [`dropped`].
pub fn is_dropped(bytes: &[u8]) -> bool {
    refusal_in(bytes) == Some(DROPPED)
}

/// Adds a prefix to the stored reply to a repeated idempotency key.
pub fn replayed(reply: &[u8]) -> Bytes {
    [&REPLAYED, reply].concat().into()
}

/// The reply without its prefix, if the bytes are [`replayed`].
pub fn replayed_in(bytes: &Bytes) -> Option<Bytes> {
    bytes.starts_with(&REPLAYED).then(|| bytes.slice(REPLAYED.len()..))
}

/// A text for a message: without control characters, and shortened to 1,000 characters.
pub fn printable(text: impl Display) -> String {
    let text = text.to_string();
    let mut characters = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let start: String = characters.by_ref().take(TEXT_MAX).collect();
    if characters.next().is_some() { start + "..." } else { start }
}
