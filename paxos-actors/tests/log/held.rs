//! Chosen values that wait for a replica, in memory and in the log.

use std::ops::Range;

use paxos_actors::internal::{HeldEffects, Log, LogOptions, open_log};
use paxos_core::internal::Record;
use paxos_core::{Effect, Slot, Value};

use crate::support::{CLUSTER, FIRST, FRAMES_FROM, Machine, NODE, ballot, trimmed};
use crate::values::batch;

/// A replica that holds slot 1, while its node learns further slots.
struct Holder {
    machine: Machine,
    log: Log,
    held: HeldEffects,
    value_bytes: usize,
}

impl Holder {
    fn new(memory_bytes: usize, value_bytes: usize) -> Self {
        let machine = Machine::new();
        let options = LogOptions { segment_bytes: 64 << 10, ..LogOptions::default() };
        let disk = Box::new(machine.disk.clone());
        let log = open_log(disk, CLUSTER, NODE, options, Some(memory_bytes)).unwrap().0;
        Holder { machine, held: HeldEffects::new(log.evicted_log()), log, value_bytes }
    }

    /// It has learned the slots 1 to 9, and has evicted all but the first.
    fn of_nine_slots() -> Self {
        let mut holder = Holder::new(0, 100);
        holder.learn(1..10);
        holder.held.evict();
        holder
    }

    fn value(&self, slot: u64) -> Value {
        batch(slot, vec![slot as u8; self.value_bytes])
    }

    fn effects(&self, slots: Range<u64>) -> Vec<Effect> {
        slots.map(|slot| Effect::Apply { slot: Slot(slot), value: self.value(slot) }).collect()
    }

    fn receive(&mut self, slot: u64) {
        self.held.push(Effect::Apply { slot: Slot(slot), value: self.value(slot) });
        self.held.evict();
    }

    fn write(&mut self, slot: u64) {
        let value = Some(self.value(slot));
        self.log.append(&[Record::Chosen { slot: Slot(slot), ballot: ballot(1), value }]).unwrap();
    }

    /// As on a node, each value reaches the replica before the log.
    fn learn(&mut self, slots: Range<u64>) {
        for slot in slots {
            self.receive(slot);
            self.write(slot);
        }
    }

    /// The effects up to the first one that is not available.
    fn drain(&mut self) -> Vec<Effect> {
        let next = || {
            self.held.read_page().unwrap();
            self.held.pop()
        };
        std::iter::from_fn(next).collect()
    }
}

#[test]
fn the_memory_of_a_hold_does_not_grow_with_its_backlog() {
    const MEMORY_BYTES: usize = 64 << 10;
    let mut holder = Holder::new(MEMORY_BYTES, 1000);
    for slot in 1..1000 {
        holder.learn(slot..slot + 1);
        assert!(holder.held.memory_bytes() <= MEMORY_BYTES / 2, "slot {slot}");
    }
    assert!(holder.held.bytes() > 999 * 1000, "evicted values still have their size");
    assert_eq!(holder.drain(), holder.effects(1..1000));
    assert_eq!(holder.held.bytes(), 0);
}

#[test]
fn a_backlog_of_a_start_returns_in_pages() {
    const VALUE_BYTES: usize = 1 << 20;
    let mut holder = Holder::new(0, VALUE_BYTES);
    for slot in 1..=10 {
        holder.write(slot);
        holder.held.push_logged(Slot(slot), holder.value(slot));
    }
    assert_eq!(holder.held.memory_bytes(), 0);
    let bytes = holder.held.bytes();
    holder.held.read_page().unwrap();
    assert_eq!(holder.held.memory_bytes() / VALUE_BYTES, 8);
    assert_eq!(holder.held.bytes(), bytes);
    assert!(holder.drain() == holder.effects(1..11));
}

#[test]
fn values_that_the_log_lacks_stay_in_memory() {
    let mut holder = Holder::new(0, 100);
    holder.learn(1..4);
    holder.receive(4);
    holder.learn(5..8);
    holder.receive(8);
    assert_eq!(holder.held.memory_bytes() * 8, holder.held.bytes() * 3, "slots 1, 4 and 8");
    assert_eq!(holder.drain(), holder.effects(1..9));
}

#[test]
fn a_trimmed_backlog_waits_for_the_state_that_the_learner_restores() {
    let mut holder = Holder::of_nine_slots();
    holder.log.append(&[trimmed(20)]).unwrap();
    assert_eq!(holder.drain(), holder.effects(1..2));
    assert!(holder.held.needs_page());
    assert!(!holder.held.skip_to(Slot(20)), "the learner may still send the slots before it");

    holder.held.push(Effect::Restore { next: Slot(20) });
    assert_eq!(holder.drain(), [Effect::Restore { next: Slot(20) }]);
    assert_eq!(holder.held.bytes(), 0);
}

#[test]
fn a_state_that_the_learner_has_passed_replaces_the_slots_that_it_lets_the_log_trim() {
    for next in 2..=10 {
        let mut holder = Holder::of_nine_slots();
        holder.log.append(&[trimmed(next)]).unwrap();
        assert!(!holder.held.skip_to(Slot(1)), "the replica has that state");
        assert!(holder.held.skip_to(Slot(next)));
        let restore = vec![Effect::Restore { next: Slot(next) }];
        assert_eq!(holder.drain(), [restore, holder.effects(next..10)].concat());
        assert_eq!(holder.held.bytes(), 0);
    }
}

#[test]
fn damage_is_an_error_and_no_gap() {
    let mut holder = Holder::of_nine_slots();
    holder.held.pop();
    holder.machine.change(FIRST, |bytes| bytes[FRAMES_FROM..].fill(0));
    assert!(holder.held.read_page().unwrap_err().path.ends_with(FIRST));
    assert_eq!(holder.held.slots(), Some(Slot(2)..Slot(10)));
}

#[test]
fn without_a_reader_all_values_stay_in_memory() {
    let mut holder = Holder { held: HeldEffects::new(None), ..Holder::new(0, 100) };
    holder.learn(1..10);
    assert_eq!(holder.held.memory_bytes(), holder.held.bytes());
    assert!(!holder.held.skip_to(Slot(5)));
    assert_eq!(holder.drain(), holder.effects(1..10));
}
