//! Scenarios of snapshot transfers while senders and receivers fail.

use paxos_core::FrameworkVersion;
use paxos_core::internal::SnapshotSyncOptions;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_simulator::simulation::{Plan, run_with};
use paxos_tests::short_or_full;

use super::{clusters_with, millis, seconds};

/// Rare snapshots that are fetched slowly, in many chunks.
fn slowly(plan: Plan) -> Plan {
    let mut plan = plan;
    plan.settings.snapshots.every_bytes = 20_000;
    // Otherwise the nodes would skip rounds, and still have the log.
    plan.direct_snapshots = true;
    let (chunk_bytes, bytes_per_second, progress_timeout) = (32, 100, seconds(2));
    plan.settings.snapshot_sync = SnapshotSyncOptions {
        chunk_bytes,
        bytes_per_second,
        progress_timeout,
        ..SnapshotSyncOptions::default()
    };
    plan
}

/// A cluster in which node 3 missed trimmed slots and has begun to fetch a snapshot.
fn fetching(seed: u64) -> Cluster {
    let mut cluster = Cluster::planned(3, seed, slowly);
    cluster.run_until_led();
    cluster.crash(3);
    cluster.run_until_more(2000);
    cluster.restart(3);
    cluster.run_until("node 3 fetches", seconds(60), |cluster| cluster.fetched(3) >= 96);
    cluster
}

#[test]
fn clus4_a_fetch_continues_after_its_peer_was_unreachable() {
    let mut cluster = fetching(1);
    let begun = cluster.fetched(3);
    // Longer than the progress_timeout of a fetch.
    cluster.isolate(3);
    cluster.run_for(seconds(3));
    assert_eq!(cluster.fetched(3), begun);
    cluster.heal();
    let applied = cluster.applied(3);
    cluster.run_until("node 3 applies new slots", seconds(60), |cluster| {
        let fetched = cluster.fetched(3);
        let advanced = cluster.applied(3) > applied;
        assert!(fetched >= begun || advanced, "{fetched} bytes of {begun} are left");
        advanced
    });
    cluster.finish();
}

#[test]
fn clus4_a_crashed_receiver_continues_with_the_synced_chunks() {
    let mut resumed = 0;
    for seed in 0..short_or_full(4, 20) {
        let mut cluster = fetching(seed);
        // The power of the receiver fails at random moments, and data that was not synced is lost.
        for _ in 0..3 {
            let soon = millis(cluster.draw(800));
            cluster.run_for(soon);
            cluster.crash(3);
            cluster.restart(3);
        }
        cluster.run_until_more(200);
        resumed += cluster.resumed();
        cluster.finish();
    }
    assert!(resumed > 0, "no fetch was continued");
}

#[test]
fn b26_a_node_that_fetches_a_snapshot_does_not_become_leader() {
    for mut cluster in clusters_with(3, 0..8, slowly) {
        let leader = cluster.run_until_led();
        let lags = leader % 3 + 1;
        cluster.isolate(lags);
        cluster.run_until_more(2000);
        cluster.heal();
        cluster.run_until("it fetches", seconds(60), |cluster| cluster.fetched(lags) >= 32);
        let answered = cluster.answered();
        cluster.crash(leader);
        // A new leader works as soon as after any other crash.
        cluster.run_until("operations are answered", seconds(2), |cluster| {
            assert!(!cluster.leads(lags));
            cluster.answered() >= answered + 10
        });
        cluster.finish();
    }
}

/// All of the log stays on disk, and an answer has one value.
fn from_disk(mut plan: Plan) -> Plan {
    plan.settings.learner.fill_values = 1;
    Plan { retains_for_state: Some(1 << 30), ..plan }
}

#[test]
fn b26_a_node_that_reads_trimmed_slots_does_not_become_leader() {
    for mut cluster in clusters_with(3, 0..2, from_disk) {
        let leader = cluster.run_until_led();
        let lags = leader % 3 + 1;
        cluster.isolate(lags);
        cluster.run_until_more(2000);
        let applied = cluster.applied(lags);
        cluster.heal();
        cluster.run_until("it fetches", seconds(60), |it| it.applied(lags) > applied + 9);
        let answered = cluster.answered();
        cluster.crash(leader);
        cluster.run_until("operations are answered", seconds(2), |cluster| {
            assert!(!cluster.leads(lags));
            cluster.answered() >= answered + 10
        });
        let report = cluster.finish();
        assert!(report.restored == 0 && report.counts.slots_from_disk > 500, "{report:?}");
    }
}

#[test]
fn seeds_with_faults_read_trimmed_slots_from_disk() {
    let change = |plan: Plan| {
        Plan { framework: FrameworkVersion::LATEST, ..plan.with_usual_faults() }.with_retained_log()
    };
    let slots = (0..short_or_full(3, 12))
        .map(|seed| run_with(seed, change).unwrap().counts.slots_from_disk);
    assert!(slots.sum::<u64>() > 0);
}
