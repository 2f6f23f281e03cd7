//! Lets `cargo test` run each scenario once, and `.ci/run` with all its seeds.

use std::env;

/// With this variable, tests run all their repetitions. `.ci/run` sets it.
const VARIABLE: &str = "PAXOS_TEST_REPETITIONS";

/// The first of these cases, or all of them if `PAXOS_TEST_REPETITIONS` is set or the run includes
/// the slow tests.
///
/// Use it for further seeds, layouts or stores of one scenario. Each case must pass on its own, so
/// the test may not assert a sum over the cases.
pub fn repetitions<T>(cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let has_slow_tests = env::args().any(|flag| flag == "--ignored" || flag == "--include-ignored");
    let count = if has_slow_tests || env::var_os(VARIABLE).is_some() { usize::MAX } else { 1 };
    cases.into_iter().take(count)
}
