//! Crashes and failing disks: every acknowledged record must survive.

use std::assert_matches;

use paxos_actors::internal::{DiskSpace, LogError, MemoryDisk, OpenError};
use paxos_core::internal::{Record, Recovered};
use paxos_core::{FrameworkVersion, Random, Slot};

use crate::repetitions::short_or_full;
use crate::support::*;

/// A random group. Some groups need no sync, some are large.
fn group(random: &mut Random, number: u64) -> Vec<Record> {
    (0..=random.below(3))
        .map(|_| match random.below(5) {
            0 => promised(number),
            1 | 2 => chosen(1 + random.below(30), 1),
            _ => {
                let length = random.below(700) as usize;
                accepted(1 + random.below(30), number, &"v".repeat(length))
            }
        })
        .collect()
}

/// The records written to a log, and how many of them were acknowledged.
#[derive(Default)]
pub struct Ledger {
    pub groups: Vec<Vec<Record>>,
    /// The number of groups that must survive a crash.
    pub acknowledged: usize,
    incarnation: u64,
}

impl Ledger {
    /// Checks that the recovered state matches a prefix of the groups with all acknowledged ones.
    /// Later groups continue from that prefix.
    pub fn accept(&mut self, recovered: &Recovered, what: &str) {
        assert!(recovered.incarnation > self.incarnation, "{what}: an incarnation was repeated");
        self.incarnation = recovered.incarnation;
        let kept = (self.acknowledged..=self.groups.len())
            .find(|count| fold(&self.groups[..*count], recovered.incarnation) == *recovered);
        let kept = kept.unwrap_or_else(|| panic!("{what}: not a prefix: {recovered:?}"));
        self.groups.truncate(kept);
        // Everything that was read is durable from now on.
        self.acknowledged = kept;
    }

    /// Writes a random number of groups, or stops when the log fails.
    fn write(&mut self, log: &mut paxos_actors::internal::Log, random: &mut Random) {
        for _ in 0..random.below(12) {
            let group = group(random, self.groups.len() as u64 + 1);
            self.groups.push(group);
            let group = &self.groups[self.groups.len() - 1];
            match log.append(group) {
                Ok(()) if group.iter().any(Record::needs_sync) => {
                    self.acknowledged = self.groups.len();
                }
                Ok(()) => {}
                Err(_) => return,
            }
            if random.below(4) == 0 && log.idle().is_err() {
                return;
            }
            if random.below(12) == 0 && log.raise_format(FrameworkVersion::V3).is_err() {
                return;
            }
        }
    }
}

#[test]
fn disk1_acknowledged_records_survive_every_crash() {
    for seed in 0..short_or_full(200, 4000) {
        let mut random = Random::new(seed);
        let machine = if seed % 4 == 0 { Machine::new() } else { Machine::with_format_8() };
        let mut ledger = Ledger::default();
        for run in 0..6 {
            // In some runs the disk stops during an operation, in some during recovery.
            machine.at().faults.stop_after = (random.below(2) == 0).then(|| random.below(25));
            if let Ok((mut log, recovered)) = machine.open() {
                ledger.accept(&recovered, &format!("seed {seed}, run {run}"));
                ledger.write(&mut log, &mut random);
            }
            machine.at().faults.stop_after = None;
            if random.below(4) > 0 {
                cut_power(&machine.disk, random.draw());
            }
        }
        let recovered = machine.open().unwrap_or_else(|error| panic!("seed {seed}: {error}")).1;
        ledger.accept(&recovered, &format!("seed {seed}, last"));
    }
}

#[test]
fn disk2_a_torn_write_survives_completely_or_not_at_all() {
    let large = [accepted(1, 1, &"a".repeat(900)), accepted(2, 1, &"b".repeat(900))].to_vec();
    let mut seen = [false; 2];
    for seed in 0..500 {
        let machine = Machine::new();
        let mut log = machine.start();
        log.append(&[promised(1)]).unwrap();
        machine.at().faults.fail_next_sync = true;
        log.append(&large).unwrap_err();
        cut_power(&machine.disk, seed);
        let recovered = machine.open().unwrap().1;
        let (without, with) = (vec![vec![promised(1)]], vec![vec![promised(1)], large.clone()]);
        let whole = recovered == fold(&with, 2);
        assert!(whole || recovered == fold(&without, 2), "seed {seed}: {recovered:?}");
        seen[usize::from(whole)] = true;
    }
    assert_eq!(seen, [true; 2], "both must have happened");
}

#[test]
fn a10_disk8_after_a_failed_sync_the_log_refuses_every_operation() {
    let machine = Machine::new();
    let mut log = machine.start();
    log.append(&[promised(1)]).unwrap();
    machine.at().faults.fail_next_sync = true;
    let error = log.append(&[promised(2)]).unwrap_err();
    assert_matches!(&error, LogError::Sync { path, .. } if path.ends_with(FIRST), "{error}");
    let changes = machine.at().changes();
    assert_matches!(log.append(&[promised(3)]), Err(LogError::GivenUp { .. }));
    assert_matches!(log.idle(), Err(LogError::GivenUp { .. }));
    assert_matches!(log.release(), Err(LogError::GivenUp { .. }));
    assert_eq!(machine.at().changes(), changes, "a sync must not be retried");
}

#[test]
fn a10_records_read_from_the_cache_after_a_failed_sync_become_durable() {
    for seed in 0..50 {
        let machine = Machine::new();
        let mut log = machine.start();
        machine.at().faults.fail_next_sync = true;
        log.append(&[accepted(1, 7, &"v".repeat(1500))]).unwrap_err();
        drop(log);
        let (_, read) = machine.open().unwrap();
        assert_eq!(read.promised, ballot(7));
        cut_power(&machine.disk, seed);
        assert_eq!(machine.open().unwrap().1.accepted, read.accepted, "seed {seed}");
    }
}

#[test]
fn disk7_a_full_disk_accepts_promises_and_later_values_again() {
    let machine = Machine::new();
    let value = "v".repeat(400);
    let mut log = machine.start();
    assert_eq!(log.space(), DiskSpace::Enough);
    // The next segment is prepared, the one after it is not.
    machine.at().faults.no_space = true;
    let mut acknowledged = 0;
    let error = loop {
        match log.append(&[accepted(acknowledged + 1, 1, &value)]) {
            Ok(()) => acknowledged += 1,
            Err(error) => break error,
        }
    };
    assert_matches!(&error, LogError::NoSpace { .. }, "{error}");
    assert!(error.to_string().contains("memory/"), "{error}");
    assert_eq!(log.space(), DiskSpace::Full);
    // The reserve of the segment is enough for promises and restarts.
    log.append(&[promised(2)]).unwrap();
    drop(log);
    let (mut log, recovered) = machine.open().unwrap();
    assert_eq!((recovered.promised, recovered.accepted.len() as u64), (ballot(2), acknowledged));
    assert!(log.append(&[accepted(acknowledged + 1, 2, &value)]).is_err());
    // The log works again once the disk has space.
    machine.at().faults.no_space = false;
    log.look_for_space();
    assert_eq!(log.space(), DiskSpace::Enough);
    log.append(&[accepted(acknowledged + 1, 2, &value)]).unwrap();
    drop(log);
    assert_eq!(machine.open().unwrap().1.accepted.len() as u64, acknowledged + 1);
}

/// Runs a log through several segments, a trim, a release, restarts and the raise to format 11,
/// up to the first failure. Returns the acknowledged records and the attempted ones.
fn live(machine: &Machine) -> (Recovered, Recovered) {
    let mut acknowledged = Recovered::default();
    let mut attempted = Recovered::default();
    let slots: Vec<u64> = (1..=18).collect();
    for part in slots.chunks(6) {
        let Ok((mut log, _)) = machine.open() else { break };
        for slot in part {
            let mut group = vec![accepted(*slot, *slot, &"v".repeat(700))];
            group.extend((slot % 6 == 5).then(|| Record::Trimmed(Slot(slot - 4))));
            // Trims are excluded: an attempted one may not have taken effect.
            let votes = group.iter().filter(|record| !matches!(record, Record::Trimmed(_)));
            votes.for_each(|record| attempted.absorb(record.clone()));
            if log.append(&group).is_err() {
                return (acknowledged, attempted);
            }
            group.iter().for_each(|record| acknowledged.absorb(record.clone()));
            let done = if slot % 2 == 0 { log.idle().map(|_| 0) } else { log.release() };
            if done.is_err() || (*slot == 8 && log.raise_format(FrameworkVersion::V4).is_err()) {
                return (acknowledged, attempted);
            }
        }
    }
    (acknowledged, attempted)
}

/// Checks that no acknowledged record is missing except those of trimmed slots, and that every
/// recovered record was written.
fn assert_between(
    recovered: &Recovered,
    (acknowledged, attempted): &(Recovered, Recovered),
    what: &str,
) {
    assert!(recovered.promised >= acknowledged.promised, "{what}");
    assert!(recovered.trimmed >= acknowledged.trimmed, "{what}");
    for (slot, value) in &acknowledged.accepted {
        let held = recovered.accepted.get(slot);
        assert!(held == Some(value) || *slot < recovered.trimmed, "{what}: {slot}");
    }
    for (slot, value) in &recovered.accepted {
        assert_eq!(attempted.accepted.get(slot), Some(value), "{what}: {slot}");
    }
}

#[test]
fn a20_disk12_the_log_survives_a_disk_failure_after_every_operation() {
    let formatted = Machine::with_format_8().copy();
    let whole = Machine::with(formatted.clone());
    live(&whole);
    let operations = whole.at().changes() - formatted.changes();
    assert!(operations > 100 && whole.copy().names().len() > 3);
    for count in 0..operations {
        let machine = Machine::with(formatted.clone());
        machine.at().faults.stop_after = Some(count);
        let ledger = live(&machine);
        machine.at().faults.stop_after = None;
        for seed in 0..4 {
            let machine = Machine::with(machine.copy());
            cut_power(&machine.disk, seed);
            let what = format!("after {count} operations, seed {seed}");
            let recovered = machine.open().unwrap_or_else(|error| panic!("{what}: {error}")).1;
            assert_between(&recovered, &ledger, &what);
        }
    }
}

#[test]
fn a20_creating_a_directory_can_fail_after_every_operation() {
    let operations = Machine::new().at().changes();
    for count in 0..operations {
        for seed in 0..8 {
            let machine = Machine::blank();
            machine.at().faults.stop_after = Some(count);
            machine.format().unwrap_err();
            cut_power(&machine.disk, seed);
            match machine.open() {
                Ok((_, recovered)) => assert_eq!(recovered, fold([], 1)),
                Err(OpenError::MissingData { .. } | OpenError::NoIdentity { .. }) => {}
                Err(other) => panic!("after {count} operations, seed {seed}: {other}"),
            }
        }
    }
}

/// A disk with a torn frame at the end of the log, followed by a valid one.
fn torn() -> (MemoryDisk, Recovered) {
    let machine = Machine::new();
    let mut log = machine.start();
    log.append(&[accepted(1, 1, "kept")]).unwrap();
    let mut last_frame = 0;
    for slot in 2..=3 {
        last_frame = *frames(&machine.bytes(FIRST)).last().unwrap();
        log.append(&[Record::Chosen { slot: Slot(slot), ballot: ballot(1), value: None }]).unwrap();
    }
    machine.at().flip(FIRST, last_frame - 1, 0);
    (machine.copy(), fold([&vec![accepted(1, 1, "kept")]], 0))
}

#[test]
fn proc7_repeated_crashes_during_recovery_lose_nothing() {
    let (disk, expected) = torn();
    for count in 0..8 {
        for seed in 0..30 {
            let mut random = Random::new(seed);
            let machine = Machine::with(disk.clone());
            for _ in 0..3 {
                machine.at().faults.stop_after = Some(count);
                let _ = machine.open();
                cut_power(&machine.disk, random.draw());
            }
            let what = format!("after {count} operations, seed {seed}");
            let recovered = machine.open().unwrap_or_else(|error| panic!("{what}: {error}")).1;
            assert_eq!(recovered.accepted, expected.accepted, "{what}");
            assert!((2..=5).contains(&recovered.incarnation), "{what}");
            assert_eq!(recovered.chosen(Slot::FIRST), expected.chosen(Slot::FIRST), "{what}");
        }
    }
}
