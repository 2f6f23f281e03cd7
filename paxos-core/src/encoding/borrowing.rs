//! Notices a type that must borrow from its encoded bytes, which a stream does not allow.
//!
//! The result of the decoding is no proof. An `untagged` enum discards the error of such a type,
//! and may decode the same bytes as its next variant.

use std::cell::Cell;
use std::fmt::Display;

use serde::de::{Error, Expected, Unexpected};

thread_local! {
    /// The constructors of an error have no other context.
    static NEEDS_BORROW: Cell<bool> = const { Cell::new(false) };
}

/// The error of a decoder, as the decoded type sees it.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct NotedError<E>(pub(super) E);

/// The result of `decode`, unless a type has refused a string or bytes that it could not borrow.
pub(super) fn unless_needed<T>(decode: impl FnOnce() -> Option<T>) -> Option<T> {
    NEEDS_BORROW.set(false);
    let decoded = decode();
    if NEEDS_BORROW.get() { None } else { decoded }
}

impl<E> NotedError<E> {
    pub(super) fn into_inner(self) -> E {
        self.0
    }
}

impl<E: Error> Error for NotedError<E> {
    fn custom<T: Display>(text: T) -> Self {
        NotedError(E::custom(text))
    }

    /// serde has this word in its errors for `&str`, `&[u8]` and `&Path`.
    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        if matches!(found, Unexpected::Str(_) | Unexpected::Bytes(_))
            && expected.to_string().contains("borrowed")
        {
            NEEDS_BORROW.set(true);
        }
        NotedError(E::invalid_type(found, expected))
    }
}
