//! Scenarios of the durable log: what is written, what a crash or a fault leaves, and what is read
//! back. Test names that begin with an id refer to `tests/search/docs/faults.md`.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod applier;
mod crash;
mod damage;
mod directory;
mod evicted;
mod fetches;
mod format;
mod golden;
mod held;
mod inspect;
#[path = "../../../paxos-core/tests/support/repetitions.rs"]
mod repetitions;
mod retained;
mod roles;
mod snapshots;
mod stored_gate;
#[path = "../../../paxos-core/tests/support/sum.rs"]
mod sum;
mod support;
mod switch;
mod torn_commands;
mod trim;
#[path = "../../../paxos-core/tests/support/values.rs"]
mod values;
