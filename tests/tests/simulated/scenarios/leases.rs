//! Scenarios of leases and leadership transfers: S13, S14, C5 to C10, C13 and CLUS3. Every
//! simulated run also checks that no two leaders have valid leases at the same time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use paxos_core::ReadLevel;
use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_tests::short_or_full;

use super::{millis, seconds};

/// The drift bound for a clock that runs at 3/10 of the rate of the others, in parts per million.
const SLOW_PPM: u64 = 2_333_334;

fn leased(lease: Duration) -> Cluster {
    Cluster::planned(3, 1, |plan| plan.with_lease(lease, 50_000))
}

/// Runs the cluster until a node other than `old` leads, and returns that node.
fn await_other_leader(cluster: &mut Cluster, old: u64, within: Duration) -> u64 {
    let other = |cluster: &Cluster| {
        cluster.nodes().into_iter().find(|node| *node != old && cluster.leads(*node))
    };
    cluster.run_until("another leads", within, |cluster| other(cluster).is_some());
    other(cluster).unwrap()
}

#[test]
fn s13_c6_the_lease_of_a_partitioned_leader_ends_before_the_next_one_leads() {
    // Shorter than the time after which a leader is suspected, about as long, and longer.
    for lease in [100, 240, 400].map(millis) {
        for phase in (0..10).step_by(short_or_full(4, 1)) {
            let mut cluster = leased(lease);
            let old = cluster.run_until_led();
            cluster.run_for(seconds(1) + phase * millis(5));
            assert!(cluster.has_lease(old), "lease of {lease:?}, {phase}");
            cluster.isolate(old);
            let mut next = None;
            while next.is_none() {
                cluster.run_for(millis(1));
                next =
                    cluster.nodes().into_iter().find(|node| *node != old && cluster.leads(*node));
            }
            assert!(!cluster.has_lease(old), "lease of {lease:?}, {phase}");
            cluster.run_until_more(10);
            cluster.finish();
        }
    }
}

#[test]
#[ignore = "slow"]
fn s14_a_lease_is_renewed_under_load() {
    let busy = |plan: Plan| Plan { clients: 64, think_time: Duration::ZERO, ..plan };
    let mut cluster = Cluster::planned(3, 1, |plan| busy(plan).with_lease(millis(200), 50_000));
    let leader = cluster.run_until_led();
    cluster.run_for(seconds(1));
    let read = cluster.lease_reads();
    let steps = short_or_full(150, 1000);
    for _ in 0..steps {
        cluster.run_for(millis(3));
        assert!(cluster.has_lease(leader), "at {:?}", cluster.now());
    }
    assert!(
        cluster.lease_reads() > read + steps,
        "{} reads by lease",
        cluster.lease_reads() - read
    );
    cluster.finish();
}

#[test]
fn c5_a_late_answer_gives_a_shorter_lease() {
    let mut cluster = leased(millis(200));
    let leader = cluster.run_until_led();
    let others: Vec<_> = cluster.nodes().into_iter().filter(|node| *node != leader).collect();
    cluster.run_for(seconds(1));
    // For 90 % of a lease no answer arrives, then all answers arrive together. New requests are
    // lost.
    others.iter().for_each(|other| cluster.delay_link(*other, leader, millis(180)));
    cluster.run_for(millis(20));
    others.iter().for_each(|other| cluster.cut_one_way(leader, *other));
    cluster.run_for(millis(165));
    // If the lease started when the answers arrived, it would still be valid.
    cluster.run_for(millis(40));
    assert!(!cluster.has_lease(leader));
    cluster.finish();
}

/// The clock of a partitioned leader runs too slowly, and clients read by its lease. Returns the
/// number of these reads, or the failed check.
fn slow_leader(allowed_ppm: u64) -> Result<u64, String> {
    let mut cluster = Cluster::planned(3, 1, |plan| plan.with_lease(millis(200), allowed_ppm));
    let old = cluster.run_until_led();
    cluster.run_for(seconds(1));
    cluster.ignore_leases();
    cluster.set_clock_rate(old, 300);
    cluster.isolate(old);
    let read = cluster.lease_reads();
    for _ in 0..200 {
        cluster.run_for(millis(10));
        cluster.read_at(old, ReadLevel::Lease);
    }
    let read = cluster.lease_reads() - read;
    let finished = catch_unwind(AssertUnwindSafe(|| cluster.finish()));
    let words = finished.map_err(|panic| panic.downcast_ref::<String>().cloned());
    words.map(|_| read).map_err(Option::unwrap_or_default)
}

#[test]
fn c7_proc4_lease_reads_are_stale_only_if_a_clock_exceeds_the_drift_bound() {
    let stale = slow_leader(50_000).unwrap_err();
    assert!(stale.starts_with("history: ") && stale.contains("stale"), "{stale}");
    let read = slow_leader(SLOW_PPM).unwrap();
    assert!(read > 0, "the bound is too wide for any lease read");
}

#[test]
fn c8_a_leader_that_is_paused_during_a_read_answers_no_stale_value() {
    let mut answered = 0;
    let step = short_or_full(10, 1);
    for phase in (0..120).step_by(step) {
        let mut cluster = leased(millis(200));
        let old = cluster.run_until_led();
        cluster.run_for(seconds(1));
        // The pause can hit the read in any stage: at the learner, at the proposer, confirmed, or
        // answered.
        let read = cluster.read_at(old, ReadLevel::Lease);
        cluster.run_for(phase * Duration::from_micros(10));
        answered += usize::from(cluster.is_answered(read));
        cluster.pause(old, seconds(2));
        await_other_leader(&mut cluster, old, seconds(2));
        cluster.run_until_more(5);
        // This read is sent after other nodes have answered writes that the paused leader does not
        // know. The leader gets both reads when it resumes.
        cluster.read_at(old, ReadLevel::Lease);
        cluster.run_for(seconds(3));
        // The history check covers the results of all reads.
        cluster.finish();
    }
    let phases = answered * step;
    assert!((10..110).contains(&phases), "{phases} of 120 were answered before the pause");
}

#[test]
fn c9_a_restarted_acceptor_makes_no_promise_for_one_lease_length() {
    let mut cluster = leased(millis(200));
    let old = cluster.run_until_led();
    cluster.run_for(seconds(1));
    let others: Vec<_> = cluster.nodes().into_iter().filter(|node| *node != old).collect();
    assert!(cluster.has_lease(old));
    cluster.isolate(old);
    others.iter().for_each(|other| cluster.crash(*other));
    others.iter().for_each(|other| cluster.restart(*other));
    cluster.campaign(others[0]);
    for _ in 0..195 {
        cluster.run_for(millis(1));
        assert!(others.iter().all(|other| !cluster.leads(*other)), "at {:?}", cluster.now());
    }
    await_other_leader(&mut cluster, old, seconds(5));
    cluster.finish();
}

#[test]
fn c10_a_leader_gives_up_its_lease_before_its_successor_leads() {
    for phase in 0..20 {
        let mut cluster = leased(millis(200));
        let old = cluster.run_until_led();
        cluster.run_for(seconds(1) + phase * millis(3));
        let (successor, led) = (old % 3 + 1, cluster.leaders());
        assert!(cluster.has_lease(old));
        cluster.transfer(old, Some(successor));
        // Sooner than the lease expires, because acceptors let the successor campaign despite the
        // old leader's lease.
        cluster.run_until("the successor leads", millis(150), |cluster| {
            assert!(!cluster.has_lease(old) || cluster.leads(old));
            cluster.leads(successor)
        });
        assert!(!cluster.has_lease(old) && !cluster.leads(old));
        cluster.run_until_more(50);
        assert!(cluster.leads(successor) && cluster.leaders() == led + 1);
        cluster.finish();
    }
}

#[test]
fn clus3_a_transfer_to_a_lagging_paused_or_crashed_node_is_abandoned_in_time() {
    type Fault = fn(&mut Cluster, u64, u64);
    let faults: [(&str, Fault); 4] = [
        ("lags", |cluster, old, successor| cluster.limit_bandwidth(old, successor, 2000)),
        ("is paused", |cluster, _, successor| cluster.pause(successor, seconds(20))),
        ("has crashed", |cluster, _, successor| cluster.crash(successor)),
        ("is partitioned", |cluster, _, successor| cluster.isolate(successor)),
    ];
    for (what, fault) in faults {
        let mut cluster = leased(millis(200));
        let old = cluster.run_until_led();
        let successor = old % 3 + 1;
        fault(&mut cluster, old, successor);
        cluster.run_for(seconds(2));
        cluster.transfer(old, Some(successor));
        // The transfer may take 1 s. Clients that ask the successor take longer to notice.
        cluster.run_for(seconds(3));
        cluster.run_until_more(20);
        // A successor that only lags may catch up in time.
        assert!(what == "lags" || cluster.leads(old), "{what}: the old leader does not lead");
        cluster.finish();
    }
}

#[test]
fn clus3_a_successor_that_crashes_during_the_transfer_is_replaced() {
    for delay in 0..10 {
        let mut cluster = leased(millis(200));
        let old = cluster.run_until_led();
        cluster.run_for(seconds(1));
        let successor = old % 3 + 1;
        cluster.transfer(old, Some(successor));
        cluster.run_until("the old leader has given up its ballot", seconds(2), |cluster| {
            !cluster.leads(old)
        });
        cluster.run_for(delay * millis(1));
        cluster.crash(successor);
        cluster.run_until("another leads", seconds(3), |cluster| {
            cluster.leader().is_some_and(|leader| leader != successor)
        });
        cluster.run_until_more(10);
        cluster.finish();
    }
}

/// The machine is suspended until another leader is elected. The old leader still hears a peer that
/// promised a higher ballot, but not the new leader.
#[test]
fn c13_a_leader_with_a_stopped_clock_reads_no_stale_value_after_the_first_heartbeat() {
    for phase in (0..20).step_by(short_or_full(3, 1)) {
        let mut cluster = leased(millis(200));
        let old = cluster.run_until_led();
        cluster.run_for(seconds(1) + phase * millis(5));
        cluster.ignore_leases();
        cluster.freeze(old, seconds(2));
        let start = cluster.now();
        let next = await_other_leader(&mut cluster, old, seconds(2));
        cluster.cut(old, next);
        cluster.run_until_more(5);
        // Half a heartbeat interval after the machine resumed.
        cluster.run_for(seconds(2).saturating_sub(cluster.now().since(start)) + millis(25));
        cluster.read_at(old, ReadLevel::Lease);
        cluster.run_for(seconds(1));
        cluster.finish();
    }
}
