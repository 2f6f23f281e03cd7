//! The allocator mimalloc, set up for a replicated service in memory.

use std::ffi::c_long;

use libmimalloc_sys::{mi_option_set_default, mi_option_t};

#[doc(no_inline)]
pub use mimalloc::MiMalloc;

/// `mi_option_purge_delay` in `mimalloc.h`. The bindings have no name for it.
const PURGE_DELAY: mi_option_t = 15;

const PURGE_DELAY_MS: c_long = 10_000;

/// Makes [`MiMalloc`] return freed memory to the system after 10 s instead of 1 s, unless the
/// environment sets `MIMALLOC_PURGE_DELAY`. Call it first in `main`, before any thread starts.
///
/// Each trim of the log frees memory that a busy node soon needs again. New pages would delay its
/// commands.
#[allow(unsafe_code, reason = "the crate mimalloc does not wrap this function")]
pub fn keep_freed_memory() {
    // SAFETY: The function checks the option, and stores one integer. Any delay is valid.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The old value also shows that the option still has this number.
    #[test]
    #[allow(unsafe_code, reason = "the crate mimalloc cannot read an option")]
    fn the_delay_rises_from_one_second_to_ten() {
        // SAFETY: No other thread of this program uses mimalloc.
        let delay = || unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(delay(), 1000);
        keep_freed_memory();
        assert_eq!(delay(), 10_000);
    }
}
