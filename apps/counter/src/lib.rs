//! A replicated counter service: named numbers that clients increment. Each increment counts
//! exactly once. The state machine uses no network, disk or clock.
//!
//! [`CounterService`] is the actor, and [`calls`] has its messages. Its commands may fail with a
//! [`CounterError`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod legacy;
mod load_test;
#[doc(hidden)]
pub mod machine;

pub use machine::{Answer, CounterCommand, CounterError, CounterService, Query, calls};
