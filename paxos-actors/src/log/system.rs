//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

use std::fs::File;

/// Asks the system to free the memory in which it caches the synced bytes of a file.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(super) fn evict_from_cache(file: &File) {
    // This is only a hint, so an error does no harm.
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).ok();
}

/// Does nothing on other systems.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(super) fn evict_from_cache(_: &File) {}
