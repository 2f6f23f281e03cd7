//! The note and the ledger, with which a replica takes part in drops.

use paxos_actors::internal::{DiskError, Inspection, OpenError, StoredGate};
use paxos_core::internal::{ClusterEntry, CommandPlace, DropEntry, GateDecision, GateOptions};
use paxos_core::{Configurations, FrameworkVersion, Slot};

use crate::support::{CLUSTER, Machine, NODE, cut_power, identity};
use crate::values::batch;

const NOTE: &str = "progress";
const LEDGER: &str = "drops";

const BAD: CommandPlace = CommandPlace { slot: Slot(2), index: 3 };

/// A run after those of [`drop_a_command`].
const LATER_RUN: u64 = 5;

/// The last step on which the replica may have acted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DropStage {
    Begun,
    CompletedFirst,
    Held,
    SawVerdict,
    FollowedVerdict,
    CompletedBad,
}

fn open(machine: &Machine, run: u64) -> Result<StoredGate, OpenError> {
    StoredGate::open(Some(Box::new(machine.disk.clone())), GateOptions::new(NODE, run))
}

fn admit(stored: &mut StoredGate, slot: Slot) -> Result<GateDecision, DiskError> {
    let configurations = Configurations::genesis(identity().genesis);
    stored.admit(slot, FrameworkVersion::V4, &configurations)
}

fn complete(stored: &mut StoredGate, slot: Slot) -> Result<(), DiskError> {
    stored.update(|gate| gate.on_completed(slot))
}

fn fail_twice(machine: &Machine, stage: &mut DropStage) -> Result<(), OpenError> {
    complete(&mut open(machine, 1)?, Slot::FIRST)?;
    *stage = DropStage::CompletedFirst;
    let mut second = open(machine, 2)?;
    assert_eq!(admit(&mut second, BAD.slot)?, GateDecision::RunWatched);
    Ok(second.update(|gate| gate.on_command(Some(BAD.index)))?)
}

fn drop_a_command(machine: &Machine, stage: &mut DropStage) -> Result<(), OpenError> {
    fail_twice(machine, stage)?;
    open(machine, 3)?;
    *stage = DropStage::Held;
    let mut stored = open(machine, 4)?;
    assert_eq!(admit(&mut stored, BAD.slot)?, GateDecision::Wait);
    let verdict = DropEntry::Verdict { slot: BAD.slot, round: 0, drops: Some(BAD.index) };
    let value = batch(0, ClusterEntry::Drops(verdict).encode());
    stored.update(|gate| gate.on_chosen(BAD.slot.next(), &value))?;
    *stage = DropStage::SawVerdict;
    assert_eq!(admit(&mut stored, BAD.slot)?, GateDecision::RunWatched);
    *stage = DropStage::FollowedVerdict;
    complete(&mut stored, BAD.slot)?;
    *stage = DropStage::CompletedBad;
    Ok(stored.close()?)
}

/// Whether further failures in this slot would lead to a hold. The log has no verdict.
fn could_hold(machine: &Machine, slot: Slot) -> bool {
    open(machine, LATER_RUN).unwrap();
    admit(&mut open(machine, LATER_RUN + 1).unwrap(), slot).unwrap() != GateDecision::Run
}

fn check_promises(machine: &Machine, stage: DropStage) {
    let mut stored = open(machine, LATER_RUN).unwrap();
    let holds = admit(&mut stored, BAD.slot).unwrap() == GateDecision::Wait;
    let knows_drop = stored.gate().ledger().drops.contains(&BAD);
    match stage {
        DropStage::Begun | DropStage::CompletedFirst => assert!(!knows_drop),
        DropStage::Held => assert!(holds && !knows_drop),
        DropStage::SawVerdict => assert_ne!(holds, knows_drop),
        DropStage::FollowedVerdict | DropStage::CompletedBad => assert!(!holds && knows_drop),
    }
    assert!(stage < DropStage::CompletedFirst || !could_hold(machine, Slot::FIRST));
    assert!(stage < DropStage::CompletedBad || !could_hold(machine, BAD.slot));
}

#[test]
fn a_kill_or_a_power_cut_at_any_disk_call_breaks_no_promise() {
    let whole = Machine::blank();
    drop_a_command(&whole, &mut DropStage::Begun).unwrap();
    let calls = whole.at().changes();
    for stop_after in 0..=calls {
        let machine = Machine::blank();
        machine.at().faults.stop_after = Some(stop_after);
        let mut stage = DropStage::Begun;
        assert_eq!(drop_a_command(&machine, &mut stage).is_ok(), stop_after == calls);
        machine.at().faults.stop_after = None;
        for seed in 0..32 {
            let copy = Machine::with(machine.copy());
            cut_power(&copy.disk, seed);
            check_promises(&copy, stage);
        }
        check_promises(&machine, stage);
    }
}

#[test]
fn only_a_closed_note_is_trusted_after_a_reboot() {
    for is_closed in [false, true] {
        let machine = Machine::blank();
        let mut stored = open(&machine, 1).unwrap();
        complete(&mut stored, Slot::FIRST).unwrap();
        if is_closed {
            stored.close().unwrap();
        }
        cut_power(&machine.disk, 1);
        assert_eq!(could_hold(&machine, BAD.slot), is_closed);
    }
}

#[test]
fn a_damaged_note_is_not_trusted() {
    let machine = Machine::blank();
    fail_twice(&machine, &mut DropStage::Begun).unwrap();
    for offset in 0..machine.bytes(NOTE).len() {
        let copy = Machine::with(machine.copy());
        copy.at().flip(NOTE, offset, 0);
        assert!(!could_hold(&copy, BAD.slot), "byte {offset}");
    }
    assert!(could_hold(&machine, BAD.slot));
}

#[test]
fn a_slot_needs_one_write_and_waits_for_no_stalled_sync() {
    let machine = Machine::blank();
    let mut stored = open(&machine, 1).unwrap();
    machine.at().faults.fail_next_sync = true;
    let before = machine.at().changes();
    for slot in (1..=100).map(Slot) {
        assert_eq!(admit(&mut stored, slot).unwrap(), GateDecision::Run);
        complete(&mut stored, slot).unwrap();
        stored.maintain().unwrap();
    }
    assert_eq!(machine.at().changes() - before, 100);
}

#[test]
fn a_replica_with_a_full_disk_continues_without_a_note_until_it_has_space() {
    let machine = Machine::blank();
    let mut stored = open(&machine, 1).unwrap();
    machine.at().faults.no_space = true;
    complete(&mut stored, Slot::FIRST).unwrap();
    stored.maintain().unwrap();
    assert!(!machine.has(NOTE));
    assert!(!could_hold(&Machine::with(machine.copy()), Slot::FIRST));

    machine.at().faults.no_space = false;
    stored.maintain().unwrap();
    assert!(!could_hold(&machine, Slot::FIRST) && could_hold(&machine, BAD.slot));
}

#[test]
fn without_space_for_a_hold_the_replica_runs_the_slot() {
    let machine = Machine::blank();
    fail_twice(&machine, &mut DropStage::Begun).unwrap();
    machine.at().faults.no_space = true;
    let mut stored = open(&machine, 3).unwrap();
    assert_eq!(admit(&mut stored, BAD.slot).unwrap(), GateDecision::Run);
    complete(&mut stored, BAD.slot).unwrap();
    machine.at().faults.no_space = false;
    assert!(!could_hold(&machine, BAD.slot));
}

#[test]
fn a_replica_follows_a_verdict_only_when_it_has_space_to_store_it() {
    let machine = Machine::blank();
    fail_twice(&machine, &mut DropStage::Begun).unwrap();
    let mut stored = open(&machine, 3).unwrap();
    let verdict = DropEntry::Verdict { slot: BAD.slot, round: 0, drops: Some(BAD.index) };
    let value = batch(0, ClusterEntry::Drops(verdict).encode());
    stored.update(|gate| gate.on_chosen(BAD.slot.next(), &value)).unwrap();
    machine.at().faults.no_space = true;
    assert_eq!(admit(&mut stored, BAD.slot).unwrap(), GateDecision::Wait);
    machine.at().faults.no_space = false;
    assert_eq!(admit(&mut stored, BAD.slot).unwrap(), GateDecision::RunWatched);
    check_promises(&machine, DropStage::FollowedVerdict);
}

#[test]
fn a_lost_ledger_fails_the_start_and_the_inspection() {
    let inspect = |machine: &Machine| -> Result<(), OpenError> {
        let mut log = Inspection::begin(Box::new(machine.disk.clone()), None, CLUSTER, NODE)?;
        while log.next_segment()?.is_some() {}
        Ok(())
    };
    let damaged = Machine::new();
    drop_a_command(&damaged, &mut DropStage::Begun).unwrap();
    inspect(&damaged).unwrap();
    let missing = Machine::with(damaged.copy());
    missing.at().delete(LEDGER);
    damaged.at().flip(LEDGER, 5, 0);
    for machine in [damaged, missing] {
        for error in [open(&machine, LATER_RUN).unwrap_err(), inspect(&machine).unwrap_err()] {
            assert!(error.to_string().contains("drops is damaged"), "{error}");
        }
    }
}
