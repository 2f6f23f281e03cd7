//! One checker for each guarantee. Checkers use disks, messages and client histories. Those of
//! leaders, timers, dates and alarms also read what a node believes about itself. Each error
//! message begins with the name of its checker.

pub mod ancestry;
pub mod command_log;
pub mod compare_and_set;
pub mod counters;
pub mod dates;
pub mod drops;
pub mod followers;
pub mod history_file;
pub mod holders;
pub mod keys;
pub mod leader_reports;
pub mod locks;
pub mod memory;
pub mod outages;
pub mod positions;
pub mod registers;
pub mod replication;
pub mod rooms;
pub mod time;
pub mod timers;
mod timing;
pub mod tokens;
pub mod watches;

pub use paxos_checkers::{
    agreement, counter_history, durability, leadership, leases, memberships, promises, recovery,
    snapshots, stale_reads, window,
};

/// The names with which the error messages of the checkers begin.
pub const CHECKERS: [&str; 31] = [
    "agreement",
    "alarms",
    "ancestry",
    "answers",
    "counters",
    "date",
    "drops",
    "durability",
    "followers",
    "history",
    "invariants",
    "keys",
    "leadership",
    "leases",
    "locks",
    "memberships",
    "memory",
    "outages",
    "progress",
    "promises",
    "recovery",
    "replication",
    "rooms",
    "snapshots",
    "space",
    "stale reads",
    "time",
    "timers",
    "upgrades",
    "watches",
    "window",
];

/// The checker that reported a violation. Returns `None` if the run failed for another reason.
pub fn reporting_checker(violation: &str) -> Option<&'static str> {
    let is_named = |name: &&str| violation.split(": ").any(|part| part == *name);
    CHECKERS.into_iter().find(is_named)
}
