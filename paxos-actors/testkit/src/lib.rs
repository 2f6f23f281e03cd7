//! Tests for a replicated service. They need no network, no disk and no async test.
//!
//! | tool | finds |
//! |---|---|
//! | [`Local`] | what your unit tests assert about one replica |
//! | [`check()`] | broken invariants, panics, results that differ between replicas, and types or fields that do not survive the encoding |
//! | [`compatible`] | changes by which a new program misreads the data of an earlier one |
//! | [`cluster()`] | mistakes of clients, leader tasks and the handlers of outboxes under crashes, pauses and partitions |
//!
//! Each tool asks the access rule of the service, and can call as any identity: [`Local`] with
//! `try_send_as` and `may_watch`, `check` with `identities`, and `cluster` with `caller_as`.
//!
//! A database gets its default configuration, and an error of one of its hooks fails the test. Only
//! the nodes of `cluster` sync a ready store. Elsewhere, keys stay in memory, and SQLite writes to
//! `$TMPDIR` without syncs.
//!
//! ```
//! use paxos_actors::{actor, data};
//!
//! #[data]
//! #[derive(Default)]
//! struct Highest(u64);
//!
//! #[actor(name = "highest")]
//! impl Highest {
//!     #[command]
//!     fn bid(&mut self, amount: u64) {
//!         self.0 = self.0.max(amount);
//!     }
//! }
//!
//! # fn main() {
//! paxos_testkit::check::<Highest>()
//!     .commands(|random, _| calls::Bid { amount: random.below(100) }.into())
//!     .invariant(|highest| highest.0 < 100)
//!     .seeds(0..20)
//!     .run();
//! # }
//! ```
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod check;
mod cluster;
mod command_forms;
mod driver;
mod error_check;
mod finding;
mod hooks;
mod invariant;
mod json;
mod local;
mod panics;
mod recording;
mod samples;
mod values;

pub use check::{ServiceCheck, check};
pub use cluster::{ClusterCheck, ClusterFault, OutsideWorld, cluster};
pub use driver::Driver;
pub use finding::{Finding, FindingKind};
pub use local::Local;
#[doc(no_inline)]
pub use paxos_core::Random;
pub use recording::{compatible, try_compatible};
pub use values::DENIED;
