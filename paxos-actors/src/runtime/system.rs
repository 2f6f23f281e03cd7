//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

use std::time::Duration;

use paxos_core::Time;
use rustix::time::{ClockId, clock_gettime};

/// On Linux, only this clock advances while the machine is suspended.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
const UPTIME_CLOCK: ClockId = ClockId::Boottime;

/// This clock does so on macOS. Do not suspend the machines of other systems if reads use leases.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
const UPTIME_CLOCK: ClockId = ClockId::Monotonic;

/// The time since the machine started. Unlike an `Instant`, it also advances while the machine is
/// suspended. So a client can use it to tell when a lease has ended.
#[doc(hidden)]
pub fn uptime() -> Time {
    let time = clock_gettime(UPTIME_CLOCK);
    Time(time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000)
}

/// A monotonic time that is cheap enough to read for each command. It advances in steps of up to
/// 10 ms.
pub(crate) fn coarse_time() -> Duration {
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    let time = clock_gettime(ClockId::MonotonicCoarse);
    #[cfg(any(not(target_os = "linux"), feature = "portable"))]
    let time = clock_gettime(ClockId::Monotonic);
    time.try_into().unwrap_or_default()
}
