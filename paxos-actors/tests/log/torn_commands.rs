//! A write loses one sector in a power cut, and commands contain bytes that suit the checksum.

use paxos_actors::internal::{Log, LogOptions, OpenError, SECTOR};
use paxos_core::Slot;
use paxos_core::internal::{Record, Recovered};

use crate::support::*;
use crate::values::batch;

/// Two votes fill a segment. For such large writes, omitting the zeros would save the most time.
const SIZE: usize = 128 << 10;

const FILLER: u8 = b'v';
const LAST_SLOT: u64 = 10;

/// A log whose last vote is not acknowledged. It lies in the file of a trimmed segment.
struct LastWrite {
    machine: Machine,
    name: String,
    /// The content of that file before the vote.
    before: Vec<u8>,
}

impl LastWrite {
    /// The trimmed segment had a command with the bytes `old` at `offset` of the file.
    fn new(machine: Machine, (offset, old): (usize, &[u8]), last: &[u8]) -> Self {
        let (mut log, _) = open(&machine).unwrap();
        let mut vote = |slot, command: &[u8]| {
            let value = batch(slot, bytes::Bytes::copy_from_slice(command));
            let vote = Record::Accepted { slot: Slot(slot), ballot: ballot(1), value };
            log.append(&[vote, trimmed(slot.min(LAST_SLOT - 1))]).unwrap();
            log.release().unwrap();
            let name = machine.segments_and_spares().0.pop().unwrap();
            (machine.bytes(&name), name)
        };
        // Each of these commands begins a segment, at the same offset.
        let mut command = vec![FILLER; SIZE * 3 / 4];
        vote(1, &command);
        let start = vote(2, &command).0.windows(8).position(|bytes| bytes == [FILLER; 8]).unwrap();
        command[offset - start..][..old.len()].copy_from_slice(old);
        for slot in 3..LAST_SLOT - 1 {
            assert!(vote(slot, &command).0[offset..].starts_with(old));
        }
        let (before, name) = vote(LAST_SLOT - 1, &vec![FILLER; SIZE * 3 / 8]);
        assert_eq!(vote(LAST_SLOT, last).1, name);
        LastWrite { machine, name, before }
    }

    /// Loses the sector with this offset. A start must drop the last vote, and keep the one before.
    fn tear(self, offset: usize) {
        let from = offset / SECTOR * SECTOR;
        self.machine.change(&self.name, |bytes| {
            bytes[from..][..SECTOR].copy_from_slice(&self.before[from..][..SECTOR]);
        });
        let (_, recovered) = open(&self.machine).expect("the start is refused");
        assert!(recovered.accepted.contains_key(&Slot(LAST_SLOT - 1)));
        assert!(!recovered.accepted.contains_key(&Slot(LAST_SLOT)), "a torn vote is read");
    }
}

fn open(machine: &Machine) -> Result<(Log, Recovered), OpenError> {
    let options = LogOptions { segment_bytes: SIZE as u64, ..LogOptions::default() };
    let (log, recovered, _) = Log::open(Box::new(machine.disk.clone()), CLUSTER, NODE, options)?;
    Ok((log, recovered))
}

#[test]
fn a_trimmed_command_does_not_hide_that_a_write_is_torn() {
    let old = POLYNOMIAL.map(|byte| byte ^ FILLER);
    LastWrite::new(Machine::with_format_8(), (SIZE / 2, &old), &vec![FILLER; SIZE / 4])
        .tear(SIZE / 2);
}

/// The bytes after the last frame supply the middle of the header, with its mark.
#[test]
fn a_header_in_a_trimmed_command_does_not_stop_a_start() {
    let offset = SIZE * 5 / 8 - 10;
    let write = |old: &[u8], length| {
        LastWrite::new(Machine::with_format_8(), (offset, old), &vec![FILLER; length])
    };
    let trial = write(&[], SIZE / 8);
    let end = frames(&trial.machine.bytes(&trial.name)).pop().unwrap();
    let length = SIZE / 8 + (offset - 16 - end);

    let trial = write(&[], length);
    let mut frame = trial.machine.bytes(&trial.name)[offset..][..33].to_vec();
    frame[..10].copy_from_slice(&[1, 0, 0, 0, 1, 0, 0, 0, 0, 1]);
    set_crc(&mut frame, &trial.name, offset);
    frame[10..24].fill(FILLER);
    write(&frame, length).tear(offset);
}

#[test]
fn a_frame_in_a_torn_command_does_not_stop_a_start() {
    let write = |command: &[u8]| LastWrite::new(Machine::new(), (SIZE / 2, &[]), command);
    let mut command = vec![b'w'; SIZE / 4];
    let trial = write(&command);
    let bytes = trial.machine.bytes(&trial.name);
    let start = bytes.windows(8).position(|it| it == [b'w'; 8]).unwrap();
    // Its mark says that the torn group was synced.
    let frame = &mut command[SIZE / 8..][..33];
    frame.fill(0);
    (frame[0], frame[4], frame[8], frame[16]) = (1, 1, 201, 200);
    set_crc(frame, &trial.name, start + SIZE / 8);
    write(&command).tear(start + SECTOR);
}

#[test]
fn a_command_does_not_hide_that_its_own_write_is_torn() {
    let mut command = vec![0; SIZE / 4];
    command[SIZE / 8..][..POLYNOMIAL.len()].copy_from_slice(&POLYNOMIAL);
    let write = LastWrite::new(Machine::new(), (SIZE / 2, &[]), &command);
    let bytes = write.machine.bytes(&write.name);
    write.tear(bytes.windows(POLYNOMIAL.len()).position(|it| it == POLYNOMIAL).unwrap());
}
