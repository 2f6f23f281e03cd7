//! Waits for a condition, with a time limit that is long enough for slow machines.

use std::thread;
use std::time::{Duration, Instant};

/// The time limit for every wait in these tests.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The interval between two checks grows from the first duration to the second. Most checks start a
/// process, which takes processor time from the nodes that they wait for.
const POLL_INTERVALS: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(150));

/// Calls `check` until it returns a value, and returns that value.
///
/// # Panics
/// If there is no value within [`TIMEOUT`]. The message contains `condition`.
pub fn until<T>(condition: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {condition}");
        thread::sleep((start.elapsed() / 2).clamp(POLL_INTERVALS.0, POLL_INTERVALS.1));
    }
}
