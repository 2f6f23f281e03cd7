//! Tests of the roles and the replica, without threads, disks or sockets.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod durability;
mod exports;
mod golden;
mod hooks;
mod learner;
mod lease_length;
mod measurements;
mod quorums;
mod random_messages;
mod scenarios;
mod single_decree;
mod stamps;
mod status;
