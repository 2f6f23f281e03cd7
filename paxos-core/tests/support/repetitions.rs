//! Lets `cargo test` run each scenario once, and `.ci/run --full` with all its seeds, stores and
//! sizes.

#![allow(dead_code, reason = "some test programs use only one of the functions")]

use std::env;

/// With this variable, tests run all their repetitions. `.ci/run --full` sets it.
const VARIABLE: &str = "PAXOS_TEST_REPETITIONS";

/// The first of these cases, or all of them in a full run: see [`short_or_full`].
///
/// Use it for further seeds, layouts or stores of one scenario. Each case must pass on its own, so
/// the test may not assert a sum over the cases.
pub fn repetitions<T>(cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    cases.into_iter().take(short_or_full(1, usize::MAX))
}

/// Selects a size, such as a number of seeds. A run is full if `PAXOS_TEST_REPETITIONS` is set, or
/// if it includes the slow tests.
pub fn short_or_full<T>(short: T, full: T) -> T {
    let has_slow_tests = env::args().any(|flag| flag == "--ignored" || flag == "--include-ignored");
    if has_slow_tests || env::var_os(VARIABLE).is_some() { full } else { short }
}
