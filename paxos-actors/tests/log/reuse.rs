//! Under large writes, spare files become segments without being filled with zeros.

use paxos_actors::log::{
    Directory, Disk, Inspection, Log, LogError, LogOptions, OpenError, SegmentReport, format,
};
use paxos_core::{Record, Recovered, Value};

use crate::crash::Ledger;
use crate::support::*;

/// After this many groups, the last segment is a reused file with one of them.
const GROUPS: usize = 11;

fn open(disk: impl Disk + Send + 'static) -> Result<(Log, Recovered), OpenError> {
    let options = LogOptions { segment_bytes: 128 << 10, ..LogOptions::default() };
    let (log, recovered, _) = Log::open(Box::new(disk), CLUSTER, NODE, options)?;
    Ok((log, recovered))
}

/// Two groups fill a segment. Each is shorter than the one that it overwrites.
fn write(log: &mut Log, ledger: &mut Ledger, groups: usize) -> Result<(), LogError> {
    write_with_ending(log, ledger, groups, &[])
}

/// `ending` replaces the last bytes of each value.
fn write_with_ending(
    log: &mut Log,
    ledger: &mut Ledger,
    groups: usize,
    ending: &[u8],
) -> Result<(), LogError> {
    for _ in 0..groups {
        let slot = ledger.groups.len() as u64 + 3;
        let value = "v".repeat(60_000 - 500 * slot as usize);
        let mut group = vec![accepted(slot, 1, &value), trimmed(slot - 2)];
        if let Record::Accepted { value: Value::Commands(batch), .. } = &mut group[0] {
            batch.bytes = [&batch.bytes[ending.len()..], ending].concat().into();
        }
        ledger.groups.push(group.clone());
        log.append(&group)?;
        ledger.acknowledged = ledger.groups.len();
        log.release()?;
    }
    Ok(())
}

fn filled(disk: impl Disk + Send + 'static) -> (Log, Ledger) {
    let (mut log, mut ledger) = (open(disk).unwrap().0, Ledger::default());
    write(&mut log, &mut ledger, GROUPS).unwrap();
    (log, ledger)
}

fn last_segment(disk: impl Disk + Send + 'static) -> SegmentReport {
    let mut inspection = Inspection::begin(Box::new(disk), None, CLUSTER, NODE).unwrap();
    std::iter::from_fn(|| inspection.next_segment().unwrap()).last().unwrap()
}

fn keeps_old_content<D: Disk + Send + 'static>(disk: impl Fn() -> D) {
    format(&mut disk(), &identity()).unwrap();
    let (log, mut ledger) = filled(disk());
    drop(log);
    let last = last_segment(disk());
    let bytes = disk().read(last.path.file_name().unwrap().to_str().unwrap()).unwrap();
    let old = bytes[last.end as usize..].iter().filter(|byte| **byte == b'v').count();
    assert!(old > 50_000 && !last.torn, "{old}");
    ledger.accept(&open(disk()).unwrap().1, "after a stop");
}

#[test]
fn old_content_is_neither_overwritten_nor_read_nor_reported() {
    let (machine, folder) = (Machine::blank(), tempfile::tempdir().unwrap());
    keeps_old_content(|| machine.disk.clone());
    keeps_old_content(|| Directory::new(folder.path()));
}

#[test]
fn acknowledged_records_survive_a_crash_at_every_step_of_a_reuse() {
    for changes in 0.. {
        let machine = Machine::new();
        let (mut log, mut ledger) = filled(machine.disk.clone());
        machine.at().faults.stop_after = Some(changes);
        let written = write(&mut log, &mut ledger, 3);
        for seed in 0..4 {
            let crashed = Machine::with(machine.copy());
            cut_power(&crashed.disk, changes * 4 + seed);
            let (mut ledger, what) = (ledger.clone(), format!("{changes} changes, seed {seed}"));
            let (mut log, recovered) = open(crashed.disk.clone()).unwrap();
            ledger.accept(&recovered, &what);
            write(&mut log, &mut ledger, 5).unwrap();
            cut_power(&crashed.disk, seed);
            ledger.accept(&open(crashed.disk).unwrap().1, &what);
        }
        if written.is_ok() {
            break;
        }
    }
}

#[test]
fn a_terminator_does_not_hide_a_lost_write() {
    let machine = Machine::new();
    let (mut log, mut ledger) = filled(machine.disk.clone());
    let name = machine.segments_and_spares().0.pop().unwrap();
    let (before, end) = (machine.bytes(&name), last_segment(machine.disk.clone()).end as usize);
    write(&mut log, &mut ledger, 1).unwrap();
    log.idle().unwrap();
    machine.change(&name, |bytes| bytes[end..][..512].copy_from_slice(&before[end..][..512]));
    assert!(matches!(open(machine.disk), Err(OpenError::Damaged { .. })));
}

#[test]
fn a_terminator_completes_no_frame_in_an_old_command() {
    // A first log shows where the last byte of the terminator lies in an old value.
    let machine = Machine::new();
    drop(filled(machine.disk.clone()));
    let last = last_segment(machine.disk.clone());
    let bytes = machine.bytes(&machine.segments_and_spares().0.pop().unwrap());
    let offset = last.end + 39;
    let old = bytes[offset as usize + 1..].iter().take_while(|byte| **byte == b'v').count();
    assert!(bytes[offset as usize] == 0xff && old > 300, "{old}");

    // This frame lacks only that byte. Its mark would report synced groups as lost.
    let (group, mut ending) = (1000_u64.to_le_bytes(), vec![b'v'; 1 + old]);
    ending[..24].copy_from_slice([[0xff, 0, 0, 0, 1, 0, 0, 0], group, group].as_flattened());
    let owner = [&CLUSTER.0.to_le_bytes()[..], &NODE.0.to_le_bytes()].concat();
    let place = [&last.number.to_le_bytes()[..], &offset.to_le_bytes()].concat();
    let crc = crc32c::crc32c(&[&owner[..], &place, &ending[..28], &ending[32..][..0xff]].concat());
    ending[28..32].copy_from_slice(&crc.to_le_bytes());
    ending[0] = 0;

    let (machine, mut ledger) = (Machine::new(), Ledger::default());
    let (mut log, _) = open(machine.disk.clone()).unwrap();
    write_with_ending(&mut log, &mut ledger, GROUPS, &ending).unwrap();
    ledger.accept(&open(machine.disk).unwrap().1, "after a stop");
}
