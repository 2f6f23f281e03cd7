//! Trimming the log and reusing its files, over many segments.

use std::assert_matches;

use paxos_actors::internal::{Disk, Log, LogError, MemoryDisk, OpenError};
use paxos_core::internal::{Record, Recovered};
use paxos_core::{Random, Slot};

use crate::crash::Ledger;
use crate::repetitions::short_or_full;
use crate::support::*;

/// Appends accepted values of about 1 KB, four per segment.
fn fill(log: &mut Log, slots: std::ops::RangeInclusive<u64>) {
    for slot in slots {
        log.append(&[accepted(slot, 1, &"v".repeat(900))]).unwrap();
    }
}

/// A log of several segments, trimmed in the middle. No segment is released yet.
fn trimmed_log() -> (Machine, Log) {
    let machine = Machine::new();
    let mut log = machine.start();
    log.append(&[promised(7)]).unwrap();
    fill(&mut log, 1..=30);
    log.append(&[trimmed(21)]).unwrap();
    (machine, log)
}

fn slots(recovered: &Recovered) -> Vec<u64> {
    recovered.accepted.keys().map(|slot| slot.0).collect()
}

#[test]
fn a_segment_with_a_record_of_a_remaining_slot_is_kept() {
    let machine = Machine::new();
    let mut log = machine.start();
    // A value accepted in a high slot lies among records of low slots.
    fill(&mut log, 1..=4);
    log.append(&[accepted(50, 1, "high")]).unwrap();
    fill(&mut log, 5..=20);
    log.append(&[trimmed(50)]).unwrap();
    let kept = (1..=log.segments()).find(|number| {
        let bytes = machine.bytes(&format!("log-{number:010}.seg"));
        bytes.windows(4).any(|bytes| bytes == b"high")
    });
    assert_eq!(log.release().unwrap(), kept.unwrap() - 1);
    assert_eq!(slots(&machine.open().unwrap().1), [50]);
    let mut log = machine.start();
    log.append(&[trimmed(51)]).unwrap();
    assert!(log.release().unwrap() > 2);
    assert_eq!(log.segments(), 1);
    let (_, recovered) = machine.open().unwrap();
    assert_eq!((slots(&recovered), recovered.trimmed), (vec![], Slot(51)));
}

#[test]
fn a_release_that_a_crash_prevented_happens_after_the_next_append() {
    let (machine, log) = trimmed_log();
    drop(log);
    let mut log = machine.start();
    let before = log.segments();
    log.append(&[promised(8)]).unwrap();
    assert!(log.release().unwrap() >= 4);
    assert!(log.segments() < before);
    assert_eq!(slots(&machine.open().unwrap().1), (21..=30).collect::<Vec<_>>());
}

#[test]
fn files_are_reused_and_the_directory_does_not_grow() {
    for spare_segments in [0, 1, 2, 5] {
        let machine = Machine::new();
        let (mut log, _) = machine.open_with(spare_segments).unwrap();
        let mut reused = 0;
        for slot in 1..=2000_u64 {
            fill(&mut log, slot..=slot);
            if slot.is_multiple_of(20) {
                log.append(&[trimmed(slot - 10)]).unwrap();
            }
            log.release().unwrap();
            let (segments, spares) = machine.segments_and_spares();
            assert!(segments.len() <= 12, "slot {slot}: {segments:?}");
            assert!(spares.len() <= spare_segments as usize + 1, "slot {slot}: {spares:?}");
            reused += usize::from(spares.iter().any(|name| name.starts_with("spare-")));
            if slot.is_multiple_of(300) {
                log = machine.open_with(spare_segments).unwrap().0;
            }
        }
        assert_eq!(reused > 0, spare_segments > 0);
        let (_, recovered) = machine.open().unwrap();
        assert_eq!(slots(&recovered), (1990..=2000).collect::<Vec<_>>());
    }
}

#[test]
fn only_files_of_the_configured_size_become_spare_files() {
    let machine = Machine::new();
    let mut log = machine.start();
    log.append(&[accepted(1, 1, &"x".repeat(50_000))]).unwrap();
    fill(&mut log, 2..=4);
    log.append(&[trimmed(5)]).unwrap();
    assert!(log.release().unwrap() > 0);
    for name in machine.segments_and_spares().1 {
        assert_eq!(machine.bytes(&name).len(), 4096, "{name}");
    }
}

#[test]
fn damage_at_the_start_of_a_trimmed_log_is_found_in_the_right_file() {
    let (machine, mut log) = trimmed_log();
    log.append(&[trimmed(31)]).unwrap();
    log.release().unwrap();
    let (mut segments, _) = machine.segments_and_spares();
    let last = segments.pop().unwrap();
    segments.iter().for_each(|released| machine.at().delete(released));
    machine.at().flip(&last, 530, 0);
    let error = machine.open().err().unwrap();
    let OpenError::Damaged { path, offset, .. } = error else { panic!("{error}") };
    assert_eq!((path.file_name().unwrap().to_str().unwrap(), offset), (&*last, 512));
}

/// Simulates a power failure after each disk operation of a release.
fn crash_in_release(check: impl Fn(Machine, &str)) {
    let (whole, mut log) = trimmed_log();
    let before = whole.copy();
    drop(log);
    log = whole.start();
    log.release().unwrap();
    let operations = whole.at().changes() - before.changes();
    assert!(operations > 10);
    for count in 0..operations {
        for seed in 0..12 {
            let machine = Machine::with(before.clone());
            machine.at().faults.stop_after = Some(count);
            if let Ok((mut log, _)) = machine.open() {
                let _ = log.release();
            }
            cut_power(&machine.disk, seed);
            check(machine, &format!("after {count} operations, seed {seed}"));
        }
    }
}

#[test]
fn disk3_released_segments_restored_by_a_crash_are_ignored() {
    let restored = std::cell::Cell::new(0);
    crash_in_release(|machine, what| {
        let (segments, _) = machine.segments_and_spares();
        let (mut log, recovered) = machine.open().unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(recovered.promised, ballot(7), "{what}");
        assert_eq!(slots(&recovered), (21..=30).collect::<Vec<_>>(), "{what}");
        // Opening the log removes released segments that the crash restored.
        let first = machine.segments_and_spares().0[0].clone();
        restored.set(restored.get() + usize::from(first != segments[0]));
        fill(&mut log, 31..=45);
        log.append(&[trimmed(45)]).unwrap();
        log.release().unwrap();
        let recovered = machine.open().unwrap_or_else(|error| panic!("{what}: {error}")).1;
        assert_eq!(slots(&recovered), [45], "{what}");
    });
    assert!(restored.get() > 5, "segments were restored {} times", restored.get());
}

#[test]
fn a10_a_failed_sync_prevents_the_release_of_segments() {
    let (machine, mut log) = trimmed_log();
    let (segments, _) = machine.segments_and_spares();
    machine.at().faults.fail_next_sync = true;
    assert_matches!(log.release(), Err(LogError::Sync { .. }));
    assert_eq!(machine.segments_and_spares().0, segments);
    assert_matches!(log.append(&[promised(8)]), Err(LogError::GivenUp { .. }));
    for seed in 0..20 {
        let machine = Machine::with(machine.copy());
        cut_power(&machine.disk, seed);
        let recovered = machine.open().unwrap().1;
        assert_eq!(slots(&recovered), (21..=30).collect::<Vec<_>>(), "seed {seed}");
    }
}

#[test]
fn disk14_old_records_in_a_reused_file_are_never_read() {
    let (machine, mut log) = trimmed_log();
    log.release().unwrap();
    drop(log);
    let expected = Machine::with(machine.copy()).open().unwrap().1;
    let (segments, spares) = machine.segments_and_spares();
    let spare = spares.iter().find(|name| name.starts_with("spare-")).unwrap();
    let held = machine.bytes(spare);
    assert!(
        held.windows(9).any(|bytes| bytes == b"vvvvvvvvv"),
        "the file must contain old records"
    );
    let last: u32 = segments.last().unwrap()[4..14].parse().unwrap();
    // The file is the next segment, and its zeros were lost.
    let next = Machine::with(machine.copy());
    next.at().overwrite(&format!("log-{:010}.seg", last + 1), [&[0; 512], &held[512..]].concat());
    assert_eq!(next.open().unwrap().1, expected);
    // The old records follow the last frame of the current segment.
    let name = format!("log-{last:010}.seg");
    let end = *frames(&machine.bytes(&name)).last().unwrap();
    for from in [end, end + 1, end + 40] {
        let damaged = Machine::with(machine.copy());
        damaged.change(&name, |bytes| bytes[from..].copy_from_slice(&held[from..]));
        assert_eq!(damaged.open().unwrap().1, expected, "from {from}");
    }
}

/// Stores a snapshot, trims the log and releases segments, in this order. The caller of the log is
/// responsible for the order.
fn snapshot_and_trim(machine: &Machine) -> Result<(), Box<dyn std::error::Error>> {
    let (mut log, _) = machine.open()?;
    let mut disk = machine.disk.clone();
    for (slot, name) in [(9, "snapshot-9"), (21, "snapshot-21")] {
        disk.prepare("snapshot.tmp", 512);
        disk.ready("snapshot.tmp")?;
        disk.write_at("snapshot.tmp", 0, name.as_bytes())?;
        disk.sync("snapshot.tmp")?;
        disk.rename("snapshot.tmp", name)?;
        disk.sync_dir()?;
        log.append(&[trimmed(slot)])?;
        log.release()?;
    }
    Ok(())
}

#[test]
fn a16_after_a_power_failure_a_snapshot_covers_all_trimmed_slots() {
    let machine = Machine::new();
    fill(&mut machine.start(), 1..=30);
    let before = machine.copy();
    snapshot_and_trim(&machine).unwrap();
    let operations = machine.at().changes() - before.changes();
    let mut trims = std::collections::BTreeSet::new();
    for count in 0..operations {
        for seed in 0..8 {
            let machine = Machine::with(before.clone());
            machine.at().faults.stop_after = Some(count);
            let _ = snapshot_and_trim(&machine);
            cut_power(&machine.disk, seed);
            let what = format!("after {count} operations, seed {seed}");
            let recovered = machine.open().unwrap_or_else(|error| panic!("{what}: {error}")).1;
            let trim = recovered.trimmed.0;
            let name = format!("snapshot-{trim}");
            if trim > 0 {
                assert!(machine.has(&name), "{what}: trimmed at {trim}, no snapshot");
                assert!(machine.bytes(&name).starts_with(name.as_bytes()), "{what}: {name}");
            }
            assert_eq!(slots(&recovered), (trim.max(1)..=30).collect::<Vec<_>>(), "{what}");
            trims.insert(trim);
        }
    }
    assert_eq!(trims.into_iter().collect::<Vec<_>>(), [0, 9, 21], "all three must have happened");
}

/// A random group of records for slots near `slot`.
fn group(random: &mut Random, number: u64, slot: u64) -> Vec<Record> {
    (0..=random.below(3))
        .map(|_| match random.below(12) {
            0 => promised(number),
            1 => trimmed(slot.saturating_sub(random.below(12))),
            2 => accepted(slot + 25, number, "far ahead"),
            3..=5 => chosen(slot + random.below(4), 1),
            _ => {
                let length = random.below(900) as usize;
                accepted(slot + random.below(4), number, &"v".repeat(length))
            }
        })
        .collect()
}

/// Appends, trims and releases for a random number of steps, or until the log fails. Returns the
/// number of released segments.
fn live(log: &mut Log, ledger: &mut Ledger, slot: &mut u64, random: &mut Random) -> u32 {
    let mut released = 0;
    for _ in 0..random.below(40) {
        *slot += random.below(3);
        ledger.groups.push(group(random, ledger.groups.len() as u64 + 1, *slot));
        let group = &ledger.groups[ledger.groups.len() - 1];
        let needs_sync = group.iter().any(Record::needs_sync);
        if log.append(group).is_err() {
            return released;
        }
        if needs_sync {
            ledger.acknowledged = ledger.groups.len();
        }
        match log.release() {
            Ok(count) => released += count,
            Err(_) => return released,
        }
        if random.below(4) == 0 && log.idle().is_err() {
            return released;
        }
    }
    released
}

#[test]
fn a20_random_trims_and_crashes_lose_no_acknowledged_record() {
    let (mut released, mut reused, mut starts) = (0, 0, 0);
    let seeds = short_or_full(100, 1500);
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let machine = Machine::new();
        let (mut ledger, mut slot) = (Ledger::default(), 1);
        let spare_segments = random.below(4) as u32;
        for run in 0..6 {
            // In some runs the disk stops during an operation, in some during recovery.
            machine.at().faults.stop_after = (random.below(2) == 0).then(|| random.below(150));
            if let Ok((mut log, recovered)) = machine.open_with(spare_segments) {
                let what = format!("seed {seed}, run {run}");
                ledger.accept(&recovered, &what);
                starts += 1;
                released += live(&mut log, &mut ledger, &mut slot, &mut random);
            }
            machine.at().faults.stop_after = None;
            let (_, spares) = machine.segments_and_spares();
            reused += usize::from(spares.iter().any(|name| name.starts_with("spare-")));
            if random.below(4) > 0 {
                cut_power(&machine.disk, random.draw());
            }
        }
        let what = format!("seed {seed}, last");
        let (mut log, recovered) =
            machine.open_with(spare_segments).unwrap_or_else(|error| panic!("{what}: {error}"));
        ledger.accept(&recovered, &what);
        assert!(recovered.accepted.keys().all(|slot| *slot >= recovered.trimmed), "{what}");
        // The files of released segments are removed one at a time.
        let mut calls = 0;
        let (segments, spares) = loop {
            log.release().unwrap();
            let (segments, spares) = machine.segments_and_spares();
            calls += 1;
            if segments.len() == log.segments() as usize || calls > 100 {
                break (segments, spares);
            }
        };
        assert_eq!(segments.len(), log.segments() as usize, "{what}: {segments:?}");
        assert!(spares.len() <= spare_segments as usize + 1, "{what}: {spares:?}");
    }
    assert!(
        released as u64 > seeds * 10 / 3 && reused as u64 > seeds * 2 / 3,
        "{released} released, {reused} with spares, {starts} starts"
    );
}

#[test]
fn a_crash_while_a_spare_file_is_zeroed_does_not_affect_the_log() {
    let (machine, mut log) = trimmed_log();
    log.release().unwrap();
    let expected = Machine::with(machine.copy()).open().unwrap().1;
    // A start begins to overwrite a spare file with zeros, and the power fails before the file is
    // synced.
    let (mut clean, mut mixed) = (0, 0);
    for seed in 0..60 {
        let machine = Machine::with(machine.copy());
        machine.at().faults.stop_after = Some(1);
        machine.open().unwrap_err();
        cut_power(&machine.disk, seed);
        let spares = machine.segments_and_spares().1;
        let held = |disk: &MemoryDisk, name: &String| disk.contents(name).unwrap().to_vec();
        let zeros = spares.iter().all(|name| held(&machine.at(), name).iter().all(|b| *b == 0));
        *(if zeros { &mut clean } else { &mut mixed }) += 1;
        let (mut log, recovered) = machine.open().unwrap();
        assert_eq!(recovered.accepted, expected.accepted, "seed {seed}");
        assert_eq!(recovered.promised, expected.promised, "seed {seed}");
        fill(&mut log, 31..=60);
        let recovered = machine.open().unwrap().1;
        assert_eq!(slots(&recovered), (21..=60).collect::<Vec<_>>(), "seed {seed}");
    }
    assert!(mixed > 10, "{mixed} mixed, {clean} clean");
}
