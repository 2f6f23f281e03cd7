//! Tells a replica whether a service has used the default `snapshot` and `restore`.
//!
//! Only then can its state be streamed. And only then must the layout of the state be that of the
//! snapshot: an own `restore` may convert it. The signatures are frozen and have no room for this.

use std::any::TypeId;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::{Mutex, PoisonError};

use serde::de::DeserializeOwned;

use crate::encoding::layout::TypeLayout;

/// The length of the bytes, and the layout of the type that has decoded them.
type Decoding = (usize, fn() -> TypeLayout);

thread_local! {
    static LAST: Cell<Option<Decoding>> = const { Cell::new(None) };
    /// The service of the last default method. A flag would not be enough, because an own method
    /// may call the default of another service.
    static SERVICE: Cell<Option<TypeId>> = const { Cell::new(None) };
}

/// The default `snapshot` of `T` runs.
pub(super) fn note_snapshot<T: 'static>() {
    SERVICE.set(Some(TypeId::of::<T>()));
}

/// The default `restore` of `T` decodes these bytes.
pub(super) fn note_restore<T: DeserializeOwned + 'static>(bytes: &[u8]) {
    SERVICE.set(Some(TypeId::of::<T>()));
    LAST.set(Some((bytes.len(), TypeLayout::of::<T>)));
}

/// The result of `probe` for the service `T`. It is kept, because even an empty state can be large.
/// A panic counts as false: an own method may not expect an empty state.
pub(super) fn probe_once<T: 'static>(probe: fn() -> bool) -> bool {
    static RESULTS: Mutex<BTreeMap<TypeId, bool>> = Mutex::new(BTreeMap::new());
    let results = || RESULTS.lock().unwrap_or_else(PoisonError::into_inner);
    let known = results().get(&TypeId::of::<T>()).copied();
    known.unwrap_or_else(|| {
        let result = catch_unwind(probe).unwrap_or(false);
        results().insert(TypeId::of::<T>(), result);
        result
    })
}

/// Calls `snapshot` or `restore` of `T`. Returns the result if that method is the default.
pub(super) fn if_default<T: 'static, R>(call: impl FnOnce() -> R) -> Option<R> {
    SERVICE.set(None);
    let result = call();
    (SERVICE.get() == Some(TypeId::of::<T>())).then_some(result)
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
