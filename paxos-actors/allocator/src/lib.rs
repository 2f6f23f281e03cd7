//! The allocator mimalloc, set up for a replicated service in memory.

use std::ffi::c_long;

#[doc(no_inline)]
pub use mimalloc::MiMalloc;
use mimalloc::sys::mi_option_purge_delay;

const PURGE_DELAY_MS: c_long = 10_000;

/// Makes [`MiMalloc`] return freed memory to the system after 10 s instead of 1 s, unless the
/// environment sets `MIMALLOC_PURGE_DELAY`. Call it first in `main`, before any thread starts.
///
/// Each trim of the log frees memory that a busy node soon needs again. New pages would delay its
/// commands.
pub fn keep_freed_memory() {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_rises_from_one_second_to_ten() {
        assert_eq!(mimalloc::option_get(mi_option_purge_delay), 1000);
        keep_freed_memory();
        assert_eq!(mimalloc::option_get(mi_option_purge_delay), 10_000);
    }
}
