//! Tests of the canaries: a plant that does nothing changes no run, each checker detects a canary,
//! and the table in `tests/search/docs/simulator.md` is complete. The program `canaries` runs
//! all of them.

use std::collections::BTreeSet;
use std::ptr::fn_addr_eq;
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::internal::{Applier, Disk, DiskError, MemoryDisk};
use paxos_core::internal::{
    Applied, EventBuffer, Page, Recovered, Replica, SnapshotSchedule, Undecodable,
};
use paxos_core::{Effect, Input, NodeId, Role, RoleKind, Slot, Time, Value};
use paxos_simulator::canaries::{Canary, Detection, Property, UnalignedSchedule, all};
use paxos_simulator::simulation::{
    AnyRole, Comparison, NoPlantedBug, Plan, PlantedBug, Service, Services, WatchQuery, run,
    run_with, run_with_bug,
};
use paxos_tests::repetitions;

/// A plant that counts its calls and changes nothing.
#[derive(Debug, Default)]
struct Idle {
    disks: u64,
    snapshots: u64,
    recovered: u64,
    applied: u64,
    handled: BTreeSet<RoleKind>,
    answer_watcher: u64,
}

impl PlantedBug for Idle {
    fn disk(&mut self, _: NodeId, disk: &Arc<Mutex<MemoryDisk>>) -> Box<dyn Disk + Send> {
        self.disks += 1;
        Box::new(disk.clone())
    }

    fn snapshot(&mut self, _: NodeId, _: &mut Vec<u8>) {
        self.snapshots += 1;
    }

    fn recovered(&mut self, _: NodeId, _: &mut Recovered) {
        self.recovered += 1;
    }

    fn handle(
        &mut self,
        _: NodeId,
        role: &mut AnyRole<'_>,
        now: Time,
        input: Input,
        out: &mut Vec<Effect>,
    ) {
        self.handled.insert(role.kind());
        role.handle(now, input, out);
    }

    fn apply(
        &mut self,
        _: NodeId,
        replica: &mut Replica<Services>,
        slot: Slot,
        value: &Value,
    ) -> Result<Applied, Undecodable> {
        self.applied += 1;
        replica.apply(slot, value)
    }

    fn answer_watcher(
        &mut self,
        _: NodeId,
        recent_events: &EventBuffer,
        query: &WatchQuery<'_>,
    ) -> Page {
        self.answer_watcher += 1;
        recent_events.page(query.topics, query.after, query.max)
    }
}

#[test]
fn a_plant_that_does_nothing_changes_no_run() {
    let mut snapshots = 0;
    for seed in repetitions([1, 7, 42]) {
        let mut idle = Idle::default();
        let planted = run_with_bug(seed, |plan| plan, &mut idle);
        assert_eq!(planted.unwrap(), run(seed).unwrap(), "seed {seed}");
        assert!(idle.disks > 0 && idle.recovered > 0 && idle.applied > 0, "{idle:?}");
        assert_eq!(idle.handled.len(), 5, "{idle:?}");
        snapshots += idle.snapshots;
    }
    assert!(snapshots > 0, "no node restored a snapshot");
    let (mut idle, chat) = (Idle::default(), |plan: Plan| plan.with_service(Service::Chat));
    let planted = run_with_bug(1, chat, &mut idle);
    assert_eq!(planted.unwrap(), run_with(1, chat).unwrap());
    assert!(idle.answer_watcher > 0, "there were no watchers");
}

#[test]
#[ignore = "slow"]
fn each_checker_detects_a_canary() {
    let quick = [
        ("one-vote-too-few", "agreement"),
        ("promise-before-sync", "durability"),
        ("repeated-command-runs-again", "history"),
        ("never-steps-down", "leadership"),
        ("fetches-once", "progress"),
        ("never-syncs", "recovery"),
        ("grants-the-initial-length", "leases"),
        ("next-holder-gets-same-token", "locks"),
        ("no-ops-are-not-applied", "replication"),
        ("window-is-doubled", "window"),
        ("lag-is-not-reported", "watches"),
        ("event-differs-from-state", "rooms"),
        ("deleted-messages-are-not-reported", "followers"),
        ("deleted-counter-is-not-published", "counters"),
        ("no-ticks", "timers"),
        ("leaders-stamp-ahead", "time"),
        ("late-batch-advances-time", "time"),
        ("late-batch-expires-a-young-key", "keys"),
        ("leader-announces-its-own-date", "date"),
        ("backups-shift-regular-snapshots", "snapshots"),
        ("last-good-copy-is-replaced", "ancestry"),
        ("resigns-without-electors", "outages"),
        ("slot-is-noted-late", "drops"),
        ("failed-read-is-an-empty-page", "promises"),
    ];
    for (id, checker) in quick {
        assert_detected_by(id, checker);
    }
}

#[test]
#[ignore = "slow"]
fn checkers_detect_canaries_that_need_many_seeds() {
    assert_detected_by("campaigns-at-every-nack", "leadership");
    assert_detected_by("promises-despite-a-lease", "leases");
}

fn assert_detected_by(id: &str, checker: &str) {
    let canary = Canary::named(id).unwrap();
    let mut catches = (0..100).filter_map(|seed| canary.run(seed));
    assert!(catches.any(|catch| catch.checker == checker), "{id}");
}

#[test]
#[ignore = "slow"]
fn the_nodes_report_what_differs_and_name_the_node() {
    for (id, part) in [
        ("chosen-values-differ", "chosen values"),
        ("replies-differ", "replies"),
        ("states-differ-after-backups", "states"),
    ] {
        for seed in 0..5 {
            let message = Canary::named(id).unwrap().run(seed).expect(id).message;
            let is_alarm = message.contains(&format!("alarms: the {part} of node"));
            assert!(is_alarm && message.contains("node 2"), "{id}, seed {seed}: {message}");
        }
    }
}

/// A bug in `apply`, on nodes that do not align their snapshots.
struct Unaligned(Box<dyn PlantedBug>, UnalignedSchedule);

impl PlantedBug for Unaligned {
    fn comparison(&self) -> Comparison {
        Comparison::ByNodes
    }

    fn before_step(&mut self, node: NodeId, applier: &mut Applier) -> Result<(), DiskError> {
        self.1.before_step(node, applier)
    }

    fn on_scheduled(
        &mut self,
        schedule: &mut SnapshotSchedule,
        replica: &Replica<Services>,
        slot: Slot,
        value: &Value,
    ) {
        self.1.on_scheduled(schedule, replica, slot, value);
    }

    fn after_step(&mut self, applier: &mut Applier) -> Result<(), DiskError> {
        self.1.after_step(applier)
    }

    fn apply(
        &mut self,
        node: NodeId,
        replica: &mut Replica<Services>,
        slot: Slot,
        value: &Value,
    ) -> Result<Applied, Undecodable> {
        self.0.apply(node, replica, slot, value)
    }
}

#[test]
fn unaligned_snapshots_hide_states_that_differ() {
    let canary = Canary::named("states-differ-after-backups").unwrap();
    let Detection::Seeds(plan) = canary.detected_by else { panic!("the canary has no plan") };
    let unaligned = || Unaligned((canary.bug)(), UnalignedSchedule::default());
    let is_hidden = |seed| run_with_bug(seed, plan, &mut unaligned()).is_ok();
    assert!((0..5).any(|seed| is_hidden(seed) && canary.run(seed).is_some()));
}

#[test]
fn scenarios_of_canaries_pass_without_the_bugs() {
    for canary in all() {
        if let Detection::Scenario(script) = canary.detected_by {
            assert_eq!(script(&mut NoPlantedBug), Ok(()), "{}", canary.id);
        }
    }
}

#[test]
#[ignore = "slow"]
fn plans_of_canaries_pass_without_the_bugs() {
    let mut plans: Vec<fn(Plan) -> Plan> = Vec::new();
    for canary in all() {
        if let Detection::Seeds(plan) = canary.detected_by
            && plans.iter().all(|known| !fn_addr_eq(*known, plan))
        {
            plans.push(plan);
        }
    }
    for plan in plans {
        for seed in 0..5 {
            run_with_bug(seed, plan, &mut NoPlantedBug).unwrap();
        }
    }
}

#[test]
fn the_table_has_a_row_for_each_canary() {
    let ids: BTreeSet<&str> = all().map(|canary| canary.id).collect();
    assert_eq!(ids.len(), all().count(), "two canaries have the same name");
    let rules: BTreeSet<&str> = all().map(|canary| canary.rule).collect();
    assert_eq!(rules.len(), all().count(), "two canaries break the same rule");
    let safety = all().filter(|canary| canary.property == Property::Safety).count();
    assert!(ids.len() >= 30 && safety >= 20, "{} canaries, {safety} of safety", ids.len());
    let page = include_str!("../../search/docs/simulator.md");
    let (_, table) = page.split_once("### All canaries").unwrap();
    let rows: BTreeSet<&str> = table
        .lines()
        .filter_map(|line| line.strip_prefix("| `"))
        .filter_map(|row| row.split('`').next())
        .collect();
    assert_eq!(rows, ids);
}
