//! A replicated counter service: named numbers that clients increment. Each increment counts
//! exactly once. The state machine uses no network, disk or clock.
//!
//! [`CounterService`] is the service. It takes a [`CounterCommand`], which may fail with a
//! [`CounterError`], and gives an [`Answer`] to a [`Query`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod legacy;
mod load_test;
#[doc(hidden)]
pub mod machine;

pub use machine::{Answer, CounterCommand, CounterError, CounterService, Query};
