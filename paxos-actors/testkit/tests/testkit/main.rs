//! The kit finds the mistakes of a service and names them, and passes a sound one.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod check;
mod cluster;
mod compatible;
mod identities;
mod local;
mod services;

use paxos_testkit::{Finding, FindingKind};

#[track_caller]
fn assert_finds(result: Result<(), Finding>, kind: FindingKind, parts: &[&str]) -> Finding {
    let finding = result.unwrap_err();
    println!("{finding}");
    assert_eq!(finding.kind, kind);
    for part in parts {
        assert!(finding.to_string().contains(part), "no {part:?} in the report");
    }
    finding
}
