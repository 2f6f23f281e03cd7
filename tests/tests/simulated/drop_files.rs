//! Properties of the files `progress` and `drops`, for any slots, drops and damage.

use std::collections::BTreeSet;

use paxos_actors::internal::{Disk, MemoryDisk, OpenError, StoredGate};
use paxos_core::internal::{CommandPlace, GateOptions};
use paxos_core::{NodeId, Random, Slot};
use proptest::prelude::*;
use proptest::sample::Index;

/// A first run that has learned some drops, and stands in a command of its next slot.
#[derive(Debug)]
struct FailingRun {
    drops: BTreeSet<CommandPlace>,
    command: CommandPlace,
}

impl FailingRun {
    fn write_to(&self, disk: impl Disk + Send + 'static) -> StoredGate {
        let mut stored = open(disk, 1).unwrap();
        stored.update(|gate| gate.on_state(self.command.slot, self.drops.clone())).unwrap();
        stored.update(|gate| gate.on_command(Some(self.command.index))).unwrap();
        stored
    }
}

/// The slots have varints of all lengths.
fn runs() -> impl Strategy<Value = FailingRun> {
    let place = (any::<u64>(), 1..64u32, any::<u32>())
        .prop_map(|(bits, shift, index)| CommandPlace { slot: Slot((bits >> shift) + 1), index });
    (prop::collection::btree_set(place, 1..80), any::<u32>()).prop_map(|(drops, index)| {
        let slot = drops.last().unwrap().slot.next();
        FailingRun { drops, command: CommandPlace { slot, index } }
    })
}

fn open(disk: impl Disk + Send + 'static, incarnation: u64) -> Result<StoredGate, OpenError> {
    StoredGate::open(Some(Box::new(disk)), GateOptions::new(NodeId(1), incarnation))
}

fn held(stored: &StoredGate) -> Option<CommandPlace> {
    let attempt = stored.gate().ledger().attempt?;
    Some(CommandPlace { slot: attempt.slot, index: attempt.blamed? })
}

fn lose_power(disk: &mut MemoryDisk, seed: u64) {
    let mut random = Random::new(seed);
    disk.crash(|bound| random.below(bound));
}

fn damage(disk: &mut MemoryDisk, name: &str, at: Index, kind: u32) {
    let bytes = disk.contents(name).unwrap().to_vec();
    let at = at.index(bytes.len());
    match kind {
        0..8 => disk.flip(name, at, kind),
        8 => disk.overwrite(name, bytes[..at].to_vec()),
        9 => disk.overwrite(name, vec![0; bytes.len()]),
        _ => disk.delete(name),
    }
}

proptest! {
    #[test]
    fn a_hold_and_all_drops_outlive_a_loss_of_power(run in runs(), seed: u64) {
        let disk = MemoryDisk::new().shared();
        run.write_to(disk.clone());
        prop_assert_eq!(held(&open(disk.clone(), 2).unwrap()), Some(run.command));
        lose_power(&mut disk.lock(), seed);
        let stored = open(disk, 3).unwrap();
        prop_assert_eq!(held(&stored), Some(run.command));
        prop_assert_eq!(&stored.gate().ledger().drops, &run.drops);
    }

    #[test]
    fn only_a_closed_note_is_trusted_after_a_loss_of_power(run in runs(), closes: bool, seed: u64) {
        let disk = MemoryDisk::new().shared();
        let mut first = run.write_to(disk.clone());
        if closes {
            first.close().unwrap();
        }
        lose_power(&mut disk.lock(), seed);
        let stored = open(disk, 2).unwrap();
        let note = stored.gate().note();
        prop_assert_eq!(held(&stored), None);
        prop_assert_eq!(note.doubtful_below.is_some(), closes);
        prop_assert!(!closes || note.completed_below == run.command.slot);
    }

    #[test]
    fn a_start_that_loses_power_keeps_all_drops(run in runs(), changes in 0..10u64, seed: u64) {
        let disk = MemoryDisk::new().shared();
        run.write_to(disk.clone());
        disk.lock().faults.stop_after = Some(changes);
        let has_started = open(disk.clone(), 2).is_ok();
        disk.lock().faults.stop_after = None;
        lose_power(&mut disk.lock(), seed);
        let stored = open(disk, 3).unwrap();
        prop_assert_eq!(&stored.gate().ledger().drops, &run.drops);
        match held(&stored) {
            Some(place) => prop_assert_eq!(place, run.command),
            None => prop_assert!(!has_started && stored.gate().note().doubtful_below.is_none()),
        }
    }

    #[test]
    fn a_damaged_note_is_not_trusted(run in runs(), at: Index, kind in 0..11u32) {
        let disk = MemoryDisk::new().shared();
        run.write_to(disk.clone());
        damage(&mut disk.lock(), "progress", at, kind);
        let stored = open(disk, 2).unwrap();
        prop_assert_eq!(held(&stored), None);
        prop_assert_eq!(stored.gate().note().doubtful_below, None);
        prop_assert_eq!(&stored.gate().ledger().drops, &run.drops);
    }

    #[test]
    fn a_damaged_ledger_prevents_the_start(run in runs(), at: Index, kind in 0..11u32) {
        let disk = MemoryDisk::new().shared();
        run.write_to(disk.clone());
        damage(&mut disk.lock(), "drops", at, kind);
        let error = open(disk, 2).unwrap_err().to_string();
        prop_assert!(error.contains("drops"), "{}", error);
    }
}
