//! Tells a replica whether a service has decoded its snapshot with the default `restore`.
//!
//! Only then must the layout of the state be that of the snapshot: an own `restore` may convert it.
//! The signature of `restore` is frozen and has no room for this result.

use std::cell::Cell;

use serde::de::DeserializeOwned;

use crate::encoding::layout::TypeLayout;

/// The length of the bytes, and the layout of the type that has decoded them.
type Decoding = (usize, fn() -> TypeLayout);

thread_local! {
    static LAST: Cell<Option<Decoding>> = const { Cell::new(None) };
}

/// The default `restore` of `T` decodes these bytes.
pub(super) fn note<T: DeserializeOwned>(bytes: &[u8]) {
    LAST.set(Some((bytes.len(), TypeLayout::of::<T>)));
}

/// Runs `restore`. If a default `restore` decodes all of `bytes` in it, also returns its layout.
pub(super) fn observe<T>(
    bytes: &[u8],
    restore: impl FnOnce() -> T,
) -> (T, Option<fn() -> TypeLayout>) {
    LAST.set(None);
    let restored = restore();
    (restored, LAST.take().filter(|(length, _)| *length == bytes.len()).map(|(_, layout)| layout))
}
