//! Tests of complete nodes in this process, with real sockets and disks.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod blocked_stop;
mod cluster;
mod database;
mod election_policy;
mod external_detector;
mod formation;
mod handle;
mod handle_operations;
mod http;
mod own_service;
mod slow;
#[path = "../../../paxos-core/tests/support/sum.rs"]
mod sum;
mod supervision;
mod support;
mod typed;
mod versions;
