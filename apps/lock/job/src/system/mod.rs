//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
#[cfg_attr(test, allow(dead_code, reason = "on Linux, only its tests call it"))]
mod portable;

use std::time::Duration;

use rustix::time::clock_gettime;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

/// The time since the machine started, with the time in suspension. Unlike an `Instant`, it can be
/// passed to another process.
pub fn uptime() -> Duration {
    let time = clock_gettime(UPTIME_CLOCK);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
