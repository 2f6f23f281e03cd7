//! The files `progress` and `drops` of a data directory.

use std::sync::Arc;

use counter::CounterService;
use parking_lot::Mutex;
use paxos_actors::internal::{MemoryDisk, OpenError, StoredGate};
use paxos_core::internal::{CommandPlace, DropGate, DropMessage, GateOptions};
use paxos_core::{Configurations, FrameworkVersion, NodeId, Slot, Time};

use super::{NODE, membership};

const FILES: [&str; 2] = ["progress", "drops"];
const CHECKSUM_BYTES: usize = 4;

/// The seeds have completed the slots below this one.
const NEXT: Slot = Slot(9);

/// The first byte is the length of the note, and the ledger follows the note. An empty file is
/// missing. A gate that opens must work, and must keep its ledger through a loss of power.
pub(super) fn open(input: &[u8]) -> bool {
    let Some((length, rest)) = input.split_first() else { return false };
    let Some((note, ledger)) = rest.split_at_checked(usize::from(*length)) else { return false };
    // Random bytes would never pass the checksum.
    open_files([note.to_vec(), ledger.to_vec()]) | open_files([note, ledger].map(with_checksum))
}

/// The files of a new node, after a drop, within a command, and during a hold.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let disk = MemoryDisk::new().shared();
    let files = || {
        let disk = disk.lock();
        let [note, ledger] = FILES.map(|name| disk.contents(name).unwrap_or_default());
        [&[note.len() as u8], note, ledger].concat()
    };
    let mut stored = open_gate(&disk).expect("an empty disk is valid");
    let new = files();
    let place = CommandPlace { slot: Slot(4), index: 1 };
    stored.update(|gate| gate.on_state(NEXT, [place])).expect("the disk has space");
    let dropped = files();
    stored.update(|gate| gate.on_command(Some(2))).expect("the disk has space");
    let running = files();
    open_gate(&disk).expect("the files are valid");
    vec![new, dropped, running, files()]
}

fn with_checksum(file: &[u8]) -> Vec<u8> {
    let Some(body) = file.get(CHECKSUM_BYTES..) else { return Vec::new() };
    [&crc32c::crc32c(body).to_le_bytes(), body].concat()
}

fn open_files(files: [Vec<u8>; 2]) -> bool {
    let disk = MemoryDisk::new().shared();
    for (name, bytes) in FILES.into_iter().zip(files) {
        if !bytes.is_empty() {
            disk.lock().overwrite(name, bytes);
        }
    }
    let Ok(mut stored) = open_gate(&disk) else { return false };
    use_gate(stored.gate().clone());
    stored.close().expect("the disk has space");
    disk.lock().crash(|_| 0);
    let again = open_gate(&disk).expect("files that were opened can be opened again");
    assert_eq!(again.gate().ledger(), stored.gate().ledger());
    true
}

fn open_gate(disk: &Arc<Mutex<MemoryDisk>>) -> Result<StoredGate, OpenError> {
    StoredGate::open(Some(Box::new(disk.clone())), GateOptions::new(NODE, 1))
}

fn use_gate(mut gate: DropGate) {
    gate.on_message(NodeId(2), DropMessage::Waiting { slot: Slot::FIRST, hold: None });
    gate.on_state(NEXT, []);
    gate.admit(
        NEXT,
        FrameworkVersion::V4,
        &Configurations::genesis(membership::<CounterService>()),
    );
    gate.poll(Time(1), FrameworkVersion::V4, true);
}
