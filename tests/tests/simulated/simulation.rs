//! Simulations of whole clusters from seeds. Each run checks agreement, validity, durability before
//! every promise and vote, recovery, order, equal states, exactly-once execution, linearizability
//! and progress. These tests also check that the runs contain enough faults and operations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_simulator::checkers::locks::LockCounts;
use paxos_simulator::simulation::{
    FAULT_KINDS, FaultKind, FaultRate, Plan, Report, Service, run, run_traced, run_with,
};

/// Number of seeds in every test run.
const SEEDS: u64 = 200;

/// Number of seeds with a chat service.
const CHATS: u64 = 100;

/// Number of seeds with a lock service.
const LOCKS: u64 = 120;

/// Runs all seeds on two threads. Returns the reports, or all failures.
fn all(change: impl Fn(Plan) -> Plan + Sync) -> Result<Vec<Report>, Vec<String>> {
    let next = AtomicU64::new(0);
    let (reports, failed) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= SEEDS {
                return;
            }
            match run_with(seed, &change) {
                Ok(report) => reports.lock().push(report),
                Err(broken) => failed.lock().push(format!("seed {seed}: {broken}")),
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(work);
        work();
    });
    let failed: Vec<String> = failed.into_inner();
    if failed.is_empty() { Ok(reports.into_inner()) } else { Err(failed) }
}

#[test]
fn two_hundred_seeds_pass_all_checks() {
    let reports = match all(Plan::with_usual_faults) {
        Ok(reports) => reports,
        Err(failed) => panic!("{} failed: {:#?}", failed.len(), &failed[..failed.len().min(5)]),
    };
    // A run fails by itself if a planned fault did not happen.
    for report in &reports {
        assert!(report.answered >= 100, "only {} commands: {report:?}", report.answered);
        let faults = &report.faults;
        assert!(faults.lost > 0 && faults.duplicated > 0 && faults.reordered > 0, "{report:?}");
    }
    for kind in FAULT_KINDS {
        let times: u64 = reports.iter().filter_map(|report| report.faults.counts.get(&kind)).sum();
        assert!(times > 30, "{kind:?} happened {times} times only");
    }
    let restored: u64 = reports.iter().map(|report| report.restored).sum();
    assert!(restored > 300, "too few restored snapshots: {restored}");
    let resumed: u64 = reports.iter().map(|report| report.resumed).sum();
    assert!(resumed > 5, "too few fetches continued after a restart: {resumed}");
    let leaders: usize = reports.iter().map(|report| report.leaders).sum();
    assert!(leaders > 600, "too few changes of leader: {leaders}");
}

#[test]
fn clusters_with_mixed_frameworks_go_back_and_then_switch() {
    let run = |seed| run_with(seed, Plan::with_mixed_frameworks).unwrap();
    let reports: Vec<_> = (0..20).map(run).collect();
    let both = reports.iter().filter(|report| report.rollbacks > 0 && report.switched).count();
    assert!(both >= 5, "only {both} clusters went back and switched");
    assert_eq!(run(0), reports[0]);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [1, 7, 42] {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
    assert_ne!(run(1).unwrap().hash, run(2).unwrap().hash);
}

/// Seed 3029434549 failed at 09998cc because a client paused too long.
#[test]
fn clients_with_long_pauses_finish_soon_after_all_faults_end() {
    let think_time = Duration::from_secs(30);
    run_with(3_029_434_549, |plan| Plan { think_time, ..plan }).unwrap();
}

/// A witness trimmed slots that only one replica had in a snapshot, and that replica lost its disk.
/// Two of three nodes were left, and acknowledged writes were lost.
#[test]
fn seed_418_a_witness_trims_only_slots_that_survive_the_loss_of_a_disk() {
    run(418).unwrap();
}

/// A leader had a promise from a node that lost its disk later. Only that node knew which slots it
/// had trimmed. The leader kept leading without these slots.
#[test]
fn seed_2493992979_a_leader_that_lacks_trimmed_slots_gives_up() {
    run(2_493_992_979).unwrap();
}

/// Faults continued until the end, so there was no leader when a leadership transfer was due. At
/// the end of the fault period, only kinds of faults that are still missing are injected.
#[test]
fn seeds_1795900660_and_1795902424_every_run_transfers_leadership() {
    for seed in [1_795_900_660, 1_795_902_424] {
        let report = run(seed).unwrap();
        assert!(report.faults.counts.contains_key(&FaultKind::LeadershipTransfer), "seed {seed}");
    }
}

/// A leader was elected by a quorum of an old membership. An acceptor granted it a lease, although
/// its lease to the leader of the current membership was still valid.
#[test]
fn seed_1306577757_an_acceptor_grants_no_second_lease_before_the_first_expires() {
    run(1_306_577_757).unwrap();
}

/// An old leader had a lease that is valid under the current membership, but lacked promises from
/// that membership. It may not read, so its lease does not count.
#[test]
fn seed_4210781006_of_locks_a_lease_counts_only_if_its_holder_may_read() {
    run_with(4_210_781_006, |plan| plan.with_service(Service::Lock)).unwrap();
}

/// A partitioned leader stamped batches by its clock, which had run on during the leaderless
/// period. These batches followed those of its successor and moved replicated time too far.
#[test]
fn seed_817398678_of_locks_the_clock_of_an_older_leader_expires_no_session() {
    run_with(817_398_678, |plan| plan.with_service(Service::Lock)).unwrap();
}

/// A node joined as a voter, and the next change removed it again. It learned of both changes from
/// one snapshot and hosted no acceptor, but was needed for the slots in between.
#[test]
fn seed_337344058_of_locks_a_node_hosts_an_acceptor_as_long_as_it_is_needed() {
    run_with(337_344_058, |plan| plan.with_service(Service::Lock)).unwrap();
}

/// The run of a single-node cluster ended although the node did not know yet that the last slot
/// before a crash was chosen.
#[test]
fn seed_817402761_of_locks_a_run_ends_when_every_node_knows_all_chosen_slots() {
    run_with(817_402_761, |plan| plan.with_service(Service::Lock)).unwrap();
}

#[test]
fn a_failed_run_has_a_reproducible_trace() {
    // A single node has no link that can be cut, so the planned fault never happens.
    let alone = |plan: Plan| {
        let rate = FaultRate { interval: Duration::from_secs(1), duration: Duration::from_secs(1) };
        let faults = [(FaultKind::Partition, rate)].into();
        Plan { faults, ..plan.only_reordering().of_voters(1) }
    };
    let trace = |seed| {
        let mut lines = 0;
        let (hash, ran) = run_traced(seed, alone, &mut |_| lines += 1);
        assert!(ran.as_ref().is_err_and(|broken| broken.starts_with("faults: ")), "{ran:?}");
        (hash, lines)
    };
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1), trace(2));
}

/// Followers of a chat get every message exactly once and in order, under the same faults as above.
#[test]
fn d15_simulated_followers_get_every_message_once() {
    let (mut heard, mut moved, mut lagged) = (0, 0, 0);
    for seed in 0..CHATS {
        let chat = |plan: Plan| plan.with_usual_faults().with_service(Service::Chat);
        let report = run_with(seed, chat).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        heard += report.received_messages;
        moved += report.moved;
        lagged += report.lagged;
    }
    assert!(heard > 100_000 / 4, "too few messages: {heard}");
    assert!(moved > 1000 && lagged > 100, "too few events: {moved} moves, {lagged} lags");
}

/// Under the same faults as above, a lock has one holder at a time, both by replicated time and by
/// the clocks of the holders. Its tokens rise, and the queue is served in order.
#[test]
fn f2_simulated_locks_have_one_holder_at_a_time() {
    let mut locks = LockCounts::default();
    for seed in 0..LOCKS {
        let lock = |plan: Plan| plan.with_usual_faults().with_service(Service::Lock);
        let report = run_with(seed, lock).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        locks.add(report.locks);
    }
    let LockCounts { grants, from_queue, joined, expired, renewed, left, late, fenced } = locks;
    assert!(grants > 6000 && renewed > 3000, "too few grants or renewals: {locks:?}");
    assert!(from_queue > 1500 && left > 400, "too few sessions waited: {locks:?}");
    assert!(joined > 500, "too few sessions shared a lock: {locks:?}");
    assert!(expired > 300 && late > 400 && fenced > 20, "too few sessions expired: {locks:?}");
}
