//! Tests of the network layer through its public API. They share one program, which is linked once.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod chains;
mod clients;
mod codec;
mod links;
mod many_calls;
mod paths;
mod refusals;
mod support;
#[path = "../../../paxos-core/tests/support/values.rs"]
mod values;
mod versions;
mod waiting;
