//! Notices a type that must borrow from its encoded bytes, which a stream does not allow.
//!
//! The result of the decoding is no proof. An `untagged` enum discards the error of such a type,
//! and may decode the same bytes as its next variant. So does a type that replaces an error by a
//! default. Therefore an error counts when it is created, unless a copy cannot be its cause.

use std::cell::Cell;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::{Error, Expected, Unexpected};

thread_local! {
    /// The constructors of an error have no other context.
    static MAY_NEED_BORROW: Cell<bool> = const { Cell::new(false) };
}

/// The error of a decoder, as the decoded type sees it.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct NotedError<E>(pub(super) E);

/// The result of `decode`, unless a type may have refused a copied string or copied bytes.
pub(super) fn unless_needed<T>(decode: impl FnOnce() -> Option<T>) -> Option<T> {
    MAY_NEED_BORROW.set(false);
    // A type may unwrap its error. A panic with another cause recurs with the whole encoding.
    let decoded = catch_unwind(AssertUnwindSafe(decode)).ok()?;
    if MAY_NEED_BORROW.get() { None } else { decoded }
}

impl<E> NotedError<E> {
    pub(super) fn into_inner(self) -> E {
        self.0
    }
}

/// An `untagged` enum of structs discards errors about fields and lengths, and is still streamed.
impl<E: Error> Error for NotedError<E> {
    fn custom<T: Display>(text: T) -> Self {
        MAY_NEED_BORROW.set(true);
        NotedError(E::custom(text))
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        note_refusal(found);
        NotedError(E::invalid_type(found, expected))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        note_refusal(found);
        NotedError(E::invalid_value(found, expected))
    }

    fn invalid_length(length: usize, expected: &dyn Expected) -> Self {
        NotedError(E::invalid_length(length, expected))
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        NotedError(E::unknown_variant(variant, expected))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        NotedError(E::unknown_field(field, expected))
    }

    fn missing_field(field: &'static str) -> Self {
        NotedError(E::missing_field(field))
    }
}

/// The expectation is no evidence: a visitor that parses a borrowed string may expect "u64" too.
fn note_refusal(found: Unexpected<'_>) {
    if matches!(found, Unexpected::Str(_) | Unexpected::Bytes(_) | Unexpected::Other(_)) {
        MAY_NEED_BORROW.set(true);
    }
}
