//! Simulations of whole clusters from seeds. Each run checks agreement, validity, durability before
//! every promise and vote, recovery, order, equal states, exactly-once execution, linearizability
//! and progress. These tests also check that the runs contain enough faults and operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::internal::{Disk, MemoryDisk};
use paxos_core::internal::Quorums;
use paxos_core::{FrameworkVersion, MemberRole, NodeId, ReadLevel};
use paxos_simulator::checkers::locks::LockCounts;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_simulator::simulation::{
    AdaptationCounts, Counts, FAULT_KINDS, FaultKind, FaultRate, PROGRESS_WITHIN, Plan, PlantedBug,
    ROUND_TRIP_MAX, Report, Service, Settings, Situation, run, run_traced, run_with, run_with_bug,
};
use paxos_tests::{repetitions, short_or_full};

/// Number of seeds in the long sweep.
const SEEDS: u64 = 200;

/// Number of seeds with a chat service.
const CHATS: u64 = 100;

/// Number of seeds with a lock service.
const LOCKS: u64 = 120;

/// Maximum number of seeds in the search for a situation.
const SEARCHED_SEEDS: u64 = 200;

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
fn the_first_seeds_pass_all_checks() {
    for seed in 0..short_or_full(3, 20) {
        let report = passing(seed, Plan::with_usual_faults);
        assert!(report.answered >= 100, "only {} commands: {report:?}", report.answered);
    }
}

#[test]
#[ignore = "slow"]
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
    let switched = reports.iter().filter(|report| report.switched).count();
    assert!((150..200).contains(&switched), "{switched} runs have the latest framework");
    let mut counts = Counts::default();
    reports.iter().for_each(|report| counts += report.counts);
    assert!(counts.repeated_keys > 50, "{counts:?}");
    assert!(counts.direct_snapshots > 1000 && counts.hash_reports > 1000, "{counts:?}");
    assert!(counts.state_reports > 1000, "{counts:?}");
    assert!(counts.closed_ports > 1000, "{counts:?}");
    // Only a few runs in a hundred have a late batch.
    let mut further_seeds = SEEDS..2 * SEEDS;
    while counts.late_batches <= 5 {
        let seed = further_seeds.next().expect("too few late batches");
        counts += passing(seed, Plan::with_usual_faults).counts;
    }
}

#[test]
#[ignore = "slow"]
fn clusters_with_mixed_frameworks_go_back_and_then_switch() {
    let run = |seed| run_with(seed, Plan::with_mixed_frameworks).unwrap();
    let did_both = (0..60).map(run).filter(|report| report.rollbacks > 0 && report.switched);
    assert_eq!(did_both.take(5).count(), 5, "too few clusters went back and switched");
    assert_eq!(run(0), run(0));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in repetitions([1, 7, 42]) {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
    assert_ne!(run(1).unwrap().hash, run(2).unwrap().hash);
}

fn passing(seed: u64, change: impl Fn(Plan) -> Plan) -> Report {
    run_with(seed, change).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"))
}

/// Runs a plan with one seed after the other, until a run contains the situation. Every run must
/// pass all checks.
#[track_caller]
fn first_run_with(situation: Situation, change: impl Fn(Plan) -> Plan) -> Report {
    for seed in 0..SEARCHED_SEEDS {
        let report = passing(seed, &change);
        if report.situations.contains(&situation) {
            return report;
        }
    }
    panic!("{situation:?} occurs in none of {SEARCHED_SEEDS} seeds: make it likelier in the plan");
}

/// A short run of voters with default settings and without faults.
fn short(plan: Plan, voters: u64) -> Plan {
    Plan {
        clients: 3,
        operations: 60,
        think_time: Duration::from_millis(200),
        fault_period: Duration::from_secs(5),
        reordering: 0,
        roles_change: false,
        settings: Settings::default(),
        ..plan.only_reordering().of_voters(voters).with_lease(Duration::ZERO, 0)
    }
}

/// Runs seeds until their counts together meet the condition. Every run must pass all checks.
#[track_caller]
fn run_until_counts(change: impl Fn(Plan) -> Plan, suffice: impl Fn(AdaptationCounts) -> bool) {
    let mut counts = AdaptationCounts::default();
    for seed in 0..SEARCHED_SEEDS {
        let report = passing(seed, &change);
        counts += report.counts.adaptation;
        if suffice(counts) {
            return;
        }
    }
    panic!("too few situations in {SEARCHED_SEEDS} seeds: {counts:?}");
}

#[test]
fn leases_change_while_acceptors_crash_before_and_after_the_store() {
    let changing = |plan| {
        let mut plan = short(plan, 3).with_usual_faults();
        plan.adaptation.lease_interval = Some(Duration::from_millis(300));
        plan
    };
    run_until_counts(changing, |counts| {
        counts.operator_leases > 30 && counts.lost_lengths > 3 && counts.unreported_lengths > 3
    });
}

#[test]
#[ignore = "slow"]
fn leaders_tune_the_lease_on_far_links_that_lose_messages() {
    let far = |plan: Plan| plan.with_links_up_to(ROUND_TRIP_MAX);
    run_until_counts(far, |counts| {
        counts.tuned_leases > 3 && counts.burst_losses > 0 && counts.queue_losses > 0
    });
    assert_eq!(run_with(1, far), run_with(1, far));
}

#[test]
#[ignore = "slow"]
fn a_run_has_the_time_that_a_small_window_needs_on_far_links() {
    let few_slots = |plan: &mut Plan| plan.settings.proposer.in_flight_max = 1;
    let small_queue = |plan: &mut Plan| {
        plan.membership.alpha = 32;
        plan.queue_limits.log_queue = 150;
    };
    for narrow in [few_slots, small_queue] {
        assert_passes_although_long(|plan| {
            let mut plan = Plan { clients: 8, operations: 600, ..short(plan, 3) };
            narrow(&mut plan);
            plan.with_links_up_to(Duration::from_millis(99))
        });
    }
}

#[test]
fn a_run_has_the_time_that_a_lagging_replica_with_a_small_queue_needs() {
    assert_passes_although_long(|plan| {
        let think_time = Duration::from_millis(10);
        let mut plan = Plan { clients: 8, operations: 150, think_time, ..short(plan, 3) };
        plan.fault_period = Duration::from_secs(30);
        plan.queue_limits.log_queue = 150;
        plan.settings.learner.fill_values = 4;
        plan.settings.learner.fetch_timeout = Duration::from_secs(2);
        plan.settings.snapshots.every_bytes = 1 << 20;
        plan.with_loss_to(NodeId(3), 1000)
    });
}

/// Finds a run that needs more than the usual time after its faults. All runs so far must pass.
fn assert_passes_although_long(change: impl Fn(Plan) -> Plan) {
    let is_long = |report: Report| report.duration > PROGRESS_WITHIN + Duration::from_secs(40);
    assert!((0..SEARCHED_SEEDS).any(|seed| is_long(passing(seed, &change))));
}

#[test]
fn wrong_measurements_break_no_rule() {
    let misled = |plan| {
        let mut plan = short(plan, 3).with_lease(Duration::from_millis(100), 0).with_usual_faults();
        plan.adaptation.has_wrong_measurements = true;
        plan
    };
    run_until_counts(misled, |counts| counts.wrong_measurements > 1000 && counts.tuned_leases > 0);
}

/// No operator transfers the leadership in these runs.
#[test]
fn leaders_hand_back_to_a_higher_priority_after_crashes() {
    let preferring = |plan| {
        let mut plan = Plan { fault_period: Duration::from_secs(30), ..short(plan, 3) };
        plan.faults.insert(FaultKind::Crash, FaultRate::of_millis(5000, 2000));
        plan.adaptation.has_priorities = true;
        plan
    };
    run_until_counts(preferring, |counts| counts.preferred_transfers >= 3);
}

/// The two nodes of three that do not lead.
fn followers(leader: u64) -> [u64; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

#[test]
fn clients_with_long_pauses_finish_soon_after_all_faults_end() {
    let think_time = Duration::from_secs(30);
    first_run_with(Situation::LongPausesRemain, |plan| Plan { think_time, ..plan });
}

/// If the witness trimmed the slots of the lost snapshot, acknowledged writes would be lost,
/// although two of three nodes are left.
#[test]
fn a_witness_trims_only_slots_that_survive_the_loss_of_a_disk() {
    first_run_with(Situation::OnlySnapshotIsLost, |plan| {
        let mut plan = short(plan, 3);
        plan.membership.members.get_mut(&NodeId(3)).unwrap().role = MemberRole::Witness;
        plan.settings.snapshots.every_bytes = 64;
        plan.faults.insert(FaultKind::Crash, FaultRate::of_millis(1000, 2000));
        plan.faults.insert(FaultKind::DiskLost, FaultRate::of_millis(2500, 0));
        plan
    });
}

/// Leaves a released segment on each disk, as if a crash had undone its removal.
struct ReleasedSegment;

impl PlantedBug for ReleasedSegment {
    fn disk(&mut self, _: NodeId, disk: &Arc<Mutex<MemoryDisk>>) -> Box<dyn Disk + Send> {
        disk.lock().overwrite("log-0000000000.seg", vec![0; 4096]);
        Box::new(disk.clone())
    }
}

/// A node would rightly start if only the released segment were damaged.
#[test]
fn a_misdirected_write_hits_the_log_and_not_a_released_segment() {
    let plan = |plan| {
        let mut plan = short(plan, 5);
        plan.faults.insert(FaultKind::MisdirectedWrite, FaultRate::of_millis(2500, 0));
        plan
    };
    let report = run_with_bug(0, plan, &mut ReleasedSegment).unwrap();
    assert!(report.situations.contains(&Situation::DamagedDiskHasReleasedSegment));
}

/// The nodes that have the trimmed slots may never return, so the leader must not wait for them.
#[test]
fn a_leader_that_lacks_trimmed_slots_gives_up() {
    // Nodes 1 to 3 are witnesses, and nodes 4 to 6 store the state.
    let mut cluster = Cluster::planned(3, 1, |plan| plan.with_separate_roles(3, 3));
    cluster.crash(6);
    let all_trimmed = |cluster: &Cluster| (1..=3).all(|node| cluster.trimmed(node) > 1);
    cluster.run_until("the witnesses have trimmed slots", Duration::from_secs(60), all_trimmed);
    cluster.crash(4);
    cluster.crash(5);
    cluster.restart(6);
    cluster.run_until_situation(Situation::LeaderLacksTrimmedSlots);
    cluster.finish();
}

/// Crashes prevent every election. After the fault period, only the kinds of faults that are still
/// missing are injected, so a leader is elected and the transfer takes place.
#[test]
fn a_planned_transfer_occurs_even_if_the_fault_period_has_no_leader() {
    let report = first_run_with(Situation::OverdueTransferFindsNoLeader, |plan| {
        let mut plan = short(plan, 3).with_lease(Duration::from_secs(1), 0);
        plan.faults.insert(FaultKind::CrashAll, FaultRate::of_millis(20, 20));
        plan.faults.insert(FaultKind::LeadershipTransfer, FaultRate::of_millis(1000, 0));
        plan
    });
    assert!(report.faults.counts.contains_key(&FaultKind::LeadershipTransfer));
}

/// A cluster that has grown from three to five voters, two of which form a phase 2 quorum. Its
/// leader holds a lease. The two other old nodes reach only each other. One of them has missed the
/// change, and campaigns under the old membership. Returns the cluster and that candidate.
fn campaign_under_an_old_membership() -> (Cluster, u64) {
    let mut cluster = Cluster::planned(3, 1, |mut plan| {
        plan.settings.snapshots.keep = 8;
        plan.with_window(4)
    });
    let leader = cluster.run_until_led();
    // Nodes trim below their oldest snapshot, so the slots of the change will stay in the log.
    cluster.run_until("there is a snapshot", Duration::from_secs(60), |cluster| {
        cluster.trimmed(leader) > 1
    });
    cluster.run_until_more(10);
    let [lagging, other] = followers(leader);
    cluster.stop_clients();
    cluster.isolate(lagging);
    cluster.cut(lagging, 4);
    cluster.cut(lagging, 5);
    cluster.change_membership(leader, |three| {
        let four = three.added(MemberRole::Voter, "n4:1".to_owned())?;
        let mut five = four.added(MemberRole::Voter, "n5:1".to_owned())?;
        five.quorums = Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
        Ok(five)
    });
    cluster.run_until_settled(1);
    cluster.run_for(Duration::from_secs(5));
    // The lease that `other` has granted expires.
    cluster.isolate(other);
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.has_lease(leader));
    cluster.keep_only(&[(leader, 4), (leader, 5), (4, 5), (lagging, other)]);
    cluster.campaign(lagging);
    (cluster, lagging)
}

/// The second leader has the higher ballot, and requests a lease from the acceptor of the first.
#[test]
fn an_acceptor_grants_no_second_lease_before_the_first_expires() {
    let (mut cluster, candidate) = campaign_under_an_old_membership();
    let leader = cluster.leader().unwrap();
    let [_, other] = followers(leader);
    cluster.keep_only(&[(leader, 4), (leader, 5), (candidate, other), (candidate, leader)]);
    cluster.cut_one_way(leader, candidate);
    cluster.run_until_situation(Situation::HigherBallotGetsNoLease);
    cluster.finish();
}

/// The second leader gets a lease from a phase 2 quorum of the current membership, but lacks its
/// promises. It may not read, so its lease does not count.
#[test]
fn a_lease_counts_only_if_its_holder_may_read() {
    let (mut cluster, candidate) = campaign_under_an_old_membership();
    cluster.run_until_situation(Situation::SecondLeaseLacksPromises);
    let confirmed = cluster.confirmed_reads(candidate);
    cluster.read_at(candidate, ReadLevel::Lease);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.confirmed_reads(candidate), confirmed);
    cluster.finish();
}

/// A partitioned leader stamps batches by its clock, which runs on while replicated time stands
/// still. If these batches follow those of its successor, the stamps jump.
#[test]
fn the_clock_of_an_older_leader_expires_no_lock_session() {
    let mut cluster =
        Cluster::planned(3, 1, |plan| Plan { clients: 16, ..plan.with_service(Service::Lock) });
    cluster.run_for(Duration::from_secs(3));
    let old = cluster.leader().unwrap();
    let [one, other] = followers(old);
    cluster.keep_only(&[]);
    // After the pause, the leader proposes all commands that have arrived meanwhile.
    cluster.pause(old, Duration::from_secs(5));
    cluster.run_until("the leader resigns", Duration::from_secs(10), |it| !it.leads(old));
    // The successor fills only the first of the slots in which the old leader has proposed.
    let known = cluster.applied(old);
    cluster.keep_only(&[(one, other)]);
    let has_advanced = |cluster: &Cluster| cluster.applied(one) > known + 4;
    cluster.run_until("the successor stamps the log", Duration::from_secs(10), has_advanced);
    cluster.crash(cluster.leader().unwrap());
    cluster.heal();
    cluster.run_until_situation(Situation::LateBatchPassesDeadline);
    cluster.finish();
}

/// A partitioned leader stamps batches for longer than a lock session lasts. They are chosen after
/// those of its successor, at which clients have renewed their sessions.
fn choose_a_long_series_of_late_batches(framework: FrameworkVersion, seeds: u64) {
    let mut passed_deadlines = 0;
    for seed in 0..seeds {
        let mut cluster = Cluster::planned(3, seed, |mut plan| {
            plan.settings.proposer.quorum_timeout = Duration::from_secs(8);
            plan.settings.election.heartbeat_interval = Duration::from_millis(250);
            plan.settings.election.suspect_after = Duration::from_secs(1);
            Plan { clients: 8, framework, ..plan.with_service(Service::Lock) }
        });
        let limit = Duration::from_secs(30);
        cluster.run_for(Duration::from_secs(3));
        let old = cluster.leader().unwrap();
        let [one, other] = followers(old);
        cluster.keep_only(&[]);
        cluster.run_until("the leader resigns", limit, |cluster| !cluster.leads(old));
        let known = cluster.applied(old);
        cluster.keep_only(&[(one, other)]);
        cluster.run_until("the successor stamps the log", limit, |cluster| {
            cluster.applied(one) > known + 12
        });
        cluster.crash(cluster.leader().unwrap());
        cluster.heal();
        cluster.run_for(Duration::from_secs(5));
        let situations = cluster.finish().situations;
        passed_deadlines += u64::from(situations.contains(&Situation::LateBatchPassesDeadline));
    }
    assert!(passed_deadlines >= 3, "late batches pass a deadline in {passed_deadlines} runs");
}

#[test]
fn a_long_series_of_late_batches_expires_no_lock_session() {
    choose_a_long_series_of_late_batches(FrameworkVersion::LATEST, short_or_full(12, 40));
}

/// The rules of a released version cannot change. This also shows that the scenario has an effect.
#[test]
#[should_panic(expected = "but still claims")]
fn under_framework_version_1_such_a_series_expires_a_lock_session() {
    choose_a_long_series_of_late_batches(FrameworkVersion::V1, 40);
}

/// The new acceptors have promised nothing, so their leader can have a lower ballot than the old
/// one. If its batches counted as late, no timer would fire again.
#[test]
fn time_continues_under_a_lower_ballot_after_all_acceptors_are_replaced() {
    let mut cluster = Cluster::planned(2, 1, |plan| Plan { service_timers: true, ..plan });
    for _ in 0..5 {
        let leader = cluster.run_until_led();
        cluster.transfer(leader, None);
        cluster.run_for(Duration::from_secs(1));
    }
    let leader = cluster.run_until_led();
    // Node 3 starts when the leader has resigned, and so never sees its ballot.
    cluster.crash(3);
    cluster.change_membership(leader, |it| {
        it.added(MemberRole::Voter, "n3:1".to_owned())?.without(NodeId(1))?.without(NodeId(2))
    });
    cluster.run_for(Duration::from_secs(5));
    cluster.restart(3);
    cluster.run_until_situation(Situation::LowerBallotTakesOver);
    let before = cluster.time_of(3);
    cluster.run_for(Duration::from_secs(5));
    assert!(cluster.time_of(3).since(before) >= Duration::from_secs(4));
    cluster.finish();
}

/// A node joins as a voter, and the next change removes it again. It learns of both changes from
/// one snapshot, and the slots before its removal need its vote.
#[test]
fn a_node_hosts_an_acceptor_as_long_as_it_is_needed() {
    let mut cluster = Cluster::planned(3, 1, |mut plan| {
        plan.settings.snapshots.every_bytes = 1;
        plan.settings.proposer.in_flight_max = 1;
        plan.with_window(256)
    });
    let leader = cluster.run_until_led();
    cluster.crash(4);
    cluster.change_membership(leader, |it| it.added(MemberRole::Voter, "n4:1".to_owned()));
    cluster.run_until_settled(1);
    cluster.change_membership(leader, |it| it.without(NodeId(4)));
    cluster.run_until("the removal is chosen", Duration::from_secs(10), |it| it.changes() == 2);
    let removal = cluster.applied(leader) + 1;
    let is_trimmed = |cluster: &Cluster| (1..=3).all(|node| cluster.trimmed(node) > removal);
    cluster.run_until("the removal is trimmed", Duration::from_secs(10), is_trimmed);
    // Two of the four voters are no quorum.
    cluster.crash(followers(leader)[0]);
    cluster.run_until("no node leads", Duration::from_secs(10), |it| it.leader().is_none());
    cluster.restart(4);
    cluster.run_until_situation(Situation::FormerVoterNeedsAcceptor);
    cluster.run_until_settled(2);
    cluster.finish();
}

/// After a crash, a single node does not know that its last slot is chosen until it leads again.
#[test]
fn a_run_ends_when_every_node_knows_all_chosen_slots() {
    first_run_with(Situation::LastChosenSlotIsUnknown, |plan| {
        let mut plan = short(plan, 1).with_service(Service::Lock);
        plan.faults.insert(FaultKind::Crash, FaultRate::of_millis(2500, 5000));
        Plan { operations: 3, service_timers: false, ..plan }
    });
}

#[test]
fn a_failed_run_has_a_reproducible_trace() {
    // A single node has no link that can be cut, so the planned fault never happens.
    let alone = |plan: Plan| {
        let faults = [(FaultKind::Partition, FaultRate::of_millis(1000, 1000))].into();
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
#[ignore = "slow"]
fn d15_simulated_followers_get_every_message_once() {
    let (mut heard, mut moved, mut lagged) = (0, 0, 0);
    for seed in 0..CHATS {
        let chat = |plan: Plan| plan.with_usual_faults().with_service(Service::Chat);
        let report = passing(seed, chat);
        heard += report.received_messages;
        moved += report.moved;
        lagged += report.lagged;
    }
    assert!(heard > 100_000 / 2, "too few messages: {heard}");
    assert!(moved > 1000 && lagged > 100, "too few events: {moved} moves, {lagged} lags");
}

/// Under the same faults as above, a lock has one holder at a time, both by replicated time and by
/// the clocks of the holders. Its tokens rise, and the queue is served in order.
#[test]
#[ignore = "slow"]
fn f2_simulated_locks_have_one_holder_at_a_time() {
    let mut locks = LockCounts::default();
    for seed in 0..LOCKS {
        let lock = |plan: Plan| plan.with_usual_faults().with_service(Service::Lock);
        let report = passing(seed, lock);
        locks += report.locks;
    }
    let LockCounts { grants, from_queue, joined, expired, renewed, left, late, fenced } = locks;
    assert!(grants > 6000 && renewed > 3000, "too few grants or renewals: {locks:?}");
    assert!(from_queue > 1500 && left > 400, "too few sessions waited: {locks:?}");
    assert!(joined > 500, "too few sessions shared a lock: {locks:?}");
    assert!(expired > 300 && late > 400 && fenced > 20, "too few sessions expired: {locks:?}");
}

/// In this run, node 5 is added just before the end, and has many slots to learn.
#[test]
fn a_run_lasts_until_an_added_node_has_trimmed_its_log() {
    let report = run_with(7_027_952, |plan| {
        let plan = plan.with_service(Service::Counter).with_adaptation();
        plan.with_retained_log().with_late_faults().with_small_queues()
    });
    assert!(report.unwrap().slots > 700);
}
