//! An applier that stops between two slots, and a new one that starts from the same disk.

use std::assert_matches;
use std::collections::BTreeMap;

use paxos_actors::internal::{
    AnyReplica, Applier, ApplyError, ApplyHost, ApplyOutput, ApplyStep, Disk, Log, LogOptions,
    OpenedGate, StateStore, open_log,
};
use paxos_core::internal::{
    Applied, ClusterEntry, DropEntry, EventBufferOptions, ForkCheck, GateOptions, LearnerOptions,
    LogDigest, Operation, Outcome, Record, Replica, SnapshotSchedule, StateDigest, marks,
};
use paxos_core::{Configurations, FrameworkVersion, IdempotencyKey, Learner, Slot, Time, Value};

use crate::repetitions::short_or_full;
use crate::sum::Sum;
use crate::support::{CLUSTER, Machine, NODE, ballot, identity};
use crate::values::{batch, batch_of};

const DROPPED: Slot = Slot(4);

/// The replies and events of each slot, and the hashes after it.
type Results = BTreeMap<Slot, (Applied, LogDigest, StateDigest)>;

/// A node without forks, peers and snapshots.
struct Alone;

impl ApplyHost for Alone {
    fn now(&self) -> Time {
        Time(0)
    }

    fn has_leader(&self) -> bool {
        false
    }

    fn store(&mut self) -> &mut dyn StateStore {
        self
    }

    fn send(&mut self, _: ApplyOutput) {}

    fn has_stopped(&self) -> bool {
        false
    }

    fn admit_value(&mut self, _: &Value) -> bool {
        true
    }

    fn on_applied(&mut self, _: &dyn AnyReplica) {}

    fn on_restored(&mut self, _: &dyn AnyReplica) {}
}

impl StateStore for Alone {
    fn save_if_due(
        &mut self,
        _: &mut dyn AnyReplica,
        _: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError> {
        Ok(())
    }
}

/// A disk with eight chosen slots. The verdict in slot 6 drops the command of slot 4.
fn disk_with_a_drop() -> Machine {
    let add = |slot: u64| {
        let command = vec![slot as u8].into();
        let key = IdempotencyKey::new(&slot.to_string(), &[slot as u8]);
        batch_of(slot, "client/a", Operation::RunOnce { key, command })
    };
    let verdict = DropEntry::Verdict { slot: DROPPED, round: 0, drops: Some(0) };
    let value = |slot| match slot {
        1 => batch(slot, ClusterEntry::Upgrade(FrameworkVersion::V4).encode()),
        6 => batch(slot, ClusterEntry::Drops(verdict).encode()),
        _ => add(slot),
    };
    let machine = Machine::new();
    let mut log = machine.start();
    let chosen =
        |slot| Record::Chosen { slot: Slot(slot), ballot: ballot(1), value: Some(value(slot)) };
    log.append(&(1..=8).map(chosen).collect::<Vec<_>>()).unwrap();
    machine
}

/// Starts from a snapshot or from the empty state. No slot is replayed yet.
fn start(
    machine: &Machine,
    memory_bytes: Option<usize>,
    snapshot: Option<&[u8]>,
) -> (Applier, Log) {
    let disk = Box::new(machine.disk.clone());
    let (log, recovered, _) =
        open_log(disk, CLUSTER, NODE, LogOptions::default(), memory_bytes).unwrap();
    let genesis = Configurations::genesis(identity().genesis);
    let replica = Replica::<Sum>::from_snapshot(snapshot, genesis).unwrap();
    let mut learner =
        Learner::recover(NODE, LearnerOptions::default(), replica.restored(), &recovered);
    let options = GateOptions::new(NODE, log.incarnation());
    let gate = OpenedGate::open(machine.disk.for_replica(), options, None).unwrap();
    let schedule = SnapshotSchedule::new(u64::MAX, 0);
    let events = EventBufferOptions::default();
    let mut applier = Applier::new(Box::new(replica), gate, schedule, events, &log).unwrap();
    applier.learn(&mut learner, &recovered, &ForkCheck::new(NODE, &[])).unwrap();
    (applier, log)
}

/// Starts, and ends without a shutdown after at most `slots` slots. Returns their results, and a
/// snapshot of the last state.
fn run(
    machine: &Machine,
    memory_bytes: Option<usize>,
    snapshot: Option<&[u8]>,
    slots: usize,
) -> (Results, Vec<u8>) {
    let (mut applier, _log) = start(machine, memory_bytes, snapshot);
    let mut results = Results::new();
    while results.len() < slots
        && let ApplyStep::Completed { slot, applied, .. } = applier.replay(&mut Alone).unwrap()
    {
        let replica = applier.replica();
        results.insert(slot, (applied, replica.log_digest(), replica.state_digest()));
    }
    (results, applier.replica().snapshot().to_vec())
}

#[test]
fn a_stop_after_any_slot_changes_no_reply_event_or_hash() {
    let (whole, last_state) = run(&disk_with_a_drop(), None, None, usize::MAX);
    assert_eq!(whole.len(), 8);
    let outcomes = &whole[&DROPPED].0.outcomes;
    assert_matches!(&outcomes[..], [Outcome::Replied(reply)] if marks::is_dropped(reply));
    assert_eq!(whole[&Slot(8)].0.outcomes, [Outcome::Replied(vec![2 + 3 + 5 + 7 + 8].into())]);

    for memory_bytes in [None, Some(0)] {
        // A short run stops before and after the dropped slot, and after its verdict.
        for stop in (1..=whole.len()).filter(|stop| short_or_full([3, 4, 6].contains(stop), true)) {
            let machine = disk_with_a_drop();
            let (_, state) = run(&machine, memory_bytes, None, stop);
            let from_snapshot = Machine::with(machine.copy());
            assert_eq!(run(&machine, memory_bytes, None, usize::MAX).0, whole, "after {stop}");

            let (rest, end) = run(&from_snapshot, memory_bytes, Some(&state), usize::MAX);
            let expected = whole
                .values()
                .skip(stop)
                .map(|(applied, log, state)| (applied, log.values(), state));
            let found = rest.values().map(|(applied, log, state)| (applied, log.values(), state));
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "after {stop}");
            assert_eq!(end, last_state, "after {stop}");
        }
    }
}

#[test]
fn a_start_keeps_few_of_the_replayed_values_in_memory() {
    let machine = Machine::new();
    let mut log = machine.start();
    for slot in 1..=40 {
        let add = Operation::RunOnce {
            key: IdempotencyKey::new(&slot.to_string(), &[1]),
            command: vec![1].into(),
        };
        let value = Some(batch_of(slot, &format!("client/{}", "a".repeat(100_000)), add));
        log.append(&[Record::Chosen { slot: Slot(slot), ballot: ballot(1), value }]).unwrap();
    }
    drop(log);

    let (mut applier, _log) = start(&machine, Some(3 << 20), None);
    while let ApplyStep::Completed { .. } = applier.replay(&mut Alone).unwrap() {}
    applier.parts().snapshot_schedule.request();
    let kept = applier.parts().snapshot_schedule.due().unwrap();
    assert_eq!(kept.last().unwrap().0, Slot(40));
    assert!(kept.len() < 20, "{} values of 100 kB are in memory", kept.len());
}
