//! Trimmed segments that stay on disk, and the chosen values that readers get from them.

use std::ops::Range;
use std::time::Duration;

use paxos_actors::internal::{DiskSpace, Log, LogError, LogReaderId};
use paxos_core::internal::Record;
use paxos_core::{NodeId, Slot};

use crate::support::{Machine, accepted, ballot, chosen, cut_power, trimmed};
use crate::values::batch;

const PEER: LogReaderId = LogReaderId::Peer(NodeId(3));
const CLIENT: LogReaderId = LogReaderId::Client(1);

fn text(slot: u64) -> String {
    format!("{slot:900}")
}

/// Each slot has a vote that has lost. The chosen value is in a later vote, or comes from a peer.
fn write(log: &mut Log, slots: Range<u64>) -> Result<(), LogError> {
    for slot in slots {
        log.append(&[accepted(slot, 1, "lost")])?;
        if slot % 3 == 0 {
            let value = Some(batch(slot, text(slot)));
            log.append(&[Record::Chosen { slot: Slot(slot), ballot: ballot(2), value }])?;
        } else {
            let mut records = [accepted(slot, 2, &text(slot)), chosen(slot, 2)];
            records.rotate_left(slot as usize % 2);
            records.into_iter().try_for_each(|record| log.append(&[record]))?;
        }
        log.append(&[trimmed(slot)])?;
        log.release()?;
    }
    Ok(())
}

/// Checks all values that can be read from a slot on, and returns the slot after them.
fn read_from(log: &Log, mut slot: u64) -> u64 {
    let mut reader = log.chosen_reader().unwrap();
    loop {
        let values = reader.read(PEER, Slot(slot), 5, usize::MAX).unwrap();
        if values.is_empty() {
            return slot;
        }
        for (_, value) in values {
            assert_eq!(value, batch(slot, text(slot)));
            slot += 1;
        }
    }
}

fn held_log() -> (Machine, Log) {
    let machine = Machine::new();
    let mut log = machine.start();
    log.retained().hold(CLIENT, Slot::FIRST);
    write(&mut log, 1..30).unwrap();
    (machine, log)
}

fn retained_files(machine: &Machine) -> Vec<String> {
    machine.at().names().into_iter().filter(|name| name.matches('-').count() == 4).collect()
}

fn pass(log: &mut Log, seconds: u64) {
    log.retained().pass_time(Duration::from_secs(seconds));
    log.release().unwrap();
    log.idle().unwrap();
}

#[test]
fn a_hold_keeps_trimmed_slots_until_its_reader_is_silent() {
    let (machine, mut log) = held_log();
    assert!(log.segments() <= 2);
    (1..30).for_each(|first| assert_eq!(read_from(&log, first), 30));
    pass(&mut log, 59);
    log.retained().hold(CLIENT, Slot(15));
    pass(&mut log, 59);
    assert_eq!((read_from(&log, 14), read_from(&log, 15)), (14, 30));
    pass(&mut log, 1);
    assert_eq!((log.retained().first(), retained_files(&machine).len()), (Slot(29), 0));
}

#[test]
fn the_state_or_a_setting_determines_the_size() {
    let machine = Machine::new();
    let mut log = machine.start();
    log.retained().set_state(10 * 4096, 0);
    write(&mut log, 1..60).unwrap();
    assert_eq!(retained_files(&machine).len(), 4);
    log.retained().hold(CLIENT, Slot::FIRST);
    log.retained().fix_size(3 * 4096);
    write(&mut log, 60..90).unwrap();
    assert_eq!(retained_files(&machine).len(), 2);
    assert_eq!(read_from(&log, log.retained().first().0), 90);
}

#[test]
fn the_hold_of_a_peer_follows_its_heartbeats_until_it_has_caught_up() {
    let mut log = Machine::new().start();
    write(&mut log, 1..6).unwrap();
    log.retained().hold(PEER, Slot::FIRST);
    write(&mut log, 6..60).unwrap();
    for next in [5, 20, 59] {
        log.retained().on_heartbeat(NodeId(3), Slot(next));
        pass(&mut log, 50);
        assert_eq!((log.retained().first(), read_from(&log, next)), (Slot(next), 60));
    }
    log.retained().on_heartbeat(NodeId(3), Slot(60));
    write(&mut log, 60..65).unwrap();
    assert_eq!(log.retained().first(), Slot(64));
}

#[test]
fn a_peer_that_falls_ever_further_behind_loses_its_hold() {
    let mut log = Machine::new().start();
    for step in 1..10 {
        log.retained().hold(PEER, Slot(step));
        write(&mut log, 5 * step - 4..5 * step + 1).unwrap();
    }
    assert!(log.retained().first() > Slot(9));
}

#[test]
fn a_start_keeps_retained_segments_and_does_not_read_them() {
    let (machine, _) = held_log();
    assert_eq!(read_from(&machine.start(), 1), 30);
    let files = retained_files(&machine);
    files.iter().for_each(|name| machine.change(name, |bytes| bytes.fill(7)));
    let mut log = machine.start();
    assert_eq!((log.retained().first(), retained_files(&machine)), (Slot::FIRST, files));
    pass(&mut log, 60);
    assert!(retained_files(&machine).is_empty());
}

#[test]
fn a_damaged_or_deleted_file_costs_only_the_slots_up_to_it() {
    let faults: [fn(&Machine, &str); 4] = [
        |machine, name| machine.at().delete(name),
        |machine, name| machine.at().flip(name, 2000, 1),
        |machine, name| machine.change(name, |bytes| bytes.truncate(600)),
        |machine, name| machine.change(name, |bytes| bytes.fill(0)),
    ];
    for fault in faults {
        let (machine, mut log) = held_log();
        fault(&machine, &retained_files(&machine)[2]);
        assert!(read_from(&log, 1) < log.retained().first().0);
        pass(&mut log, 1);
        assert_eq!(read_from(&log, 15), 30);
        pass(&mut log, 60);
        write(&mut log, 30..50).unwrap();
    }
}

#[test]
fn a_vote_of_a_lower_ballot_is_not_read_as_the_chosen_value() {
    let (_, mut log) = held_log();
    log.append(&[accepted(30, 1, "lost"), chosen(30, 2)]).unwrap();
    write(&mut log, 31..40).unwrap();
    assert_eq!(read_from(&log, 1), 30);
    assert!(log.retained().first() > Slot(30));
}

#[test]
fn votes_beyond_the_memory_of_a_reader_are_read_again() {
    let mut log = Machine::new().start();
    let large = "x".repeat(6 << 20);
    (2..5).for_each(|slot| log.append(&[accepted(slot, 1, &large)]).unwrap());
    log.append(&[accepted(1, 1, "late")]).unwrap();
    log.append(&[1, 2, 3, 4].map(|slot| chosen(slot, 1))).unwrap();
    let mut reader = log.chosen_reader().unwrap();
    let counts = [1, 4].map(|first| reader.read(PEER, Slot(first), 9, usize::MAX).unwrap().len());
    assert_eq!(counts, [3, 1]);
}

#[test]
fn a_repeated_read_needs_no_disk() {
    let (machine, log) = held_log();
    let mut reader = log.chosen_reader().unwrap();
    let mut read = |first, count| reader.read(CLIENT, Slot(first), count, usize::MAX).unwrap();
    let values = read(1, 5);
    machine.at().faults.unreadable = true;
    assert_eq!(read(1, 5), values);
    assert_eq!(read(5, 1), values[4..]);
    machine.at().faults.unreadable = false;
    assert_eq!(read(5, 99).len(), 25);
}

#[test]
fn a_full_disk_ends_all_holds() {
    let (machine, mut log) = held_log();
    machine.at().faults.no_space = true;
    while log.space() == DiskSpace::Enough {
        log.append(&[accepted(30, 2, &text(30))]).unwrap();
    }
    log.look_for_space();
    assert_eq!((log.retained().first(), retained_files(&machine).len()), (Slot(29), 0));
}

#[test]
fn a_start_on_a_full_disk_frees_retained_segments() {
    let (machine, _) = held_log();
    let before = retained_files(&machine).len();
    machine.at().faults.no_space = true;
    machine.start();
    assert!(retained_files(&machine).len() <= before / 2);
}

#[test]
fn after_a_power_failure_at_any_step_all_offered_slots_can_be_read() {
    let (before, _) = held_log();
    for step in 0..200 {
        let machine = Machine::with(before.copy());
        let mut log = machine.start();
        log.retained().fix_size(4 * 4096);
        machine.at().faults.stop_after = Some(step);
        write(&mut log, 30..99).unwrap_err();
        cut_power(&machine.disk, step);
        let (log, recovered) = machine.open().unwrap();
        assert!(read_from(&log, log.retained().first().0) > recovered.trimmed.0, "step {step}");
    }
}
