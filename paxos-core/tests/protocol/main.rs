//! Tests of the roles and the replica, without threads, disks or sockets.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod announcements;
mod beats;
mod campaigns;
mod content_hashes;
mod drops;
mod durability;
mod exports;
mod followers;
mod forwarding;
mod golden;
mod granted_leases;
mod hooks;
mod in_flight;
mod late_batches;
mod learner;
mod lease_length;
mod local_orders;
mod measurements;
mod narrow_rounds;
mod peer_snapshots;
mod priorities;
mod quorums;
mod random_messages;
mod rejoins;
mod released;
#[path = "../support/repetitions.rs"]
mod repetitions;
mod replay_check;
mod scenarios;
mod single_decree;
mod slow_disks;
mod stamps;
mod status;
mod steady_leader;
mod streams;
#[path = "../support/sum.rs"]
mod sum;
mod support;
mod upkeep;
#[path = "../support/values.rs"]
mod values;
