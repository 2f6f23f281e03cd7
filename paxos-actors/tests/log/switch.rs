//! A log of an earlier format gets its key.

use std::assert_matches;
use std::io::ErrorKind;

use paxos_actors::internal::{Directory, Disk, LogError, LogReaderId, OpenError, format};
use paxos_core::{FrameworkVersion, Slot};

use crate::support::*;

const IDENTITY: &str = "identity.json";

fn versions(machine: &Machine) -> Vec<u8> {
    let bytes = machine.bytes(FIRST);
    frames(&bytes).windows(2).map(|at| bytes[at[0] + 4]).collect()
}

#[test]
fn only_a_stored_format_10_changes_the_frames() {
    let machine = Machine::with_format_8();
    let mut log = machine.start();
    let mut reader = log.chosen_reader().unwrap();
    let groups = [1, 2, 3].map(|slot| vec![accepted(slot, 1, "value"), chosen(slot, 1)]);
    log.raise_format(FrameworkVersion::V2).unwrap();
    machine.at().faults.no_space = true;
    assert_matches!(log.raise_format(FrameworkVersion::V3), Err(LogError::NoSpace { .. }));
    machine.at().faults.no_space = false;
    for group in &groups {
        log.append(group).unwrap();
        log.raise_format(FrameworkVersion::V3).unwrap();
    }
    assert_eq!(versions(&machine), [1, 1, 1, 2, 2, 2]);
    assert_eq!(reader.read(LogReaderId::Client(1), Slot(1), 9, usize::MAX).unwrap().len(), 3);
    assert_eq!(machine.open().unwrap().1, fold(&groups, 2));
}

#[test]
fn a_frame_with_a_crc_is_not_read_after_the_switch() {
    let machine = Machine::with_format_8();
    let mut log = machine.start();
    log.raise_format(FrameworkVersion::V3).unwrap();
    log.append(&[promised(7)]).unwrap();
    let [.., start, end] = frames(&machine.bytes(FIRST))[..] else { panic!("no frame") };
    let own = machine.bytes(FIRST)[start + 4..start + 8].to_vec();
    for signature in [&[1, 0, 0, 0][..], &[2, 0, 0, 0], &own] {
        let machine = Machine::with(machine.copy());
        machine.change(FIRST, |bytes| {
            bytes[start + 4..start + 8].copy_from_slice(signature);
            set_crc(&mut bytes[start..end], FIRST, start);
        });
        assert_eq!(machine.open().unwrap().1, fold([], 2));
    }
}

/// The lengths move the switch across the end of the first segment.
#[test]
fn an_identity_from_before_the_switch_does_not_drop_later_votes() {
    for length in 3350..3500 {
        let machine = Machine::with_format_8();
        let (mut log, old) = (machine.start(), machine.bytes(IDENTITY));
        log.append(&[accepted(1, 1, &"v".repeat(length))]).unwrap();
        log.raise_format(FrameworkVersion::V3).unwrap();
        log.append(&[promised(7)]).unwrap();
        assert_eq!(Machine::with(machine.copy()).open().unwrap().1.promised, ballot(7));
        machine.at().overwrite(IDENTITY, old);
        let error = machine.open().err().unwrap();
        assert_matches!(error, OpenError::DamagedIdentity { .. } | OpenError::Damaged { .. });
    }
}

#[test]
fn a_log_that_ends_before_the_switch_is_damaged() {
    let machine = Machine::with_format_8();
    let (mut log, old) = (machine.start(), machine.bytes(FIRST));
    log.append(&[promised(7)]).unwrap();
    log.raise_format(FrameworkVersion::V3).unwrap();
    machine.at().overwrite(FIRST, old);
    assert_matches!(machine.open(), Err(OpenError::Damaged { .. }));
}

#[test]
fn nothing_is_written_while_a_full_disk_leaves_the_switch_uncertain() {
    let machine = Machine::with_format_8();
    let mut log = machine.start();
    log.append(&[promised(7)]).unwrap();
    machine.at().fail_next_directory_sync(ErrorKind::StorageFull);
    assert!(log.raise_format(FrameworkVersion::V3).is_err());
    assert_matches!(log.append(&[promised(8)]), Err(LogError::GivenUp { .. }));
    assert_eq!(machine.open().unwrap().1.promised, ballot(7));
}

#[test]
fn each_directory_has_its_own_secret() {
    let [(identity, _), (_, segment)] = [(); 2].map(|()| {
        let place = tempfile::tempdir().unwrap();
        let mut disk = Directory::new(place.path());
        format(&mut disk, &identity(), FrameworkVersion::LATEST).unwrap();
        (disk.read(IDENTITY).unwrap(), disk.read(FIRST).unwrap())
    });
    let machine = Machine::blank();
    machine.at().overwrite(IDENTITY, identity);
    machine.at().overwrite(FIRST, segment);
    assert_matches!(machine.open(), Err(OpenError::Damaged { offset: 512, .. }));
}
