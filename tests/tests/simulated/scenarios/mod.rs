//! Scenarios that need whole clusters: faults of networks and nodes, partitions, and pauses. Their
//! ids are explained in `tests/search/docs/faults.md`. Scenarios of single roles are in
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

use std::ops::Range;
use std::time::Duration;

use paxos_core::ElectionPolicy;
use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_tests::repetitions;

/// A cluster for each election policy and seed; all but the first are [`repetitions`]. The output
/// of a failed test ends with both.
fn clusters(voters: u64, seeds: Range<u64>) -> impl Iterator<Item = Cluster> {
    clusters_with(voters, seeds, |plan| plan)
}

fn clusters_with(
    voters: u64,
    seeds: Range<u64>,
    change: fn(Plan) -> Plan,
) -> impl Iterator<Item = Cluster> {
    repetitions(POLICIES).flat_map(move |policy| {
        repetitions(seeds.clone()).map(move |seed| {
            println!("{voters} voters, {policy:?}, seed {seed}");
            Cluster::planned(voters, seed, |plan| change(plan.with_policy(&policy)))
        })
    })
}

const POLICIES: [ElectionPolicy; 3] =
    [ElectionPolicy::Heartbeat, ElectionPolicy::Fixed, ElectionPolicy::Phi];

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
