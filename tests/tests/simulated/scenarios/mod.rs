//! Scenarios that need whole clusters: faults of networks and nodes, partitions, and pauses. Their
//! ids are explained in `docs/internals/faults.md`. Scenarios of single roles are in
//! `paxos-core/tests/protocol/scenarios`.

mod determinism;
mod fetches;
mod idle;
mod leases;
mod memberships;
mod networks;
mod partitions;
mod processes;
mod reordering;
mod replies;
mod roles;

use std::time::Duration;

use paxos_core::ElectionPolicy;

/// All election policies and failure detectors. Election scenarios run under each.
fn rules() -> [ElectionPolicy; 3] {
    [ElectionPolicy::Heartbeat, ElectionPolicy::Fixed, ElectionPolicy::Phi]
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
